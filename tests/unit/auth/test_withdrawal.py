"""Which rights count as withdrawn, and what a token leaves behind."""

import secrets
from pathlib import Path

import msgspec
import pytest

from majula.auth.operations import TokenCreateRequest
from majula.auth.registry import AuditNote, Create, Revoke, TokenClaim
from majula.auth.remote_policy import RemoteRule
from majula.auth.store import TokenStore
from majula.auth.withdrawal import Withdrawals, can_be_withdrawn, forwarded
from majula.proxy.operations import MappedPath


def test_expired_token_is_withdrawn_only_when_it_is_revoked(tmp_path: Path) -> None:
    store = TokenStore(tmp_path, secrets.token_bytes)
    store.commit([Create(TokenCreateRequest(("file:*",), expires_in_s=1), "uid:1")], 1.0)
    (record,) = store.registry
    assert (record.state(1_000.0), store.registry.revoked()) == ("expired", ())
    store.commit([Revoke(record.id, "uid:1")], 1_000.0)
    assert store.registry.revoked() == (record.id,)


def test_token_leaves_what_nobody_has_replaced_or_removed(tmp_path: Path) -> None:
    store = TokenStore(tmp_path, secrets.token_bytes)
    notes = [
        *(AuditNote("tok-a", "proxies.set", {"name": name}) for name in ("kept", "replaced", "removed")),
        AuditNote("tok-b", "proxies.set", {"name": "replaced"}),
        AuditNote("tok-b", "proxies.remove", {"name": "removed"}),
        AuditNote("tok-a", "config.change", {"keys": ["drain_s"]}),
    ]
    store.note(notes, 1.0)
    assert store.left_by("tok-a", 2.0) == ("proxy kept", "setting drain_s")


def test_setting_is_listed_beside_an_entry_of_the_same_change(tmp_path: Path) -> None:
    store = TokenStore(tmp_path, secrets.token_bytes)
    store.note([AuditNote("tok-a", "config.change", {"keys": ["drain_s", "files[0]"], "stored": ["shared folder /a"]})], 1.0)
    assert store.left_by("tok-a", 2.0) == ("setting drain_s", "shared folder /a")


def test_many_requests_to_one_node_hide_no_other_node(tmp_path: Path) -> None:
    store = TokenStore(tmp_path, secrets.token_bytes)
    asked = [("tok-b", "a", "foreign"), ("tok-a", "b", "first"), *(("tok-a", "c", str(number)) for number in range(50))]
    store.note([AuditNote(who, "requests.forward", {"node": node, "request": text}) for who, node, text in asked], 1.0)
    first, *named, rest = store.left_by("tok-a", 2.0)
    assert first == "may still run at node b, end it there: first"
    assert len(named) == 20
    assert "30 earlier" in rest


def test_forwarded_request_is_named_without_a_password() -> None:
    entry = forwarded("tok-a", "b", "mappings.start", MappedPath("/a", "b", "http://ann:secret@127.0.0.1"))
    assert entry.detail["request"] == "mappings.start path=/a to=b url=http://127.0.0.1"


def test_issuer_is_listed_once_and_only_until_it_is_removed(tmp_path: Path) -> None:
    store = TokenStore(tmp_path, secrets.token_bytes)
    store.note([AuditNote("tok-a", "config.change", {"keys": ["token_issuers"], "stored": ["token issuer shop"]})], 1.0)
    assert store.left_by("tok-a", 2.0) == ("token issuer shop",)
    store.note([AuditNote("tok-a", "config.change", {"keys": ["token_issuers"], "removed": ["token issuer shop"]})], 3.0)
    assert store.left_by("tok-a", 4.0) == ()


@pytest.mark.parametrize(
    ("who", "port", "reason"),
    [
        ("tok-revoked", "a", "the token tok-revoked was revoked"),
        ("tok-valid", "b", ""),
        ("uid:1", "b", ""),
        ("node:gone", "a", "node gone was removed from the mesh"),
        ("node:friend", "a", ""),
        ("node:friend", "b", "mesh.remote_policy no longer allows tunnel:b to clients of node 'friend'"),
    ],
)
def test_right_ends_with_its_token_with_its_node_or_with_the_rule_that_gave_it(who, port, reason):
    withdrawals = Withdrawals(["tok-revoked"], [RemoteRule(("*",), ("tunnel:a",))], frozenset({"gone"}), declared={})
    assert withdrawals.reason(who, [("tunnel", "a"), ("tunnel", port)]) == reason


def test_only_a_removed_node_has_a_reason_of_removal():
    withdrawals = Withdrawals((), (), frozenset({"gone"}))
    assert [withdrawals.removal(node) for node in ("gone", "friend")] == ["node gone was removed from the mesh", ""]


def test_rights_of_tokens_and_nodes_can_be_withdrawn_and_those_of_local_users_cannot():
    assert [can_be_withdrawn(who) for who in ("tok-a", "node:b", "uid:1", "")] == [True, True, False, False]


def test_token_leaves_the_valid_tokens_that_it_has_created(tmp_path):
    store = TokenStore(tmp_path, secrets.token_bytes)

    def create(who, **fields):
        (result,) = store.commit([Create(TokenCreateRequest(("file:*",), **fields), who)], 1.0)
        return result.answer.token.id

    active = create("tok-a")
    used = create("tok-a", single_use=True)
    store.commit([TokenClaim(used, "session"), Revoke(create("tok-a"), "uid:1")], 2.0)
    create("tok-a", expires_in_s=1)
    create("tok-b")
    assert store.left_by("tok-a", 1_000.0) == (f"token {active}", f"token {used}")


def test_forwarded_request_is_named_by_its_texts_that_are_not_empty():
    class Request(msgspec.Struct):
        name: str = "db"
        note: str = ""
        port: int = 5432

    assert forwarded("tok-a", "b", "tunnels.open", Request()).detail["request"] == "tunnels.open name=db"
