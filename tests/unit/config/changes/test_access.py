"""Sharing a folder and allowing a scope change the rights that they name, and no others."""

from __future__ import annotations

from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.auth.remote_policy import RemotePolicy, RemoteRule
from majula.config.changes.access import allowed, denied, shared
from majula.config.operations import AllowRequest, DenyRequest, ShareRequest
from majula.config.schema.files import SharedFolder
from majula.errors import Conflict, InvalidRequest, NotFound

NODES = {"a1": {"a1"}, "b1": {"b1"}, "a*": {"a1", "a2"}, "*1": {"a1", "b1"}, "*": {"a1", "a2", "b1", "b2"}}
NARROW = ("admin:x", "admin:y", "call:x", "call:y")
SCOPES = st.lists(st.sampled_from((*NARROW, "admin:*", "call:*", "*:*")), max_size=2).map(tuple)
RULE = st.builds(RemoteRule, st.lists(st.sampled_from(list(NODES)), min_size=1, max_size=2).map(tuple), SCOPES, SCOPES)


def rights(rules: tuple[RemoteRule, ...]) -> set[tuple[str, str]]:
    policy = RemotePolicy(rules)
    return {(node, scope) for node, scope in product(NODES["*"], NARROW) if policy.rights(node).grants.allows(*scope.split(":"))}


@given(st.lists(RULE, max_size=3).map(tuple), st.sampled_from(list(NODES)), st.sampled_from(NARROW), st.booleans())
def test_allow_changes_exactly_the_named_right(rules: tuple[RemoteRule, ...], to: str, scope: str, remove: bool) -> None:
    named = {(node, scope) for node in NODES[to]}
    try:
        after = rights(allowed(rules, AllowRequest(to, (scope,), remove)))
    except NotFound:
        assert remove and not rights(rules) & named
    except Conflict:
        assert to in ("a*", "*1") or (not remove and not named <= rights(rules))
    else:
        assert after == (rights(rules) - named if remove else rights(rules) | named)


@pytest.mark.parametrize(("scope", "remove"), [("admin:*", False), ("call:x", True), ("call:*", True)])
def test_undoing_a_change_leaves_no_rules(scope: str, remove: bool) -> None:
    rules = allowed((), AllowRequest("a1", (scope,), remove))
    assert rules and allowed(rules, AllowRequest("a1", (scope,), not remove)) == ()


@given(st.lists(RULE, max_size=4).map(tuple), st.sampled_from(list(NODES)), st.sampled_from(NARROW))
def test_deny_denies_the_scope_to_exactly_the_named_nodes(rules, to, scope):
    def denials(rules):
        policy = RemotePolicy(rules)
        return {(node, one) for node, one in product(NODES["*"], NARROW) if policy.rights(node).grants.denial(*one.split(":"))}

    named = {(node, scope) for node in NODES[to]}
    try:
        after = denied(rules, DenyRequest(to, (scope,)))
    except Conflict:
        assert to in ("a*", "*1")
    else:
        assert (denials(after), rights(after)) == (denials(rules) | named, rights(rules) - named)


@pytest.mark.parametrize("scope", ["*:*", "register:door.*", "-send:*"])
def test_lifting_a_denial_leaves_no_rules_and_cannot_be_repeated(scope):
    rules = denied(denied((), DenyRequest("a1", (scope,))), DenyRequest("a1", (scope,)))
    assert rules[0].deny == (scope.removeprefix("-"),) and denied(rules, DenyRequest("a1", (scope,), remove=True)) == ()
    with pytest.raises(NotFound, match="no rule denies exactly"):
        denied((), DenyRequest("a1", (scope,), remove=True))


def test_withdrawing_a_scope_that_needs_no_allowance_names_the_denial():
    rules = (RemoteRule(("*",), ("send:*", "raft:*")),)
    with pytest.raises(NotFound, match=r"can still answer calls .*`majula deny a1 'register:\*'`"):
        allowed(rules, AllowRequest("a1", ("register:*",), remove=True))


def test_write_goes_to_the_named_node_alone_and_keeps_limit_and_order() -> None:
    before = [SharedFolder(path="/a", nodes=("x", "y"), limit_bytes=9), SharedFolder(path="/b")]
    after = shared(before, ShareRequest("/a/", ("y",), write=True))
    assert [(one.path, one.nodes, one.write, one.limit_bytes) for one in after[:2]] == [
        ("/a", ("y",), True, 9),
        ("/a", ("x",), False, 9),
    ]
    assert shared(after, ShareRequest("/a", ("y",), write=True)) == after
    assert shared(after, ShareRequest("/a", ("y",))) == before
    assert shared(after, ShareRequest("/a", remove=True)) == before[1:]


def test_links_are_allowed_only_to_the_named_nodes_and_until_they_are_named_without():
    before = [SharedFolder(path="/a", nodes=("x",))]
    after = shared(before, ShareRequest("/a", ("y",), outward_links=True, hard_links=True))
    assert {one.nodes: (one.outward_links, one.hard_links) for one in after} == {("x",): (False, False), ("y",): (True, True)}
    assert shared(after, ShareRequest("/a", ("y",))) == [SharedFolder(path="/a", nodes=("x", "y"))]


@pytest.mark.parametrize(("path", "node", "error"), [("/a", "x1", Conflict), ("/a", "y", NotFound), ("/a/b", "*", NotFound)])
def test_withdrawal_that_would_not_take_effect_is_refused(path: str, node: str, error: type[Exception]) -> None:
    with pytest.raises(error):
        shared([SharedFolder(path="/a", nodes=("x*", "x1"))], ShareRequest(path, (node,), remove=True))


@pytest.mark.parametrize("scope", ["publish:a,send:b", "call:door.open;door.close", "call: door", "call:'door'"])
def test_denial_that_would_name_nothing_is_refused_but_can_be_lifted(scope: str) -> None:
    with pytest.raises(InvalidRequest, match="for the name"):
        denied((), DenyRequest("a1", (scope,)))
    rules = (RemoteRule(("a1",), (), (scope,)),)
    assert denied(rules, DenyRequest("a1", (scope,), remove=True)) == (RemoteRule(("a1",)),)
