"""The Python clients with tokens of users, stored and signed, on every transport: ids, refusals, limits, renewal."""

from __future__ import annotations

import asyncio
import secrets
import time
from contextlib import asynccontextmanager

import jwt
import pytest
import pytest_asyncio

import majula
from majula.api.sdk import renewal, session_core
from majula.errors import ConnectionLost, LimitReached, NoProvider, NotFound, PermissionDenied, Unauthorized
from tests.cluster.rigs.node_rig import NodeRig, free_ports
from tests.cluster.rigs.terminal import run_majula
from tests.releases import release_tree
from tests.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

WAYS = ("native", "websocket", "json", "http")
every_way = pytest.mark.parametrize("way", WAYS)
both_kinds = pytest.mark.parametrize("kind", ["stored", "signed"])

KEY = "5f0c1d7be2a94386b1c07d52e8f3a6490d7c2b8e"
SCOPES = ("subscribe:news.>", "publish:news.>", "call:shop.*", "register:page.*")
FOLLOW = "call:@store.chat.follow"


def sign(**claims):
    usual = {"iss": "shop", "aud": "majula", "sub": "ann", "exp": time.time() + 600, "jti": secrets.token_hex(8)}
    return jwt.encode(usual | claims, jwt.Key.load(KEY, "HS256"))


class Site:
    """A node that asks for tokens, and its owner's client."""

    def __init__(self, node, native_port, admin):
        self.node, self.native_port, self.admin = node, native_port, admin
        self.ids = {}

    def connect(self, way, token, connect=majula.connect):
        addresses = {"native": f"majula://127.0.0.1:{self.native_port}", "http": self.node.url()}
        address = addresses.get(way, f"ws://127.0.0.1:{self.node.ports[0]}")
        return connect(address, token=token, encoding="json" if way == "json" else "msgpack", timeout_s=TIMEOUT_S)

    async def token(self, kind, scopes=SCOPES, clients="shop.ann.*"):
        if kind == "signed":
            return sign(scope=scopes)
        made = await self.admin.create_token(scopes, clients=[clients], expires_in_s=600)
        self.ids[made.secret] = made.token.id
        return made.secret


class Service:
    """A token function that returns or raises `answer`."""

    def __init__(self, answer):
        self.answer, self._asked = answer, asyncio.Event()

    async def __call__(self):
        self._asked.set()
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

    async def give(self, answer):
        """Return when the client has dealt with this answer, and asks again."""
        self.answer = answer
        for _ in range(2):
            self._asked.clear()
            await asyncio.wait_for(self._asked.wait(), TIMEOUT_S)


@asynccontextmanager
async def running_site(folder, **options):
    (port,) = free_ports(1)
    entry = f'auth: token, native: {{tcp: "127.0.0.1:{port}"}}'
    async with NodeRig(folder, module="majula.runner", entry=entry, **options) as node:
        yield Site(node, port, await node.connect())


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    extra = f"token_issuers: [{{name: shop, algorithm: HS256, key: '{KEY}', scopes: {[*SCOPES, FOLLOW]}}}]"
    async with running_site(tmp_path_factory.mktemp("site"), extra=extra) as started:

        async def follow(topic: str):
            async with await started.admin.subscribe(topic) as subscription:
                yield "begun"
                async for message in subscription:
                    yield message.payload

        await started.admin.register("shop.follow", follow, sync=True)
        await started.admin.register("shop.size", lambda text: len(text), sync=True)
        await started.admin.create_store("chat", kind="log", timeout_s=TIMEOUT_S)
        yield started


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    for pause in ("renewal_pause_s", "retry_pause_s"):
        monkeypatch.setattr(renewal, pause, lambda *_: 0.01)


@pytest.fixture
def no_timer(impatient, monkeypatch):
    monkeypatch.setattr(renewal, "renewal_pause_s", lambda *_: 3_600)


@every_way
async def test_the_token_gives_the_client_id(site, way):
    for token in (await site.token("stored"), sign()):
        async with site.connect(way, token) as first, site.connect(way, token) as second:
            assert [majula.user_of(client.client_id, "shop") for client in (first, second)] == ["ann", "ann"]
    async with site.connect(way, await site.token("stored", clients=way)) as client:
        assert client.client_id == way


@every_way
async def test_an_invalid_claim_is_named(site, way):
    with pytest.raises(Unauthorized, match="another audience") as raised:
        await site.connect(way, sign(aud="other"))
    assert raised.value.detail["reason"] == "invalid_claims"


@every_way
async def test_a_burst_that_the_gateway_would_not_keep_waits_in_the_client(site, way):
    async with site.connect(way, sign()) as client:
        burst = [client.start_call("shop.size", {"text": "x" * 8_000}, timeout_s=TIMEOUT_S) for _ in range(1_500)]
        assert set(await asyncio.gather(*burst)) == {8_000}


@every_way
async def test_streams_beyond_the_limit_of_a_user_are_refused_and_all_else_goes_on(site, way):
    topic = f"news.many.{way}"
    async with site.connect(way, sign()) as client, asyncio.timeout(TIMEOUT_S):
        streams = [client.stream("shop.follow", {"topic": topic}) for _ in range(300)]
        firsts = await asyncio.gather(*map(anext, streams), return_exceptions=True)
        assert firsts[:127] == ["begun"] * 127
        assert {type(error) for error in firsts[127:]} == {LimitReached}
        assert await client.call("shop.size", {"text": "x"}) == 1
        await site.admin.publish(topic, "next")
        for stream in streams[:127]:
            assert await anext(stream) == "next"
            await stream.aclose()


async def test_a_command_takes_a_signed_token_and_names_an_invalid_claim(site):
    words = ("pub", "news.cli", "1", "--address", site.node.url(), "--token", "-", "--timeout", str(TIMEOUT_S))
    assert await run_majula(*words, given=sign()) == (0, "", "")
    _, _, error = await run_majula(*words, given=sign(aud="other"))
    assert "another audience" in error
    assert "token list" not in error


@every_way
@both_kinds
async def test_renewals_and_an_outage_lose_no_message_and_no_stream(site, way, kind, caplog):
    service, topic = Service(await site.token(kind)), f"news.{way}.{kind}"
    async with site.connect(way, service) as client:
        subscription, stream = await client.subscribe(topic), client.stream("shop.follow", {"topic": topic})
        assert await anext(stream) == "begun"
        sent = 0
        for answer in [await site.token(kind), OSError(), "<html>", await site.token(kind), await site.token(kind)]:
            renewing = asyncio.create_task(service.give(answer))
            while not renewing.done():
                await client.publish(topic, sent, ack=True)
                sent += 1
            await renewing
        for number in range(sent):
            assert (await subscription.receive(timeout_s=TIMEOUT_S)).payload == await anext(stream) == number
        await stream.aclose()
        assert (client.statistics().reconnects, caplog.text.count("token.not_renewed")) == (0, 1)


@every_way
@both_kinds
async def test_what_the_new_token_forbids_ends(site, way, kind):
    service, function = Service(await site.token(kind)), f"page.{way}-{kind}"
    async with site.connect(way, service) as client:
        kept = await client.subscribe("news.kept")
        ended = [await client.subscribe("news.other"), await client.subscribe("news.jobs.*", queue="page.workers")]
        await client.register(function, lambda: "here", sync=True)
        stream = client.stream("shop.follow", {"topic": "news.quiet"})
        await anext(stream)
        await service.give(await site.token(kind, ("subscribe:news.kept",)))
        for source in (*ended, stream):
            with pytest.raises(PermissionDenied):
                await asyncio.wait_for(anext(aiter(source)), TIMEOUT_S)
        with pytest.raises(NoProvider):
            await site.admin.call(function)
        await site.admin.publish("news.kept", 1)
        assert (await kept.receive(timeout_s=TIMEOUT_S)).payload == 1
        assert (client.statistics().reconnects, client.statistics().wishes) == (0, 1)
        await service.give(await site.token(kind))
        await client.register(function, lambda: "again", sync=True)
        assert await site.admin.call(function) == "again"


@every_way
async def test_a_session_with_a_stored_token_outlasts_a_logout_and_a_token_of_another_user(site, way, caplog):
    service = Service(await site.token("stored"))
    async with site.connect(way, service) as client:
        await service.give(sign(sub="bob"))
        await service.give(Unauthorized("logged out"))
        await client.publish("news.own", 1, ack=True)
        assert (client.statistics().reconnects, caplog.text.count("token.not_renewed")) == (0, 1)


both_endings = pytest.mark.parametrize(("error", "reason"), [(Unauthorized, "logged out"), (PermissionDenied, "another user")])


def answer_that_causes(error):
    return Unauthorized("logged out") if error is Unauthorized else sign(sub="bob")


@every_way
@both_endings
async def test_a_signed_client_closes_at_the_renewal_after_its_login_has_ended(site, way, error, reason):
    service = Service(sign())
    async with site.connect(way, service) as client, asyncio.timeout(TIMEOUT_S):
        subscription = await client.subscribe("news.own")
        stream = client.stream("shop.follow", {"topic": "news.quiet"})
        await anext(stream)
        service.answer = answer_that_causes(error)
        with pytest.raises(error, match=reason):
            await client.run_until_stopped()
        with pytest.raises(error):
            await subscription.receive()
        with pytest.raises(ConnectionLost, match=reason):
            await anext(stream)
        assert (client.state.code, client.statistics().reconnects) == (error.code, 0)
    assert not {"majula http close", "majula websocket close"} & {task.get_name() for task in asyncio.all_tasks()}


@every_way
@both_endings
async def test_a_signed_client_closes_at_such_a_reconnection_and_sends_nothing(site, way, error, reason, monkeypatch):
    monkeypatch.setattr(renewal, "renewal_pause_s", lambda *_: 3_600)
    monkeypatch.setattr(session_core, "RENEWAL_S", 3_600)
    tokens = [sign()]

    async def token():
        if tokens:
            return tokens.pop()
        client.publish_nowait("news.queued", "of ann")
        return await Service(answer_that_causes(error))()

    async with site.connect(way, token) as client, await site.admin.subscribe("news.queued") as subscription:
        await site.admin.disconnect(client.client_id)
        with pytest.raises(error, match=reason):
            await asyncio.wait_for(client.run_until_stopped(), TIMEOUT_S)
        await site.admin.publish("news.queued", "last")
        assert (await subscription.receive(timeout_s=TIMEOUT_S)).payload == "last"
        assert client.statistics().published_messages == 1


@both_endings
async def test_the_synchronous_client_follows_its_login_too(site, error, reason):
    def program():
        service = Service(sign())
        with site.connect("websocket", service, majula.sync.connect) as client:
            subscription = client.subscribe("news.a")
            service.answer = answer_that_causes(error)
            with pytest.raises(error, match=reason):
                subscription.receive(timeout_s=TIMEOUT_S)
            assert client.state.name == "closed"

    await asyncio.to_thread(program)


async def test_a_signed_token_that_the_gateway_finds_invalid_is_no_logout(site):
    service = Service(sign())
    async with site.connect("native", service) as client:
        await service.give(sign(aud="other"))
        await service.give(sign())
        await client.publish("news.own", 1, ack=True)


@every_way
async def test_revocation_follows_the_new_token(site, way):
    old, new = await site.token("stored"), await site.token("stored")
    service = Service(old)
    async with site.connect(way, service) as client:
        async with site.connect("native", old) as witness:
            await service.give(new)
            await site.admin.revoke_token(site.ids[old])
            await until(lambda: witness.state.name != "connected")
        await client.publish("news.still", 1, ack=True)
        assert client.statistics().reconnects == 0
        service.answer = OSError("the web service is down")
        await site.admin.revoke_token(site.ids[new])
        await until(lambda: client.state.name != "connected")
        await service.give(service.answer)
        service.answer = sign()
        await until(lambda: client.state.name == "connected")


@every_way
async def test_a_file_with_the_longest_token_is_renewed_too(site, way, tmp_path):
    def save(scope):
        padded = (sign(scope=scope, padding="x" * size) for size in range(2_950, 0, -1))
        (tmp_path / "token").write_text(next(token for token in padded if len(token) <= 4_096), "utf-16")

    save("subscribe:news.a")
    async with site.connect(way, f"file:{tmp_path}/token") as client:
        subscription = await client.subscribe("news.a")
        save("subscribe:news.b")
        with pytest.raises(PermissionDenied):
            await subscription.receive(timeout_s=TIMEOUT_S)
        await client.subscribe("news.b")
        assert client.statistics().reconnects == 0


async def test_the_synchronous_client_renews_too(site):
    def program():
        scope = "subscribe:news.a"
        with site.connect("native", lambda: sign(scope=scope), majula.sync.connect) as client:
            subscription = client.subscribe("news.a")
            scope = "subscribe:news.b"
            with pytest.raises(PermissionDenied):
                subscription.receive(timeout_s=TIMEOUT_S)
            assert client.statistics().reconnects == 0

    await asyncio.to_thread(program)


@every_way
@both_kinds
async def test_a_user_joins_and_leaves_a_room_at_once(site, way, kind, no_timer):
    first, second = (f"news.room.{way}.{kind}.{number}" for number in (1, 2))
    service = Service(await site.token(kind, (FOLLOW, f"subscribe:{first}")))
    async with site.connect(way, service) as client, asyncio.timeout(TIMEOUT_S):
        chat = client.store("chat")
        left = await chat.follow(first)
        with pytest.raises(PermissionDenied):
            await chat.follow(second)
        service.answer = await site.token(kind, (FOLLOW, f"subscribe:{first}", f"subscribe:{second}"))
        await client.renew()
        joined = await chat.follow(second)
        service.answer = await site.token(kind, (FOLLOW, f"subscribe:{second}"))
        await client.renew()
        for room in (first, second):
            await site.admin.store("chat").append(room, "hello")
        with pytest.raises(PermissionDenied, match=f"subscribe:{first}"):
            await left.receive()
        assert (await joined.receive()).payload == "hello"
        assert client.statistics().reconnects == 0


@pytest.mark.parametrize("claim", [[], ""])
async def test_an_empty_claim_allows_nothing_and_no_claim_the_whole_entry(site, claim, no_timer):
    service = Service(sign(scope=claim))
    async with site.connect("websocket", service) as client:
        with pytest.raises(PermissionDenied):
            await client.subscribe("news.a")
        service.answer = sign(scope=None)
        with pytest.raises(Unauthorized, match="invalid `scope`"):
            await client.renew()
        service.answer = sign()
        await client.renew()
        await client.subscribe("news.>")


@pytest.mark.parametrize("way", ["native", "http"])
async def test_more_renewals_than_a_gateway_takes_at_once_all_succeed(site, way, no_timer):
    service = Service(sign())
    async with site.connect(way, service) as client:
        for number in range(19):
            service.answer = sign(scope=f"publish:news.{number}")
            await client.renew(timeout_s=TIMEOUT_S)
            await client.publish(f"news.{number}", 1, ack=True)


@both_endings
async def test_renew_raises_the_end_of_the_login(site, error, reason, no_timer):
    service = Service(sign())
    async with site.connect("websocket", service) as client:
        service.answer = answer_that_causes(error)
        with pytest.raises(error, match=reason):
            await client.renew()
        assert client.state.name == "closed"


async def test_the_synchronous_client_reads_its_file_at_renew(site, tmp_path, no_timer):
    def program():
        (tmp_path / "token").write_text(sign(scope="subscribe:news.a"))
        with site.connect("native", f"file:{tmp_path}/token", majula.sync.connect) as client:
            (tmp_path / "token").write_text(sign(scope="subscribe:news.b"))
            client.renew()
            client.subscribe("news.b")

    await asyncio.to_thread(program)


async def test_at_a_gateway_of_the_last_release_the_client_reconnects_without_complaint(tmp_path, caplog):
    async with running_site(tmp_path, prefix=("env", "-C", "/", f"PYTHONPATH={release_tree('0.3.0')}")) as site:
        old = await site.token("stored", clients="*")
        service = Service(old)
        clients = [await site.connect(way, service) for way in WAYS]
        try:
            await asyncio.gather(*(client.flush() for client in clients))
            service.answer = await site.token("stored", clients="*")
            for client in clients:
                with pytest.raises(NotFound, match="too old"):
                    await client.renew()
            await site.admin.revoke_token(site.ids[old])
            await until(lambda: all(client.statistics().reconnects and client.state.name == "connected" for client in clients))
        finally:
            await asyncio.gather(*(client.close() for client in clients))
    assert "token." not in caplog.text
