"""The Python client at a node that asks for tokens and speaks TLS, by every transport."""

from __future__ import annotations

import asyncio
import hashlib
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
import trustme

import majula
from majula.errors import PermissionDenied, Unauthorized
from tests.cluster.rigs.node_clients import GUARD_S
from tests.cluster.rigs.node_rig import NodeRig, free_ports

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

WAYS = ("native", "websocket", "json", "http")


class Guarded:
    """A node with `auth: token` and `tls`, and what its clients need."""

    def __init__(self, folder: Path) -> None:
        authority = trustme.CA()
        issued = authority.issue_cert("127.0.0.1")
        folder.mkdir()
        self.ca_file = str(folder / "ca.pem")
        authority.cert_pem.write_to_path(self.ca_file)
        issued.private_key_pem.write_to_path(str(folder / "key.pem"))
        (folder / "key.pem").chmod(0o600)
        (folder / "cert.pem").write_bytes(b"".join(one.bytes() for one in issued.cert_chain_pems))
        der = ssl.PEM_cert_to_DER_cert(issued.cert_chain_pems[0].bytes().decode())
        self.pin = hashlib.sha256(der).hexdigest()
        (self.native_port,) = free_ports(1)
        own = f"auth: token, tls: {{cert_file: {folder}/cert.pem, key_file: {folder}/key.pem}}, "
        own += f'native: {{tcp: "127.0.0.1:{self.native_port}"}}'
        self.node = NodeRig(folder / "node", module="majula.runner", entry=own)
        self.admin: majula.Client

    def connect(self, way: str, **options: Any) -> majula.Client:
        options = {"trust": majula.Trust(ca_file=self.ca_file), "timeout_s": GUARD_S, **options}
        if way == "native":
            return majula.connect(f"majulas://127.0.0.1:{self.native_port}", **options)
        if way == "http":
            return majula.connect(f"https://127.0.0.1:{self.node.ports[0]}", **options)
        return majula.connect(f"wss://127.0.0.1:{self.node.ports[0]}", encoding="json" if way == "json" else "msgpack", **options)

    async def token(self, *scopes: str) -> str:
        return (await self.admin.create_token(scopes)).secret


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def guarded(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Guarded]:
    one = Guarded(tmp_path_factory.mktemp("g") / "g")
    async with one.node:
        one.admin = await one.node.connect()
        yield one


@pytest.mark.parametrize("way", WAYS)
async def test_the_right_to_call_a_function_is_enough_to_read_its_stream(guarded: Guarded, way: str) -> None:
    await guarded.admin.register("numbers", lambda: iter(range(100)))
    async with guarded.connect(way, token=await guarded.token("call:numbers")) as client:
        assert [number async for number in client.stream("numbers")] == list(range(100))


@pytest.mark.parametrize("way", WAYS)
async def test_a_client_with_a_token_does_what_its_scopes_allow(guarded: Guarded, way: str) -> None:
    token = await guarded.token("publish:>", "subscribe:>", "call:*", "observe:>")
    async with guarded.connect(way, token=token) as client:
        subscription = await client.subscribe("t")
        await client.publish("t", {"a": 1})
        assert (await subscription.receive()).payload == {"a": 1}
        assert await client.call("whoami", provider="init") == {"id": "n1"}
        assert (await client.info()).node == "n1"
        with pytest.raises(PermissionDenied):
            await client.register("f", lambda: None)
        with pytest.raises(PermissionDenied, match="admin"):
            await client.tokens()


@pytest.mark.parametrize("way", WAYS)
async def test_without_a_good_token_nobody_is_let_in(guarded: Guarded, way: str) -> None:
    for token in ("", "mjl_" + "x" * 43):
        with pytest.raises(Unauthorized):
            await guarded.connect(way, token=token)


@pytest.mark.parametrize("way", WAYS)
async def test_a_pinned_certificate_is_enough(guarded: Guarded, way: str) -> None:
    token = await guarded.token("call:*")
    async with guarded.connect(way, token=token, trust=majula.Trust(pin=guarded.pin)) as client:
        assert await client.call("whoami", provider="init") == {"id": "n1"}


@pytest.mark.parametrize("way", WAYS)
async def test_an_unknown_authority_is_not_believed(guarded: Guarded, way: str) -> None:
    with pytest.raises(Unauthorized, match="certificate"):
        await guarded.connect(way, token="mjl_" + "x" * 43, trust=majula.Trust())


async def test_a_client_whose_token_is_revoked_is_closed_for_good(guarded: Guarded) -> None:
    made = await guarded.admin.create_token(("call:*",))
    closed = asyncio.Event()
    async with guarded.connect(
        "native", token=made.secret, on_state=lambda state: closed.set() if state.name == "closed" else None
    ) as client:
        await guarded.admin.revoke_token(made.token.id)
        await closed.wait()
        assert "token" in client.state.reason


@pytest.mark.parametrize("way", WAYS)
async def test_a_client_goes_on_with_the_next_token_of_its_file(guarded: Guarded, way: str, tmp_path: Path) -> None:
    old, new = await guarded.admin.create_token(("register:*",)), await guarded.token("register:*", "call:*")
    (tmp_path / "token").write_text(old.secret)
    states: asyncio.Queue[majula.State] = asyncio.Queue()
    async with guarded.connect(way, token=f"file:{tmp_path}/token", on_state=states.put_nowait) as client:
        await client.register(way, lambda: "here")
        await guarded.admin.revoke_token(old.token.id)
        for _ in ("the session ends", "the old token is refused"):
            while (state := await states.get()).name != "disconnected":
                assert state.name != "closed"
        (tmp_path / "token").write_text(new)
        assert await client.call(way, timeout_s=GUARD_S) == "here"
