"""Between nodes: what works at one node works between two, and what can go wrong on the way is told or does no harm."""

from __future__ import annotations

import json

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.auth.remote_policy import RemoteRule
from majula.gateway.rpc.builtin import PROVIDER
from majula.gateway.settings import GatewayLimits
from majula.routing.startup import OPEN_AT_LAST_S
from majula.wire.frames import FrameReader, encode_frame
from majula.wire.headers import (
    JSON,
    Ack,
    Call,
    Cancel,
    Error,
    Fault,
    Publish,
    Receipt,
    Reply,
    Request,
    Result,
    Send,
    Slow,
    Subscribe,
)
from majula.wire.mesh import (
    BULK,
    INTERACTIVE,
    TOPIC,
    ForwardHeader,
    Mark,
    encode_forward_header,
    forward_frame,
    life,
)
from tests.unit.gateway.clients import call_header, fault_code, message, provider, subscriber
from tests.unit.gateway.mesh_world import Mesh, total


def bodies(mesh: Mesh) -> list[list[object]]:
    """The types of the frames in each FORWARD since the last time."""
    found: list[list[object]] = []
    for _, _, _, frame in mesh.forwards():
        inner = frame[6 + int.from_bytes(frame[4:6], "little") :]
        chunk, spans = FrameReader(limit_bytes=1 << 30).feed(inner)
        found.append([chunk[start + 7] for start, _, _ in spans])
    return found


class TestTopics:
    @pytest.mark.parametrize("gateway", [1, 2])
    def test_a_publication_reaches_a_subscriber_of_another_node(self, gateway: int) -> None:
        mesh = Mesh(2, 2)
        reads = subscriber(mesh["b"], "t", gateway=gateway)
        mesh["a"].client("x").publish("t", b"1", b"2")
        assert reads.messages() == [b"1", b"2"]

    def test_it_crosses_a_link_once_however_many_subscribers_are_behind_it(self) -> None:
        mesh = Mesh(3, 2, via="b")
        for name in ("b", "c"):
            for gateway in (1, 2):
                subscriber(mesh[name], "t", gateway=gateway)
                subscriber(mesh[name], "*", gateway=gateway, pattern=True)
        mesh["a"].client("x").publish("t", b"1")
        ((_, _, rest, _),) = mesh.forwards()
        assert rest.destinations == ("b", "c")

    def test_nobody_is_sent_what_nobody_there_wants(self) -> None:
        mesh = Mesh(2)
        subscriber(mesh["b"], "other")
        mesh["a"].client("x").publish("t", b"1")
        assert mesh.forwards() == []

    def test_what_came_from_a_node_goes_to_no_node_again(self) -> None:
        mesh = Mesh(3)
        reads = [subscriber(mesh[name], "t") for name in "abc"]
        mesh["a"].client("x").publish("t", b"1")
        assert [client.messages() for client in reads] == [[b"1"]] * 3
        assert {sent[0] for sent in mesh.forwards()} == {"a"}

    def test_a_publishers_order_is_kept_across_topics_and_sets_of_nodes(self) -> None:
        mesh = Mesh(3, via="b")
        reads = subscriber(mesh["b"], ">", pattern=True)
        subscriber(mesh["c"], "u")
        writes = mesh["a"].client("x")
        mesh.is_blocked = True
        for number in range(10):
            writes.publish("tu"[number % 2], b"%d" % number)
        mesh.is_blocked = False
        mesh.settle()
        assert reads.messages() == [b"%d" % number for number in range(10)]

    def test_many_publications_share_one_forward(self) -> None:
        mesh = Mesh(2)
        subscriber(mesh["b"], "t")
        writes = mesh["a"].client("x")
        mesh.is_blocked = True
        for _ in range(50):
            writes.publish("t", b"1")
        mesh.is_blocked = False
        mesh.settle()
        assert len(mesh.forwards()) == 1

    def test_a_queue_group_on_two_nodes_prefers_the_member_at_hand(self) -> None:
        mesh = Mesh(2)
        near, far = subscriber(mesh["a"], "t", queue="g"), subscriber(mesh["b"], "t", queue="g")
        for _ in range(4):
            mesh["a"].client("").publish("t", b"1")
        assert (len(near.messages()), len(far.messages())) == (4, 0)

    @pytest.mark.parametrize("gateway", [1, 2])
    def test_a_queue_group_on_another_node_gets_each_message_once(self, gateway: int) -> None:
        mesh = Mesh(2, 2)
        members = [subscriber(mesh["b"], "t", queue="g", gateway=gateway) for _ in range(2)]
        for number in range(4):
            mesh["a"].client("").publish("t", b"%d" % number)
        assert sorted(message for member in members for message in member.messages()) == [b"0", b"1", b"2", b"3"]

    def test_the_events_of_a_node_reach_subscribers_of_others(self) -> None:
        mesh = Mesh(2)
        reads = subscriber(mesh["b"], "$SYS.>", pattern=True)
        mesh["a"].switches[0].publish_own("$SYS.client.up", b"{}", mesh["a"].now)
        mesh.settle()
        assert reads.messages() == [b"{}"]


class TestGaps:
    def test_a_lost_publication_is_told_to_subscribers_within_a_second(self) -> None:
        mesh = Mesh(2, 2)
        reads, also = subscriber(mesh["b"], "t"), subscriber(mesh["b"], "u", gateway=2)
        writes = mesh["a"].client("x")
        writes.publish("t", b"1")
        mesh.carries = lambda sent: False
        writes.publish("t", b"2", b"3")
        mesh.carries = lambda sent: True
        mesh.advance(1.1)
        assert reads.headers() == [Publish("t"), Slow(2, between_nodes=True)]
        assert also.headers() == [Slow(2, between_nodes=True)]

    def test_what_is_lost_with_the_only_link_to_a_node_is_told_when_the_node_is_back(self) -> None:
        mesh = Mesh(2)
        reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
        writes.publish("t", b"1")
        mesh.advance(1.1)
        mesh.carries = lambda sent: False
        writes.publish("t", b"2", b"3")
        mesh.advance(1.1)
        mesh.cut("a", "b")
        mesh.carries = lambda sent: True
        for _ in range(4):
            writes.publish("t", b"4")
            mesh.advance(0.5)
        mesh.connect("a", "b")
        mesh.connect("b", "a")
        mesh.advance(1.1)
        assert reads.headers() == [Publish("t"), Slow(6, between_nodes=True)]
        writes.publish("t", b"5")
        mesh.advance(1.1)
        assert reads.messages() == [b"5"]

    def test_what_is_lost_with_a_link_is_told_though_nothing_is_published_afterwards(self) -> None:
        mesh = Mesh(2)
        reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
        writes.publish("t", b"1")
        mesh.carries = lambda sent: False
        writes.publish("t", b"2")
        mesh.advance(1.1)
        mesh.carries = lambda sent: True
        mesh.connect("a", "b", losses=1)
        mesh.advance(1.1)
        assert reads.headers() == [Publish("t"), Slow(1, between_nodes=True)]

    def test_nothing_is_told_where_nothing_was_lost(self) -> None:
        mesh = Mesh(2)
        reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
        for _ in range(5):
            writes.publish("t", b"1")
            mesh.advance(0.7)
        assert reads.messages() == [b"1"] * 5

    def test_a_quiet_mesh_is_quiet(self) -> None:
        mesh = Mesh(2)
        subscriber(mesh["b"], "t")
        mesh["a"].client("x").publish("t", b"1")
        mesh.advance(5)
        mesh.forwards()
        mesh.advance(60)
        assert mesh.forwards() == []

    def test_a_publication_that_was_overtaken_is_dropped_and_told(self) -> None:
        mesh = Mesh(2)
        reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
        writes.publish("t", b"1")
        mesh.forwards()
        mesh.carries = lambda sent: False
        writes.publish("t", b"2")
        (late,) = mesh.forwards()
        mesh.carries = lambda sent: True
        writes.publish("t", b"3")
        mesh.deliver(late, "b")
        mesh.advance(1.1)
        assert reads.headers() == [Publish("t"), Publish("t"), Slow(1, between_nodes=True)]
        assert total(mesh, "b", "mesh_late_total") == 1

    def test_what_waits_goes_by_the_new_way_in_order(self) -> None:
        mesh = Mesh(3)
        reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
        mesh.is_blocked = True
        for number in range(3):
            writes.publish("t", b"%d" % number)
        mesh.connect("a", "b", peer="c", losses=1)
        for number in range(3, 6):
            writes.publish("t", b"%d" % number)
        mesh.is_blocked = False
        mesh.settle()
        mesh.advance(1.1)
        assert reads.messages() == [b"%d" % number for number in range(6)]

    def test_while_the_link_has_enough_publications_wait_in_their_order(self) -> None:
        mesh = Mesh(2)
        reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
        writes.publish("t", b"1")
        mesh["a"].switches[0].mesh.set_congested("link:test", "b", True, TOPIC)
        writes.publish("t", b"2")
        mesh.settle()
        assert reads.messages() == [b"1"]
        assert not mesh["a"].switches[0].is_idle()
        mesh["a"].switches[0].mesh.set_congested("link:test", "b", False, TOPIC)
        writes.publish("t", b"3")
        mesh.advance(1.1)
        assert reads.messages() == [b"2", b"3"]

    def test_beyond_the_room_for_a_neighbour_publications_are_dropped_and_told(self) -> None:
        mesh = Mesh(2, limits=GatewayLimits(queue_bytes=1_000))
        reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
        mesh["a"].switches[0].mesh.set_congested("link:test", "b", True, TOPIC)
        for _ in range(10):
            writes.publish("t", bytes(1_000))
        mesh["a"].switches[0].mesh.set_congested("link:test", "b", False, TOPIC)
        mesh.advance(1.1)
        headers = reads.headers()
        told = sum(header.dropped_messages for header in headers if isinstance(header, Slow))
        assert total(mesh, "a", "mesh_dropped_messages_total") > 0
        assert told + headers.count(Publish("t")) == 10

    def test_what_a_link_does_not_take_is_bounded(self) -> None:
        mesh = Mesh(2, limits=GatewayLimits(queue_bytes=1_000))
        subscriber(mesh["b"], "t")
        writes = mesh["a"].client("x")
        mesh.is_blocked = True
        for _ in range(200):
            writes.publish("t", bytes(100))
        assert total(mesh, "a", "mesh_waiting_bytes") <= 4_000
        assert total(mesh, "a", "mesh_dropped_messages_total") > 150


class TestCalls:
    @pytest.mark.parametrize("gateway", [1, 2])
    def test_a_call_reaches_a_provider_of_another_node_and_its_result_the_caller(self, gateway: int) -> None:
        mesh = Mesh(2, 2)
        serves, caller = provider(mesh["b"], gateway=gateway), mesh["a"].client("c")
        for number in (5, 6):  # the second one by the plan
            caller.send(Call(number, "f", 1), b"arguments")
            call = call_header(serves)
            assert (call.source, call.source_node) == ("c", "a")
            serves.send(Result(call.call, 1), b"result")
            assert caller.only() == (Result(number, 1), b"result")

    def test_a_handlers_error_reaches_the_caller(self) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        caller.send(Call(5, "f"))
        failure = Fault("remote_error", "no such key", "KeyError")
        serves.send(Result(call_header(serves).call, 0, failure))
        assert caller.headers() == [Result(5, 0, failure)]

    def test_a_call_that_is_given_up_is_cancelled_there(self) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        caller.send(Call(5, "f"))
        call = call_header(serves)
        caller.send(Cancel(5))
        assert serves.headers() == [Cancel(call.call)]

    def test_the_deadline_travels(self) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        caller.send(Call(5, "f", timeout_ms=1_000))
        assert call_header(serves).timeout_ms <= 1_000
        mesh.advance(1.1)
        assert fault_code(caller) == "deadline_exceeded"

    def test_a_named_node_is_called_though_another_one_is_nearer(self) -> None:
        mesh = Mesh(3)
        near, far, caller = provider(mesh["a"]), provider(mesh["c"]), mesh["a"].client("c")
        caller.send(Call(5, "f", node="c"))
        assert near.frames() == []
        call_header(far)

    def test_providers_of_one_name_on_two_nodes_are_two(self) -> None:
        mesh = Mesh(2)
        near, far, caller = provider(mesh["a"]), provider(mesh["b"]), mesh["a"].client("c")
        caller.send(Call(5, "f", provider="p", node="b"))
        caller.send(Call(6, "f", provider="p", node="a"))
        call_header(near)
        call_header(far)

    def test_the_own_node_can_be_named(self) -> None:
        mesh = Mesh(2)
        near, _, caller = provider(mesh["a"]), provider(mesh["b"]), mesh["a"].client("c")
        caller.send(Call(5, "f", node="a"))
        call_header(near)

    def test_a_node_that_cannot_be_reached_is_said_to_be_none(self) -> None:
        mesh = Mesh(2)
        caller = mesh["a"].client("c")
        caller.send(Call(5, "f", node="z"))
        assert fault_code(caller) == "no_such_node"

    def test_a_function_that_the_named_node_does_not_offer_is_told_at_once(self) -> None:
        mesh = Mesh(2)
        provider(mesh["a"])
        caller = mesh["a"].client("c")
        caller.send(Call(5, "f", node="b"))
        assert fault_code(caller) == "no_provider"

    def test_another_nodes_own_functions_can_be_called(self) -> None:
        mesh = Mesh(2)
        caller = mesh["a"].client("c")
        caller.send(Call(5, "node_info", JSON, provider=PROVIDER, node="b"))
        (_, body) = caller.only()
        assert json.loads(body)["id"] == "b"

    def test_calls_under_way_to_a_node_that_is_cut_off_have_lost_their_provider(self) -> None:
        mesh = Mesh(2)
        provider(mesh["b"])
        caller = mesh["a"].client("c")
        caller.send(Call(5, "f"))
        mesh.cut("a", "b")
        assert fault_code(caller) == "provider_lost"

    def test_calls_under_way_over_a_link_that_broke_have_lost_their_provider(self) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        caller.send(Call(5, "f"))
        call = call_header(serves)
        mesh.connect("a", "b", losses=1)
        mesh.settle()
        assert fault_code(caller) == "provider_lost"
        assert serves.headers() == [Cancel(call.call)]

    def test_an_idempotent_call_is_tried_at_another_node_then(self) -> None:
        mesh = Mesh(3)
        serves = {name: provider(mesh[name], name, idempotent=True) for name in "bc"}
        caller = mesh["a"].client("c")
        caller.send(Call(5, "f"))
        (first,) = [name for name, client in serves.items() if client.frames()]
        mesh.connect("a", first, losses=1)
        mesh.settle()
        (_, other) = sorted(serves, key=lambda name: name != first)
        serves[other].send(Result(call_header(serves[other]).call, 1), b"done")
        assert caller.only() == (Result(5, 1), b"done")

    def test_a_caller_of_a_node_that_is_gone_is_no_longer_served(self) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        caller.send(Call(5, "f"))
        call = call_header(serves)
        mesh.cut("a", "b")
        assert serves.headers() == [Cancel(call.call)]

    def test_a_full_way_is_overloaded_and_says_when_to_come_again(self) -> None:
        mesh = Mesh(2)
        provider(mesh["b"])
        caller = mesh["a"].client("c")
        mesh["a"].switches[0].mesh.set_congested("link:test", "b", True, INTERACTIVE)
        caller.send(Call(5, "f"))
        (header,) = caller.headers()
        assert isinstance(header, Result)
        assert header.fault is not None
        assert (header.fault.code, header.fault.retry_after_s > 0) == ("overloaded", True)

    @pytest.mark.parametrize("lane", [TOPIC, BULK])
    def test_small_call_passes_congested_publications_and_large_calls(self, lane) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        mesh["a"].switches[0].mesh.set_congested("link:test", "b", True, lane)
        caller.send(Call(5, "f"))
        caller.send(Call(6, "f"), bytes(200_000))
        mesh.settle()
        assert len(serves.headers()) == (1 if lane == BULK else 2)
        mesh["a"].switches[0].mesh.set_congested("link:test", "b", False, lane)
        mesh.settle()
        assert (len(serves.headers()), caller.headers()) == (1 if lane == BULK else 0, [])

    def test_a_call_from_a_node_of_which_the_table_does_not_know_yet_waits_for_it(self) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        row = mesh.hops["b", "a"]
        mesh["b"].switches[0].apply_forwarding({}, ["a"], mesh["b"].now)
        caller.send(Call(5, "f"))
        assert serves.frames() == []
        mesh.hops["b", "a"] = row
        mesh.connect("b", "a")
        mesh.settle()
        call_header(serves)

    def test_it_waits_as_long_as_a_router_that_starts_anew_may_need_for_its_table(self) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        mesh["b"].switches[0].apply_forwarding({}, ["a"], mesh["b"].now)
        caller.send(Call(5, "f"))
        mesh.advance(OPEN_AT_LAST_S + 0.5)
        mesh.connect("b", "a")
        mesh.settle()
        call_header(serves)

    def test_a_call_that_has_waited_in_vain_is_refused_once_its_node_is_known(self) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        mesh["b"].switches[0].apply_forwarding({}, ["a"], mesh["b"].now)
        caller.send(Call(5, "f"))
        mesh.advance(9.0)
        assert caller.frames() == []
        mesh.connect("b", "a")
        mesh.settle()
        assert fault_code(caller) == "unavailable"
        assert serves.frames() == []

    def test_a_call_that_finds_no_room_to_wait_is_refused_once_its_node_is_known(self) -> None:
        mesh = Mesh(2)
        _, caller = provider(mesh["b"]), mesh["a"].client("c")
        mesh["b"].switches[0].apply_forwarding({}, ["a"], mesh["b"].now)
        for number in range(1, 7):
            caller.send(Call(number, "f"), bytes(1_000_000))
        mesh.advance(2.0)  # the last one has waited for the window
        mesh.connect("b", "a")
        mesh.settle()
        faults = {header.call: header.fault.code for header in caller.headers() if isinstance(header, Result) and header.fault}
        assert faults == {5: "unavailable", 6: "unavailable"}


class TestPrivateMessages:
    @pytest.mark.parametrize("gateway", [1, 2])
    def test_a_message_and_its_receipt_cross(self, gateway: int) -> None:
        mesh = Mesh(2, 2)
        ann, bob = mesh["a"].client("ann", 2), mesh["b"].client("bob", gateway)
        ann.send(Send("bob", "b", 7, 1, 1, 1_000), message(b"x"))
        assert bob.only() == (Send("bob", "b", 7, 1, 1, 1_000, source="ann", source_node="a"), message(b"x"))
        bob.send(Receipt("ann", "a", 7, 1))
        assert ann.headers() == [Receipt("ann", "a", 7, 1, source="bob", source_node="b")]

    @pytest.mark.parametrize("node,code", [("b", "no_route"), ("z", "no_such_node")])
    def test_a_receiver_that_is_not_there_is_told(self, node: str, code: str) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        ann.send(Send("bob", node, 7, 1, 1, 1_000), message(b"x"))
        (receipt,) = ann.headers()
        assert isinstance(receipt, Receipt)
        assert (receipt.code, receipt.up_to) == (code, 1)

    def test_a_full_way_lets_the_flow_try_again(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        mesh["a"].switches[0].mesh.set_congested("link:test", "b", True, INTERACTIVE)
        ann.send(Send("bob", "b", 7, 1, 1, 1_000), message(b"x"))
        (receipt,) = ann.headers()
        assert isinstance(receipt, Receipt)
        assert receipt.code == "overloaded"

    def test_whoever_does_not_run_flows_sends_and_hears_the_verdict(self) -> None:
        mesh = Mesh(2)
        ann, bob = mesh["a"].client("ann", speaks_flows=False), mesh["b"].client("bob")
        ann.send(Request(1, "messages.send"), msgspec.msgpack.encode({"client": "bob", "node": "b", "message": 5}))
        (header, body) = bob.only()
        assert isinstance(header, Send)
        assert body == message(msgspec.msgpack.encode(5))
        bob.send(Receipt("ann", "a", header.flow, 1, via=header.via))
        (_, answer) = ann.only()
        assert msgspec.msgpack.decode(answer)["state"] == "delivered"

    def test_a_broadcast_reaches_all_nodes_and_sums_up(self) -> None:
        mesh = Mesh(3)
        ann = mesh["a"].client("ann", speaks_flows=False)
        others = [mesh[name].client("bob", speaks_flows=False) for name in "abc"]
        ann.send(Request(1, "messages.broadcast"), msgspec.msgpack.encode({"message": 5}))
        for name, bob in zip("abc", others, strict=True):
            (header, _) = bob.only()
            assert isinstance(header, Send)
            assert (header.source, header.source_node, name) == ("ann", "a", name)
        (_, answer) = ann.only()
        found = msgspec.msgpack.decode(answer)
        assert (found["written"], found["of"], found["nodes"], found["unreachable"]) == (3, 3, 3, [])

    def test_a_broadcast_names_the_nodes_that_gave_no_answer(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann", speaks_flows=False)
        mesh.carries = lambda sent: False
        ann.send(Request(1, "messages.broadcast"), msgspec.msgpack.encode({"message": 5, "wait_s": 1}))
        mesh.advance(3)
        (_, answer) = ann.only()
        found = msgspec.msgpack.decode(answer)
        assert (found["of"], found["nodes"], found["unreachable"]) == (0, 1, ["b"])

    def test_a_broadcast_to_one_node_reaches_no_other(self) -> None:
        mesh = Mesh(3)
        ann = mesh["a"].client("ann", speaks_flows=False)
        others = [mesh[name].client("bob", speaks_flows=False) for name in "abc"]
        ann.send(Request(1, "messages.broadcast"), msgspec.msgpack.encode({"message": 5, "node": "b"}))
        assert [len(bob.frames()) for bob in others] == [0, 1, 0]


class TestQuestions:
    def test_a_question_that_names_a_node_is_answered_there(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        ann.send(Request(9, "node.info", JSON, "b"))
        (header, body) = ann.only()
        assert header == Reply(9, JSON)
        assert json.loads(body)["node"] == "b"

    def test_a_role_there_is_asked_on_behalf_of_the_node(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        ann.send(Request(9, "clients.list", JSON, "b"))
        ((role, question),) = mesh["b"].asked
        assert (role, question.caller.who, question.caller.client_id) == ("telemetry", "node:a", "ann")

    def test_the_own_node_can_be_named(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        ann.send(Request(9, "node.info", JSON, "a"))
        assert json.loads(ann.only()[1])["node"] == "a"

    def test_an_unknown_node_is_told_at_once(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        ann.send(Request(9, "node.info", JSON, "z"))
        (error,) = ann.headers()
        assert isinstance(error, Error)
        assert (error.request, error.code) == (9, "no_such_node")

    def test_a_node_that_gives_no_answer_is_told_after_ten_seconds(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        mesh.carries = lambda sent: False
        ann.send(Request(9, "node.info", JSON, "b"))
        mesh.advance(11)
        (error,) = ann.headers()
        assert isinstance(error, Error)
        assert (error.request, error.code) == (9, "deadline_exceeded")

    def test_a_node_that_is_cut_off_is_told_at_once(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        mesh.carries = lambda sent: False
        ann.send(Request(9, "node.info", JSON, "b"))
        mesh.cut("a", "b")
        (error,) = ann.headers()
        assert isinstance(error, Error)
        assert error.code == "unavailable"

    def test_nothing_is_left_of_a_question_that_was_answered(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        ann.send(Request(9, "node.info", JSON, "b"))
        assert (total(mesh, "b", "visitors"), total(mesh, "b", "visitors_total")) == (0, 1)


class TestPolicy:
    def test_what_clients_of_the_node_may_not_publish_does_not_arrive(self) -> None:
        mesh = Mesh(2, policy=(RemoteRule(("a",), ("publish:open.>",)), RemoteRule(("*",), ("*:*",))))
        reads = subscriber(mesh["b"], ">", pattern=True)
        writes = mesh["a"].client("x")
        for topic in ("open.x", "secret", "open.x"):
            writes.publish(topic, b"1")
        mesh.advance(1.1)
        assert reads.headers() == [Publish("open.x"), Publish("open.x")]
        assert total(mesh, "b", "mesh_denied_total") == 1

    def test_what_clients_of_the_node_may_not_call_is_refused(self) -> None:
        mesh = Mesh(2, policy=(RemoteRule(("*",), ("*:*",), ("call:f",)),))
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        caller.send(Call(5, "f"))
        assert fault_code(caller) == "permission_denied"
        assert serves.frames() == []

    def test_whom_they_may_not_send_to_refuses(self) -> None:
        mesh = Mesh(2, policy=(RemoteRule(("*",), ("call:*",)),))
        ann, bob = mesh["a"].client("ann"), mesh["b"].client("bob")
        ann.send(Send("bob", "b", 7, 1, 1, 1_000), message(b"x"))
        (receipt,) = ann.headers()
        assert isinstance(receipt, Receipt)
        assert receipt.code == "permission_denied"
        assert bob.frames() == []

    def test_administration_is_not_theirs_unless_a_rule_says_so(self) -> None:
        mesh = Mesh(2)
        ann = mesh["a"].client("ann")
        ann.send(Request(9, "clients.disconnect", JSON, "b"), b'{"client": "bob"}')
        (error,) = ann.headers()
        assert isinstance(error, Error)
        assert error.code == "permission_denied"
        assert "mesh.remote_policy" in error.message and error.detail["asker"] == "a"  # it is not its token
        assert mesh["b"].asked == []

    def test_what_they_may_not_subscribe_to_is_not_sent_to_them(self) -> None:
        mesh = Mesh(2, policy=(RemoteRule(("*",), ("*:*",), ("subscribe:secret.>",)),))
        reads = subscriber(mesh["b"], ">", pattern=True)
        writes = mesh["a"].client("x")
        writes.publish("secret.x", b"1")
        writes.publish("open", b"2")
        assert reads.messages() == [b"2"]

    def test_a_changed_policy_holds_at_once(self) -> None:
        mesh = Mesh(2)
        reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
        writes.publish("t", b"1")
        switch = mesh["b"].switches[0]
        settings = mesh["b"].settings(1, policy=(RemoteRule(("*",), ("call:*",)),))
        switch.apply_settings(settings)
        writes.publish("t", b"2")
        assert reads.messages() == [b"1"]


def forged(
    body: bytes, *, flags: int = INTERACTIVE, sequence: int = 1, origin: str = "a", sender: str = "gateway:1", **more: object
) -> bytes:
    rest = ForwardHeader(origin, sender, life(1, 1), ("b",))
    return forward_frame(
        flags=flags, sequence=sequence, rest=encode_forward_header(msgspec.structs.replace(rest, **more)), body=body
    )


def give(mesh: Mesh, frame: bytes) -> None:
    chunk, spans = FrameReader(limit_bytes=1 << 30).feed(frame)
    mesh["b"].switches[0].mesh_ingress.receive(chunk, spans, mesh["b"].now)
    mesh.settle()


class TestStrangeWords:
    def test_a_forward_is_not_taken_twice(self) -> None:
        mesh = Mesh(2)
        serves, caller = provider(mesh["b"]), mesh["a"].client("c")
        caller.send(Call(5, "f"))
        call = mesh.forwards()[0]
        call_header(serves)
        mesh.deliver(call, "b")
        mesh.settle()
        assert serves.frames() == []
        assert total(mesh, "b", "mesh_replayed_total") == 1

    def test_numbers_that_come_out_of_order_are_taken_once_each(self) -> None:
        mesh = Mesh(2)
        bob = mesh["b"].client("bob")
        for number in (5, 3, 5, 4, 3, 6):
            frame = encode_frame(Send("bob", "b", number, 1, 1, 1_000, source="ann", source_node="a"), message(b"x"))
            give(mesh, forged(frame, sequence=number))
        assert [header.flow for header in bob.headers() if isinstance(header, Send)] == [5, 3, 4, 6]

    def test_words_of_a_former_life_are_dropped(self) -> None:
        mesh = Mesh(2)
        reads = subscriber(mesh["b"], "t")
        frame = encode_frame(Publish("t"), message(b"x"))
        give(mesh, forged(frame, flags=INTERACTIVE | TOPIC, life=life(2, 1)))
        give(mesh, forged(frame, flags=INTERACTIVE | TOPIC, sequence=2, life=life(1, 9)))
        assert reads.messages() == [b"x"]
        assert total(mesh, "b", "mesh_former_lives_total") == 1

    @pytest.mark.parametrize(
        "frame",
        [
            forged(b""),
            forged(b"\x00", flags=TOPIC),
            forged(encode_frame(Subscribe(1, "t"))),
            forged(encode_frame(Call(0, "f"))),
            forged(encode_frame(Send("bob", "b", 1, 1, 1, 1_000, source="ann", source_node="c"), b"")),
            forged(encode_frame(Send("bob", "c", 1, 1, 1, 1_000, source="ann", source_node="a"), b"")),
            forged(encode_frame(Receipt("bob", "b", 1, 1, source_node="c"))),
            forged(encode_frame(Publish("t", queue="g"), b""), flags=TOPIC),
            forged(encode_frame(Call(1, "f")), flags=TOPIC),
            forged(encode_frame(Mark({"c": 1})), flags=TOPIC),
            forged(encode_frame(Mark({"b": -1})), flags=TOPIC),
            forged(encode_frame(Publish("t")), sender="router"),
            forged(encode_frame(Publish("t")), origin="b"),
            forged(encode_frame(Publish("t")), role="gateway:9"),
        ],
    )
    def test_what_no_gateway_would_say_does_no_harm(self, frame: bytes) -> None:
        mesh = Mesh(2)
        reads = subscriber(mesh["b"], "t")
        give(mesh, frame)
        assert reads.frames() == []
        mesh["a"].client("x").publish("t", b"1")

    @given(st.binary(max_size=60), st.integers(0, 15), st.integers(0, 1 << 40))
    def test_no_bytes_raise(self, body: bytes, flags: int, sequence: int) -> None:
        mesh = Mesh(2)
        give(mesh, forged(body, flags=flags & ~8 if flags & 3 < 3 else 0, sequence=sequence))
        prefix = len(body) + 2 + 4
        give(
            mesh, forged(prefix.to_bytes(4, "little") + b"\x04\x00" + b"\x93\x03\xa1t" + body, flags=TOPIC, sequence=sequence + 1)
        )

    def test_a_node_that_starts_anew_begins_its_numbers_anew(self) -> None:
        mesh = Mesh(2)
        reads = subscriber(mesh["b"], "t")
        frame = encode_frame(Publish("t"), message(b"x"))
        give(mesh, forged(frame, flags=INTERACTIVE | TOPIC, sequence=90))
        give(mesh, forged(frame, flags=INTERACTIVE | TOPIC, sequence=1, life=life(2, 1)))
        assert reads.messages() == [b"x", b"x"]


class TestTheTable:
    def test_a_gateway_that_starts_anew_is_another_end(self) -> None:
        mesh = Mesh(2)
        provider(mesh["b"])
        caller = mesh["a"].client("c")
        caller.send(Call(5, "f"))
        mesh.connect("a", "b", gateways={"gateway:1": 2})
        mesh.settle()
        assert fault_code(caller) == "provider_lost"

    def test_a_change_of_cost_or_load_forgets_no_route(self) -> None:
        mesh = Mesh(2)
        reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
        writes.publish("t", b"1")
        mesh.connect("a", "b", cost=9.0, load=0.5)
        writes.publish("t", b"2")
        assert reads.messages() == [b"1", b"2"]
        assert total(mesh, "a", "header_misses_total") == 1

    def test_a_row_that_cannot_be_read_is_no_row(self) -> None:
        mesh = Mesh(2)
        for switch in mesh["a"].switches:
            switch.apply_forwarding({"b": b"\xc1"}, [], mesh["a"].now)
        assert total(mesh, "a", "reachable_nodes") == 0

    def test_who_is_slow_is_named_once(self) -> None:
        mesh = Mesh(2, limits=GatewayLimits(queue_bytes=1_000))
        subscriber(mesh["b"], "t")
        writes = mesh["a"].client("x")
        mesh.is_blocked = True
        for _ in range(200):
            writes.publish("t", bytes(100))
        switch = mesh["a"].switches[0]
        assert [line.peer for line in switch.mesh.take_slow()] == ["b"]
        assert switch.mesh.take_slow() == []


def test_an_acknowledged_publish_is_acknowledged_by_the_own_node() -> None:
    mesh = Mesh(2)
    reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
    writes.publish("t", b"1", request=3)
    assert writes.headers() == [Ack(3, "accepted")]
    assert reads.messages() == [b"1"]
