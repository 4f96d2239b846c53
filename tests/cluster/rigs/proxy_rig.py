"""A node with a real nginx, a linked node, and services to put behind them."""

import asyncio
import contextlib
import shlex
import socket
import ssl
import struct
from collections import Counter

import aiohttp
import trustme
from aiohttp import web
from yarl import URL

from majula.proxy import operations
from majula.proxy.operations import ProxiesRequest, ProxySetRequest
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.node_rig import free_ports
from tests.cluster.rigs.terminal import run_majula
from tests.documents.blocks import blocks_of
from tests.named import REPOSITORY
from tests.waiting import until

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def recipe(language):
    """The block of this language in the guide to proxies."""
    guide = (REPOSITORY / "docs/guides/proxies.md").read_text()
    return next(block.text for block in blocks_of(guide) if block.language == language)


async def run_at(node, line, *, code=0, **more):
    """What a command of `majula` prints to both streams. It must end with this code."""
    found, out, err = await run_majula(*shlex.split(line), "--address", node.address(), **more)
    assert found == code, out + err
    return out + err


def listens(port):
    with socket.socket() as sock:
        return sock.connect_ex(("127.0.0.1", port)) == 0


@contextlib.asynccontextmanager
async def web_server(command, folder, port):
    """Run a Caddy or nginx whose configuration is in this folder."""
    process = await asyncio.create_subprocess_exec(*command, cwd=folder, env={"HOME": str(folder)})
    try:
        await until(lambda: listens(port))
        yield
    finally:
        process.kill()
        await process.wait()


class Service:
    """It answers with what it was asked. `/ws` echoes, `/events` never ends. seen: paths. health: status of `/health`.

    respond: gets each request first, and returns a response of its own or None.
    """

    def __init__(self, tls=None, *, host="127.0.0.1", respond=lambda request: None):
        self._host = host
        self._respond = respond
        (self.port,), self.seen, self.health, self._tls = free_ports(1), [], 200, tls
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}"

    async def __aenter__(self):
        self._runner = web.ServerRunner(web.Server(self._answer, handler_cancellation=True), shutdown_timeout=0.01)
        await self._runner.setup()
        await web.TCPSite(self._runner, self._host, self.port, ssl_context=self._tls).start()
        return self

    async def __aexit__(self, *_):
        await self._runner.cleanup()

    async def _answer(self, request):
        if (own := self._respond(request)) is not None:
            return own
        if request.path == "/health":
            return web.Response(status=self.health)
        self.seen.append(request.raw_path)
        if request.path == "/ws":
            await (answer := web.WebSocketResponse()).prepare(request)
            async for message in answer:
                await answer.send_str(message.data)
            return answer
        if request.path == "/events":
            await (answer := web.StreamResponse(headers={"Content-Type": "text/event-stream"})).prepare(request)
            await answer.write(b"data: 1\n\n")
            await asyncio.Event().wait()
        size = sum([len(piece) async for piece in request.content.iter_any()])
        return web.json_response({"port": self.port, "path": request.raw_path, "size": size, **request.headers})


class ProxyRig:
    """The proxy NAME has the host NAME.test. Certificates are `one`, `two` and that of lego; their files are missing at first."""

    @contextlib.asynccontextmanager
    async def running(self, folder, relays=()):
        self.folder, (self.http, self.https), self.authority = folder, free_ports(2), trustme.CA()
        self.authority.cert_pem.write_to_path(folder / "ca.pem")
        self.trust = ssl.create_default_context(cafile=folder / "ca.pem")
        names = ("one", "two", "lego/certificates/acme.test")
        proxy = {
            "http": f"127.0.0.1:{self.http}",
            "https": f"127.0.0.1:{self.https}",
            "certificates": [{"cert_file": f"{folder}/{name}.crt", "key_file": f"{folder}/{name}.key"} for name in names],
            "challenge_dir": str(folder),
            "ca_file": f"{folder}/ca.pem",
        }
        more = {"*": PATIENT + "\ntunnel: {expose: [{address: 127.0.0.1, ports: [1024-65535]}]}", "a": f"proxy: {proxy}"}
        connector = aiohttp.TCPConnector(force_close=True)
        async with (
            MeshRig(folder, relays=relays, more=more) as mesh,
            aiohttp.ClientSession(connector=connector) as self.session,
        ):
            self.node, self.client = mesh.nodes["a"], await mesh.client("a")
            self.mesh = mesh
            self.nginx = self.node.run_dir / "nginx"
            yield self

    async def set(self, name, *targets, **options):
        return await self.client.ask(operations.SET, ProxySetRequest(name, (f"{name}.test",), targets, **options))

    async def ask(self, operation):
        return await self.client.ask(operation, ProxiesRequest())

    async def line(self, name):
        return next(line for line in (await self.ask(operations.LIST)).proxies if line.name == name)

    async def until_down(self, name):
        """The error of its first target."""

        async def error():
            target = (await self.line(name)).targets[0]
            return target.state == "down" and target.error

        return await until(error)

    def request(self, name, path="/", method="GET", headers=(), **options):
        url, headers = URL(f"http://127.0.0.1:{self.http}{path}", encoded=True), {"Host": f"{name}.test", **dict(headers)}
        return self.session.request(method, url, headers=headers, allow_redirects=False, **options)

    async def get(self, *request, **options):
        """What the service has seen, or the status of a refusal."""
        async with self.request(*request, **options) as answer:
            return await answer.json() if answer.status == 200 else answer.status

    def websocket(self, name):
        return self.session.ws_connect(f"http://127.0.0.1:{self.http}/ws", headers={"Host": f"{name}.test"})

    def issue(self, file, host, **options):
        """Returns the certificate as DER."""
        made = self.authority.issue_cert(host, **options)
        made.private_key_pem.write_to_path(self.folder / f"{file}.key")
        made.cert_chain_pems[0].write_to_path(self.folder / f"{file}.crt")
        return ssl.PEM_cert_to_DER_cert(made.cert_chain_pems[0].bytes().decode())

    async def handshake(self, name):
        """The certificate and the protocol that a browser would get."""
        context = ssl.create_default_context(cafile=self.folder / "ca.pem")
        context.set_alpn_protocols(["h2", "http/1.1"])
        _, writer = await asyncio.open_connection("127.0.0.1", self.https, ssl=context, server_hostname=f"{name}.test")
        with contextlib.closing(writer):
            tls = writer.get_extra_info("ssl_object")
            return tls.getpeercert(True), tls.selected_alpn_protocol()


class RawService:
    """`/part` begins a response without a length. `/drop` closes. Paths that end in `held` wait for `release`.

    seen: by method and path. writers: the last one of each path.
    """

    def __init__(self, host="127.0.0.1"):
        self.host, self.seen, self.writers, self.release, self._open = host, Counter(), {}, asyncio.Event(), set()

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._serve, self.host, 0, backlog=4_096)
        self.address = f"{self.host}:{self._server.sockets[0].getsockname()[1]}"
        self.url = f"http://{self.address}"
        return self

    async def __aexit__(self, *_):
        self._server.close()
        self.release.set()
        for writer in self._open:
            writer.close()

    async def _serve(self, reader, writer):
        self._open.add(writer)
        with contextlib.suppress(OSError, EOFError), contextlib.closing(writer):
            while True:
                method, path = (await reader.readuntil(b"\r\n\r\n")).decode().split()[:2]
                self.seen[method, path] += 1
                self.writers[path] = writer
                if path == "/drop":
                    return
                if path.endswith("held"):
                    await self.release.wait()
                writer.write(b"HTTP/1.0 200 OK\r\n\r\npart" if path == "/part" else OK)

    def reset(self, path):
        self.writers[path].get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.writers[path].transport.abort()


@contextlib.asynccontextmanager
async def visitor(port, name, path="/", method="GET", end="\r\n"):
    """Unlike a library, it repeats nothing."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        writer.write(f"{method} {path} HTTP/1.1\r\nHost: {name}\r\n{end}".encode())
        yield reader, writer


async def read_status(reader):
    return (await reader.readuntil(b"\r\n\r\n"))[9:12].decode()
