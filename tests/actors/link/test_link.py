"""A link between two nodes on loopback, by TLS: what goes over it, what is told of it, what breaks it."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
import pytest_asyncio

from majula.messages import link
from majula.messages.link import Seen
from majula.messages.supervision import Drain, Ping, Pong, Roles
from majula.wire.frames import encode_frame
from majula.wire.mesh import BULK, INTERACTIVE, TOPIC, Trace, decode_forward_header, decode_link_header
from tests.actors.supervision.rig import FAULTS, record_recovery
from tests.waiting import TIMEOUT_S

from .rig import GATEWAY, TwoNodes, frame

pytestmark = pytest.mark.asyncio(loop_scope="module")

SLOW = {"heartbeat_s": 1.0, "dead_after_s": 600.0}
"""Nobody is taken for dead because this machine is busy."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[TwoNodes]:
    """They are linked whenever a test begins."""
    async with TwoNodes(tmp_path_factory.mktemp("link"), tls="on", connections=3, **SLOW) as nodes:
        await nodes.up()
        yield nodes


async def test_both_routers_hear_who_is_linked_and_identity_of_the_new_key(nodes: TwoNodes) -> None:
    at_a, at_b = nodes.ups
    assert (at_a.peer, at_a.is_dialed, at_b.peer, at_b.is_dialed) == ("b", True, "a", False)
    assert at_a.key != at_b.key and len(at_a.sealing_key) == 32
    seen = await nodes.a.hears("identity", Seen)
    assert (seen.node_id, seen.key) == ("b", at_a.key)


async def test_frames_cross_whole_and_in_order_and_bulk_by_the_further_connections(nodes: TwoNodes) -> None:
    sent = [bytes((number % 256,)) * (number * 97 % 5_000) for number in range(800)]
    nodes.a.tell_frames(b"".join(frame("a", "b", body, sequence=number) for number, body in enumerate(sent)))
    found = await nodes.b.until_frames(GATEWAY, len(sent))
    assert [body for _, body in found] == sent and decode_forward_header(found[0][0].rest).origin == "a"
    nodes.b.frames.clear()
    nodes.a.tell_frames(b"".join(frame("a", "b", body, sequence=at, flags=BULK | TOPIC) for at, body in enumerate(sent)))
    assert sorted(body for _, body in await nodes.b.until_frames(GATEWAY, len(sent))) == sorted(sent)
    nodes.b.tell_frames(frame("b", "a", b"back", flags=INTERACTIVE, role=GATEWAY))
    ((header, body),) = await nodes.a.until_frames(GATEWAY, 1)
    assert (decode_forward_header(header.rest).role, body) == (GATEWAY, b"back")

    def is_complete(figures: link.Measured) -> bool:
        # Until a heartbeat is answered, the round trip is that of the handshake, which is 0 if it fits into a tick of the clock.
        # For heartbeats, the link reports half a tick in that case.
        return figures.sent_frames >= 2 * len(sent) and figures.least_rtt_ms is not None

    measured = await nodes.a.hears("router", link.Measured, is_complete)
    assert measured.peer == "b" and measured.rtt_ms > 0 and not measured.dropped_frames


async def test_routers_speak_over_the_link_and_a_trace_comes_back_with_each_node(nodes: TwoNodes) -> None:
    nodes.a.tell("link:client", link.Transmit("b", nodes.ups[0].connection, b"announcement"))
    received = await nodes.b.hears("router", link.Received)
    assert (received.peer, received.body) == ("a", b"announcement")
    nodes.a.tell_frames(encode_frame(Trace(7, 16, "a", "b")), by="router")
    await nodes.a.until(lambda: bool(nodes.a.others.get("router")))
    trace = decode_link_header(nodes.a.others["router"][0][6:])
    assert isinstance(trace, Trace) and trace.is_reply
    assert [node for node, _ in trace.stamps] == ["a", "b", "a"]


async def test_a_router_that_is_new_hears_of_the_links_that_stand(nodes: TwoNodes) -> None:
    nodes.a.kill("router")
    again = await nodes.a.hears("router", link.Up)
    assert (again.peer, again.connection) == ("b", nodes.ups[0].connection)


async def test_a_connection_that_the_router_ends_is_not_dialed_while_another_link_has_the_peer(nodes: TwoNodes) -> None:
    nodes.a.tell("link:client", link.Covered("b", True))
    nodes.a.tell("link:client", link.Close("b", nodes.ups[0].connection, "duplicate"))
    for end in (nodes.a, nodes.b):
        assert (await end.hears("router", link.Down)).reason == "duplicate"
    await nodes.a.hears("router", link.ChannelState, lambda state: state.channel.state == "covered")
    nodes.a.tell("link:client", link.Covered("b", False))
    await nodes.up()


async def test_another_weight_is_told_to_the_router_at_once(nodes: TwoNodes) -> None:
    nodes.a.apply_settings(msgspec.structs.replace(nodes.client, weight=5.0))
    assert (await nodes.a.hears("router", link.Up)).weight == 5.0


@pytest.mark.parametrize("fault", FAULTS)
async def test_a_link_that_dies_is_gone_at_the_other_side_and_dialed_again(
    nodes: TwoNodes, fault: str, request: pytest.FixtureRequest
) -> None:
    began, former = time.monotonic(), nodes.a.harm("link:client", fault)
    down = await nodes.b.hears("router", link.Down)
    assert down.peer == "a" and down.reason in {"closed", "reset"}
    await nodes.a.recovered("link:client", former)
    await nodes.up()
    record_recovery("link", fault, time.monotonic() - began, request.node.nodeid)
    assert nodes.a.reason("link:client").startswith(FAULTS[fault])


async def test_frames_for_a_role_that_has_just_died_do_not_come_back_as_congestion(tmp_path: Path) -> None:
    async with TwoNodes(tmp_path, **SLOW) as nodes:
        await nodes.up()
        b, server = nodes.b, nodes.b.roles["link:server"].address
        outdated = b.roles | {GATEWAY: msgspec.structs.replace(b.roles[GATEWAY], address="a999")}
        b.outside.send(server, Roles(version=1_000, entries=outdated))
        await b.outside.ask(server, Ping(1), TIMEOUT_S)
        nodes.a.tell_frames(frame("a", "b", b"request", flags=INTERACTIVE, role=GATEWAY))
        dropped = {}
        async with asyncio.timeout(TIMEOUT_S):
            while not dropped:  # a drop has no event
                pong = await b.outside.ask(server, Ping(1), TIMEOUT_S)
                assert isinstance(pong, Pong)
                dropped = {name: count for name, count in pong.statistics.items() if name.startswith("dropped_") and count}
        assert dropped == {"dropped_no_role_total": 1}


async def test_a_link_that_listens_is_killed_and_dialed_again(nodes: TwoNodes) -> None:
    nodes.b.kill("link:server")
    assert (await nodes.a.hears("router", link.Down)).peer == "b"
    await nodes.up()


async def test_a_node_that_drains_writes_what_waits_and_tells_its_peers(nodes: TwoNodes) -> None:
    nodes.b.frames.clear()
    sent = [bytes((number,)) * 20_000 for number in range(150)]
    nodes.a.tell_frames(b"".join(frame("a", "b", body, sequence=number) for number, body in enumerate(sent)))
    await nodes.b.until_frames(GATEWAY, 1)
    drained = nodes.a.act("link:client", Drain(600.0))
    assert [body for _, body in await nodes.b.until_frames(GATEWAY, len(sent))] == sent
    assert (await nodes.b.hears("router", link.Down)).reason == "draining"
    nodes.a.kill("link:client")
    await nodes.a.recovered("link:client", drained)
    await nodes.up()


async def test_a_node_that_drains_does_not_wait_for_a_peer_that_stalls(tmp_path: Path) -> None:
    async with TwoNodes(tmp_path) as nodes:
        await nodes.up()
        with nodes.b.unsupervised():
            stopped = nodes.b.kill("link:server", signal.SIGSTOP)
            try:
                nodes.a.tell_frames(frame("a", "b", bytes(1_000_000)), times=7)
                await nodes.a.hears("router", link.Measured, lambda figures: figures.queue_bytes > 0)
                nodes.a.act("link:client", Drain(600.0))
                assert (await nodes.a.hears("router", link.Down)).reason == "draining"
            finally:
                nodes.b.resume(stopped)
