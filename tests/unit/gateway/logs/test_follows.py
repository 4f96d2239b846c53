"""The requests of followers, and their rights."""

import msgspec
import pytest

from majula.api.packages.followed import followed_package
from majula.gateway.turn_budget import MAX_PROMPT_STEPS
from majula.store.operations import MAX_FOLLOWS
from majula.wire.headers import JSON, MSGPACK, RAW, Request

FOLLOW = "call:@store.chat.follow"
OPERATIONS = pytest.mark.parametrize("operation", ["stores.follow", "stores.history"])


@OPERATIONS
@pytest.mark.parametrize(
    ("topic", "scopes", "missing"),
    [
        ("room.7", (FOLLOW, "subscribe:room.7"), ""),
        ("room.*", ("call:@store.*.follow", "subscribe:room.>"), ""),
        ("room.7", ("call:*", "subscribe:*"), ""),
        ("room.8", (FOLLOW, "subscribe:room.7"), "subscribe:room.8"),
        ("room.>", (FOLLOW, "subscribe:room.*"), "subscribe:room.>"),
        ("room.*", (FOLLOW, "subscribe:*", "-subscribe:room.8"), "-subscribe:room.8"),
        ("$SYS.>", (FOLLOW, "subscribe:*"), "observe:events"),
        ("room.7", ("call:@store.chat.fetch", "subscribe:*"), FOLLOW),
        ("room.7", ("call:*.*.follow", "subscribe:*"), FOLLOW),
        ("room.7", ("*:*", FOLLOW, "-call:@store.*.fetch"), "-call:@store.*.fetch"),
    ],
)
def test_a_reader_needs_follow_and_the_whole_pattern(chat, operation, topic, scopes, missing):
    tab = chat.follow(topic, scopes=scopes, operation=operation)
    if missing:
        assert (tab.news(), tab.error.detail["scope"], chat.scans) == (["permission_denied"], missing, [])
    else:
        assert tab.news() == [] and tab.cursor


@pytest.mark.parametrize(
    "scopes",
    [
        (FOLLOW, "subscribe:b"),
        ("call:@store.chat.fetch", "subscribe:*"),
        ("*:*", FOLLOW, "-call:@store.chat.fetch"),
    ],
)
def test_a_renewal_ends_the_follows_and_open_requests_that_it_forbids(chat, scopes):
    tab = chat.follow(scopes=(FOLLOW, "subscribe:*"))
    for name, rights, news in (("wide", (FOLLOW, "subscribe:a"), [1]), ("narrow", scopes, ["permission_denied"] * 2)):
        tab.ask("stores.history", topic="a")
        tab.client.send(Request(9, "sessions.renew"), msgspec.msgpack.encode({"token": chat.stored(name, *rights)}))
        chat.post("a")
        assert tab.news() == news


def test_a_revoked_token_stops_its_followers_before_their_sessions_are_closed(chat):
    tab = chat.follow(scopes=(FOLLOW, "subscribe:*"))
    chat.switch.budget.prompt_steps = MAX_PROMPT_STEPS
    chat.switch.tokens.end_sessions([tab.client.session.who], chat.now)
    assert tab.client.session.is_open and chat.switch.statistics()["log_readers"] == 0


@OPERATIONS
def test_a_gateway_reads_only_for_its_own_clients(chat, operation):
    tab = chat.follow(operation=operation, node="n2")
    assert tab.news() == ["invalid_request"]
    tab.client.session.node = "n2"
    tab.ask(operation, topic="a")
    assert tab.news() == ["invalid_request"]


@pytest.mark.parametrize(
    "fields", [{"topic": "a b"}, {"topic": "a."}, {"topic": "a*"}, {"after": "7"}, {"aftr": ""}, {"last": -1}]
)
def test_a_mistake_is_refused_and_does_not_reach_the_store(chat, fields):
    assert (chat.follow(**fields).news(), chat.scans) == (["invalid_request"], [])


def test_a_follow_replaces_that_of_its_slot_and_their_number_is_limited(chat):
    tab = chat.ask()
    for slot in range(MAX_FOLLOWS):
        tab.ask("stores.follow", topic="a", slot=slot)
    chat.serve()
    tab.ask("stores.follow", topic="b")
    tab.ask("stores.follow", topic="a", slot=1)
    chat.serve()
    chat.post("a")
    assert tab.news() == ["cancelled", "limit_reached", *[1] * MAX_FOLLOWS]


def test_a_payload_without_a_form_in_json_hides_no_other(chat):
    tab = chat.follow()
    tab.news()
    payloads = [
        (MSGPACK, b"\xc0"),
        (JSON, b'{"a":1}'),
        (RAW, b"1"),
        (JSON, b'1},{"topic":"b"'),
        (JSON, b""),
        (MSGPACK, b"\x91" * 5_000),
    ]
    for encoding, data in payloads:
        chat.log.post("a", encoding=encoding, data=data)
    chat.serve()
    messages = msgspec.json.decode(followed_package(*tab.client.only(), is_exact=False))["args"]["messages"]
    assert [one["payload"] for one in messages[:2]] == [None, {"a": 1}]
    assert [(one.get("encoding", RAW), msgspec.convert(one["data"], bytes)) for one in messages[2:]] == payloads[2:]


def test_a_history_in_json_has_values_as_payloads(chat):
    chat.log.post("a", encoding=MSGPACK, data=msgspec.msgpack.encode({"text": "hello"}))
    client = chat.client("plain")
    client.send(Request(1, "stores.history", JSON), b'{"name": "chat", "topic": "a"}')
    chat.serve()
    _, body = client.only()
    assert [one["payload"] for one in msgspec.json.decode(body)["messages"]] == [{"text": "hello"}]
