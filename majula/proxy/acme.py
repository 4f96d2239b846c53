"""When a certificate is ordered from an ACME authority. Times are seconds since 1970, because they outlast the process.

An order waits for the latest of these: the renewal of the present certificate, the pause after a failure, the authority's
`Retry-After`, and the limits that the authority publishes. It is recorded as failed before it begins, so a node that crashes in
a loop backs off like any other.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Final, NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from majula.proxy.certificates import Certificate, is_address

CHALLENGE_ROOT: Final = "challenges"
"""The web root of the node's own orders, in nginx's folder."""
CHALLENGE_PATH: Final = "/.well-known/acme-challenge/"
ORDER_TIMEOUT_S: Final = 90.0
"""How long an order polls the authority at most."""
SLOW_S: Final = 600.0
"""A longer wait for a certificate is reported, also if nothing has failed."""
NOT_COMPLETED: Final = "the authority has not completed the order in time"

_HOUR_S: Final = 3_600.0
_DAY_S: Final = 24 * _HOUR_S
_WEEK_S: Final = 7 * _DAY_S
# After each failure in a row. Let's Encrypt pauses a host after 1,152 of them, and forgives one a day.
_BACKOFF_S: Final = (60.0, 300.0, 900.0, *(hours * _HOUR_S for hours in (1, 2, 4, 8, 16, 24)))
_SHORTEST_PAUSE_S: Final = 10.0
_SHORTEST_LIFE_S: Final = 1.5 * _SHORTEST_PAUSE_S  # else its renewal would come sooner than that
_BURST: Final = 10  # orders of a host that a user can cause in quick succession, by asking again or deleting its file
_BURST_S: Final = 600.0
_RESERVED: Final = re.compile(
    r"[^.]*|.*\.(localhost|local|internal|lan|home|arpa|test|invalid|example)|(.*\.)?example\.(com|net|org)"
)


class Limit(NamedTuple):
    """A rate limit: at most `max_events` events within `window_s`. The default is no limit."""

    max_events: int = 0
    window_s: float = 0.0

    def free_at(self, times: tuple[float, ...]) -> float:
        return times[-self.max_events] + self.window_s if 0 < self.max_events <= len(times) else 0.0


class Limits(NamedTuple):
    """The limits that an authority publishes, with a margin."""

    failures: Limit = Limit()
    """The limit on the failed orders of one host."""
    issued: Limit = Limit()
    """The limit on the certificates of one host."""
    orders: Limit = Limit()
    """The limit on the orders of one account."""


_LETS_ENCRYPT: Final = Limits(Limit(4, _HOUR_S), Limit(5, _WEEK_S), Limit(290, 3 * _HOUR_S))  # it allows 5, 5 and 300
_STAGING: Final = Limits(failures=Limit(190, _HOUR_S), orders=Limit(1_490, 3 * _HOUR_S))  # it allows 200, 30,000 and 1,500


class NextOrder(NamedTuple):
    """When the next order may begin."""

    at: float
    """The earliest time of the order; 0 if nothing delays it."""
    reason: str
    """Why it may begin only then, for people."""


class Unfinished(Struct, frozen=True):
    """An order that the authority has told the node to come back to."""

    url: str
    began_at: float
    key: str = ""
    """The order's private key in PEM; empty if it is that of the former certificate."""
    is_finalized: bool = False


class Order(Struct, frozen=True):
    """What the ordering process reads."""

    host: str
    email: str
    directory: str
    ca_file: str
    account_file: str
    """The file with the account's key."""
    challenges: str
    """The folder that nginx serves."""
    former_file: str
    """The certificate to be renewed, whose key is kept."""
    unfinished: Unfinished | None = None
    """An earlier order to continue in place of a new one."""
    timeout_s: float = field(default=ORDER_TIMEOUT_S, name="patience_s")
    """It keeps its first name in JSON, because after an update a running node starts the new ordering process."""
    other_servers: tuple[str, ...] = ()
    """The nodes that pass challenges on to this one."""


class OrderResult(Struct, frozen=True):
    """What the ordering process writes. Without `pem` and `error`, the authority is still working on the order."""

    pem: str = ""
    """Chain and key."""
    error: str = ""
    retry_after_s: float = 0.0
    """The pause that the authority demands."""
    is_for_all: bool = False
    """The authority demands that pause for all hosts."""
    unfinished: Unfinished | None = None
    life_s: float = 0.0
    """The lifetime of the certificate, once it is stored."""


class HostOrders(Struct, frozen=True):
    """The orders for one host."""

    failed: tuple[float, ...] = ()
    issued: tuple[float, ...] = ()
    failures: int = 0
    """How many orders have failed in a row."""
    error: str = ""
    """The error of the last order."""
    refused_until: float = 0.0
    """The end of the pause that the authority has demanded for this host."""
    life_s: float = 0.0
    """The lifetime of the last certificate."""
    unfinished: Unfinished | None = None
    is_waiting: bool = False
    """The authority is working on `unfinished`."""


class OrderHistory(Struct, frozen=True):
    """The file `orders.json` of one authority."""

    hosts: dict[str, HostOrders] = {}
    began: tuple[float, ...] = ()
    """The latest orders of all hosts."""
    version: int = 1
    refused_until: float = 0.0
    """The end of the pause that the authority has demanded for all hosts."""

    def of(self, host: str) -> HostOrders:
        return self.hosts.get(host, HostOrders())

    def next_order(
        self, host: str, limits: Limits, certificate: Certificate | None, *, is_lost: bool = False, is_hurried: bool = False
    ) -> NextOrder:
        """The earliest time of a host's next order.

        Args:
            certificate: the certificate that visitors get.
            is_lost: the file of that certificate is gone or damaged.
            is_hurried: a user has asked again, which ends the pause after a failure.
        """
        own = self.of(host)
        if certificate is None or is_lost:
            due = NextOrder(0.0, "its file is lost" if is_lost else "there is no certificate")
        else:
            due = NextOrder(renewal_at(certificate), "renewal, when a third of its lifetime is left")
        demand = "is working on the order" if own.is_waiting else "demands a pause"
        burst = Limit(_BURST, min(_BURST_S, own.life_s))
        candidates = [
            due,
            NextOrder(max(own.refused_until, self.refused_until), f"the authority {demand} (Retry-After)"),
            NextOrder(limits.failures.free_at(own.failed), "Let's Encrypt limits the failed orders of a host"),
            NextOrder(limits.issued.free_at(own.issued), "Let's Encrypt limits the certificates of a host"),
            NextOrder(limits.orders.free_at(self.began), "Let's Encrypt limits the orders of an account"),
            NextOrder(burst.free_at(own.issued), f"a pause after {_BURST} certificates in quick succession"),
        ]
        if own.failures and own.failed and not own.is_waiting:
            retry_at = own.failed[-1] + _pause_s(own, certificate)
            if is_hurried:
                retry_at = min(retry_at, Limit(_BURST, _BURST_S).free_at(own.failed))
            count = "a failed order" if own.failures == 1 else f"{own.failures} failed orders"
            candidates.append(NextOrder(retry_at, f"a pause after {count}"))
        return max(candidates, key=lambda one: one.at)

    def begun(self, host: str, limits: Limits, now: float) -> OrderHistory:
        """The history with a new order that counts as failed until it has ended.

        Hosts without an order for a week are forgotten.
        """
        own = self.of(host)
        failed = (*own.failed, now)[-max(_BURST, limits.failures.max_events) :]
        own = replace(own, failed=failed, failures=own.failures + 1, is_waiting=False)
        kept = {name: one for name, one in self.hosts.items() if _last_use(one) > now - _WEEK_S}
        return replace(self, hosts=kept | {host: own}, began=(*self.began, now)[-max(1, limits.orders.max_events) :])

    def ended(self, host: str, result: OrderResult, certificate: Certificate | None, now: float) -> OrderHistory:
        """The history with the result of an order.

        A result with a certificate and an error is one that was issued, and could not be stored or used.

        Args:
            certificate: the certificate that the order was to replace.
        """
        own = self.of(host)
        error = result.error
        unfinished = result.unfinished
        # No limit of a known authority lasts longer than a week, so a longer pause is a mistake.
        until = now + (result.retry_after_s if result.retry_after_s <= _WEEK_S else _DAY_S)
        if own.unfinished and unfinished and now - unfinished.began_at > _max_order_s(certificate, now):
            error = error or NOT_COMPLETED
            unfinished = None
        own = replace(own, error=error, refused_until=until, unfinished=unfinished)
        if result.pem:
            own = replace(own, issued=(*own.issued, now)[-_BURST:])
        if unfinished and not error:
            error = "the authority has not completed the order yet" if until - unfinished.began_at > SLOW_S else ""
            own = replace(own, failed=own.failed[:-1], failures=own.failures - 1, error=error, is_waiting=True)
        elif not error:
            own = replace(own, failed=own.failed[:-1], failures=0, life_s=result.life_s)
        return replace(self, hosts=self.hosts | {host: own}, refused_until=until if result.is_for_all else self.refused_until)

    def not_after(self, now: float) -> OrderHistory:
        """The history without times in the future: a clock that was wrong once must not stop the orders for years."""

        def past(times: Iterable[float]) -> tuple[float, ...]:
            return tuple(min(at, now) for at in times)

        def near(until: float) -> float:
            return until if until <= now + _WEEK_S else now

        hosts = {
            host: replace(one, failed=past(one.failed), issued=past(one.issued), refused_until=near(one.refused_until))
            for host, one in self.hosts.items()
        }
        return replace(self, hosts=hosts, began=past(self.began), refused_until=near(self.refused_until))


def _last_use(own: HostOrders) -> float:
    return max((own.refused_until, *own.failed, *own.issued))


def _pause_s(own: HostOrders, certificate: Certificate | None) -> float:
    """The pause after the last failure. Pauses shrink towards the end of the certificate, and grow again after it."""
    pause_s = _BACKOFF_S[min(own.failures, len(_BACKOFF_S)) - 1]
    if certificate is None:
        return pause_s
    left_s = certificate.expires_at - own.failed[-1]
    if left_s > 0:
        return min(pause_s, max(left_s / 3, _SHORTEST_PAUSE_S))
    return min(pause_s, max(-left_s / 3, _BACKOFF_S[0]), max(certificate.life_s, _HOUR_S))


def _max_order_s(certificate: Certificate | None, now: float) -> float:
    """How long an order may stay unfinished before it is given up for a new one."""
    if certificate is None:
        return _DAY_S
    return min(max(abs(certificate.expires_at - now) / 3, ORDER_TIMEOUT_S), _DAY_S)


def order_timeout_s(certificates: Iterable[Certificate | None], now: float) -> float:
    """How long the next order may poll. Orders run one at a time, so a stuck one must leave time for every renewal."""
    left_s = (one.expires_at - now for one in certificates if one is not None and one.expires_at > now)
    return min(max(min(left_s, default=_DAY_S) / 3, 2 * _SHORTEST_PAUSE_S), ORDER_TIMEOUT_S)


def renewal_at(certificate: Certificate) -> float:
    """When a third of its lifetime is left."""
    return certificate.expires_at - certificate.life_s / 3


def why_unusable(certificate: Certificate, host: str, now: float) -> str:
    """Why a certificate that was just issued must not replace the present one; empty: it may."""
    if host not in certificate.names:
        return "it is for another host"
    if certificate.expires_at < max(now, certificate.begins_at) + _SHORTEST_LIFE_S:
        return f"it has expired, or does so within {_SHORTEST_LIFE_S:.0f} s: compare the clocks of this machine and the authority"
    return ""


def read_retry_after(value: str, date: str, now: float) -> float:
    """The seconds that a header `Retry-After` demands (RFC 9110, 10.2.3); 0 if it is malformed.

    Args:
        date: the header `Date` of the same response. A date counts from it, because the authority's clock may differ.
    """
    if seconds := re.fullmatch(r"\s*([0-9]+(?:\.[0-9]+)?)\s*(,.*)?", value):  # a repeated header is joined by commas
        return min(float(seconds[1]), now)  # JSON has no infinity
    return max(0.0, _read_date(value) - (_read_date(date) or now))


def _read_date(text: str) -> float:
    """An HTTP date in seconds since 1970; 0 if it is malformed."""
    try:
        found = parsedate_to_datetime(text)
        return found.replace(tzinfo=found.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        return 0.0


def usual_spelling(directory: str) -> str:
    """The URL without what does not tell authorities apart: the case and last dot of the host, port 443, a last slash."""
    address, _, path = directory.partition("://")[2].partition("/")
    address = re.sub(r"\.?(:0*443)?$", "", address.lower())
    return f"https://{address}/{path}".rstrip("/")


def limits_of(directory: str) -> Limits:
    """The limits of an authority. Only those of Let's Encrypt are known. Other authorities say theirs by `Retry-After`."""
    host = _host_of(directory)
    if not _is_lets_encrypt(host):
        return Limits()
    return _STAGING if "staging" in host else _LETS_ENCRYPT


def why_unobtainable(host: str, directory: str) -> str:
    """Why no order is made for this host; empty: one is made."""
    advice = "add a certificate for it to proxy.certificates"
    if host.startswith("*."):
        return f"HTTP-01 cannot prove a wildcard: name each host, or {advice}"
    if is_address(host):
        return f"certificates are ordered for names, not for IP addresses: {advice}"
    if _is_lets_encrypt(_host_of(directory)) and _RESERVED.fullmatch(host):
        return f"Let's Encrypt certifies only public names: use one, or {advice}"
    return ""


def _host_of(directory: str) -> str:
    return usual_spelling(directory).split("/")[2].partition(":")[0].rstrip(".")


def _is_lets_encrypt(host: str) -> bool:
    return host.endswith(".letsencrypt.org")
