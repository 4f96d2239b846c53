"""Clients of real gateways whose connections fall silent, by every transport."""

from __future__ import annotations

import asyncio
import socket
from contextlib import AsyncExitStack, suppress

import pytest

from majula.api.sdk import connect, failover, session_core, silence
from majula.api.sdk.address import parse_address
from majula.api.sdk.transport import dial
from majula.api.sdk.trust import Secret, Trust
from majula.election.operations import STATUS, ElectionStatusRequest
from majula.errors import ConnectionLost, DeadlineExceeded, MajulaError
from majula.gateway import probes
from majula.gateway.settings import GatewayLimits
from majula.raft.operations import CHANGES, ChangesRequest
from majula.wire.frames import FrameReader
from majula.wire.probes import Probe, encode_probe, encode_status
from tests.security.guarded import serve_guarded
from tests.waiting import until

pytestmark = pytest.mark.slow

by_frames = pytest.mark.parametrize("way", ["majula", "ws"])
by_any_way = pytest.mark.parametrize("way", ["majula", "ws", "json", "http"])


class Balancer:
    """Leads new connections to the port `target`. They carry bytes while the `gate` of their beginning is set."""

    def __init__(self, target):
        self.accepted = 0
        self._tasks = []
        self.lead_to(target)

    def lead_to(self, target):
        self.target = target
        self.gate = asyncio.Event()
        self.gate.set()

    async def listen(self, host, port):
        self._server = await asyncio.start_server(self._accept, host, port)
        self.port = self._server.sockets[0].getsockname()[1]

    async def close(self):
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _accept(self, reader, writer):
        self.accepted += 1
        self._tasks.append(asyncio.create_task(self._join(reader, writer, self.gate)))
        self._tasks[-1].add_done_callback(lambda _: writer.close())

    async def _join(self, reader, writer, gate):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.target)
        try:
            await asyncio.gather(self._copy(reader, far_writer, gate), self._copy(far_reader, writer, gate))
        finally:
            far_writer.close()

    async def _copy(self, reader, writer, gate):
        with suppress(ConnectionError):
            while chunk := await reader.read(65_536):
                await gate.wait()
                writer.write(chunk)
        await gate.wait()
        writer.close()


class Site:
    """Makes replicas, balancers and clients for one transport."""

    def __init__(self, way, stack, directory):
        self._way = way
        self._stack = stack
        self._directory = directory

    async def replica(self, name, auth="none", **settings):
        directory = self._directory / name
        await asyncio.to_thread(directory.mkdir)
        replica = await self._stack.enter_async_context(serve_guarded(directory, auth=auth, hosts=("replicas.test",), **settings))
        replica.gateway.node_id = replica.gateway.switch.node_id = name
        if self._way == "majula":
            replica.port = replica.native_port
        return replica

    async def balancer(self, replica, host="127.0.0.1", port=0):
        balancer = Balancer(replica.port)
        await balancer.listen(host, port)
        self._stack.push_async_callback(balancer.close)
        return balancer

    def url(self, server, host="127.0.0.1"):
        return f"{self._way.replace('json', 'ws')}://{host}:{server.port}"

    async def client(self, *servers, host="127.0.0.1", **options):
        encoding = "json" if self._way == "json" else "msgpack"
        urls = [self.url(server, host) for server in servers]
        return await self._stack.enter_async_context(connect(urls, client_id="c", encoding=encoding, **options))

    async def spare(self, replica, token=""):
        spare = failover.Spare(parse_address(self.url(replica)))
        spare.connection = await dial(spare.address, spare, trust=Trust(), token=Secret(token), encoding="msgpack")
        self._stack.push_async_callback(spare.connection.wait_closed)
        self._stack.callback(spare.connection.abort)
        return spare

    async def probe(self, replica, secret="", token=""):
        spare = await self.spare(replica, token)
        return await spare.ask(Probe("c", secret, token))


@pytest.fixture
async def site(way, tmp_path, monkeypatch):
    monkeypatch.setattr(session_core, "PING_S", 1_000.0)
    monkeypatch.setattr("majula.api.sdk.http.ANSWER_S", 1_000.0)
    monkeypatch.setattr("majula.api.sdk.http.QUIET_S", 1_000.0)
    monkeypatch.setattr(session_core, "LONG_POLL_S", 0.01)
    monkeypatch.setattr(silence, "PONG_S", 0.01)
    monkeypatch.setattr(silence, "FIRST_PAUSE_S", 0.01)
    monkeypatch.setattr(failover, "GRACE_S", 0.05)
    monkeypatch.setattr(probes, "ACTIVE_S", 0.0)
    async with AsyncExitStack() as stack:
        yield Site(way, stack, tmp_path)


async def expire_request(client):
    with pytest.raises(DeadlineExceeded):
        await client.flush(timeout_s=0.01)


async def until_moved(client):
    await until(lambda: client.statistics().reconnects == 1 and client.state.name == "connected")


@by_any_way
async def test_a_client_leaves_a_silent_replica_for_another_behind_the_same_address(site):
    balancer = await site.balancer(await site.replica("a"))
    other = await site.replica("b")
    client = await site.client(balancer)
    subscription = await client.subscribe("t")
    balancer.gate.clear()
    balancer.lead_to(other.port)
    await expire_request(client)
    await until_moved(client)
    await client.publish("t", 1)
    assert (await subscription.receive()).payload == 1
    assert other.gateway.switch.session_of("c")


@pytest.mark.parametrize("way", ["majula"])
async def test_a_move_is_logged_with_the_address_that_was_left(site, caplog):
    first = await site.balancer(await site.replica("a"))
    client = await site.client(first, await site.replica("b"))
    first.gate.clear()
    await expire_request(client)
    await until_moved(client)
    assert f"gateway.silent address={site.url(first)}; the client moves, and messages under way may be lost" in caplog.messages


@by_frames
async def test_a_client_finds_the_replica_behind_a_later_dns_record(site, monkeypatch):
    first = await site.balancer(await site.replica("a"))
    await site.balancer(await site.replica("b"), "127.0.0.2", first.port)

    async def resolve(host, port, **_):
        ips = ["127.0.0.1", "127.0.0.2"] if host == "replicas.test" else [host]
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (ip, port)) for ip in ips]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", resolve)
    client = await site.client(first, host="replicas.test")
    first.gate.clear()
    await expire_request(client)
    await until_moved(client)
    assert client.node_id == "b"


@pytest.mark.parametrize("way", ["majula"])
@pytest.mark.parametrize(
    ("begin", "error"),
    [
        (lambda client: client.call("f", timeout_s=0.01), DeadlineExceeded),
        (lambda client: client.ask(CHANGES, ChangesRequest("g", 1, wait_s=10), timeout_s=60), ConnectionLost),
        (lambda client: client.ask(STATUS, ElectionStatusRequest("g", wait_s=10), timeout_s=60), ConnectionLost),
        (lambda client: client.ask(STATUS, ElectionStatusRequest("g", token="t", wait_s=10), timeout_s=0.4), DeadlineExceeded),
    ],
    ids=["call", "watch", "standby", "holder"],
)
async def test_only_a_watch_and_a_standby_move_to_the_next_address_before_they_expire(site, begin, error):
    first = await site.balancer(await site.replica("a"))
    client = await site.client(first, await site.replica("b"))
    first.gate.clear()
    with pytest.raises(error):
        await begin(client)
    await until_moved(client)


@by_frames
async def test_a_dead_connection_to_a_living_gateway_is_replaced(site):
    balancer = await site.balancer(await site.replica("a"))
    client = await site.client(balancer)
    balancer.gate.clear()
    balancer.lead_to(balancer.target)
    await expire_request(client)
    await until_moved(client)


@by_any_way
async def test_a_client_outlasts_a_stall_if_no_other_gateway_would_admit_it(site):
    balancer = await site.balancer(await site.replica("a"))
    refusing = await site.balancer(await site.replica("b", auth="token"))
    client = await site.client(balancer, refusing)
    subscription = await client.subscribe("t")
    await client.register("f", lambda _: "done")
    balancer.gate.clear()
    call = asyncio.ensure_future(client.call("f", 1, timeout_s=100))
    await client.publish("t", 1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(failover, "PROBE_S", 0.1)
        await expire_request(client)
        await until(lambda: refusing.accepted >= 3)
    balancer.gate.set()  # the gateway now reads the probes too
    assert await call == "done"
    assert (await subscription.receive()).payload == 1
    assert client.statistics().reconnects == 0


@by_frames
async def test_a_client_stays_while_its_gateway_does_not_read_it_for_its_rate(site):
    replica = await site.replica("a", auth="token")
    balancer = await site.balancer(replica)
    client = await site.client(balancer, token=replica.token("*:*", bytes_per_s=100))
    await client.publish("t", bytes(15_000), ack=True)
    await expire_request(client)
    await until(lambda: balancer.accepted >= 7 or client.statistics().reconnects)
    assert client.statistics().reconnects == 0


@by_frames
async def test_a_probe_tells_the_status_of_a_session_only_with_its_secret(site, monkeypatch):
    replica = await site.replica("a", auth="token")
    token = replica.token("*:*", bytes_per_s=10_000)
    client = await site.client(replica, token=token)
    await client.publish("t", bytes(11_000), ack=True)  # a pause for the rate, which ends
    session = replica.gateway.switch.session_of("c")
    await until(lambda: not session.is_held)
    assert await site.probe(replica, session.secret, token) == "idle"
    monkeypatch.setattr(probes, "ACTIVE_S", 1_000.0)
    assert await site.probe(replica, session.secret, token) == "active"
    assert await site.probe(replica, "wröng", token) == "absent"
    assert session.is_open
    assert len(replica.gateway.switch.sessions) == 1


async def test_a_ping_keeps_a_session_active_for_the_slowest_probe_that_counts(tmp_path):
    async with serve_guarded(tmp_path, auth="none") as replica, connect(f"ws://127.0.0.1:{replica.port}", client_id="c"):
        switch = replica.gateway.switch
        session = switch.session_of("c")
        probed_at = session.askable.heard_at + 1.5 * silence.PONG_S + failover.PROBE_S + failover.GRACE_S
        assert probes.session_status(switch, Probe("c", session.secret), probed_at) == "active"


async def test_the_answer_to_a_probe_may_come_in_pieces():
    spare = failover.Spare(parse_address("majula://127.0.0.1:1"))
    reader = FrameReader(limit_bytes=1_000)
    for byte in encode_status("idle"):
        spare.frames_received(*reader.feed(bytes([byte])))
    assert await spare.ask(Probe("c", "")) == "idle"


@by_frames
async def test_a_gateway_that_would_refuse_the_client_refuses_its_probe(site):
    replica = await site.replica("a", auth="token")
    with pytest.raises(MajulaError, match="permission_denied"):
        await site.probe(replica, token=replica.token("*:*", clients=("other",)))
    replica.gateway.switch.is_draining = True
    with pytest.raises(MajulaError, match="draining"):
        await site.probe(replica, token=replica.token("*:*", token_id="tok-2"))


@by_frames
async def test_a_malformed_or_second_probe_ends_the_connection(site):
    replica = await site.replica("a", limits=GatewayLimits(header_s=1_000))
    with pytest.raises(MajulaError, match="malformed"):
        await site.probe(replica, secret=7)
    spare = await site.spare(replica)
    assert await spare.ask(Probe("c", "")) == "absent"
    spare.connection.write(encode_probe(Probe("c", "")))
    await until(lambda: spare.connection is None)


@pytest.mark.parametrize("way", ["http"])
async def test_a_client_that_may_not_read_the_name_of_a_node_moves_to_another_address(site):
    first = await site.balancer(await site.replica("a"))
    other = await site.replica("b", auth="token")
    client = await site.client(first, other, token=other.token("publish:t"))
    first.gate.clear()
    await expire_request(client)
    await until_moved(client)
    assert other.gateway.switch.session_of("c")


@by_frames
async def test_a_client_notices_the_loss_of_the_connection_to_which_it_has_moved(site):
    first = await site.balancer(await site.replica("a"))
    second = await site.balancer(await site.replica("b"))
    client = await site.client(first, second)
    first.gate.clear()
    await expire_request(client)
    await until_moved(client)
    await second.close()
    await until(lambda: client.state.name != "connected")
