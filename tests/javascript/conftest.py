"""Two linked nodes and the runtimes, which all tests of a worker share.

Each file sets `pytestmark = pytest.mark.asyncio(loop_scope="package")`. A test takes `js`, a `runtimes.Scripts`, and so runs in
Chromium and in Node.js; `py` or `far` is the other end. Since the nodes are shared, topics, functions and keys begin with `name`.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import TestServer

import majula
from majula.errors import NotFound, NotNow, ProviderLost
from majula.testing import Node, free_ports
from tests.browser.conftest import browser, caching_browser  # noqa: F401  # fixtures
from tests.javascript.runtimes import HERE, PACKAGE, Scripts, open_tab, start_node_js
from tests.waiting import POLL_S, TIMEOUT_S

shared = pytest_asyncio.fixture(scope="package", loop_scope="package")
per_test = pytest_asyncio.fixture(loop_scope="package")

ISSUER_SECRET = secrets.token_hex(32)
"""Signs the tokens of the issuer `shop`, which the node `near` lists."""

_numbers = count()


@dataclass(frozen=True)
class Nodes:
    """`near` asks for tokens, and has the queue `jobs`, the log `events` and the Raft group `settings`. `token` is for `near`."""

    near: Node
    far: Node
    token: str


@shared
async def origin():
    """The origin of the page, which is not that of a gateway."""

    async def empty_page(request):
        return web.Response(text='<!doctype html><link rel="icon" href="data:,">', content_type="text/html")

    async def driver(request):
        return web.Response(text=(HERE / "driver.mjs").read_text(), content_type="text/javascript")

    site = web.Application()
    site.add_routes([web.get("/", empty_page), web.get("/driver.mjs", driver)])
    async with TestServer(site, port=free_ports(1)[0]) as server:
        yield f"http://127.0.0.1:{server.port}"


@pytest.fixture(scope="package")
def entry(origin):
    """The `entry` of a `Node` that asks for tokens and allows the page."""
    return f"auth: token, origins: ['{origin}']"


@shared
async def nodes(entry, tmp_path_factory):
    (link,) = free_ports(1)
    both = f"token: '{secrets.token_hex(32)}'\nprocesses: compact\n"
    at_near = (
        f"channels: [{{type: server, listen_addr: '127.0.0.1:{link}', tcp: {{tls: 'off'}}}}]\n"
        f"token_issuers: [{{name: shop, algorithm: HS256, key: '{ISSUER_SECRET}',"
        " scopes: ['subscribe:shop.>', 'call:shop.>', 'register:shop.>']}]\n"
        "stores: [{name: jobs, attempts: 2, ack_s: 600}, {name: events, kind: log}]\n"
        f"raft: [{{group: settings, peers: [near], dbpath: '{tmp_path_factory.mktemp('raft')}/settings'}}]"
    )
    at_far = f"channels: [{{type: client, remote_addr: '127.0.0.1:{link}', peer_id: near, tcp: {{tls: 'off'}}}}]"
    async with (
        Node(node_id="near", entry=entry, extra=both + at_near) as near,
        Node(node_id="far", entry=entry, extra=both + at_far) as far,
    ):
        await until_linked(near, far)
        async with majula.connect(near.address()) as owner:
            token = await owner.create_token(["*:*"])
        yield Nodes(near, far, token.secret)


async def until_linked(near, far):
    """Until each node's gateway has had an answer from the other."""
    for here, there in (near, far), (far, near):
        async with majula.connect(here.address()) as client, asyncio.timeout(TIMEOUT_S):
            while not await _answers(client, there.node_id):
                await asyncio.sleep(POLL_S)


async def _answers(client, node):
    with suppress(NotFound, NotNow, ProviderLost):
        return await client.call("add", {"a": 1, "b": 2}, provider="init", node=node, timeout_s=1)
    return None


@shared
async def in_chromium(browser, origin, nodes):  # noqa: F811
    async with open_tab(browser, origin, f"{nodes.near.url()}/majula/client.js") as tab:
        yield tab


@shared
async def in_node():
    async with start_node_js() as started:
        yield started


@shared
async def in_node_with_ws():
    if not (PACKAGE / "node_modules/ws").is_dir():
        pytest.skip("needs the package ws: run `npm ci` in api/javascript")
    async with start_node_js("ws") as started:
        yield started


@pytest.fixture(params=["chromium", "node"])
def runtime(request):
    return request.getfixturevalue(f"in_{request.param}")


@pytest.fixture
def name():
    """A word that no other test uses."""
    return f"t{next(_numbers)}"


@per_test
async def js(runtime, nodes, name):
    yield Scripts(runtime, address=nodes.near.url().replace("http", "ws"), token=nodes.token, name=name)
    if problems := await runtime.ask(None, {}):
        pytest.fail("\n".join(problems), pytrace=False)


@per_test
async def py(nodes):
    """A Python client of the node that the scripts use."""
    async with majula.connect(nodes.near.address()) as client:
        yield client


@per_test
async def far(nodes):
    """A Python client of the other node."""
    async with majula.connect(nodes.far.address()) as client:
        yield client
