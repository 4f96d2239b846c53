"""Scopes: `verb:pattern`, with a leading `-` to deny.

Patterns are those of topics (`majula.topics.names`): `*` is one level, `>` the rest. In addition, `*` as the whole pattern
matches everything. The verb `*` is every verb, so `*:*` grants all.

Subscribing to the node's own topics (`$SYS.`) needs `observe`, not `subscribe`. So the permission to read all messages of
programs does not show who is connected.
"""

from __future__ import annotations

from difflib import get_close_matches

from msgspec import Struct

from majula.errors import InvalidRequest
from majula.topics.names import SYSTEM_LEVEL, check_pattern

VERBS = (
    "publish",
    "subscribe",
    "call",
    "register",
    "send",
    "observe",
    "tunnel",
    "file",
    "raft",
    "elect",
    "proxy",
    "serve",
    "admin",
)
"""All verbs, including those of features that this version does not have yet."""

EVERYTHING = "*"

MAX_SCOPES = 128
"""Maximum for one token. A check that is not cached compares all scopes of its verb; 128 take 60 us."""

SCOPE_CHARACTERS = 256

MAX_CLIENTS = 32
"""Maximum number of client id patterns for one token."""


class Scope(Struct, frozen=True):
    """One scope."""

    verb: str
    """One of VERBS, or `*`."""
    pattern: str
    denies: bool = False

    def __str__(self) -> str:
        return f"{'-' if self.denies else ''}{self.verb}:{self.pattern}"

    @property
    def levels(self) -> tuple[str, ...]:
        """The levels of the pattern; empty: everything."""
        return () if self.pattern == EVERYTHING else tuple(self.pattern.split("."))


def parse_scope(text: str) -> Scope:
    """Parse a scope.

    Raises:
        InvalidRequest: missing or unknown verb, invalid pattern, or too long.
    """
    if len(text) > SCOPE_CHARACTERS:
        raise InvalidRequest(f"a scope has at most {SCOPE_CHARACTERS} characters", scope=text[:128])
    denies = text.startswith("-")
    verb, colon, pattern = text.removeprefix("-").partition(":")
    if not colon or not verb:
        raise InvalidRequest(f"a scope is `verb:pattern`, such as `publish:sensors.>`, not {text[:128]!r}", scope=text[:128])
    if verb != EVERYTHING and verb not in VERBS:
        near = get_close_matches(verb, VERBS, 1)
        wish = f"; did you mean `{near[0]}`?" if near else f"; the verbs are {', '.join(VERBS)}"
        raise InvalidRequest(f"{verb[:64]!r} is not a verb of scopes{wish}", scope=text[:128])
    try:
        check_pattern(pattern)
    except InvalidRequest as error:
        raise InvalidRequest(f"scope {text[:128]!r}: {error.message}", scope=text[:128]) from None
    if verb == "serve":
        pattern = pattern.lower()  # as requests spell their host
    return Scope(verb=verb, pattern=pattern, denies=denies)


def parse_scopes(texts: tuple[str, ...]) -> tuple[Scope, ...]:
    """Parse all scopes of a token. Raises InvalidRequest as `parse_scope`, and for more than 128."""
    if len(texts) > MAX_SCOPES:
        raise InvalidRequest(f"a token has at most {MAX_SCOPES} scopes", limit=MAX_SCOPES)
    return tuple(parse_scope(text) for text in texts)


def likely_slip(scope: Scope) -> str:
    """Why a valid scope probably names nothing, and the next step; empty: it looks as meant."""
    if "," in scope.pattern or ";" in scope.pattern:
        return f"{str(scope)!r} is one scope, for the name {scope.pattern!r}: write each scope by itself"
    if scope.pattern != scope.pattern.strip().strip("\"'"):
        return f"{str(scope)!r} is a scope for the name {scope.pattern!r}: leave out white space and quotes"
    return ""


def covers(allowed: tuple[str, ...], wanted: tuple[str, ...], *, pattern: bool) -> bool:
    """Whether `allowed` matches everything that `wanted` matches. Both are levels; no levels match everything.

    Args:
        pattern: `wanted` is a pattern; else a literal name.
    """
    if not allowed:
        return True
    if not wanted or (allowed[0] in ("*", ">") and wanted[0] == SYSTEM_LEVEL):
        return False
    for position, level in enumerate(allowed):
        if level == ">" and position == len(allowed) - 1:
            return len(wanted) > position
        if position >= len(wanted) or (pattern and wanted[position] == ">"):
            return False
        if level != "*" and level != wanted[position]:
            return False
    return len(wanted) == len(allowed)


def includes(wide: tuple[str, ...], narrow: tuple[str, ...]) -> bool:
    """Whether the scopes `wide` allow all that `narrow` allow. Each scope must be covered by a single other one."""
    ours = parse_scopes(wide)
    theirs = parse_scopes(narrow)
    allows_all = all(_is_covered(scope, ours) for scope in theirs if not scope.denies)
    return allows_all and all(_is_covered(scope, theirs) for scope in ours if scope.denies)


def _is_covered(scope: Scope, others: tuple[Scope, ...]) -> bool:
    alike = (other for other in others if other.verb in (scope.verb, EVERYTHING) and other.denies == scope.denies)
    return any(covers(other.levels, scope.levels, pattern=True) for other in alike)


def overlaps(denied: tuple[str, ...], wanted: tuple[str, ...], *, pattern: bool) -> bool:
    """Whether any name matches both `denied` and `wanted`. Arguments as for `covers`."""
    if not pattern:
        return covers(denied, wanted, pattern=False)
    if not denied or not wanted:
        return True
    if (denied[0] in ("*", ">") and wanted[0] == SYSTEM_LEVEL) or (wanted[0] in ("*", ">") and denied[0] == SYSTEM_LEVEL):
        return False
    for ours, theirs in zip(denied, wanted, strict=False):
        if ">" in (ours, theirs):
            return True
        if ours != theirs and "*" not in (ours, theirs):
            return False
    return len(denied) == len(wanted)


def intersection(one: Scope, other: Scope) -> str:
    """The pattern of the names that both scopes match; empty: there are none."""
    if not overlaps(one.levels, other.levels, pattern=True):
        return ""
    if not one.levels or not other.levels:
        return one.pattern if one.levels else other.pattern
    levels: list[str] = []
    for position, (ours, theirs) in enumerate(zip(one.levels, other.levels, strict=False)):
        if ">" in (ours, theirs):
            levels += (other if ours == ">" else one).levels[position:]
            break
        levels.append(theirs if ours == "*" else ours)
    return ".".join(levels)
