"""A second machine with the key of a peer, and a peer that has only restarted or roamed."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from majula import roles
from majula.link.connection import Connection
from majula.link.dialing import MAX_PAUSE_S, Dialer
from majula.link.effects import Effect
from majula.link.handshake import CAPABILITIES, PROBE, State
from majula.messages import link
from majula.routing.forwarding import Hop
from majula.wire.frames import encode_frame
from majula.wire.mesh import Beat, RefusedLink

from .pair import WALL_S, End, Pair, drain, hello, keys, trust
from .server import Server, told

STEP_S = 0.01
EPOCH = 5


class Machine:
    """A machine `a` and its connection to `b`. is_cut: nothing passes. is_deaf: only its own bytes pass."""

    def __init__(self, far: End, near: End, connection: Connection) -> None:
        self.far, self.near, self.connection = far, near, connection
        self.is_cut = self.is_deaf = False

    @property
    def state(self) -> str:
        """As the machine sees it."""
        protocol = self.far.protocol
        return protocol.ended.code if protocol.ended else "open" if protocol.is_open else "waiting"


class Site:
    """The link of `b` with a clock. Its dead_after_s is long, so that only the probe can end a connection."""

    def __init__(self) -> None:
        self.server = Server()
        self.connections = self.server.connections
        self.machines: list[Machine] = []
        self.effects: list[Effect] = []
        self.now = 1.0

    def connect(self, epoch: int, dialer: bytes = b"1", *, is_dialed: bool = False, token: str = "", **fields: object) -> Machine:
        """is_dialed: `b` dials."""
        number = len(self.machines) + 1
        said = {"capabilities": CAPABILITIES, "link": dialer * 8 + bytes([number]) * 8}
        says = hello("a", **{**said, "boot_epoch": epoch, **fields})
        far = End("a", is_dialer=not is_dialed, says=says, trusts=trust("a", token) if token else None, now=self.now)
        near = End("b", is_dialer=is_dialed, says=hello("b", **said), now=self.now)
        for end in (far, near):
            end.protocol.heartbeat.apply_settings(interval_s=0.33, dead_after_s=60.0, now=self.now)
        dials = Dialer(connections=1, random=Random(1)) if is_dialed else None
        connection = Connection(near.protocol, address=f"192.0.2.{number}:5", dialer=dials)
        connection.is_half_open = False
        self.connections.add(connection)
        self.machines.append(Machine(far, near, connection))
        self.run(STEP_S)
        return self.machines[-1]

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / STEP_S)):
            self.now += STEP_S
            if self.now >= self.connections.claims_deadline():
                self.connections.settle_claims(self.now, WALL_S)
            for machine in self.machines:
                self.connections.on_timer(machine.connection, self.now, WALL_S)
                machine.far.protocol.on_timer(self.now, WALL_S)
                if machine.is_deaf:
                    machine.near.take(drain(machine.far), self.now)
                elif not machine.is_cut:
                    pair = Pair(machine.far, machine.near)
                    pair.now = self.now
                    pair.turn()
                self.connections.handle_events(machine.connection, self.now, WALL_S)
                for effect in self.connections.take_effects():
                    self.effects.append(effect)
                    for other in self.machines:
                        if getattr(effect, "connection", None) is other.connection and not other.is_cut:
                            other.far.take(b"".join(getattr(effect, "last_frames", [])), self.now)

    def told(self, kind: type) -> list:
        return [message for message in told(self.effects, roles.ROUTER) if isinstance(message, kind)]

    def reach(self, epoch: int) -> None:
        """The mesh reaches `a` behind another node."""
        self.server.forwarder.apply({"a": Hop("c", "link:other", 1.0, 2, keys("a").public, keys("a").sealing, epoch)}, ())


@pytest.fixture
def site() -> Site:
    return Site()


@pytest.mark.parametrize("is_dialed", [False, True])
@pytest.mark.parametrize("idle_s", [0.1, 20.0])
@pytest.mark.parametrize("epoch", [EPOCH - 1, EPOCH + 1])
def test_copy_is_refused_and_the_first_machine_keeps_its_link(site: Site, epoch: int, idle_s: float, is_dialed: bool) -> None:
    first = site.connect(EPOCH, is_dialed=is_dialed)
    site.run(idle_s)
    copy = site.connect(epoch, b"2", is_dialed=is_dialed)
    site.run(0.05)
    assert (first.state, copy.state) == ("open", "duplicate_key")
    assert not copy.far.protocol.is_open
    assert site.told(link.Duplicated) == [link.Duplicated("a", "b", "192.0.2.1", "192.0.2.2")]
    assert (len(site.told(link.Up)), site.told(link.Down)) == (1, [])


def test_snapshot_with_the_epoch_and_the_dialer_of_the_first_machine_is_refused(site: Site) -> None:
    first, copy = site.connect(EPOCH), site.connect(EPOCH)
    site.run(0.05)
    assert (first.state, copy.state) == ("open", "duplicate_key")


def test_second_channel_of_one_machine_is_no_copy(site: Site) -> None:
    first, second = site.connect(EPOCH), site.connect(EPOCH, b"2")
    site.run(0.05)
    assert (first.state, second.state, site.told(link.Duplicated)) == ("open", "duplicate", [])


def test_many_machines_from_one_image_are_all_refused(site: Site) -> None:
    first = site.connect(EPOCH)
    copies = [site.connect(EPOCH + number, bytes([number])) for number in range(1, 20)]
    site.run(0.05)
    assert (first.state, {copy.state for copy in copies}) == ("open", {"duplicate_key"})


@pytest.mark.parametrize("idle_s", [0.1, 20.0])
@pytest.mark.parametrize(("epoch", "dialer"), [(EPOCH + 1, b"2"), (EPOCH - 1, b"2"), (EPOCH, b"1")])
def test_restarted_restored_or_roaming_node_replaces_its_silent_connection_within_two_seconds(
    site: Site, epoch: int, dialer: bytes, idle_s: float
) -> None:
    first = site.connect(EPOCH)
    site.run(idle_s)
    first.is_cut = True
    again = site.connect(epoch, dialer)
    site.run(0.4 if epoch == EPOCH else 1.6)
    assert (again.state, site.told(link.Duplicated)) == ("open", [])
    assert list(site.connections.open.values()) == [again.connection]


def test_restarted_node_is_admitted_as_soon_as_its_former_connection_closes(site: Site) -> None:
    first = site.connect(EPOCH)
    first.is_cut = True
    again = site.connect(EPOCH + 1, b"2")
    first.near.protocol.socket_closed("reset", site.now)
    site.run(0.03)
    assert again.state == "open"


def test_first_machine_keeps_its_place_while_its_bytes_come_and_the_answer_is_queued(site: Site) -> None:
    first = site.connect(EPOCH)
    first.is_deaf = True
    copy = site.connect(EPOCH + 1, b"2")
    site.run(2.8)
    assert (first.state, copy.state) == ("open", "waiting")
    first.is_deaf = False
    site.run(0.05)
    assert (first.state, copy.state) == ("open", "duplicate_key")


def test_last_bytes_of_a_dead_node_are_no_answer(site: Site) -> None:
    first = site.connect(EPOCH)
    first.is_deaf = True
    again = site.connect(EPOCH + 1, b"2")
    site.run(0.4)
    first.is_deaf, first.is_cut = False, True
    site.run(1.6)
    assert (again.state, site.told(link.Duplicated)) == ("open", [])


def test_node_that_was_held_up_itself_reads_the_answer_before_it_decides(site: Site) -> None:
    first = site.connect(EPOCH)
    first.is_cut = True
    copy = site.connect(EPOCH + 1, b"2")
    site.now += 2.5
    first.is_cut = False
    site.run(0.05)
    assert (first.state, copy.state) == ("open", "duplicate_key")


def test_frozen_machine_loses_its_place_and_is_refused_when_it_wakes(site: Site) -> None:
    site.connect(EPOCH).is_cut = True
    copy = site.connect(EPOCH + 1, b"2")
    site.run(2.0)
    woken = site.connect(EPOCH)
    site.run(0.05)
    assert (copy.state, woken.state) == ("open", "duplicate_key")


def test_claimant_that_hangs_up_costs_a_silent_holder_nothing(site: Site) -> None:
    first = site.connect(EPOCH)
    first.is_cut = True
    claimant = site.connect(EPOCH + 1, b"2")
    site.connections.end(claimant.connection, "closed", "it has hung up", site.now)
    assert site.connections.claims_deadline() == inf
    site.run(3.0)
    assert first.connection.protocol.ended is None


def test_of_two_that_wait_for_one_place_only_one_gets_it(site: Site) -> None:
    site.connect(EPOCH).is_cut = True
    rivals = site.connect(EPOCH + 1, b"2"), site.connect(EPOCH + 2, b"3")
    site.run(2.0)
    assert [rival.state for rival in rivals] == ["open", "duplicate"]


def test_peer_of_an_earlier_version_has_time_for_its_next_heartbeat(site: Site) -> None:
    first = site.connect(EPOCH, capabilities=tuple(set(CAPABILITIES) - {PROBE}))
    first.is_cut = True
    first.near.protocol.heartbeat.receive(Beat(9, 1, interval_ms=2_500), site.now, 0)
    copy = site.connect(EPOCH + 1, b"2")
    site.run(2.6)
    assert copy.state == "waiting"


@pytest.mark.parametrize(("is_refused", "state"), [(True, "duplicate_key"), (False, "open")])
def test_router_decides_if_the_first_machine_is_reached_in_another_way(site: Site, is_refused: bool, state: str) -> None:
    site.reach(EPOCH)
    copy = site.connect(EPOCH + 1)
    site.run(2.0)
    (claim,) = site.told(link.NodeKeyClaim)
    assert (copy.state, claim.peer, claim.boot_epoch) == ("waiting", "a", EPOCH + 1)
    site.connections.verdict(link.Verdict(claim.number, is_refused), site.now, WALL_S)
    site.run(0.03)
    assert copy.state == state


def test_restarted_router_is_asked_again(site: Site) -> None:
    site.reach(EPOCH)
    site.connect(EPOCH + 1)
    site.connections.report_to_router(WALL_S)
    assert told(site.connections.take_effects(), roles.ROUTER) == site.told(link.NodeKeyClaim) != []


def test_stranger_with_the_name_and_the_public_key_starts_no_probe(site: Site) -> None:
    site.connect(EPOCH)
    site.reach(EPOCH)
    stranger = site.connect(EPOCH + 1, b"2", token="another")
    assert stranger.state == "wrong_token"
    assert site.connections.claims_deadline() == float("inf")
    assert site.told(link.NodeKeyClaim) == site.told(link.Duplicated) == []


@pytest.mark.parametrize("has_proven", [False, True])
def test_only_a_proven_peer_can_say_that_this_machine_is_a_copy(site: Site, has_proven: bool) -> None:
    near, far = End("b", is_dialer=True), End("a", is_dialer=False)
    far.protocol.handshake.must_hold = lambda _: True
    dialer = Dialer(connections=1, random=Random(1))
    connection = Connection(near.protocol, address="192.0.2.1:5", dialer=dialer)
    site.connections.add(connection)
    if has_proven:
        Pair(near, far).turn()
        assert far.protocol.handshake.state == State.HELD
    near.take(encode_frame(RefusedLink("duplicate_key", "", "192.0.2.9")), 0.0)
    site.connections.handle_events(connection, 0.0, WALL_S)
    refusals = [link.Duplicated("b", "a", "192.0.2.9", is_refused_here=True)] if has_proven else []
    assert told(site.connections.take_effects(), roles.ROUTER) == refusals
    assert (dialer.next_try_s(0.0) >= MAX_PAUSE_S / 2) == has_proven
