"""A gateway's requests to a leader that misbehaves."""

from __future__ import annotations

import msgspec
import pytest

from majula.messages.operations import OperationResponse
from majula.wire.headers import JSON, Reply, Request
from tests.unit.gateway.test_group_requests import Cluster, error, put


@pytest.mark.parametrize("node", ["a", "b", "d"])
def test_write_at_a_frozen_leader_goes_to_its_successor(node: str) -> None:
    cluster = Cluster(leader="a")
    client = cluster[node].client()
    put(client)
    (first,) = cluster.asked("a")
    cluster.publish("c", term=2, is_leader=True)
    (second,) = cluster.asked("c")
    assert second.parameters == first.parameters
    cluster.answer("a", first)
    cluster.answer("c", second)
    assert isinstance(client.only()[0], Reply)


@pytest.mark.parametrize("answer", [b"\xc1", b"\x01", msgspec.msgpack.encode({"keys": [1]})])
def test_malformed_answer_of_another_node_is_an_error_for_the_client(answer: bytes) -> None:
    cluster = Cluster(leader="a")
    client = cluster["b"].client()
    client.send(Request(5, "raft.get", JSON), b'{"group": "orders", "key": "k"}')
    (request,) = cluster.asked("a")
    cluster["a"].switches[0].local_requests.receive_response(OperationResponse(request.number, answer), cluster["a"].now)
    cluster.settle()
    assert "malformed" in error(client).message
