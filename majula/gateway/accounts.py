"""Authentication: a token, or a user of the machine, becomes an `Identity`, whose permissions a session has.

The gateway uses its copy of the table `tokens`, so clients can connect while the config actor is away. The error does not say
whether a token is unknown, expired, revoked, used or missing. Only the holder of a token that a listed issuer has
signed learns what is wrong with it.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping
from ipaddress import IPv6Address, ip_address
from typing import TYPE_CHECKING

from msgspec import Struct

from majula.auth import ALL, Grants, grants_of
from majula.auth.book import TokenBook, TokenEntry, Turned
from majula.auth.issuers import Issuer, deciding
from majula.auth.tokens import Unverified
from majula.errors import LimitReached, PermissionDenied, Unauthorized, Unavailable
from majula.rates import Bucket
from majula.wire.headers import NAME_BYTES
from majula.wire.signed_tokens import is_signed

if TYPE_CHECKING:
    from majula.auth.signed import Verifier

# Invalid tokens from one address. Nobody guesses 256 random bits; the limit is for the work and the log lines that a program with
# an old token causes day and night. A valid token is always accepted: the programs of one machine share an address, and one of
# them must not lock out the others.
_GUESSES = 10
_GUESSES_S = 60.0
# Addresses with recent invalid tokens. The one that has been quiet longest is forgotten first.
_ADDRESSES = 10_000
# Addresses to name in the log, each once a minute.
_NEWS = 256
_NEWS_S = 60.0
_NEWS_AT_ONCE = 16
# A JSON object in base64. A JWT that is encrypted or cut off begins so too.
_JWT_START = "eyJ"


class Identity(Struct, frozen=True):
    """On whose behalf a session acts.

    who: a token's id, `user:ISSUER.USER`, or `uid:1000` on the Unix socket; empty if the gateway needs no token.
    grants: the permissions.
    token: the session's token; None: it has none.
    address: the client's address, for the log; empty: the Unix socket of this machine.
    issuer: the entry that has accepted its signed token; None: it has no such token.
    """

    who: str = ""
    grants: Grants = ALL
    token: TokenEntry | None = None
    address: str = ""
    issuer: Issuer | None = None

    def check_client(self, client_id: str) -> None:
        """Raise PermissionDenied if sessions of this identity may not have this client id."""
        if self.token is not None and not self.token.admits(client_id):
            reason = f"sessions of this token may not have the client id {client_id!r}"
            raise PermissionDenied(reason, client_id=client_id, clients=list(self.token.clients))

    def client_id(self) -> str:
        """The only client id that its sessions may have; empty: there are several."""
        patterns = self.token.clients if self.token is not None else ()
        if len(patterns) == 1 and not any(level in ("*", ">") for level in patterns[0].split(".")):
            return patterns[0]
        return ""

    def new_client_id(self, prefix: str, random: str) -> str:
        """An id for a client that names none: `PREFIX-RANDOM`, unless the token needs another, such as `ann.RANDOM`."""
        usual = f"{prefix}-{random}"
        if self.token is None or self.token.admits(usual):
            return usual
        for pattern in self.token.clients:
            filled = ".".join(random if level in ("*", ">") else level for level in pattern.split("."))
            if filled != pattern and len(filled.encode()) <= NAME_BYTES:
                return filled
        return self.client_id() or usual


ANYBODY = Identity()
"""The identity at a gateway without authentication: everything is allowed."""


def stranger(address: str) -> Identity:
    """A client without a token. It may only do what needs no scope, such as join the mesh by an invite."""
    return Identity(grants=grants_of(()), address=address)


class Accounts:
    """Authenticates the clients of one gateway.

    Args:
        is_open: `auth: none`: every client may do everything.
        wall_clock: seconds since 1970; tokens expire by it.
    """

    def __init__(self, *, is_open: bool, wall_clock: Callable[[], float]) -> None:
        self.is_open = is_open
        self._wall_clock = wall_clock
        self._book: TokenBook | None = None
        self._guesses: OrderedDict[str, Bucket] = OrderedDict()
        self._issuers: tuple[Issuer, ...] = ()
        self._verifier: Verifier | None = None
        self._is_listed: dict[Issuer, bool] = {}  # for the entries of open sessions: whether a present one includes it
        self._untold: dict[str, tuple[int, str]] = {}  # wrong tokens since the address was named, and the last reason
        self._told_at: OrderedDict[str, float] = OrderedDict()
        self._used: dict[str, float] = {}
        self._wrong = 0

    def update(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> Turned:
        """The table `tokens` has changed."""
        if self._book is None:
            self._book = TokenBook()
        return self._book.update(entries, removed)

    def set_issuers(self, issuers: tuple[Issuer, ...]) -> None:
        """Accept the signed tokens of these issuers from now on."""
        if issuers != self._issuers:
            from majula.auth.signed import Verifier  # noqa: PLC0415 - only a node with an issuer loads PyJWT

            self._verifier = Verifier(issuers)
            self._issuers = issuers
            self._is_listed.clear()

    @property
    def is_known(self) -> bool:
        """Whether this gateway has the table `tokens`."""
        return self._book is not None

    def anybody(self, address: str = "") -> Identity:
        """The identity of a client without a token.

        Raises:
            Unauthorized: this gateway needs a token.
        """
        if not self.is_open:
            raise refusal()
        return ANYBODY if not address else Identity(address=address)

    def identify(self, token: str, address: str, now: float, *, is_needed: bool = False) -> Identity:
        """The identity of this token; empty: no token.

        Args:
            address: IP address of the client, or another name of its origin.
            is_needed: a token is needed even if this gateway is open (another user on the Unix socket).
        Raises:
            Unauthorized: the token is invalid.
            LimitReached: so were the last ten from this address within a minute.
            Unavailable: this gateway does not have the tokens yet.
        """
        if self.is_open and not is_needed:
            return self.anybody(address)
        if not token:
            raise refusal()
        try:
            return self._verify(token, address) if is_signed(token) else self._find(token, address)
        except Unverified as error:
            self._note_wrong(address, str(error))
            self._guessed(address, now)
            raise refusal(token) from None
        except Unauthorized as error:  # no guess: behind a proxy, the expired tokens of all users come from one address
            self._note_wrong(address, error.message)
            raise

    def is_current(self, identity: Identity) -> bool:
        """Whether it has a stored token, for which `identify` would give the same identity now."""
        token = identity.token
        if token is None or self._book is None or self.is_open:
            return False
        return self._book.get(token.id) is token and not token.is_over(self._wall_clock())

    def has_ended(self, identity: Identity) -> bool:
        """Whether its token has expired, or was revoked or narrowed since `identify`, or its issuer's entry was."""
        token = identity.token
        issuer = identity.issuer
        if token is None:
            return False
        if token.is_over(self._wall_clock()):
            return True
        if issuer is None:
            return self._book is not None and self._book.has_ended(token)
        is_listed = self._is_listed.get(issuer)
        if is_listed is None:
            is_listed = self._is_listed[issuer] = any(entry.includes(issuer) for entry in deciding(self._issuers))
        return not is_listed

    def expires_in_s(self, identity: Identity) -> float | None:
        """Seconds until its token expires; None: it never does."""
        token = identity.token
        return max(0.0, token.expires_at - self._wall_clock()) if token is not None and token.expires_at else None

    def over(self) -> tuple[str, ...]:
        """Expired token ids; close their sessions. Poll once a second."""
        return self._book.over(self._wall_clock()) if self._book is not None else ()

    def note_use(self, identity: Identity) -> None:
        """Note the time, if this identity has a stored token."""
        if identity.token is not None and identity.issuer is None:
            self._used[identity.token.id] = self._wall_clock()

    def take_used(self) -> dict[str, float]:
        """The ids of the tokens that were used since the last call, each with the time of its last use."""
        used = self._used
        self._used = {}
        return used

    def take_news(self, now: float) -> list[tuple[str, int, str]]:
        """Addresses, their numbers of invalid tokens and the last reason, for the log: each at once, then once a minute."""
        found = [address for address in self._untold if now - self._told_at.get(address, -_NEWS_S) >= _NEWS_S][:_NEWS_AT_ONCE]
        for address in found:
            self._told_at[address] = now
            self._told_at.move_to_end(address)
        while len(self._told_at) > _ADDRESSES:
            self._told_at.popitem(last=False)
        return [(address, *self._untold.pop(address)) for address in found]

    def statistics(self) -> dict[str, int]:
        return {
            "tokens": len(self._book) if self._book is not None else 0,
            "wrong_tokens_total": self._wrong,
            "wrong_token_addresses": len(self._guesses),
        }

    def _find(self, token: str, address: str) -> Identity:
        if self._book is None:
            raise Unavailable("this gateway does not know the tokens yet", retry_after_s=1.0)
        try:
            entry = self._book.find(token, self._wall_clock())
        except Unauthorized:
            if token.startswith(_JWT_START):
                raise Unverified("the token is a JWT that is encrypted or cut off: a signed one has three parts") from None
            raise Unverified("the token is unknown or no longer valid") from None
        return Identity(entry.id, entry.grants, entry, address)

    def _verify(self, token: str, address: str) -> Identity:
        if self._verifier is None:
            raise Unverified("the token looks like a signed one, and this node has no token_issuers")
        issuer, entry, grants = self._verifier.verify(token, self._wall_clock())
        return Identity(entry.id, grants, entry, address, issuer)

    def _note_wrong(self, address: str, reason: str) -> None:
        self._wrong += 1
        key = _network(address)
        if key in self._untold or len(self._untold) < _NEWS:
            times, _ = self._untold.get(key, (0, ""))
            self._untold[key] = (times + 1, reason)

    def _guessed(self, address: str, now: float) -> None:
        key = _network(address)
        bucket = self._guesses.get(key)
        if bucket is None:
            bucket = self._guesses[key] = Bucket(_GUESSES / _GUESSES_S, _GUESSES)
            if len(self._guesses) > _ADDRESSES:
                self._guesses.popitem(last=False)
        self._guesses.move_to_end(key)
        wait_s = bucket.wait_s(now)
        if wait_s > 0:
            raise LimitReached(
                "too many invalid tokens came from this address", limit="wrong_tokens", retry_after_s=round(wait_s, 3)
            )
        bucket.take(1, now)


def local(uid: int) -> Identity:
    """The node's user, or root, on the Unix socket. The kernel proves the user id."""
    return Identity(who=f"uid:{uid}")


def refusal(token: str = "") -> Unauthorized:
    """The error for every invalid or missing token. It depends only on the token's form."""
    if is_signed(token) or token.startswith(_JWT_START):
        return Unauthorized("a valid token is needed, and this JWT is refused: the node's event `auth.failed` has the cause")
    creation = "at the node, `majula token create --scope SCOPE` makes one, with a scope such as publish:news"
    return Unauthorized(f"a valid token is needed: `Authorization: Bearer mjl_...`; {creation}")


def _network(address: str) -> str:
    """The part of an address that one host usually has alone: an IPv4 address, the first 64 bits of an IPv6 address."""
    try:
        found = ip_address(address)
    except ValueError:
        return address
    if isinstance(found, IPv6Address):
        mapped = found.ipv4_mapped
        return str(mapped) if mapped is not None else found.exploded[:19]
    return str(found)
