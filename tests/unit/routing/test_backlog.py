"""A burst from the links: in the backlog alone, and in a router on the test's own event loop."""

import asyncio
from random import Random

import msgspec
import pytest

from majula.actors.router import RouterActor
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.actorsystem.mailbox import ActorMailbox
from majula.hangs import MAX_EXCUSED_S
from majula.messages.link import Received, Up
from majula.messages.supervision import RoleEntry, Roles, Start
from majula.routing.backlog import LIMIT_BYTES, TURN_BYTES, Backlog
from majula.routing.effects import AwaitAcknowledgement, OpenInterest, OpenTables
from majula.routing.forwarding import FORWARDING
from majula.routing.node import RouterCore
from majula.routing.settings import RouterSettings
from majula.routing.startup import CATCH_UP_S, OPEN_AT_LAST_S

LINK, OTHER = "link:one", "link:other"
UP = Up("b", 1, is_dialed=True, boot_epoch=1, key=bytes(32), sealing_key=bytes(32), address="127.0.0.1:1")


def burst(count):
    """Each message fills a turn. A router counts them as unreadable."""
    return [Received("b", number, bytes(TURN_BYTES)) for number in range(count)]


def new_core(*, is_restarted):
    identity = {"introduction": b"", "key": b"", "sign": lambda _: bytes(64), "verify": None, "recognise": None}
    return RouterCore(RouterSettings(node_id="a"), epoch=1, random=Random(1), now=0.0, is_restarted=is_restarted, **identity)


def rest_of(backlog):
    rest = []
    while backlog:
        rest += backlog.next_turn()
    return rest


def test_outside_a_burst_no_message_waits():
    backlog = Backlog()
    assert [backlog.add(LINK, UP) for _ in range(10)] == [[(LINK, UP)]] * 10


def test_small_messages_share_a_turn():
    backlog = Backlog()
    for message in (*burst(1), UP, UP):
        backlog.add(LINK, message)
    assert backlog.next_turn() == [(LINK, UP)] * 2


def test_beyond_the_limit_the_oldest_messages_are_due_and_none_is_lost_or_overtaken():
    backlog, fitting = Backlog(), LIMIT_BYTES // TURN_BYTES
    sent = [(LINK, message) for message in (*burst(2 * fitting), UP)]
    due = []
    for link, message in sent:
        due += backlog.add(link, message)
    assert 0.9 * fitting < len(backlog) <= fitting
    assert due + rest_of(backlog) == sent


def test_ended_link_frees_its_room_and_other_links_keep_their_messages():
    backlog = Backlog()
    for message in burst(2 * LIMIT_BYTES // TURN_BYTES):
        backlog.add(LINK, message)
    backlog.add(OTHER, UP)
    backlog.link_ended(LINK)
    assert [backlog.add(OTHER, message) for message in burst(2)] == [[], []]
    assert rest_of(backlog) == [(OTHER, message) for message in (UP, *burst(2))]


@pytest.mark.parametrize(
    ("is_restarted", "has_backlog", "age_s", "opens"),
    [
        (True, True, OPEN_AT_LAST_S, False),
        (True, False, OPEN_AT_LAST_S, True),
        (True, True, CATCH_UP_S, True),
        (False, True, OPEN_AT_LAST_S, True),
    ],
)
def test_tables_of_a_predecessor_stay_for_a_while_if_messages_wait(is_restarted, has_backlog, age_s, opens):
    core = new_core(is_restarted=is_restarted)
    core.has_backlog = has_backlog
    core.timer(age_s)
    assert (OpenTables() in core.take_effects(age_s)) == opens


@pytest.mark.parametrize("answer", [RouterCore.acknowledged, RouterCore.unacknowledged])
def test_a_restarted_router_opens_the_subscriptions_after_the_forwarding_table(answer):
    core = new_core(is_restarted=True)
    core.timer(OPEN_AT_LAST_S)
    effects = core.take_effects(OPEN_AT_LAST_S)
    assert OpenInterest() not in effects
    (awaited,) = [effect for effect in effects if isinstance(effect, AwaitAcknowledgement)]
    assert awaited.table == FORWARDING
    answer(core, awaited.token)
    assert OpenInterest() in core.take_effects(OPEN_AT_LAST_S)


@pytest.mark.parametrize("is_restarted", [True, False])
def test_only_a_restarted_router_waits_for_the_table_of_a_role_that_is_held_up(is_restarted):
    core = new_core(is_restarted=is_restarted)
    core.timer(MAX_EXCUSED_S)
    assert core.announcer.is_complete != is_restarted
    core.timer(2 * MAX_EXCUSED_S)
    assert core.announcer.is_complete


def test_a_restarted_router_waits_for_a_link_that_is_held_up_and_then_for_its_neighbours():
    core = new_core(is_restarted=True)
    core.neighbours.role_changed(LINK, 1, is_here=True)
    core.timer(MAX_EXCUSED_S)
    assert core.announcer.is_silent
    core.neighbours.role_changed(LINK, 1, is_here=False)
    for later_s, opens in ((0.2, False), (OPEN_AT_LAST_S, True)):
        core.timer(MAX_EXCUSED_S + later_s)
        assert not core.announcer.is_silent
        assert (OpenTables() in core.take_effects(MAX_EXCUSED_S + later_s)) == opens


class Process:
    """Has only a router."""

    def __init__(self):
        self.router = RouterActor()
        self.errors = []
        endpoint = LocalEndpoint(asyncio.get_running_loop(), "", "a1")
        self.mailbox = ActorMailbox(self.router, endpoint, 1, self)

    def ended(self, mailbox, error):
        self.errors.append(error)

    def read(self, *messages):
        """As from one read of the link's socket."""
        for message in messages:
            self.mailbox.receive(message, "link")

    async def by_turn(self, figure, turns):
        figures = []
        for _ in range(turns):
            figures.append(self.router.statistics()[figure])
            await asyncio.sleep(0)
        return figures


@pytest.fixture
async def process():
    process = Process()
    process.mailbox.receive(Roles(1, {LINK: RoleEntry("link", 1, 0)}), "supervisor")
    process.mailbox.receive(Start("router", "a", 1, msgspec.msgpack.encode({})), "supervisor")
    await asyncio.sleep(0)
    assert process.mailbox.has_started
    yield process
    process.router.arm(None)
    assert process.errors == []


async def test_router_lets_its_loop_turn_between_the_messages_of_a_burst(process):
    process.read(*burst(20))
    assert set(await process.by_turn("routing_unreadable", 60)) == set(range(1, 21))


async def test_router_shows_its_backlog_while_it_lasts(process):
    process.read(*burst(3))
    first, *_, last = await process.by_turn("has_backlog", 20)
    assert (first, last) == (1, 0)


@pytest.mark.parametrize(("incarnation", "neighbours"), [(1, 1), (2, 0)])
async def test_waiting_connection_counts_unless_its_link_has_restarted(process, incarnation, neighbours):
    process.read(*burst(3), UP)
    process.mailbox.receive(Roles(2, {LINK: RoleEntry("link", incarnation, 0)}), "supervisor")
    assert (await process.by_turn("neighbours", 20))[-1] == neighbours
