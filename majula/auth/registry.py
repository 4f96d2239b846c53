"""All tokens of a node, and the changes of them.

There is one registry for each node, so exactly one of several claims of a single-use token succeeds. `store` applies a change to
a copy, writes the copy to disk, and then replaces the registry by it. So a change that cannot be stored has no effect.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Annotated, Any, NamedTuple

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from majula.auth.book import LEEWAY_S, TokenEntry
from majula.auth.operations import TokenCreateAnswer, TokenCreateRequest, TokenLine, TokensAnswer, TokensRequest
from majula.auth.scopes import MAX_CLIENTS, parse_scopes
from majula.auth.tokens import SECRET_BYTES, digest_of, has_token, make_token, make_token_id
from majula.datadir import FORMAT, decode_stored
from majula.errors import InvalidRequest, LimitReached, NotFound, Unauthorized
from majula.findings import TOKENS_FULL
from majula.operations import rfc3339
from majula.topics.names import check_pattern
from majula.wire.headers import is_control

MAX_TOKENS = 10_000
MAX_LINES = 1_024
NOTE_CHARACTERS = 256
CLIENT_CHARACTERS = 128
YEARS_10_S = 3_650 * 86_400.0

# Lists show revoked and expired tokens for a month.
KEPT_S = 30 * 86_400.0

Wall = Annotated[float, Meta(ge=0, le=253_402_300_799)]
"""Seconds since 1970, up to the year 9999, the last one of Python's dates. 0: never."""

Name = Annotated[str, Meta(min_length=1, max_length=64)]
Digest = Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]

RandomBytes = Callable[[int], bytes]


class TokenRecord(Struct, frozen=True, omit_defaults=True):
    """One stored token. Fields without a text are as in `operations.TokenLine`."""

    id: Name
    digest: Digest
    """SHA-256 of the secret, in hexadecimal."""
    scopes: tuple[str, ...]
    clients: tuple[str, ...] = ("*",)
    note: str = ""
    created_at: Wall = 0.0
    created_by: str = ""
    expires_at: Wall = 0.0
    single_use: bool = False
    messages_per_s: float = 0.0
    bytes_per_s: float = 0.0
    last_used_at: Wall = 0.0
    revoked_at: Wall = 0.0
    used_at: Wall = 0.0
    used_by: str = ""
    """The claimant that has used a single-use token."""

    def is_expired(self, wall: float) -> bool:
        """Whether it has expired, with the leeway."""
        return 0 < self.expires_at <= wall - LEEWAY_S

    def state(self, wall: float) -> str:
        """The token's state: `active`, `expired`, `revoked` or `used`."""
        if self.revoked_at:
            return "revoked"
        if self.is_expired(wall):
            return "expired"
        return "used" if self.used_at else "active"

    def line(self, wall: float) -> TokenLine:
        """The token's line in lists."""
        return TokenLine(
            id=self.id,
            note=self.note,
            scopes=self.scopes,
            clients=self.clients,
            created=rfc3339(self.created_at),
            created_by=self.created_by,
            expires=rfc3339(self.expires_at),
            single_use=self.single_use,
            messages_per_s=self.messages_per_s,
            bytes_per_s=self.bytes_per_s,
            last_used=rfc3339(self.last_used_at),
            state=self.state(wall),
        )

    def entry(self) -> TokenEntry:
        """The token's entry in the table of gateways."""
        return TokenEntry(
            id=self.id,
            scopes=self.scopes,
            clients=self.clients,
            expires_at=self.expires_at,
            single_use=self.single_use,
            used_by=self.used_by,
            messages_per_s=self.messages_per_s,
            bytes_per_s=self.bytes_per_s,
        )


class Create(Struct, frozen=True):
    """Create a token."""

    request: TokenCreateRequest
    who: str
    """The caller."""


class Revoke(Struct, frozen=True):
    """Revoke a token for good."""

    token: str
    who: str
    at: float = 0.0
    """When the revocation took effect, in seconds since 1970, if that was before it is stored."""

    def is_of_its_own(self) -> bool:
        """Whether a session revokes its own token."""
        return self.token == self.who


class TokenClaim(Struct, frozen=True):
    """Use a single-use token for a session."""

    token: str
    claimant: str
    client_id: str = ""


class MarkUsed(Struct, frozen=True):
    """Note when tokens were used, by id. It reaches the disk with the next change."""

    at: Mapping[str, float]


Change = Create | Revoke | TokenClaim | MarkUsed


class AuditNote(NamedTuple):
    """The content of an entry in the audit."""

    who: str
    what: str
    detail: dict[str, Any]
    at: float = 0.0
    """The time of the entry, in seconds since 1970; 0: the time of its writing."""


class ChangeResult(NamedTuple):
    """The result of a change."""

    answer: Struct | None
    """The answer of the operation."""
    audit_note: AuditNote | None
    """The note for the audit; None if nothing important has changed."""

    def event(self) -> tuple[str, Mapping[str, str]] | None:
        """Name and fields of the event for this change; None: there is none."""
        match self:
            case ChangeResult(TokenCreateAnswer(token=line), AuditNote(who=who)):
                return "token.created", {"token": line.id, "who": who}
            case _:
                return None


class TokenRegistry:
    """The records of all tokens, in order of creation.

    Args:
        records: the records that were read from the disk.
        max_tokens: the limit, which includes revoked and expired tokens. A single-use token that created the last one is extra.
    Raises:
        ValueError: a duplicate id or digest.
    """

    def __init__(self, records: Iterable[TokenRecord] = (), *, max_tokens: int = MAX_TOKENS) -> None:
        self._max_tokens = max_tokens
        self._records: dict[str, TokenRecord] = {}
        digests = set()
        for record in records:
            if record.id in self._records or record.digest in digests:
                raise ValueError(f"the token {record.id} is a duplicate")
            self._records[record.id] = record
            digests.add(record.digest)

    def copy(self) -> TokenRegistry:
        found = TokenRegistry(max_tokens=self._max_tokens)
        found._records = dict(self._records)
        return found

    def __iter__(self) -> Iterator[TokenRecord]:
        return iter(self._records.values())

    def __len__(self) -> int:
        return len(self._records)

    # --- reading

    def get(self, token: str) -> TokenRecord:
        """The record of a token, by its id.

        Raises:
            NotFound: there is no such token.
        """
        found = self._records.get(token)
        if found is None:
            raise NotFound(f"there is no token {token[:64]!r}", token=token[:64])
        return found

    def lines(self, request: TokensRequest, wall: float, first: Sequence[TokenLine] = ()) -> TokensAnswer:
        """A page of the list. first: lines that come before those of the records.

        Raises:
            InvalidRequest: a negative offset or limit.
        """
        if request.offset < 0 or request.limit < 0:
            raise InvalidRequest("offset and limit are 0 or more")
        listed: list[TokenLine | TokenRecord] = [*first, *self]
        page = listed[request.offset : request.offset + min(request.limit, MAX_LINES)]
        return TokensAnswer(tuple(one if isinstance(one, TokenLine) else one.line(wall) for one in page), of=len(listed))

    def entries(self, wall: float) -> dict[str, TokenEntry]:
        """The table for gateways, by digest: all tokens with which a session can be open."""
        live = (record for record in self._records.values() if not record.revoked_at and not record.is_expired(wall))
        return {record.digest: record.entry() for record in live}

    def revoked(self) -> tuple[str, ...]:
        """The ids of the revoked tokens."""
        return tuple(record.id for record in self._records.values() if record.revoked_at)

    def is_full(self, wall: float) -> bool:
        """Whether a new token would be refused. Revoked, expired and used tokens make room for one."""
        return len(self) >= self._max_tokens and sum(1 for record in self if record.state(wall) == "active") >= self._max_tokens

    # --- changes

    def apply(self, change: Change, wall: float, random: RandomBytes) -> ChangeResult:
        """Carry out one change.

        Args:
            wall: seconds since 1970.
            random: returns this number of random bytes.
        Raises:
            InvalidRequest, NotFound, LimitReached, Unauthorized: nothing was changed.
        """
        match change:
            case Create():
                return self._create(change, wall, random)
            case Revoke():
                return self._revoke(change, wall)
            case TokenClaim():
                return self._claim(change, wall)
            case MarkUsed():
                return self._mark_used(change, wall)

    def forget(self, wall: float) -> list[TokenRecord]:
        """Remove and return tokens that were revoked or expired a month ago."""
        dead = [record for record in self._records.values() if 0 < _ended_at(record) <= wall - KEPT_S]
        for record in dead:
            del self._records[record.id]
        return dead

    # --- details

    def _create(self, change: Create, wall: float, random: RandomBytes) -> ChangeResult:
        request = change.request
        check_request(request)
        if len(self._records) >= self._max_tokens:
            self._make_room(change.who, wall)
        token_id = make_token_id(random(8))
        while token_id in self._records:
            token_id = make_token_id(random(8))
        secret = make_token(random(SECRET_BYTES)).reveal()
        record = TokenRecord(
            id=token_id,
            digest=digest_of(secret),
            scopes=request.scopes,
            clients=request.clients,
            note=request.note,
            created_at=wall,
            created_by=change.who,
            expires_at=wall + request.expires_in_s if request.expires_in_s else 0.0,
            single_use=request.single_use,
            messages_per_s=request.messages_per_s,
            bytes_per_s=request.bytes_per_s,
        )
        self._records[token_id] = record
        line = record.line(wall)
        detail: dict[str, Any] = {"token": line.id, "scopes": list(line.scopes), "clients": list(line.clients), "note": line.note}
        if line.expires:
            detail["expires"] = line.expires
        if line.single_use:
            detail["single_use"] = True
        return ChangeResult(TokenCreateAnswer(token=line, secret=secret), AuditNote(change.who, "tokens.create", detail))

    def _revoke(self, change: Revoke, wall: float) -> ChangeResult:
        record = self.get(change.token)
        if record.revoked_at:
            return ChangeResult(record.line(wall), None)
        record = self._records[record.id] = replace(record, revoked_at=change.at or wall)
        return ChangeResult(record.line(wall), AuditNote(change.who, "tokens.revoke", {"token": record.id}, change.at))

    def _claim(self, change: TokenClaim, wall: float) -> ChangeResult:
        record = self._records.get(change.token)
        if record is None or record.revoked_at or record.is_expired(wall):
            raise Unauthorized("the token is not valid any more")
        if not record.single_use:
            return ChangeResult(None, None)
        if record.used_at:
            if record.used_by != change.claimant:
                raise Unauthorized("the token could be used once, and was")
            return ChangeResult(None, None)
        self._records[record.id] = replace(record, used_at=wall, used_by=change.claimant, last_used_at=wall)
        return ChangeResult(None, AuditNote(record.id, "tokens.spend", {"token": record.id, "client": change.client_id}))

    def _mark_used(self, change: MarkUsed, wall: float) -> ChangeResult:
        for token, at in change.at.items():
            record = self._records.get(token)
            # The clock of the sender may be ahead, but a token cannot be used in the future.
            if record is not None and record.last_used_at < (used_at := min(at, wall)):
                self._records[token] = replace(record, last_used_at=used_at)
        return ChangeResult(None, None)

    def _make_room(self, who: str, wall: float) -> None:
        """Remove the token that was revoked or expired first. If there is none, remove the used single-use token with the oldest
        use.

        The caller's own single-use token stays and does not count: its session would end before it gets the new token.

        Raises:
            LimitReached: all tokens are active.
        """
        records = [record for record in self._records.values() if not (record.used_at and record.id == who)]
        ended = sorted((record for record in records if record.revoked_at or record.is_expired(wall)), key=_ended_at)
        used = sorted((record for record in records if record.state(wall) == "used"), key=lambda record: record.last_used_at)
        removable = ended + used
        surplus = len(records) + 1 - self._max_tokens
        if surplus > len(removable):
            raise LimitReached(f"a node stores at most {self._max_tokens:,} tokens. {TOKENS_FULL.next_step}", limit="tokens")
        for record in removable[:surplus]:
            del self._records[record.id]


def check_request(request: TokenCreateRequest) -> None:
    """Check a request for a new token.

    Raises:
        InvalidRequest: missing or invalid scope, invalid client pattern, number out of range, or a note that is too long or
            contains a token.
    """
    if not request.scopes:
        raise InvalidRequest("a token without scopes has no permissions: add one, such as `publish:sensors.>`")
    parse_scopes(request.scopes)
    if not 0 < len(request.clients) <= MAX_CLIENTS:
        raise InvalidRequest(f"`clients` must have 1 to {MAX_CLIENTS} patterns of client ids; `*` is all", limit=MAX_CLIENTS)
    for pattern in request.clients:
        if len(check_pattern(pattern)) > CLIENT_CHARACTERS:
            raise InvalidRequest(f"a pattern of client ids has at most {CLIENT_CHARACTERS} characters")
    # In this form, NaN is refused too.
    if not (request.expires_in_s == 0 or 1 <= request.expires_in_s <= YEARS_10_S):
        raise InvalidRequest("`expires_in_s` is 0 (never) or 1 second to 10 years")
    for name in ("messages_per_s", "bytes_per_s"):
        if not 0 <= getattr(request, name) <= 1e12:
            raise InvalidRequest(f"`{name}` is 0 (no limit of its own) or more")
    note = request.note
    if len(note) > NOTE_CHARACTERS or any(is_control(character) or "\ud800" <= character <= "\udfff" for character in note):
        raise InvalidRequest(f"`note` has at most {NOTE_CHARACTERS} characters, UTF-8 without control characters")
    if has_token(note):
        raise InvalidRequest("`note` contains a token, and everybody who can list tokens would see it")


def _ended_at(record: TokenRecord) -> float:
    """When the token was revoked or expired; 0: it is active. A used token is still active, because its session continues."""
    expired_at = record.expires_at + LEEWAY_S if record.expires_at else 0.0
    if record.revoked_at and expired_at:
        return min(record.revoked_at, expired_at)
    return record.revoked_at or expired_at


class _Stored(Struct, frozen=True):
    """The content of the file."""

    version: int
    """The version of the file format, 1."""
    tokens: tuple[TokenRecord, ...]


def encode_registry(registry: TokenRegistry) -> bytes:
    """The registry as JSON, one token on each line, so that people can read and compare it."""
    lines = b",\n".join(map(msgspec.json.Encoder().encode, registry))
    return b'{"version":%d,"tokens":[\n' % FORMAT + lines + b"\n]}\n"


def decode_registry(data: bytes) -> TokenRegistry:
    """Decode the output of `encode_registry`.

    Raises:
        ValueError: the data is damaged or was edited. An invalid scope would crash gateways.
    """
    stored = decode_stored(data, _Stored)
    try:
        for scopes in {record.scopes for record in stored.tokens}:
            parse_scopes(scopes)
        for pattern in {pattern for record in stored.tokens for pattern in record.clients}:
            check_pattern(pattern)
    except InvalidRequest as error:
        raise ValueError(error.message) from None
    return TokenRegistry(stored.tokens)
