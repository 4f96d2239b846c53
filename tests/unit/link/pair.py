"""Two ends of one connection in one process, with a clock that stands still unless it is moved."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from majula.identity.keys import NodeKeys
from majula.identity.trust import Trust
from majula.link.handshake import LocalSide
from majula.link.protocol import LinkProtocol
from majula.link.send_queue import SendQueue
from majula.wire.frames import Span
from majula.wire.mesh import HelloLink

TOKEN = "a token of a mesh with 128 bits"
WALL_S = 1_790_000_000.0


def keys(name: str) -> NodeKeys:
    """The same keys for the same name."""
    return NodeKeys.from_bytes(name.encode().ljust(32, b"."))


def trust(name: str, token: str = TOKEN) -> Trust:
    return Trust(node_id=name, keys=keys(name), mode="token", token=token)


def hello(name: str, **fields: object) -> HelloLink:
    own = keys(name)
    values: dict[str, object] = {
        "version": 1,
        "capabilities": ("forward.1",),
        "node_id": name,
        "key": own.public,
        "sealing_key": own.sealing,
        "boot_epoch": 1,
        "nonce": name.encode().ljust(32, b"n"),
        "link": b"l" * 16,
        **fields,
    }
    return HelloLink(**values)  # type: ignore[arg-type] # fields by name


def send_queue(**fields: int) -> SendQueue:
    return SendQueue(**{"mark_frames": 1_000, "mark_bytes": 1 << 20} | fields)


class End:
    """One end."""

    def __init__(
        self,
        name: str,
        *,
        is_dialer: bool,
        says: HelloLink | None = None,
        trusts: Trust | None = None,
        peer_id: str = "",
        certificate: bytes = b"",
        known: Mapping[str, bytes] | None = None,
        now: float = 0.0,
        metered_s: float = 0.0,
    ) -> None:
        known = {} if known is None else known
        self.name = name
        self.protocol = LinkProtocol(
            LocalSide(says or hello(name), is_dialer, peer_id, certificate),
            trusts or trust(name),
            lambda: known,
            send_queue=send_queue(),
            heartbeat_s=0.33,
            silence_s=1.0,
            message_bytes=1 << 20,
            now=now,
            metered_s=metered_s,
        )
        self.frames: list[tuple[bytes, Span]] = []

    def take(self, data: bytes, now: float) -> None:
        chunk, spans = self.protocol.receive(data, now, WALL_S)
        others = [span for span in spans if chunk[span[0] + 7] != 32]
        self.frames += [(chunk, span) for span in spans if span not in others]
        self.protocol.receive_control(chunk, others, now, WALL_S)


Tamper = Callable[[bytes], bytes]


class Pair:
    """A dialer and a listener."""

    def __init__(self, dialer: End, listener: End) -> None:
        self.dialer, self.listener = dialer, listener
        self.now = 0.0

    def turn(self, *, chunk_bytes: int = 1 << 20, to_listener: Tamper = bytes, to_dialer: Tamper = bytes) -> None:
        """Carry bytes both ways until there are none."""
        while True:
            there = to_listener(drain(self.dialer))
            back = to_dialer(drain(self.listener))
            if not there and not back:
                return
            for at in range(0, len(there), chunk_bytes):
                self.listener.take(there[at : at + chunk_bytes], self.now)
            for at in range(0, len(back), chunk_bytes):
                self.dialer.take(back[at : at + chunk_bytes], self.now)

    def codes(self) -> tuple[str, str]:
        """How each end has ended; empty: it has not."""
        return tuple(end.protocol.ended.code if end.protocol.ended else "" for end in (self.dialer, self.listener))  # type: ignore[return-value] # two


def drain(end: End) -> bytes:
    """What an end has to say now."""
    sent = b""
    while frames := end.protocol.data_to_send():
        sent += b"".join(frames)
    return sent


def linked(**listener: object) -> Pair:
    """Two ends that have shaken hands."""
    pair = Pair(End("a", is_dialer=True), End("b", is_dialer=False, **listener))  # type: ignore[arg-type] # fields by name
    pair.turn()
    return pair
