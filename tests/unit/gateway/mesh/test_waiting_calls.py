"""The order and the times in which calls begin that wait for the clock of their sender."""

import pytest

from majula.gateway.mesh import deadlines
from majula.wire.deadlines import Clock, make_stamp
from majula.wire.headers import Call
from tests.unit.gateway.clients import provider
from tests.unit.gateway.mesh.scripted_senders import Receiver


class Callee(Receiver):
    """The clocks of all nodes agree, but `b` does not know that yet."""

    def __init__(self):
        super().__init__(3)
        self.provider = provider(self.node)

    def call(self, name, timeout_s=10, *, age_s=0, origin="a"):
        stamp = make_stamp(self.node.now - age_s)
        header = Call(ord(name), "f", timeout_ms=int(timeout_s * 1000), provider="p", source=name, source_node=stamp)
        self.unicast(header, origin=origin)

    def tell_time(self, *, asked_ago_s=0):
        now_ms = int(self.node.now * 1000)
        self.unicast(Clock(now_ms - 1000 * asked_ago_s, now_ms))

    def begun(self):
        return "".join(header.source for header in self.provider.headers() if isinstance(header, Call))


@pytest.fixture
def callee():
    return Callee()


def test_call_of_known_age_does_not_overtake_one_that_waits(callee):
    callee.tell_time()
    callee.advance(3.0)
    callee.call("x", age_s=3)
    callee.call("y", age_s=4)  # The time that `a` has told proves the age of this one.
    assert callee.begun() == ""
    callee.tell_time()
    assert callee.begun() == "xy"


@pytest.mark.parametrize("origins", ["aaa", "aca", "acc"])
def test_each_call_begins_in_doubt_after_half_of_its_time_or_two_seconds(callee, origins):
    for name, timeout_s, origin in zip("xyz", (1.0, 1.6, 60), origins, strict=True):
        callee.call(name, timeout_s, origin=origin)
    for seconds, begun in ((0.45, ""), (0.1, "x"), (0.2, ""), (0.1, "y"), (1.1, ""), (0.1, "z")):
        callee.advance(seconds)
        assert callee.begun() == begun


def test_calls_that_are_due_together_take_an_earlier_one_along_once(callee):
    for name, timeout_s in zip("xyz", (60, 1, 1), strict=True):
        callee.call(name, timeout_s)
    callee.advance(0.5)
    assert callee.begun() == "xyz"


@pytest.mark.parametrize(("age_s", "begun"), [(8, "x"), (10, "")])
def test_call_does_not_begin_in_doubt_if_it_would_look_expired_by_then(callee, age_s, begun):
    callee.tell_time()
    callee.advance(age_s)
    callee.call("x", 10, age_s=age_s)
    callee.advance(20.0)
    assert callee.begun() == begun


@pytest.mark.parametrize(("round_trip_s", "questions"), [(0, 0), (5, 1)])
def test_answer_that_has_stalled_causes_another_question_at_once(callee, round_trip_s, questions):
    callee.tell_time(asked_ago_s=round_trip_s)
    assert len(callee.answers(Clock)) == questions


def test_new_doubt_after_an_answer_causes_a_question_at_once(callee):
    callee.call("x")
    callee.tell_time()
    callee.call("y", age_s=-600)  # So our own clock seems to have stopped.
    assert (callee.begun(), len(callee.answers(Clock))) == ("x", 2)


def test_calls_without_arguments_count_against_the_limit_with_their_memory(callee, monkeypatch):
    monkeypatch.setattr(deadlines, "MAX_WAITING_BYTES", 1_500)
    for name in "xyz":
        callee.call(name)
    assert callee.begun() == "x"
