"""Rate limits: token buckets of a client, of its token and of the gateway.

A stream is never refused for its rate. The frames that have come are served, and then its connection is not read until the debt
is paid. So a fast sender sees the back-pressure of a slow receiver, and loses nothing. A plain HTTP request has no stream that
could be slowed; it gets 429 while there is a debt.
"""

from __future__ import annotations

from collections import OrderedDict
from math import inf

from msgspec import Struct

from majula.errors import LimitReached, Overloaded
from majula.gateway.accounts import Identity
from majula.gateway.settings import GatewayLimits
from majula.rates import Bucket

# Buckets that outlive a session: of tokens, and of senders of plain HTTP requests. The longest unused one is dropped first; a new
# one then allows one second's worth. 100 bytes each.
_KEPT = 16_384
# Control frames: twice a second's worth at once. A program that reconnects restores up to 10,000 subscriptions and 1,000
# functions (by the default limits), and should not be slowed for that.
_CONTROL_BURST_S = 2.0
# A user who is more seconds than this ahead of the rate limit gets no new session. A user who sends at the full rate is always
# a little in debt, and may still open a browser tab.
_MAX_DEBT_S = 2.0


class OwnBuckets(Struct, frozen=True):
    """The buckets that a session shares with no other; None: unlimited."""

    messages: Bucket | None = None
    size: Bucket | None = None
    controls: Bucket | None = None


class Meter:
    """The buckets that one session takes from.

    Args:
        messages, size: buckets of messages and of bytes.
        own: has the bucket of control frames, and outlasts a renewal of the token.

    Attributes:
        counts_messages: whether messages or bytes are limited, and must be counted.
    """

    __slots__ = ("_controls", "_messages", "_size", "counts_messages", "own")

    def __init__(self, messages: tuple[Bucket, ...], size: tuple[Bucket, ...], own: OwnBuckets) -> None:
        self.own = own
        self._messages = messages
        self._size = size
        self._controls = own.controls
        self.counts_messages = bool(messages or size)

    def charge(self, *, messages: int, size: int, controls: int, now: float) -> float:
        """Take the sent amounts. Returns the seconds for which the connection is not to be read."""
        # Once a chunk and for up to six buckets: `take` and `wait_for_debt_s` written out, 0.7 us instead of 2.0.
        paid_at = now
        for bucket in self._messages:
            full_at = bucket.full_at
            bucket.full_at = full_at = (full_at if full_at > now else now) + messages * bucket.interval_s
            even_at = full_at - bucket.burst_s
            paid_at = even_at if even_at > paid_at else paid_at
        for bucket in self._size:
            full_at = bucket.full_at
            bucket.full_at = full_at = (full_at if full_at > now else now) + size * bucket.interval_s
            even_at = full_at - bucket.burst_s
            paid_at = even_at if even_at > paid_at else paid_at
        wait_s = paid_at - now
        if controls and self._controls is not None:
            self._controls.take(controls, now)
            wait_s = max(wait_s, self._controls.wait_for_debt_s(now))
        return wait_s

    def messages_left(self, now: float) -> float:
        """How many messages may come now without a debt; inf: they are not limited."""
        return min((bucket.tokens(now) for bucket in self._messages), default=inf)

    def check(self, now: float) -> None:
        """Check the rates for a request that cannot be slowed.

        Raises:
            LimitReached: a bucket is empty, for `retry_after_s` seconds.
        """
        for limit, buckets in (("messages_per_s", self._messages), ("bytes_per_s", self._size)):
            for bucket in buckets:
                if bucket.full_at > now and bucket.ready_at > now:  # most buckets are full, which is cheaper to see
                    raise _spent(limit, buckets, now)

    def check_debt(self, now: float) -> None:
        """Refuse a new session of a user who is far ahead of the rate limit.

        The first frames of a session are served before its meter is asked. A user could otherwise outrun the rate by
        reconnecting.

        Raises:
            Overloaded: the user must wait for `retry_after_s` seconds.
        """
        debt_s = self.charge(messages=0, size=0, controls=0, now=now)
        if debt_s > _MAX_DEBT_S:
            reason = f"this user has sent more than messages_per_s or bytes_per_s allows, and must wait {debt_s:.0f} s"
            raise Overloaded(reason, retry_after_s=round(debt_s, 3), limit="user_rate")


UNMETERED = Meter((), (), OwnBuckets())
"""The meter of a session without limits."""


class Rates:
    """Makes the meters of a gateway's sessions.

    Args:
        limits: `messages_per_s`, `bytes_per_s` and `controls_per_s` of a client; `gateway_messages_per_s` and
            `gateway_bytes_per_s` of all of them together.
    """

    def __init__(self, limits: GatewayLimits) -> None:
        self._kept: OrderedDict[tuple[str, str], tuple[float, Bucket]] = OrderedDict()
        self.apply_settings(limits)

    def apply_settings(self, limits: GatewayLimits) -> None:
        """Apply changed limits to the meters that are made from now on."""
        self._limits = limits
        self._kept.clear()
        self._all_messages = _bucket(limits.gateway_messages_per_s)
        self._all_size = _bucket(limits.gateway_bytes_per_s)

    def meter_for(self, identity: Identity, *, is_claimed: bool, former: Meter | None = None) -> Meter:
        """Return the meter for a session of this identity. `is_claimed` is true if the session owns its client id."""
        if is_claimed and identity.issuer is None:
            key = ""  # The session has its rates to itself.
        elif identity.who:
            key = identity.who  # The browser tabs of a user share their rates, and so do the plain requests of a token.
        else:
            key = identity.address
        token = identity.token
        if token is None:
            return self.meter(key=key, token=identity.who, former=former)
        return self.meter(
            key=key,
            token=identity.who,
            token_messages_per_s=token.messages_per_s,
            token_bytes_per_s=token.bytes_per_s,
            former=former,
        )

    def meter(
        self,
        *,
        key: str = "",
        token: str = "",
        token_messages_per_s: float = 0.0,
        token_bytes_per_s: float = 0.0,
        former: Meter | None = None,
    ) -> Meter:
        """A meter.

        Args:
            key: stands for a sender beyond the session: a user, or for plain HTTP requests a token's id or an address. Empty: the
                session has its own buckets.
            token: id of the token, whose sessions here share its rates.
            former: the session's meter before a renewal, which must not fill its buckets.
        """
        limits = self._limits
        own = former.own if former is not None else self._own_buckets()
        messages = (
            self._shared("messages", key, limits.messages_per_s) if key else own.messages,
            self._shared("token messages", token, token_messages_per_s) if token else None,
            self._all_messages,
        )
        size = (
            self._shared("bytes", key, limits.bytes_per_s) if key else own.size,
            self._shared("token bytes", token, token_bytes_per_s) if token else None,
            self._all_size,
        )
        return Meter(tuple(filter(None, messages)), tuple(filter(None, size)), own)

    def statistics(self) -> dict[str, int]:
        return {"rate_buckets": len(self._kept)}

    def _own_buckets(self) -> OwnBuckets:
        limits = self._limits
        controls = Bucket(limits.controls_per_s, limits.controls_per_s * _CONTROL_BURST_S) if limits.controls_per_s else None
        return OwnBuckets(_bucket(limits.messages_per_s), _bucket(limits.bytes_per_s), controls)

    def _shared(self, kind: str, key: str, per_s: float) -> Bucket | None:
        if not per_s:
            return None
        name = (kind, key)
        found = self._kept.get(name)
        if found is not None and found[0] == per_s:
            self._kept.move_to_end(name)
            return found[1]
        bucket = Bucket(per_s, per_s)
        self._kept[name] = (per_s, bucket)
        if len(self._kept) > _KEPT:
            self._kept.popitem(last=False)
        return bucket


def _spent(limit: str, buckets: tuple[Bucket, ...], now: float) -> LimitReached:
    wait_s = max(bucket.wait_s(now) for bucket in buckets)
    return LimitReached("more was sent than is allowed in this time", limit=limit, retry_after_s=round(wait_s, 3))


def _bucket(per_s: float) -> Bucket | None:
    return Bucket(per_s, per_s) if per_s else None
