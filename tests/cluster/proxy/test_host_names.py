"""Services that look at the name under which they are asked, and where `serve` finds them. Node `a` has the visitors."""

import asyncio
import shutil
import ssl

import pytest
import pytest_asyncio
from aiohttp import web

from majula.errors import InvalidRequest
from majula.proxy.operations import ProxyTarget
from majula.testing import Node, free_ports
from tests.cluster.rigs.proxy_rig import ProxyRig, Service, run_at
from tests.releases import release_tree
from tests.waiting import until

pytestmark = [
    pytest.mark.compact,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def rig(tmp_path_factory):
    async with ProxyRig().running(tmp_path_factory.mktemp("names")) as rig:
        await run_at(rig.node, "allow b serve:*.test")
        yield rig


async def serve(rig, line, **more):
    return await run_at(rig.mesh.nodes["b"], f"serve {line} --at a", **more)


def by_name(public, local=None, header="Host"):
    def respond(request):
        status = public if ".test" in request.headers.get(header, "") else local
        return web.Response(status=status) if status else None

    return respond


def like_jupyter(request):
    return web.Response(status=302, headers={"location": "/lab?"}) if request.path == "/" else by_name(403)(request)


def with_login_elsewhere(request):
    elsewhere = web.Response(status=302, headers={"Location": "http://127.0.0.1/login"})
    return elsewhere if request.path == "/" else by_name(403)(request)


def like_mcp(request):
    return by_name(421, 400)(request) if request.path == "/mcp" else web.Response(status=404)


@pytest.mark.parametrize(
    ("respond", "refusal"),
    [(by_name(403), "403 at /"), (by_name(400, 404), "400 at /"), (like_jupyter, "403 at /lab"), (like_mcp, "421 at /mcp")],
    ids=["ollama", "django", "jupyter", "mcp"],
)
async def test_serve_warns_if_only_the_public_name_is_refused(rig, respond, refusal):
    async with Service(respond=respond) as service:
        said = await serve(rig, f"{service.port} --host strict.test")
        assert said.startswith(f"http://strict.test:{rig.http}/\n")
        assert f"in the header Host: visitors get {refusal}\n" in said
        assert "--rewrite-host, and with --password" in said
        status, _, path = refusal.split()
        assert await rig.get("strict", path) == int(status)


@pytest.mark.parametrize(
    "respond",
    [
        by_name(200),
        by_name(404, 404),
        by_name(400, 403),
        by_name(401),
        lambda _: web.Response(status=302, headers={"Location": "/"}),
        with_login_elsewhere,
    ],
    ids=["open", "no page", "refuses all", "login", "endless redirects", "login elsewhere"],
)
async def test_serve_does_not_warn_if_the_name_is_not_the_cause(rig, respond):
    async with Service(respond=respond) as service:
        assert "warning" not in await serve(rig, f"{service.port} --host other.test")


async def test_rewrite_host_advises_a_password_and_lasts_until_the_next_serve(rig):
    async with Service(respond=by_name(403)) as service:
        line = f"{service.port} --host models.test"
        said = await serve(rig, f"{line} --rewrite-host")
        assert "Add --password" in said and "refuses" not in said
        assert "warning" not in await serve(rig, f"{line} --rewrite-host --password", given="pw\n")
        login = {"Authorization": "Basic Z3Vlc3Q6cHc="}
        seen = await rig.get("models", headers=login)
        assert (seen["Host"], seen["X-Forwarded-Host"]) == (f"127.0.0.1:{service.port}", "models.test")
        assert not {"Authorization", "Origin", "Referer"} & seen.keys()

        assert "refuses models.test" in await serve(rig, line)
        assert await rig.get("models", headers=login) == 403


async def test_serve_says_if_rewriting_does_not_help(rig):
    async with Service(respond=by_name(403, header="X-Forwarded-Host")) as service:
        assert "in the header X-Forwarded-Host" in await serve(rig, f"{service.port} --host rails.test --rewrite-host")


@pytest.mark.parametrize(("public", "local", "warns"), [(200, 421, True), (400, 404, False)])
async def test_serve_says_if_rewriting_causes_the_refusal(rig, public, local, warns):
    async with Service(respond=by_name(public, local)) as service:
        assert ("Leave out --rewrite-host" in await serve(rig, f"{service.port} --host named.test --rewrite-host")) == warns


async def test_only_the_sites_own_origin_and_referer_are_rewritten(rig):
    async with Service() as service:
        await rig.set("forms", ProxyTarget(service.url), rewrite_host=True)
        seen = await rig.get("forms", headers={"Origin": "http://forms.test", "Referer": "http://forms.test/admin/?a=%20"})
        assert (seen["Origin"], seen["Referer"]) == (service.url, f"{service.url}/admin/?a=%20")
        for foreign in ("http://other.test", "http://forms.test.other.test", "http://forms.test:81", "null"):
            seen = await rig.get("forms", headers={"Origin": foreign, "Referer": f"{foreign}/"})
            assert (seen["Origin"], seen["Referer"]) == (foreign, f"{foreign}/")


@pytest.mark.parametrize("prefix", ["", "/app"])
async def test_redirect_to_the_services_own_address_leads_to_the_site(rig, prefix):
    async with Service(respond=lambda request: web.Response(status=302, headers={"Location": request.headers["To"]})) as service:
        await rig.set("moved", ProxyTarget(service.url), rewrite_host=True, path=prefix, strip=True)
        expected = {
            f"{service.url}/apple?a=1": f"http://moved.test{prefix}/apple?a=1",
            f"{service.url}{prefix}/login": f"http://moved.test{prefix}/login",
            f"{service.url}0/": f"{service.url}0/",
            "/login": f"{prefix}/login",
        }
        for location, rewritten in expected.items():
            async with rig.request("moved", f"{prefix}/", headers={"To": location}) as answer:
                assert answer.headers["Location"] == rewritten


async def test_health_check_has_the_rewritten_host(rig):
    async def checked():
        (target,) = (await rig.line("checked")).targets
        return (target.has_passed or target.error) and target

    async with Service(respond=by_name(403)) as service:
        await rig.set("checked", ProxyTarget(service.url), rewrite_host=True, check="/health")
        assert (await until(checked)).error == ""


async def test_targets_with_different_hosts_cannot_share_a_rewritten_one(rig):
    with pytest.raises(InvalidRequest, match="same host"):
        await rig.set("two", ProxyTarget("http://127.0.0.1:3000"), ProxyTarget("http://127.0.0.2:3000"), rewrite_host=True)


async def test_rewrite_host_fails_at_an_older_node_and_changes_nothing():
    (http,) = free_ports(1)
    extra = f"processes: single\nproxy: {{http: '127.0.0.1:{http}'}}"
    environment = {"PYTHONPATH": str(release_tree("0.3.0-2"))}
    async with Node(extra=extra, environment=environment, prefix=("env", "-C", "/")) as node, Service() as service:
        assert "older Majula" in await run_at(node, f"serve {service.port} --host plain.test")
        assert "ignores --rewrite-host" in await run_at(node, f"serve {service.port} --host new.test --rewrite-host", code=5)
        assert "upgrade it" in await run_at(node, f"proxies set new --host new.test --to {service.url} --rewrite-host", code=2)
        assert "older Majula" in await run_at(node, "proxies enable --behind 127.0.0.1", code=5)
        client = await node.connect()
        with pytest.raises(InvalidRequest, match="upgrade it"):
            await client.set_proxy("new", "new.test", service.url, rewrite_host=True)
        assert [line.name for line in (await client.proxies()).proxies] == ["plain.test"]


async def test_localhost_finds_a_service_on_ipv6_that_starts_while_serve_waits(rig):
    async def is_stored():
        return "vite.test" in [line.name for line in (await rig.client.proxies()).proxies]

    service = Service(host="::1")
    serving = asyncio.create_task(serve(rig, f"http://localhost:{service.port}/ --host vite.test"))
    await until(is_stored)
    async with service:
        await serving
        assert (await rig.get("vite"))["port"] == service.port
        assert f"[::1]:{service.port} is no longer exposed" in await serve(rig, "--host vite.test --remove")


async def test_printed_commands_publish_a_service_with_https_and_keep_its_password(rig):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    rig.authority.issue_cert("nas.test").configure_cert(tls)
    async with Service(tls, host="127.0.0.2") as service:
        said = await serve(rig, f"127.0.0.2:{service.port} --host nas.test --password", given="pw\n")
        assert "does not answer by plain HTTP" in said
        said = await serve(rig, f"https://127.0.0.2:{service.port} --host nas.test", code=2)
        expose, publish = (line.removeprefix("  majula ") for line in said.splitlines() if line.startswith("  majula "))
        await run_at(rig.mesh.nodes["b"], expose)
        await run_at(rig.node, publish)
        assert await rig.get("nas") == 401
        assert (await rig.get("nas", headers={"Authorization": "Basic Z3Vlc3Q6cHc="}))["port"] == service.port
