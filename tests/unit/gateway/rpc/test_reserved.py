"""Who may provide the stores and the bridge, and how `@nats.SUBJECT` finds the bridge."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from majula.auth.remote_policy import RemoteRule
from majula.wire.headers import JSON, Call, Error, Register, Request, Result, Subscribe, Unregister
from tests.unit.gateway.clients import client_with_scopes, missing_scope
from tests.unit.gateway.mesh_world import Mesh
from tests.unit.gateway.world import Node

APPEND = "@store.jobs.append"
LOCAL = "queue in sqlite, local"
NO_STORES = (RemoteRule(("*",), ("*:*",), ("register:@store.>", "register:@nats")),)


@pytest.mark.parametrize(
    ("header", "body", "name"),
    [
        (Register(1, APPEND), b"", APPEND),
        (Register(1, "@nats"), b"", "@nats"),
        (Subscribe(1, "t", queue="@nats"), b"", "@nats"),
        (Request(1, "elections.join", JSON), b'{"group": "@nats"}', "@nats"),
        (Request(1, "elections.giveup", JSON), b'{"group": "@nats"}', "@nats"),
    ],
)
def test_a_reserved_name_needs_admin(header, body, name):
    usual = ("register:*", "subscribe:*", "elect:*")
    assert missing_scope(client_with_scopes(*usual), header, body) == f"admin:{name}"
    assert missing_scope(client_with_scopes(*usual, f"admin:{name}"), header, body) == ""


@pytest.mark.parametrize("name", ["@natsy", "@stores", "store.jobs.append"])
def test_a_similar_name_is_not_reserved(name):
    assert missing_scope(client_with_scopes("register:*"), Register(1, name)) == ""


def test_a_name_that_no_call_would_reach_cannot_be_offered():
    provider = Node().client("p")
    provider.send(Register(1, "@nats.door"))
    (error,) = provider.headers()
    assert isinstance(error, Error) and error.code == "invalid_request"


@pytest.mark.parametrize(("node", "gateway"), [("a", 0), ("a", 1), ("b", 0)])
def test_the_bridge_gets_calls_of_all_subjects_by_their_names(node, gateway):
    mesh = Mesh(2, 2)
    bridge, caller = mesh[node].client("nats", gateway=gateway), mesh["a"].client("c")
    bridge.send(Register(0, "@nats"))
    names = ["@nats.a.b", "@nats.a.b", "@nats.c"]  # the second takes the cached way
    for number, name in enumerate(names, 1):
        caller.send(Call(number, name))
    assert [call.function for call in bridge.headers()] == names


def test_a_store_of_a_node_that_the_policy_refuses_gets_no_call_until_it_is_allowed():
    mesh = Mesh(2)
    store, caller = mesh["b"].client("store"), mesh["a"].client("c")
    store.send(Register(0, APPEND))
    caller.send(Call(1, APPEND))
    assert len(store.headers()) == 1

    switch = mesh["a"].switches[0]
    switch.apply_settings(mesh["a"].settings(1, policy=NO_STORES))
    caller.send(Call(2, APPEND))
    caller.send(Call(3, APPEND, provider="store", node="b"))
    assert store.headers() == []
    faults = [result.fault for result in caller.headers() if isinstance(result, Result)]
    assert [fault.code for fault in faults] == ["no_provider"] * 2
    assert "mesh.remote_policy of node 'a'" in faults[0].message
    assert switch.calls.listing.list_services(function=APPEND) == []

    switch.apply_settings(mesh["a"].settings(1, policy=()))
    caller.send(Call(4, APPEND))
    assert len(store.headers()) == 1


def test_a_refused_store_that_has_left_does_not_come_back_with_the_permission():
    mesh = Mesh(2, policy=NO_STORES)
    store = mesh["b"].client("store")
    store.send(Register(0, APPEND))
    switch = mesh["a"].switches[0]
    assert switch.calls.services.refused(APPEND) is not None
    store.send(Unregister(0, APPEND))
    switch.apply_settings(mesh["a"].settings(1, policy=()))
    assert switch.calls.listing.list_services(function=APPEND) == []


@pytest.mark.parametrize(("queue", "delivered"), [("@nats", []), ("workers", [b"m"])])
def test_a_refused_node_takes_no_messages_of_the_bridge(queue, delivered):
    mesh = Mesh(2, policy=NO_STORES)
    member = mesh["b"].client("m")
    member.send(Subscribe(0, "t", queue=queue))
    mesh["a"].client("p").publish("t", b"m")
    assert member.messages() == delivered


def test_a_local_store_takes_calls_of_its_own_node_and_none_of_a_node_that_has_learnt_of_it():
    mesh = Mesh(2, 2)
    store, thief = mesh["b"].client("store"), mesh["a"].client("c")
    store.send(Register(0, APPEND))
    thief.send(Call(1, APPEND, provider="store", node="b"))
    assert len(store.headers()) == 1
    mesh["b"].switches[0].calls.services.register(APPEND, "store", note=LOCAL)  # the other node keeps the former offer
    thief.send(Call(2, APPEND, provider="store", node="b"))
    assert (store.headers(), [result.fault.code for result in thief.headers()]) == ([], ["no_provider"])
    mesh["b"].client("own", gateway=1).send(Call(1, APPEND))
    assert len(store.headers()) == 1


def test_no_store_of_the_mesh_stands_in_for_a_local_one_that_is_away():
    mesh = Mesh(2)
    store, caller = mesh["b"].client("store"), mesh["a"].client("c")
    store.send(Register(0, APPEND))
    switch, settings = mesh["a"].switches[0], mesh["a"].settings(1)
    switch.apply_settings(replace(settings, local_stores=("jobs",)))
    caller.send(Call(1, APPEND))
    assert (store.headers(), [result.fault.message for result in caller.headers()]) == ([], [f"nobody offers {APPEND!r}"])
    switch.apply_settings(settings)
    caller.send(Call(2, APPEND))
    assert len(store.headers()) == 1
