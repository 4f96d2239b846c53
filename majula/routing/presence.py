"""Reports clients that connect and disconnect, each exactly once, also if the router restarts.

`ClientDirectory` returns the changes. What was reported is published as the table `presence` (client id -> session and
gateway), of which every gateway keeps a copy. After a restart, the router recovers this table and compares it with the
present sessions. It reports nothing about clients that have stayed, and reports late those that came or went in the
meantime.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from majula.messages.base import DECODE_ERRORS, Role
from majula.routing.sessions import SessionRecord
from majula.tables.gathering import Changes

PRESENCE = "presence"

UNSEEN = "router_away"
"""Reason for a client that disconnected while the router was away."""


class ClientConnected(msgspec.Struct, frozen=True):
    """A client is served now."""

    session: SessionRecord


class ClientDisconnected(msgspec.Struct, frozen=True):
    """A client is no longer served.

    reason: `closed` (by the client, or its connection broke), `taken_over`, `replaced`, `conflict`, `disconnected` (by an
    operator), `gateway_lost`, `router_away`, or the code of the error that ended the session.
    agent: the program of its session; empty: unknown.
    """

    client_id: str
    gateway: Role
    reason: str
    agent: str = ""


PresenceChange = ClientConnected | ClientDisconnected


class _Told(msgspec.Struct, frozen=True, array_like=True):
    """Value of the table `presence`."""

    session: str
    gateway: Role


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Told).decode


class Presence:
    """The clients that were reported as connected."""

    def __init__(self) -> None:
        self._told: dict[str, _Told] = {}

    def open(self, recovered: Mapping[str, bytes], sessions: Iterable[SessionRecord]) -> tuple[list[PresenceChange], Changes]:
        """Compare the recovered table with the present sessions. Returns what is still to be reported, and changes of the
        table."""
        moves: list[PresenceChange] = []
        for client_id, value in recovered.items():
            try:
                self._told[client_id] = _decode(value)
            except DECODE_ERRORS:
                continue  # written by another version; its client counts as new
        here = {session.client_id: session for session in sessions}
        for client_id, told in self._told.items():
            session = here.get(client_id)
            if session is None or session.session != told.session:
                moves.append(ClientDisconnected(client_id, told.gateway, UNSEEN))
        for session in here.values():
            before = self._told.get(session.client_id)
            if before is None or before.session != session.session:
                moves.append(ClientConnected(session))
        return moves, self.told(moves)

    def told(self, moves: Iterable[PresenceChange]) -> Changes:
        """Record that these changes were reported. Returns the changes of the table."""
        changes: Changes = {}
        for move in moves:
            match move:
                case ClientConnected(session=session):
                    told = self._told[session.client_id] = _Told(session.session, session.gateway)
                    changes[session.client_id] = _encode(told)
                case ClientDisconnected(client_id=client_id):
                    self._told.pop(client_id, None)
                    changes[client_id] = None
        return changes

    def __len__(self) -> int:
        return len(self._told)
