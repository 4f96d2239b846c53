"""One client of a gateway: its identity, its subscriptions and functions, and its outbox."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from majula.auth import grants_of
from majula.errors import MajulaError
from majula.gateway.accounts import Identity
from majula.gateway.capacity import Reserve
from majula.gateway.outbox import Outbox
from majula.gateway.rates import UNMETERED, Meter
from majula.gateway.rpc.plans import CallPlan
from majula.gateway.settings import GatewayLimits
from majula.rates import Bucket
from majula.shedding import PROVIDER_TIMEOUT_S
from majula.wire.headers import Register

SubscriptionKey = tuple[str, bool, str]
"""(topic, pattern, queue): what SUBSCRIBE names and UNSUBSCRIBE repeats."""

Backpressure = Callable[[Callable[[], None]], None]
"""Tells a transport to stop reading a publisher. The transport calls it with the function that reads on."""

_NO_GRANTS = grants_of(())
_AFTER_ALL_ROUNDS = 1 << 63


class Connection(Protocol):
    """The transport's side of a session. The actor calls it at the end of a loop turn, never from within the switch."""

    def flush(self) -> None:
        """`session.outbox` has frames: write them, unless the client does not read at the moment."""

    def end(self, error: MajulaError | None) -> None:
        """The session has ended: write the rest of the outbox, whose last frame is the ERROR, and close. None: the client ended
        it."""


class Askable(Protocol):
    """A connection that can ask its client for a sign of life."""

    heard_at: float
    """When the client last sent something."""

    @property
    def unsent_bytes(self) -> int:
        """Bytes in the transport's buffer. They become less while the client reads."""

    def ping(self) -> None:
        """Ask the client for a sign of life.

        `Session.answered` follows, at once if the gateway does not read the client at the moment.
        """


class ConnectRequest(Struct, frozen=True):
    """What a client asks for when it connects."""

    surface: str
    """The transport: `native`, `websocket`, `seed` (a WebSocket without subprotocol), `http`, `sse`, `mesh` (a client of another
    node)."""
    identity: Identity
    """On whose behalf the session acts, from `Accounts`."""
    client_id: str = ""
    """The id wanted; empty: the gateway makes one."""
    secret: str = ""
    """The secret of the session that holds the id now."""
    agent: str = ""
    """The client's program."""
    reserve: Reserve | None = None
    """Why a full gateway admits this client; None: it does not."""


class SessionStatistics(Struct, frozen=True):
    """The figures of one session in `status` and in the list of clients. Messages are publications, calls and private messages,
    received from the client and sent to it."""

    client_id: str
    surface: str
    agent: str
    subscriptions: int
    functions: int
    received_frames: int
    received_messages: int
    sent_messages: int
    waiting_bytes: int
    dropped_messages: int
    is_slow: bool


class Session:
    """The state of one client while its connection or HTTP session exists.

    Args:
        number: the number of this session in this gateway's life; never used again.
        request: holds the client id that the session has, and the secret that takes this id over after a lost connection; the
            secret is empty if the session claimed no id.
        connection: the transport's side.
        name: the name of this session, never used before in this node; empty if it claimed no id.
        is_claimed: the id is this session's alone; False: it is a label (plain HTTP).
        meter: how much it may send.
    """

    __slots__ = (
        "agent",
        "allowed",
        "askable",
        "backpressure",
        "client_id",
        "connection",
        "count_unsent",
        "cursor",
        "ended_by",
        "former_who",
        "functions",
        "grants",
        "has_reader",
        "held_until",
        "identity",
        "is_claimed",
        "is_dirty",
        "is_held",
        "is_needed",
        "is_open",
        "is_silent",
        "knows_hold",
        "meter",
        "name",
        "node",
        "number",
        "on_answer",
        "outbox",
        "plans",
        "ready_at",
        "received_frames",
        "received_messages",
        "renewals",
        "secret",
        "speaks_flows",
        "subscriptions",
        "surface",
        "was_slow",
        "watched_by",
        "who",
        "write_now",
    )

    def __init__(
        self,
        *,
        number: int,
        request: ConnectRequest,
        connection: Connection,
        name: str = "",
        is_claimed: bool,
        meter: Meter = UNMETERED,
        limits: GatewayLimits,
        now: float,
    ) -> None:
        self.number = number
        self.name = name
        self.client_id = request.client_id
        self.secret = request.secret
        self.surface = request.surface
        self.agent = request.agent
        self.connection = connection
        self.is_claimed = is_claimed
        self.is_needed = request.reserve in ("command", "role", "metrics")
        """Whether the owner or the node itself needs this session, so that it is not ended for lack of memory."""
        self.set_identity(request.identity)
        self.former_who = request.identity.who
        """The session's `who` before the last renewal. HTTP requests with that token may still be under way."""
        self.renewals: Bucket | None = None
        """Limits how often it renews its token; made by the first renewal."""
        self.meter = meter
        self.ready_at = 0.0
        """Loop time until which its connection is not read, because it has sent too much."""
        self.backpressure: Backpressure | None = None
        """Set when the client has published faster than the gateway delivers; see `take_backpressure`."""
        self.cursor = 0
        """The sequence of `fanout` up to which the outbox has got its frames."""
        # Whether the client itself numbers, acknowledges and orders private messages (`majula.flow`), or this gateway does it.
        # The transport sets it after the handshake.
        self.speaks_flows = False
        self.knows_hold = False
        """Whether the client may be sent HOLD."""
        self.held_until = 0.0
        """Loop time at which the last HOLD ends."""
        self.node = ""  # of its client, if that is another node
        self.askable: Askable | None = None
        """The connection, if it can ask for a sign of life; set by the transport."""
        self.count_unsent: Callable[[], int] | None = None
        """Returns the bytes that have left the outbox, and that the client has not read; set by a transport that has any."""
        self.write_now: Callable[[bytes], bool] | None = None
        """Writes one frame past the empty outbox, or returns False; set by a transport that can."""
        self.on_answer: Callable[[], None] | None = None
        """Called when the client answers a ping."""
        self.outbox = Outbox(limits, now)
        self.has_reader = True
        """False while an HTTP session has no event stream. Other clients are then preferred for work that they can take."""
        self.is_silent = False
        """Whether it has missed a call's deadline and then a ping. For calls, it then counts as having no reader."""
        self.is_open = True
        self.is_held = False  # its transport has paused reading, for a rate limit or backpressure
        self.watched_by: frozenset[str] = frozenset()  # roles that are told when it ends
        self.is_dirty = False  # it is in the egress's list
        self.was_slow = False  # the log has named it
        self.ended_by: MajulaError | None = None
        self.subscriptions: dict[SubscriptionKey, None] = {}
        self.functions: dict[str, Register] = {}
        self.received_frames = 0
        self.received_messages = 0

    def set_identity(self, identity: Identity) -> None:
        """Act on behalf of this identity, and forget the headers that were allowed before."""
        self.identity = identity
        self.who = identity.who
        self.grants = None if identity.grants.is_all else identity.grants
        """The session's permissions; None: everything, so that the fast path checks nothing."""
        self.allowed: set[bytes] | None = None if identity.grants.is_all else set()
        """Bytes of PUBLISH headers that were checked and are allowed; None: all are allowed."""
        self.plans: dict[bytes, CallPlan] = {}  # by the bytes of a CALL header after the number

    def withdraw_rights(self) -> None:
        """Refuse the frames of a session that waits to be closed, and leave it out of the rounds of `fanout`."""
        self.set_identity(replace(self.identity, grants=_NO_GRANTS))
        self.cursor = _AFTER_ALL_ROUNDS

    @property
    def stall_timeout_s(self) -> float:
        """Seconds for which it may stall when memory is short. A provider does not read while it works, and others need it."""
        return PROVIDER_TIMEOUT_S if self.functions else 0.0

    def take_backpressure(self) -> Backpressure | None:
        """Return what the transport must wait for before it reads on, and forget it."""
        backpressure = self.backpressure
        self.backpressure = None
        return backpressure

    def answered(self) -> None:
        """The client has answered a ping."""
        if self.on_answer is not None:
            self.on_answer()

    def statistics(self) -> SessionStatistics:
        outbox = self.outbox.statistics()
        return SessionStatistics(
            client_id=self.client_id,
            surface=self.surface,
            agent=self.agent,
            subscriptions=len(self.subscriptions),
            functions=len(self.functions),
            received_frames=self.received_frames,
            received_messages=self.received_messages,
            sent_messages=self.outbox.given,
            waiting_bytes=outbox.bytes,
            dropped_messages=outbox.dropped_messages,
            is_slow=outbox.is_full,
        )
