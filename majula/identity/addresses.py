"""The address of the public node, as the mesh's authority announces it, and how nodes pass it on.

Notices are numbered, so no clock matters. A node keeps the highest one that it has seen, and so a restored authority gets its
newest notice back from any member.

They travel beside the removals, as two more rows of that table. Former versions ignore them.

    address       the highest notice of the node
    progress      what the node has done about it
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated, Final, Literal

import msgspec
from msgspec.structs import replace

from majula.datadir import FORMAT, decode_stored
from majula.identity.keys import NodeKeys, verify
from majula.identity.operations import Hex32, NodeId, Signature
from majula.identity.removals import LISTED
from majula.identity.settings import FORMER_ADDRESSES
from majula.messages.base import DECODE_ERRORS

ADDRESS: Final = "address"
PROGRESS: Final = "progress"
REASON_CHARACTERS: Final = 400

_Address = Annotated[str, msgspec.Meta(max_length=300)]


class Notice(msgspec.Struct, frozen=True):
    """The authority's announcement of its address."""

    serial: Annotated[int, msgspec.Meta(ge=0)]
    node: NodeId
    """The id of the authority."""
    address: _Address
    """HOST:PORT of its joining port."""
    former: Annotated[tuple[_Address, ...], msgspec.Meta(max_length=FORMER_ADDRESSES)]
    """The addresses before this one, the oldest first."""
    signature: Signature
    """The authority's signature, in hexadecimal."""

    @property
    def rank(self) -> tuple[int, str]:
        """A restored authority may use a serial again. The signature then decides, so that all nodes agree."""
        return self.serial, self.signature

    def signed_bytes(self) -> bytes:
        return f"majula address 1\0{self.serial} {self.node} {' '.join((self.address, *self.former))}".encode()


class Progress(msgspec.Struct, frozen=True):
    """What a node has done about the notice with this signature. The states are those of `MemberAddress`."""

    notice: str = ""
    state: Literal["silent", "moved", "own", "unreachable", "unstored"] = "silent"
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARACTERS)] = ""


class _AddressFile(msgspec.Struct, frozen=True):
    version: int
    authority: Hex32
    notice: Notice | None
    in_file: str


class AddressBook:
    """What one node knows of the address.

    Args:
        authority: the public key of this node's authority.
        data: a former result of `encode`. That of another authority is ignored.
    Raises:
        ValueError: `data` is damaged.
    """

    def __init__(self, authority: bytes, data: bytes | None = None) -> None:
        self._authority = authority
        self.notice: Notice | None = None
        self.in_file = ""
        """The last announced address that this node's file has had. Another one there is a decision of its owner."""
        stored = None if data is None else decode_stored(data, _AddressFile)
        if stored is not None and stored.authority == authority.hex():
            self.notice = stored.notice
            self.in_file = stored.in_file

    @property
    def has_moved(self) -> bool:
        """Whether the public node is known to have had another address."""
        return self.notice is not None and bool(self.notice.former)

    def add(self, notice: Notice) -> None:
        """Keep a notice if it is the highest, and the authority has signed it."""
        is_higher = self.notice is None or notice.rank > self.notice.rank
        if is_higher and verify(self._authority, notice.signed_bytes(), bytes.fromhex(notice.signature)):
            self.notice = notice

    def sign(self, authority: NodeKeys, node: str, address: str, served: Sequence[str]) -> None:
        """As the authority, announce the address of its file. served: `public.former` of that file."""
        history: list[str] = []
        serial = 0
        if self.notice is not None:
            history = [*self.notice.former, self.notice.address]
            serial = self.notice.serial
        given_up = [earlier for earlier in dict.fromkeys(history) if earlier not in served]
        former = [earlier for earlier in (*given_up, *served) if earlier != address]
        former = former[-FORMER_ADDRESSES:]
        # The first address is no news. With the lowest serial, that of a restored authority beats no move.
        if former:
            serial += 1
        unsigned = Notice(serial, node, address, tuple(former), "")
        self.notice = replace(unsigned, signature=authority.sign(unsigned.signed_bytes()).hex())
        self.in_file = address

    def is_news(self, address: str) -> bool:
        """Whether the authority must announce this address of its file.

        It must not if the file is unchanged, and a notice has left that address since: then the file is that of a backup.
        """
        if self.notice is None or address != self.in_file:
            return True
        return address != self.notice.address and address not in self.notice.former

    def replaced(self) -> set[str]:
        """The addresses that a member replaces by the announced one. None, once its file has had that."""
        if self.notice is None or self.in_file == self.notice.address:
            return set()
        return {*self.notice.former, self.in_file} - {""}

    def encode(self) -> bytes:
        """The content of the book's file."""
        return msgspec.json.format(msgspec.json.encode(_AddressFile(FORMAT, self._authority.hex(), self.notice, self.in_file)))


class AddressExchange:
    """The rows of the reachable nodes, and those of this node. What others offer is added to `book`."""

    def __init__(self, book: AddressBook) -> None:
        self._book = book
        self.progress = Progress()
        """What this node has done about the announced address."""
        self._others: dict[str, Progress] = {}
        self._listing: set[str] = set()

    def receive(self, changes: Iterable[tuple[str, str, bytes | None]]) -> None:
        """Rows of other nodes have changed: node, row, and its value or None."""
        for node, row, value in changes:
            if row == ADDRESS:
                if (notice := _decode(value, Notice)) is not None:
                    self._book.add(notice)
            elif row == PROGRESS:
                self._others.pop(node, None)
                if value is not None:
                    self._others[node] = _decode(value, Progress) or Progress()
            elif row == LISTED and value is None:
                self._listing.discard(node)
            elif row == LISTED:
                self._listing.add(node)

    def rows(self) -> dict[str, bytes]:
        rows = {PROGRESS: msgspec.msgpack.encode(self.progress)}
        if self._book.has_moved:
            rows[ADDRESS] = msgspec.msgpack.encode(self._book.notice)
        return rows

    def answers(self, notice: Notice) -> dict[str, Progress]:
        """The progress of the reachable nodes that have dealt with this notice."""
        return {node: progress for node, progress in self._others.items() if progress.notice == notice.signature}

    def too_old(self) -> set[str]:
        """The reachable nodes that know removals, but no notices."""
        return self._listing - self._others.keys()


def _decode[T](value: bytes | None, kind: type[T]) -> T | None:
    try:
        return None if value is None else msgspec.msgpack.decode(value, type=kind)
    except DECODE_ERRORS:
        return None
