"""`Grants`: the permissions of a session, compiled once from the scopes of its token.

Deny has priority over allow. A subscription with wildcards is allowed only if one allowed pattern covers everything that it can
match, and nothing of that is denied. Otherwise each delivery would need a check, and a missing check would leak messages. So a
token with `subscribe:orders.>` and `-subscribe:orders.secret.>` can subscribe to `orders.eu.>`, but not to `orders.>`. Then the
error names `-subscribe:orders.secret.>`.

Stores have no verb. A scope denies a store if it denies all of its functions.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache

from majula.auth.scopes import EVERYTHING, VERBS, Scope, covers, overlaps, parse_scopes
from majula.errors import PermissionDenied
from majula.topics.names import SYSTEM_LEVEL, SYSTEM_PREFIX
from majula.wire.reserved import DEAD_SUFFIX, STORE_PREFIX

# Size of the cache of one Grants. Names come from clients and have up to 256 bytes, so with 256 different sets of scopes all
# caches take at most 50 MB. A program uses a few dozen names.
_REMEMBERED = 512
_SETS = 256

_Rule = tuple[tuple[str, ...], str]
"""The levels of a pattern, and its scope as it was written."""


class Grants:
    """The permissions of scopes. Immutable; get it by `grants_of`."""

    __slots__ = ("_allowed", "_denied", "_remembered", "is_all", "scopes")

    def __init__(self, scopes: Iterable[Scope]) -> None:
        self.scopes = tuple(scopes)
        self._allowed = _by_verb(scope for scope in self.scopes if not scope.denies)
        self._denied = _by_verb(scope for scope in self.scopes if scope.denies)
        self._remembered: dict[tuple[str, str, bool], str] = {}
        has_denials = any(self._denied.values())
        self.is_all = not has_denials and all(_covers_all(self._allowed[verb]) for verb in VERBS)
        """Whether everything is permitted. Check this first where each 100 ns counts."""

    def __repr__(self) -> str:
        return f"Grants({', '.join(map(str, self.scopes))})"

    def allows(self, verb: str, obj: str, *, pattern: bool = False) -> bool:
        """Whether the verb is permitted on the object.

        Args:
            verb: one of `scopes.VERBS`.
            obj: a topic, function or client id, or as the operation declares. Empty, and `*` for `send`: all.
            pattern: `obj` is a pattern, as in a subscription; else a literal name.
        """
        return self.is_all or not self.missing(verb, obj, pattern=pattern)

    def allows_some(self, verb: str) -> bool:
        """Whether a scope allows the verb, and none denies it for all objects."""
        return bool(self._allowed[verb]) and all(levels for levels, _ in self._denied[verb])

    def denial(self, verb: str, obj: str) -> str:
        """The scope that denies the verb on this name, as `-publish:orders.>`; empty: none does, though none may allow it."""
        if not self._denied[verb]:
            return ""
        scope = self.missing(verb, obj)
        return scope if scope.startswith("-") else ""

    def denies_all(self, verb: str) -> bool:
        """Whether one scope denies the verb on every name."""
        return any(levels in ((), (">",)) for levels, _ in self._denied[verb])

    def missing(self, verb: str, obj: str, *, pattern: bool = False) -> str:
        """The missing scope (`publish:orders.eu`), or the one that denies
        (`-publish:orders.>`); empty if the verb is permitted. Arguments as for `allows`."""
        if self.is_all:
            return ""
        key = (verb, obj, pattern)
        found = self._remembered.get(key)
        if found is None:
            found = self._find_missing(verb, obj, pattern)
            if len(self._remembered) >= _REMEMBERED:
                self._remembered.clear()
            self._remembered[key] = found
        return found

    def require(self, verb: str, obj: str, *, pattern: bool = False) -> None:
        """Check a permission. Arguments as for `allows`.

        Raises:
            PermissionDenied: not permitted. `scope` as from `missing`.
        """
        scope = self.missing(verb, obj, pattern=pattern)
        if scope:
            raise denied(scope)

    def require_not_denied(self, verb: str, obj: str) -> None:
        """Raise PermissionDenied if a scope denies this. Unlike `require`, it needs no scope that allows it."""
        if scope := self.denial(verb, obj):
            raise denied(scope)

    def require_store_not_denied(self, store: str) -> None:
        """Raise PermissionDenied if one scope denies all functions of this store, or of the store whose dead letters it has."""
        for name in (store, store.removesuffix(DEAD_SUFFIX)):
            for levels, scope in self._denied["call"]:
                if covers(levels, (STORE_PREFIX.removesuffix("."), name, "*"), pattern=True):
                    raise denied(scope)

    def _find_missing(self, verb: str, obj: str, pattern: bool) -> str:
        if verb == "subscribe" and (obj == SYSTEM_LEVEL or obj.startswith(SYSTEM_PREFIX)):
            verb = "observe"
        # `send:*` is a broadcast to all clients, so a scope that denies any client forbids it.
        is_whole = not obj or (verb == "send" and obj == EVERYTHING)
        wanted = () if is_whole else tuple(obj.split("."))
        pattern = pattern or is_whole
        for levels, scope in self._denied.get(verb, ()):
            if overlaps(levels, wanted, pattern=pattern):
                return scope
        if any(covers(levels, wanted, pattern=pattern) for levels, _ in self._allowed.get(verb, ())):
            return ""
        return f"{verb}:{EVERYTHING if is_whole else obj}"


def denied(scope: str) -> PermissionDenied:
    """The error for a scope from `missing`."""
    if scope.startswith("-"):
        return PermissionDenied(f"the token denies this: {scope}", scope=scope)
    return PermissionDenied(f"the token does not grant {scope}", scope=scope)


@lru_cache(maxsize=_SETS)
def grants_of(scopes: tuple[str, ...]) -> Grants:
    """The Grants of these scopes. Raises InvalidRequest if one is invalid."""
    return Grants(parse_scopes(scopes))


def _covers_all(rules: Iterable[_Rule]) -> bool:
    return any(not levels for levels, _ in rules)  # the pattern `*` has no levels


def _by_verb(scopes: Iterable[Scope]) -> dict[str, tuple[_Rule, ...]]:
    rules: dict[str, list[_Rule]] = {verb: [] for verb in VERBS}
    for scope in scopes:
        verbs = VERBS if scope.verb == EVERYTHING else (scope.verb,)
        for verb in verbs:
            rules[verb].append((scope.levels, str(scope)))
        if scope.denies and scope.verb == "proxy" and scope.pattern in (EVERYTHING, ">"):
            rules["serve"].append(((), str(scope)))  # a site is a proxy, and `*:*` with `-proxy:*` must not gain it
    return {verb: tuple(of_verb) for verb, of_verb in rules.items()}


ALL = grants_of(("*:*",))
"""The permissions of sessions without a token: with `auth: none`, and of the node's own user on the Unix socket."""
