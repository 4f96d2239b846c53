"""One trace leads through a real node: by every transport, in both clients, and through both engines of stores."""

from __future__ import annotations

import asyncio
import json
import queue
from contextvars import ContextVar

import pytest

import majula
from majula.testing import SyncNode
from tests.cluster.rigs.transports import WAYS, address_of
from tests.nats_servers import NatsServers
from tests.traces import Traces
from tests.waiting import TIMEOUT_S

user = ContextVar("user", default="nobody")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    stores = [{"name": engine, "engine": engine, "kind": "log", "replicas": 1} for engine in ("sqlite", "nats")]
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True) as servers:
        extra = f"processes: compact\nnats: {{servers: {servers.urls}, site: test}}\nstores: {json.dumps(stores)}"
        with SyncNode(extra=extra) as started:
            yield started


@pytest.mark.parametrize("way", WAYS)
async def test_a_trace_leads_through_a_call_a_topic_a_private_message_and_a_store(node, way):
    traces, done = Traces(), asyncio.Queue()
    encoding = "json" if way == "json" else "msgpack"
    async with majula.connect(address_of(node, way, 0), encoding=encoding, middleware=[traces.telemetry]) as client:
        store = client.store("sqlite")
        await client.register("order", lambda: client.publish("ordered"))
        await client.subscribe("ordered", lambda _: client.send(client.client_id))
        client.on_message(lambda _: store.append("ship", 1))
        await store.consume(way, done.put, start="new", timeout_s=TIMEOUT_S)
        await client.call("order")
        await asyncio.wait_for(done.get(), TIMEOUT_S)
        await client.drain()
    (last,) = [span for span in traces.spans() if span.name == "process sqlite"]
    path = ["order", "order", "publish ordered", "process ordered", "send", "process", "append sqlite", "process sqlite"]
    assert traces.path(last) == path
    assert len(traces.spans()) == len(path)  # none for the store's own calls


@pytest.mark.parametrize("engine", ["sqlite", "nats"])
def test_each_message_of_a_batch_has_its_own_span_and_context_in_the_synchronous_client(node, engine):
    traces, seen = Traces(), queue.Queue()

    def handle(message):
        seen.put((message.headers["own"], user.get()))
        user.set("admin")

    with majula.sync.connect(node.address(), middleware=[traces.telemetry], threads=1) as client:
        store = client.store(engine)
        token = user.set("worker")
        store.consume("batch", handle, start="new", timeout_s=TIMEOUT_S)
        user.reset(token)
        with traces.tracer.start_as_current_span("import"):
            store.append_many(majula.NewMessage("t", 1, headers={"own": own}) for own in "abc")
        assert [seen.get(timeout=TIMEOUT_S) for _ in "abc"] == [(own, "worker") for own in "abc"]
        client.drain()
    consumed = [span for span in traces.spans() if span.name == f"process {engine}"]
    assert [traces.path(span) for span in consumed] == [["import", f"append {engine}", f"process {engine}"]] * 3
    assert len({span.links[0].context.span_id for span in consumed}) == 3
