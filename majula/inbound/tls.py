"""TLS of an accepted connection, on top of its meter. Links also dial with it.

The TLS of the event loop reads the socket itself, and its protocol never learns of records without data. A peer that sends only
key updates would hold the loop for a second in each turn.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable, Iterable
from typing import Any, cast

from majula.inbound.layer import Layer

_RECORD_BYTES = 16_384
# A buffer of OpenSSL stays as large as its largest content, for the life of its connection. So large writes pass it in pieces.
_PIECE_BYTES = 65_536


class TlsLayer(Layer, asyncio.Protocol):
    """One end of TLS. Like that of asyncio, it has no half-closed connections.

    Args:
        make: returns the protocol, when the handshake has succeeded.
        shutdown_s: how long `close` waits for the peer's `close_notify`.
        is_client: this end has dialed.
    """

    def __init__(
        self, context: ssl.SSLContext, make: Callable[[], asyncio.Protocol], *, shutdown_s: float, is_client: bool = False
    ) -> None:
        super().__init__(asyncio.Protocol())
        self._make = make
        self._shutdown_s = shutdown_s
        self._loop = asyncio.get_running_loop()
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=not is_client)
        self._handshake_ended = asyncio.Event()
        self._is_established = False
        self._error: OSError | None = None
        self._shutdown: asyncio.TimerHandle | None = None

    async def handshake(self, timeout_s: float) -> None:
        """Wait until the protocol has its connection. In any other case the connection is closed.

        Raises:
            OSError: the handshake has failed, or its time is over.
        """
        if not self._tls.server_side and not self.is_closing():
            self._shake_hands()  # the client speaks first
        try:
            async with asyncio.timeout(timeout_s):
                await self._handshake_ended.wait()
        except TimeoutError:
            self._error = TimeoutError(f"no handshake within {timeout_s:g} s")
        finally:
            if not self._is_established:
                self.abort()
        if not self._is_established:
            raise self._error or ConnectionResetError("the connection was closed")

    # --- from below

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._below = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._incoming.write(data)
        if self._is_established or self._shake_hands():
            self._read()

    def eof_received(self) -> bool:
        if not self.is_closing():
            self._above.eof_received()
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        if self._shutdown is not None:
            self._shutdown.cancel()
        if isinstance(exc, OSError) and not self._is_established and not self._tls.server_side:
            self._error = self._error or exc  # a dialer tells its operator the cause
        self._handshake_ended.set()
        above = self._above
        self._above = asyncio.Protocol()  # no cycle is left for the garbage collector
        above.connection_lost(exc or self._error)

    # --- from the protocol

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "ssl_object":
            return self._tls
        return self._tls.context if name == "sslcontext" else super().get_extra_info(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not data or self.is_closing():
            return
        if len(data) > _PIECE_BYTES:
            view = memoryview(data)
            for at in range(0, len(view), _PIECE_BYTES):
                self.write(view[at : at + _PIECE_BYTES])
            return
        try:
            self._tls.write(data)
        except ssl.SSLError as error:
            self._fail(error)
        else:
            self._below.write(self._outgoing.read())

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        self.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        return False

    def is_reading(self) -> bool:
        return self._below.is_reading()

    def pause_reading(self) -> None:
        if self._shutdown is None:
            self._below.pause_reading()

    def resume_reading(self) -> None:
        self._below.resume_reading()

    def is_closing(self) -> bool:
        return self._shutdown is not None or self._below.is_closing()

    def close(self) -> None:
        """Begin the TLS shutdown.

        Input is dropped until the peer closes too. Unread input would cause a reset, which destroys our last bytes.
        """
        if self.is_closing():
            return
        self._shutdown = self._loop.call_later(self._shutdown_s, self.abort)
        with contextlib.suppress(ssl.SSLError):  # it has written `close_notify`, and wants that of the peer
            self._tls.unwrap()
        self._flush()
        self._below.resume_reading()

    # --- inside

    def _shake_hands(self) -> bool:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            return False
        except ssl.SSLError as error:
            self._fail(error)
            return False
        self._flush()
        self._is_established = True
        self._above = self._make()
        self._above.connection_made(self)
        self._handshake_ended.set()
        return True

    def _read(self) -> None:
        pieces: list[bytes] = []
        has_ended = False
        try:
            while self._incoming.pending and not has_ended:
                pieces.append(self._tls.read(_RECORD_BYTES))
                has_ended = not pieces[-1]
        except ssl.SSLWantReadError:
            self._flush()
        except ssl.SSLZeroReturnError:
            has_ended = True
        except ssl.SSLError as error:
            self._fail(error)
        if (data := b"".join(pieces)) and not self.is_closing():
            self._above.data_received(data)
        if has_ended:
            self.eof_received()
            self.close()
            self._below.close()

    def _flush(self) -> None:
        if self._outgoing.pending and not self._below.is_closing():
            self._below.write(self._outgoing.read())

    def _fail(self, error: ssl.SSLError) -> None:
        self._error = error.with_traceback(None)
        self._flush()  # the alert
        self.abort()
