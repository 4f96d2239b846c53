"""A call of another node does not begin long after its deadline, and a timely one runs whatever the clocks do."""

from __future__ import annotations

from collections import deque
from itertools import count

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from majula.auth.remote_policy import RemoteRule
from majula.gateway.mesh import deadlines
from majula.gateway.mesh.remote_clock import TRUSTED_S, RemoteClock
from majula.wire.calls import STREAM
from majula.wire.deadlines import CLOCK_TYPE, Clock
from majula.wire.frames import TYPE_AT, encode_frame, frame_body
from majula.wire.headers import JSON, MSGPACK, Call, Cancel, Register, Request
from tests.unit.gateway.mesh_world import Mesh, total
from tests.unit.gateway.raft.cluster import Cluster, error, put

STEP_S = 0.125


class Line(Mesh):
    """`a` calls `b`. Each has its own clock, and its frames wait while it is in `stalled`."""

    def __init__(self, *, delay_s=0.0, cost=1.0, is_first=False):
        super().__init__(2, policy=(RemoteRule(("*",), ("*:*",)),))
        self["b"].now += 5_000
        self.time, self.delay_s, self.stalled = 0.0, delay_s, ""
        self.under_way = {"a": deque(), "b": deque()}
        self.carries = lambda sent: self.under_way[sent[0]].append((self.time + self.delay_s, sent))
        for pair in ("ab", "ba"):
            self.connect(*pair, resends=True, cost=cost)
        self.numbers = count(1)
        self.caller, self.provider = self["a"].client("caller"), self["b"].client("provider")
        self.provider.send(Register(0, "f"))
        if not is_first:
            self.call()
            self.run(3 + 6 * delay_s)
            self.begun()
            self.forwards()

    def call(self, timeout_s=2, body=b"", **fields):
        self.caller.send(Call(next(self.numbers), "f", timeout_ms=int(timeout_s * 1000), **fields), body)
        self.carry()

    def inject(self, header):
        mesh = self["a"].switches[0].mesh
        mesh.answer_urgently(mesh.ingress("b"), encode_frame(header))
        self.carry()

    def pass_one(self, sender):
        _, sent = self.under_way[sender].popleft()
        self.deliver(sent, sent[2].destinations[0])
        self.settle()

    def carry(self):
        self.settle()
        while due := [
            name for name, sent in self.under_way.items() if name not in self.stalled and sent and sent[0][0] <= self.time
        ]:
            self.pass_one(due[0])

    def run(self, seconds):
        for _ in range(int(seconds / STEP_S)):
            self.time += STEP_S
            for node in self.nodes.values():
                node.advance(STEP_S)
            self.carry()

    def resume(self, *, but=""):
        self.stalled = but
        self.carry()

    def begun(self):
        """The seconds that each call had left when it reached the provider."""
        return [header.timeout_ms / 1000 for header in self.provider.headers() if isinstance(header, Call)]

    def questions(self):
        return sum(name == "b" and frame_body(frame)[TYPE_AT] == CLOCK_TYPE for name, _, _, frame in self.forwards())


@pytest.mark.parametrize("still_cut", ["", "b"])
@pytest.mark.parametrize("fields", [{}, {"headers": {STREAM: "open"}}, {"body": bytes(200_000)}], ids=["plain", "stream", "bulk"])
@pytest.mark.parametrize("is_first", [False, True])
def test_stalled_calls_do_not_begin_after_their_deadline(is_first, fields, still_cut):
    line = Line(is_first=is_first)
    line.stalled = "ab"
    for _ in range(3):
        line.call(**fields)
        line.run(2)
    line.run(10)
    line.resume(but=still_cut)
    line.run(5)
    assert line.begun() == []
    assert (total(line, "b", "mesh_expired_calls_total"), total(line, "b", "mesh_held_call_bytes")) == (3, 0)


@pytest.mark.parametrize("cost", [1, 1_000], ids=["plain", "metered"])
@pytest.mark.parametrize("stays_stalled", ["", "ab"])
def test_expired_call_needs_no_cancel_although_one_of_its_tick_has_begun(cost, stays_stalled):
    line = Line(cost=cost)
    line.call()
    line.stalled = "ab"
    line.call()
    line.run(14)
    line.pass_one("a")
    line.under_way["a"].clear()
    line.resume(but=stays_stalled)
    line.run(5)
    assert (line.begun(), total(line, "b", "mesh_expired_calls_total")) == ([2], 1)


def test_first_call_over_a_metered_link_waits_for_its_cancel():
    line = Line(cost=1_000, is_first=True)
    line.stalled = "ab"
    line.call(1)
    line.run(14)
    line.pass_one("a")
    line.run(STEP_S)
    line.resume()
    assert line.begun() == []


@pytest.mark.parametrize(("quiet_s", "drift_s"), [(0, 0), (36_000, 6), (36_000, -6), (0, 60), (0, -60)])
def test_late_call_gets_the_time_that_is_left(quiet_s, drift_s):
    line = Line()
    line["a"].advance(quiet_s + max(drift_s, 0))
    line["b"].advance(quiet_s + max(-drift_s, 0))
    line.stalled = "a"
    line.call(10)
    line.run(6)
    line.resume()
    assert line.begun() == [4.25]


@pytest.mark.parametrize("place", ["outbox", "copies", "early"])
def test_time_counts_wherever_a_call_waits(place):
    line = Line()
    line.is_blocked = place == "outbox"
    line.stalled = "a" if place == "copies" else ""
    if place == "early":
        line["b"].switches[0].apply_forwarding({}, ["a"], line["b"].now)
    line.call(1)
    line.call(10)
    line.run(3.5)
    line.under_way["a"].clear()
    line.is_blocked = False
    line.connect("b", "a")
    line.connect("a", "b", moves=int(place == "copies"))
    line.resume()
    assert line.begun() == [6.75]


@pytest.mark.parametrize(("delay_s", "cost", "timeout_s"), [(0, 1, 0.01), (1.5, 3_000, 3.5), (1.5, 3_000, 10), (1.5, 1, 10)])
@pytest.mark.parametrize("awake", "ab")
def test_timely_calls_run_after_a_clock_has_stopped(awake, delay_s, cost, timeout_s):
    line = Line(delay_s=delay_s, cost=cost)
    line[awake].advance(600)
    line.call(timeout_s)
    line.run(timeout_s - delay_s)
    assert len(line.begun()) == 1
    line.run(10)
    line.call(timeout_s)
    line.run(delay_s)
    assert line.begun() == [timeout_s]


def test_first_call_over_a_slow_line_begins_in_time_for_its_result():
    line = Line(delay_s=1.5, cost=3_000, is_first=True)
    line.call(4)
    line.run(2.5)
    assert line.begun() == [3.5]


def test_calls_begin_in_doubt_and_in_order_if_no_answer_comes():
    line = Line(is_first=True)
    line.stalled = "b"
    for timeout_s in (60, 2, 30):
        line.call(timeout_s)
    line.run(3)
    assert line.begun() == pytest.approx([59, 1, 28], abs=0.01)


def test_lost_question_is_repeated():
    line = Line()
    line["b"].advance(600)
    line.stalled = "b"
    line.call()
    line.under_way["b"].clear()
    line.resume()
    line.run(1)
    assert line.begun() == [1]


def test_stalled_answers_do_not_set_the_offset():
    clock = RemoteClock()
    assert clock.synchronize(0, asked_at=100, path_rtt_s=0.1, now=114)
    assert not clock.synchronize(1, asked_at=101, path_rtt_s=0.1, now=114)
    assert not clock.knows_age(2, 114)


def test_timely_calls_and_silence_cause_no_questions():
    line = Line()
    for _ in range(4):
        line.call()
        for node in line.nodes.values():
            node.advance(TRUSTED_S - 1)
    line.run(5)
    assert (line.begun(), line.questions()) == ([2] * 4, 0)


def test_timely_call_does_not_overtake_a_waiting_one():
    line = Line()
    line.stalled = "ab"
    line.call(10)
    line.run(3)
    line.resume(but="b")
    line.call()
    assert line.begun() == [7.25, 2]


def test_timely_calls_are_not_decoded(monkeypatch):
    line = Line()
    monkeypatch.delattr(deadlines.DeadlineGuard, "admit")
    line.call()
    line.call()
    assert [header.source_node for header in line.provider.headers()] == ["a", "a"]


@pytest.mark.parametrize("stamp", ["", "c", "9" * 400])
def test_call_without_a_stamp_begins_at_once(stamp):
    line = Line(is_first=True)
    line.inject(Call(1, "f", provider="provider", source_node=stamp))
    assert (line.begun(), line.questions()) == ([10], 0)


@pytest.mark.parametrize("header", [Clock(-1), Call(0, "f", source_node="0000000400")])
def test_invalid_frame_is_counted(header):
    line = Line(is_first=True)
    line.stalled = "b"
    line.inject(header)
    line.run(3)
    assert total(line, "b", "mesh_wrong_total") == 1


def test_provider_hears_the_end_of_a_stream_whose_hold_is_late():
    line = Line()
    line.stalled = "a"
    line.call(headers={STREAM: "hold 1"})
    line.run(14)
    line.resume()
    assert [type(header) for header in line.provider.headers()] == [Call, Cancel]


def test_oldest_call_begins_when_too_much_waits(monkeypatch):
    monkeypatch.setattr(deadlines, "MAX_WAITING_BYTES", 25_000)
    line = Line(is_first=True)
    line.stalled = "b"
    for timeout_s in (5, 6, 7):
        line.call(timeout_s, bytes(10_000))
    assert (line.begun(), line.questions()) == ([5], 1)


@pytest.mark.parametrize("is_denied", [False, True], ids=["gone", "denied"])
def test_waiting_call_does_not_begin_if_its_node_is_gone_or_denied(is_denied):
    line = Line(is_first=True)
    line.stalled = "b"
    line.call()
    if is_denied:
        line["b"].switches[0].apply_settings(line["b"].settings(1, policy=(RemoteRule(("*",), ()),)))
    else:
        line.cut("a", "b")
    line.run(3)
    assert (line.begun(), total(line, "b", "mesh_held_call_bytes")) == ([], 0)


CHANGE = Request(1, "config.reload", JSON, "b")


@pytest.mark.parametrize("still_cut", ["", "b"])
@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize(("stall_s", "served"), [(5, 1), (14, 0)])
def test_change_at_another_node_does_not_begin_after_its_error(stall_s, served, is_first, still_cut):
    line = Line(is_first=is_first)
    line.stalled = "ab"
    line.caller.send(CHANGE, b"{}")
    line.run(stall_s)
    line.resume(but=still_cut)
    line.run(3)
    assert (len(line["b"].asked), total(line, "b", "mesh_expired_calls_total")) == (served, 1 - served)


def test_read_causes_no_question():
    line = Line(is_first=True)
    line.caller.send(replace(CHANGE, operation="rpc.services"), b"{}")
    line.carry()
    assert (total(line, "b", "visitors_total"), line.questions()) == (1, 0)


@pytest.mark.parametrize(("loses_leader", "stall_s"), [(False, 14), (True, 6)])
def test_write_to_a_group_does_not_begin_after_its_error(loses_leader, stall_s):
    cluster = Cluster(leader="a")
    resume = stall(cluster)
    client = cluster["b"].client()
    put(client)
    if loses_leader:
        cluster.publish("a", term=2)
        cluster.connect("b", "a", is_stalled=True)
    cluster.advance(stall_s)
    error(client)
    resume()
    assert (cluster.asked("a"), total(cluster, "a", "mesh_held_call_bytes")) == ([], 0)


@pytest.mark.parametrize("still_cut", ["", "b"])
@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize(("timeout_ms", "stall_s", "served"), [(2_000, 1, 1), (2_000, 4, 0), (60_000, 14, 0), (-1, 4, 1)])
def test_timeout_of_the_client_shortens_the_deadline_of_a_change(timeout_ms, stall_s, served, is_first, still_cut):
    line = Line(is_first=is_first)
    line.stalled = "ab"
    line.caller.send(replace(CHANGE, timeout_ms=timeout_ms), b"{}")
    line.run(stall_s)
    line.resume(but=still_cut)
    line.run(3)
    assert len(line["b"].asked) == served


PUT = msgpack.encode({"group": "orders", "key": "k", "value": 1})
SHORT_PUT = Request(1, "raft.put", MSGPACK, timeout_ms=1_000)


def stall(cluster):
    """Keep all frames from now on. Return a function that lets them reach the leader `a`."""
    stalled = []
    cluster.carries = stalled.append

    def resume():
        cluster.carries = lambda sent: True
        for sent in stalled:
            cluster.deliver(sent, "a")
        cluster.settle()
        cluster.advance(3)

    return resume


@pytest.mark.parametrize("header", [SHORT_PUT, Call(1, "put", MSGPACK, 1_000, "raft")], ids=["request", "call"])
@pytest.mark.parametrize(("stall_s", "served"), [(0.5, 1), (3, 0)])
def test_timeout_of_the_client_shortens_the_deadline_of_a_write(header, stall_s, served):
    cluster = Cluster(leader="a")
    resume = stall(cluster)
    cluster["b"].client().send(header, PUT)
    cluster.advance(stall_s)
    resume()
    assert len(cluster.asked("a")) == served


@pytest.mark.parametrize(("leader", "outcome"), [("a", "unknown"), ("", "not_applied")])
def test_gateway_gives_up_a_write_only_after_its_client(leader, outcome):
    cluster = Cluster(leader=leader)
    client = cluster["b"].client()
    client.send(SHORT_PUT, PUT)
    cluster.advance(1.25)
    assert client.headers() == []
    cluster.advance(0.25)
    refusal = error(client)
    assert (refusal.code, refusal.detail["outcome"]) == ("deadline_exceeded", outcome)


def test_repeated_write_keeps_its_place_before_a_later_one():
    cluster = Cluster(leader="a")
    resume = stall(cluster)
    client = cluster["b"].client()
    put(client, 1, value="first")
    cluster.advance(3)
    put(client, 2, value="second")
    cluster.advance(1.5)
    assert total(cluster, "b", "group_requests_repeated_total") == 1
    resume()
    assert [msgpack.decode(request.parameters)["value"] for request in cluster.asked("a")][:2] == ["first", "second"]


def test_waiting_calls_are_not_searched_once_for_each_of_them():
    line = Line(is_first=True)
    line.stalled = "b"
    for number in range(300):
        line.call(1 + number / 1_000)
    node, searches = line["b"], 0
    while total(line, "b", "mesh_held_call_bytes"):
        node.advance(node.switches[0].mesh_ingress.next_deadline() - node.now)
        searches += 1
    assert len(line.begun()) == 300
    assert searches < 120


def test_expired_call_does_not_begin_behind_a_timely_one_that_has_overtaken_it():
    line = Line()
    line.call()
    line.stalled = "a"
    line.call()
    line.run(14)
    line.call()
    line.under_way["a"].rotate()
    line.resume()
    assert (line.begun(), total(line, "b", "mesh_expired_calls_total")) == ([2, 2], 1)


def test_earlier_reading_of_the_same_tick_proves_no_age():
    clock = RemoteClock()
    clock.observe(10, 100)
    clock.observe(10, 700)  # The sender has slept between its two calls.
    assert clock.proven_age_s(10, 700) == 0
