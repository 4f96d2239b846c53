"""Where clients are, for private messages: `ClientDirectory` knows those of this node, `ClientSearch` finds those of others.

Client ids are unique within a node, and no table has those of other nodes: a mesh has many clients, and few of them write to
each other. So the gateway asks all nodes if a message names no node, and its receiver is not at this one. Until they have
answered, the message is refused with `no_route`, and its flow sends it again after 50 ms.

    one node has the client      messages go there until that node says that the client has left; while it is stalled, the
                                 search goes on
    several nodes have it        `no_route` names them, and the message has failed; the next search may begin after 1 s
    no node has it               `no_route`; the next search may begin after 1 s, then 2, 4, and 8 s; but after 0.2 s while
                                 the clients of a node that has just become reachable may be connecting again
    it left this node in the     `no_route`: it is probably connecting again, and another client of this id must not get its
    last 3 s                     messages
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from math import inf
from typing import Protocol

import msgspec

from majula.auth.remote_policy import RemotePolicy
from majula.errors import MajulaError
from majula.flow.operations import FIND, FindAnswer, FindRequest
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.mesh.requests import OutgoingRequests
from majula.messages.base import Role
from majula.wire.headers import MSGPACK, Ack, Error, Reply, Request

_RETURN_S = 3.0
# Nodes without an answer count as not having the client: several round trips around the world.
_WAIT_S = 0.5
_PAUSE_FIRST_S = 1.0
_MAX_PAUSE_S = 8.0
# Shorter than the pause between the probes of a flow.
_PAUSE_RETURNING_S = 0.2
# Clients whose search, or whose end, is remembered, some 300 bytes each. The oldest is forgotten.
_CLIENTS = 16_384
# Questions under way for all searches, but one search may always ask all nodes.
_QUESTIONS = 1_024
# Nodes that a refusal names.
_NAMED = 8

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(FindAnswer).decode


class ClientDirectory(Protocol):
    """Where the clients of the node are."""

    def gateway_of(self, client_id: str) -> Role | None:
        """The gateway of this client; None: no client has the id."""

    def clients(self) -> Iterable[str]:
        """Every client id of the node."""

    def readers_of(self, client_id: str) -> Sequence[Role]:
        """The gateways with event streams that read the messages to this id, in the order of their names."""

    def read_ids(self) -> Iterable[str]:
        """Every id whose messages such streams read."""


class EmptyDirectory:
    """A `ClientDirectory` without clients of other gateways."""

    def gateway_of(self, client_id: str) -> Role | None:
        return None

    def clients(self) -> Iterable[str]:
        return ()

    def readers_of(self, client_id: str) -> Sequence[Role]:
        return ()

    def read_ids(self) -> Iterable[str]:
        return ()


class _Search:
    """A question to other nodes, whether they have a client."""

    __slots__ = ("began_at", "former", "is_over", "last_node", "missing", "nodes", "pause_s", "version")

    def __init__(self, now: float, pause_s: float, version: int, former: list[str]) -> None:
        self.began_at = now
        self.pause_s = pause_s
        self.version = version
        self.former = former
        """The only node that the last search found; it counts until this one is over."""
        self.nodes: list[str] = []
        """The nodes that have the client."""
        self.last_node = ""
        """Where this or an earlier search last found the client."""
        self.missing = 0
        """Answers that have not come."""
        self.is_over = False
        """Whether the search has ended. A later answer counts only if no node has the client."""


class ClientSearch:
    """Finds the clients of other nodes for one gateway.

    Args:
        mesh: the nodes that can be reached.
        requests: asks them.
    """

    def __init__(self, *, mesh: MeshEgress, requests: OutgoingRequests) -> None:
        self._mesh = mesh
        self._requests = requests
        self._searches: dict[str, _Search] = {}
        self._questions = 0
        self._left: dict[str, float] = {}  # clients of this node -> when they left, oldest first
        self._policy = RemotePolicy()

    def set_policy(self, policy: RemotePolicy) -> None:
        """From now on, ask no node for a client id that this policy denies it."""
        self._policy = policy
        self._searches.clear()

    def find(self, client: str, now: float) -> tuple[str, ...]:
        """The other nodes at which this client is, as far as that is known now. Begins a search if it is time for one."""
        if now < self._left.get(client, -inf) + _RETURN_S:
            return ()
        search = self._searches.get(client)
        if search is None or self._is_outdated(search, now):
            search = self._begin(client, search, now)
        if search is None:
            return ()
        search.is_over = search.is_over or not search.missing or now >= search.began_at + _WAIT_S
        nodes = sorted(search.nodes if search.is_over else search.former)
        if not nodes and self._mesh.is_stalled(search.last_node):
            return (search.last_node,)
        return tuple(node for node in nodes[:_NAMED] if node in self._mesh.hops)

    def left_here(self, clients: Iterable[str], now: float) -> None:
        """Record that these clients have left this node."""
        for client in clients:
            self._left.pop(client, None)
            self._left[client] = now
        while self._left and (len(self._left) > _CLIENTS or now >= next(iter(self._left.values())) + _RETURN_S):
            del self._left[next(iter(self._left))]

    def left(self, client: str, node: str) -> None:
        """A node says that this client is not there."""
        search = self._searches.get(client)
        if search is not None and node in search.nodes:
            search.nodes = []
            search.began_at = -inf  # the next search may begin at once

    def last_node(self, client: str) -> str:
        """The other node at which this client was last found; empty: none is known."""
        search = self._searches.get(client)
        return search.last_node if search is not None else ""

    # --- inside

    def _is_outdated(self, search: _Search, now: float) -> bool:
        if len(search.nodes) == 1 and search.nodes[0] in self._mesh.hops and not self._mesh.is_stalled(search.nodes[0]):
            return False
        if not search.nodes and self._is_early(search):
            return now >= search.began_at + (_WAIT_S if search.missing else _PAUSE_RETURNING_S)
        # Other nodes may have become reachable.
        pause_s = search.pause_s if search.version == self._mesh.version else _PAUSE_FIRST_S
        return now >= search.began_at + pause_s

    def _is_early(self, search: _Search) -> bool:
        """Whether the search began before the clients of a returning node had time to connect."""
        return search.began_at < self._mesh.new_gateway_at + _RETURN_S

    def _begin(self, client: str, last: _Search | None, now: float) -> _Search | None:
        nodes = [node for node in self._mesh.hops if not self._policy.rights(node).grants.denial("send", client)]
        if self._questions and self._questions + len(nodes) > _QUESTIONS:
            return last
        last_nodes = last.nodes if last is not None else []
        pause_s = _PAUSE_FIRST_S if last is None or last_nodes or self._is_early(last) else min(2 * last.pause_s, _MAX_PAUSE_S)
        # Several nodes would end the messages. One of these clients may have left since.
        search = _Search(now, pause_s, self._mesh.version, last_nodes if len(last_nodes) == 1 else [])
        search.last_node = self.last_node(client)
        self._searches.pop(client, None)
        self._searches[client] = search
        if len(self._searches) > _CLIENTS:
            del self._searches[next(iter(self._searches))]
        request = Request(0, FIND.name, MSGPACK)
        body = _encode(FindRequest(client))
        for node in nodes:
            try:
                self._requests.ask(node, request, body, "", 0.0, now, partial(self._answered, client, search, node))
            except MajulaError:
                continue  # the way there is full; the next search may find it
            search.missing += 1
            self._questions += 1
        return search

    def _answered(  # noqa: PLR0917
        self, client: str, asked: _Search, node: str, header: Reply | Ack | Error, body: bytes, now: float
    ) -> None:
        self._questions -= 1
        asked.missing -= 1
        search = self._searches.get(client)  # over a slow line, the answer comes after the next search has begun
        if search is None or (search.is_over and search.nodes) or node in search.nodes:
            return
        if not isinstance(header, Reply):
            return  # an error: the node may not be asked by this one, or is of a version that cannot answer
        try:
            is_here = _decode(body).is_here
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return
        if is_here and not self._policy.rights(node).grants.denial("send", client):
            search.nodes.append(node)
            search.last_node = node
