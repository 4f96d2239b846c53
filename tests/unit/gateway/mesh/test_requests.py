"""Requests between nodes: their limits, their deadlines, and what ends them."""

import json

import pytest

from majula.errors import Overloaded
from majula.messages.operations import OperationResponse
from majula.wire.frames import encode_frame
from majula.wire.headers import JSON, Ack, Error, Request
from majula.wire.mesh import INTERACTIVE, Ask
from tests.sizes import sizes_of
from tests.unit.gateway.mesh.scripted_senders import Receiver, allowing
from tests.unit.gateway.mesh_world import LINK
from tests.unit.gateway.raft.cluster import Cluster, put


@pytest.fixture
def receiver():
    return Receiver(3)


class TestOutgoing:
    def ask(self, receiver, wait_s=0.0):
        """Let `b` ask `a`, and return the list that gets the answers."""
        answers = []
        request = Request(1, "node.info", JSON, "a")
        receiver.switch.outgoing_requests.ask(
            "a", request, b"", "ann", wait_s, receiver.node.now, lambda header, body, now: answers.append(header)
        )
        return answers

    def test_only_the_first_answer_of_the_asked_node_counts(self, receiver):
        answers = self.ask(receiver)
        receiver.settle()
        (ask,) = receiver.answers(Ask)
        receiver.unicast(Ack(ask.number, "forged"), origin="c")
        receiver.unicast(Ack(ask.number, "first"), Ack(ask.number, "second"))
        receiver.advance(60.0)
        assert answers == [Ack(ask.number, "first")]

    @pytest.mark.parametrize(("wait_s", "remote_timeout_s"), [(0, 10), (20, 30), (1_000, 75)])
    def test_request_fails_just_after_the_deadline_at_the_other_node(self, receiver, wait_s, remote_timeout_s):
        answers = self.ask(receiver, wait_s)
        receiver.advance(remote_timeout_s)
        assert answers == []
        receiver.advance(0.5)
        assert [error.code for error in answers] == ["deadline_exceeded"]

    def test_request_for_a_congested_link_is_refused_at_once_and_gets_no_later_error(self, receiver):
        client = receiver.node.client()
        receiver.switch.mesh.set_congested(LINK, "a", True, INTERACTIVE)
        client.send(Request(1, "node.info", JSON, "a"))
        assert [error.code for error in client.headers()] == ["overloaded"]
        receiver.advance(60.0)
        assert client.headers() == []

    def test_open_requests_are_bounded(self, receiver):
        for _ in range(4_096):
            self.ask(receiver)
        with pytest.raises(Overloaded, match="too many requests"):
            self.ask(receiver)


def ask_frame(number, operation="clients.list", **parameters):
    """Return an ASK. An actor answers the default operation, so it stays open."""
    return encode_frame(Ask(number, operation, JSON, "ann"), json.dumps(parameters).encode())


class TestIncoming:
    def respond(self, receiver):
        """Let the actor refuse its oldest request, without ending the gateway's loop turn."""
        _, request = receiver.node.asked.pop(0)
        response = OperationResponse(request.number, code="not_found", message="no such client")
        receiver.switch.local_requests.receive_response(response, receiver.node.now)

    def test_request_needs_a_positive_number(self, receiver):
        receiver.unicast(ask_frame(0), ask_frame(-1))
        assert (receiver.node.asked, receiver.figure("mesh_wrong_total")) == ([], 2)

    def test_each_request_ends_with_its_own_answer_and_leaves_nothing_behind(self, receiver):
        receiver.unicast(ask_frame(1), ask_frame(2))
        for number, still_open in ((1, 1), (2, 0)):
            self.respond(receiver)
            receiver.settle()
            assert [error.request for error in receiver.answers(Error)] == [number]
            assert receiver.figure("visitors") == still_open
        sizes = sizes_of(receiver.switch)
        assert not any(size for name, size in sizes.items() if name.startswith("requests.IncomingRequests."))

    def test_open_requests_of_one_gateway_are_bounded_and_leave_space_for_others(self, receiver):
        receiver.unicast(*map(ask_frame, range(1, 514)))
        receiver.unicast(ask_frame(1), origin="c")
        assert [(error.request, error.code) for error in receiver.answers(Error)] == [(513, "limit_reached")]
        assert receiver.figure("visitors") == 513

    @pytest.mark.parametrize("is_answered_first", [False, True])
    def test_restarted_gateway_gets_no_answer_to_a_request_of_its_predecessor(self, receiver, is_answered_first):
        receiver.unicast(ask_frame(1))
        if is_answered_first:
            self.respond(receiver)
        receiver.put_row("a", boot_epoch=2)
        assert receiver.figure("visitors") == 0
        if not is_answered_first:
            self.respond(receiver)
        receiver.settle()
        assert receiver.answers(Error) == []

    def test_wait_for_a_private_message_ends_with_the_asking_gateway(self, receiver):
        receiver.node.client("bob")
        receiver.unicast(ask_frame(1, "messages.send", client="bob", message=1, wait_s=5))
        assert receiver.figure("private_waits") == 1
        receiver.remove_row("a")
        assert receiver.figure("private_waits") == 0

    def test_request_to_a_raft_group_ends_with_the_asking_gateway(self):
        cluster = Cluster(leader="a")
        put(cluster["d"].client())
        leader = cluster["a"].switches[0]
        assert not leader.is_idle()
        cluster.cut("a", "d")
        assert leader.is_idle()

    def test_open_read_is_refused_as_soon_as_the_policy_denies_it(self, receiver):
        receiver.unicast(ask_frame(1))
        receiver.set_policy(allowing("publish:*"))
        assert [(error.request, error.code) for error in receiver.answers(Error)] == [(1, "permission_denied")]

    def test_each_denied_scope_is_reported_once_up_to_a_limit_and_each_request_is_answered(self, receiver):
        receiver.set_policy(allowing("publish:*"))
        clients = ["bob", *(f"c{number}" for number in range(100))]
        frames = [ask_frame(1, "messages.send", client=client, message=1) for client in ("bob", *clients)]
        receiver.arrive(*frames)
        assert list(receiver.switch.incoming_requests.take_refused()) == [("a", f"send:{client}") for client in clients[:64]]
        receiver.settle()
        assert len(receiver.answers(Error)) == len(frames)
