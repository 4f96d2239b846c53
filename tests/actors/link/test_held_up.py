"""Frames that wait for a process that is held up."""

from __future__ import annotations

import signal
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import psutil
import pytest

from majula.actors.link import actor
from majula.actors.link.outboxes import RoleOutboxes
from majula.actors.link.sockets import LinkSocket, split
from majula.actorsystem.outbox import DATA_HIGH_BYTES
from majula.messages import link
from majula.wire.frames import encode_frame, find_frames
from majula.wire.headers import Publish
from majula.wire.mesh import INTERACTIVE, Mark, read_forward
from tests.waiting import until

from .probe import FramesProbe, HeardFrames
from .rig import GATEWAY, TwoNodes, frame

PUBLISH = encode_frame(Publish("topic"), bytes(1 << 19))


async def test_last_mark_reaches_a_gateway_whose_outbox_was_full(tmp_path: Path) -> None:
    mark = encode_frame(Mark({"b": 1}))
    count = 3 * DATA_HIGH_BYTES // len(PUBLISH)
    # A frame for the router shows how far both links have got. It overtakes only the publications in the send queue.
    barrier = frame("a", "b", b"", flags=INTERACTIVE, role="router")
    async with TwoNodes(tmp_path, dead_after_s=600.0, queue_bytes=64 << 20) as nodes:
        await nodes.up()
        with nodes.b.unsupervised():
            nodes.b.kill(GATEWAY, signal.SIGSTOP)
            for number, body in enumerate([PUBLISH] * count + [PUBLISH + mark], 1):
                nodes.a.tell_frames(frame("a", "b", body, sequence=number) + barrier)
                await nodes.b.until_frames("router", number)
            sent_bytes = (count + 1) * len(PUBLISH)
            await nodes.a.hears("router", link.Measured, lambda now: now.sent_bytes > sent_bytes and not now.queue_bytes)
            nodes.a.tell_frames(barrier)
            await nodes.b.until_frames("router", count + 2)
            nodes.b.kill(GATEWAY, signal.SIGCONT)
        arrived = await nodes.b.until_frames(GATEWAY, 1)
        await nodes.b.until(lambda: arrived[-1][1] == mark)
        assert len(arrived) < count


@pytest.mark.parametrize("tls", ["on", "off"])
async def test_link_reads_no_more_than_a_gateway_that_is_behind_can_take(tmp_path: Path, monkeypatch, tls: str) -> None:
    monkeypatch.setattr(actor, "_HOLD_S", 600.0)
    monkeypatch.setattr(FramesProbe, "on_frames", report_without_bodies)
    count = 6 * DATA_HIGH_BYTES // len(PUBLISH)  # more than the buffers of the kernel take
    async with TwoNodes(tmp_path, dead_after_s=600.0, queue_bytes=256 << 20, tls=tls) as nodes:
        await nodes.up()
        with nodes.b.unsupervised():
            nodes.b.kill(GATEWAY, signal.SIGSTOP)
            nodes.a.tell_frames(b"".join(frame("a", "b", PUBLISH, sequence=number + 1) for number in range(count)))
            await nodes.a.hears("router", link.Measured, lambda now: now.queue_bytes > DATA_HIGH_BYTES)
            nodes.b.kill(GATEWAY, signal.SIGCONT)
        arrived = await nodes.b.until_frames(GATEWAY, count)
        assert [(forward.sequence, body) for forward, body in arrived] == [(number + 1, b"") for number in range(count)]


def report_without_bodies(probe: FramesProbe, frames: bytes, sender: str) -> None:
    """The bodies would overflow the probe's own outbox."""
    for span in find_frames(frames, 0, len(frames)):
        probe._report(HeardFrames(probe.role, frame("a", "b", b"", sequence=read_forward(frames, span).sequence)))


@pytest.mark.parametrize(
    ("role", "queued_bytes", "is_behind"),
    [
        (GATEWAY, DATA_HIGH_BYTES // 2 - 1, False),
        (GATEWAY, DATA_HIGH_BYTES // 2, True),
        (GATEWAY, DATA_HIGH_BYTES - 1, True),
        (GATEWAY, DATA_HIGH_BYTES, False),
        ("gateway:down", DATA_HIGH_BYTES // 2, False),
    ],
)
def test_link_waits_for_no_role_that_keeps_up_or_hangs_or_is_down(role: str, queued_bytes: int, is_behind: bool) -> None:
    owner = Mock(roles=lambda: {GATEWAY: "a.1"}, outbox_bytes=lambda _: queued_bytes)
    outboxes = RoleOutboxes(owner, Mock(), counts=Mock(), schedule_flush=Mock())
    assert outboxes.is_behind(role) == is_behind


def test_socket_is_held_only_in_a_short_period_and_then_not_for_a_long_one() -> None:
    loop = Mock()
    sock = LinkSocket(SimpleNamespace(loop=loop), address="")
    sock._transport = transport = Mock(is_closing=lambda: False)

    def is_held_at(now: float, *, must_wait: bool = True) -> bool:
        loop.time.return_value = now
        transport.reset_mock()
        sock.hold_reading(lambda: must_wait, 0.5)
        assert transport.pause_reading.called != transport.resume_reading.called
        return transport.pause_reading.called

    assert is_held_at(100.0)
    assert not is_held_at(100.1, must_wait=False)
    assert [is_held_at(now) for now in (100.4, 100.5, 110.4, 110.5, 110.9, 111.0)] == [True, False, False, True, True, False]


async def test_kernel_keeps_no_connection_to_a_stalled_peer_that_is_removed(tmp_path: Path) -> None:
    async with TwoNodes(tmp_path, tls="on") as nodes:
        await nodes.up()
        _, port = split(nodes.client.address)

        def connections_to_peer() -> set[tuple[str, int]]:
            return {found.laddr for found in psutil.net_connections("tcp4") if found.raddr == ("127.0.0.1", port)}

        first = split(nodes.ups[1].address)
        assert first in connections_to_peer()
        with nodes.b.unsupervised():
            nodes.b.kill("link:server", signal.SIGSTOP)
            nodes.a.tell_frames(frame("a", "b", b"wakes the link"))
            await nodes.a.hears("router", link.Stalled)
            nodes.a.tell("link:client", link.TrustChanged(1, b"", {}, frozenset([nodes.ups[0].key]), {}), by="identity")
            await nodes.a.hears("router", link.Down)
            process = psutil.Process(nodes.a.roles["link:client"].pid)
            await until(lambda: all(found.laddr != first for found in process.net_connections("tcp4")), poll_s=0.01)
            assert first not in connections_to_peer()
            nodes.b.kill("link:server", signal.SIGCONT)
