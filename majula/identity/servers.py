"""The further public nodes of a mesh, as its authority lists them, and how nodes pass that list on.

Lists are numbered, so no clock matters. A node keeps the highest one that it has seen, and so a restored authority gets its
newest list back from any member. An entry names a key, and counts only while that key is not removed. So the removal of a node
needs no new list.

The list travels beside the removals, as two more rows of that table. Former versions ignore them.

    servers         the list; the authority and the listed nodes offer it, and others only if the authority's is older.
                    So a listed node that has stored the list and does not offer it is no longer public
    servers.stored  the beginning of the signature of the list that is on the node's disk
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from majula.datadir import FORMAT, decode_stored
from majula.errors import LimitReached, NotFound
from majula.identity.keys import NodeKeys, verify
from majula.identity.operations import Hex32, NodeId, Signature
from majula.identity.settings import FURTHER_SERVERS
from majula.messages.base import DECODE_ERRORS
from majula.operations import END

OFFER: Final = "servers"
STORED: Final = "servers.stored"

_STAMP_CHARACTERS: Final = 8
_ONE_WORD: Final = rf"^\S*{END}"  # white space separates the signed fields, so a field with it could swallow the next entry


class Server(msgspec.Struct, frozen=True):
    """A further public node."""

    node: NodeId
    key: Hex32
    address: Annotated[str, msgspec.Meta(max_length=300, pattern=_ONE_WORD)]
    """HOST:PORT of its signaling server. It accepts links on the next port."""


class ServerList(msgspec.Struct, frozen=True):
    """The authority's list. A mesh that has never had a further server has the unsigned list 0."""

    serial: Annotated[int, msgspec.Meta(ge=0)] = 0
    authority: Annotated[str, msgspec.Meta(max_length=128, pattern=_ONE_WORD)] = ""
    """The id of the authority's node, which is the first server."""
    servers: Annotated[tuple[Server, ...], msgspec.Meta(max_length=FURTHER_SERVERS)] = ()
    signature: Signature | None = None
    """The authority's signature, in hexadecimal."""

    @property
    def rank(self) -> tuple[int, str]:
        """A restored authority may use a serial again. The signature then decides, so that all nodes agree."""
        return self.serial, self.signature or ""

    @property
    def stamp(self) -> bytes:
        """A few bytes that tell this list from others; empty for list 0."""
        return (self.signature or "")[:_STAMP_CHARACTERS].encode()

    def signed_bytes(self) -> bytes:
        entries = "".join(f"\n{server.node} {server.key} {server.address}" for server in self.servers)
        return f"majula servers 1\0{self.serial} {self.authority}{entries}".encode()


class _ServersFile(msgspec.Struct, frozen=True):
    version: int
    authority: Hex32
    list: ServerList


def with_server(servers: tuple[Server, ...], added: Server) -> tuple[Server, ...]:
    """The servers with a further one, or with its new address. They are sorted by name, so that equal lists have one order.

    Raises:
        LimitReached: the list is full.
    """
    by_node = {server.node: server for server in (*servers, added)}
    if len(by_node) > FURTHER_SERVERS:
        listed = " and ".join(server.node for server in servers)
        problem = f"a mesh has at most {FURTHER_SERVERS} further servers, and this one has {listed}"
        raise LimitReached(f"{problem}: first run `majula servers remove NAME`", limit="servers")
    return tuple(by_node[node] for node in sorted(by_node))


def without_server(servers: tuple[Server, ...], node: str) -> tuple[Server, ...]:
    return tuple(server for server in servers if server.node != node)


def need_listed(servers: tuple[Server, ...], node: str) -> None:
    """Raise NotFound unless the node is one of these servers."""
    if all(server.node != node for server in servers):
        raise NotFound(f"{node} is not a further server of this mesh: `majula servers` lists them", node=node)


class ServerBook:
    """What one node knows of the further servers.

    Args:
        authority: the public key of this node's authority.
        data: a former result of `encode`. That of another authority is ignored: the node has changed its mesh.
    Raises:
        ValueError: `data` is damaged.
    """

    def __init__(self, authority: bytes, data: bytes | None = None) -> None:
        self._authority = authority
        self.newest = ServerList()
        stored = None if data is None else decode_stored(data, _ServersFile)
        if stored is not None and stored.authority == authority.hex():
            self.newest = stored.list

    def servers(self, removed_keys: Container[str]) -> tuple[Server, ...]:
        """The entries that count. removed_keys: in hexadecimal."""
        return tuple(server for server in self.newest.servers if server.key not in removed_keys)

    def add(self, offered: ServerList) -> None:
        """Keep a list if it is the highest, and the authority has signed it."""
        if offered.signature is None or offered.rank <= self.newest.rank:
            return
        if verify(self._authority, offered.signed_bytes(), bytes.fromhex(offered.signature)):
            self.newest = offered

    def sign(self, authority: NodeKeys, node: str, servers: tuple[Server, ...]) -> None:
        """As the authority, make the next list."""
        unsigned = ServerList(self.newest.serial + 1, node, servers)
        self.newest = replace(unsigned, signature=authority.sign(unsigned.signed_bytes()).hex())

    def encode(self) -> bytes:
        """The content of the book's file."""
        return msgspec.json.format(msgspec.json.encode(_ServersFile(FORMAT, self._authority.hex(), self.newest)))


class ServerExchange:
    """The rows of the reachable nodes, and those of this node. What others offer is added to `book`."""

    def __init__(self, node_id: str, book: ServerBook, *, is_authority: bool, is_public: bool) -> None:
        self._node_id = node_id
        self._is_authority = is_authority
        self._is_public = is_public
        self._book = book
        self.stored = book.newest
        """The list that is on this node's disk."""
        self._of_authority: ServerList | None = None
        self._offering: set[str] = set()
        self._stamps: dict[str, bytes] = {}

    def receive(self, changes: Iterable[tuple[str, str, bytes | None]]) -> None:
        """Rows of other nodes have changed: node, row, and its value or None."""
        for node, row, value in changes:
            if row == OFFER:
                offered = _decode(value)
                self._offering.discard(node)
                if offered is not None:
                    self._offering.add(node)
                    self._book.add(offered)
                if node == self._book.newest.authority:
                    self._of_authority = offered
            elif row == STORED and value is None:
                self._stamps.pop(node, None)
            elif row == STORED and value is not None:
                self._stamps[node] = value

    def rows(self) -> dict[str, bytes]:
        """The rows of this node. A member of a mesh without further servers has none."""
        newest = self._book.newest
        is_listed = any(server.node == self._node_id for server in newest.servers)
        is_server = self._is_authority or (is_listed and self._is_public)
        # Each row reaches each node, so offers of all members would grow with the square of their number.
        is_missed = self._of_authority is not None and self._of_authority.rank < newest.rank
        rows = {}
        if is_server or is_missed:
            rows[OFFER] = msgspec.msgpack.encode(newest)
        if self.stored.stamp:
            rows[STORED] = self.stored.stamp
        return rows

    def is_private(self, server: str) -> bool:
        """Whether this listed node is known to run without the section `public`."""
        if server == self._node_id:
            return not self._is_public
        return not self.unconfirmed([server]) and server not in self._offering

    def unconfirmed(self, nodes: Iterable[str]) -> list[str]:
        """Those of these nodes that are not known to have stored the newest list."""
        stamps = self._stamps | {self._node_id: self.stored.stamp}
        return sorted(node for node in nodes if stamps.get(node, b"") != self._book.newest.stamp)


def _decode(value: bytes | None) -> ServerList | None:
    try:
        return None if value is None else msgspec.msgpack.decode(value, type=ServerList)
    except DECODE_ERRORS:
        return None
