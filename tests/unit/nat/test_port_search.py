"""When a port is searched for, and what a search sends. The peer and the server are stand-ins; the sockets are real."""

import asyncio
import errno
import socket
from itertools import pairwise
from types import SimpleNamespace

import psutil
import pytest

from majula.actors.signaling import port_search
from majula.actors.signaling.client import SignalingClient
from majula.actors.signaling.path import PeerPath
from majula.nat.netcheck import Reachability
from majula.nat.port_search import Pauses, Plan, Traffic
from majula.nat.ways import KEY_BYTES, Ways
from majula.signaling.protocol import SIGHTINGS, Sighting
from majula.system.sockets import with_ttl
from majula.wire.mesh import PortSearch, decode_link_header
from tests.waiting import TIMEOUT_S

OWN, THEIRS = ("192.0.2.1", 1), ("192.0.2.2", 2)
PLAN = Plan(OWN[0], THEIRS, is_prober=True)
READY, PROBED = PortSearch("ready"), PortSearch("probed")


def ends(nats, theirs=THEIRS, allowed=(True, True)):
    """Two ends whose usual search has found nothing."""
    made = []
    for key, address, nat, is_allowed in zip((b"a", b"b"), (OWN, theirs), nats, allowed, strict=True):
        made.append(Ways(7, key * KEY_BYTES, Reachability((), address, nat), silence_s=3, allows_loopback=True, now=0))
        made[-1].allow_port_search(is_allowed, 0)
    for end, frame in zip(made, [end.take_frame(0) for end in reversed(made)], strict=True):
        end.receive_frame(frame, 0)
        assert end.port_plan() is None
        for _ in range(5):
            end.take_probes(3)
    return made


@pytest.mark.parametrize("nat", ["stable", "none"])
def test_end_with_the_stable_port_probes(nat):
    assert [end.port_plan() for end in ends((nat, "changing"))] == [PLAN, Plan(THEIRS[0], OWN, is_prober=False)]


@pytest.mark.parametrize(
    ("nats", "theirs"),
    [
        (("changing", "changing"), THEIRS),
        (("stable", "stable"), THEIRS),
        (("changing", "unknown"), THEIRS),
        (("changing", "stable"), (OWN[0], 2)),
        (("changing", "stable"), ("2001:db8::2", 2)),
    ],
)
def test_no_search_is_planned_where_none_can_help(nats, theirs):
    assert [end.port_plan() for end in ends(nats, theirs)] == [None, None]


def test_addresses_of_an_older_node_allow_no_search():
    assert not decode_link_header(b"\x95\x36\xc4\x20" + bytes(32) + b"\x90\xa6stable\xc2").allows_port_search


@pytest.mark.parametrize(
    ("times", "is_steady"), [((0, 1, 2), True), ((0, 14, 28), True), ((0, 0.5, 1, 1.5), False), ((0, 20, 40, 60), False)]
)
def test_traffic_is_steady_in_three_seconds_of_thirty(times, is_steady):
    traffic = Traffic()
    for now in times:
        traffic.add(now)
    assert traffic.is_steady(times[-1]) == is_steady


def test_pauses_grow_to_an_hour_and_end_with_a_success_or_in_another_network():
    pauses = Pauses()
    ttls = {now: pauses.begin(PLAN, now) for now in range(13_000) if pauses.allows(PLAN, now)}
    assert [later - earlier for earlier, later in pairwise(ttls)] == [40, 80, 160, 320, 640, 1_280, 2_560, 3_600, 3_600]
    assert list(ttls.values())[:2] == [2, 64]
    assert not pauses.allows(PLAN._replace(target=(THEIRS[0], 9)), 13_000)
    assert pauses.allows(PLAN._replace(own_host="192.0.2.9"), 13_000)
    pauses.succeeded(PLAN)
    assert pauses.allows(PLAN, 13_000)


def test_success_has_the_first_pause_and_keeps_its_ttl():
    pauses = Pauses()
    pauses.begin(PLAN, 0)
    ttl = pauses.begin(PLAN, 100)
    pauses.succeeded(PLAN)
    assert (pauses.allows(PLAN, 139), pauses.allows(PLAN, 140), pauses.begin(PLAN, 140)) == (False, True, ttl)


def test_all_peers_share_two_searches_a_minute():
    pauses = Pauses()
    plans = {now: PLAN._replace(target=(f"203.0.113.{now}", 1)) for now in range(100)}
    assert [now for now, plan in plans.items() if pauses.allows(plan, now) and pauses.begin(plan, now)] == [0, 1, 30, 60, 90]


class Node:
    """Stands for the actor and its client."""

    node_id = "a"

    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.now, self.refusal = 10.0, ""
        self.tasks, self.questions, self.frames, self.probes, self.events = [], [], [], [], []
        self.has_probed = asyncio.Event()
        self.searches = port_search.PortSearches(
            self,
            self,
            lambda: self.now,
            send_frame=lambda path, frame: self.frames.append((path.peer, frame)),
            on_datagrams=self.receive,
            on_end=lambda path: self.searches.follow(path),
        )

    def spawn(self, coroutine, name):
        self.tasks.append(asyncio.create_task(coroutine))

    def event(self, name, **fields):
        assert {type(value) for value in fields.values()} <= {int, float, str}  # telemetry refuses a bool
        self.events.append((fields["datagrams"], fields["found"]))

    async def confirm_host(self, *question):
        self.questions.append(question)
        return self.refusal

    def send(self, target, datagrams, ancillary):
        self.probes.append((target, ancillary))
        self.has_probed.set()

    def receive(self, path, datagrams, found):
        path.ways.receive(datagrams[0], found.target, self.now)
        self.searches.follow(path)

    async def hears(self, path, *frames):
        for frame in frames:
            self.searches.receive_frame(path, frame)
        await asyncio.gather(*self.tasks)


def path_of(ways, peer="b"):
    return PeerPath("", SimpleNamespace(number=7), SimpleNamespace(peer=SimpleNamespace(node_id=peer, key=b"key")), ways)


def prober(peer="b", **options):
    return path_of(ends(("stable", "changing"), **options)[0], peer)


def udp_sockets():
    return len(psutil.Process().net_connections("udp4"))


@pytest.fixture
async def node(monkeypatch):
    for name in ("_STEP_S", "_PROBING_S", "_BINDING_S", "_ANSWER_S"):
        monkeypatch.setattr(port_search, name, 0)
    return Node()


@pytest.fixture
def home():
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", 0))
        sock.setblocking(False)
        yield sock


async def test_prober_sends_its_budget_to_the_confirmed_host_and_then_pauses_also_for_a_new_link(node):
    await node.hears(prober(), READY)
    await node.hears(again := prober(), READY)
    assert node.questions == [("b", b"key", THEIRS[0])]
    assert len(node.probes) == len({target for target, _ in node.probes}) == 1_280
    assert all(host == THEIRS[0] and port >= 1_024 and ttl == with_ttl(host, 2) for (host, port), ttl in node.probes)
    assert (node.frames, node.events) == ([("b", READY), ("b", PROBED)], [(1_280, False)])
    assert "found nothing" in node.searches.describe(again)


async def test_a50_host_that_the_server_does_not_confirm_gets_nothing(node):
    node.refusal = "the server says no"
    await node.hears(path := prober(), READY)
    await node.hears(path, READY)
    assert node.probes == node.frames == []
    assert len(node.questions) == 1
    assert node.searches.describe(path) == "; no port search, as the server says no"


async def test_steady_traffic_proposes_a_search_which_waits_for_the_peer(node):
    path, proposals = prober(), []
    for node.now in (10, 11, 12, 13, 21):
        node.searches.sent_to(path)
        await node.hears(path)
        proposals.append(len(node.frames))
    assert (proposals, node.probes) == ([0, 0, 1, 1, 2], [])


async def test_end_whose_proposal_was_dropped_answers_that_of_the_peer(node):
    path = prober()
    for node.now in (10, 11, 12):
        node.searches.sent_to(path)
    while not node.frames:
        await asyncio.sleep(0)
    await node.hears(path, READY)
    assert [frame for _, frame in node.frames] == [READY, READY, PROBED]


@pytest.mark.parametrize("allowed", [(False, True), (True, False)])
async def test_either_end_switches_the_search_off(node, allowed):
    await node.hears(prober(allowed=allowed), READY)
    assert node.tasks == []


async def test_second_search_passes_nats_in_a_row(node):
    for node.now in (10, 50):
        await node.hears(prober(), READY)
    assert [ttl for _, ttl in node.probes[::1_280]] == [with_ttl(THEIRS[0], 2), with_ttl(THEIRS[0], 64)]


@pytest.mark.parametrize("cause", ["switched off", "moved", "link ended"])
async def test_search_that_has_lost_its_purpose_ends_early(node, cause):
    node.searches.receive_frame(path := prober(), READY)
    await node.has_probed.wait()
    if cause == "switched off":
        path.ways.allow_port_search(False, node.now)
    elif cause == "moved":
        path.ways.own_changed(Reachability((), ("192.0.2.9", 1), "stable"), node.now)
    else:
        node.searches.link_ended(path)
    node.searches.follow(path)
    await node.hears(path)
    assert len(node.probes) < 1_280


async def test_one_search_runs_at_a_time(node):
    node.searches.receive_frame(prober(), READY)
    await node.hears(prober("c", theirs=("192.0.2.3", 3)), READY)
    assert {peer for peer, _ in node.frames} == {"b"}


@pytest.mark.parametrize(("frames", "sockets"), [((READY, PROBED), 256), ((READY,), 0)])
async def test_binder_opens_its_sockets_after_the_probes_and_closes_all(node, home, frames, sockets):
    before = udp_sockets()
    await node.hears(path_of(ends(("changing", "stable"), home.getsockname())[0]), *frames)
    assert (node.events, udp_sockets()) == ([(sockets, False)], before)


async def test_binder_keeps_the_socket_that_the_peer_has_answered_until_the_link_ends(node, home, monkeypatch):
    monkeypatch.setattr(port_search, "_ANSWER_S", 600)
    own, theirs = ends(("changing", "stable"), home.getsockname())
    path, before = path_of(own), udp_sockets()
    searching = asyncio.create_task(node.hears(path, READY, PROBED))
    arrived = asyncio.Queue()
    node.loop.add_reader(home, lambda: arrived.put_nowait(home.recvfrom(64)))
    (_, first), (probe, second) = await arrived.get(), await arrived.get()
    node.loop.remove_reader(home)
    home.sendto(bytes(len(probe)), first)
    answer = theirs.receive(probe, second, 10)
    with socket.socket(type=socket.SOCK_DGRAM) as stranger:
        stranger.sendto(answer, second)
    home.sendto(answer, second)
    await asyncio.wait_for(searching, TIMEOUT_S)
    assert (own.confirmed, udp_sockets()) == (home.getsockname(), before + 1)
    node.searches.link_ended(path)
    assert udp_sockets() == before
    next_link = path_of(ends(("changing", "stable"), home.getsockname())[0])
    assert node.searches.describe(next_link) == "; steady traffic begins a port search"


async def test_binder_without_descriptors_says_so(node, home, monkeypatch):
    def refuse(sock, address):
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(port_search, "bind_port", refuse)
    path = path_of(ends(("changing", "stable"), home.getsockname())[0])
    await node.hears(path, READY, PROBED)
    assert "no socket could be opened" in node.searches.describe(path)


@pytest.mark.parametrize(
    ("capabilities", "answer", "problem"),
    [
        ((SIGHTINGS,), Sighting("b", b"key", THEIRS[0], is_confirmed=True), ""),
        ((SIGHTINGS,), Sighting("b", b"key", THEIRS[0]), "does not confirm"),
        ((SIGHTINGS,), Sighting("c", b"key", "192.0.2.3", is_confirmed=True), "does not confirm"),
        ((), None, "older than 0.4.0"),
    ],
)
async def test_host_is_confirmed_only_by_a_yes_to_the_same_question(capabilities, answer, problem):
    def send(question):
        assert capabilities, "an older server ends the connection at this question"
        client._sighting = answer
        client._has_sighting.set()

    sock = SimpleNamespace(peer=SimpleNamespace(capabilities=capabilities), send=send)
    client = SimpleNamespace(_sock=sock, _has_sighting=asyncio.Event())
    said = await SignalingClient.confirm_host(client, "b", b"key", THEIRS[0])
    assert problem in said
    assert bool(said) == bool(problem)
