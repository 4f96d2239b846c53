"""Warnings about `mesh.remote_policy`: what a limited node still reaches, and whose candidates this node ignores.

The other nodes are not known when a file is read, so patterns stand in for them. The policy takes `garage-*` as an id that only
wildcards match, and so answers for the garages that no rule names more exactly.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

from majula.auth.remote_policy import RemotePolicy, Rights
from majula.auth.scopes import likely_slip, parse_scopes
from majula.config.channels import has_links
from majula.config.decode import Places
from majula.config.document import Problems
from majula.config.role_settings import remote_policy
from majula.config.schema.node import NodeConfig, RemoteRule

_USUAL_VERBS = tuple(scope.partition(":")[0] for scope in RemoteRule().allow)


def warn_of_policy(config: NodeConfig, places: Places, warnings: Problems) -> None:
    """Add a warning wherever the policy does less, or more, than it seems to."""
    if not config.mesh.remote_policy or not has_links(config):
        return
    policy = RemotePolicy(remote_policy(config))
    mark = places.mark("mesh", "remote_policy")
    for warning in (*_slips(config), *_still_reached(config, policy), *_hidden_candidates(config, policy)):
        warnings.add(mark, warning)


def _slips(config: NodeConfig) -> Iterator[str]:
    for rule in config.mesh.remote_policy:
        for scope in (*parse_scopes(rule.allow), *parse_scopes(rule.deny)):
            if slip := likely_slip(scope):
                yield f"mesh.remote_policy: {slip}"


def _still_reached(config: NodeConfig, policy: RemotePolicy) -> Iterator[str]:
    """A warning for each shared folder and exposed port that a limited node reaches."""
    entries = [("file", "files", f"the shared folder {share.path!r}", share.nodes) for share in config.files]
    for entry in config.tunnel.expose:
        ports = ", ".join(entry.ports)
        entries.append(("tunnel", "tunnel.expose", f"the exposed port {ports} of {entry.address}", entry.nodes))
    for verb, key, what, patterns in entries:
        admitted = _admitted(patterns, config, policy)
        limited = [node for node in admitted if _is_limited(policy.rights(node), verb)]
        if limited:
            yield (
                f"nodes that mesh.remote_policy limits ({_listed(limited)}) still reach {what}:"
                f' if they should not, change `nodes` of that entry in `{key}`, or deny them "*:*"'
            )


def _hidden_candidates(config: NodeConfig, policy: RemotePolicy) -> Iterator[str]:
    admitted = _admitted(["*"], config, policy)
    hidden = [node for node in admitted if not policy.rights(node).grants.allows("elect", "")]
    if hidden:
        yield (
            f"mesh.remote_policy hides election candidates of other nodes ({_listed(hidden)}), so two can be on duty at once:"
            ' allow "elect:*", or "elect:GROUP" for each group that they have in common with this node'
        )


def _admitted(patterns: Sequence[str], config: NodeConfig, policy: RemotePolicy) -> list[str]:
    """The other nodes that match these patterns and are not shut out, as patterns that the rules tell apart."""
    ruled = [pattern for rule in config.mesh.remote_policy for pattern in rule.nodes]
    ruled.append("*")  # the nodes that no rule names
    nodes = dict.fromkeys(_intersection(of_rule, pattern) for of_rule in ruled for pattern in patterns)
    others = [node for node in nodes if node not in ("", config.node_id)]
    return [node for node in others if not policy.rights(node).is_shut_out]


def _is_limited(rights: Rights, verb: str) -> bool:
    """Whether a node lacks the verb, and has a denial or less than a rule allows by default."""
    grants = rights.grants
    if grants.allows(verb, ""):
        return False
    return any(scope.denies for scope in grants.scopes) or not all(grants.allows(usual, "") for usual in _USUAL_VERBS)


def _intersection(one: str, other: str) -> str:
    """A pattern of ids that both patterns match; empty: there are none."""
    if "*" not in one:
        both = one
    elif "*" not in other or one == other:
        both = other
    else:
        ones = one.split("*")
        others = other.split("*")
        both = "*".join([max(ones[0], others[0], key=len), *ones[1:-1], *others[1:-1], max(ones[-1], others[-1], key=len)])
    return both if fnmatchcase(both, one) and fnmatchcase(both, other) else ""


def _listed(nodes: Sequence[str]) -> str:
    return ", ".join("any that no rule names" if node == "*" else node for node in nodes)
