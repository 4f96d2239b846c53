"""The sessions of clients in the tables, and the rule which of two sessions gets an id.

There are two tables by client id. `sessions` has a local part for each gateway: the sessions that it serves. The router
merges them into `clients`. The values of both are a `SessionRecord`.

If a newer session wants an id that an older one has:

    both have the same secret              the newer one gets it (the program has reconnected)
    neither has a secret (Go API)          the newer one gets it (its programs expect that, and cannot prove who they are)
    the newer one's token owns the id,
    the older one's does not               the newer one gets it
    the older one was silent when asked    the newer one gets it (a device that was restarted or replaced)
    anything else                          the older one keeps it
"""

from __future__ import annotations

import hmac
from typing import Literal

import msgspec

from majula.messages.base import Role

SESSIONS = "sessions"
CLIENTS = "clients"

Reason = Literal["taken_over", "replaced", "conflict"]


class SessionRecord(msgspec.Struct, frozen=True, array_like=True):
    """The session of one client.

    Args:
        client_id: its name on this node.
        session: name of this session, unique in this node.
        secret_hash: hash of its secret; empty for clients of the Go API.
        gateway: the role that serves it.
        claimed_at: monotonic second at which it asked for the id.
        surface: its transport: `native`, `websocket`, `http`.
        agent: what the program calls itself.
        who: on whose behalf it acts, as `gateway.accounts.Identity.who`.
        address: its client's address; empty: this machine.
        owns: its token is for exactly this id.
        over: name of an older session that did not answer when it was asked for a sign of life.
    """

    client_id: str
    session: str
    secret_hash: bytes
    gateway: Role
    claimed_at: float
    surface: str = ""
    agent: str = ""
    who: str = ""
    address: str = ""
    owns: bool = False
    over: str = ""


encode_session = msgspec.msgpack.Encoder().encode
decode_session = msgspec.msgpack.Decoder(SessionRecord).decode


def verdict(older: SessionRecord, newer: SessionRecord) -> Reason:
    """Why the older session is closed (`taken_over`, `replaced`), or `conflict`: it stays, and the newer one is refused."""
    if hmac.compare_digest(older.secret_hash, newer.secret_hash):
        return "taken_over" if older.secret_hash else "replaced"
    return "taken_over" if newer.over == older.session or (newer.owns and not older.owns) else "conflict"
