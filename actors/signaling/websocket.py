"""The WebSocket between a node and the signaling server, at either end. Part of both actors."""

from __future__ import annotations

import asyncio
import secrets
import socket
import time
from collections import deque
from collections.abc import Awaitable
from contextlib import suppress
from math import inf

from aiohttp import ClientWebSocketResponse, WSMsgType, web

from majula.actors.io.waiting import until_set
from majula.errors import ProtocolError
from majula.identity.trust import Trust
from majula.link.handshake import NONCE_BYTES, State
from majula.link.settings import KnownServer
from majula.rates import Bucket
from majula.routing.claimants import ProbeTimeout
from majula.signaling.protocol import begin_handshake, continue_handshake
from majula.system.sockets import LINGER_RESET, limit_backoff, limit_silence, tcp_progress
from majula.wire.mesh import HelloLink
from majula.wire.websocket import CONTROL_BURST, CONTROL_PER_S

_QUEUE_BYTES = 256 * 1024  # an eighth of a second at the default rate of the relay
# With short pauses, the kernel would give up after 15 s. The pings decide that.
_KERNEL_TIMEOUT_MS = 900_000


class HandshakeRefused(ConnectionRefusedError):
    """One end has refused the other. code: a refusal code of the handshake of a link."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


class SignalingSocket:
    """Binary messages with a bounded queue, and pings. The WebSocket must not answer pings itself.

    Its methods raise OSError when the connection ends, with the reason, and ProtocolError.
    """

    def __init__(self, websocket: web.WebSocketResponse | ClientWebSocketResponse) -> None:
        self._websocket = websocket
        self._queue: deque[bytes] = deque()
        self._queue_bytes = 0
        self._has_waiting = asyncio.Event()
        self._pinged_at = inf  # of the ping without an answer
        self._owes_ping = False
        self._heard_at = -inf
        self._has_pinged = asyncio.Event()
        self._has_pong = asyncio.Event()
        self._probes: dict[bytes, asyncio.Future[bool]] = {}  # by the payloads of their pings
        self._owed_probes: list[bytes] = []
        self._has_ended = False
        self._controls = Bucket(CONTROL_PER_S, CONTROL_BURST)
        self.rtt_s = 0.0
        self.peer: HelloLink | None = None  # once the handshake has succeeded
        self.peer_issued_at = 0.0  # of the certificate in the handshake

    async def handshake(
        self, trust: Trust, *, is_node: bool, server: KnownServer | None = None, is_metered: bool = False
    ) -> HelloLink:
        """Returns the other end's HELLO. The caller limits the time."""
        nonce = secrets.token_bytes(NONCE_BYTES)
        clock_ms = 0 if is_node else round(1e3 * time.time())
        handshake = begin_handshake(
            trust, nonce, time.monotonic(), is_node=is_node, server=server, is_metered=is_metered, clock_ms=clock_ms
        )
        while True:
            while handshake.to_send:
                await self._websocket.send_bytes(handshake.to_send.pop(0))
            if handshake.refusal is not None:
                raise HandshakeRefused(handshake.refusal.code, handshake.refusal.message)
            if handshake.state == State.OPEN:
                assert handshake.peer is not None and handshake.accepted is not None
                self.peer_issued_at = handshake.accepted.issued_at
                self.rtt_s = handshake.rtt_s
                self.peer = handshake.peer
                self._limit_backoff()
                return handshake.peer
            continue_handshake(handshake, await self.receive(), time.monotonic(), time.time())

    async def receive(self) -> bytes:
        """The next message."""
        while True:
            message = await self._websocket.receive()
            self._heard_at = time.monotonic()
            match message.type:
                case WSMsgType.BINARY:
                    return bytes(message.data)
                case WSMsgType.PING:
                    await self._websocket.pong(message.data)
                case WSMsgType.PONG:
                    if (probe := self._probes.pop(bytes(message.data), None)) is not None:
                        probe.set_result(True)
                    elif self._pinged_at < inf and not message.data:
                        self.rtt_s = time.monotonic() - self._pinged_at
                        self._pinged_at = inf
                        self._has_pong.set()
                case WSMsgType.TEXT:
                    raise ProtocolError("a text message: the signaling of Majula for Go is another protocol")
                case _:
                    raise ConnectionResetError("the connection was closed")
            self._limit_backoff()
            await self._count_control()

    def _limit_backoff(self) -> None:
        """Let TCP try again within four round trips. It would else miss the short gaps between stalls, and relayed links end."""
        connection = self._websocket.get_extra_info("socket")
        if connection is None or connection.fileno() < 0:
            return
        with suppress(OSError):  # a Unix socket, or a system without these figures
            rtt_us, *_ = tcp_progress(connection)
            limit_silence(connection, _KERNEL_TIMEOUT_MS)
            limit_backoff(connection, 4 * rtt_us / 1e6)

    async def _count_control(self) -> None:
        """Too many pings and pongs end a handshake. Later they are read slowly, as they may have piled up during a stall."""
        now = time.monotonic()
        self._controls.take(1, now)
        if wait_s := self._controls.wait_for_debt_s(now):
            if self.peer is None:
                raise ProtocolError("too many control frames before the proof")
            await asyncio.sleep(wait_s)

    def send(self, message: bytes) -> bool:
        """Queue a message. False: the queue is full."""
        if self._queue_bytes >= _QUEUE_BYTES:
            return False
        self._queue.append(message)
        self._queue_bytes += len(message)
        self._has_waiting.set()
        return True

    async def answers(self) -> bool:
        """Ping the other end while `run` runs. False: it is silent, or the connection has ended."""
        if self._has_ended:
            return False
        timeout = ProbeTimeout(time.monotonic(), rtt_s=self.rtt_s)
        payload = secrets.token_bytes(8)
        answer = self._probes[payload] = asyncio.get_running_loop().create_future()
        self._owed_probes.append(payload)
        self._has_waiting.set()
        try:
            while not answer.done() and not timeout.is_over(time.monotonic(), self._heard_at):
                await asyncio.wait([answer], timeout=timeout.deadline(self._heard_at) - time.monotonic())
        finally:
            self._probes.pop(payload, None)
        return answer.done() and answer.result()

    def ping(self) -> None:
        """Ping the other end while `run` runs, unless a ping awaits its answer."""
        if self._pinged_at == inf:
            self._pinged_at = time.monotonic()
            self._owes_ping = True
            self._has_pinged.set()
            self._has_waiting.set()

    async def until_silent(self, silence_s: float) -> None:
        """Return when nothing has arrived for so long after a ping of `run`."""
        while (left_s := self._dead_at(silence_s) - time.monotonic()) > 0:
            self._has_pinged.clear()
            await until_set(self._has_pinged, left_s if left_s < inf else None)
        self._has_pong.clear()

    async def until_pong(self) -> None:
        """After `until_silent`, wait for the answer. Other messages do not count: each direction of TCP recovers by itself."""
        await self._has_pong.wait()

    def reset_on_close(self) -> None:
        """Let the other end learn of the close at once. An orderly one would wait behind what TCP still repeats."""
        connection = self._websocket.get_extra_info("socket")
        if connection is not None:
            with suppress(OSError):  # it has ended already
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)

    async def run(self, *works: Awaitable[None], ping_s: float, pong_s: float, write_s: float, is_metered: bool = False) -> None:
        """Write and ping, until that or one of the works ends.

        Args:
            pong_s: the longest silence after a ping. Any message ends it, since the answer may wait behind relayed packets.
            write_s: the longest time to write what is queued.
            is_metered: ping only after `ping_s` of silence.
        """
        tasks = [
            asyncio.ensure_future(work)
            for work in (*works, self._write(write_s), self._ping(ping_s, pong_s, is_metered=is_metered))
        ]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._has_ended = True
            while self._probes:
                self._probes.popitem()[1].set_result(False)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        try:
            min(done, key=tasks.index).result()
        except TimeoutError:
            self.reset_on_close()  # TCP would otherwise repeat what is unanswered each second, for 15 minutes
            raise

    async def _write(self, write_s: float) -> None:
        while await self._has_waiting.wait():
            self._has_waiting.clear()
            async with asyncio.timeout(write_s):
                if self._owes_ping:
                    self._owes_ping = False
                    await self._websocket.ping()
                while self._owed_probes:
                    await self._websocket.ping(self._owed_probes.pop())
                for _ in range(len(self._queue)):
                    message = self._queue.popleft()
                    self._queue_bytes -= len(message)
                    await self._websocket.send_bytes(message)

    async def _ping(self, ping_s: float, pong_s: float, *, is_metered: bool) -> None:
        ping_at = time.monotonic() + ping_s
        while True:
            await asyncio.sleep(min(ping_at, self._dead_at(pong_s)) - time.monotonic())
            now = time.monotonic()
            if now >= self._dead_at(pong_s):
                raise TimeoutError("a ping was not answered")
            if is_metered:
                ping_at = max(ping_at, self._heard_at + ping_s)
            if now >= ping_at:
                ping_at = now + ping_s
                self.ping()

    def _dead_at(self, pong_s: float) -> float:
        return max(self._pinged_at, self._heard_at) + pong_s
