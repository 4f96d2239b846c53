"""The spans and durations of `majula.otel`."""

from __future__ import annotations

import asyncio
import subprocess
import sys

import pytest
from opentelemetry import baggage, context
from opentelemetry.trace import SpanKind, StatusCode

import majula.otel
from majula.errors import NoProvider, RemoteError
from tests.traces import Traces


@pytest.fixture
def traces():
    return Traces()


@pytest.fixture
async def client(clients, traces):
    return await clients.connect(client_id="a", middleware=[traces.telemetry])


async def test_a_call_has_a_span_and_a_duration_at_either_end_and_carries_baggage(client, traces):
    await client.register("f", lambda: baggage.get_baggage("user"))
    token = context.attach(baggage.set_baggage("user", "ann"))
    assert await client.call("f") == "ann"
    context.detach(token)
    handled, called = traces.spans()
    assert [(span.name, span.kind) for span in (called, handled)] == [("f", SpanKind.CLIENT), ("f", SpanKind.SERVER)]
    assert handled.parent.span_id == called.context.span_id
    assert called.attributes == {"rpc.system.name": "majula", "rpc.method": "f"}
    assert handled.attributes["majula.peer"] == "a"
    for name in ("rpc.client.call.duration", "rpc.server.call.duration"):
        assert traces.counts(name, "rpc.method") == {"f": 1}


async def test_an_error_is_recorded_at_either_end(client, traces):
    await client.register("f", lambda: 1 / 0)
    with pytest.raises(RemoteError):
        await client.call("f")
    assert [(span.status.status_code, span.attributes["error.type"], span.events[0].name) for span in traces.spans()] == [
        (StatusCode.ERROR, "ZeroDivisionError", "exception"),
        (StatusCode.ERROR, "remote_error", "exception"),
    ]
    assert traces.counts("rpc.client.call.duration", "rpc.status_code") == {"remote_error": 1}


@pytest.mark.parametrize("headers", [None, {"traceparent": "malformed"}])
async def test_a_message_without_a_trace_does_not_join_the_span_in_which_the_program_subscribed(clients, client, traces, headers):
    seen = asyncio.Queue()
    with traces.tracer.start_as_current_span("start"):
        await client.subscribe("orders.*", seen.put_nowait, queue="workers")
    await (await clients.connect()).publish("orders.7", headers=headers)
    await seen.get()
    _, span = traces.spans()
    assert (span.name, span.kind, span.parent) == ("process orders.*", SpanKind.CONSUMER, None)
    assert span.attributes["messaging.destination.name"] == "orders.7"
    assert span.attributes["messaging.consumer.group.name"] == "workers"
    assert traces.counts("messaging.process.duration", "messaging.destination.template") == {"orders.*": 1}


def test_a_postponed_job_is_no_error(traces):
    for error in (majula.RetryLater(1), majula.GiveUp()):
        with pytest.raises(type(error)), traces.telemetry(majula.Step("consume", "t", {}, store="jobs")):
            raise error
    assert [span.status.status_code for span in traces.spans()] == [StatusCode.UNSET, StatusCode.ERROR]


async def test_leaving_a_stream_is_no_error_and_detaches_without_a_complaint(client, traces, caplog):
    async def endless():
        yield 1
        await asyncio.Event().wait()

    await client.register("f", endless)
    items = client.stream("f")
    await anext(items)
    await asyncio.create_task(items.aclose())
    await client.drain_function("f")
    assert [span.status.status_code for span in traces.spans()] == [StatusCode.UNSET] * 2
    assert "detach" not in caplog.text


async def test_names_in_a_histogram_are_bounded_and_unknown_functions_take_none(client, traces, monkeypatch):
    monkeypatch.setattr(majula.otel, "MAX_NAMES", 2)
    with pytest.raises(NoProvider):
        await client.call("absent")
    for name in "abcda":
        await client.register(name, lambda: None)
        await client.call(name)
    assert traces.counts("rpc.client.call.duration", "rpc.method") == {"a": 2, "b": 1, "_OTHER": 3}


async def test_without_a_configured_provider_calls_work_and_carry_no_headers(clients):
    client = await clients.connect(middleware=[majula.otel.Telemetry()])
    await client.register("f", lambda: majula.current_call().headers)
    assert await client.call("f") == {}


@pytest.mark.slow
def test_without_the_package_the_error_names_the_extra():
    code = "import sys; sys.modules['opentelemetry'] = None; import majula; majula.connect; print('loaded'); majula.otel"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.stdout == "loaded\n" and "the extra `otel`: run `" in done.stderr and "opentelemetry-api" in done.stderr
