"""The first connection, and the errors that name why there is none."""

import json
import re

import pytest
import pytest_asyncio

from majula.testing import Node, free_ports
from tests.cluster.rigs.relay import Relay
from tests.javascript.runtimes import everywhere, runs_in

pytestmark = pytest.mark.asyncio(loop_scope="package")

REFUSAL = """
    const states = [];
    const onState = (state) => states.push(state);
    const error = await connect(target, { ...options, onState }).then(() => null, (error) => error);
    return { name: error.name, message: error.message, shown: [error.stack, String(error.cause), { ...error }, states] };
"""


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def strict():
    """It allows no other origin."""
    async with Node(entry="auth: token", extra="processes: compact") as node:
        yield node


async def refusal(js, target, **options):
    return await js.run(REFUSAL, target=target, options=options)


@everywhere
async def test_a_client_knows_its_node_and_the_node_knows_it(js, py, name):
    assert await js.connect(clientId=name) == name
    script = "return [client.nodeId, client.state.name, states.items.map((state) => state.name)]"
    assert await js.run(script) == ["near", "connected", ["connecting", "connected"]]
    assert [one.client for one in (await py.clients(name)).clients] == [name]


async def test_an_address_is_a_text_a_url_or_a_list_that_is_tried_in_turn(js, nodes):
    script = """
        const forms = [http, `${address}/`, new URL(http), [`ws://127.0.0.1:${closedPort}`, address]];
        return Promise.all(forms.map(async (form) => (await connect(form, { token, timeoutMs: 30_000 })).nodeId));
    """
    assert await js.run(script, http=nodes.near.url(), closedPort=free_ports(1)[0]) == ["near"] * 4


@runs_in("node")
async def test_a_silent_address_leaves_time_for_the_next_one(js, nodes):
    async with Relay(nodes.near.ports[0]) as relay:
        relay.freeze()
        await js.connect([f"ws://127.0.0.1:{relay.port}", nodes.near.url()], timeoutMs=6_000)
    assert await js.run("return client.nodeId") == "near"


async def test_what_is_no_address_of_a_gateway_is_refused(js):
    for target in ("", "unix:/run/native.sock", [], None):
        assert (await refusal(js, target))["name"] == "InvalidRequest", target


@everywhere
async def test_a_missing_token_is_unauthorized(js, nodes):
    error = await refusal(js, nodes.near.url())
    assert error["name"] == "Unauthorized"
    assert "option token" in error["message"]


@everywhere
async def test_a_wrong_token_is_unauthorized_and_is_not_shown(js, nodes):
    wrong = nodes.token  # of the other node
    error = await refusal(js, nodes.far.url(), token=wrong)
    assert error["name"] == "Unauthorized"
    assert "wrong, expired or revoked" in error["message"]
    assert wrong[-20:] not in json.dumps(error)


async def test_a_token_that_no_header_could_carry_is_not_shown(js, nodes):
    error = await refusal(js, nodes.far.url(), token="mjl_se cret\nü")
    assert error["name"] in ("Unauthorized", "InvalidRequest")
    assert "cret" not in json.dumps(error)


async def test_a_revoked_token_closes_its_client(js, py):
    created = await py.create_token(["*:*"])
    script = """
        const errors = new Mailbox();
        const client = await connect(address, { token, onError: errors.put });
        keep({ client, errors, ended: failure(collect(await client.subscribe(name))) });
    """
    await js.run(script, token=created.secret)
    await py.revoke_token(created.token.id)
    script = "return [await client.closed, await ended, await errors.next(), client.state].map(({ name }) => name)"
    assert await js.run(script) == ["Unauthorized", "Unauthorized", "Unauthorized", "closed"]


async def test_a_client_id_that_the_token_does_not_allow_is_denied(js, py, nodes):
    created = await py.create_token(["*:*"], clients=["lamp"])
    assert (await refusal(js, nodes.near.url(), token=created.secret, clientId="door"))["name"] == "PermissionDenied"


async def test_a_client_id_in_use_is_a_conflict_and_its_holder_stays(js, nodes, name):
    await js.connect(clientId=name)
    assert (await refusal(js, nodes.near.url(), token=nodes.token, clientId=name, timeoutMs=30_000))["name"] == "Conflict"
    assert await js.run("await client.flush(); return states.items.length") == 2


@runs_in("chromium")
async def test_a_page_of_an_origin_that_is_not_allowed_is_told_of_origins(js, strict, origin):
    error = await refusal(js, strict.url(), token="mjl_any")
    assert f"`origins` has {origin}" in error["message"]
    assert f"127.0.0.1:{strict.ports[0]}" in error["message"]


async def test_a_page_behind_a_proxy_that_hides_its_host_is_told_of_origins(browser, nodes):
    port = nodes.near.ports[0]
    async with Relay(port) as relay:
        relay.forge = lambda chunk, _: chunk.replace(b"\r\nHost: 127.0.0.1:%d" % relay.port, b"\r\nHost: 127.0.0.1:%d" % port)
        page = await browser.new_page()
        try:
            await page.goto(f"http://127.0.0.1:{relay.port}/majula/docs")
            source = await page.evaluate("async () => (await fetch('/majula/client.js')).text()")
            # As a bundle brings it: the gateway would refuse the import as it refuses the WebSocket.
            await page.route("**/bundle.js", lambda route: route.fulfill(body=source, content_type="text/javascript"))
            script = "async () => (await import('/bundle.js')).connect(location.origin).catch((e) => `${e.name} ${e.message}`)"
            said = await page.evaluate(script)
        finally:
            await page.close()
    assert said.startswith("CrossSite")
    assert f"add http://127.0.0.1:{relay.port} to its `origins`" in said


@everywhere
async def test_a_host_that_the_gateway_does_not_serve_is_named(js, nodes):
    async with Relay(nodes.near.ports[0]) as relay:
        relay.forge = lambda chunk, _: re.sub(rb"(?i)\r\nhost: 127\.0\.0\.1", b"\r\nHost: lamp.invalid", chunk)
        error = await refusal(js, f"ws://127.0.0.1:{relay.port}", token=nodes.token)
    assert "hosts" in error["message"]


@everywhere
async def test_where_nobody_listens_the_error_names_the_address(js):
    (port,) = free_ports(1)
    error = await refusal(js, f"ws://127.0.0.1:{port}", timeoutMs=200)
    assert error["name"] == "ConnectionLost"
    assert f"127.0.0.1:{port}" in error["message"]


async def test_without_a_limit_connect_waits_for_its_gateway(js, nodes):
    async with Relay(nodes.near.ports[0]) as relay:
        relay.cut()
        script = """
            const states = new Mailbox();
            keep({ connecting: connect(target, { token, timeoutMs: Infinity, onState: states.put }) });
            await states.next((state) => state.name === "disconnected");
        """
        await js.run(script, target=f"ws://127.0.0.1:{relay.port}")
        relay.mend()
        assert await js.run("const client = await connecting; await client.close(); return client.nodeId") == "near"


async def test_a_signal_ends_the_wait_for_a_silent_gateway(js, nodes):
    async with Relay(nodes.near.ports[0]) as relay:
        relay.freeze()
        script = """
            const controller = new AbortController();
            keep({ controller, failed: failure(connect(target, { token, timeoutMs: Infinity, signal: controller.signal })) });
        """
        await js.run(script, target=f"ws://127.0.0.1:{relay.port}")
        await relay.until(lambda: relay.connections == 1)
        assert await js.run("controller.abort(new Error('enough')); return (await failed).message") == "enough"
