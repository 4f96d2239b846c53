"""Messages between gateways and the router about client ids, beside the tables `sessions` and `clients`; the load of the
node; and the paths between the voters of a Raft group.

    gateway -> router       ClientIdClaim (a client wants an id), Release (its session has ended)
    router -> gateway       Granted or Refused (answers to a ClientIdClaim), CloseSession (another session has the id now)
    gateway -> gateway      CheckSession (a client wants the id of this session), SessionChecked
    telemetry -> router     Busy
    Raft member -> router   WatchVoters
    router -> Raft member   Bottlenecks
"""

from __future__ import annotations

from typing import ClassVar

from majula.messages.base import Message


class ClientIdClaim(Message, frozen=True, array_like=True, tag="routing.Claim"):
    """A client wants this id. The answer is Granted or Refused.

    request: the gateway's number of this claim. session: name of the new session, unique in this node. secret_hash: hash of
    the session's secret; a client with the same secret takes the id over. Empty for clients of the Go API, which have no
    secret. claimed_at: monotonic second; all processes of a machine share this clock. owns, over: as in
    `routing.sessions.SessionRecord`.
    """

    request: int
    client_id: str
    session: str
    secret_hash: bytes
    claimed_at: float
    owns: bool = False
    over: str = ""


class Granted(Message, frozen=True, array_like=True, tag="routing.Granted"):
    """The session gets the id."""

    request: int


class Refused(Message, frozen=True, array_like=True, tag="routing.Refused"):
    """The session does not get the id. `code` is the error's: `conflict` or `overloaded`. `holder`: for `conflict`, the encoded
    `routing.sessions.SessionRecord` that has the id."""

    request: int
    code: str
    holder: bytes = b""


class CloseSession(Message, frozen=True, array_like=True, tag="routing.CloseSession"):
    """Close this session. The session that has the id now is not affected.

    reason: `taken_over` (its client has connected again, or did not answer, or the new client's token owns the id), `replaced`
    (a newer client of the Go API),
    `conflict` (two gateways admitted a session while the router was away; the older one stays), or `disconnected` (by an
    operator).
    """

    client_id: str
    session: str
    reason: str


class Release(Message, frozen=True, array_like=True, tag="routing.Release"):
    """This session has ended. No effect if another session has the id by now. `reason`: why; empty: its client closed it."""

    client_id: str
    session: str
    reason: str = ""


class CheckSession(Message, frozen=True, array_like=True, tag="routing.CheckSession"):
    """Ask the client of this session for a sign of life, and close the session if none comes. The answer is SessionChecked.

    number: chosen by the sender.
    """

    number: int
    client_id: str
    session: str


class SessionChecked(Message, frozen=True, array_like=True, tag="routing.SessionChecked"):
    """Whether the client has answered."""

    number: int
    is_alive: bool


class Busy(Message, frozen=True, array_like=True, tag="routing.Busy"):
    """The load of this node, for the other nodes. Sent once a second.

    load: 0 (idle) to 1 (busy) and more. cpu: share of the machine's processors, 0 to 1. lag_ms: the worst event loop's lag.
    queued_bytes: the bytes that wait for clients. calls, clients: the numbers of open calls and attached clients.
    problem: why the node is degraded; empty: it is not.
    """

    droppable: ClassVar[bool] = True

    load: float
    cpu: float
    lag_ms: float
    queued_bytes: int
    calls: int
    clients: int
    problem: str = ""


class WatchVoters(Message, frozen=True, array_like=True, tag="routing.WatchVoters"):
    """The member with this role names the voters of its group. Sent at each change, and when the member or the router starts."""

    role: str
    voters: tuple[str, ...]


class Bottlenecks(Message, frozen=True, array_like=True, tag="routing.Bottlenecks"):
    """The loss of any of these machines would leave no majority of the voters connected. Sent at each change."""

    machines: tuple[str, ...]
