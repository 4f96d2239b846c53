"""A denial names the stores that it leaves open. tests/cluster/access/test_left_open.py proves the advice on real nodes."""

from __future__ import annotations

import re
import shlex

import msgspec
import pytest

from majula.config.changes.access import access_change
from majula.config.operations import AllowRequest, DenyRequest
from majula.config.schema.node import NodeConfig

CHAT = {"name": "chat", "kind": "log"}
JOBS = {"name": "jobs", "attempts": 0}
OUTBOX = {"name": "outbox", "local": True, "forward": "central"}
NATS = {"servers": ["nats://127.0.0.1"], "site": "home"}
READ_CHAT = "call:@store.chat.fetch call:@store.chat-dead.fetch"
ADMIN = {"allow": ["*:*"]}


def warnings_of(request, stores, *rules, **more):
    document = {"node_id": "office", "stores": stores, "mesh": {"remote_policy": rules}, **more}
    return access_change(request, msgspec.convert(document, NodeConfig), b"{}")[1]


def advice_of(*arguments, **more):
    """The scopes of each command that the warnings name."""
    commands = re.findall(r"`majula deny (.+?)`", " ".join(warnings_of(*arguments, **more)))
    return [" ".join(shlex.split(command)[1:]) for command in commands]


def test_the_warning_names_the_stores_the_command_and_its_node():
    assert warnings_of(DenyRequest("partner", ("subscribe:room.staff",)), [CHAT]) == [
        "partner can still read the messages of any topic in the stores chat, chat-dead, as its followers and workers do:"
        f" to stop that, run `majula deny partner {READ_CHAT}` at office"
    ]


@pytest.mark.parametrize(
    ("scopes", "stores", "rule", "advice"),
    [
        ("subscribe:a", [CHAT, JOBS], {}, [f"{READ_CHAT} call:@store.jobs.fetch"]),
        ("-subscribe:*", [JOBS], {}, ["call:@store.jobs.fetch"]),
        ("publish:a.>", [JOBS], {}, ["call:@store.jobs.append"]),
        ("*:a", [JOBS], {}, ["call:@store.jobs.fetch", "call:@store.jobs.append"]),
        ("call:@store.chat.follow", [CHAT, JOBS], {}, [READ_CHAT]),
        ("call:@store.*.history", [CHAT], {}, [READ_CHAT]),
        ("call:@store.chat", [CHAT], {}, [READ_CHAT]),
        ("*:@store.chat.>", [CHAT, JOBS], ADMIN, ["call:@store.chat-dead.fetch"]),
        ("call:@store.jobs.fetch", [JOBS], ADMIN, ["admin:stores"]),
        ("subscribe:a", [JOBS | {"local": True}], ADMIN, ["admin:stores"]),
        ("subscribe:a", [OUTBOX], {}, ["register:@store.central.append"]),
        ("subscribe:a", [{"name": f"s{number}"} for number in range(5)], {}, ["call:@store.*.fetch"]),
        ("subscribe:$SYS.client.>", [], {}, ["observe:$SYS.client.> observe:events"]),
        ("subscribe:a publish:a", [], ADMIN, []),
        ("subscribe:a publish:a", [CHAT | {"local": True}], {}, []),
        ("subscribe:a publish:a", [CHAT], {"allow": ["subscribe:*", "publish:*"]}, []),
        ("subscribe:a", [OUTBOX, {"name": "central"}], {"deny": ["call:*"]}, []),
        ("call:@store.jobs.fetch", [JOBS | {"engine": "nats"}], ADMIN, []),
        ("*:*", [CHAT, OUTBOX], ADMIN, []),
        ("call:@store.>", [CHAT], ADMIN, []),
        ("call:@store.chat.append call:door.open register:@store.> send:* raft:*", [CHAT], ADMIN, []),
    ],
)
def test_a_denial_names_what_stays_open_and_its_advice_leaves_nothing(scopes, stores, rule, advice):
    denied = tuple(scopes.split())
    assert advice_of(DenyRequest("partner", denied), stores, rule) == advice
    advised = tuple(" ".join(advice).split())
    assert warnings_of(DenyRequest("partner", denied + advised), stores, rule) == []


def test_a_target_in_jetstream_is_at_no_node():
    assert advice_of(DenyRequest("partner", ("subscribe:a",)), [OUTBOX], nats=NATS) == []


def test_a_withdrawn_scope_is_warned_of_but_no_new_right():
    rule = {"deny": ["subscribe:b", "raft:*"]}
    assert advice_of(AllowRequest("partner", ("subscribe:a",), remove=True), [CHAT], rule) == [READ_CHAT]
    assert advice_of(AllowRequest("partner", ("subscribe:b",)), [CHAT], rule) == []
    assert advice_of(DenyRequest("partner", ("subscribe:b",), remove=True), [CHAT], rule) == []


@pytest.mark.parametrize(("to", "advice"), [("shop-*", [READ_CHAT]), ("shop-1", [READ_CHAT]), ("shop-2", [])])
def test_each_rule_of_the_named_nodes_counts_and_no_other(to, advice):
    rules = ({"nodes": ["shop-1"]}, {"nodes": ["shop-*"], "deny": ["call:*"]}, {"nodes": ["*"]})
    assert advice_of(DenyRequest(to, ("subscribe:a",)), [CHAT], *rules) == advice
