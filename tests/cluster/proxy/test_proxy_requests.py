"""Requests and responses pass a proxy and a mapped path unchanged. One node with a real nginx, before gunicorn and uvicorn."""

import asyncio
import contextlib
import http.client
import json
import os
import shutil
import socket
import subprocess
import sys
from base64 import b64encode
from pathlib import Path
from typing import NamedTuple

import pytest
import pytest_asyncio
import trustme

from majula.proxy.operations import MAP, MappedPath
from majula.testing import Node
from tests.cluster.rigs.node_rig import free_ports
from tests.waiting import TIMEOUT_S

pytestmark = [
    pytest.mark.compact,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]

SERVERS = {
    "gunicorn": "echo_app:wsgi --bind fd://{} --threads 4 --limit-request-line 0 --limit-request-field_size 131072"
    " --limit-request-fields 1000 --header-map dangerous",
    "uvicorn": "echo_app:asgi --fd {} --lifespan off --http h11 --h11-max-incomplete-event-size 131072",
}
BALANCER = "127.0.0.2"
PASSWORD = "sésame: $ouvre-toi"

SET_FOR_THE_SERVICE = {"x-forwarded-for", "x-forwarded-proto", "x-forwarded-host", "x-forwarded-prefix", "x-real-ip"}
OF_ONE_CONNECTION = {"connection", "keep-alive", "transfer-encoding", "expect"}
"""With the former: the only headers that may differ, besides the time in `Date` and the length of the echo."""


class Case(NamedTuple):
    """target: below the application's path. answer: see `echo_app`."""

    target: str = "/"
    method: str = "GET"
    headers: tuple = ()
    body: bytes | list | None = None
    answer: dict | None = None


TABLE = {
    "plain": Case(),
    "query": Case("/a?b=1&b=2&c=%2F+%20&d&e=?/"),
    "encoded slash": Case("/queues/%2F/group%2fname"),
    "encoded signs": Case("/a%3Bb%2Bc%3Fd%23e%25f%20g"),
    "encoded twice": Case("/a%252Fb"),
    "encoded letters": Case("/%41%c3%A9"),
    "encoded line feed": Case("/a%0D%0Ab"),
    "empty segments": Case("//bucket//key//"),
    "one dot": Case("/./a/.b/c..d/."),
    "parameters": Case("/a;b=c/d:e@f,g=$h!*'()+~"),
    "long query": Case("/?q=" + "x" * 40_000),
    "token in the query": Case("/?access_token=abc"),
    "HEAD": Case(method="HEAD"),
    "OPTIONS": Case(method="OPTIONS"),
    "DELETE with a body": Case(method="DELETE", body=b"{}"),
    "PATCH": Case(method="PATCH", headers=(("Content-Type", "application/merge-patch+json"),), body=b"{}"),
    "PROPFIND": Case(method="PROPFIND", headers=(("Depth", "1"),), body=b"<propfind/>"),
    "MOVE": Case(method="MOVE", headers=(("Destination", "http://localhost/a%2Fb"),)),
    "empty POST": Case(method="POST", body=b""),
    "all bytes": Case(method="PUT", body=bytes(range(256))),
    "large body": Case(method="PUT", body=bytes(3 << 20)),
    "chunked body": Case(method="POST", body=[b"a", b"b" * 70_000, b"c"]),
    "compressed body": Case(method="POST", headers=(("Content-Encoding", "gzip"),), body=b"\x1f\x8b"),
    "100 Continue": Case(method="POST", headers=(("Expect", "100-continue"),), body=b"abc"),
    "underscore": Case(headers=(("api_access_token", "abc"),)),
    "repeated header": Case(headers=(("X-Tag", "a"), ("X-Tag", "b"))),
    "empty header": Case(headers=(("X-Empty", ""),)),
    "header beyond ASCII": Case(headers=(("X-Name", "Zoë"),)),
    "authorization": Case(headers=(("Authorization", "Bearer abc"),)),
    "large cookie": Case(headers=(("Cookie", "a=" + "x" * 65_000),)),
    "many headers": Case(headers=tuple((f"X-{number}", "x" * 300) for number in range(200))),
    "range": Case(headers=(("Range", "bytes=0-1"), ("Accept-Encoding", "gzip, br"))),
    "condition": Case(headers=(("If-None-Match", '"1"'),), answer={"headers": [("etag", '"1"')]}),
    "204": Case(answer={"status": 204}),
    "304": Case(answer={"status": 304, "headers": [("etag", 'W/"1"')]}),
    "redirect to another host": Case(answer={"status": 302, "headers": [("location", "https://other.test/a%2Fb")]}),
    "relative redirect": Case(answer={"status": 303, "headers": [("location", "next?a")]}),
    "401": Case(answer={"status": 401, "headers": [("www-authenticate", "Basic"), ("www-authenticate", "Bearer")]}),
    "404": Case(answer={"status": 404, "headers": [("content-type", "text/plain; charset=koi8-r")]}),
    "503": Case(answer={"status": 503, "headers": [("retry-after", "5")]}),
    "large cookies set": Case(answer={"cookie_bytes": 64_000}),
    "odd response headers": Case(answer={"headers": [("x_under", "é"), ("x-empty", ""), ("set-cookie", "a=b; Path=/")]}),
    "commands to nginx": Case(answer={"headers": [("x-accel-buffering", "yes"), ("x-accel-redirect", "/other")]}),
    "large response": Case(answer={"body_bytes": 3 << 20}),
    "chunked response": Case(answer={"body_bytes": 70_000, "chunked": True}),
}


class Response(NamedTuple):
    """seen: the request as the application got it."""

    status: int
    headers: list
    seen: dict
    rest: bytes

    def header(self, name):
        return dict(self.headers).get(name)


async def send(port, case, *, prefix="", host="localhost", source="127.0.0.1"):
    def exchange():
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S, source_address=(source, 0))
        with contextlib.closing(connection):
            headers = [("Host", host), *case.headers, ("X-Answer", json.dumps(case.answer or {}))]
            if is_chunked := isinstance(case.body, list):
                headers.append(("Transfer-Encoding", "chunked"))
            elif case.body is not None:
                headers.append(("Content-Length", len(case.body)))
            connection.putrequest(case.method, prefix + case.target, skip_host=True, skip_accept_encoding=True)
            for header in headers:
                connection.putheader(*header)
            connection.endheaders(case.body, encode_chunked=is_chunked)
            response = connection.getresponse()
            first, _, rest = response.read().partition(b"\n")
            received = [(name.lower(), value) for name, value in response.getheaders()]
            return Response(response.status, received, json.loads(first) if first.startswith(b"{") else {}, rest)

    return await asyncio.to_thread(exchange)


def comparable(response, case):
    differing = SET_FOR_THE_SERVICE | OF_ONE_CONNECTION
    if isinstance(case.body, list):
        differing |= {"content-length"}  # nginx counts chunks that it has at once
    seen = {name: value for name, value in response.seen.get("headers", {}).items() if name not in differing}
    headers = [
        (name, "" if name in ("date", "content-length") else value)
        for name, value in sorted(response.headers, key=lambda header: header[0])
        if name not in OF_ONE_CONNECTION
    ]
    return response._replace(headers=headers, seen=response.seen | {"headers": seen})


@contextlib.contextmanager
def serving(server, folder):
    """Its port, which listens at once."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        command = [sys.executable, "-m", server, *SERVERS[server].format(listener.fileno()).split(), "--log-level", "error"]
        environment = {"PYTHONPATH": str(Path(__file__).parents[1] / "rigs"), "HOME": str(folder)}
        with subprocess.Popen(command, pass_fds=[listener.fileno()], cwd=folder, env=environment) as process:
            try:
                yield listener.getsockname()[1]
            finally:
                process.terminate()


class Rig(NamedTuple):
    """Each server has the path /SERVER of `localhost`, as a proxy and as a mapped path; and /strip/SERVER with `strip`."""

    node: Node
    client: object
    http: int
    https: int
    ports: dict
    authority: trustme.CA

    @property
    def url(self):
        return f"http://127.0.0.1:{self.ports['uvicorn']}"

    async def get(self, target, *headers, method="GET", answer=None, **options):
        return await send(self.http, Case(target, method, headers, answer=answer), **options)


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def rig(tmp_path_factory):
    folder, (plain, secure), authority = tmp_path_factory.mktemp("requests"), free_ports(2), trustme.CA()
    authority.cert_pem.write_to_path(folder / "ca.pem")
    authority.issue_cert("safe.test").private_key_and_cert_chain_pem.write_to_path(folder / "safe.pem")
    proxy = {
        "http": f"127.0.0.1:{plain}",
        "https": f"127.0.0.1:{secure}",
        "certificates": [{"cert_file": f"{folder}/safe.pem", "key_file": f"{folder}/safe.pem"}],
        "ca_file": f"{folder}/ca.pem",
        "public_https_port": 443,
        "trusted_networks": [BALANCER, "10.1.0.1/255.255.0.0", "fe80::1%eth0"],
    }
    extra = f"proxy: {proxy}\ntunnel: {{expose: [{{address: 127.0.0.1, ports: [1024-65535]}}]}}"
    with contextlib.ExitStack() as stack:
        ports = {server: stack.enter_context(serving(server, folder)) for server in SERVERS}
        async with Node(extra=extra) as node:
            client = await node.connect()
            changes = []
            for server, port in ports.items():
                url = f"http://127.0.0.1:{port}"
                changes.append(client.set_proxy(server, "localhost", url, path=f"/{server}"))
                changes.append(client.set_proxy(f"strip-{server}", "localhost", url, path=f"/strip/{server}", strip=True))
                changes.append(client.ask(MAP, MappedPath(f"/{server}", "", url)))
            await asyncio.gather(*changes)
            yield Rig(node, client, plain, secure, ports, authority)


@pytest.mark.parametrize("server", SERVERS)
@pytest.mark.parametrize("way", ["proxy", "proxy with strip", "mapped path"])
async def test_requests_and_responses_equal_the_direct_ones(rig, way, server):
    port = rig.node.ports[0] if way == "mapped path" else rig.http
    prefix, seen_prefix = (f"/strip/{server}", "") if way == "proxy with strip" else (f"/{server}", f"/{server}")
    for name, case in TABLE.items():
        direct = await send(rig.ports[server], case, prefix=seen_prefix)
        assert direct.status == (case.answer or {}).get("status", 200), name
        assert comparable(await send(port, case, prefix=prefix), case) == comparable(direct, case), name


@pytest.mark.parametrize("way", ["proxy", "mapped path"])
async def test_no_spelling_forges_what_a_service_believes_of_its_proxy(rig, way):
    names = (
        "X_Forwarded_For x-forwarded_for X.Forwarded.For X_Real-IP X_FORWARDED_PROTO X-Forwarded-Ssl SCRIPT_NAME Content_Length"
    )
    case = Case("/uvicorn/", headers=tuple((name, "forged") for name in names.split()))
    seen = (await send(rig.http if way == "proxy" else rig.node.ports[0], case)).seen["headers"]
    assert "forged" not in str(seen) and seen["x-forwarded-for"] == "127.0.0.1"


# --- strip


@pytest.mark.parametrize("prefix", ["//strip//uvicorn", "/./strip/%2e/uvicorn", "/%73trip%2Fuvicor%6e"])
async def test_prefix_is_stripped_in_any_spelling(rig, prefix):
    assert (await rig.get(f"{prefix}/a%2Fb?c")).seen["target"] == "/a%2Fb?c"


async def test_only_a_page_is_redirected_to_the_closing_slash(rig):
    for method in ("GET", "HEAD"):
        response = await rig.get("/strip/uvicorn?a=%2F", method=method)
        assert (response.status, response.header("location")) == (308, "/strip/uvicorn/?a=%2F")
    assert (await rig.get("/strip/uvicorn?a", method="POST")).seen["target"] == "/?a"
    assert (await rig.get("/strip/gunicorn", ("Upgrade", "websocket"))).seen["target"] == "/"
    assert (await rig.get("/uvicorn")).seen["target"] == "/uvicorn"


async def test_location_and_cookies_get_the_prefix_where_it_is_missing(rig):
    """`<` marks where it is added, and `>` where it stands already."""
    locations = [
        *("</", "</a%2Fb//c?d=/e#f", "</strip/uvicorns", "http://localhost:81</a", "https://LOCALHOST:81</", "//localhost:81</a"),
        *(
            ">",
            ">/a",
            ">?a",
            "http://localhost:81>/a",
            "a/b",
            "?a",
            "//other.test/a",
            "http://localhost:810/",
            "app://localhost:81/",
        ),
    ]
    cookies = [f"a=b; Path={path}; HttpOnly" for path in ("/", "</admin", ">", ">/admin")]
    for name, values in (("location", locations), ("set-cookie", cookies)):
        for value in (one.replace(">", "/strip/uvicorn") for one in values):
            answer = {"status": 302, "headers": [(name, value.replace("<", ""))]}
            response = await rig.get("/strip/uvicorn/", answer=answer, host="localhost:81")
            assert response.header(name) == value.replace("<", "/strip/uvicorn")


# --- hosts and visitors


async def test_proxy_for_one_path_leaves_the_others_to_the_wildcard(rig):
    await asyncio.gather(
        rig.client.set_proxy("all", "*.shop.test", rig.url),
        rig.client.set_proxy("api", "ann.shop.test", rig.url, path="/api", strip=True),
    )
    assert [(await rig.get(path, host="ann.shop.test")).seen["target"] for path in ("/a", "/api/b")] == ["/a", "/b"]


async def test_visitor_who_pauses_an_upload_is_cut_after_the_idle_timeout(rig):
    await rig.client.set_proxy("brief", "brief.test", rig.url, idle_timeout_s=1)
    reader, writer = await asyncio.open_connection("127.0.0.1", rig.http)
    with contextlib.closing(writer):
        writer.write(b"POST / HTTP/1.1\r\nHost: brief.test\r\nContent-Length: 4\r\n\r\nab")
        assert await asyncio.wait_for(reader.read(), 45) == b""  # nginx's own limit is 60 s


async def test_forwarded_address_and_scheme_count_only_from_trusted_networks(rig):
    await rig.client.set_proxy("inner", "inner.test", rig.url, networks="192.0.2.7")
    told = ("X-Forwarded-For", "198.51.100.1, 192.0.2.7, 10.1.2.3"), ("X-Forwarded-Proto", "https")
    for source, wanted in ((BALANCER, ("192.0.2.7", "https", 200)), ("127.0.0.1", ("127.0.0.1", "http", 403))):
        seen = (await rig.get("/uvicorn/", *told, source=source)).seen["headers"]
        inner = await rig.get("/", *told, source=source, host="inner.test")
        assert (seen["x-forwarded-for"], seen["x-forwarded-proto"], inner.status) == wanted


async def test_urls_and_redirects_have_the_public_port(rig):
    assert (await rig.client.set_proxy("safe", "safe.test", rig.url)).urls == ("https://safe.test/",)
    assert (await rig.get("/a?b", host="safe.test")).header("location") == "https://safe.test/a?b"


async def test_password_admits_visitors_and_is_shown_nowhere(rig):
    async def visit(login):
        return await rig.get("/", ("Authorization", b"Basic " + b64encode(login.encode())), host="locked.test")

    command = [Path(sys.executable).with_name("majula"), *f"proxies set off --host locked.test --to {rig.url} --password".split()]
    environment = os.environ | {"MAJULA_ADDRESS": rig.node.address()}
    await asyncio.to_thread(subprocess.run, command, input=f"{PASSWORD}\r\n".encode(), env=environment, check=True)
    assert (await rig.get("/", host="locked.test")).header("www-authenticate") == 'Basic realm="proxy off"'
    assert [(await visit(login)).status for login in ("guest:", f"guest:{PASSWORD}x", f"ann:{PASSWORD}")] == [401] * 3
    seen = (await visit(f"guest:{PASSWORD}")).seen["headers"]
    assert "authorization" not in seen and seen["x-forwarded-for"] == "127.0.0.1"

    shown = str([await rig.client.proxies(), await rig.client.nginx_config(), await rig.client.audit(), rig.node.events])
    assert "locked.test" in shown and "ouvre" not in shown and "apr1" not in shown
    assert "ouvre" not in (rig.node.data_dir / "proxies.json").read_text()

    await rig.client.set_proxy("off", "locked.test", rig.url, user="ann")
    assert [(await visit(f"{user}:{PASSWORD}")).status for user in ("guest", "ann")] == [401, 200]
    await rig.client.set_proxy("off", "locked.test", rig.url, user="ann", password="other")
    assert [(await visit(f"ann:{password}")).status for password in (PASSWORD, "other")] == [401, 200]


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_grpc_streams_in_both_directions_and_keeps_its_status(rig, scheme, tmp_path):
    rig.authority.issue_cert("inner.test").private_key_and_cert_chain_pem.write_to_path(tmp_path / "own.pem")
    rig.authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    arguments = (tmp_path / "own.pem" if scheme == "https" else "", tmp_path / "ca.pem", str(rig.https))
    chat = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "tests.cluster.rigs.grpc_chat",
        *arguments,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        target = f"{scheme}://127.0.0.1:{int(await chat.stdout.readline())}"
        await rig.client.set_proxy("chat", "safe.test", target, path="/test.Chat", grpc=True, tls_name="inner.test")
        said, _ = await chat.communicate(b"\n")
        assert said == b"NOT_FOUND no more\n"
    finally:
        if chat.returncode is None:
            chat.kill()
            await chat.wait()
