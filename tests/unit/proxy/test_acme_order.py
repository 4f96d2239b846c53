"""What an order says when the authority does not work."""

import asyncio
import ssl
import time
from types import SimpleNamespace

import pytest
import trustme
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from majula.actors.proxy.acme import AcmeAccount, Held
from majula.actors.proxy.acme_order import place
from majula.proxy.acme import Order, OrderResult
from majula.proxy.settings import AcmeSettings


async def answer(request):
    if request.path == "/limited":
        problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many"}
        return web.json_response(problem, status=429, headers={"Retry-After": "7200"})
    return web.Response(text="<html>", status=200 if request.path == "/page" else 404)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "ca_file", "reason", "hours"),
    [
        ("/limited", "ca.pem", "has refused (rateLimited: too many)", 2),
        ("/page", "ca.pem", "does not answer as an ACME directory", 0),
        ("/nothing", "ca.pem", "does not answer as an ACME directory", 0),
        ("/page", "", "proxy.acme.ca_file names a private authority", 0),
        ("/page", "missing.pem", "missing.pem", 0),
    ],
)
async def test_failure_names_its_cause_and_the_demanded_pause(tmp_path, path, ca_file, reason, hours):
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    await asyncio.to_thread(authority.cert_pem.write_to_path, tmp_path / "ca.pem")
    await asyncio.to_thread(authority.issue_cert("127.0.0.1").configure_cert, context)
    server = RawTestServer(answer)
    await server.start_server(ssl=context)
    files = (ca_file and f"{tmp_path}/{ca_file}", f"{tmp_path}/account.key", str(tmp_path), f"{tmp_path}/former.pem")
    result = await asyncio.to_thread(place, Order("a.test", "a@b.test", f"https://127.0.0.1:{server.port}{path}", *files))
    await server.close()
    assert reason in result.error
    assert round(result.retry_after_s / 3_600) == hours


async def test_user_who_asks_again_as_soon_as_the_failure_shows_gets_another_order(tmp_path, monkeypatch):
    async def run(order):
        return OrderResult(error="refused")

    monkeypatch.setattr("majula.actors.proxy.acme._run", run)
    actor, has_ended = SimpleNamespace(spawn=asyncio.create_task, event=lambda *_, **__: None), asyncio.Event()
    account = AcmeAccount(actor, AcmeSettings("a@b.test", "https://127.0.0.1:1/dir"), str(tmp_path), tmp_path, has_ended)
    await account.order_next({"a.test": Held()})
    while not account.error("a.test"):
        await asyncio.sleep(0)
    account.hurry(["a.test"])
    await has_ended.wait()
    assert account.next_order("a.test", Held()).at <= time.time()
