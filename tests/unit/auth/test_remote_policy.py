"""The rights that `mesh.remote_policy` gives to another node."""

import weakref

import pytest

from majula.auth.remote_policy import RemotePolicy, RemoteRule


@pytest.mark.parametrize(
    ("allow", "deny", "name", "missing"),
    [
        ((), (), "math.add", ""),
        ((), ("register:math.*",), "math.add", "-register:math.*"),
        ((), (), "@store.jobs.put", "register:@store.jobs.put"),
        (("register:@store.>",), (), "@store.jobs.put", ""),
    ],
)
def test_node_may_provide_a_function_unless_it_is_denied_but_a_reserved_one_needs_a_scope(allow, deny, name, missing):
    rights = RemotePolicy([RemoteRule(("*",), allow, deny)]).rights("friend")
    assert rights.missing_to_provide(name) == missing


@pytest.mark.parametrize("node", ["friend", ""])
def test_rule_without_nodes_applies_to_no_node(node):
    assert not RemotePolicy([RemoteRule((), ("*:*",))]).rights(node).grants.allows("publish", "a")


def test_node_is_forgotten_after_very_many_others():
    class NodeId(str):
        """An id whose life can be watched."""

    policy = RemotePolicy()
    node = NodeId("first")
    kept = weakref.ref(node)
    policy.rights(node)
    del node
    policy.rights("second")
    assert kept() is not None
    for number in range(10_000):
        policy.rights(str(number))
    assert kept() is None
