"""Nodes without addresses and their signaling server, on one machine. `tests/netns` has NATs between them."""

import asyncio
import contextlib
import json
import signal
import ssl
import time
from contextlib import closing, suppress

import aiohttp
import pytest
import pytest_asyncio
import trustme
from click.testing import CliRunner

from majula.api.cli.main import main
from majula.errors import NoRoute
from majula.identity.operations import JOIN
from majula.link.admission import HALF_OPEN_ADDRESS
from majula.signaling.protocol import Packets, Report, begin_handshake, continue_handshake, decode, encode
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.cluster.rigs.node_rig import NodeRig, record_recovery
from tests.cluster.rigs.signaling_rig import SignalingRig, until_way
from tests.conformance.seed_client import SeedClient
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("signaling") / "server"
    async with SignalingRig(folder) as server, server.node("a", PATIENT) as a, server.node("b", PATIENT) as b:
        await server.until(lambda: len(server.said("signaling.online")) == 2)
        yield server, a, b


@pytest_asyncio.fixture(loop_scope="module")
async def web():
    async with aiohttp.ClientSession() as session:
        yield session


async def test_link_begins_relayed_and_becomes_direct(nodes):
    _, a, b = nodes
    client, other = await a.connect(), await b.connect()
    first = await client.connect_to_node("b")
    assert [route.next_hop for route in await client.routes()] == ["b"]
    assert (await until_way(client, "b", "direct")).address == (await other.netcheck()).public
    assert (await a.until_said("link.way_changed"))["way"] == "relayed"
    assert (await other.connect_to_node("a")).is_dialed is not first.is_dialed
    assert len(await client.links("b")) == 1


async def test_request_for_a_link_is_in_the_audit(nodes):
    client = await nodes[1].connect()
    with pytest.raises(NoRoute):
        await client.connect_to_node("audited")
    async with asyncio.timeout(TIMEOUT_S):
        while ("links.connect", "audited") not in [(entry.what, entry.detail.get("peer")) for entry in await client.audit()]:
            await asyncio.sleep(0.05)  # the answer may overtake its entry


async def test_node_that_is_not_there_is_named(nodes):
    with pytest.raises(NoRoute, match="ghost is not connected to the signaling server"):
        await (await nodes[1].connect()).connect_to_node("ghost")


async def test_server_lists_its_nodes(nodes):
    found = await (await nodes[0].connect()).signaling_nodes()
    assert [(line.node, line.state) for line in found.nodes[:2]] == [("a", "online"), ("b", "online")]


async def linked(a):
    client = await a.connect()
    await client.connect_to_node("b")
    await until_way(client, "b", "direct")
    return client


async def command(node, *words):
    result = await asyncio.to_thread(CliRunner().invoke, main, [*words, "--address", node.address()])
    return " ".join(result.output.split())


async def test_commands_show_the_way_the_nat_and_the_nodes(nodes):
    server, a, _ = nodes
    await linked(a)
    assert await command(a, "connect", "b") == "linked to b by channel signaling, direct"
    assert " direct" in await command(a, "links")
    assert "udp passes" in await command(a, "netcheck")
    assert " b online " in await command(server, "signaling", "nodes")
    assert "at its Unix socket" in await command(a, "signaling", "nodes")


async def test_capabilities_of_a_node_stay_text_in_the_terminal(nodes, web):
    server = nodes[0]
    async with await server.register(web, server.trust("odd")) as websocket, asyncio.timeout(TIMEOUT_S):
        await websocket.send_bytes(encode(Report("odd-version", ("\x1b[2Jone\ntwo", "three"))))
        while "odd-version" not in (shown := await command(server, "signaling", "nodes")):
            await asyncio.sleep(POLL_S)
    assert r"odd-version \x1b[2Jone\ntwo three" in shown


async def test_list_of_nodes_is_at_the_metrics_port_and_an_ordinary_node_says_so(nodes, web):
    server, a, _ = nodes
    path = "/majula/v1/signaling/nodes"
    listed = await (await web.get(server.url() + path)).json()
    assert "forward.1" in listed["nodes"][0]["offers"]
    assert (await web.get(f"http://127.0.0.1:{server.http_port}{path}")).status == 404
    assert "monitoring.metrics_port" in await (await web.get(a.url() + path)).text()


async def test_metrics_port_serves_no_other_operation(nodes, web):
    url = nodes[0].url()
    for path in ("/metrics", "/majula/health"):
        assert (await web.get(url + path)).status == 200
    for path in ("/majula/v1/status", "/majula/v1/tokens", "/majula/ws", "/majula/info"):
        answer = await web.get(url + path)
        assert (answer.status, "serves only /metrics" in await answer.text()) == (404, True)


async def test_server_that_is_no_public_node_has_no_joining_port(nodes, web):
    assert (await web.post(f"http://127.0.0.1:{nodes[0].http_port}/majula/v1{JOIN.path}", json={})).status == 404


@pytest.mark.parametrize(("target", "code"), [("b", None), ("ghost", "no_route"), ("", "invalid_request")])
async def test_go_api_connects_or_says_why_not(nodes, web, target, code):
    port, arguments = nodes[1].ports[0], {"target_node_id": target}
    answer = await (await web.post(f"http://127.0.0.1:{port}/majula/connect_to_node", json=arguments)).json()
    client = await SeedClient.connect(port, "go")
    client.send("CONNECT_TO_NODE", args=arguments, invokeid=7)
    result = (await client.expect("CONNECT_TO_NODE_RESPONSE", invokeid=7))["result"]
    await client.close()
    for found in (answer, result):
        assert found.get("code") == code
        assert code or (found["status"], found["target_node"]) == ("connecting", "b")


async def test_wrong_token_and_web_pages_are_refused(nodes, web):
    server = nodes[0]
    with pytest.raises(ConnectionRefusedError, match="wrong_token"):
        await server.register(web, server.trust("thief", token="guess"))
    with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
        await web.ws_connect(server.websocket_url, origin="https://example.org")


async def test_replayed_proof_is_refused(nodes, web):
    server = nodes[0]
    first, second = [await web.ws_connect(server.websocket_url) for _ in range(2)]
    handshake = begin_handshake(server.trust("recorded"), bytes(32), 0.0, is_node=True)
    await first.send_bytes(handshake.to_send[0])
    while len(handshake.to_send) < 2:
        continue_handshake(handshake, await first.receive_bytes(), 0.0, time.time())
    for frame in handshake.to_send:
        await second.send_bytes(frame)
    assert b"wrong_token" in [message.data async for message in second][-1]


async def test_a49_one_key_wins_an_id_and_replaces_its_own_connection(nodes, web):
    server = nodes[0]
    trusts = [server.trust("wanted", seed=str(number)) for number in range(10)]
    results = await asyncio.gather(*(server.register(web, trust) for trust in trusts), return_exceptions=True)
    (winner,) = [at for at, result in enumerate(results) if "another node is registered" not in str(result)]
    await server.register(web, trusts[winner])  # the former connection reads nothing, so it answers no ping
    with contextlib.suppress(ConnectionResetError):  # of its late pong
        assert [message async for message in results[winner]] == []


async def test_invalid_message_ends_only_its_connection(nodes, web):
    server = nodes[0]
    wrong, right = [await server.register(web, server.trust(name)) for name in ("wrong", "right")]
    await wrong.send_bytes(b"\xc1")
    (refusal,) = [decode(message.data) async for message in wrong]
    assert "malformed" in refusal.message
    await right.send_bytes(encode(Packets("right", [b"x"])))
    assert decode(await right.receive_bytes()) == Packets("right", [b"x"])


async def test_a52_swapped_names_make_no_link_and_an_event_names_the_server(nodes, web):
    server, a, b = nodes
    middle = await server.register(web, server.trust("middle"))

    async def swap():
        """To a and b this is a server that calls each of them `middle`."""
        async for message in middle:
            packets = decode(message.data)
            await middle.send_bytes(encode(Packets("b" if packets.node == "a" else "a", packets.datagrams)))

    async with asyncio.TaskGroup() as group:
        swapping = group.create_task(swap())
        with pytest.raises(NoRoute):
            await (await a.connect()).connect_to_node("middle")
        assert (await b.until_said("signaling.wrong_node"))["url"] == server.websocket_url
        swapping.cancel()


async def test_a53_connections_without_a_proof_are_limited_and_closed(nodes, web):
    url = nodes[0].websocket_url
    results = await asyncio.gather(*(web.ws_connect(url) for _ in range(2 * HALF_OPEN_ADDRESS)), return_exceptions=True)
    idle = [result for result in results if not isinstance(result, aiohttp.ClientError)]
    assert 0 < len(idle) <= HALF_OPEN_ADDRESS
    for websocket in idle:
        async for _ in websocket:
            pass
        assert websocket.closed


async def test_untrusted_certificate_is_named_and_tried_again_until_ca_file_is_right(nodes, tmp_path):
    server, authority, ca_file = nodes[0], trustme.CA(), tmp_path / "ca.pem"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)

    async def copy(reader, writer):
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(65_536):
                writer.write(data)

    async def end_tls(reader, writer):
        from_server, to_server = await asyncio.open_connection("127.0.0.1", server.http_port)
        await asyncio.gather(copy(reader, to_server), copy(from_server, writer))

    ca_file.write_text("no certificate")
    key = (await (await server.connect()).signaling_nodes()).key
    assert key
    async with await asyncio.start_server(end_tls, "127.0.0.1", 0, ssl=context) as proxy:
        url = f"wss://127.0.0.1:{proxy.sockets[0].getsockname()[1]}/ws"
        section = {"enabled": True, "url": url, "udp_port": server.udp_port, "ca_file": str(ca_file), "key": key}
        extra = json.dumps(section | {"reconnect_interval": 0.2})
        async with NodeRig(
            tmp_path / "tls", node_id="tls", extra=f"token: '{server.token}'\nsignaling_server: {extra}", module="majula.runner"
        ) as node:
            assert "no certificate in PEM" in (await node.until_said("signaling.unreachable"))["reason"]
            trustme.CA().cert_pem.write_to_path(ca_file)
            await node.until(lambda: "certificate is not trusted" in node.said("signaling.unreachable")[-1]["reason"])
            authority.cert_pem.write_to_path(ca_file)
            await node.until_said("signaling.registered")
            assert not node.said("child.died")


FAULTS = pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=lambda fault: fault.name)


@FAULTS
async def test_a54_direct_link_outlasts_the_server_and_nodes_register_again(nodes, fault, request):
    server, a, _ = nodes
    client = await linked(a)
    at_server, at_a, began = len(server.events), len(a.events), time.monotonic()
    await server.harm("signaling", fault)
    await server.until(lambda: {event["id"] for event in server.said("signaling.online", after=at_server)} >= {"a", "b"})
    record_recovery("signaling", fault.name, time.monotonic() - began, request.node.nodeid)
    await client.ping("b")
    assert not a.said("link.down", after=at_a)


@FAULTS
async def test_links_of_a_lost_link_actor_are_dialed_again(nodes, fault, request):
    a = nodes[1]
    client = await linked(a)
    lines, began = len(a.events), time.monotonic()
    await a.harm("link:signaling", fault)
    await a.until_said("link.up", after=lines)
    record_recovery("link:signaling", fault.name, time.monotonic() - began, request.node.nodeid)
    await until_way(client, "b", "direct")


async def test_server_with_pinned_keys_admits_only_those(tmp_path, web, nodes):
    known, other = (nodes[0].trust("a", seed=seed, mode="pinned") for seed in ("known", "other"))
    async with SignalingRig(tmp_path, more=f"mesh: {{peers: [{{id: a, key: '{known.keys.public.hex()}'}}]}}") as server:
        with pytest.raises(ConnectionRefusedError, match="other_key"):
            await server.register(web, other)
        await server.register(web, known)
        assert (await server.until_said("signaling.online"))["id"] == "a"
