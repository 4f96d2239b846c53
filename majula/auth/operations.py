"""Declare the operations on tokens and the audit."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from majula import roles
from majula.auth.scopes import MAX_CLIENTS, MAX_SCOPES, VERBS
from majula.errors import Conflict, DiskFull
from majula.operations import NO_CONTROL, PATTERN, ListLimit, ListOffset, Operation, Rate

_VERBS = "|".join(VERBS)

ScopeText = Annotated[str, msgspec.Meta(extra_json_schema={"maxLength": 256, "pattern": rf"^-?(?:\*|{_VERBS}):(?!$){PATTERN}$"})]
"""A scope: `verb:pattern`, with a leading `-` to deny."""

ClientPattern = Annotated[str, msgspec.Meta(extra_json_schema={"minLength": 1, "maxLength": 128, "pattern": f"^{PATTERN}$"})]
"""A pattern of client ids."""

_BELOW_A_SECOND = {"exclusiveMinimum": 0, "exclusiveMaximum": 1}

Lifetime = Annotated[float, msgspec.Meta(ge=0, le=315_360_000, extra_json_schema={"not": _BELOW_A_SECOND})]
"""Seconds, at most ten years; 0: unlimited."""

REMOTE_SCOPES = ("publish:*", "subscribe:*", "call:*", "register:*", "send:*", "observe:*", "raft:*", "elect:*")
"""The scopes of the clients of other nodes, at a node without `mesh.remote_policy`."""


class TokenLine(msgspec.Struct, frozen=True):
    """A token without its secret.

    id: The name of the token in lists, logs and the audit.
    scopes: Its rights, each written as `verb:pattern`. A leading `-` denies, and a denial has priority.
    clients: The patterns of the client ids that its sessions may use.
    expires: The time at which it expires, in RFC 3339 format. It is empty if the token never expires.
    single_use: Whether the token is valid for one session only.
    messages_per_s, bytes_per_s: The limit for all its sessions together. It is 0 if the token has no limit of its own.
    state: One of `active`, `expired`, `revoked` and `used`.
    """

    id: str
    note: str
    scopes: tuple[str, ...]
    clients: tuple[str, ...] = ("*",)
    created: str = ""
    created_by: str = ""
    expires: str = ""
    single_use: bool = False
    messages_per_s: float = 0.0
    bytes_per_s: float = 0.0
    last_used: str = ""
    state: str = "active"


class RevokedToken(TokenLine, frozen=True):
    """A token after its revocation.

    kept: The things that outlast the token. These are the proxies, configuration entries and tokens that it has stored, and
        everything that it has started at other nodes.
    unconfirmed: The roles that did not confirm in time that they have ended what the token had started. They end it when they are
        back.
    not_stored: The reason why the revocation is not on disk. Until it is, a restart of the node would undo it. The field is empty
        if the revocation is stored.
    """

    kept: tuple[str, ...] = ()
    unconfirmed: tuple[str, ...] = ()
    not_stored: str = ""


class TokenCreateRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tokens.create`.

    scopes: The rights of the token, each written as `verb:pattern`. A leading `-` denies, and a denial has priority. `verb:*`
        covers every name, and `*:*` covers everything.
    note: The purpose of the token, for people.
    clients: The patterns of the client ids that its sessions may use.
    expires_in_s: The seconds from now until the token expires. By default, it never expires.
    single_use: Make the token valid for one session only.
    messages_per_s, bytes_per_s: The limit for all its sessions together. By default, the token has no limit of its own.
    """

    scopes: Annotated[tuple[ScopeText, ...], msgspec.Meta(min_length=1, max_length=MAX_SCOPES)]
    note: Annotated[str, msgspec.Meta(max_length=256, extra_json_schema={"pattern": f"^{NO_CONTROL}*$"})] = ""
    clients: Annotated[tuple[ClientPattern, ...], msgspec.Meta(min_length=1, max_length=MAX_CLIENTS)] = ("*",)
    expires_in_s: Lifetime = 0.0
    single_use: bool = False
    messages_per_s: Rate = 0.0
    bytes_per_s: Rate = 0.0


class TokenCreateAnswer(msgspec.Struct, frozen=True):
    """The new token.

    secret: The token itself, which cannot be shown again.
    """

    token: TokenLine
    secret: str

    def __repr__(self) -> str:
        """Leave out the secret: an answer may end up in a log or a traceback."""
        return f"TokenCreateAnswer(token={self.token!r}, secret='***')"


class TokensRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tokens.list`.

    offset: The number of tokens to skip.
    limit: The maximum number of tokens, up to 1,024. `of` in the answer is the total.
    """

    offset: ListOffset = 0
    limit: ListLimit = 1_024


class TokensAnswer(msgspec.Struct, frozen=True):
    """The tokens. Those that the configuration declares come first, and the others follow in the order of their creation."""

    tokens: tuple[TokenLine, ...]
    of: int


class TokenRequest(msgspec.Struct, frozen=True):
    """A request for the operation `tokens.show` or `tokens.revoke`.

    token: The id of the token, or the name of a token that the configuration declares.
    """

    token: str


class AuditRequest(msgspec.Struct, frozen=True):
    """A request for the entries of the audit log, the newest first.

    before: List only entries with a lower number. By default, the list begins with the newest entry.
    limit: The maximum number of entries, up to 1,024.
    """

    before: ListOffset = 0
    limit: ListLimit = 100


class AuditEntry(msgspec.Struct, frozen=True):
    """One change.

    who: The author of the change. It is the id of a token, a text such as `uid:1000` for the node's own user, `signal`, or
        `file`. It is empty for a client of a gateway with `auth: none`.
    what: The name of the operation.
    detail: The details of the change, without secrets.
    """

    number: int
    at: str
    who: str
    what: str
    detail: dict[str, Any] = {}


class AuditAnswer(msgspec.Struct, frozen=True):
    entries: tuple[AuditEntry, ...]


CREATE = Operation(
    name="tokens.create",
    summary="Create a token. Only this answer has its secret.",
    request=TokenCreateRequest,
    example='{"scopes": ["publish:news", "subscribe:news"], "expires_in_s": 3600}',
    answer=TokenCreateAnswer,
    path="/tokens",
    status=201,
    errors=(DiskFull,),
    made="/tokens/{token.id}",
    sdk="create_token",
    cli="token create",
    role=roles.CONFIG,
)

LIST = Operation(
    name="tokens.list",
    summary="List the tokens, without their secrets.",
    request=TokensRequest,
    answer=TokensAnswer,
    scope="admin",
    method="GET",
    sdk="tokens",
    cli="token list",
    role=roles.CONFIG,
)

SHOW = Operation(
    name="tokens.show",
    summary="Show one token, without its secret.",
    request=TokenRequest,
    example='{"token": "ID"}',
    answer=TokenLine,
    scope="admin",
    path="/tokens/{token}",
    method="GET",
    sdk="token",
    cli="token show",
    role=roles.CONFIG,
)

REVOKE = Operation(
    name="tokens.revoke",
    summary="Revoke a token. Its sessions, temporary tunnels, transfers, mapped paths and candidates at this node end.",
    request=TokenRequest,
    example='{"token": "ID"}',
    answer=RevokedToken,
    path="/tokens/{token}",
    method="DELETE",
    errors=(Conflict, DiskFull),
    sdk="revoke_token",
    cli="token revoke",
    role=roles.CONFIG,
)

AUDIT = Operation(
    name="audit.list",
    summary="Read the audit log, which records who has changed what at this node.",
    request=AuditRequest,
    answer=AuditAnswer,
    scope="admin",
    method="GET",
    sdk="audit",
    cli="audit",
    role=roles.CONFIG,
)

OPERATIONS = (CREATE, LIST, SHOW, REVOKE, AUDIT)
