"""What streams send together: the bodies of FORWARD frames."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from majula.stream.limits import TURN_BYTES
from majula.wire.mesh import INTERACTIVE

_HEADERS_BYTES = 2_048


class Outgoing(Struct):
    """The body of one FORWARD to the same role of `node`, in `lane`: `parts` joined, which are `size` bytes."""

    node: str
    lane: int
    parts: list[bytes | memoryview]
    size: int

    @property
    def frames(self) -> bytes:
        """The whole body."""
        return b"".join(self.parts)


class Packing:
    """Puts frames together into bodies."""

    def __init__(self) -> None:
        self.bodies: list[Outgoing] = []
        self._open: dict[tuple[str, int], Outgoing] = {}

    def add(
        self, node: str, lane: int, greeting: bytes, parts: Iterable[bytes | memoryview], size: int, *, turn: int = TURN_BYTES
    ) -> None:
        """Add a frame. greeting: the EPOCHS with which each body to this node begins.

        A body has one `turn` of so many bytes, or many small frames. Nothing of it is acknowledged before all of it has arrived.
        """
        body = self._open.get((node, lane))
        if body is None or body.size + size > turn + _HEADERS_BYTES:
            body = self._open[node, lane] = Outgoing(node, lane, [greeting], len(greeting))
            self.bodies.append(body)
        body.parts.extend(parts)
        body.size += size

    def take(self) -> list[Outgoing]:
        """Remove all bodies."""
        bodies = self.bodies
        self.bodies = []
        self._open.clear()
        return bodies

    def drop(self, node: str) -> None:
        """Forget the bodies for a node."""
        self.bodies = [body for body in self.bodies if body.node != node]
        self._open = {key: body for key, body in self._open.items() if body.node != node}

    def has_body(self, node: str) -> bool:
        """Whether something goes to this node by the interactive lane anyway."""
        return (node, INTERACTIVE) in self._open
