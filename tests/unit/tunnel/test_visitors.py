"""Where the connection of a proxy goes while a node stops or is away."""

import asyncio
from math import inf
from types import SimpleNamespace

import pytest

from majula.actors.tunnel import visitors
from majula.actors.tunnel.tcp import ActiveTunnel
from majula.actors.tunnel.visitors import Visitors
from majula.auth.withdrawal import Withdrawals
from majula.stream.stream import State
from majula.tunnel.settings import Rule, TunnelSettings
from majula.wire.draining import Draining

EPOCH = 1


class RunningRequest:
    is_over = can_leave = is_endless = False
    side = failure = None
    routed_at = inf

    def __init__(self, tunnel, route):
        self.tunnel, self._route = tunnel, route

    def leave(self):
        self._route(self)

    def reset(self, failure):
        self.failure = failure


class Site:
    """It has a target at each of the nodes `b` and `c`."""

    def __init__(self, *, reachable):
        self.visitors = Visitors(
            SimpleNamespace(node_id="a", loop=asyncio.get_running_loop(), send_role=lambda *_: None),
            TunnelSettings(node_id="a", boot_epoch=0),
            SimpleNamespace(has_path=lambda node: node == reachable, core=SimpleNamespace(why_no_paths=lambda _: "")),
            connect=lambda tunnel, _: SimpleNamespace(stream=SimpleNamespace(node=tunnel.rule.node, state=State.OPENING)),
            refused=lambda *_: None,
        )
        self.targets = {}
        for node in "bc":
            rule = Rule(name="site", listen="127.0.0.1:1", node=node, target="127.0.0.1:2")
            self.targets[node] = ActiveTunnel(rule, proxy_socket=node, group="site", is_up=True)
        self.visitors.use(self.targets.values())
        self.visitors.path_changed(reachable, EPOCH)

    def request(self, node):
        request = RunningRequest(self.targets[node], self.visitors.route)
        self.visitors.route(request)
        return request


async def test_target_that_is_down_stands_in_for_no_other():
    site = Site(reachable="c")
    assert site.request("b").side.stream.node == "c"
    site.targets["c"].is_up = False
    assert (site.request("b").side, site.visitors.waiting) == (None, 1)


@pytest.fixture
def until_late(monkeypatch):
    """Lets the time run out in which the streams so far should open."""
    monkeypatch.setattr(visitors, "_ANSWER_S", 0)

    async def wait():
        is_late = asyncio.Event()
        asyncio.get_running_loop().call_later(1e-3, is_late.set)
        await is_late.wait()

    return wait


async def test_node_that_does_not_answer_is_avoided_until_a_stream_opens_there(until_late):
    site = Site(reachable="b")
    site.visitors.path_changed("c", EPOCH)
    first = site.request("b")
    await until_late()
    assert (first.side.stream.node, site.request("b").side.stream.node) == ("c", "c")
    site.visitors.node_answers("b")
    assert site.request("b").side.stream.node == "b"


async def test_visitor_keeps_its_stream_if_no_other_target_can_take_it(until_late):
    site = Site(reachable="b")
    request = site.request("b")
    side = request.side
    await until_late()
    assert (request.side is side, site.request("b").side.stream.node) == (True, "b")


async def test_visitor_is_passed_on_only_once(until_late):
    site = Site(reachable="b")
    site.visitors.path_changed("c", EPOCH)
    request = site.request("b")
    await until_late()
    side = request.side
    site.visitors.node_answers("b")
    await until_late()
    assert (request.side is side, side.stream.node) == (True, "c")


async def test_nobody_waits_for_a_removed_node():
    site = Site(reachable="elsewhere")
    request = site.request("b")
    assert site.visitors.waiting == 1
    site.visitors.withdraw(Withdrawals((), (), frozenset({"b"})))
    assert (request.failure.reason, site.visitors.waiting) == ("node b was removed from the mesh", 0)


async def test_long_drain_takes_new_requests_until_its_last_seconds():
    site = Site(reachable="b")
    site.request("b")
    site.visitors.node_drains("b", Draining(EPOCH, 10_001))
    assert site.request("b").side.stream.node == "b"
    site.visitors.node_drains("b", Draining(EPOCH, 10_000))
    assert (site.request("b").side, site.visitors.waiting) == (None, 1)


async def test_notice_of_an_earlier_start_holds_no_request_back():
    site = Site(reachable="b")
    site.visitors.path_changed("b", EPOCH + 1)
    site.visitors.node_drains("b", Draining(EPOCH, 0))
    assert site.request("b").side.stream.node == "b"


async def test_only_a_hundred_waiting_visitors_dial_at_once():
    site = Site(reachable="elsewhere")
    requests = [site.request("b") for _ in range(150)]
    site.visitors.path_changed("b", EPOCH)
    assert [request.side is not None for request in requests] == [True] * 100 + [False] * 50


async def test_nobody_waits_at_a_proxy_that_stops():
    site = Site(reachable="elsewhere")
    request = site.request("b")
    site.visitors.proxy_stops()
    assert (request.failure is not None, site.visitors.waiting) == (True, 0)
