"""One turn of the loop does a bounded part of the work for many sessions, and later turns do the rest."""

import msgspec
import pytest

from majula.gateway import turn_budget
from majula.gateway.private import sending
from majula.gateway.turn_budget import SLICE_S, TurnBudget
from majula.wire.headers import MSGPACK, Ping, Pong, Publish, Request, Subscribe
from tests.signing import signed
from tests.unit.gateway.clients import message, provider, read, subscriber
from tests.unit.gateway.shop import Shop
from tests.unit.gateway.world import WALL, Node

SLICE = 3
PROMPT = 2


@pytest.fixture(autouse=True)
def short_slices(monkeypatch):
    monkeypatch.setattr(turn_budget, "MAX_SLICE_STEPS", SLICE)
    monkeypatch.setattr(turn_budget, "MAX_PROMPT_STEPS", PROMPT)


def pages_with_a_personal_message(node):
    pages = [subscriber(node, f"user.{number}") for number in range(20)]
    read(pages[0], *(Publish(f"user.{number}") for number in range(20)), body=message(b"1"))
    return pages


def count_ended(clients):
    return sum(not client.session.is_open for client in clients)


def test_new_frames_are_written_before_the_backlog():
    node = Node()
    newcomer = node.client()
    pages = pages_with_a_personal_message(node)
    node.turn()
    read(newcomer, Ping(1))
    node.turn()
    assert newcomer.headers() == [Pong(1)]
    assert sum(bool(page.raw) for page in pages) == 3 * SLICE
    assert not node.switches[0].is_idle()
    node.settle()
    assert [page.messages() for page in pages] == [[b"1"]] * 20


def test_a_session_that_ends_in_the_backlog_is_not_written():
    node = Node()
    last = pages_with_a_personal_message(node)[-1]
    node.turn()
    last.leave()
    assert last.raw == []


@pytest.mark.parametrize("is_measured", [True, False])
def test_a_slice_ends_with_its_time(is_measured):
    node = Node()
    sessions = [node.client().session for _ in range(10)]
    elapsed_s = 0.0
    budget = TurnBudget(node.switches[0].egress.fanout, lambda: elapsed_s)
    for _ in budget.sessions_to_write(sessions, node.now):
        if is_measured:
            elapsed_s += 0.6 * SLICE_S
        else:
            budget.charge(0.6 * SLICE_S)
    assert list(budget.backlog) == sessions[4:]  # Two slices have written two each.


def test_only_a_client_that_publishes_much_waits_for_the_backlog():
    node = Node()
    client = node.client()
    read(client, Publish("t"), body=message(bytes(20_000)))
    pages = pages_with_a_personal_message(node)
    node.turn()
    read(client, Publish("t"), body=message(b"little"))
    read(client, Ping(1), body=bytes(20_000))
    assert client.session.take_backpressure() is None

    read(client, Publish("t"), body=message(bytes(20_000)))
    written = []
    client.session.take_backpressure()(lambda: written.append(sum(bool(page.raw) for page in pages)))
    node.settle()
    assert written == [20]


def test_sessions_that_are_lost_together_end_in_slices():
    node = Node()
    for _ in range(2):
        pages = [node.client() for _ in range(20)]
        for page in pages:
            page.switch.connection_lost(page.session, node.now)
        assert count_ended(pages) == PROMPT
        node.turn()
        assert count_ended(pages) == PROMPT + SLICE
        node.settle()
        assert count_ended(pages) == 20


@pytest.mark.parametrize("cause", ["revoked", "expired", "issuer removed"])
def test_sessions_whose_tokens_end_together_are_closed_in_slices(cause, monkeypatch):
    shop = Shop()
    token = shop.stored("old", "subscribe:*") if cause == "revoked" else signed()
    *pages, renewing = [shop.tab(token, f"shop.ann.{number}" if cause != "revoked" else f"c{number}") for number in range(12)]
    if cause == "revoked":
        shop.switch.tokens.end_sessions(["old"], shop.now)
    elif cause == "expired":
        monkeypatch.setattr("tests.unit.gateway.world.WALL", WALL + 1_000)
        shop.switch.tokens.end_signed_sessions(shop.now)
    else:
        shop.list()
    shop.switch.replace_identity(renewing.session, shop.identify(shop.stored("new", "subscribe:*")))
    shop.turn()
    assert count_ended(pages) == PROMPT + SLICE
    assert 0 < sum(page.was_ended for page in pages) <= SLICE
    shop.settle()
    assert {page.end_error.code for page in pages} == {"unauthorized"}
    assert renewing.session.is_open == (cause != "revoked")


def test_all_private_broadcasts_share_one_budget(monkeypatch):
    monkeypatch.setattr(sending, "_MAX_BROADCAST_MESSAGES", 5)
    node = Node()
    sender, *pages = [node.client() for _ in range(13)]
    read(sender, *[Request(0, "messages.broadcast", MSGPACK)] * 3, body=msgspec.msgpack.encode({"message": 1}))
    assert sum(len(page.session.outbox) for page in pages) == 5
    node.settle()
    assert {len(page.frames()) for page in pages} == {3}


def test_connections_that_are_left_to_close_ask_for_another_turn():
    node = Node()
    (switch,) = node.switches
    pages = [node.client() for _ in range(4 * SLICE)]
    for page in pages:
        switch.leave(page.session, node.now)
    while switch.has_waiting():
        node.turn()
    assert all(page.was_ended for page in pages)


def test_a_private_message_does_not_overtake_the_broadcast_of_its_sender(monkeypatch):
    monkeypatch.setattr(sending, "_MAX_BROADCAST_MESSAGES", 1)
    node = Node()
    sender, *_, last = [node.client(f"c{number}") for number in range(5)]
    read(sender, Request(0, "messages.broadcast", MSGPACK), body=msgspec.msgpack.encode({"message": 1}))
    read(sender, Request(0, "messages.send", MSGPACK), body=msgspec.msgpack.encode({"client": "c4", "message": 2}))
    node.settle()
    assert b"".join(body for _, body in last.frames()) == message(b"\x01", b"\x02")


def test_providers_and_members_of_groups_end_at_once_among_many():
    node = Node()
    clients = [*(subscriber(node, "t") for _ in range(PROMPT + 1)), provider(node), subscriber(node, "t", queue="workers")]
    for client in clients:
        client.switch.connection_lost(client.session, node.now)
    assert [client.session.is_open for client in clients[PROMPT:]] == [True, False, False]


def test_a_revoked_session_neither_publishes_nor_hears_the_crowd_while_it_waits_for_its_end():
    shop = Shop()
    token = shop.stored("old", "subscribe:*", "publish:*")
    pages = [shop.tab(token, f"c{number}") for number in range(12)]
    for page in pages:
        page.send(Subscribe(0, "secret"))
        page.publish("orders", b"1")
    other = subscriber(shop, "orders")
    shop.switch.tokens.end_sessions(["old"], shop.now)
    read(other, Publish("secret"), body=message(b"1"))
    pages[-1].publish("orders", b"2")
    assert not any(isinstance(header, Publish) for client in (*pages, other) for header in client.headers())
