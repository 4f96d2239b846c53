"""`config.share`, `config.allow` and `config.deny` as changes of `files` and of `mesh.remote_policy`."""

from __future__ import annotations

import os.path
from collections.abc import Callable, Iterator, Sequence
from fnmatch import fnmatchcase
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from majula.auth.grants import Grants
from majula.auth.remote_policy import DEFAULT, RemotePolicy, RemoteRule
from majula.auth.scopes import EVERYTHING, Scope, covers, likely_slip, overlaps, parse_scope, parse_scopes
from majula.config.changes.left_open import left_open
from majula.config.operations import AllowRequest, ConfigChangeRequest, DenyRequest, ShareRequest
from majula.config.plain import given_values
from majula.config.role_settings import remote_policy
from majula.config.schema.files import SharedFolder
from majula.config.schema.node import NodeConfig
from majula.errors import Conflict, InvalidRequest, NotFound
from majula.system.terminal import command_line

_OFFERED: Final = {
    "register": "answer calls of this node's programs",
    "send": "get their private messages",
    "raft": "serve Raft groups to them",
}
"""What another node can do without an allowance, by the verb whose denial stops it."""


def access_change(
    request: ShareRequest | AllowRequest | DenyRequest, config: NodeConfig, text: bytes
) -> tuple[ConfigChangeRequest, list[str]]:
    """The operation as a change of this text, which was read as `config`, and warnings for its answer.

    Raises as `shared`, `allowed` and `denied`.
    """
    given = given_values(text)
    if isinstance(request, ShareRequest):
        files = _written(shared(config.files, request), config.files, given.get("files"))
        return ConfigChangeRequest(change={"files": files}, dry_run=request.dry_run), []
    if isinstance(request, DenyRequest) and not request.remove and config.node_id in _names([request.to]):
        step = "run the command at each node that is to refuse it"
        raise InvalidRequest(f"{config.node_id} is this node, and its rules are about other nodes: {step}")
    before = remote_policy(config)
    after = allowed(before, request) if isinstance(request, AllowRequest) else denied(before, request)
    written = _written(after, before, (given.get("mesh") or {}).get("remote_policy"))
    warnings: list[str] = []
    is_withdrawal = isinstance(request, AllowRequest) and request.remove
    is_denial = isinstance(request, DenyRequest) and not request.remove
    for node in _names([request.to]):
        if is_withdrawal or is_denial:
            warnings += left_open(config, node, list(_rights(after, node)), parse_scopes(request.scopes))
        if is_withdrawal and (words := _still_offered(after, node)):
            warnings.append(words)
    return ConfigChangeRequest(change={"mesh": {"remote_policy": written}}, dry_run=request.dry_run), warnings


def _written(entries: Sequence[object], before: Sequence[object], given: object) -> list[Any] | None:
    """The entries for the file. Unchanged ones keep the operator's spelling."""
    spelled = dict(zip(before, given, strict=False)) if isinstance(given, list) else {}
    return [spelled.get(entry) or _short(entry) for entry in entries] or None


def _short(entry: object) -> dict[str, Any]:
    values = msgspec.json.decode(msgspec.json.encode(entry))
    return {key: value for key, value in values.items() if value or key == "allow"}  # a missing `allow` would grant much


def _names(given: Sequence[str]) -> tuple[str, ...]:
    names = tuple(dict.fromkeys(name.strip() for text in given for name in text.split(",")))
    if not names or not all(names):
        raise InvalidRequest("the name of a node is missing: expected laptop, garage-* or *")
    return names


# --- folders


def shared(entries: Sequence[SharedFolder], request: ShareRequest) -> list[SharedFolder]:
    """All entries after the change. Their order stays, because relative paths of transfers start at the first.

    Raises:
        NotFound: the folder to withdraw is not shared with these nodes.
        Conflict: a pattern would leave a node with the access that it is to lose.
    """
    path = os.path.normpath(request.path)
    nodes = _names(request.to)
    same = [entry for entry in entries if os.path.normcase(os.path.normpath(entry.path)) == os.path.normcase(path)]
    found: list[SharedFolder] = []
    missing = () if request.remove else nodes
    rights = {"write": request.write, "outward_links": request.outward_links, "hard_links": request.hard_links}
    for entry in entries:
        if entry not in same:
            found.append(entry)
        elif missing and entry == replace(entry, **rights):
            found.append(replace(entry, nodes=tuple(dict.fromkeys((*entry.nodes, *missing)))))
            missing = ()
        elif left := _nodes_left(entry, nodes, request):
            found.append(replace(entry, nodes=left))
    if missing:
        new = replace(same[0] if same else SharedFolder(path=path), nodes=missing, **rights)
        found.insert(entries.index(same[0]) if same else len(found), new)
    if request.remove and found == list(entries):
        raise NotFound(f"no entry shares exactly {path} with {', '.join(nodes)}: `majula share` lists the folders")
    return found


def _nodes_left(entry: SharedFolder, nodes: Sequence[str], request: ShareRequest) -> tuple[str, ...]:
    if not request.remove:
        return tuple(name for name in entry.nodes if name not in nodes)
    left = tuple(name for name in entry.nodes if not any(fnmatchcase(name, node) for node in nodes))
    for node in nodes:
        if any(_may_overlap(node, name) for name in left):
            raise Conflict(
                f"{entry.path} cannot be withdrawn from {node} alone: it is shared with {', '.join(left)}."
                " Withdraw it from all nodes, then share it with those that keep it"
            )
    return left


def _may_overlap(one: str, other: str) -> bool:
    """Whether an id can match both patterns of nodes."""
    if "*" not in one or "*" not in other:
        return fnmatchcase(one, other) or fnmatchcase(other, one)
    starts = sorted((one.partition("*")[0], other.partition("*")[0]), key=len)
    ends = sorted((one.rpartition("*")[2], other.rpartition("*")[2]), key=len)
    return starts[1].startswith(starts[0]) and ends[1].endswith(ends[0])


# --- scopes


def allowed(rules: tuple[RemoteRule, ...], request: AllowRequest) -> tuple[RemoteRule, ...]:
    """All rules after the change. Other nodes and other scopes keep their rights. No rules stand for `DEFAULT`.

    Raises:
        InvalidRequest: a scope is invalid.
        NotFound: the node does not have a scope that is to be withdrawn.
        Conflict: a wider scope is denied to the node, or the rules cannot express the change.
    """
    scopes = parse_scopes(request.scopes)
    if any(scope.denies for scope in scopes):
        raise InvalidRequest("a scope to allow cannot begin with -: `majula deny` denies one")
    found = rules or DEFAULT
    for node in _names([request.to]):
        for scope in dict.fromkeys(scopes):
            before = found
            found = _changed(found, node, partial(_withdrawn if request.remove else _granted, scope=scope))
            if request.remove and found == before:
                step = _still_offered(found, node) or "`majula allow` lists the rules"
                raise NotFound(f"{node} does not have {scope}: {step}")
        found = _without_needless_rule(found, node)
    return _unless_default(found)


def denied(rules: tuple[RemoteRule, ...], request: DenyRequest) -> tuple[RemoteRule, ...]:
    """All rules after a denial is added or lifted.

    What a rule allows stays in it, so it applies again when the denial is lifted.
    """
    scopes = [replace(scope, denies=False) for scope in parse_scopes(request.scopes)]
    for scope in scopes:
        if not request.remove and (slip := likely_slip(scope)):
            raise InvalidRequest(f"{slip}. To deny exactly this name, write it into mesh.remote_policy")
    found = rules or DEFAULT
    for node in _names([request.to]):
        for scope in dict.fromkeys(scopes):
            before = found
            found = _changed(found, node, partial(_lifted if request.remove else _forbidden, scope=scope))
            if request.remove and found == before:
                raise NotFound(f"no rule denies exactly {scope} to {node}: `majula deny` lists the rules")
        found = _without_needless_rule(found, node)
    return _unless_default(found)


def _unless_default(rules: tuple[RemoteRule, ...]) -> tuple[RemoteRule, ...]:
    return () if len(rules) == 1 and rules[0].nodes == DEFAULT[0].nodes and _grant_the_same(rules[0], DEFAULT[0]) else rules


def _rights(rules: tuple[RemoteRule, ...], node: str) -> Iterator[Grants]:
    """Yield the rights of each rule that may apply to this node, or to a node of this pattern."""
    for rule in rules or DEFAULT:
        if any(_may_overlap(node, name) for name in rule.nodes):
            yield RemotePolicy([rule]).audiences[0].grants
        if any(fnmatchcase(node, name) for name in rule.nodes):  # No node gets past this rule.
            return


def _still_offered(rules: tuple[RemoteRule, ...], node: str) -> str:
    """Says what the node can do although its rule does not allow it, and how to stop that; empty: nothing."""
    grants = RemotePolicy(rules).rights(node).grants
    allowances = [scope for scope in grants.scopes if not scope.denies]
    verbs = []
    for verb in _OFFERED:
        is_allowed = any(_covers(scope, Scope(verb, ">")) for scope in allowances)
        if not is_allowed and not grants.denies_all(verb):
            verbs.append(verb)
    if not verbs:
        return ""
    command = command_line(("majula", "deny", node, *(f"{verb}:*" for verb in verbs)))
    return f"{node} can still {' and '.join(_OFFERED[verb] for verb in verbs)}, which only a denial stops: `{command}`"


def _changed(rules: tuple[RemoteRule, ...], node: str, change: Callable[[RemoteRule], RemoteRule]) -> tuple[RemoteRule, ...]:
    """The rules with this change for one node.

    Only the first matching rule applies. So a node that shares its rule with others gets a changed copy before that rule.
    """
    found: list[RemoteRule] = []
    for at, rule in enumerate(rules):
        if not any(_may_overlap(node, name) for name in rule.nodes):
            found.append(rule)
            continue
        is_last = any(fnmatchcase(node, name) for name in rule.nodes)
        inside = tuple(name for name in rule.nodes if fnmatchcase(name, node))
        others = tuple(name for name in rule.nodes if name not in inside)
        new = change(rule)
        if new == rule:
            found.append(rule)
        elif not is_last and any(_may_overlap(node, name) for name in others):
            raise Conflict(f"the rule for {', '.join(others)} applies to a part of {node}: name the nodes one by one")
        else:
            found.append(replace(new, nodes=(node,) if is_last else inside))
            if others:
                found.append(replace(rule, nodes=others))
        if is_last:
            return (*found, *rules[at + 1 :])
    nothing = RemoteRule((node,))  # what a node without a rule has
    return tuple(found) if change(nothing) == nothing else (*found, change(nothing))


def _forbidden(rule: RemoteRule, scope: Scope) -> RemoteRule:
    has_it = any(text.removeprefix("-") == str(scope) for text in rule.deny)
    return rule if has_it else replace(rule, deny=(*rule.deny, str(scope)))


def _lifted(rule: RemoteRule, scope: Scope) -> RemoteRule:
    allow = tuple(text for text in rule.allow if text != f"-{scope}")
    return replace(rule, allow=allow, deny=tuple(text for text in rule.deny if text.removeprefix("-") != str(scope)))


def _granted(rule: RemoteRule, scope: Scope) -> RemoteRule:
    """The rule with this scope allowed. Narrower denials stay: they are exceptions that the operator has made."""
    deny = tuple(text for text in rule.deny if text.removeprefix("-") != str(scope))
    for text in (*deny, *(text for text in rule.allow if text.startswith("-"))):
        if _covers(parse_scope(text), scope):
            step = "lift that first, by `majula deny --remove`"
            raise Conflict(f"mesh.remote_policy denies {text} to {', '.join(rule.nodes)}: {step}")
    has_it = any(_covers(parse_scope(text), scope) for text in rule.allow)
    return replace(rule, allow=rule.allow if has_it else (*rule.allow, str(scope)), deny=deny)


def _withdrawn(rule: RemoteRule, scope: Scope) -> RemoteRule:
    """The scope is denied if a wider one would still grant it."""
    left = [one for one in parse_scopes(rule.allow) if one.denies or not _covers(scope, one)]
    needs_denial = str(scope) not in rule.deny and any(_overlaps(one, scope) for one in left if not one.denies)
    return replace(rule, allow=tuple(map(str, left)), deny=(*rule.deny, str(scope)) if needs_denial else rule.deny)


def _without_needless_rule(rules: tuple[RemoteRule, ...], node: str) -> tuple[RemoteRule, ...]:
    """Drop the node's own rule if the next one that applies says the same."""
    match [rule for rule in rules if any(_may_overlap(node, name) for name in rule.nodes)]:
        case [own, following, *_] if own.nodes == (node,) and _grant_the_same(own, following):
            if any(fnmatchcase(node, name) for name in following.nodes):
                at = rules.index(own)
                return rules[:at] + rules[at + 1 :]
    return rules


def _grant_the_same(one: RemoteRule, other: RemoteRule) -> bool:
    return set(one.allow) == set(other.allow) and set(one.deny) == set(other.deny)


def _covers(wide: Scope, narrow: Scope) -> bool:
    return wide.verb in (EVERYTHING, narrow.verb) and covers(wide.levels, narrow.levels, pattern=True)


def _overlaps(one: Scope, other: Scope) -> bool:
    share_a_verb = one.verb == other.verb or EVERYTHING in (one.verb, other.verb)
    return share_a_verb and overlaps(one.levels, other.levels, pattern=True)
