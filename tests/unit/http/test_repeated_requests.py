"""A gateway recognizes the heads and tokens that it has checked. A request ends as if it were the first one."""

import asyncio
import re
from contextlib import closing

import msgspec
import pytest
from msgspec.structs import replace

from majula.api.http.responses import SAFETY_HEADERS
from majula.auth import TokenEntry, digest_of, make_token
from majula.auth.book import LEEWAY_S, encode_entry
from majula.gateway.accounts import Accounts
from majula.proxy.operations import MappedPath
from tests.local_gateway import serve_http, status_of
from tests.waiting import TIMEOUT_S

TOKEN = make_token(bytes(32)).reveal()
ENTRY = TokenEntry("tok-1", ("publish:a",), ("*",), expires_at=1_000.0)


def post(*headers, token=TOKEN, path="/majula/v1/topics/a/messages", body=b'{"message":1}'):
    lines = [f"POST {path} HTTP/1.1", "Host: shop.test", f"Authorization: Bearer {token}", f"Content-Length: {len(body)}"]
    return "\r\n".join([*lines, *headers, "", ""]).encode() + body


class KeptConnection:
    def __init__(self, served, reader, writer):
        self.served, self.reader, self.writer = served, reader, writer
        self.wall = 0.0
        self.accounts = served.gateway.switch.accounts = Accounts(is_open=False, wall_clock=lambda: self.wall)
        self.store(ENTRY)

    def store(self, entry):
        self.accounts.update({digest_of(TOKEN): encode_entry(entry)}, ())

    def configure(self, **changes):
        gateway = self.served.gateway
        gateway.settings = replace(gateway.settings, **changes)
        self.served.transport.apply_settings(gateway.settings)

    async def status(self, sent):
        self.writer.write(sent)
        async with asyncio.timeout(TIMEOUT_S):
            self.head = await self.reader.readuntil(b"\r\n\r\n")
            await self.reader.readexactly(int(re.search(rb"Content-Length: (\d+)", self.head)[1]))
        return status_of(self.head)


@pytest.fixture
async def stranger(monkeypatch):
    monkeypatch.setattr("majula.api.http.transport.SWEEP_S", 3_600.0)  # a sweep forgets the heads
    async with serve_http(hosts=("shop.test",), auth="token") as served:
        reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
        with closing(writer):
            yield KeptConnection(served, reader, writer)


@pytest.fixture
async def kept(stranger):
    assert [await stranger.status(post()) for _ in range(3)] == [200, 200, 200]
    assert len(stranger.served.transport.known_heads) == 1
    return stranger


async def test_each_request_is_counted_and_has_the_safety_headers(kept):
    assert kept.served.transport.statistics()["http_requests"] == 3
    assert all(kept.head.count(f"{name}: {value}\r\n".encode()) == 1 for name, value in SAFETY_HEADERS.items())


async def test_revoked_token_is_refused(kept):
    kept.accounts.update({}, [digest_of(TOKEN)])
    assert await kept.status(post(path="/nowhere")) == 401  # here the switch does not check it a second time


async def test_expired_token_is_refused(kept):
    kept.wall = ENTRY.expires_at + LEEWAY_S
    assert await kept.status(post(path="/nowhere")) == 401


async def test_changed_scopes_apply(kept):
    kept.store(replace(ENTRY, scopes=("publish:b",)))
    assert await kept.status(post()) == 403


@pytest.mark.parametrize("token", ["", make_token(b"x" * 32).reveal(), "ü"])
async def test_another_token_gains_nothing_from_the_last_one(kept, token):
    assert [await kept.status(post(token=token)) for _ in range(2)] == [401, 401]


async def test_changed_hosts_apply(kept):
    kept.configure(hosts=())
    assert await kept.status(post()) == 421


async def test_new_mapping_takes_a_known_head(kept):
    kept.configure(auth="none")
    sent = post(path="/shop/../x")
    assert await kept.status(sent) == 404
    entry = MappedPath(path="/shop", url="http://127.0.0.1", to="n1")
    kept.served.gateway.mapped_paths.apply({"shop": msgspec.msgpack.encode((entry, ("127.0.0.1", kept.served.port)))}, ())
    assert await kept.status(sent) == 400  # a mapped path may not have `..`


async def test_request_behind_a_known_one_is_checked(kept):
    kept.writer.write(post() + post("Origin: http://other.test", "Connection: close"))
    async with asyncio.timeout(TIMEOUT_S):
        await kept.reader.read()
    assert kept.served.transport.statistics()["http_refused"] == 1


async def test_known_request_within_a_head_is_malformed(kept):
    assert await kept.status(post() + b"GET / HTTP/1.1\r\n") == 200
    assert await kept.status(post()) == 400


async def test_known_request_within_a_body_is_that_body(kept):
    assert await kept.status(post() + post(body=post()).removesuffix(post())) == 200
    assert await kept.status(post()) == 400
    assert kept.served.transport.statistics()["http_requests"] == 5


async def test_body_arrives_beside_an_offer_of_http2(kept):
    sent = post("Connection: Upgrade", "Upgrade: h2c", body=b'{"unknown":1}')
    assert [await kept.status(one) for one in (sent, sent, post())] == [400, 400, 200]


async def test_heads_of_strangers_are_not_kept(stranger):
    assert await stranger.status(post(token="")) == 401
    assert not stranger.served.transport.known_heads


async def test_known_heads_are_bounded_in_size_and_number(kept, monkeypatch):
    monkeypatch.setattr("majula.api.http.connection._KNOWN_HEADS", 2)
    for value, known in (("x" * 1_024, 1), ("1", 2), ("2", 2)):
        assert await kept.status(post(f"X-Note: {value}")) == 200
        assert len(kept.served.transport.known_heads) == known


@pytest.mark.parametrize(("kind", "status"), [("Application/JSON ; charset=utf-8", 200), ("a+json", 415), (";", 415)])
async def test_content_type_is_read_for_each_request(kept, kind, status):
    assert await kept.status(post(f"Content-Type: {kind}")) == status


async def test_sweep_forgets_the_heads_with_their_tokens(kept):
    transport = kept.served.transport
    transport._sweep_timer.cancel()
    transport._sweep()
    assert not transport.known_heads
