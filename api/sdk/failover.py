"""One round of probes for a client whose gateway is silent. `silence` decides when it runs, and what follows.

The connection of a successful probe stays open as the *spare*, on which the client can greet. A load balancer might lead another
one to the silent gateway again.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from random import Random
from typing import TYPE_CHECKING, Any, Literal, cast

from msgspec.structs import replace

from majula.api.sdk.address import Address
from majula.api.sdk.transport import Connection, Receiver, dial, reason_of
from majula.api.sdk.trust import Secret, Trust
from majula.errors import ConnectionLost, MajulaError, PermissionDenied
from majula.wire.frames import Span, read_header
from majula.wire.headers import Reply, Welcome
from majula.wire.probes import Probe, SessionStatus, decode_status, encode_probe

if TYPE_CHECKING:
    from majula.api.sdk.http import HttpConnection

_log = logging.getLogger("majula.sdk")

PROBE_S = 3.0
"""The time for the first answer: five round trips of a satellite line."""

GRACE_S = 1.0
"""The time after the first answer in which the client's own gateway can still answer, on the old connection or a new one."""

MAX_ADDRESSES = 4
MAX_RECORDS = 5
"""A round probes so many addresses, and so many DNS records of each. If there are more, each round draws anew."""


class Spare:
    """A connection without a session, and its `Receiver`."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.connection: Connection | None = None
        """None until it is open, and when it is lost or handed over."""
        self._receiver: Receiver | None = None
        self._first_frame: tuple[bytes, Span] | None = None
        self._has_outcome = asyncio.Event()

    async def ask(self, probe: Probe) -> SessionStatus:
        """Send the probe and return its answer. Raises a MajulaError if the gateway refuses or closes."""
        if self.connection is not None and not self._has_outcome.is_set():
            self.connection.write(encode_probe(probe))
        await self._has_outcome.wait()
        if self._first_frame is None:
            raise ConnectionLost("the gateway closed the connection")
        chunk, span = self._first_frame
        header = read_header(chunk, span)
        if not isinstance(header, Reply):
            raise ConnectionLost(f"the gateway answered {header}")
        _, body, end = span
        return decode_status(chunk[body:end])

    def hand_over(self, receiver: Receiver) -> Connection:
        """Return the connection, which reports to this receiver from now on."""
        connection = self.connection
        assert connection is not None
        self.connection = None
        self._receiver = receiver
        return connection

    def frames_received(self, chunk: bytes, spans: list[Span]) -> None:
        if self._receiver is not None:
            self._receiver.frames_received(chunk, spans)
        elif spans and self._first_frame is None:
            self._first_frame = (chunk, spans[0])
            self._has_outcome.set()

    def connection_lost(self, connection: Connection, reason: str) -> None:
        self.connection = None
        self._has_outcome.set()
        if self._receiver is not None:
            self._receiver.connection_lost(connection, reason)

    def writable(self) -> None:
        if self._receiver is not None:
            self._receiver.writable()


class ProbeRound:
    """The probes of one round. Its owner calls `run`, may take the spare, and calls `close`.

    Args:
        present: the address of the silent connection.
        welcome: that of the silent session.
        token: it is used as it is, so that a stall does not send all clients to the service that makes their tokens.
    """

    def __init__(
        self,
        present: Address,
        welcome: Welcome,
        *,
        trust: Trust,
        token: Secret,
        encoding: Literal["msgpack", "json"],
        random: Random,
    ) -> None:
        self._present = present
        self._welcome = welcome
        self._trust = trust
        self._token = token
        self._encoding = encoding
        self._random = random
        self._tasks: list[asyncio.Task[None]] = []
        self._opened: list[Spare] = []
        self._answers: dict[Spare, SessionStatus] = {}
        self._has_answer = asyncio.Event()

    @property
    def spare(self) -> Spare | None:
        """The open connection whose gateway has answered first."""
        return next((spare for spare in self._answers if spare.connection is not None), None)

    async def run(self, addresses: Sequence[Address]) -> SessionStatus | None:
        """Return the answer of the session's own gateway, or else that of the others. None: there is no spare."""
        others = [address for address in addresses if address.text != self._present.text]
        self._random.shuffle(others)
        for address in [self._present, *others][:MAX_ADDRESSES]:
            self._start(self._probe_records(address))
        with suppress(TimeoutError):
            async with asyncio.timeout(PROBE_S):
                await self._has_answer.wait()
            await asyncio.sleep(GRACE_S)
        if self.spare is None:
            return None
        return min(self._answers.values(), key=("active", "idle", "absent").index)

    async def close(self) -> None:
        """End the probes, and close their connections except one that was handed over."""
        for task in self._tasks:
            task.cancel()
        connections = [spare.connection for spare in self._opened if spare.connection is not None]
        for connection in connections:
            connection.abort()
        await asyncio.wait(self._tasks)
        for connection in connections:
            await connection.wait_closed()

    def _start(self, probing: Coroutine[Any, Any, None]) -> None:
        self._tasks.append(asyncio.create_task(probing, name="majula probe"))

    async def _probe_records(self, address: Address) -> None:
        """Probe each DNS record by itself. A dial by name stops at the first machine that accepts, even if its gateway hangs."""
        if address.kind == "unix":
            await self._probe(address)
            return
        try:
            records = await asyncio.get_running_loop().getaddrinfo(address.host, None, type=socket.SOCK_STREAM)
        except OSError as error:
            _log.debug("probe.failed address=%s reason=%s", address.text, error)
            return
        ips = sorted({str(endpoint[0]) for *_, endpoint in records})
        self._random.shuffle(ips)
        for ip in ips[:MAX_RECORDS]:
            self._start(self._probe(replace(address, ip=ip)))

    async def _probe(self, address: Address) -> None:
        try:
            spare = await self._open(address, "msgpack")
            if address.kind == "http":
                status = self._status_by_node(spare)
            else:
                status = await spare.ask(Probe(self._welcome.client_id, self._welcome.secret, self._token.reveal()))
            if address.kind == "websocket" and self._encoding == "json" and status != "active":
                spare = await self._open(address, "json")  # packages have no probe, and a WebSocket keeps its encoding
        except (OSError, MajulaError) as error:
            _log.debug("probe.failed address=%s reason=%s", address.text, reason_of(error))
            return
        self._answers[spare] = status
        self._has_answer.set()

    async def _open(self, address: Address, encoding: Literal["msgpack", "json"]) -> Spare:
        spare = Spare(address)
        spare.connection = await dial(address, spare, trust=self._trust, token=self._token, encoding=encoding)
        self._opened.append(spare)
        return spare

    def _status_by_node(self, spare: Spare) -> SessionStatus:
        """HTTP has no probe, so the client stays while its own node answers. A POST on a dead socket fails by its timeout."""
        info = cast("HttpConnection", spare.connection).info
        if isinstance(info, PermissionDenied):  # the token is valid, but may not read the name of the node
            is_own = spare.address.text == self._present.text
        elif isinstance(info, MajulaError):
            raise info
        else:
            is_own = info.node == self._welcome.node_id
        return "active" if is_own else "absent"
