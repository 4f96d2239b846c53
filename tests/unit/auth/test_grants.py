"""What scopes permit."""

from __future__ import annotations

import weakref

import pytest

from majula.auth import ALL, Grants, grants_of
from majula.auth.scopes import VERBS, parse_scopes
from majula.errors import InvalidRequest, PermissionDenied


def grants(*scopes: str) -> Grants:
    return grants_of(scopes)


@pytest.mark.parametrize("verb", VERBS)
def test_session_without_scopes_may_do_nothing(verb: str) -> None:
    nothing = grants_of(())
    assert not nothing.allows(verb, "a")
    assert not nothing.is_all


@pytest.mark.parametrize("verb", VERBS)
def test_session_that_has_to_prove_nothing_may_do_everything(verb: str) -> None:
    assert ALL.is_all
    assert ALL.allows(verb, "a.b.c")
    assert ALL.allows(verb, ">", pattern=True)
    assert ALL.allows(verb, "$SYS.>", pattern=True)


def test_scope_permits_its_verb_only() -> None:
    assert grants("publish:orders.eu").allows("publish", "orders.eu")
    assert not grants("publish:orders.eu").allows("subscribe", "orders.eu")


def test_missing_scope_is_named() -> None:
    assert grants("publish:orders.>").missing("publish", "invoices.eu") == "publish:invoices.eu"


def test_refusal_carries_the_missing_scope() -> None:
    with pytest.raises(PermissionDenied) as caught:
        grants_of(()).require("call", "add")
    assert caught.value.detail == {"scope": "call:add"}


def test_deny_wins_over_allow_whatever_the_order() -> None:
    assert not grants("publish:orders.>", "-publish:orders.secret").allows("publish", "orders.secret")
    assert not grants("-publish:orders.secret", "publish:orders.>").allows("publish", "orders.secret")


def test_denying_scope_is_named() -> None:
    found = grants("publish:*", "-publish:orders.*")
    assert found.missing("publish", "orders.eu") == "-publish:orders.*"
    assert found.allows("publish", "invoices")


def test_star_alone_is_everything_however_many_levels() -> None:
    assert grants("publish:*").allows("publish", "a.b.c")


def test_star_beside_other_levels_is_one_level() -> None:
    assert grants("publish:a.*").allows("publish", "a.b")
    assert not grants("publish:a.*").allows("publish", "a.b.c")
    assert not grants("publish:a.*").allows("publish", "a")


def test_verb_star_is_every_verb() -> None:
    found = grants("*:orders.>", "-*:orders.secret")
    assert all(found.allows(verb, "orders.eu") for verb in VERBS)
    assert not any(found.allows(verb, "orders.secret") for verb in VERBS)


def test_subscription_within_what_is_allowed_is_permitted() -> None:
    assert grants("subscribe:orders.>").allows("subscribe", "orders.*", pattern=True)
    assert grants("subscribe:orders.>").allows("subscribe", "orders.eu.>", pattern=True)


@pytest.mark.parametrize("pattern", [">", "*", "*.eu", "*.>"])
def test_subscription_that_reaches_beyond_what_is_allowed_is_refused_as_a_whole(pattern: str) -> None:
    assert grants("subscribe:orders.>").missing("subscribe", pattern, pattern=True) == f"subscribe:{pattern}"


@pytest.mark.parametrize("pattern", ["orders.>", "orders.*", "orders.secret", "*.secret", ">"])
def test_subscription_that_overlaps_a_deny_is_refused_and_the_deny_is_named(pattern: str) -> None:
    assert (
        grants("subscribe:>", "-subscribe:orders.secret").missing("subscribe", pattern, pattern=True)
        == "-subscribe:orders.secret"
    )


def test_subscription_beside_a_deny_is_permitted() -> None:
    assert grants("subscribe:>", "-subscribe:orders.secret").allows("subscribe", "orders.eu.>", pattern=True)


def test_literal_topic_that_looks_like_a_pattern_is_a_name() -> None:
    assert grants("subscribe:a.>").allows("subscribe", "a.>")
    assert not grants("subscribe:b").allows("subscribe", ">")


@pytest.mark.parametrize("scope", ["subscribe:>", "subscribe:*", "subscribe:$SYS.>"])
def test_topics_of_the_node_are_read_by_observe_only(scope: str) -> None:
    assert grants(scope).missing("subscribe", "$SYS.client.connected") == "observe:$SYS.client.connected"
    assert grants(scope).missing("subscribe", "$SYS.>", pattern=True) == "observe:$SYS.>"


def test_observe_grants_the_topics_of_the_node() -> None:
    assert grants("observe:*").allows("subscribe", "$SYS.>", pattern=True)
    assert grants("observe:$SYS.client.*").allows("subscribe", "$SYS.client.connected")
    assert not grants("observe:>").allows("subscribe", "$SYS.client.connected")


def test_broadcast_needs_everybody() -> None:
    assert grants("send:*").allows("send", "*")
    assert grants("send:team.*").missing("send", "*") == "send:*"


def test_broadcast_is_refused_where_one_client_is_denied() -> None:
    assert grants("send:*", "-send:boss").missing("send", "*") == "-send:boss"


def test_no_object_means_all_there_are() -> None:
    assert grants("observe:*").allows("observe", "")
    assert grants("observe:clients").missing("observe", "") == "observe:*"


def test_every_verb_on_everything_is_all() -> None:
    assert grants(*(f"{verb}:*" for verb in VERBS)).is_all
    assert not grants("*:*", "-admin:tokens").is_all


def test_unknown_verb_of_an_operation_is_permitted_to_nobody_but_all() -> None:
    assert not grants("publish:*").allows("fly", "a")
    assert ALL.missing("fly", "a") == ""


def test_equal_scopes_share_their_grants() -> None:
    assert grants_of(("publish:a",)) is grants_of(("publish:a",))


def test_what_is_no_scope_is_refused() -> None:
    with pytest.raises(InvalidRequest):
        grants_of(("publish",))


def test_answers_are_remembered_within_a_bound() -> None:
    found = grants("publish:a.>")
    for number in range(2_000):
        assert found.allows("publish", f"a.{number}")
        assert not found.allows("publish", f"b.{number}")


def test_name_that_a_client_has_used_is_forgotten_after_many_others():
    class Name(str):
        """A name whose life can be watched."""

    found = Grants(parse_scopes(("publish:a.>",)))
    name = Name("a.first")
    kept = weakref.ref(name)
    found.allows("publish", name)
    del name
    found.allows("publish", "a.second")
    assert kept() is not None
    for number in range(1_000):
        found.allows("publish", f"a.{number}")
    assert kept() is None


@pytest.mark.parametrize(
    ("scopes", "allows_some", "denies_all"),
    [
        ((), False, False),
        (("publish:*",), False, False),
        (("call:a",), True, False),
        (("call:a", "-call:b.>"), True, False),
        (("call:a", "-call:*"), False, True),
        (("call:a", "-*:*"), False, True),
        (("-call:>",), False, True),
    ],
)
def test_verb_as_a_whole_is_of_use_if_a_scope_allows_it_and_none_denies_all_of_it(scopes, allows_some, denies_all):
    assert (grants(*scopes).allows_some("call"), grants(*scopes).denies_all("call")) == (allows_some, denies_all)


def test_refusal_says_whether_a_scope_is_missing_or_denies():
    found = grants("call:math.*", "-call:math.secret")
    with pytest.raises(PermissionDenied, match="does not grant call:add"):
        found.require("call", "add")
    with pytest.raises(PermissionDenied, match=r"denies this: -call:math\.secret"):
        found.require("call", "math.secret")


@pytest.mark.parametrize("store", ["jobs", "jobs-dead"])
@pytest.mark.parametrize("scope", ["-call:@store.jobs.*", "-call:@store.jobs.>", "-call:@store.>", "-*:*"])
def test_denial_of_all_functions_of_a_store_denies_the_store_and_its_dead_letters(scope, store):
    with pytest.raises(PermissionDenied) as caught:
        grants("*:*", scope).require_store_not_denied(store)
    assert caught.value.detail == {"scope": scope}


@pytest.mark.parametrize("scope", ["-call:@store.jobs.take", "-call:@store.mail.*", "-call:@store.jobs-dead.*", "-publish:*"])
def test_denial_of_one_function_or_of_another_store_does_not_deny_a_store(scope):
    grants(scope).require_store_not_denied("jobs")


def test_topic_that_is_only_the_level_of_the_node_needs_observe_too():
    assert grants("subscribe:*").missing("subscribe", "$SYS") == "observe:$SYS"


def test_star_means_everybody_only_in_a_broadcast():
    assert grants("subscribe:>", "-subscribe:a.b").allows("subscribe", "*", pattern=True)


@pytest.mark.parametrize(
    ("scopes", "may_serve"),
    [
        (("serve:*", "-proxy:*"), False),
        (("*:*", "-proxy:>"), False),
        (("serve:*", "-proxy:shop"), True),
        (("serve:*", "-tunnel:*"), True),
        (("proxy:*",), False),
    ],
)
def test_denial_of_all_proxies_denies_sites_and_no_right_to_proxies_grants_one(scopes, may_serve):
    assert grants(*scopes).allows("serve", "example.org") is may_serve


def test_host_of_a_site_is_denied_however_the_scope_spells_it():
    assert not grants("serve:*", "-serve:Example.ORG").allows("serve", "example.org")
    assert not grants("publish:Orders").allows("publish", "orders")
