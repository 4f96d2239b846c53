"""`offers.list`: the services and folders that other nodes may use."""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase

from majula.auth.remote_policy import RemotePolicy
from majula.config.operations import SHOW, ConfigShowRequest, ExposedLine, OffersAnswer, SharedLine
from majula.config.role_settings import remote_policy
from majula.config.schema.node import NodeConfig


def offers_of(config: NodeConfig, who: str) -> OffersAnswer:
    """The services and folders that this node offers.

    Another node sees only what it may use, unless it may read the configuration. who: as in `Caller`.
    """
    node = who.removeprefix("node:")
    sees_all = node == who or _may_read_configuration(config, node)

    def is_shown(nodes: Sequence[str]) -> bool:
        return sees_all or any(fnmatchcase(node, pattern) for pattern in nodes)

    exposed = tuple(ExposedLine(one.address, one.ports, one.nodes) for one in config.tunnel.expose if is_shown(one.nodes))
    shared = tuple(SharedLine(one.path, one.write, one.nodes) for one in config.files if is_shown(one.nodes))
    return OffersAnswer(exposed, shared, len(config.tunnel.expose) + len(config.files) - len(exposed) - len(shared))


def _may_read_configuration(config: NodeConfig, node: str) -> bool:
    grants = RemotePolicy(remote_policy(config)).rights(node).grants
    return grants.allows(SHOW.scope, SHOW.scope_object(ConfigShowRequest()))
