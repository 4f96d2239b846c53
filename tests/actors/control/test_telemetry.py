"""Telemetry between gateways, links, supervisors and operators: what it is told and what it answers, also where one of them
or its disk fails. `test_deaths` has what its own death costs."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import AsyncIterator

import msgspec
import pytest
import pytest_asyncio

from majula.actors.telemetry.actor import INSPECTIONS
from majula.errors import MajulaError, NotFound, Overloaded
from majula.messages.link import Measured
from majula.messages.operations import Caller, OperationRequest
from majula.messages.supervision import ChildSpec
from majula.messages.telemetry import ClientFigure, ClientFigures, Event, EventsLost, Look, Looked, NodeFacts, PublishEvents
from majula.routing.operations import CLIENTS, ClientsRequest
from majula.telemetry.operations import (
    EVENTS,
    FLIGHT,
    LEVEL,
    METRICS,
    QUEUES,
    STACKS,
    STATUS,
    TAP,
    TASKS,
    EventLine,
    EventsRequest,
    FlightRequest,
    LevelRequest,
    MetricsRequest,
    RoleRequest,
    SlowPeer,
    StatusRequest,
    TapRequest,
)
from majula.telemetry.settings import TelemetrySettings
from tests.waiting import POLL_S, TIMEOUT_S, until

from .rig import GATEWAYS, ONE, PROBE, TWO, ControlRig

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROLE, LINK = "telemetry", "link:east"
GATEWAY = f"{__package__}.gateway_probe.ReportingGatewayProbe"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[ControlRig]:
    folder = tmp_path_factory.mktemp("telemetry")
    (folder / "flight").write_text("")  # where the directory of its recordings should be made: none can be written
    config = msgspec.msgpack.encode(TelemetrySettings(version="1.2", data_dir=str(folder)))
    actor = ChildSpec(role=ROLE, actor="majula.actors.telemetry.actor.TelemetryActor", config=config)
    async with ControlRig(folder / "r", actor, ChildSpec(role=LINK, actor=PROBE), heard=(LINK,), gateway=GATEWAY) as rig:
        await rig.ready()
        yield rig


def event(name: str = "client.connected", **fields: int | float | str) -> Event:
    return Event(name=name, role=ONE, pid=7, at=1.5, fields=fields)


async def events(rig: ControlRig, name: str = "") -> tuple[EventLine, ...]:
    return (await rig.perform(ROLE, EVENTS, EventsRequest(name, limit=1_024))).events


async def test_an_event_is_listed_and_published_through_a_gateway(rig: ControlRig) -> None:
    rig.say(ONE, ROLE, event("client.disconnected", client_id="ann"))
    published = await rig.hears(ONE, PublishEvents)
    ((topic, encoded),) = published.batch.events
    assert topic == "$SYS.client.disconnected"
    payload = msgspec.json.decode(encoded)
    (listed,) = await events(rig, "client.disconnected")
    assert (payload["fields"], payload["node"], payload["number"]) == ({"client_id": "ann"}, "n1", listed.number)


async def test_events_that_a_role_could_not_send_are_a_gap(rig: ControlRig) -> None:
    rig.say(LINK, ROLE, EventsLost({"link.down": 3}))
    assert (await rig.hears(ONE, PublishEvents)).batch.gaps == {"$SYS.link.down": 3}


async def test_what_roles_and_the_runner_tell_stands_in_status_metrics_and_lists(rig: ControlRig) -> None:
    facts = NodeFacts(
        state="serving", version="1.2", began_at=time.monotonic() - 9.0, pid=7, trees=1, data_dir="", insecure=("open",)
    )
    rig.act(ROLE, facts)
    figure = ClientFigure(number=1, client_id="ann", surface="native", is_slow=True, dropped_messages=3)
    rig.act(ONE, ClientFigures(0, (figure,)))
    rig.say(LINK, ROLE, Measured("b", 1, 2.5, 0.0, 0.0, 4_096, 7, 1, 2, 3, 4, 5, is_congested=True))
    while not ((status := await rig.perform(ROLE, STATUS, StatusRequest())).slow_peers and status.slow_clients):
        await asyncio.sleep(POLL_S)
    assert status.slow_peers == (SlowPeer("b", "east", 4_096, 5),)
    assert [slow.client for slow in status.slow_clients] == ["ann"]
    assert (status.state, status.version, status.insecure) == ("serving", "1.2", ("open",)) and status.uptime_s >= 9.0
    while len((status := await rig.perform(ROLE, STATUS, StatusRequest())).roles) < 5:
        await asyncio.sleep(POLL_S)  # until the supervisor has told of its children
    assert {line.role for line in status.roles} == {"supervisor:root", ROLE, LINK, *GATEWAYS}
    page = (await rig.perform(ROLE, METRICS, MetricsRequest())).text
    assert 'majula_peer_dropped_frames_total{channel="east",peer="b"} 5' in page
    clients = (await rig.perform(ROLE, CLIENTS, ClientsRequest())).clients
    assert [(line.client, line.gateway) for line in clients] == [("ann", ONE)]


async def test_when_gateways_have_died_their_clients_are_gone_and_events_are_published_by_who_lives(rig: ControlRig) -> None:
    figure = ClientFigure(number=1, client_id="ann", surface="native")
    rig.act(ONE, ClientFigures(0, (figure,)))
    await until(lambda: rig.perform(ROLE, CLIENTS, ClientsRequest()), lambda page: page.of == 1)
    for gateway in GATEWAYS:
        await rig.recovered(gateway, rig.kill(gateway))
    while (await rig.perform(ROLE, CLIENTS, ClientsRequest())).of:
        await asyncio.sleep(POLL_S)
    rig.say(TWO, ROLE, event(client_id="after"))
    await rig.hears(ONE, PublishEvents, lambda told: any(b"after" in payload for _, payload in told.batch.events))


async def test_flood_of_events_is_kept_within_bounds_and_published_in_order(rig: ControlRig) -> None:
    for number in range(2_000):
        rig.say(ONE, ROLE, event(client_id=str(number)))
    rig.say(ONE, ROLE, event("node.ready"))
    while not await events(rig, "node.ready"):
        await asyncio.sleep(POLL_S)
    assert len(await events(rig, "client.connected")) == 512
    published: list[str] = []
    while len(published) < 2_000:
        batch = (await rig.hears(ONE, PublishEvents)).batch
        payloads = [msgspec.json.decode(payload) for topic, payload in batch.events if topic == "$SYS.client.connected"]
        published += [payload["fields"]["client_id"] for payload in payloads]
    assert published == [str(number) for number in range(2_000)]


async def test_a_changed_level_is_told_with_who_did_it_and_taken_back_by_the_telemetry_that_follows(rig: ControlRig) -> None:
    """What was changed at run time dies with it, its end too: a role that is to log from `debug` on for a minute must not do so
    for good."""
    with pytest.raises(NotFound):
        await rig.perform(ROLE, LEVEL, LevelRequest("gateways", "debug"))
    await rig.perform(ROLE, LEVEL, LevelRequest("gateway", "debug", for_s=60.0), who="tok-1")
    listed = (await events(rig, "log.level_changed"))[-1]
    assert listed.fields == {"changed_role": "gateway", "level": "debug", "who": "tok-1"}
    address = rig.roles[ONE].address
    heard = asyncio.create_task(rig.outside.ask(address, Look(1, "tap", 60.0, 1_024), TIMEOUT_S))
    await asyncio.create_task(rig.outside.ask(address, Look(2, "queues"), TIMEOUT_S))  # behind the tap, which listens by then
    await rig.recovered(ROLE, rig.kill(ROLE))
    await until_known(rig, ONE)  # what it asks comes behind the level
    for number in range(4):  # the fifth on one role ends the first
        rig.outside.send(address, Look(3 + number, "tap", 60.0, 1))
    looked = await heard
    assert isinstance(looked, Looked) and b"SetLevel" in looked.answer


async def until_known(rig: ControlRig, role: str) -> None:
    """Telemetry can look at this role."""
    while True:
        try:
            await rig.perform(ROLE, QUEUES, RoleRequest(role))
        except MajulaError:
            continue  # each turn is a question and its answer
        return


async def test_questions_to_a_role_that_hangs_are_bounded_and_end(rig: ControlRig) -> None:
    stopped = rig.kill(ONE, signal.SIGSTOP)
    asked = OperationRequest(1, STACKS.name, msgspec.msgpack.encode(RoleRequest(ONE)), Caller("", ""))
    for _ in range(INSPECTIONS.limit):
        rig.act(ROLE, asked)
    with pytest.raises(Overloaded):
        await rig.perform(ROLE, TASKS, RoleRequest(ONE))
    await rig.recovered(ONE, stopped)
    await until_known(rig, TWO)


async def test_a_tap_of_telemetry_itself_shows_what_comes_and_goes(rig: ControlRig) -> None:
    tapped = asyncio.create_task(rig.perform(ROLE, TAP, TapRequest(ROLE, for_s=60.0)))
    await asyncio.create_task(rig.perform(ROLE, QUEUES, RoleRequest(ROLE)))  # behind the tap, which listens by then
    await events(rig)
    await asyncio.gather(*(rig.perform(ROLE, TAP, TapRequest(ROLE, for_s=0.0)) for _ in range(4)))  # the fifth ends the first
    assert {"OperationRequest", "OperationResponse"} <= {line.message for line in (await tapped).lines}


async def test_recording_that_cannot_be_written_is_said_so_and_harms_nothing(rig: ControlRig) -> None:
    assert (await rig.perform(ROLE, FLIGHT, FlightRequest())).file == ""
    reason = str((await events(rig, "flight.failed"))[-1].fields["reason"])
    assert "FileExists" in reason or "NotADirectory" in reason
