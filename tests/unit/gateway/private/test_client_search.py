"""Private messages that name no node: which node's client gets them."""

from __future__ import annotations

import msgspec
import pytest

from majula.wire.frames import encode_run, split_run
from majula.wire.headers import JSON, Error, Request, Send
from tests.unit.gateway.mesh_world import Mesh
from tests.unit.gateway.world import Client


def told(mesh: Mesh, sender: Client, *, after_s: float = 2.1, **more: str) -> dict[str, object]:
    """Send 5 to `bob`, and return the answer."""
    sender.send(Request(1, "messages.send", JSON), msgspec.json.encode({"client": "bob", "message": 5, **more}))
    mesh.advance(after_s)
    ((_, answer),) = sender.frames()
    found: dict[str, object] = msgspec.json.decode(answer)
    return found


def private(client: Client) -> list[bytes]:
    """The private messages that came."""
    return [message for header, body in client.frames() if isinstance(header, Send) for message in split_run(body)]


@pytest.mark.parametrize("gateway", [1, 2])
def test_a_client_of_another_node_is_found(gateway: int) -> None:
    mesh = Mesh(3, 2)
    ann, bob = mesh["a"].client("ann", 2, speaks_flows=False), mesh["c"].client("bob", gateway, speaks_flows=False)
    assert told(mesh, ann)["state"] == "written"
    assert private(bob) == [b"5"]


def test_a_client_of_the_own_node_comes_first() -> None:
    mesh = Mesh(2)
    ann, far = mesh["a"].client("ann", speaks_flows=False), mesh["b"].client("bob", speaks_flows=False)
    assert told(mesh, ann)["state"] == "written"
    near = mesh["a"].client("bob", speaks_flows=False)
    assert told(mesh, ann)["state"] == "written"
    assert (len(private(far)), len(private(near))) == (1, 1)


def test_a_client_that_connects_again_gets_its_messages_and_not_one_of_another_node() -> None:
    mesh = Mesh(2)
    ann, far = mesh["a"].client("ann", speaks_flows=False), mesh["b"].client("bob", speaks_flows=False)
    mesh["a"].client("bob", speaks_flows=False).leave()
    ann.send(Request(1, "messages.send", JSON), b'{"client": "bob", "message": 5}')
    mesh.advance(0.5)
    near = mesh["a"].client("bob", speaks_flows=False)
    mesh.advance(1)
    assert (private(far), private(near)) == ([], [b"5"])


def test_a_client_that_several_other_nodes_have_is_refused_at_once_with_their_names() -> None:
    mesh = Mesh(3)
    ann = mesh["a"].client("ann", speaks_flows=False)
    others = [mesh[name].client("bob", speaks_flows=False) for name in "bc"]
    answer = told(mesh, ann, after_s=0.1)
    assert (answer["state"], answer["nodes"]) == ("no_route", ["b", "c"])
    assert told(mesh, ann, node="c")["state"] == "written"
    assert [len(private(bob)) for bob in others] == [0, 1]


def test_a_client_that_only_one_node_has_left_is_found_a_second_later() -> None:
    mesh = Mesh(3)
    ann = mesh["a"].client("ann", speaks_flows=False)
    left, stays = (mesh[name].client("bob", speaks_flows=False) for name in "bc")
    for _ in range(3):
        assert told(mesh, ann, after_s=1)["state"] == "no_route"
    left.leave()
    mesh.advance(1)
    assert told(mesh, ann, after_s=0.1)["state"] == "written"
    assert private(stays) == [b"5"]


def test_the_own_node_can_be_named_for_a_client() -> None:
    mesh = Mesh(2)
    ann, bob = mesh["a"].client("ann", speaks_flows=False), mesh["b"].client("bob", speaks_flows=False)
    assert told(mesh, ann, node="a")["state"] == "no_route"
    assert bob.frames() == []


def test_a_client_that_has_moved_to_another_node_is_found_there() -> None:
    mesh = Mesh(3)
    ann = mesh["a"].client("ann", speaks_flows=False)
    mesh["b"].client("bob", speaks_flows=False).leave()
    assert told(mesh, ann)["state"] == "no_route"
    mesh["b"].client("bob", speaks_flows=False).leave()
    moved = mesh["c"].client("bob", speaks_flows=False)
    mesh.advance(2)
    assert told(mesh, ann)["state"] == "written"
    assert private(moved) == [b"5"]


@pytest.mark.parametrize("node", ["", "b"])
@pytest.mark.parametrize(("sender", "away_s"), [("ann", 2), ("ann", 9), ("ann", 50), ("new", 2), ("new", 25)])
def test_messages_continue_soon_after_the_restart_of_the_receivers_node(sender: str, away_s: float, node: str) -> None:
    mesh = Mesh(3)
    senders = {name: mesh["a"].client(name, speaks_flows=False) for name in ("ann", "new")}
    bob = mesh["b"].client("bob", speaks_flows=False)
    assert told(mesh, senders["ann"], node=node)["state"] == "written"
    bob.leave()
    request = Request(0, "messages.send", JSON)
    senders[sender].send(request, msgspec.json.encode({"client": "bob", "message": 6, "node": node}))
    mesh.advance(0.5)
    mesh.cut("a", "b")
    senders[sender].send(request, msgspec.json.encode({"client": "bob", "message": 7, "node": node}))
    mesh.advance(away_s)
    mesh.connect("a", "b")
    mesh.connect("b", "a")
    mesh.advance(1)
    bob = mesh["b"].client("bob", speaks_flows=False)
    mesh.advance(0.65)
    assert private(bob) == [b"6", b"7"]


def test_only_a_new_flow_is_told_to_wait_for_a_node_that_has_just_gone() -> None:
    mesh = Mesh(2)
    ann = mesh["a"].client("ann")
    mesh.cut("a", "b")
    for flow, oldest in ((1, 1), (2, 5)):
        ann.send(Send("bob", "b", flow, sequence=oldest, oldest=oldest, ttl_ms=1_000), encode_run([b"5"]))
    assert [header.code for header in ann.headers()] == ["unavailable", "no_such_node"]


def test_a_client_whose_node_stays_away_has_no_route_after_half_a_minute() -> None:
    mesh = Mesh(2)
    ann, new, late = (mesh["a"].client(name, speaks_flows=False) for name in ("ann", "new", "late"))
    mesh["b"].client("bob", speaks_flows=False)
    assert told(mesh, ann)["state"] == "written"
    mesh.cut("a", "b")
    assert told(mesh, new, client="nobody")["state"] == "no_route"
    assert told(mesh, new, after_s=28)["state"] == "pending"
    assert told(mesh, late)["state"] == "no_route"


def test_a_gateway_that_has_just_started_waits_a_moment_for_a_named_node() -> None:
    mesh = Mesh(2)
    mesh.cut("a", "b")
    mesh.advance(31)  # as unknown as after a start
    ann, bob = mesh["a"].client("ann", speaks_flows=False), mesh["b"].client("bob", speaks_flows=False)
    mesh["a"].switches[0].messages.sending.expect_links(mesh["a"].now)
    for number, node in enumerate(("b", "nowhere"), 1):
        ann.send(Request(number, "messages.send", JSON), msgspec.json.encode({"client": "bob", "message": 5, "node": node}))
    mesh.advance(1)
    mesh.connect("a", "b")
    mesh.connect("b", "a")
    mesh.advance(1)
    assert private(bob) == [b"5"]
    assert [header.code for header, _ in ann.frames() if isinstance(header, Error)] == ["no_such_node"]


def test_searches_for_a_client_that_stays_away_become_rare() -> None:
    mesh = Mesh(2)
    ann, bob = mesh["a"].client("ann", speaks_flows=False), mesh["b"].client("bob", speaks_flows=False)
    assert told(mesh, ann)["state"] == "written"
    bob.leave()
    assert told(mesh, ann, after_s=20)["state"] == "pending"
    mesh.forwards()
    mesh.advance(32)
    assert 0 < sum(sent[2].destinations == ("b",) for sent in mesh.forwards()) <= 4


def test_nodes_that_do_not_answer_delay_a_search_by_half_a_second() -> None:
    mesh = Mesh(3)
    ann, bob = mesh["a"].client("ann", speaks_flows=False), mesh["c"].client("bob", speaks_flows=False)
    mesh.carries = lambda sent: sent[2].destinations != ("b",)
    assert told(mesh, ann)["state"] == "written"
    assert private(bob) == [b"5"]
