"""The node's own proxy before a gateway that demands tokens, with a real nginx."""

import asyncio
import contextlib
import re
import shutil
import signal
import ssl

import aiohttp
import pytest
import pytest_asyncio
import trustme

import majula
from majula.errors import InvalidRequest
from majula.proxy.operations import MAP, MappedPath
from majula.testing import Node, free_ports
from tests.cluster.rigs.proxy_rig import listens, run_at
from tests.waiting import until

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]

APPEND = "/majula/v1/stores/hooks/append"
JSON = {"Content-Type": "application/json"}
BALANCER = "127.0.0.77"
"""A load balancer that the proxy trusts. Through it, tests name visitors of other machines."""


class Site:
    """A node whose gateway is published as `api.test` by HTTPS, and as `plain.test` by HTTP."""

    def __init__(self, folder, entry="auth: token"):
        self.http, self.https = free_ports(2)
        authority = trustme.CA()
        authority.issue_cert("api.test", "hooks.test").private_key_and_cert_chain_pem.write_to_path(folder / "site.pem")
        self.trust = ssl.create_default_context()
        authority.configure_trust(self.trust)
        proxy = {
            "http": f"127.0.0.1:{self.http}",
            "https": f"127.0.0.1:{self.https}",
            "certificates": [{"cert_file": f"{folder}/site.pem", "key_file": f"{folder}/site.pem"}],
            "trusted_networks": [BALANCER],
        }
        self.node = Node(folder / "node", entry=entry, extra=f"proxy: {proxy}\nstores: [{{name: hooks}}]")

    @contextlib.asynccontextmanager
    async def published(self):
        async with self.node:
            self.port = self.node.ports[0]
            await self.run(f"serve {self.port} --host api.test")
            await self.run(f"proxies set plain --host plain.test --to {self.target}")
            self.owner = await self.node.connect()
            self.token = (await self.owner.create_token(["admin:*", "observe:*", "call:*", "subscribe:>"])).secret
            yield self

    @property
    def target(self):
        return f"http://127.0.0.1:{self.node.ports[0]}"

    async def run(self, line, **options):
        return await run_at(self.node, line, **options)

    def session(self, source="127.0.0.9", host="api.test", token=None, headers=()):
        """A visitor from this address of the machine."""
        base = f"http://127.0.0.1:{self.http}" if host == "plain.test" else f"https://127.0.0.1:{self.https}"
        headers = {"Host": host, **dict(headers)}
        if token := self.token if token is None else token:
            headers["Authorization"] = f"Bearer {token}"
        return aiohttp.ClientSession(
            base, connector=aiohttp.TCPConnector(local_addr=(source, 0), ssl=self.trust), headers=headers
        )

    def as_nginx(self, visitor=""):
        """A client of the socket for visitors, which has a token."""
        headers = {"Authorization": f"Bearer {self.token}"} | ({"X-Real-IP": visitor} if visitor else {})
        connector = aiohttp.UnixConnector(f"{self.node.run_dir}/visitors-{self.port}.sock")
        return aiohttp.ClientSession("http://api.test", connector=connector, headers=headers)

    async def ask(self, path="/majula/info", *, method="GET", data=None, **visitor):
        """The status and the body of one request."""
        name = None if visitor.get("host") == "plain.test" else visitor.get("host", "api.test")
        async with self.session(**visitor) as web, web.request(method, path, data=data, server_hostname=name) as answer:
            return answer.status, await answer.text()

    async def status(self, *request, **options):
        return (await self.ask(*request, **options))[0]

    @contextlib.asynccontextmanager
    async def websocket(self, **visitor):
        async with self.session(**visitor) as web, web.ws_connect("/majula/ws", server_hostname="api.test") as opened:
            yield opened

    @contextlib.asynccontextmanager
    async def allowing(self, networks):
        await self.run(f"config apply --set majula_servers.{self.port}.ip_allow='{networks}'")
        try:
            yield
        finally:
            await self.run(f"config apply --set majula_servers.{self.port}.ip_allow='[]'")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def site(tmp_path_factory):
    async with Site(tmp_path_factory.mktemp("site")).published() as site:
        yield site


async def test_visitor_needs_a_token_also_from_loopback(site):
    assert await site.status() == 200
    for source in ("127.0.0.1", "127.0.0.9"):
        for path in ("/majula/info", "/metrics", "/majula/v1/tokens"):
            assert await site.status(path, source=source, token="") == 401


async def test_page_of_the_site_is_served_and_that_of_another_site_is_not(site):
    assert await site.status(headers={"Origin": "https://api.test"}) == 200
    assert await site.status(headers={"Origin": "https://other.test"}) == 403


async def test_ip_allow_sees_each_visitor_and_no_forged_name(site):
    forged = dict.fromkeys(("X-Forwarded-For", "X-Real-IP", "X_Real_IP"), "127.0.0.9") | {"Connection": "X-Real-IP"}
    async with site.allowing("[127.0.0.9]"):
        # The visitors alternate, so that a connection which nginx keeps would serve both.
        for _ in range(3):
            assert await site.status(source="127.0.0.9") == 200
            for path in ("/majula/info", "/majula/health"):
                status, text = await site.ask(path, source="127.0.0.8", headers=forged)
                assert status == 403 and "ip_allow" in text and "127.0.0.8" in text
        with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
            async with site.websocket(source="127.0.0.8"):
                pass

    async def is_counted():
        return re.search(r"http_turned_away_total\S* [1-9]", (await site.ask("/metrics"))[1])

    await until(is_counted)


async def test_connection_of_nginx_serves_one_request_so_that_visitors_share_none(site):
    async with site.as_nginx("127.0.0.9") as web, web.get("/majula/info") as answer:
        assert (answer.status, answer.headers.get("Connection")) == (200, "close")


async def test_webhook_that_ip_allow_refuses_leaves_an_event_with_its_sender(site):
    async with site.allowing("[127.0.0.9]"):
        assert await site.status(f"{APPEND}?raw=true", method="POST", data=b"x", source="127.0.0.7") == 403
    event = await site.node.until_said("webhook.refused")
    assert event["address"] == "127.0.0.7" and "ip_allow" in event["reason"]


async def test_webhook_that_is_too_large_leaves_an_event_with_its_sender(site):
    assert await site.status(f"{APPEND}?raw=true", method="POST", data=bytes(2_000_000), source="127.0.0.6") == 413
    await site.node.until(lambda: "127.0.0.6" in {event["address"] for event in site.node.said("webhook.refused")})


async def test_loopback_in_ip_allow_admits_no_visitor_of_another_machine(site):
    async with site.allowing("[127.0.0.1, 203.0.113.9]"):
        assert await site.status(source=BALANCER, headers={"X-Forwarded-For": "203.0.113.9"}) == 200
        assert await site.status(source=BALANCER, headers={"X-Forwarded-For": "203.0.113.8"}) == 403
        assert await site.status(source=BALANCER, headers={"X-Forwarded-For": "2001:db8::8"}) == 403


async def test_port_of_the_gateway_believes_no_header(site):
    claims = {"X-Real-IP": "203.0.113.5", "X-Forwarded-For": "203.0.113.5", "Authorization": "Bearer wrong"}
    before = len(site.node.events)
    connector = aiohttp.TCPConnector(local_addr=("127.0.0.5", 0))
    async with aiohttp.ClientSession(connector=connector) as web:
        async with web.get(f"{site.target}/majula/info", headers=claims) as answer:
            assert answer.status == 401
        async with web.get(f"{site.target}/majula/info", headers={"Host": "api.test"}) as answer:
            assert answer.status == 421
    assert (await site.node.until_said("auth.failed", after=before))["address"] == "127.0.0.5"


async def test_wrong_tokens_are_counted_for_each_visitor(site):
    statuses = []
    while 429 not in statuses:
        statuses.append(await site.status(source="127.0.0.20", token="wrong"))
        assert len(statuses) < 100
    assert await site.status(source="127.0.0.21", token="wrong") == 401
    await site.node.until(lambda: {"127.0.0.20", "127.0.0.21"} <= {event["address"] for event in site.node.said("auth.failed")})


async def test_websocket_has_the_address_of_its_visitor(site):
    with pytest.raises(aiohttp.WSServerHandshakeError, match="401"):
        async with site.websocket(source="127.0.0.30", token="wrong"):
            pass
    await site.node.until(lambda: "127.0.0.30" in {event["address"] for event in site.node.said("auth.failed")})


async def test_tokens_of_other_machines_are_taken_only_by_https(site):
    far = {"X-Forwarded-For": "203.0.113.9"}
    status, text = await site.ask(host="plain.test", source=BALANCER, headers=far)
    assert status == 403 and "use HTTPS" in text
    assert await site.status(host="plain.test", source=BALANCER, headers=far | {"X-Forwarded-Proto": "https"}) == 200
    assert await site.status(host="plain.test", source="127.0.0.9") == 200


async def test_single_path_passes_and_nothing_else(site):
    await site.run(f"proxies set hooks --host hooks.test --path {APPEND} --to {site.target}")
    body = b"x" * 900_000
    assert await site.status(f"{APPEND}?raw=true", method="POST", data=body, host="hooks.test") == 200
    assert (await site.owner.store("hooks").peek())[-1].payload == body
    assert await site.status(f"{APPEND}?raw=true", method="POST", data=body, host="hooks.test", token="") == 401
    for path in ("/majula/info", "/majula/ws", f"{APPEND}x", f"{APPEND}/x"):
        assert await site.status(path, host="hooks.test") == 404


async def test_health_check_passes_ip_allow_and_can_reach_only_the_probes(site):
    async def has_passed():
        (line,) = (line for line in (await site.owner.proxies()).proxies if line.name == "checked")
        return line.targets[0].has_passed

    async with site.allowing("[203.0.113.9]"):
        await site.run(f"proxies set checked --host checked.test --to http://localhost:{site.port} --check /majula/ready")
        await until(has_passed)
    await site.run("proxies remove checked")
    async with site.as_nginx() as web, web.get("/majula/info") as answer:
        assert answer.status == 403


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--to http://127.0.0.1:PORT --rewrite-host", "leave out rewrite_host"),
        ("--to http://127.0.0.1:PORT --grpc", "no gRPC"),
        ("--to http://127.0.0.1:PORT --user ann", "can have no password"),
        ("--to http://127.0.0.1:PORT --check /health", "only at /majula/health or /majula/ready"),
        ("--to https://localhost:PORT", "write http://127.0.0.1:"),
        ("--to http://0.0.0.0:PORT", "tunnels never reach"),
    ],
)
async def test_option_that_does_not_suit_a_gateway_is_refused(site, options, words):
    assert words in await site.run(f"proxies set odd --host odd.test {options.replace('PORT', str(site.port))}", code=2)


async def test_same_port_at_another_node_does_not_lead_to_this_gateway(site):
    await site.run(f"proxies set far --host hooks.test --path /majula/health --to {site.target},node=n2")
    assert await site.status("/majula/health", host="hooks.test") == 502
    await site.run("proxies remove far")


async def test_no_tunnel_reaches_the_exposed_gateway_or_its_proxy(site):
    await site.run(f"expose {site.https} --to n1")
    for port in (site.port, site.https):
        (listen,) = free_ports(1)
        await site.owner.add_tunnel(f"127.0.0.1:{listen}", f"n1:127.0.0.1:{port}", f"own{port}", check=False)
        async with aiohttp.ClientSession() as web:
            with pytest.raises(aiohttp.ClientConnectionError):
                await web.get(f"http://127.0.0.1:{listen}/majula/health")
        await site.node.until(lambda port=port: f"127.0.0.1:{port} is a port of node" in str(site.node.events))


async def test_status_offers_no_socket_for_visitors_and_the_configuration_tells_who_reaches_the_gateway(site):
    assert "visitors-" not in str(await site.node.status()) + "".join(site.node.out)
    assert f"gateway {site.port}: also visitors of the proxies" in str((await site.owner.change_config({})).reachable)


async def test_visitor_waits_while_the_gateway_restarts(site):
    await site.node.kill(f"gateway:{site.port}")
    assert await site.status("/majula/health") == 200
    await site.node.wait_ready()


async def test_withdrawal_ends_the_visitors_connections_and_refuses_new_proxies(site):
    async with site.websocket() as opened:
        await site.run(f"expose {site.port} --to n1 --remove")
        assert (await opened.receive()).type in (aiohttp.WSMsgType.CLOSED, aiohttp.WSMsgType.ERROR)
    assert await site.status() == 502
    assert f"majula expose 127.0.0.1:{site.port} --to n1" in await site.run(
        f"proxies set b --host b.test --to {site.target}", code=2
    )

    # So a former worker of nginx would be answered.
    async with site.as_nginx("127.0.0.1") as web, web.get("/majula/info") as answer:
        assert answer.status == 403

    await site.run(f"expose {site.port} --to n1")
    assert await site.status() == 200


async def test_commands_warn_of_a_host_without_a_certificate_unless_plain_http_is_served(site):
    line = f"proxies set plain --host plain.test --to {site.target}"
    warning = "the gateway refuses its visitors from other machines"
    assert warning not in await site.run(line)
    await site.run("config apply --set proxy.trusted_networks='[]'")
    assert warning in await site.run(line)
    assert warning in await site.run(f"serve {site.port} --host bare.test")
    assert warning not in await site.run(f"serve {site.port} --host api.test")
    await site.run(f"config apply --set proxy.trusted_networks='[{BALANCER}]'")


async def test_running_call_is_answered_while_the_node_stops(tmp_path):
    async with Site(tmp_path).published() as site:
        has_begun = asyncio.Event()

        async def slow():
            has_begun.set()
            await until(lambda: not listens(site.port))  # The gateway drains after nginx.
            return "done"

        await site.owner.register("slow", slow, sync=True)
        call = asyncio.create_task(site.ask("/majula/v1/calls", method="POST", data=b'{"function": "slow"}', headers=JSON))
        await has_begun.wait()
        site.node.process.send_signal(signal.SIGTERM)
        status, text = await call
        assert status == 200 and "done" in text
        assert await site.node.ended() == 0


async def test_insecure_gateway_takes_plain_http_and_one_that_loses_its_tokens_takes_nothing(tmp_path):
    async with Site(tmp_path, "auth: token, insecure: true").published() as site:
        assert await site.status(host="plain.test", source=BALANCER, headers={"X-Forwarded-For": "203.0.113.9"}) == 200
        await site.run("config apply --set proxy.trusted_networks='[]'")
        assert "warning" not in await site.run(f"proxies set plain --host plain.test --to {site.target}")

        await site.node.stop()
        text = site.node.config.read_text()
        site.node.config.write_text(text.replace("auth: token", "auth: none").replace("insecure: true", "insecure: false"))
        await site.node.start()
        await site.node.wait_ready()

        async def reason():
            return (await site.run("proxies list")).count("needs no token") == 2

        await until(reason)
        assert await site.status(token="") == 502
        assert "needs no token" in await site.run(f"serve {site.port} --host hooks.test", code=2)
        async with majula.connect(site.node.address()) as owner:
            with pytest.raises(InvalidRequest, match="never reach"):
                await owner.ask(MAP, MappedPath("/api", "n1", site.target))
