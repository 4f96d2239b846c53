"""The bound on the calls and streams of a session with a signed token."""

from itertools import pairwise

import msgspec
import pytest
from msgspec.structs import replace

from majula.gateway.rpc import user_calls
from majula.wire.calls import STREAM
from majula.wire.frames import call_frame, call_tail, encode_frame, frame_span, read_header, result_frame
from majula.wire.headers import JSON, MSGPACK, Call, Cancel, Register
from tests.signing import SHOP, signed
from tests.unit.gateway.shop import Shop, ask_renewal

BOUND = 6
ISSUER = replace(SHOP, pending_calls=BOUND)


class Scene(Shop):
    """A worker, and a tab of ann. Frames have the form of our clients, which takes the gateway's short paths."""

    def __init__(self, **limits):
        super().__init__(ISSUER, **limits)
        self.ann, self.worker = self.tab(signed()), self.client("worker")
        self.worker.send(Register(0, "cart.add"))
        self.ids = {}

    def call(self, *numbers, word="", timeout_ms=100_000, size=0):
        tail = call_tail(Call(0, "cart.add", timeout_ms=timeout_ms, headers={STREAM: word} if word else None))
        for number in numbers:
            self.ann.send_bytes(call_frame(number, tail, str(number).encode().ljust(size)))

    def arrived(self):
        """The tab's numbers of the calls that have come to the worker since the last time."""
        new = {int(body): header.call for header, body in self.worker.frames() if isinstance(header, Call)}
        self.ids |= new
        return list(new)

    def answer(self, number, value=None, encoding=MSGPACK):
        body = (msgspec.json if encoding == JSON else msgspec.msgpack).encode(value)
        self.worker.send_bytes(result_frame(self.ids[number], encoding, body))

    def open_stream(self, number, *, more=True, encoding=MSGPACK):
        self.call(number, word=f"open s{number}")
        assert self.arrived()[-1] == number
        self.answer(number, {"stream": f"s{number}", "items": [1], "more": more}, encoding)

    def faults(self):
        return {result.call: result.fault.code for result in self.ann.headers() if result.fault}


@pytest.mark.parametrize(("of_gateway", "expected"), [(100, [BOUND, 100]), (5, [5, 5])])
def test_welcome_names_the_bound_of_the_session(of_gateway, expected):
    scene = Scene(pending_calls=of_gateway)
    frames = [scene.switch.description.welcome(client.session) for client in (scene.ann, scene.worker)]
    assert [read_header(frame, frame_span(frame)).limits["pending_calls"] for frame in frames] == expected


def test_calls_beyond_the_bound_start_in_order_however_the_earlier_ones_end():
    scene = Scene()
    scene.call(1, timeout_ms=1_000)
    scene.call(*range(2, 12))
    assert scene.arrived() == [1, 2, 3, 4, 5, 6]
    scene.advance(1)
    assert scene.arrived() == [7]
    scene.answer(2)
    assert scene.arrived() == [8]
    scene.ann.send(Cancel(3))
    assert scene.arrived() == [9]
    scene.worker.leave()
    assert scene.faults().items() >= {(9, "provider_lost"), (10, "no_provider"), (11, "no_provider")}


def test_full_tab_delays_no_other_one():
    scene = Scene()
    scene.call(*range(1, 20))
    scene.tab(signed("bob"), "shop.bob.1").send(Call(1, "cart.add"), b"99")
    assert scene.arrived()[BOUND:] == [99]


def test_waiting_call_never_runs_after_its_cancellation_or_deadline():
    scene = Scene()
    scene.call(*range(1, 8))
    scene.call(8, timeout_ms=1_000)
    scene.call(9)
    scene.ann.send(Cancel(7))
    scene.advance(1)
    assert scene.faults() == {8: "deadline_exceeded"}
    scene.arrived()
    scene.answer(1)
    assert scene.arrived() == [9]


def test_waiting_calls_end_with_their_session():
    scene = Scene()
    scene.call(*range(1, 10))
    assert scene.switch.calls.under_way() == 9
    scene.ann.leave()
    assert (len(scene.arrived()), scene.switch.calls.under_way()) == (BOUND, 0)


def test_number_of_a_waiting_call_cannot_be_used_again():
    scene = Scene()
    scene.call(*range(1, 8), 7)
    assert scene.ann.only()[0].code == "invalid_request"


@pytest.mark.parametrize("limits", [{"pending_calls": 14}, {"queue_bytes": 20_000}])
def test_waiting_calls_are_bounded_in_number_and_size(limits):
    scene = Scene(**limits)
    scene.call(*range(1, 16), size=10_000)
    assert scene.faults() == {15: "limit_reached"}
    scene.ann.send(Cancel(8))
    scene.call(16, size=10_000)
    assert scene.faults() == {}


def test_session_with_all_its_streams_can_still_pull_and_call():
    scene = Scene()
    for number in (10, 20):
        scene.open_stream(number)
        scene.call(number + 1, word=f"hold s{number}")
        scene.call(number + 2, word=f"pull s{number}")
    scene.call(30, word="open s30")
    scene.call(40)
    assert (scene.arrived(), scene.faults()) == ([21, 22, 40], {30: "limit_reached"})
    scene.ann.send(Cancel(11))
    scene.open_stream(50)


@pytest.mark.parametrize("encoding", [MSGPACK, JSON])
def test_stream_that_is_never_held_counts_for_as_long_as_its_provider_keeps_it(encoding):
    scene = Scene()
    for number in (1, 2):
        scene.open_stream(number, encoding=encoding)
    scene.call(3, word="open s3")
    assert scene.faults() == {3: "limit_reached"}
    scene.advance(30)
    scene.open_stream(4)


def closed_streams(scene):
    """The streams for which the worker has got a `hold` in ann's name, and its CANCEL right after it."""
    pairs = pairwise(header for header, _ in scene.worker.frames())
    holds = [call for call, following in pairs if isinstance(call, Call) and following == Cancel(call.call)]
    assert all(hold.source == scene.ann.session.client_id for hold in holds)
    return [hold.headers[STREAM].removeprefix("hold ") for hold in holds]


def test_unheld_stream_is_closed_when_its_reader_cancels_late_or_leaves():
    scene = Scene()
    scene.open_stream(1)
    scene.open_stream(2)
    scene.ann.send(Cancel(1))
    assert closed_streams(scene) == ["s1"]
    scene.open_stream(3)
    scene.ann.leave()
    assert closed_streams(scene) == ["s2", "s3"]


def test_hold_that_misses_its_stream_frees_no_place_while_that_runs():
    scene = Scene()
    scene.worker.send(Register(0, "cart.other"))
    scene.open_stream(1)
    scene.open_stream(2)
    scene.ann.send(Call(3, "cart.none", headers={STREAM: "hold s1"}))
    scene.call(4, word="open s4")
    assert scene.faults() == {3: "no_provider", 4: "limit_reached"}
    scene.ann.send(Call(5, "cart.other", headers={STREAM: "hold s1"}))
    assert closed_streams(scene) == ["s1"]


def test_abandoned_streams_give_way_to_a_new_one():
    scene = Scene()
    scene.open_stream(1)
    scene.advance(2)
    scene.open_stream(2)
    scene.call(3, word="open s3")
    assert (closed_streams(scene), scene.faults()) == (["s1"], {})


def test_unheld_stream_of_a_provider_that_has_left_frees_its_place():
    scene = Scene()
    scene.open_stream(1)
    scene.worker.leave()
    scene.ann.send(Cancel(1))
    scene.worker = scene.client("worker")
    scene.worker.send(Register(0, "cart.add"))
    scene.open_stream(2)
    scene.open_stream(3)
    assert scene.faults() == {}


@pytest.mark.parametrize(("result", "closed"), [({"stream": "s1", "items": [1], "more": True}, ["s1"]), ("ordinary", [])])
def test_first_batch_that_crosses_the_cancellation_closes_its_stream(result, closed):
    scene = Scene()
    scene.call(1, word="open s1")
    scene.arrived()
    scene.ann.send(Cancel(1))
    scene.answer(1, result)
    assert closed_streams(scene) == closed


def test_hold_has_the_place_of_its_stream_and_passes_waiting_calls():
    scene = Scene()
    scene.open_stream(1)
    scene.call(*range(2, 10))
    scene.call(10, word="hold s1")
    assert scene.arrived() == [2, 3, 4, 5, 6, 10]


def test_stream_that_ends_with_its_first_batch_keeps_no_place():
    scene = Scene()
    for number in range(1, 10):
        scene.open_stream(number, more=False)
    assert scene.faults() == {}


def test_renewal_ends_the_waiting_calls_that_it_forbids():
    scene = Scene()
    scene.call(*range(1, 9))
    *ended, _ = ask_renewal(scene.ann, signed(scope="call:cart.pay"))
    assert ([result.fault.code for result, _ in ended], len(scene.arrived())) == (["permission_denied"] * 8, BOUND)


def test_raised_bound_applies_with_the_next_token():
    scene = Scene()
    scene.call(*range(1, 12))
    scene.list(replace(ISSUER, pending_calls=8))
    assert len(scene.arrived()) == BOUND
    ask_renewal(scene.ann, signed())
    assert scene.arrived() == [7, 8]


def test_renewal_to_a_lower_bound_ends_the_streams_that_would_block_the_session():
    scene = Scene()
    ask_renewal(scene.ann, scene.stored("tok-1", "call:*"))
    for number in range(1, 8):
        scene.call(number, word=f"hold s{number}")
    assert len(scene.arrived()) == 7
    *ended, _ = ask_renewal(scene.ann, signed())
    assert [result.call for result, _ in ended] == [3, 4, 5, 6, 7]
    scene.call(*range(10, 20))
    assert scene.arrived() == [10, 11, 12, 13]


def test_waiting_calls_of_all_sessions_share_one_budget(monkeypatch):
    monkeypatch.setattr(user_calls, "BUDGET_QUEUES", 1)
    scene = Scene(queue_bytes=20_000)
    bob = scene.tab(signed("bob"), "shop.bob.1")
    for number in range(1, BOUND + 2):
        bob.send(Call(number, "cart.add"), bytes(10_000))
    scene.call(*range(1, 9), size=10_000)
    assert scene.faults() == {8: "limit_reached"}
    bob.leave()
    scene.call(9, size=10_000)
    assert scene.faults() == {}


def test_new_call_does_not_take_the_place_that_a_waiting_one_is_about_to_get():
    scene = Scene()
    scene.call(*range(1, 8))
    scene.ann.send_bytes(encode_frame(Cancel(1)) + encode_frame(Call(8, "cart.add"), b"8"))
    assert scene.arrived()[BOUND:] == [7]


def test_streams_that_have_waited_are_bounded_too():
    scene = Scene()
    scene.call(*range(1, 7))
    for number in (7, 8, 9):
        scene.call(number, word=f"open s{number}")
    for number in (1, 2, 3):
        scene.ann.send(Cancel(number))
    assert (scene.arrived()[BOUND:], scene.faults()) == ([7, 8], {9: "limit_reached"})
