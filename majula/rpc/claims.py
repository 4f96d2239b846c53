"""The claims of nodes to the names of stores, as the RPC broker keeps them. `majula.config.changes.rival_stores` has the rules.

A claim is an entry of `node.services`, because routers of every release acknowledge that table. Its key is a line feed and the
function, which is the key of no service. So it reaches no gateway, and a broker of 0.4.0 or older drops it as malformed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Annotated, Final

import msgspec

from majula.messages.base import DECODE_ERRORS
from majula.messages.config import StoreClaim
from majula.tables.gathering import Changes
from majula.tables.mesh import split_mesh_key

NOTE_CHARACTERS: Final = 64
"""The note of a store is shorter."""

_PREFIX: Final = "\n"


class _Entry(msgspec.Struct, frozen=True, array_like=True):
    """The value in the table. It is a wire format."""

    note: Annotated[str, msgspec.Meta(max_length=NOTE_CHARACTERS)]
    is_configured: bool


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Entry).decode


class Claims:
    """The claims of this node and of the reachable ones."""

    def __init__(self) -> None:
        self.own: dict[str, bytes] = {}
        """The entries for `node.services`."""
        self._of_others: dict[str, StoreClaim] = {}  # by their keys in `mesh.services`

    def set_own(self, claims: Iterable[StoreClaim]) -> Changes:
        """Replace the claims of this node. Returns the changed keys, all without a value: gateways get no claims."""
        before = self.own
        self.own = {_PREFIX + claim.function: _encode(_Entry(claim.note, claim.state != "wanted")) for claim in claims}
        return {key: None for key in sorted(before.keys() | self.own.keys()) if before.get(key) != self.own.get(key)}

    def take(self, mesh_key: str, value: bytes) -> bool:
        """Keep an entry of `mesh.services`. False: it is no claim, or a malformed one."""
        node, key = split_mesh_key(mesh_key)
        if not key.startswith(_PREFIX):
            return False
        try:
            entry = _decode(value)
        except DECODE_ERRORS:
            return False
        function = key.removeprefix(_PREFIX)
        self._of_others[mesh_key] = StoreClaim(function, node, entry.note, "configured" if entry.is_configured else "wanted")
        return True

    def drop(self, mesh_key: str) -> None:
        """An entry of `mesh.services` is gone."""
        self._of_others.pop(mesh_key, None)

    def of_other_nodes(self, functions: Collection[str]) -> list[StoreClaim]:
        return [claim for claim in self._of_others.values() if claim.function in functions]
