"""The `Caller` of a client alone. The test plays the session, the gateway and the clock."""

import asyncio
from contextvars import Context
from math import inf

import pytest

from majula.api.sdk.calls import BACKSTOP_S, SETTLING_S, SWEEP_S, Call, Caller, EncodedResult
from majula.api.sdk.incoming import arrival
from majula.api.sdk.outbox import Outbox
from majula.api.sdk.retries import Expectations
from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, LimitReached, NoProvider, Overloaded, TooLarge
from majula.wire import headers as wire
from majula.wire.calls import AWAY, STREAM
from majula.wire.frames import FrameReader, decode_header, encode_frame
from majula.wire.values import Encoded, encode_value

PULL = {STREAM: "pull x"}
LARGE = bytes(100_000)
MISSING = wire.Fault("no_provider")


class Loop:
    """As much of an event loop as a future needs. Its clock and its callbacks wait for the test."""

    def __init__(self):
        self.now = 0.0
        self.callbacks = []

    def time(self):
        return self.now

    def call_soon(self, callback):
        self.callbacks.append(callback)

    def turn(self):
        while self.callbacks:
            self.callbacks.pop(0)()

    def get_debug(self):
        return False

    def call_exception_handler(self, context):
        pass


class Session:
    def __init__(self):
        self.loop = Loop()
        self.outbox = Outbox(limit_bytes=1_000)
        self.past_outbox = []
        self.timers = []
        self.caller = Caller(outbox=self.outbox, send=self._send, set_timer=self._set_timer, encode=encode_value)

    def _send(self, frame):
        self.past_outbox += headers_in(frame)

    def _set_timer(self):
        self.timers.append(self.caller.sweep_at)

    def open(self, limit=8, *, is_user=False):
        self.caller.resume(self.loop.now, limit=limit, is_user=is_user)

    def lose(self, *, for_good=False):
        self.caller.end_session(ConnectionLost("cut"), for_good=for_good)

    def reconnect(self):
        self.open()
        self.lose()
        self.open()

    def leave(self, *, may_handlers_call=True):
        self.caller.is_open = False
        self.caller.is_leaving = True
        self.caller.may_handlers_call = may_handlers_call

    def call(self, function="f", arguments=None, *, timeout_s=10.0, headers=None, future=None):
        """Start a call as for a task that awaits it, and return its future."""
        if future is None:
            future = asyncio.Future(loop=self.loop)
        options = {"timeout_s": timeout_s, "provider": "", "node": "", "idempotent": False, "headers": headers}
        self.number = self.caller.start(future, function, arguments, self.loop.now, **options)
        return future

    def start_call(self):
        return self.call(future=Call(self.caller.give_up, loop=self.loop))

    def fill_outbox(self):
        while self.outbox.put(encode_frame(wire.Ping(1))):
            pass

    def take_calls(self):
        return [header for header in headers_in(self.outbox.take()) if isinstance(header, wire.Call)]

    def take_functions(self):
        return [call.function for call in self.take_calls()]

    def answer(self, fault=None):
        """Answer all calls in the outbox."""
        for call in self.take_calls():
            self.caller.result(wire.Result(call.call, wire.RAW, fault), b"")

    def send_waiting(self):
        self.caller.schedule_waiting()
        self.loop.turn()

    def sweep(self, now):
        self.loop.now = now
        has_expired = self.caller.sweep(now)
        self.loop.turn()
        return has_expired


def headers_in(data):
    chunk, spans = FrameReader(limit_bytes=1 << 20).feed(data)
    return [decode_header(chunk[start + 6 : body]) for start, body, _ in spans]


def in_handler(function):
    context = Context()
    context.run(arrival.set, (wire.Call(1, "handler"), 0.0, "n1"))
    return context.run(function)


@pytest.fixture
def session():
    return Session()


# --- sending


def test_a_timeout_below_a_millisecond_travels_as_one(session):
    session.open()
    session.call(timeout_s=0.0001)
    assert session.take_calls()[0].timeout_ms == 1


@pytest.mark.parametrize("timeout_s", [0, 3_601, float("nan")])
def test_a_timeout_out_of_range_is_refused(session, timeout_s):
    with pytest.raises(InvalidRequest, match="timeout_s"):
        session.call(timeout_s=timeout_s)


def test_only_the_sole_open_call_flushes_the_outbox(session):
    flushes = []
    session.outbox.attach(schedule_flush=lambda: None, flush=lambda: flushes.append(session.caller.sent))
    session.open()
    session.call()
    session.call()
    assert flushes == [1]


@pytest.mark.parametrize("headers", [None, PULL])
def test_a_call_that_cannot_be_framed_does_not_stay_open(session, headers):
    session.open(is_user=True)
    with pytest.raises(InvalidRequest):
        session.call("", headers=headers)
    assert session.caller.sent == 0


def test_arguments_over_the_limit_are_refused_before_they_wait(session):
    session.outbox.apply_limit(1_000)
    with pytest.raises(TooLarge):
        session.call("f", LARGE)


def test_a_started_call_is_refused_by_a_full_outbox(session):
    session.open()
    session.fill_outbox()
    with pytest.raises(Overloaded):
        session.start_call()
    assert (session.caller.sent, session.caller.waiting) == (0, 0)


def test_a_started_call_is_refused_at_the_limit(session):
    session.open(limit=1)
    session.call()
    with pytest.raises(LimitReached, match="are open"):
        session.start_call()


# --- waiting


def test_an_awaited_call_waits_while_the_outbox_is_full(session):
    session.open()
    session.fill_outbox()
    session.call()
    session.send_waiting()
    assert (session.take_functions(), session.caller.waiting) == ([], 1)
    session.send_waiting()
    assert (session.take_functions(), session.caller.waiting) == (["f"], 0)


def test_an_awaited_call_does_not_overtake_a_waiting_one(session):
    session.open()
    session.fill_outbox()
    session.call("first")
    session.outbox.take()
    session.call("second")
    session.send_waiting()
    assert session.take_functions() == ["first", "second"]


def test_a_started_call_does_not_wait_behind_awaited_ones(session):
    session.open()
    session.fill_outbox()
    session.call("waits")
    session.outbox.take()
    session.start_call()
    assert session.take_functions() == ["f"]


def test_waiting_calls_are_sent_only_up_to_the_limit(session):
    futures = [session.call(function) for function in "abc"]
    session.open(limit=2)
    assert session.take_functions() == ["a", "b"]
    assert not futures[2].done()


def test_four_times_the_limit_may_wait_for_room(session):
    session.open(limit=2)
    for _ in range(2 + 8):
        session.call()
    with pytest.raises(LimitReached, match="8 calls of this client wait"):
        session.call()


def test_as_many_calls_may_wait_for_a_connection_as_may_be_open(session):
    session.open(limit=2)
    session.lose()
    session.call()
    session.call()
    with pytest.raises(LimitReached, match="wait for a connection"):
        session.call()


def test_waiting_calls_are_scheduled_once_a_turn(session):
    session.call()
    session.caller.schedule_waiting()
    session.caller.schedule_waiting()
    assert len(session.loop.callbacks) == 1


def test_a_call_that_has_waited_travels_with_the_time_that_is_left(session):
    session.call(timeout_s=10)
    session.call(timeout_s=4.0001)
    session.loop.now = 4
    session.open()
    assert [call.timeout_ms for call in session.take_calls()] == [6_000, 1]


def test_a_call_whose_deadline_has_passed_is_not_sent(session):
    future = session.call(timeout_s=1)
    session.loop.now = 1
    session.open()
    assert isinstance(future.exception(), DeadlineExceeded)
    assert session.take_calls() == []


def test_a_waiting_call_whose_future_is_cancelled_is_not_sent(session):
    session.call().cancel()
    session.open()
    assert (session.take_calls(), session.caller.waiting) == ([], 0)


def test_a_waiting_call_over_the_limit_of_the_new_gateway_fails_alone(session):
    future = session.call("large", LARGE)
    session.call("small")
    session.outbox.apply_limit(1_000)
    session.open()
    assert isinstance(future.exception(), TooLarge)
    assert session.take_functions() == ["small"]


# --- users


def test_a_started_call_of_a_user_is_refused_by_a_full_outbox(session):
    session.open(is_user=True)
    session.fill_outbox()
    with pytest.raises(Overloaded):
        session.start_call()


def test_a_started_call_of_a_user_waits_behind_others_although_a_place_is_free(session):
    session.open(limit=1, is_user=True)
    session.start_call()
    session.start_call()
    session.answer()
    session.start_call()
    assert (session.caller.sent, session.caller.waiting) == (0, 2)


@pytest.mark.parametrize(("is_user", "sent"), [(True, 2), (False, 1)])
def test_only_the_stream_of_a_user_passes_the_limit(session, is_user, sent):
    session.open(limit=1, is_user=is_user)
    session.call()
    session.call(headers=PULL)
    assert session.caller.sent == sent


# --- a gateway that stops


def test_a_stopping_gateway_gets_the_call_of_a_handler_past_the_outbox(session):
    session.open()
    session.leave()
    in_handler(session.call)
    assert (len(session.past_outbox), session.take_calls()) == (1, [])
    assert session.timers == [SWEEP_S]


def test_a_call_outside_of_handlers_waits_for_the_next_gateway(session):
    session.open()
    session.leave()
    session.call()
    assert (session.past_outbox, session.caller.waiting) == ([], 1)


def test_the_call_of_a_handler_waits_once_the_stopping_gateway_has_gone(session):
    session.open()
    session.leave()
    session.lose()
    in_handler(session.call)
    assert (session.caller.sent, session.caller.waiting) == (0, 1)


def test_a_large_call_that_a_stopping_gateway_refuses_goes_to_the_next_one(session):
    session.open()
    session.leave()
    in_handler(lambda: session.call("f", LARGE))
    session.caller.result(wire.Result(session.number, wire.RAW, wire.Fault("draining", "", AWAY)), b"")
    session.lose()
    session.open()
    assert session.take_functions() == ["f"]


# --- pauses after a reconnection


@pytest.mark.parametrize("fault", [MISSING, wire.Fault("no_such_node"), wire.Fault("unavailable", "", AWAY)])
def test_paused_calls_are_sent_again_in_order_before_later_ones(session, fault):
    session.reconnect()
    session.call("a")
    session.call("b")
    session.answer(fault)
    session.fill_outbox()
    session.call("c")
    session.outbox.take()
    session.sweep(SWEEP_S)
    assert session.take_functions() == ["a", "b", "c"]


def test_no_call_pauses_in_the_first_session(session):
    session.open()
    future = session.call()
    session.answer(MISSING)
    assert isinstance(future.exception(), NoProvider)


def test_large_arguments_are_not_kept_once_the_session_has_settled(session):
    session.reconnect()
    session.sweep(SETTLING_S)
    future = session.call("f", LARGE)
    session.leave()
    session.answer(MISSING)
    assert isinstance(future.exception(), NoProvider)


def test_a_paused_call_that_is_given_up_is_not_sent_again(session):
    session.reconnect()
    future = session.call()
    session.answer(MISSING)
    assert session.caller.waiting == 1
    session.caller.give_up(future, session.number)
    session.sweep(SWEEP_S)
    assert session.take_calls() == []


# --- results and cancellation


def test_an_encoded_result_is_not_decoded(session):
    session.open()
    future = session.call(future=EncodedResult(loop=session.loop))
    session.caller.result(wire.Result(session.number, wire.MSGPACK), b"\x07")
    assert future.result() == Encoded(wire.MSGPACK, b"\x07")


def test_a_malformed_result_fails_its_call(session):
    session.open()
    future = session.call()
    session.caller.result(wire.Result(session.number, wire.MSGPACK), b"\xc1")
    assert isinstance(future.exception(), InvalidRequest)


@pytest.mark.parametrize("fault", [None, MISSING])
def test_an_answer_after_the_end_of_its_call_is_ignored(session, fault):
    session.open()
    session.call().cancel()
    session.caller.give_up(session.call(), session.number)
    session.answer(fault)
    assert session.caller.sent == 0


def test_a_call_that_has_waited_is_cancelled_by_the_number_that_it_got_later(session):
    session.call()
    call = session.start_call()
    session.open()
    call.cancel()
    assert session.past_outbox == [wire.Cancel(session.take_calls()[1].call)]


def test_a_waiting_call_that_is_cancelled_frees_its_place(session):
    session.start_call().cancel()
    assert (session.caller.waiting, session.past_outbox) == (0, [])


def test_giving_up_an_answered_call_sends_nothing(session):
    session.open()
    future = session.call()
    session.answer()
    session.caller.give_up(future, session.number)
    assert session.past_outbox == []


def test_cancelling_an_ended_call_tells_nobody():
    given_up = []
    call = Call(lambda *arguments: given_up.append(arguments), loop=Loop())
    call.set_result(1)
    assert (call.cancel(), given_up) == (False, [])


# --- the end of a session


def test_each_sent_call_gets_its_own_error_when_the_session_ends(session):
    session.open()
    session.call().cancel()
    first = session.call()
    second = session.call()
    session.lose()
    assert isinstance(first.exception(), ConnectionLost)
    assert first.exception() is not second.exception()


def test_waiting_calls_fail_only_with_the_last_session(session):
    future = session.call(timeout_s=5)
    session.lose()
    assert (future.done(), session.caller.sweep_at) == (False, 5)
    session.lose(for_good=True)
    assert isinstance(future.exception(), ConnectionLost)
    assert (session.caller.waiting, session.caller.sweep_at) == (0, inf)


# --- sweeps


def test_only_the_first_of_several_calls_sets_the_timer(session):
    session.open()
    session.call()
    session.call()
    assert session.timers == [SWEEP_S]


def test_the_timer_follows_the_earliest_deadline_of_the_waiting_calls(session):
    for timeout_s in (5, 9, 2):
        session.call(timeout_s=timeout_s)
    assert session.timers == [5, 2]


def test_a_new_session_without_calls_needs_no_timer(session):
    session.open()
    assert session.timers == []


def test_a_new_session_does_not_postpone_the_sweep(session):
    session.call(timeout_s=SWEEP_S / 2)
    session.open()
    assert session.caller.sweep_at == SWEEP_S / 2


def test_sweeps_go_on_until_an_unanswered_call_expires(session):
    session.open()
    session.call(timeout_s=1).cancel()
    future = session.call(timeout_s=1)
    assert (session.sweep(1), session.caller.sweep_at) == (False, 1 + SWEEP_S)
    assert (session.sweep(1 + BACKSTOP_S), session.caller.sweep_at) == (True, inf)
    assert "whether the handler ran is unknown" in str(future.exception())


def test_a_sweep_fails_the_waiting_calls_whose_deadline_has_passed(session):
    session.call(timeout_s=1).cancel()
    future = session.call(timeout_s=1)
    session.call(timeout_s=2)
    assert (session.sweep(1), session.caller.waiting, session.caller.sweep_at) == (False, 1, 1 + SWEEP_S)
    assert "no connection to the node" in str(future.exception())


def test_a_call_that_expires_behind_others_says_that_there_was_no_room(session):
    session.open(limit=1)
    session.call()
    future = session.call(timeout_s=1)
    session.sweep(1)
    assert "no room for this call" in str(future.exception())


# --- functions that are expected back


def expecting(*functions):
    expectations = Expectations()
    for function in functions:
        expectations.answered(function)
    expectations.session_ended(0)
    return expectations


def test_only_a_function_that_has_answered_is_expected_back():
    assert not expecting("f").is_away("g", NoProvider(""), 1)


def test_an_expected_function_that_is_overloaded_is_not_away():
    assert not expecting("f").is_away("f", Overloaded(""), 1)


def test_a_session_without_answers_neither_ends_nor_extends_the_expectation():
    expectations = expecting("f")
    expectations.session_ended(20)
    assert [expectations.is_away("f", NoProvider(""), now) for now in (29, 31)] == [True, False]


def test_the_number_of_expected_functions_is_bounded():
    functions = [f"f{number}" for number in range(2_000)]
    expectations = expecting(*functions)
    assert sum(expectations.is_away(function, NoProvider(""), 1) for function in functions) == 1_024
