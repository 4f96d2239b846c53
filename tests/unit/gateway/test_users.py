"""Sessions with signed tokens, the ids that a token gives, and the renewal of a token."""

import msgspec
import pytest
from msgspec.structs import replace

from majula.auth import TokenEntry, digest_of
from majula.errors import LimitReached, Overloaded, Unauthorized
from majula.gateway.accounts import Identity
from majula.gateway.operations import EndedFunction, EndedSubscription, SessionRenewAnswer
from majula.wire.frames import encode_frame, encode_run
from majula.wire.headers import MSGPACK, Call, Cancel, Publish, Register, Request, Subscribe
from tests.signing import SHOP, WALL, signed
from tests.unit.gateway.shop import Shop, ask_renewal, renew


@pytest.mark.parametrize(
    ("patterns", "client_id"),
    [
        (("ann.*",), "ann.R"),
        (("ann.>",), "ann.R"),
        (("*.ann",), "R.ann"),
        (("ann", "ann.*"), "ann.R"),
        (("ann",), "ann"),
        (("ann.*", "*"), "client-R"),
        (("ann", "bob"), "client-R"),
    ],
)
def test_pattern_of_the_token_gives_the_client_id(patterns, client_id):
    assert Identity(token=TokenEntry("tok-1", (), patterns)).new_client_id("client", "R") == client_id


@pytest.mark.parametrize(
    "change",
    [
        {"name": "blog"},
        {"key": "k" * 32},
        {"audience": "other"},
        {"scopes": SHOP.scopes[1:]},
        {"scopes": (*SHOP.scopes, "-call:cart.pay")},
        {"max_lifetime_s": 60},
        {"connections": 1},
        {"pending_calls": 8},
        {"messages_per_s": 10},
        {"bytes_per_s": 10},
    ],
)
def test_narrowed_entry_ends_its_sessions_and_no_others(change):
    shop = Shop()
    tab, other = shop.tab(signed()), shop.tab(shop.stored("tok-1", "call:*"), "other")
    shop.list(replace(SHOP, **change))
    assert (tab.session.ended_by.code, other.session.is_open) == ("unauthorized", True)


def test_wider_entry_and_a_second_key_end_no_session():
    shop, newer = Shop(), replace(SHOP, key="n" * 32)
    renewed, idle = shop.tab(signed()), shop.tab(signed(), "shop.ann.2")
    shop.list(newer, replace(SHOP, scopes=("subscribe:user.>", "publish:*", "call:cart.>"), connections=99))
    assert idle.session.is_open
    renew(renewed, signed(key=newer.key))
    shop.list(newer)
    assert (renewed.session.is_open, idle.session.is_open) == (True, False)


def test_token_that_ends_between_the_upgrade_and_hello_opens_no_session():
    shop = Shop()
    stored = shop.stored("tok-1", "call:*")
    shown = [shop.identify(signed()), shop.identify(stored)]
    shop.list()
    shop.switch.accounts.update({}, [digest_of(stored)])
    for identity in shown:
        with pytest.raises(Unauthorized):
            shop.client("shop.ann.1", identity=identity)


def test_session_ends_a_minute_after_its_own_token_unless_it_is_renewed(monkeypatch):
    shop = Shop()
    renewed, idle = shop.tab(signed()), shop.tab(signed(), "shop.ann.2")
    assert renew(renewed, "").expires_in_s == 600
    assert renew(renewed, signed(exp=WALL + 900)).expires_in_s == 900
    for seconds, expected in ((659, [True, True]), (660, [True, False]), (960, [False, False])):
        monkeypatch.setattr("tests.unit.gateway.world.WALL", WALL + seconds)
        shop.switch.tokens.end_signed_sessions(shop.now)
        assert [renewed.session.is_open, idle.session.is_open] == expected


def test_connections_count_for_each_user_whatever_the_token():
    shop = Shop(replace(SHOP, connections=2))
    tabs = [shop.tab(signed(jti=name), f"shop.ann.{name}") for name in "12"]
    assert renew(tabs[0], signed(jti="3")).expires_in_s == 600
    with pytest.raises(LimitReached, match="2 connections"):
        shop.tab(signed(), "shop.ann.3")
    assert renew(shop.tab(shop.stored("tok-1", "call:*"), "shop.ann.4"), signed()) == "limit_reached"
    assert shop.tab(signed("bob"), "shop.bob.1").session.is_open
    shop.switch.end(tabs[0].session, shop.now)
    assert shop.tab(signed(), "shop.ann.3").session.is_open


@pytest.mark.parametrize("make", [lambda: Shop(replace(SHOP, messages_per_s=10)), lambda: Shop(messages_per_s=10)])
def test_tabs_of_a_user_share_a_rate(make):
    shop = make()
    tabs = [shop.tab(signed(user, jti=str(at)), f"shop.{user}.{at}") for at, user in enumerate(["ann", "ann", "bob"])]
    for tab in tabs:
        tab.publish("room.a", *[b"m"] * 8)
    assert [tab.session.ready_at > shop.now for tab in tabs] == [False, True, False]


def test_renewal_does_not_fill_the_buckets_of_a_client():
    shop = Shop(messages_per_s=10)
    client = shop.tab(shop.stored("tok-1", "publish:*"))
    client.publish("a", *[b"m"] * 8)
    renew(client, shop.stored("tok-2", "publish:*"))
    client.publish("a", *[b"m"] * 8)
    assert client.session.ready_at > shop.now


def test_renewal_ends_the_subscriptions_and_functions_that_the_new_token_forbids():
    shop = Shop()
    client, other = shop.tab(shop.stored("tok-1", "*:*")), shop.client()
    for header in (Subscribe(0, "kept"), Subscribe(0, "lost.*", True, "q"), Register(0, "kept"), Register(0, "lost")):
        client.send(header)
    assert renew(client, shop.stored("tok-2", "*:kept")) == SessionRenewAnswer(
        None, (EndedSubscription("lost.*", True, "q", "subscribe:lost.*"),), (EndedFunction("lost", "register:lost"),)
    )
    for topic in ("lost.a", "kept"):
        other.publish(topic, topic.encode())
    assert client.messages() == [b"kept"]
    other.send(Call(1, "lost"))
    assert other.headers()[0].fault.code == "no_provider"


def test_renewal_ends_forbidden_calls_and_forgets_the_headers_that_were_allowed():
    shop = Shop()
    tab, service = shop.tab(signed()), shop.client()
    for header in (Subscribe(0, "room.a"), Register(0, "cart.add"), Register(0, "cart.pay")):
        service.send(header)
    tab.send(Call(1, "cart.add"))
    tab.send(Call(2, "cart.pay"))
    tab.publish("room.a", b"m")
    _, paying, _ = service.headers()
    (ended, _), _ = ask_renewal(tab, signed(scope="call:cart.add"))
    assert (ended.call, ended.fault.code) == (2, "permission_denied")
    tab.send(Call(3, "cart.pay"))
    tab.publish("room.a", b"m")
    assert service.headers() == [Cancel(paying.call)]


def test_renewal_ends_a_forbidden_read_that_waits():
    shop = Shop()
    client = shop.tab(shop.stored("tok-1", "*:*"))
    client.send(Request(1, "tokens.list", MSGPACK))
    client.send(Request(2, "audit.list", MSGPACK))
    client.send(Request(3, "raft.get", MSGPACK), msgspec.msgpack.encode({"group": "g", "key": "k"}))
    *refusals, _ = ask_renewal(client, shop.stored("tok-2", "admin:audit"))
    assert [(error.request, error.detail["scope"]) for error, _ in refusals] == [(1, "admin:tokens"), (3, "raft:g")]


def test_refused_renewal_leaves_the_session_as_it_was():
    tab = Shop().tab(signed())
    before = tab.session.identity
    assert renew(tab, signed("bob")) == "permission_denied"
    assert renew(tab, signed(exp=WALL - 1)) == "unauthorized"
    assert renew(tab, signed(), node="other") == "invalid_request"
    assert tab.session.is_open and tab.session.identity is before


def test_session_cannot_renew_without_a_pause():
    shop = Shop()
    tab = shop.tab(signed())
    assert [renew(tab, signed()) for _ in range(17)][-2:] == [SessionRenewAnswer(600), "overloaded"]
    shop.advance(1)
    assert renew(tab, signed()) == SessionRenewAnswer(600)


def test_only_the_owner_learns_why_a_false_token_is_refused():
    shop = Shop()
    with pytest.raises(Unauthorized, match="a valid token is needed"):
        shop.identify(signed(key="k" * 32))
    ((_, _, reason),) = shop.switch.accounts.take_news(shop.now)
    assert "key and algorithm of the issuer shop" in reason


def test_false_tokens_count_as_guesses_and_an_expired_one_still_gets_its_cause():
    shop = Shop()
    for error in [Unauthorized] * 10 + [LimitReached]:
        with pytest.raises(error):
            shop.identify(signed(key="k" * 32))
    with pytest.raises(Unauthorized, match="expired"):
        shop.identify(signed(exp=WALL - 1))


def test_second_renewal_is_refused_while_the_first_is_under_way():
    shop = Shop()
    shop.switch.renewals.begin = lambda *_: None
    tab = shop.tab(signed())
    assert ask_renewal(tab, signed()) == []
    assert renew(tab, signed()) == "overloaded"


def test_token_that_is_revoked_during_its_renewal_is_refused():
    shop, begun = Shop(), []
    shop.switch.renewals.begin = lambda *renewal: begun.append(renewal)
    token = shop.stored("tok-1", "*:*")
    ask_renewal(shop.tab(signed()), token)
    shop.switch.accounts.update({}, [digest_of(token)])
    with pytest.raises(Unauthorized):
        shop.switch.renewals.finish(*begun[0])


def test_session_that_has_needed_no_token_ignores_a_new_one():
    assert renew(Shop().client("shop.ann.1"), signed()) == SessionRenewAnswer(None)


def test_session_without_an_id_of_its_own_cannot_renew():
    shop = Shop()
    assert renew(shop.client("shop.ann.1", identity=shop.identify(signed()), is_claimed=False), signed()) == "invalid_request"


def test_rate_of_the_new_token_applies():
    shop = Shop(replace(SHOP, messages_per_s=10))
    client = shop.tab(shop.stored("tok-1", "publish:*"))
    renew(client, signed())
    client.publish("room.a", *[b"m"] * 16)
    assert client.session.ready_at > shop.now


def test_connection_counts_for_the_user_of_its_present_token():
    shop = Shop(replace(SHOP, connections=1))
    stored = shop.stored("tok-1", "call:*")
    client = shop.tab(stored)
    renew(client, signed())
    with pytest.raises(LimitReached):
        shop.tab(signed(), "shop.ann.2")
    renew(client, stored)
    assert shop.tab(signed(), "shop.ann.2").session.is_open


def test_publication_behind_a_finished_renewal_in_the_same_read_has_the_new_rights():
    shop = Shop()
    tab, reader = shop.tab(signed()), shop.client()
    reader.send(Subscribe(0, "room.a"))
    tab.publish("room.a", b"before")
    renewal = encode_frame(Request(9, "sessions.renew", MSGPACK), msgspec.msgpack.encode({"token": signed(scope="call:*")}))
    tab.send_bytes(renewal + encode_frame(Publish("room.a", 0, 0, 0), encode_run([b"after"])))
    assert reader.messages() == [b"before"]


def test_narrower_entry_before_the_former_one_ends_its_sessions():
    shop = Shop()
    tab = shop.tab(signed())
    shop.list(replace(SHOP, scopes=SHOP.scopes[:1]), SHOP)
    assert not tab.session.is_open


def test_user_joins_only_queue_groups_that_it_may_register():
    tab = Shop(replace(SHOP, scopes=("subscribe:room", "register:tabs.{sub}"))).tab(signed())
    for queue in ("archive", "tabs.ann"):
        tab.send(Subscribe(0, "room", queue=queue))
    assert [error.detail["scope"] for error in tab.headers()] == ["register:archive"]
    assert [ended.queue for ended in renew(tab, signed(scope="subscribe:room")).ended_subscriptions] == ["tabs.ann"]


def test_user_cannot_outrun_the_rate_by_reconnecting():
    shop = Shop(replace(SHOP, messages_per_s=10))
    shop.tab(signed()).publish("room.a", *[b"m"] * 100)
    with pytest.raises(Overloaded, match="must wait 9 s"):
        shop.tab(signed(), "shop.ann.2")
    shop.advance(8)
    assert shop.tab(signed(), "shop.ann.2").session.is_open


def test_stored_token_hands_no_queue_group_to_a_user_with_equal_scopes():
    shop = Shop(replace(SHOP, scopes=("subscribe:room",)))
    tab = shop.tab(shop.stored("tok-1", "subscribe:room"))
    tab.send(Subscribe(0, "room", queue="archive"))
    assert [ended.queue for ended in renew(tab, signed()).ended_subscriptions] == ["archive"]
