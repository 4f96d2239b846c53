"""Words in calls and their faults that both gateways and clients act on. docs/protocol.md has their rules."""

from __future__ import annotations

from typing import Final

AWAY: Final = "away"
"""`type` of a gateway's fault: the function has not run, and its provider is expected back. Its error has `is_away`."""

AWAY_S: Final = 30.0
"""How long a lost node, and a function that has gone with its node or gateway, are expected back."""

MAY_DECLINE: Final = "*"
"""`node` of a CALL to a provider: there are others, so it may answer `BUSY` instead of letting the call wait."""

BUSY: Final = "busy"
"""`type` of that answer, whose code is `overloaded`. The call comes back if no other provider is free."""

NO_READER: Final = b"no_reader"
"""The body of a `BUSY` that a gateway answers for a session that is silent or has no reader. The call then rather waits at a
busy provider. It is no `type` of its own, because a gateway of 0.4.0 would pass that on to the caller."""

HELD_BACK: Final = b"held_back"
"""The body of a `BUSY` that a gateway answers for a provider that keeps failing. It concerns only this function and caller."""

STREAM: Final = "majula-stream"
"""The header that makes a call part of a streamed result. Its value begins with one of the next three words."""

OPEN: Final = "open"
HOLD: Final = "hold"
PULL: Final = "pull"


def stream_verb(headers: dict[str, str] | None) -> str:
    """The first word of the header of streams; empty: an ordinary call."""
    return headers.get(STREAM, "").partition(" ")[0] if headers else ""


def continues_stream(headers: dict[str, str] | None) -> bool:
    """Whether a call with these headers belongs to a stream that is open."""
    return stream_verb(headers) in (HOLD, PULL)
