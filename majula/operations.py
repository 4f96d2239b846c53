"""`Operation`: the declaration of one operation that a client can request from a node.

Each package declares its operations in `majula/<package>/operations.py`, and `all_operations` returns all. HTTP routes, the
OpenAPI document, methods of the Python client, commands and the reference documents are derived from them, or compared with them
by a test. So they cannot differ. CONTRIBUTING.md shows how to add an operation.
"""

from __future__ import annotations

import importlib
import re
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import zip_longest
from typing import Annotated, Any, Literal

import msgspec

from majula import roles
from majula.errors import MajulaError
from majula.wire.headers import Header, Request

HttpMethod = Literal["GET", "POST", "PUT", "PATCH", "DELETE"]

# Patterns for the OpenAPI document. The package that handles a text also validates it, with a more precise error.
NO_CONTROL = r"[^\u0000-\u001f\u007f-\u009f\u2028\u2029]"
# The end of the text. In some dialects, `$` alone also matches before a final line feed.
END = r"$(?!\n)"

# Wildcards only as whole levels, `>` only as the last one; levels without dots, stars and angle brackets.
_LEVEL = r"[^\u0000-\u001f\u007f-\u009f\u2028\u2029.*>]*"
PATTERN = rf"(?:(?:{_LEVEL}|\*)(?:\.(?:{_LEVEL}|\*)){{0,14}}(?:\.>)?|>)"

ClientName = Annotated[str, msgspec.Meta(max_length=128, pattern=f"^{NO_CONTROL}*{END}")]
"""Name of a client, function or provider: at most 128 bytes of UTF-8 without control characters. It may be empty."""

FunctionName = Annotated[str, msgspec.Meta(min_length=1, max_length=128, pattern=f"^{NO_CONTROL}+{END}")]
"""A name like `ClientName` that must not be empty."""

TopicName = Annotated[
    str,
    msgspec.Meta(extra_json_schema={"minLength": 1, "maxLength": 256, "pattern": rf"^(?!\$SYS(\.|$)){NO_CONTROL}+$"}),
]
"""A literal topic to which clients can publish: 1 to 256 bytes of UTF-8 without control characters, not below `$SYS.`."""

PatternText = Annotated[str, msgspec.Meta(max_length=256, pattern=f"^{PATTERN}{END}")]
"""A pattern of topics, names or event names; empty: all."""

Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e9)]
"""A duration; at most 30 years."""

Rate = Annotated[float, msgspec.Meta(ge=0, le=1e12)]
"""A limit per second; 0: none."""

ListLimit = Annotated[int, msgspec.Meta(ge=0, le=1_024)]
"""Maximum number of lines of a list."""

ListOffset = Annotated[int, msgspec.Meta(ge=0, le=1 << 53)]
"""Number of lines of a list to skip."""

PACKAGES = (
    "topics",
    "rpc",
    "flow",
    "gateway",
    "routing",
    "signaling",
    "auth",
    "identity",
    "config",
    "tunnel",
    "transfer",
    "proxy",
    "raft",
    "election",
    "store",
    "nats",
    "telemetry",
)
"""Packages with operations, in the order of the documents."""

Resource = tuple[Literal["raft", "elect", "store"], str]
"""A Raft group, an election group or a store, as kind and name. A caller that is denied it cannot name it in any request."""

_RESOURCE_FIELDS: dict[str, tuple[Resource, ...]] = {
    "raft": (("raft", "group"),),
    "elections": (("elect", "group"), ("raft", "backed_by")),
    "stores": (("store", "name"),),
}
"""The kinds of resources that a request may name, each with the field of the name, by the operation's subject."""

_DERIVED: Any = None
"""Default of fields that `Operation.__post_init__` derives from the others."""


class Operation(msgspec.Struct, frozen=True, kw_only=True):
    """One operation.

    Args:
        name: `subject.verb`, also in logs and metrics.
        summary: one sentence for the reference documents.
        request: the parameters. Its docstring explains each on a line of its own, as `name: Text.`
        example: a request in JSON, with the fields of the path too; needed if a field is required. It is written for node `a` of
            `cluster_configs/pair`. A value in capitals stands for one that only the user knows.
        answer: None: there is no content.
        scope: verb of the required permission; empty: none is required. `scope_object` returns its object. Default: `observe` for
            GET, else `admin`.
        scope_field: see `scope_object`. Default: the subject, as a fixed word.
        idempotent: repeating the request has no further effect. Default: by `method`, as in HTTP.
        go_path: path of the Go API, for GET and POST; empty: none.
        path: path of the REST API, below `/majula/v1`; empty: none. Default, for requests by name: `/subject/verb`, or `/subject`
            if the verb is `list` or `show`.
        method: HTTP method of `path`; GET for operations that change nothing.
        status: HTTP status of success at `path`. An operation without an answer has 204, an event stream 200.
        begun: the HTTP answer with status 202, for requests that only start the work; None: not supported.
        made: for `status` 201, the path of the new object below `/majula/v1`; `{field}` stands for a field of the answer.
        streams: the HTTP answer is an event stream.
        websocket: method of the JSON packages; empty: none.
        frame: header class on the native port and in binary WebSocket messages; None: not available there. Default: a request
            by name.
        sdk: method of the Python client; empty: none of its own. `make docs` generates it if there is no handwritten one.
        cli: words of the command; empty: none. It is generated unless `majula.api.cli` has one.
        one_of: the request must have exactly one of these parameters.
        errors: possible errors besides those of every operation.
        role: the actor that answers a request by name; empty: the gateway itself. `{field}` stands for a field of the request.
        idle: the answer of a node whose configuration needs no such role; None: NotFound.
        also_scopes: further permissions, as verb and field of the request. One is required if its field is not empty.
        also_resources: returns the resources that a request names in another way than `resources` knows.
        wait_field: the field of the request, if it has one, with the seconds that the answer may take beyond the usual time.
        watches_session: `role` is told when the client's session ends, or renews its token.
        more_waiting: how many more requests a client may have under way once `role` watches its session.
        members_field: a field in which the gateway puts the members of the request's Raft `group`, if it is empty.
        role_checks_scope: only `role` knows the object of the permission. It gets the caller's scopes, and checks them.
        outlasts_request: it starts something that must end with the caller's right; see `MajulaActor.on_withdrawal`.
        audit_fields: each request that succeeds gets an audit entry with these fields. Without them, the handler of a change
            calls `MajulaActor.audit`.
    """

    name: str
    summary: str
    request: type[msgspec.Struct]
    answer: type[msgspec.Struct] | None
    example: str = "{}"
    scope: str = _DERIVED
    scope_field: str = _DERIVED
    idempotent: bool = _DERIVED
    go_path: str = ""
    path: str = _DERIVED
    method: HttpMethod = "POST"
    status: int = 200
    begun: type[msgspec.Struct] | None = None
    made: str = ""
    streams: bool = False
    websocket: str = ""
    frame: type[Header] | None = Request
    sdk: str = ""
    cli: str = ""
    one_of: tuple[str, ...] = ()
    errors: tuple[type[MajulaError], ...] = ()
    role: str = ""
    idle: msgspec.Struct | None = None
    also_scopes: tuple[tuple[str, str], ...] = ()
    also_resources: Callable[[Any], Iterable[Resource]] | None = None
    wait_field: str = "wait_s"
    watches_session: bool = False
    more_waiting: int = 0
    members_field: str = ""
    role_checks_scope: bool = False
    outlasts_request: bool = False
    audit_fields: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        subject, _, verb = self.name.partition(".")
        path = f"/{subject}" if verb in {"list", "show"} else f"/{subject}/{verb}"
        derived = {
            "scope": "observe" if self.method == "GET" else "admin",
            "scope_field": f"={subject}",
            "idempotent": self.method in {"GET", "PUT", "DELETE"},
            "path": path if self.frame is Request else "",
        }
        for name, value in derived.items():
            if getattr(self, name) is _DERIVED:
                msgspec.structs.force_setattr(self, name, value)

    def role_of(self, request: msgspec.Struct) -> str:
        """The role that answers this request; empty: the gateway itself."""
        return self.role.format_map({name: getattr(request, name) for name in request.__struct_fields__}) if self.role else ""

    @property
    def is_change(self) -> bool:
        """Whether a request may change something. It then refuses unknown fields: a misspelt `dry_run` must not be dropped."""
        return self.method != "GET"

    @property
    def success(self) -> int:
        """HTTP status of success at `path`."""
        return 204 if self.answer is None and not self.streams else self.status

    def wait_s(self, request: msgspec.Struct) -> float:
        """Seconds that the answer to this request may take beyond the usual time."""
        return float(getattr(request, self.wait_field, 0.0))

    def permissions(self, request: msgspec.Struct) -> tuple[tuple[str, str], ...]:
        """Verb and object of each permission that this request requires."""
        further = tuple((verb, what) for verb, field in self.also_scopes if (what := getattr(request, field)))
        if not self.scope:
            return further
        return (self.scope, self.scope_object(request)), *further

    def resources(self, request: msgspec.Struct) -> Iterator[Resource]:
        """The groups and stores that this request names: in the usual fields of its subject, or by their roles."""
        for kind, field in _RESOURCE_FIELDS.get(self.name.partition(".")[0], ()):
            if name := getattr(request, field, ""):
                yield kind, name
        for role in (self.role_of(request), getattr(request, "role", "")):
            if role.startswith(roles.RAFT_GROUPS):
                yield "raft", role.removeprefix(roles.RAFT_GROUPS)
            elif role.startswith(roles.STORES):
                yield "store", role.removeprefix(roles.STORES)
        if self.also_resources is not None:
            yield from self.also_resources(request)

    def scope_object(self, request: msgspec.Struct) -> str:
        """The object of the required permission: the value of the field `scope_field` in the request. If `scope_field` begins
        with `=`, it is a fixed word, such as `=tokens`, in which `{field}` stands for a field of the request."""
        if self.scope_field.startswith("="):
            fixed = self.scope_field[1:]
            return (
                fixed.format_map({name: getattr(request, name) for name in request.__struct_fields__}) if "{" in fixed else fixed
            )
        return str(getattr(request, self.scope_field))


class ConfigItem(msgspec.Struct, frozen=True):
    """One changed key.

    path: The place of the key, such as `majula_servers[0].limits.connections`.
    effect: The effect of the change. It is `applied` if the change is in force, and `restart` if it needs a restart. It is
        `pending` if the change is stored, but a role has not confirmed it in time. It is `unusable` if the change is stored, but
        its certificate cannot be used. It is `limited` if the system allows only a lower value. A warning explains the last
        three.
    """

    path: str
    old: Any
    new: Any
    effect: str


class ConfigChangeAnswer(msgspec.Struct, frozen=True):
    """The changes that were made, or that would be made without `dry_run`.

    revision: The current revision after the change.
    warnings: The warnings that come with this change. `config.show` has all warnings.
    reachable: One line for each listener after the change, with its address, who can reach it, and its protection. A line that is
        not true yet begins with `only after a restart`.
    dry_run: Whether this was a dry run, which changes nothing.
    newly_reachable: The lines of `reachable` that were not true before the change, or still wait for a restart. It is null if the
        node does not say.
    """

    revision: int
    items: tuple[ConfigItem, ...]
    warnings: tuple[str, ...] = ()
    reachable: tuple[str, ...] = ()
    dry_run: bool = False
    newly_reachable: tuple[str, ...] | None = None


def all_operations() -> tuple[Operation, ...]:
    """All operations, in the order of `PACKAGES`."""
    found: list[Operation] = []
    for package in PACKAGES:
        found += importlib.import_module(f"majula.{package}.operations").OPERATIONS
    return tuple(found)


def datetime_at(wall: float, zone: tzinfo = UTC) -> datetime:
    """The date and time in this zone. wall: seconds since 1970.

    Use it in place of `datetime.fromtimestamp`, which fails after January 2038 where the system's `time_t` has 32 bits.
    """
    return (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=wall)).astimezone(zone)


def rfc3339(wall: float, timespec: str = "seconds") -> str:
    """A time for an answer, `2026-01-31T12:00:00Z`; empty for 0. wall: seconds since 1970. timespec: see `datetime.isoformat`."""
    return datetime_at(wall).isoformat(timespec=timespec).replace("+00:00", "Z") if wall else ""


def read_docstring(struct: type[msgspec.Struct]) -> tuple[str, dict[str, str]]:
    """The first part of a struct's docstring, and the texts of its fields, written as `name: text` or `one, other: text`."""
    return split_docstring(struct.__doc__ or "", struct.__struct_encode_fields__)


def split_docstring(docstring: str, fields: Iterable[str]) -> tuple[str, dict[str, str]]:
    """What `read_docstring` returns for a struct with this docstring and these fields."""
    text = " ".join(docstring.split())
    names = "|".join(map(re.escape, fields))
    starts = list(re.finditer(rf"(?:^|(?<=[.:;?)] ))((?:{names})(?:, (?:{names}))*): ", text)) if names else []
    found: dict[str, str] = {}
    for start, following in zip_longest(starts, starts[1:]):
        found |= dict.fromkeys(start[1].split(", "), text[start.end() : following.start() if following else len(text)].strip())
    return text[: starts[0].start() if starts else len(text)].strip(), found
