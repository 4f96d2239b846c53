"""What an operator sees of a real node: roles, clients, events, metrics, logs, what a role is doing; and what telemetry's death
costs, which is nothing.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
from prometheus_client.parser import text_string_to_metric_families

from majula.routing.operations import ClientsAnswer
from majula.telemetry.operations import StatusAnswer
from tests.cluster.rigs.findings_rig import until_reported
from tests.cluster.rigs.node_clients import Clients, Load, running_node
from tests.cluster.rigs.node_rig import record_recovery
from tests.native_peer import Peer
from tests.statuses import undeclared

pytestmark = pytest.mark.asyncio(loop_scope="module")

TURN_S = 0.05
"""Between two questions for what comes with the next second's figures."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def clients(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Clients]:
    """Of one node for all tests here."""
    async with running_node(tmp_path_factory.mktemp("n")) as found:
        yield found


def has_all_roles(status: StatusAnswer) -> bool:
    return (
        {role.supervisor for role in status.roles} == {"runner", "supervisor:root", "supervisor:control", "supervisor:data"}
        and all(role.statistics or role.supervisor == "runner" for role in status.roles)
        and status.state == "serving"
    )


async def get(clients: Clients, path: str) -> tuple[int, str, str]:
    async with aiohttp.ClientSession() as session, session.get(f"http://127.0.0.1:{clients.node.ports[0]}{path}") as answer:
        return answer.status, answer.headers["Content-Type"], await answer.text()


# --- roles, clients, metrics


async def test_status_over_the_network_shows_the_same_roles_as_the_control_socket(clients: Clients) -> None:
    operator = await clients.connect()
    status = await until_reported(operator.status, has_all_roles)
    roles = await clients.node.roles()
    assert {role.role: role.pid for role in status.roles} == {name: role["pid"] for name, role in roles.items()}
    assert any("auth: none" in line for line in status.insecure)


async def test_every_figure_of_every_role_is_described(clients: Clients) -> None:
    """Add a line to `majula/telemetry/metrics.py` for each that is named here."""
    operator = await clients.connect()
    status = await until_reported(operator.status, has_all_roles)
    assert undeclared(status.roles) == []


async def test_metrics_are_what_prometheus_reads_and_name_no_client(clients: Clients) -> None:
    operator = await clients.connect(client_id="canary-client")
    await operator.subscribe("canary.topic")
    gateway = f"gateway:{clients.node.ports[0]}"

    async def subscriptions() -> float:
        code, kind, page = await get(clients, "/metrics")
        assert (code, kind) == (200, "text/plain; version=0.0.4; charset=utf-8")
        assert "canary" not in page
        found = {family.name: family for family in text_string_to_metric_families(page)}
        return sum(sample.value for sample in found["majula_gateway_subscriptions"].samples if sample.labels == {"role": gateway})

    await until_reported(subscriptions, lambda found: found >= 1)


async def test_client_is_in_the_first_list_that_it_asks_for(clients: Clients) -> None:
    for name in ("first", "second", "third"):  # arrivals that follow each other are reported together
        client = await clients.connect(client_id=name)
        assert (await client.clients(name)).of == 1
        await client.close()


async def test_clients_are_listed_with_what_they_sent_and_got(clients: Clients) -> None:
    operator, near, far = [
        await clients.connect(gateway, client_id=name) for gateway, name in ((0, "op"), (0, "near"), (1, "far"))
    ]
    await far.subscribe("numbers", sync=True)
    for number in range(100):
        await near.publish("numbers", number)

    def has_all_messages(found: ClientsAnswer) -> bool:
        """Answers of the gateway count as sent too, so a figure above 0 may be from before the messages."""
        busy = {line.client for line in found.clients if max(line.sent_messages, line.received_messages) >= 100}
        return busy >= {"near", "far"}

    answer = await until_reported(operator.clients, has_all_messages)
    lines = {line.client: line for line in answer.clients}
    assert "op" in lines and answer.of == len(answer.clients)
    assert (lines["far"].gateway, lines["far"].subscriptions) == (f"gateway:{clients.node.ports[1]}", 1)
    assert lines["far"].sent_messages > 0 and lines["near"].received_messages > 0 and lines["near"].since.endswith("Z")


async def test_client_that_does_not_read_is_named_in_status_and_by_an_event(clients: Clients) -> None:
    operator = await clients.connect()
    events = await operator.subscribe("$SYS.client.slow", sync=True)
    peer = Peer(*await asyncio.open_unix_connection(clients.node.address(0).removeprefix("unix:")))
    try:
        await peer.hello("laggard")
        await peer.subscribe("big")
        peer.reader._transport.pause_reading()  # type: ignore[attr-defined]  # a client that does not read
        for _ in range(120):
            await operator.publish("big", b"x" * 100_000)
        status = await until_reported(operator.status, lambda found: bool(found.slow_clients))
        assert [slow.client for slow in status.slow_clients] == ["laggard"]
        event = (await anext(events)).payload
        assert (event["name"], event["fields"]["client_id"], event["node"]) == ("client.slow", "laggard", "n1")
    finally:
        peer.writer.transport.abort()


# --- events and the flight recorder


async def test_death_of_a_role_is_an_event_on_its_topic_in_the_list_and_in_a_recording_without_payloads(clients: Clients) -> None:
    operator, lines = await clients.connect(), len(clients.node.events)
    deaths = await operator.subscribe("$SYS.child.died", sync=True)
    await operator.publish("canary.topic", "canary-payload")
    await clients.node.kill("router")
    event = (await anext(deaths)).payload
    assert (event["role"], event["fields"]["reason"]) == ("router", "killed by SIGKILL")
    listed = [line for line in await operator.events("child.died") if line.role == "router"]
    assert [line.number for line in listed] == [event["number"]]
    path = Path((await clients.node.until_said("flight.dumped", after=lines))["file"])
    content = path.read_text()
    assert path.parent == clients.node.data_dir / "flight" and path.stat().st_mode & 0o777 == 0o600
    assert any((found["name"], found["role"]) == ("child.died", "router") for found in json.loads(content)["events"])
    assert "canary-payload" not in content


# --- logs, and looking at a role


async def test_level_of_a_role_is_changed_at_run_time_and_comes_back(clients: Clients) -> None:
    operator, lines = await clients.connect(), len(clients.node.events)
    await operator.log_level("telemetry", "error")
    silent = await operator.flight()
    await operator.log_level("telemetry", "info", for_s=60.0)
    await operator.flight()
    assert (await clients.node.until_said("flight.dumped", after=lines))["file"] != silent.file
    audit = await until_reported(operator.audit, lambda found: sum(entry.what == "log.level" for entry in found) == 2)
    assert {entry.detail["role"] for entry in audit if entry.what == "log.level"} == {"telemetry"}


async def test_stacks_tasks_queues_and_messages_of_a_role_are_shown_and_never_payloads(clients: Clients) -> None:
    operator, near, far = [await clients.connect(gateway) for gateway in (0, 0, 1)]
    gateway = f"gateway:{clients.node.ports[0]}"
    stacks, tasks = await operator.debug_stacks(gateway), await operator.debug_tasks("telemetry")
    queues = await operator.debug_queues(gateway)
    assert stacks.pid == await clients.node.pid(gateway) and "run_forever" in stacks.threads[0]
    assert any(task.name == "telemetry.publish" and "asyncio" in task.where for task in tasks.tasks)
    assert any(queue.name == "router (control)" and queue.limit_bytes == 16 << 20 for queue in queues.queues)
    await far.subscribe("canary.topic", sync=True)
    tapping = asyncio.create_task(operator.debug_tap(gateway, for_s=3.0))  # a supervisor that sends no ping for so long hangs
    while not tapping.done():
        await near.publish("canary.topic", "canary-payload", ack=True)
        await asyncio.sleep(TURN_S)
    tap = await tapping
    assert {"Ping", "Pong"} <= {line.message for line in tap.lines}
    assert any(line.message == "batch of frames" and line.bytes > 20 for line in tap.lines)
    assert "canary" not in repr(tap)


# --- telemetry itself


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
async def test_death_of_telemetry_costs_clients_nothing_and_it_comes_back(clients: Clients, fault: signal.Signals) -> None:
    """FAULTS: telemetry."""
    operator = await clients.connect()
    await until_reported(operator.status, has_all_roles)
    async with Load(clients) as load:
        pid = await clients.node.pid("telemetry")
        began_at = time.monotonic()
        os.kill(pid, fault)
        assert "telemetry" in await clients.node.roles()  # the control socket answers throughout
        if fault == signal.SIGSTOP:
            assert (await get(clients, "/metrics"))[0] in (200, 503, 504)  # 200: of the process that has replaced it
        await until_reported(
            operator.status, lambda found: any(r.role == "telemetry" and r.pid not in (0, pid) for r in found.roles)
        )
        record_recovery("telemetry", fault.name, time.monotonic() - began_at, "test_death_of_telemetry_costs_clients_nothing")
        await load.goes_on()
    assert set(load.outcomes) == {"answer"} and load.received == list(range(len(load.received)))
    await until_reported(operator.clients, lambda found: found.of >= 3)
    await until_reported(lambda: operator.events("child.died"), lambda found: any(line.role == "telemetry" for line in found))
