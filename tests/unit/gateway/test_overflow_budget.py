"""Results and large calls wait beside the queues, within one budget, and hold their providers."""

from __future__ import annotations

import pytest

from majula.gateway.settings import GatewayLimits
from majula.wire.deadlines import CLOCK_TYPE
from majula.wire.frames import TYPE_AT, FrameReader, frame_body, read_header
from majula.wire.headers import HOLD_MS, Call, Cancel, Hold, Pong, Publish, Result, Subscribe
from majula.wire.mesh import BULK

from .clients import called, fault, provider
from .mesh_world import LINK, Mesh
from .world import Client, Node

SMALL = GatewayLimits(queue_bytes=100_000, slow_policy="disconnect")  # the budget is 6.4 MB
RESULT = bytes(50_000)
LARGE = bytes(1_000_000)


def ask(caller: Client, serves: Client, count: int, result: bytes = RESULT) -> None:
    """So many calls, and then their results."""
    for number in range(1, count + 1):
        caller.send(Call(number, "f"))
    for header in serves.headers():
        assert isinstance(header, Call)
        serves.send(Result(header.call), result)


def outcomes(caller: Client) -> list[str]:
    return [header.fault.code if header.fault else "result" for header in caller.headers() if isinstance(header, Result)]


def holds(serves: Client) -> list[tuple[str, str, int, bool]]:
    return [(one.source, one.source_node, one.hold_ms, one.is_for_path) for one in serves.headers() if isinstance(one, Hold)]


def waiting_bytes(client: Client) -> int | float | str:
    return client.switch.statistics()["overflow_bytes"]


def test_results_cost_a_caller_neither_its_connection_nor_its_publications() -> None:
    node = Node(limits=SMALL)
    serves, caller = provider(node, "p"), node.client("c", reads=False)
    caller.send(Subscribe(0, "news"))
    ask(caller, serves, 100)
    node.advance(20.0)
    serves.publish("news", bytes(90_000))
    kinds = [type(header) for header in caller.headers()]
    assert (kinds, caller.was_ended, waiting_bytes(caller)) == ([Result] * 100 + [Publish], False, 0)
    assert holds(serves) == [], "it does not know HOLD"


def test_a_result_does_not_overtake_an_earlier_publication() -> None:
    node = Node()
    serves, caller = provider(node, "p"), node.client("c", reads=False)
    caller.send(Subscribe(0, "news"))
    for _ in range(3):
        serves.publish("news", LARGE)
    ask(caller, serves, 1)
    assert [len(caller.session.outbox.take(1, node.now)) for _ in range(3)] == [1, 1, 2]


@pytest.mark.parametrize(("name", "gateway"), [("a", 1), ("a", 2), ("b", 1)])
@pytest.mark.parametrize("ending", [Client.frames, Client.leave])
def test_a_provider_is_held_until_the_caller_reads_or_leaves(name: str, gateway: int, ending) -> None:
    mesh = Mesh(2, gateways=2, limits=SMALL)
    serves, caller = provider(mesh[name], "p", gateway), mesh["a"].client("c", reads=False)
    serves.send(Hold())
    caller.send(Call(99, "f"))
    called(serves)
    ask(caller, serves, 10)
    assert holds(serves) == [("c", "a", HOLD_MS, False)]
    mesh.advance(1.5)
    assert holds(serves) == [("c", "a", HOLD_MS, False)]
    ending(caller)
    mesh.settle()
    mesh.advance(5.0)
    assert holds(serves) == [("c", "a", 0, False)]


def test_the_open_calls_of_a_held_caller_leave_room_for_others() -> None:
    node = Node(limits=GatewayLimits(queue_bytes=100_000, pending_calls=8))
    serves, frozen = provider(node, "p"), node.client("c", reads=False)
    serves.send(Hold())
    ask(frozen, serves, 8)
    for number in range(11, 19):
        frozen.send(Call(number, "f"))
    serves.frames()
    node.client("other").send(Call(1, "f"))
    called(serves)


def test_beyond_the_budget_the_caller_that_does_not_read_loses_results_alone() -> None:
    node = Node(limits=SMALL)
    serves, frozen, reader = provider(node, "p"), node.client("frozen", reads=False), node.client("reader", reads=False)
    ask(frozen, serves, 60)
    node.advance(3.0)
    ask(reader, serves, 100)
    assert waiting_bytes(reader) <= 64 * SMALL.queue_bytes
    assert outcomes(reader) == ["result"] * 100
    seen = outcomes(frozen)
    assert (len(seen), set(seen), frozen.was_ended) == (60, {"result", "provider_lost"}, False)


@pytest.mark.slow
def test_results_wait_for_a_congested_lane_and_small_ones_pass() -> None:
    mesh = Mesh(2)
    serves, caller, other = provider(mesh["b"], "p"), mesh["a"].client("c"), mesh["a"].client("other")
    serves.send(Hold())
    serves.switch.mesh.set_congested(LINK, "a", True, BULK)
    ask(caller, serves, 30, LARGE)
    assert holds(serves) == [("c", "a", HOLD_MS, True)]
    ask(other, serves, 1)
    assert (outcomes(caller), outcomes(other)) == ([], ["result"])
    serves.switch.mesh.set_congested(LINK, "a", False, BULK)
    mesh.settle()
    assert (outcomes(caller), holds(serves)) == (["result"] * 30, [("c", "a", 0, True)])


def is_pong(forward: bytes) -> bool:
    chunk, spans = FrameReader(limit_bytes=1 << 30).feed(frame_body(forward))
    return chunk[TYPE_AT] != CLOCK_TYPE and isinstance(read_header(chunk, spans[0]), Pong)


@pytest.mark.parametrize("has_answered", [True, False])
def test_without_pongs_a_window_is_sent_and_the_rest_only_to_a_node_that_never_answered(has_answered: bool) -> None:
    mesh = Mesh(2)
    serves, caller = provider(mesh["b"], "p"), mesh["a"].client("c")
    mesh.carries = lambda sent: has_answered or sent[0] == "b" or not is_pong(sent[3])
    for number in range(1, 13):
        caller.send(Call(number, "f"))
    mesh.carries = lambda sent: sent[0] == "b"
    ask(caller, serves, 0, LARGE)
    assert len(outcomes(caller)) == 5
    mesh.advance(2.0)
    assert len(outcomes(caller)) == (0 if has_answered else 7)
    mesh.carries = lambda sent: True
    mesh.advance(2.0)
    assert len(outcomes(caller)) == (7 if has_answered else 0)


def test_large_calls_wait_in_order_and_a_cancelled_one_never_arrives() -> None:
    node = Node(limits=SMALL)
    serves, caller = provider(node, "p"), node.client("c")
    serves.reads = False
    for number in range(1, 11):
        caller.send(Call(number, "f"), bytes([number]) * (50_000 if number < 10 else 1))
    caller.send(Cancel(7))
    assert [body[0] for _, body in serves.frames()] == [1, 2, 3, 4, 5, 6, 8, 9, 10]


def test_a_provider_that_has_stopped_reading_gets_no_more_large_calls() -> None:
    node = Node(limits=SMALL)
    serves, caller = provider(node, "p"), node.client("c")
    serves.reads = False
    for number in range(1, 5):
        caller.send(Call(number, "f"), RESULT)
    node.advance(3.0)
    caller.send(Call(5, "f"), RESULT)
    assert fault(caller) == (5, "overloaded")


def test_waiting_calls_leave_a_quarter_of_the_budget_to_results() -> None:
    node = Node(limits=SMALL)
    serves, caller = provider(node, "p"), node.client("c")
    serves.reads = False
    for number in range(1, 131):
        caller.send(Call(number, "f"), RESULT)
    assert waiting_bytes(caller) <= 48 * SMALL.queue_bytes + 1_000
    assert set(outcomes(caller)) == {"overloaded"}


def test_a_caller_that_leaves_gives_its_part_of_the_budget_back() -> None:
    node = Node(limits=SMALL)
    serves, caller = provider(node, "p"), node.client("c", reads=False)
    ask(caller, serves, 10)
    caller.leave()
    assert waiting_bytes(serves) == 0


def test_a_node_holds_a_provider_only_for_its_own_callers() -> None:
    mesh = Mesh(2)
    serves, caller = provider(mesh["b"], "p"), mesh["a"].client("c")
    serves.send(Hold())
    caller.send(Call(1, "f"))
    (peer,) = serves.switch.peers.values()
    serves.switch.calls.hold(peer, Hold("c", "b", HOLD_MS, False, "p"), mesh["b"].now)
    mesh.settle()
    assert holds(serves) == [("c", "a", HOLD_MS, False)]
