"""Telemetry's requests to the gateways, while these end, restart or stay silent. The test plays all other actors."""

import asyncio

import msgspec
import pytest

from majula import roles
from majula.actors.telemetry import gateways as telemetry_gateways
from majula.actors.telemetry.actor import IDLE_SAMPLE_S, TICK_S, TelemetryActor
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.actorsystem.mailbox import ActorMailbox
from majula.errors import Unavailable
from majula.messages.supervision import ChildStatus, RoleEntry, Roles, Start, Status
from majula.messages.telemetry import (
    AwaitRoutes,
    ClientFigure,
    ClientFigures,
    Event,
    EventsLost,
    PublishEvents,
    ReadyForEvents,
    ReportClients,
)
from majula.routing.operations import ClientsRequest
from majula.telemetry.settings import TelemetrySettings

ONE = "gateway:1"
TWO = "gateway:2"
LINK_DOWN = "$SYS.link.down"
PRESENCE_GAPS = {"$SYS.client.connected": 1, "$SYS.client.disconnected": 1}
TURNS = 20  # more than any chain of the actor's tasks takes


class Rig(LocalEndpoint):
    """The endpoint and the owner of a telemetry actor. The actor's timer fires only by `tick`."""

    def __init__(self):
        super().__init__(asyncio.get_running_loop(), "", "t")
        self.actor = TelemetryActor()
        self.actor.arm = lambda deadline: None
        self.mailbox = ActorMailbox(self.actor, self, 1, self)
        self.sent = []
        self.error = None
        self.registry_version = 0
        self.now = self.loop.time() + 3_600  # ahead of the loop's clock, so that this one counts

    def send_message(self, target, source, message):
        self.sent.append((target, message))
        return True

    def ended(self, mailbox, error):
        self.error = error

    async def start(self, addresses, *, incarnation=1):
        config = msgspec.msgpack.encode(TelemetrySettings())
        self.set_roles(addresses)
        self.mailbox.receive(Start(role=roles.TELEMETRY, node_id="n1", incarnation=incarnation, config=config), "supervisor")
        await self.settle()

    def set_roles(self, addresses):
        self.registry_version += 1
        entries = {role: RoleEntry(address, 1, 0) for role, address in addresses.items()}
        self.mailbox.receive(Roles(self.registry_version, entries), "supervisor")

    async def settle(self):
        for _ in range(TURNS):
            await asyncio.sleep(0)
        assert self.error is None

    async def requests(self, kind):
        """Return the new requests of one kind, each with its target."""
        await self.settle()
        requests = [(target, message) for target, message in self.sent if isinstance(message, kind)]
        self.sent = [(target, message) for target, message in self.sent if not isinstance(message, kind)]
        return requests

    async def request(self, kind, address):
        """Return the only new request of one kind, which must go to this address."""
        ((target, request),) = await self.requests(kind)
        assert target == address
        return request

    def add_event(self):
        self.mailbox.receive(Event(name="link.down", role="link:east", pid=7, at=1.5), "link")

    async def confirm(self, kind, address):
        request = await self.request(kind, address)
        self.mailbox.receive(ReadyForEvents(request.number), address)
        return request

    async def published(self, address):
        """Let a gateway publish one batch. Return its gaps, and the topics of its events."""
        await self.confirm(AwaitRoutes, address)
        request = await self.confirm(PublishEvents, address)
        return request.batch.gaps, [topic for topic, _ in request.batch.events]

    def answer(self, request, address, *names, has_more=False):
        figures = tuple(ClientFigure(number=ord(name[0]), client_id=name, surface="native") for name in names)
        self.mailbox.receive(ClientFigures(request.number, figures, has_more=has_more), address)

    async def report(self, address, *names, has_more=False):
        request = await self.request(ReportClients, address)
        self.answer(request, address, *names, has_more=has_more)
        return request

    def list_clients(self):
        return asyncio.create_task(self.actor.list_clients(ClientsRequest(), None))

    async def names(self, listing):
        await self.settle()
        return [line.client for line in listing.result().clients]

    def tick(self, after_s=2 * TICK_S, **figures):
        """Fire the timer after a status in which the first gateway has these figures."""
        gateway = ChildStatus(ONE, "running", 0, "one", 1, 0, (), -1.0, 1.0, 0.0, statistics=figures)
        self.mailbox.receive(Status(0, "supervisor:data", 0, (gateway,)), "supervisor")
        self.now += after_s
        self.actor.on_deadline(self.now)


@pytest.fixture
async def rig(monkeypatch):
    monkeypatch.setattr(telemetry_gateways, "_RETRY_PAUSE_S", 0)
    rig = Rig()
    yield rig
    rig.mailbox.stop()
    await rig.settle()


# --- events


async def test_events_wait_for_a_gateway(rig):
    await rig.start({})
    rig.add_event()
    await rig.settle()
    rig.set_roles({ONE: "one"})
    assert await rig.published("one") == ({}, [LINK_DOWN])


async def test_dead_gateway_that_the_registry_still_lists_gets_no_event(rig):
    await rig.start({ONE: "one", TWO: "two"})
    rig.add_event()
    await rig.request(AwaitRoutes, "one")
    rig.set_roles({TWO: "two"})
    assert await rig.published("two") == (PRESENCE_GAPS, [LINK_DOWN])


async def test_successor_gets_no_event_on_the_last_reply_of_its_predecessor(rig):
    await rig.start({ONE: "one"})
    rig.add_event()
    await rig.confirm(AwaitRoutes, "one")
    rig.set_roles({ONE: "successor"})
    assert await rig.published("successor") == (PRESENCE_GAPS, [LINK_DOWN])


async def test_unconfirmed_batch_is_not_repeated_and_the_oldest_gateway_reports_the_gap(rig):
    await rig.start({ONE: "one", TWO: "two"})
    rig.add_event()
    await rig.confirm(AwaitRoutes, "one")
    await rig.request(PublishEvents, "one")
    rig.set_roles({ONE: "successor", TWO: "two"})
    assert await rig.published("two") == (PRESENCE_GAPS | {LINK_DOWN: 1}, [])
    assert rig.actor.statistics()["events_unpublished_total"] == 1


@pytest.mark.parametrize(("role", "gaps"), [(roles.ROUTER, PRESENCE_GAPS), (TWO, {})])
async def test_only_a_restart_on_the_path_of_presence_is_a_gap(rig, role, gaps):
    addresses = {roles.ROUTER: "router", ONE: "one", TWO: "two"}
    await rig.start(addresses)
    rig.set_roles(addresses | {role: "successor"})
    rig.add_event()
    assert await rig.published("one") == (gaps, [LINK_DOWN])


async def test_restarted_telemetry_reports_a_gap_without_waiting_for_an_event(rig):
    await rig.start({ONE: "one"}, incarnation=2)
    assert await rig.published("one") == (PRESENCE_GAPS, [])


async def test_lost_events_are_reported_without_waiting_for_an_event(rig):
    await rig.start({ONE: "one"})
    rig.mailbox.receive(EventsLost({"link.down": 3}), "link")
    assert await rig.published("one") == ({LINK_DOWN: 3}, [])


# --- the list of clients


async def test_list_is_refused_until_a_gateway_is_known(rig):
    await rig.start({roles.ROUTER: "router"})
    with pytest.raises(Unavailable):
        await rig.list_clients()


@pytest.mark.parametrize("has_replied", [False, True])
async def test_list_has_no_client_of_a_gateway_that_ends_during_the_round(rig, has_replied):
    await rig.start({ONE: "one"})
    listing = rig.list_clients()
    await rig.report("one", "ann", has_more=True)
    request = await rig.request(ReportClients, "one")
    if has_replied:
        rig.answer(request, "one", "bob")
    rig.set_roles({ONE: "successor"})
    assert await rig.names(listing) == []


async def test_list_starts_from_nothing_after_a_failed_request(rig):
    await rig.start({ONE: "one"})
    listing = rig.list_clients()
    await rig.report("one", "ann", has_more=True)
    failed = await rig.request(ReportClients, "one")
    rig.mailbox.returned(failed, "one")
    repeated = await rig.report("one", "bob")
    assert (failed.is_first, repeated.is_first) == (False, True)
    assert await rig.names(listing) == ["bob"]


async def test_readers_that_come_during_a_round_share_the_next_one(rig):
    await rig.start({ONE: "one"})
    early = rig.list_clients()
    request = await rig.request(ReportClients, "one")
    later = [rig.list_clients(), rig.list_clients()]
    assert await rig.requests(ReportClients) == []
    rig.answer(request, "one", "ann")
    assert await rig.names(early) == ["ann"]
    await rig.report("one", "bob")
    for listing in later:
        assert await rig.names(listing) == ["ann", "bob"]


async def test_reader_that_gives_up_loses_no_report(rig):
    await rig.start({ONE: "one"})
    impatient = rig.list_clients()
    patient = rig.list_clients()
    request = await rig.request(ReportClients, "one")
    impatient.cancel()
    await rig.settle()
    rig.answer(request, "one", "ann")
    assert await rig.names(patient) == ["ann"]


# --- samples


async def test_gateway_without_clients_is_not_sampled(rig):
    await rig.start({ONE: "one"})
    rig.tick(clients=0, mesh_received_total=1)
    assert await rig.requests(ReportClients) == []


async def test_gateway_is_sampled_while_telemetry_lists_a_client_that_has_left(rig):
    await rig.start({ONE: "one"})
    rig.tick(clients=1)
    await rig.report("one", "ann")
    await rig.settle()
    rig.tick(IDLE_SAMPLE_S, clients=0)
    assert len(await rig.requests(ReportClients)) == 1


@pytest.mark.parametrize("figure", ["received_frames_total", "mesh_received_total"])
async def test_clients_are_sampled_at_each_tick_with_traffic_and_seldom_without(rig, figure):
    await rig.start({ONE: "one"})
    for frames in (1, 2):
        rig.tick(clients=1, **{figure: frames})
        await rig.report("one", has_more=True)
        assert await rig.requests(ReportClients) == []
    rig.tick(clients=1, **{figure: 2})
    assert await rig.requests(ReportClients) == []
    rig.tick(IDLE_SAMPLE_S, clients=1, **{figure: 2})
    assert len(await rig.requests(ReportClients)) == 1


async def test_samples_do_not_pile_up_behind_a_silent_gateway(rig):
    await rig.start({ONE: "one"})
    for frames in (1, 2, 3):
        rig.tick(clients=1, received_frames_total=frames)
        await rig.settle()
    await rig.report("one")
    assert await rig.requests(ReportClients) == []
