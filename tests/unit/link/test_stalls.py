"""A silent connection stalls before it ends, and a spare one finds out whether it can recover."""

from __future__ import annotations

from math import inf
from random import Random

import pytest
from msgspec.structs import replace

from majula import roles
from majula.identity.seal import Sealer, SealError
from majula.identity.settings import IdentitySettings
from majula.link.connection import Connection
from majula.link.connections import Connections
from majula.link.dialing import SPARE
from majula.link.effects import CloseSocket, SendToRoles
from majula.link.forwarding import Forwarder
from majula.link.handshake import CAPABILITIES
from majula.link.heartbeat import STALL_S
from majula.link.settings import LinkSettings
from majula.link.targets import Targets
from majula.messages import link
from majula.wire.mesh import INTERACTIVE, STALL

from .pair import WALL_S, End, drain, hello, keys

STEP_S = 0.05


def side(name, kind):
    sealer = Sealer(keys(name), bytes)
    forwarder = Forwarder(node_id=name, role="link:x", sealer=sealer, seal_error=SealError, limit_bytes=1 << 20, has_role=bool)
    identity = IdentitySettings(node_id=name, data_dir="/nonexistent", mode="token")
    made = Connections(LinkSettings(node_id=name, boot_epoch=1, name="x", type=kind, identity=identity), forwarder)
    made.is_alert = True
    return made


class Line:
    """`a` dials `b`, as their actors would. While `is_down`, attempts fail. Connections in `frozen` keep their bytes."""

    def __init__(self, capabilities=CAPABILITIES):
        self.sides = [side("a", "client"), side("b", "server")]
        self.capabilities, self.epoch = capabilities, 1
        self.public_ip, self.local_ip = "192.0.2.1", "10.0.0.1"
        self.random = Random(1)
        self.targets = Targets("x", connections=1, random=self.random)
        self.targets.dial("b", ("b:1",))
        self.sockets, self.frozen, self.is_down = [], set(), False
        self.now, self.told = 1.0, ([], [])
        assert self.run(2.0) == (["up"], ["up"])

    def cut(self):
        self.is_down, self.frozen = True, set(range(len(self.sockets)))

    def run(self, seconds):
        """What each side tells its router meanwhile."""
        for _ in range(round(seconds / STEP_S)):
            self.now += STEP_S
            for target, slot in self.targets.due(self.now):
                self._dial(target.dialer, slot)
            for number, socket in enumerate(self.sockets):
                for at in (0, 1, 0, 1):
                    self._turn(at, socket, is_frozen=number in self.frozen)
        told, self.told = self.told, ([], [])
        return told

    def _dial(self, dialer, slot):
        if self.is_down:
            dialer.failed(slot, "unreachable", "", self.now)
            return
        if slot == SPARE:
            slot = self.sides[0].slot_of_spare(dialer, self.local_ip, self.now)
        name = self.targets.link_of(dialer, slot, self.random.randbytes(16))
        near = End("a", is_dialer=True, says=hello("a", capabilities=CAPABILITIES, link=name), now=self.now)
        far = End("b", is_dialer=False, says=hello("b", capabilities=self.capabilities, boot_epoch=self.epoch), now=self.now)
        dialed = Connection(near.protocol, address="192.0.2.9:1", dialer=dialer, slot=slot, local_ip=self.local_ip)
        accepted = Connection(far.protocol, address=f"{self.public_ip}:{len(self.sockets)}")
        self.sides[0].add(dialed)
        self.sides[1].add(accepted)
        self.sockets.append(((near, dialed), (far, accepted)))

    def _turn(self, at, socket, *, is_frozen):
        (end, connection), (other, _) = socket[at], socket[1 - at]
        connections, last = self.sides[at], b""
        if connection not in connections.all:
            return
        if end.protocol.next_deadline() <= self.now:
            connections.on_timer(connection, self.now, WALL_S)
        connections.handle_events(connection, self.now, WALL_S)
        for effect in connections.take_effects():
            match effect:
                case CloseSocket() if effect.connection is connection:
                    last = b"".join(effect.last_frames)
                case SendToRoles(message=link.Stalled(is_stalled=is_stalled)):
                    self.told[at].append("stalled" if is_stalled else "resumed")
                case SendToRoles(role=roles.ROUTER):
                    self.told[at].append(type(effect.message).__name__.lower())
        if not is_frozen and (data := last + drain(end)):
            other.take(data, self.now)


def both(*told):
    return (list(told), list(told))


@pytest.fixture
def line():
    """It has been cut for 1.1 s."""
    made = Line()
    made.cut()
    assert made.run(1.1) == both("stalled")
    return made


def test_silent_connection_stalls_after_a_second_and_ends_after_twenty(line):
    assert line.run(19.0) == both()
    assert line.run(1.0) == both("down")


@pytest.mark.parametrize(("silent_s", "is_awaited"), [(0.0, True), (1.1, False)])
def test_waiting_frames_hold_up_a_stop_unless_their_connection_is_stalled(silent_s, is_awaited):
    line = Line()
    line.cut()
    line.run(silent_s)
    (_, connection), _ = line.sockets[0]
    connection.protocol.send_queue.try_put(b"frame", INTERACTIVE)
    assert line.sides[0].can_write_more() == is_awaited


def test_backoff_of_tcp_is_limited_only_during_a_stall(line):
    heartbeat = line.sides[0].open[1].protocol.heartbeat
    assert heartbeat.backoff_s(line.now) == 1.0
    heartbeat.heard(line.now)
    assert heartbeat.backoff_s(line.now) == inf


def test_each_stall_has_the_whole_time(line):
    for _ in range(2):
        assert "down" not in line.run(15.0)[0]
        line.frozen = set()
        assert line.run(1.0) == both("resumed")
        line.cut()


@pytest.mark.parametrize("at", [0, 1])
def test_given_time_at_either_end_ends_the_connection_at_both(at):
    line = Line()
    line.sides[at].settings = replace(line.sides[at].settings, is_strict=True)
    line.sides[at].apply_times(line.now)
    line.run(1.0)
    line.cut()
    assert line.run(1.1) == both("down")


def test_connection_to_an_older_node_ends_after_a_second():
    line = Line(tuple(name for name in CAPABILITIES if name != STALL))
    line.cut()
    assert line.run(1.1) == both("down")


@pytest.mark.parametrize("stall_s", [0.0, 5.0, 17.0])
def test_connection_waits_for_the_backoff_of_tcp_although_a_spare_gets_through(line, stall_s):
    line.run(stall_s)
    line.is_down = False
    assert line.run(stall_s + 1.5) == both()
    line.frozen = set()
    assert line.run(1.0) == both("resumed")
    dialed = len(line.sockets)
    line.run(3.0)
    assert len(line.sockets) == dialed > 1
    assert [one.counts["refused"] for one in line.sides] == [0, 0]


def test_spares_do_not_keep_a_dead_connection(line):
    line.is_down = False
    assert line.run(STALL_S + 0.5) == both("down", "up")


@pytest.mark.parametrize("address", ["public_ip", "local_ip"])
def test_dialer_that_has_roamed_links_with_its_next_attempt(line, address):
    for number in range(2):
        setattr(line, address, f"198.51.100.{number}")
        line.is_down = False
        assert line.run(1.2) == both("down", "up")
        assert line.run(3.0) == both()
        line.cut()
        line.run(1.1)


def test_peer_that_has_restarted_links_with_the_next_attempt(line):
    line.sides[1], line.epoch, line.is_down = side("b", "server"), 2, False
    assert line.run(1.2) == (["down", "up"], ["up"])


def test_spare_from_another_address_raises_no_alarm_if_the_first_connection_answers():
    line = Line()
    line.public_ip = "192.0.2.2"
    line.sides[0].open[1].dialer.stall(True)
    assert line.run(0.4) == both()
    assert len(line.sockets) == 2


def test_dialer_makes_one_attempt_at_a_time(line):
    ((target, slot),) = line.targets.due(line.now + 1.0)
    target.dialer.failed(0, "silent", "", line.now)
    assert line.targets.due(line.now + 60.0) == []
    target.dialer.failed(slot, "unreachable", "", line.now)
    assert line.targets.due(line.now + 60.0) == [(target, 0)]


def test_stall_ends_at_once_if_the_peer_has_given_the_connection_up(line):
    line.sides[0].check(link.Check("b", 1, is_doubted=True), line.now)
    assert line.run(0.1) == (["down"], [])


@pytest.mark.parametrize(("answers_s", "told"), [(0.0, ["down"]), (1.0, ["stalled"])])
def test_after_a_long_sleep_only_an_answer_lets_a_connection_stall_again(answers_s, told):
    line = Line()
    heartbeat = line.sides[0].open[1].protocol.heartbeat
    heartbeat.forbid_stall(line.now + 0.001)
    heartbeat.heard(line.now + 0.002)
    line.run(answers_s)
    line.cut()
    assert line.run(1.2)[0] == told


def test_restarted_router_is_told_of_the_stall(line):
    line.sides[0].report_to_router(WALL_S)
    assert line.run(0.1) == (["up", "stalled"], [])


@pytest.mark.parametrize(("is_strict", "told"), [(False, ["stalled"]), (True, [])])
def test_urgent_check_stalls_a_quiet_connection_in_a_quarter_of_a_second_but_ends_none(is_strict, told):
    line = Line()
    for one in line.sides:
        one.is_alert, one.settings = False, replace(one.settings, is_strict=is_strict)
        one.apply_times(line.now)
    line.run(10.0)
    line.cut()
    line.run(1.0)
    line.sides[0].check(link.Check("b", 1, is_urgent=True), line.now)
    assert line.run(0.35)[0] == told
