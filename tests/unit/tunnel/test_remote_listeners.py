"""Rules with `at`: what this node requests of the other one, and when."""

from __future__ import annotations

from math import inf

import msgspec
import pytest

from majula.config.changes.temporary import TemporaryTunnels
from majula.config.schema.tunnel import Tunnel
from majula.errors import Conflict, MajulaError, NoSuchNode, Unavailable
from majula.messages.operations import Caller, NodeRequest, OperationResponse, refused
from majula.tunnel.operations import TunnelOpenRequest
from majula.tunnel.remote_listeners import AWAY_S, LEASE_S, REPEAT_S, RemoteListeners
from majula.tunnel.settings import Rule

WEB = Rule(name="web", listen="127.0.0.1:8080", node="b", target="127.0.0.1:80", at="house")
LOCAL = Rule(name="local", listen="127.0.0.1:8081", node="c", target="127.0.0.1:80")


def listeners(*rules: Rule) -> RemoteListeners:
    found = RemoteListeners("b")
    found.apply(rules, 0.0)
    return found


def opened(request: NodeRequest) -> TunnelOpenRequest:
    return msgspec.msgpack.decode(request.parameters, type=TunnelOpenRequest)


def answer(core: RemoteListeners, error: MajulaError | None = None, now: float = 0.0) -> bool:
    """Answer the only request. Returns whether that is news."""
    (request,) = core.take(now)
    return core.answered(OperationResponse(request.number) if error is None else refused(request, error), now) is not None


def test_other_node_is_asked_for_the_port_and_its_answer_is_reported_once() -> None:
    core = listeners(WEB, LOCAL)
    (request,) = core.take(0.0)
    assert (request.node, request.operation) == ("house", "tunnels.open")
    assert opened(request) == TunnelOpenRequest("b", "127.0.0.1:80", "127.0.0.1:8080", LEASE_S, "web@b")
    assert core.get(LOCAL) is None
    found = core.answered(OperationResponse(request.number), 0.0)
    assert found is core.get(WEB) and found is not None and found.is_open
    assert not answer(core, now=REPEAT_S)


def test_rule_may_have_the_longest_name() -> None:
    rule = msgspec.structs.replace(WEB, name="w" * 128)
    core = listeners(rule)
    (request,) = core.take(0.0)
    assert core.rule_of("house", opened(request).name) is rule


class House:
    """The other node's temporary tunnels. It is cut off between the two times."""

    def __init__(self, *, cut_from: float = inf, cut_until: float = inf) -> None:
        self.tunnels = TemporaryTunnels()
        self.cut_from, self.cut_until = cut_from, cut_until

    def pass_time(self, core: RemoteListeners, first: int, last: int) -> list[float]:
        """Let these tenths of a second pass. Returns the times at which the port was closed."""
        closed = []
        for now in (tenth / 10 for tenth in range(first, last)):
            is_cut = self.cut_from <= now < self.cut_until
            core.paths_changed({"house": int(not is_cut)}.__getitem__, now)
            for request in core.take(now):
                if is_cut:
                    core.answered(refused(request, NoSuchNode()), now)
                    continue
                wanted, caller = opened(request), Caller("node:b", request.sender)
                self.tunnels = self.tunnels.changed(wanted, wanted.listen, Tunnel(), caller=caller, now=now)
                core.answered(OperationResponse(request.number), now)
            self.tunnels = self.tunnels.at(now)
            if not self.tunnels.rules:
                closed.append(now)
        return closed


@pytest.mark.parametrize("cut_from", [1.0, 4.9, 5.0, 5.1])
def test_port_outlasts_a_cut_of_30_seconds_whenever_that_begins(cut_from: float) -> None:
    assert House(cut_from=cut_from, cut_until=cut_from + 30).pass_time(listeners(WEB), 0, 500) == []


def test_port_closes_in_a_longer_cut_and_opens_again_after_it() -> None:
    closed = House(cut_from=12.0, cut_until=60.0).pass_time(listeners(WEB), 0, 700)
    assert (closed[0], closed[-1]) == (45.0, 59.9)


def test_other_node_whose_config_actor_restarts_keeps_the_port() -> None:
    core, house = listeners(WEB), House()
    house.pass_time(core, 0, 22)
    house.tunnels = TemporaryTunnels.restored(house.tunnels.stored(), 2.2)
    assert house.pass_time(core, 22, 500) == []


def test_tunnel_actor_that_restarts_takes_its_port_over() -> None:
    house = House()
    assert house.pass_time(listeners(WEB), 0, 22) + house.pass_time(listeners(WEB), 22, 500) == []


def test_node_is_asked_at_once_when_it_is_reachable_again_or_has_restarted() -> None:
    core = listeners(WEB)
    asked = []
    for now, boot_epoch in enumerate([0, 1, 1, 0, 1, 2, 2], start=1):
        core.paths_changed({"house": boot_epoch}.__getitem__, now / 10)
        asked += [boot_epoch for _ in core.take(now / 10)]
    assert asked == [0, 1, 0, 1, 2]


@pytest.mark.parametrize(
    ("error", "shown", "retry_s", "is_news"),
    [
        (Conflict("in use"), "node house: in use", REPEAT_S, True),
        (Unavailable("busy"), "node house: busy", AWAY_S, False),
        (NoSuchNode("no such node"), "no such node", AWAY_S, False),
    ],
)
def test_refusal_is_the_state_of_the_rule_until_another_attempt_succeeds(
    error: MajulaError, shown: str, retry_s: float, is_news: bool
) -> None:
    core = listeners(WEB)
    assert answer(core, error) == is_news
    found = core.get(WEB)
    assert found is not None
    assert (found.is_open, found.error, core.next_deadline()) == (False, shown, retry_s)
    assert answer(core, now=retry_s)
    assert (found.is_open, found.error) == (True, "")


def test_port_of_a_removed_rule_is_closed_before_another_one_takes_it() -> None:
    core = listeners(WEB)
    core.take(0.0)
    core.apply([msgspec.structs.replace(WEB, name="site")], 1.0)
    assert core.next_deadline() <= 1.0
    requests = [opened(request) for request in core.take(1.0)]
    assert [(request.name, request.for_s) for request in requests] == [("web@b", 0.0), ("site@b", LEASE_S)]


def test_changed_target_is_requested_without_closing_the_port() -> None:
    core = listeners(WEB)
    core.take(0.0)
    core.apply([msgspec.structs.replace(WEB, target="127.0.0.1:81")], 1.0)
    assert [opened(request).target for request in core.take(1.0)] == ["127.0.0.1:81"]


def test_late_answer_to_a_removed_rule_changes_nothing() -> None:
    core = listeners(WEB)
    (request,) = core.take(0.0)
    core.apply([], 1.0)
    assert core.answered(OperationResponse(request.number), 1.0) is None


def test_node_that_stops_leaves_its_ports_open() -> None:
    core = listeners(WEB)
    core.forget()
    core.apply([], 1.0)
    assert core.take(1.0) == []


def test_connection_from_the_other_node_is_known_by_the_name_of_the_rule_there() -> None:
    core = listeners(WEB)
    assert [core.rule_of("house", "web@b"), core.rule_of("c", "web@b"), core.rule_of("house", "web")] == [WEB, None, None]
