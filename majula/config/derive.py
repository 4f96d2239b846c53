"""Derive the roles of a node from its configuration and `roles.KINDS`. The start and each later change use the same function, so
that they cannot differ.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal

import msgspec

from majula import roles
from majula.config import role_settings
from majula.config.role_settings import GATEWAY_HOST, Instance, NodeStart
from majula.config.schema.node import NodeConfig
from majula.gateway.settings import GatewaySettings
from majula.messages.base import Role
from majula.messages.supervision import SHUTDOWN_S, Children, ChildSpec

VARYING: Mapping[Role, set[str]] = {
    supervisor: {roles.kind_of(name) for name, kind in roles.KINDS.items() if kind.is_optional and kind.supervisor == supervisor}
    for supervisor in (roles.CONTROL_SUPERVISOR, roles.DATA_SUPERVISOR)
}
"""Kinds of children that start and stop with the configuration, by supervisor. The kind of `link:east` is `link`."""


def roles_of(config: NodeConfig, start: NodeStart) -> list[tuple[roles.Kind, Instance]]:
    """The roles of a node, apart from its supervisors, in the order of their start."""
    needed: list[tuple[roles.Kind, Instance]] = []
    unused = []
    for name, kind in sorted(roles.KINDS.items(), key=lambda row: row[1].is_optional):
        instances = list(getattr(role_settings, kind.settings)(config, start)) if kind.settings else [Instance(name)]
        needed += [(kind, instance) for instance in instances]
        if not instances and not name.endswith(":"):
            unused.append(name)
    for _, instance in needed:
        if isinstance(instance.settings, GatewaySettings):
            instance.settings = msgspec.structs.replace(instance.settings, unused_roles=tuple(unused))
    return needed


def settings_of(config: NodeConfig, **start: Any) -> dict[Role, msgspec.Struct]:
    """The settings of every role that has any. Those of a supervisor are its optional children.

    Args:
        start: the fields of `NodeStart`.
    """
    needed = roles_of(config, NodeStart(**start))
    settings = {instance.role: instance.settings for _, instance in needed if instance.settings is not None}
    for supervisor in VARYING:
        below = [(kind, instance) for kind, instance in needed if kind.supervisor == supervisor]
        optional = tuple(child_spec(kind, instance, config) for kind, instance in below if kind.is_optional)
        versions = {one.role: one.version for kind, one in below if not kind.is_optional and one.version is not None}
        settings[supervisor] = Children(optional, versions)
    return settings


def child_spec(kind: roles.Kind, instance: Instance, config: NodeConfig) -> ChildSpec:
    """What a supervisor needs to start this role."""
    has_siblings = roles.is_instance(instance.role)
    return ChildSpec(
        role=instance.role,
        actor=kind.actor,
        config=msgspec.msgpack.encode(instance.settings or {}),
        isolation=_isolation(config, kind.supervisor, instance.isolation or kind.isolation),
        vital=kind.is_vital and not has_siblings,
        vital_group=f"{roles.kind_of(instance.role)}s" if kind.is_vital and has_siblings else "",
        shutdown_s=kind.shutdown_s or SHUTDOWN_S,
        sockets=tuple(instance.sockets),
        version=instance.version or "",
    )


def _isolation(config: NodeConfig, supervisor: Role, usual: str) -> str:
    """Where a child of this supervisor runs. usual: where it would with the default settings."""
    if config.processes == "single":
        return "host:node"
    if config.processes == "compact":
        return "host:" + supervisor.removeprefix(roles.SUPERVISORS)
    if usual == roles.LINKS_HOST:
        return {"tunnel": usual, "process": "process", "gateway": GATEWAY_HOST}[config.mesh.links_in]
    return usual


ChildChange = Literal["started", "stopped", "restarted"]


def child_changes(before: bytes | None, after: bytes | None) -> dict[Role, ChildChange]:
    """What a supervisor does with its children when its settings (`Children`) change. None: it had no settings."""
    old = _versions(before)
    new = _versions(after)
    found: dict[Role, ChildChange] = {role: "stopped" for role in old if role not in new}
    for role, version in new.items():
        if role not in old:
            found[role] = "started"
        elif old[role] != version:
            found[role] = "restarted"
    return found


def _versions(encoded: bytes | None) -> dict[Role, str]:
    if encoded is None:
        return {}
    found = msgspec.msgpack.decode(encoded, type=Children)
    return {**found.versions, **{spec.role: spec.version for spec in found.children}}
