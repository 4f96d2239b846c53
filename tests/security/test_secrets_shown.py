"""A62: secrets of every kind, planted in a node under load, and then looked for in everything that it shows or writes."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import aiohttp
import jwt
import pytest
import trustme

import majula
from majula.auth import make_token
from majula.errors import ConfigError, MajulaError, Unauthorized
from majula.gateway.operations import RENEW, SessionRenewRequest
from majula.topics.retained_file import FILE as RETAINED_FILE
from tests.cluster.rigs.node_clients import GUARD_S, Clients, Load, running_node
from tests.cluster.rigs.node_rig import descendants, free_ports, read_files

SHARED = "c4n4ry-env-9Zt7LmPw2Rb8YcNf4kV3xq"
WRONG = make_token(b"canary-of-somebody-who-guesses!!").reveal()
PAYLOAD = "c4n4ry-payload-5b1e"
ISSUER_KEYS = {source: f"c4n4ry-issuer-{source}-Hq3Vd8Kx5Tn2Wm7Ls4Pz" for source in ("env", "file", "text")}
DECLARED = {source: f"c4n4ry-declared-{source}-Lm4Xc9Rv2Bq7Kd5Wt8" for source in ("env", "file", "replaced", "text")}


class Planted:
    """The secrets, by what they are."""

    def __init__(self) -> None:
        self.secrets: dict[str, str] = {"environment": SHARED, "wrong token": WRONG[4:], "payload": PAYLOAD}
        self.pages: list[str] = []


def issuer(key: str) -> dict[str, object]:
    return {"name": "shop", "algorithm": "HS256", "key": key, "scopes": ["publish:user.{sub}"]}


def signed(source: str, life_s: float = 600) -> str:
    return jwt.encode(
        {"iss": "shop", "aud": "majula", "sub": "ann", "exp": time.time() + life_s}, jwt.Key.load(ISSUER_KEYS[source], "HS256")
    )


@pytest.fixture
async def clients(tmp_path: Path) -> AsyncIterator[Clients]:
    issued = trustme.CA().issue_cert("localhost")
    (tmp_path / "crt.pem").write_bytes(b"".join(blob.bytes() for blob in issued.cert_chain_pems))
    key = tmp_path / "key.pem"
    key.write_bytes(issued.private_key_pem.bytes())
    key.chmod(0o600)
    secret = tmp_path / "shop.secret"
    secret.write_text(ISSUER_KEYS["file"])
    secret.chmod(0o600)
    issuers = [issuer("env:CANARY_ISSUER"), issuer(f"file:{secret}")]
    declared = tmp_path / "app.token"
    declared.touch(0o600)
    declared.write_text(DECLARED["file"])
    sources = {"env": "env:CANARY_DECLARED", "file": f"file:{declared}"}
    tokens = [{"name": name, "secret": source, "scopes": ["*:*"]} for name, source in sources.items()]
    guarded, tls, native = free_ports(3)
    extra = (
        f"  - {{port: {guarded}, auth: token, native: {{unix: off, tcp: '127.0.0.1:{native}'}}}}\n"
        f"  - {{port: {tls}, auth: token, native: {{unix: off}}, tls: {{cert_file: {tmp_path}/crt.pem, key_file: {key}}}}}\n"
        "token: env:CANARY_SHARED\n"
        f"token_issuers: {json.dumps(issuers)}\n"
        f"tokens: {json.dumps(tokens)}\n"
    )
    environment = {"CANARY_SHARED": SHARED, "CANARY_ISSUER": ISSUER_KEYS["env"], "CANARY_DECLARED": DECLARED["env"]}
    async with running_node(tmp_path / "node", gateways=2, extra=extra, environment=environment) as found:
        found.node.guarded, found.node.key = guarded, key.read_text()  # type: ignore[attr-defined] # for this test alone
        found.node.native = native  # type: ignore[attr-defined]
        yield found


async def plant(clients: Clients, planted: Planted, guarded: int) -> None:
    """Tokens that are used, revoked, guessed and misused; sessions by each surface; payloads that fail."""
    operator = await clients.connect()
    for role in await clients.node.roles():
        await operator.log_level(role, "debug", for_s=60.0)
    for name in ("used token", "revoked token", "single-use token"):
        made = await operator.create_token(["*:*"], note="for a test", single_use=name.startswith("single"))
        planted.secrets[name] = made.secret[4:]
        async with majula.connect(f"ws://127.0.0.1:{guarded}/majula/ws", token=made.secret, timeout_s=GUARD_S) as client:
            await client.publish("t", PAYLOAD, headers={"x-secret": PAYLOAD}, retain=True, ack=True)
            if name.startswith("revoked"):
                await operator.revoke_token(made.token.id)
    url = f"http://127.0.0.1:{guarded}"
    used = f"mjl_{planted.secrets['used token']}"
    async with aiohttp.ClientSession(url) as web:
        async with web.post("/majula/v1/sessions", json={}, headers={"Authorization": f"Bearer {used}"}) as answer:
            opened = await answer.json()
        planted.secrets["secret of a session"] = opened["secret"]
        for headers, path in (
            ({"Authorization": f"Bearer {WRONG}"}, "/majula/v1/status"),
            ({"Authorization": f"Basic {used}"}, "/majula/v1/status"),
            ({"Authorization": f"Bearer {used}"}, f"/majula/v1/tokens/{used}"),
            ({"Authorization": f"Bearer {used}"}, f"/majula/pub/{used}?topic=t&msg=x"),
            ({}, f"/majula/v1/status?access_token={used}"),
            ({"Cookie": used, "X-Token": used, "User-Agent": used, "Referer": f"http://a/?t={used}"}, "/majula/nothing"),
            ({"Sec-WebSocket-Protocol": f"majula.bearer.{used}"}, "/majula/ws"),
        ):
            async with web.get(path, headers=headers) as answer:
                text = await answer.text()
                assert used[4:] not in text and WRONG not in text
        async with web.post(
            "/majula/v1/tokens", data=b'{"scopes": "' + used.encode(), headers={"Content-Type": "application/json"}
        ):
            pass

    async def fails(value: str) -> None:
        raise ValueError(value)

    await operator.register("fails", fails, sync=True)
    with suppress(MajulaError):
        await operator.call("fails", PAYLOAD)
    with suppress(MajulaError):
        await operator.send("nobody-there", PAYLOAD, ttl_s=1.0)


async def plant_signed(clients: Clients, planted: Planted, guarded: int, native: int) -> None:
    """Signed tokens by header, subprotocol, HELLO and renewal, while the gateway is tapped; changes of their issuers."""
    operator, pages = await clients.connect(), planted.pages
    tokens = {"valid": signed("env"), "renewed": signed("file"), "expired": signed("env", -600), "forged": signed("text")}
    planted.secrets |= {f"{name} signed token": token.rpartition(".")[2] for name, token in tokens.items()}
    planted.secrets |= {f"key of an issuer, by {source}": key for source, key in ISSUER_KEYS.items()}
    async with aiohttp.ClientSession() as web:
        tap_url = f"http://127.0.0.1:{clients.node.ports[0]}/majula/v1/debug/roles/gateway:{guarded}/tap"
        tap = asyncio.ensure_future(web.post(tap_url, json={"for_s": 1.0}))
        async with majula.connect(f"majula://127.0.0.1:{native}", token=tokens["valid"], timeout_s=GUARD_S) as client:
            await client.ask(RENEW, SessionRenewRequest(tokens["renewed"]))
            for name in ("expired", "forged"):
                with pytest.raises(Unauthorized) as refused:
                    await client.ask(RENEW, SessionRenewRequest(tokens[name]))
                pages.append(f"{refused.value} {refused.value.detail}")
            pages.append(repr(await operator.clients()))
        url = f"http://127.0.0.1:{guarded}/majula"
        async with web.ws_connect(f"{url}/ws", protocols=["majula.v1.json", f"majula.bearer.{tokens['valid']}"]):
            pass
        for token in tokens.values():
            for path in ("v1/status", f"v1/tokens/{token}", f"pub/a?topic={token}&msg=x"):
                async with web.get(f"{url}/{path}", headers={"Authorization": f"Bearer {token}"}) as answer:
                    pages.append(await answer.text())
        async with await tap as answer:
            assert answer.status == 200
            pages.append(await answer.text())
    # Only a dry run, because the revisions have the text of the file.
    pages.append(repr(await operator.change_config({"token_issuers": [issuer(ISSUER_KEYS["text"])]}, dry_run=True)))
    pages.append(repr(await operator.change_config({"token_issuers": {"1": None}})))


async def plant_declared(clients: Clients, planted: Planted, guarded: int, native: int) -> None:
    """Declared tokens that are used, replaced, written into the configuration itself, and removed."""
    operator, pages = await clients.connect(), planted.pages
    planted.secrets |= {f"declared token, by {source}": secret for source, secret in DECLARED.items()}
    for address, source in ((f"ws://127.0.0.1:{guarded}", "env"), (f"majula://127.0.0.1:{native}", "file")):
        async with majula.connect(address, token=DECLARED[source], timeout_s=GUARD_S) as client:
            await client.create_token(["call:a"])
            pages.append(repr(await operator.clients()))
    with pytest.raises(ConfigError) as refused:
        await operator.change_config({"tokens": {"file": {"secret": DECLARED["text"]}}})
    pages.append(f"{refused.value} {refused.value.detail}")
    (clients.node.folder.parent / "app.token").write_text(DECLARED["replaced"])
    pages.append(repr(await operator.reload_config()))
    pages.append(repr(await operator.change_config({"tokens": {"file": None}})))


async def look(clients: Clients, planted: Planted, guarded: int) -> None:
    """Everything that can be asked for."""
    operator = await clients.connect()
    pages = planted.pages
    async with aiohttp.ClientSession(f"http://127.0.0.1:{clients.node.ports[0]}") as web:
        paths = [
            "status",
            "info",
            "events",
            "metrics",
            "clients",
            "nodes",
            "topics",
            "services",
            "tokens",
            "audit",
            "config",
            "config/revisions",
        ]
        for path in (
            *(f"/majula/v1/{path}" for path in paths),
            "/metrics",
            "/majula/info",
            "/majula/health",
            "/majula/openapi.json",
        ):
            async with web.get(path) as answer:
                pages.append(await answer.text())
                assert answer.status == 200, path
        for role in await clients.node.roles():
            for what in ("stacks", "tasks", "queues"):
                async with web.get(f"/majula/v1/debug/roles/{role}/{what}") as answer:
                    pages.append(await answer.text())
        async with web.post(f"/majula/v1/debug/roles/gateway:{guarded}/tap", json={"for_s": 0.2}) as answer:
            pages.append(await answer.text())
        async with web.post("/majula/v1/debug/flight", json={}) as answer:
            pages.append(await answer.text())
    pages.append(repr(operator.statistics()))


async def test_a62_no_secret_is_in_anything_that_a_node_shows_or_writes(clients: Clients) -> None:
    node, planted = clients.node, Planted()
    guarded: int = node.guarded  # type: ignore[attr-defined] # see above
    planted.secrets |= {f"key, line {n}": line for n, line in enumerate(node.key.splitlines()[1:-1]) if len(line) > 20}  # type: ignore[attr-defined]
    async with Load(clients):
        await plant(clients, planted, guarded)
        await plant_signed(clients, planted, guarded, node.native)  # type: ignore[attr-defined]
        await plant_declared(clients, planted, guarded, node.native)  # type: ignore[attr-defined]
        await look(clients, planted, guarded)
        for role in ("config", f"gateway:{guarded}", "router"):  # each leaves its last words, and a recording
            lines = len(node.events)
            os.kill(await node.pid(role), signal.SIGABRT)
            await node.until_said("child.started", role, after=lines)
        await node.wait_ready()
    for token in (signed("env"), DECLARED["env"]):
        async with majula.connect(f"ws://127.0.0.1:{guarded}/majula/ws", token=token, timeout_s=GUARD_S):
            pass  # the secret outlasts the restarts, although no process has its variable
    pids = {node.process.pid, *descendants(node.process.pid)}
    shown = {f"page {number}": page for number, page in enumerate(planted.pages)}
    shown |= {"log": "\n".join((*node.out, *node.errors, *map(json.dumps, node.events)))}
    shown |= {"control socket": json.dumps(await node.status())}
    for pid in pids:
        for name in ("cmdline", "environ", "comm"):
            with suppress(FileNotFoundError, ProcessLookupError):
                shown[f"{name} of {pid}"] = Path(f"/proc/{pid}/{name}").read_bytes().decode("utf-8", "replace")
    files = read_files(node.run_dir, node.data_dir)
    shown |= {str(path): content.decode("utf-8", "replace") for path, content in files.items()}
    recordings = [path for path in files if "flight" in path.parts and not path.name.startswith(".")]
    assert recordings and all(path.stat().st_mode & 0o077 == 0 for path in recordings)
    assert len(pids) > 8 and len(files) > 3 and len(planted.secrets) > 8
    # The payload is a retained value, which the node must keep.
    retained = [path for path in files if path.name.startswith(RETAINED_FILE)]
    assert retained and all(path.stat().st_mode & 0o077 == 0 for path in retained)
    found = {(what, where) for what, secret in planted.secrets.items() for where, text in shown.items() if secret in text}
    assert found - {("payload", str(path)) for path in retained} == set()
    assert len(shown["log"]) > 2_000
