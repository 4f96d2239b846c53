"""What the clients of a node are told about another node that it denies something."""

import json

from majula.auth.remote_policy import RemoteRule
from majula.wire.headers import JSON, Call, Error, Request, Result
from tests.unit.gateway.clients import provider, subscriber
from tests.unit.gateway.mesh_world import Mesh


def mesh_that_denies_b(scope: str) -> Mesh:
    return Mesh(3, policy=(RemoteRule(("b",), ("*:*",), (scope,)), RemoteRule(("*",), ("*:*",))))


def test_lost_publications_of_a_node_that_may_publish_nothing_are_no_gap() -> None:
    mesh = mesh_that_denies_b("publish:*")
    reads, writes = subscriber(mesh["a"], "t"), mesh["b"].client("x")
    writes.publish("t", b"1")
    mesh.advance(1.1)
    mesh.carries = lambda sent: False
    writes.publish("t", b"2")
    mesh.carries = lambda sent: True
    mesh.advance(1.1)
    assert reads.headers() == []


def test_failed_call_names_a_denial_only_if_it_was_meant_for_that_provider() -> None:
    mesh = mesh_that_denies_b("register:f")
    provider(mesh["b"])
    caller = mesh["a"].client("x")

    def refusal(**choice: str) -> str:
        caller.send(Call(1, "f", **choice))
        header, _ = caller.only()
        assert isinstance(header, Result) and header.fault is not None
        return header.fault.message

    assert refusal().endswith("refuses it: run `majula allow b register:f` at a")
    assert refusal(node="b") == refusal(provider="p") == refusal()
    assert refusal(node="c").startswith("nobody offers 'f' at node 'c'; if it was registered")
    assert refusal(provider="q").startswith("'q' does not offer 'f'; if it was registered")


def test_message_of_a_client_without_flows_names_the_denial_of_its_own_node() -> None:
    mesh = mesh_that_denies_b("send:bob")
    sender = mesh["a"].client("x")
    asked = {"client": "bob", "node": "b", "message": 1, "wait_s": 5}
    sender.send(Request(1, "messages.send", JSON), json.dumps(asked).encode())
    header, _ = sender.only()
    assert isinstance(header, Error) and header.code == "permission_denied"
    assert header.message == "mesh.remote_policy of node 'a' denies send:bob to node 'b': run `majula allow b send:bob` at a"


def test_message_of_a_client_without_flows_names_the_rules_of_the_receiver() -> None:
    mesh = mesh_that_denies_b("send:bob")
    sender = mesh["b"].client("x")
    asked = {"client": "bob", "node": "a", "message": 1, "wait_s": 5}
    sender.send(Request(1, "messages.send", JSON), json.dumps(asked).encode())
    header, _ = sender.only()
    assert isinstance(header, Error) and header.message.endswith("`majula allow b` there shows the rule")
