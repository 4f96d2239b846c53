"""The operations guide's two gateways behind one nginx, with both configurations taken from the guide."""

import asyncio
import contextlib
import re
import shutil
import ssl

import aiohttp
import pytest
import trustme

from majula.testing import Node, free_ports
from tests.cluster.rigs.proxy_rig import web_server
from tests.documents.blocks import replaced
from tests.documents.walking import section
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")

HOST = "node.example.org"
# The hash depends on the gateways' ports. With so many addresses, the chance that all reach one gateway is negligible.
ADDRESSES = [f"127.0.0.{number}" for number in range(1, 33)]
SUBSCRIBE = {"method": "SUBSCRIBE", "topic": "news", "sync": True, "id": 2}


def configuration(language, node):
    (text,) = [block.text for block in section("docs/guides/operations.md", "Use more cores") if block.language == language]
    return re.sub("1808([01])", lambda port: str(node.ports[int(port[1])]), text)


class GuideNode(Node):
    async def start(self):
        own_lines, _, _ = self.config.read_text().partition("majula_servers:")
        self.config.write_text(own_lines + configuration("yaml", self))
        await super().start()


@contextlib.asynccontextmanager
async def nginx_before(node, folder, port, authority):
    certificate = authority.issue_cert("127.0.0.1")
    certificate.cert_chain_pems[0].write_to_path(folder / "node.crt")
    certificate.private_key_pem.write_to_path(folder / "node.key")
    paths = "".join(f"{kind}_temp_path temp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    private = {"listen 443": f"listen 127.0.0.1:{port}", "/etc/ssl/": "", "http {": f"http {{ access_log off; {paths}"}
    (folder / "nginx.conf").write_text(replaced(configuration("nginx", node), private))
    options = ["-p", folder, "-c", "nginx.conf", "-e", "stderr", "-g", "daemon off; master_process off; pid pid;"]
    async with web_server([shutil.which("nginx"), *options], folder, port):
        yield


async def until_line(stream, text):
    async for line in stream.content:
        if text.encode() in line:
            return
    pytest.fail(f"the stream has ended without {text}")


async def subscribe_by_websocket(http):
    websocket = await http.ws_connect("/majula/ws", protocols=["majula.v1.json"])
    for package in ({"method": "REGISTER_CLIENT", "id": 1}, SUBSCRIBE):
        await websocket.send_json(package)
        assert (await websocket.receive_json())["method"] == "ACK"
    return websocket


async def subscribe_by_event_stream(http):
    stream = await http.get("/majula/v1/topics/news/messages?sync=true")
    await until_line(stream, ": subscribed")
    return stream


async def subscribe_by_session(http):
    opened = await (await http.post("/majula/v1/sessions", json={})).json()
    path, headers = f"/majula/v1/sessions/{opened['session']}", {"Majula-Session": opened["secret"]}
    stream = await http.get(f"{path}/events", headers=headers)
    async with http.post(f"{path}/packages", headers=headers, json={"packages": [SUBSCRIBE]}):
        await until_line(stream, '"ACK"')
    return stream


async def test_clients_of_each_transport_reach_both_gateways_and_all_get_a_publication(tmp_path):
    (port,) = free_ports(1)
    authority = trustme.CA()
    tls = ssl.create_default_context(cadata=authority.cert_pem.bytes().decode())
    async with (
        GuideNode(gateways=2) as node,
        nginx_before(node, tmp_path, port, authority),
        contextlib.AsyncExitStack() as stack,
        asyncio.timeout(TIMEOUT_S),
    ):
        owner = await node.connect()
        token = await owner.create_token(["subscribe:news"])
        headers = {"Host": HOST, "Authorization": f"Bearer {token.secret}"}
        browsers = []
        for address in ADDRESSES:
            connector = aiohttp.TCPConnector(local_addr=(address, 0), ssl=tls)
            http = aiohttp.ClientSession(f"https://127.0.0.1:{port}", connector=connector, headers=headers, raise_for_status=True)
            browsers.append(await stack.enter_async_context(http))
        websockets = await asyncio.gather(*map(subscribe_by_websocket, browsers))
        streams = await asyncio.gather(*map(subscribe_by_event_stream, browsers), *map(subscribe_by_session, browsers))

        await owner.publish("news", "for everyone")
        for websocket in websockets:
            assert (await websocket.receive_json())["args"] == "for everyone"
        for stream in streams:
            await until_line(stream, "for everyone")

        async def are_at_both_gateways():
            visitors = [client for client in (await owner.clients()).clients if client.client != owner.client_id]
            return len({client.gateway for client in visitors}) == 2

        await until(are_at_both_gateways)
