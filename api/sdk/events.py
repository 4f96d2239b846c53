"""Inputs (events) and outputs (effects) of `SessionCore`. `Session` carries out the effects in their order."""

from __future__ import annotations

from collections.abc import Hashable
from math import inf

from msgspec import Struct

from majula.api.sdk.state import State
from majula.errors import MajulaError
from majula.wire import headers
from majula.wire.headers import Encoding, Header, Register, Subscribe
from majula.wire.probes import SessionStatus

Ticket = Hashable
"""Identifies a waiting caller, who gets exactly one `Settle`: a future or a callback. None: nobody waits."""

DesiredKey = tuple[object, ...]
"""Identifies a subscription or function at the gateway: see `desired.desired_key`."""


class Start(Struct, frozen=True):
    """Event: connect."""


class TokenFetched(Struct, frozen=True):
    """Event: the attempt that `Dial` asked for has its token, and turns to the gateway."""


class Opened(Struct, frozen=True):
    """Event: the connection that `Dial` asked for is open."""


class Lost(Struct, frozen=True):
    """Event: the connection ended, or could not be made. `error`: the gateway's refusal, if there was one."""

    reason: str
    error: MajulaError | None = None


class Received(Struct, frozen=True):
    """Event: a frame other than PUBLISH, CALL, RESULT, CANCEL and SLOW came."""

    header: Header
    body: bytes = b""


class AddDesired(Struct, frozen=True):
    """Event: the program wants this subscription or function, now and after each reconnection."""

    template: Subscribe | Register
    """SUBSCRIBE or REGISTER; its request number is filled in."""
    ticket: Ticket
    deadline: float
    again: bool = False
    """Ask the gateway even if it is active already (for retained values, or a new description)."""


class RemoveDesired(Struct, frozen=True):
    """Event: the program no longer wants this subscription or function."""

    key: DesiredKey
    ticket: Ticket | None = None
    deadline: float = inf


class Forbidden(Struct, frozen=True):
    """Event: the gateway has ended this subscription or function, because the session's new token forbids it."""

    key: DesiredKey
    error: MajulaError


class LoginEnded(Struct, frozen=True):
    """Event: a renewal has found that the user of the signed token is no longer logged in."""

    error: MajulaError


class SendRequest(Struct, frozen=True):
    """Event: a request of this session only. `template` has a field `request` that is filled in, or is a PING."""

    template: Header
    ticket: Ticket
    deadline: float
    body: bytes = b""
    is_long_poll: bool = False
    """It waits at the node for news, and its caller repeats it on a new connection."""


class Forget(Struct, frozen=True):
    """Event: the caller was cancelled; its ticket gets no `Settle`."""

    ticket: Ticket


class Drained(Struct, frozen=True):
    """Event: no call is open, in either direction, and nothing waits to be written."""


class Woke(Struct, frozen=True):
    """Event: the machine has slept while the clock of the loop stood still."""


class CallExpired(Struct, frozen=True):
    """Event: the gateway has neither answered a call nor reported its deadline."""


class Probed(Struct, frozen=True):
    """Event: a round of probes has ended. `status` is None if it has left no spare connection."""

    status: SessionStatus | None


class TimerFired(Struct, frozen=True):
    """Event: the deadline passed. Early or repeated firing does no harm."""


class Close(Struct, frozen=True):
    """Event: the program closes the client."""


class Dial(Struct, frozen=True):
    """Effect: make a connection; `Opened` or `Lost` follows. `attempt` counts from 0 since the last steady session."""

    attempt: int


class ProbeGateways(Struct, frozen=True):
    """Effect: probe the gateways on new connections, and keep the present one; `Probed` follows."""


class UseSpare(Struct, frozen=True):
    """Effect: take the spare connection of the probes as the session's connection."""


class Send(Struct, frozen=True):
    """Effect: write a frame."""

    header: Header
    body: bytes = b""


class Disconnect(Struct, frozen=True):
    """Effect: close the connection. No `Lost` follows."""


class SessionEnded(Struct, frozen=True):
    """Effect: the session is over: end its calls, drop its frames."""

    error: MajulaError


class Resume(Struct, frozen=True):
    """Effect: the session is open: send what waited for it."""

    welcome: headers.Welcome


class Settle(Struct, frozen=True):
    """Effect: answer a ticket: with the `guarantee` of an ACK, the body of a REPLY, or an error."""

    ticket: Ticket
    guarantee: str = ""
    encoding: Encoding = 1
    body: bytes = b""
    error: MajulaError | None = None


class Withdrawn(Struct, frozen=True):
    """Effect: a subscription or function that had been active was refused after a reconnection or renewal; it is dropped."""

    key: DesiredKey
    error: MajulaError


class Refused(Struct, frozen=True):
    """Effect: the gateway refused a frame that no ticket waits for."""

    error: MajulaError
    method: str


class Drain(Struct, frozen=True):
    """Effect: start nothing new in this session. `Drained` follows when its open calls have ended."""


class Announce(Struct, frozen=True):
    """Effect: report a state to the program."""

    state: State


class Failed(Struct, frozen=True):
    """Effect: the session is closed, because another attempt would fail, too."""

    error: MajulaError


Event = (
    Start
    | TokenFetched
    | Opened
    | Lost
    | Received
    | AddDesired
    | RemoveDesired
    | Forbidden
    | LoginEnded
    | SendRequest
    | Forget
    | Drained
    | Woke
    | CallExpired
    | Probed
    | TimerFired
    | Close
)
Effect = (
    Dial
    | ProbeGateways
    | UseSpare
    | Send
    | Disconnect
    | SessionEnded
    | Resume
    | Settle
    | Withdrawn
    | Refused
    | Drain
    | Announce
    | Failed
)
