"""`majula proxies enable --behind`, with the guide's recipes in a real Caddy and a real nginx."""

import asyncio
import contextlib
import json
import shutil
import ssl
import textwrap

import aiohttp
import pytest
import trustme

from majula.testing import Node, free_ports
from tests.cluster.rigs.proxy_rig import Service, listens, recipe, run_at, web_server

pytestmark = [pytest.mark.compact, pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")]

CLAIMS = {"Host": "photos.test", "X-Forwarded-For": "203.0.113.9", "X-Forwarded-Proto": "https"}


def caddy(folder, port, upstream):
    site = f"photos.test:{port} {{\nbind 127.0.0.1\ntls {folder}/site.pem {folder}/site.pem"
    text = recipe("caddyfile").replace("photos.example.org {", site).replace("18880", str(upstream))
    (folder / "Caddyfile").write_text("{\nadmin off\nauto_https off\nocsp_stapling off\n}\n" + text)
    return [shutil.which("caddy") or pytest.skip("needs caddy"), "run"]


def nginx(folder, port, upstream):
    paths = "".join(f"{kind}_temp_path temp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    server = f"listen 127.0.0.1:{port} ssl; ssl_certificate site.pem; ssl_certificate_key site.pem;"
    server += recipe("nginx").replace("18880", str(upstream))
    text = f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths} server {{ {server} }} }}"
    (folder / "nginx.conf").write_text(text)
    return [shutil.which("nginx"), "-p", folder, "-c", "nginx.conf", "-e", "stderr"]


def running(command, folder, port):
    trustme.CA().issue_cert("photos.test").private_key_and_cert_chain_pem.write_to_path(folder / "site.pem")
    return web_server(command, folder, port)


def visitor(address):
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(local_addr=(address, 0), ssl=False), headers=CLAIMS)


async def forwarded(url, address, **more):
    async with visitor(address) as session, session.get(url, **more) as answer:
        seen = await answer.json()
    return seen["X-Forwarded-For"], seen["X-Forwarded-Proto"]


@pytest.mark.parametrize("front", [caddy, nginx])
async def test_service_gets_the_visitors_address_and_scheme(tmp_path, front):
    http, https = free_ports(2)
    async with Node() as node, Service() as service, running(front(tmp_path, https, http), tmp_path, https):
        said = await run_at(node, f"proxies enable --behind 127.0.0.1 --http 127.0.0.1:{http}")
        assert textwrap.indent(recipe("nginx").replace("18880", str(http)), "    ") in said
        said = await run_at(node, f"serve {service.port} --host photos.test")
        assert said.startswith("https://photos.test/\n") and "that was not tried" in said

        url = f"https://127.0.0.1:{https}"
        assert await forwarded(url, "127.0.0.9", server_hostname="photos.test") == ("127.0.0.9", "https")
        async with visitor("127.0.0.9") as session, session.ws_connect(f"{url}/ws", server_hostname="photos.test") as echo:
            await echo.send_str("hello")
            assert await echo.receive_str() == "hello"


async def test_recipe_for_nginx_keeps_the_visitors_port_and_needs_no_header_host(tmp_path):
    """By HTTP/3 nginx has the host only in `$host`, as it has for a request that names it in its first line."""

    async def host_at_service(head):
        reader, writer = await asyncio.open_connection("127.0.0.1", https, ssl=unverified)
        with contextlib.closing(writer):
            writer.write(f"{head}\r\n\r\n".encode())
            return json.loads((await reader.read()).partition(b"\r\n\r\n")[2])["Host"]

    (https,), unverified = free_ports(1), ssl._create_unverified_context()
    async with Service() as service, running(nginx(tmp_path, https, service.port), tmp_path, https):
        assert await host_at_service("GET / HTTP/1.0\r\nHost: photos.test:8443") == "photos.test:8443"
        assert await host_at_service("GET https://photos.test/ HTTP/1.0") == "photos.test"


async def test_only_the_named_address_is_trusted_and_only_until_direct(tmp_path):
    http, https = free_ports(2)
    url, ports = f"http://127.0.0.1:{http}/", f"--http 127.0.0.1:{http} --https 127.0.0.1:{https}"
    async with Node() as node, Service() as service:
        assert "enable --behind 127.0.0.1" in await run_at(node, f"proxies enable {ports}")
        await run_at(node, f"serve {service.port} --host photos.test")
        assert await forwarded(url, "127.0.0.1") == ("127.0.0.1", "http")

        assert "needs --http" in await run_at(node, "proxies enable --behind 172.17.0.0/16", code=2)
        missing = f"config apply --set 'proxy.certificates=[{{cert_file: {tmp_path}/a, key_file: {tmp_path}/a}}]'"
        for line in (missing, "proxies enable"):
            assert "proxy.certificates[0] is not in force" in await run_at(node, line)
        assert "https:" not in await run_at(node, "proxies list")
        for line in ("enable --behind localhost", "disable", "enable"):
            await run_at(node, f"proxies {line}")
        assert await forwarded(url, "127.0.0.1") == ("203.0.113.9", "https")
        assert await forwarded(url, "127.0.0.9") == ("127.0.0.9", "http")
        assert not listens(https)
        assert (await (await node.connect()).certificates()).certificates == ()

        await run_at(node, "proxies enable --behind ::1")
        assert await forwarded(f"http://[::1]:{http}/", "::1") == ("203.0.113.9", "https")

        assert "--direct ends that" in await run_at(node, f"proxies enable {ports}", code=2)
        await run_at(node, f"proxies enable --direct {ports}")
        assert await forwarded(url, "127.0.0.1") == ("127.0.0.1", "http")
        assert f"http://photos.test:{http}/" in await run_at(node, "proxies list")
