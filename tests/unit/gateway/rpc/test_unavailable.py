"""A call that finds no provider is told of another one."""

import pytest

from majula.wire.headers import Call, Register
from tests.unit.gateway.mesh_world import Mesh
from tests.unit.gateway.shop import Shop
from tests.unit.gateway.world import Node


def refusal(caller, function, **choice):
    caller.send(Call(1, function, **choice))
    (result,) = caller.headers()
    assert result.fault.code == "no_provider"
    return result.fault.message


@pytest.mark.parametrize(
    "choice",
    [{"node": "a"}, {"provider": "q"}, {"provider": "p", "node": "a"}, {"provider": "init"}, {"provider": "init", "node": "b"}],
)
def test_call_to_a_wrong_provider_or_node_is_told_the_right_ones(choice):
    mesh = Mesh(2)
    mesh["b"].client("p").send(Register(0, "f"))
    assert refusal(mesh["a"].client(), "f", **choice).endswith("; the provider 'p' at node 'b' does")


def test_provider_that_the_call_names_is_preferred_to_a_nearer_one():
    mesh = Mesh(2)
    mesh["a"].client("q").send(Register(0, "f"))
    mesh["b"].client("p").send(Register(0, "f"))
    assert refusal(mesh["a"].client(), "f", provider="p", node="a").endswith("'p' at node 'b' does")


@pytest.mark.parametrize("choice", [{}, {"node": "b"}, {"provider": "q"}])
def test_call_of_a_builtin_function_is_told_to_name_init(choice):
    assert refusal(Mesh(2)["a"].client(), "add", **choice).endswith("name the provider 'init'")


@pytest.mark.parametrize("make_caller", [lambda: Mesh(2)["a"].client(), lambda: Node(2).client()], ids=["mesh", "two gateways"])
def test_call_is_told_of_sync_if_a_registration_may_be_under_way_from_another_gateway(make_caller):
    assert refusal(make_caller(), "f") == "nobody offers 'f'; if it was registered a moment ago, register it with `sync=True`"


def test_lone_gateway_does_not_mention_sync():
    assert refusal(Node(1).client(), "f") == "nobody offers 'f'"


def test_missing_store_does_not_mention_sync():
    assert "sync" not in refusal(Mesh(2)["a"].client(), "@store.jobs.append")


def test_init_is_not_suggested_while_the_real_provider_is_expected_back():
    node = Node(2)
    node.client("p", 2).send(Register(0, "add"))
    node.kill(2)
    assert refusal(node.client(), "add") == "nobody offers 'add'"


@pytest.mark.parametrize(
    ("scope", "hint"),
    [("observe:p", "the provider 'p' at node 'n1' does"), ("observe:q", "another provider does: name neither provider nor node")],
)
def test_provider_is_named_only_to_a_caller_who_may_list_it(scope, hint):
    shop = Shop()
    shop.client("p").send(Register(0, "f"))
    caller = shop.tab(shop.stored("ann", "call:f", scope), "ann")
    assert refusal(caller, "f", provider="q") == f"'q' does not offer 'f'; {hint}"


@pytest.mark.parametrize(("named", "hinted"), [("nobody", "'far0' at node 'b'"), ("far2", "'far2' at node 'b'")])
def test_hint_compares_only_the_first_providers_of_a_crowd_and_the_named_one(monkeypatch, named, hinted):
    monkeypatch.setattr("majula.gateway.rpc.unavailable._MAX_COMPARED", 2)
    mesh = Mesh(2)
    for number in range(3):
        mesh["b"].client(f"far{number}").send(Register(0, "f"))
    mesh["a"].client("near").send(Register(0, "f"))
    assert refusal(mesh["a"].client(), "f", provider=named, node="a").endswith(f"{hinted} does")
