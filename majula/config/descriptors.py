"""Whether the system allows enough file descriptors for `limits.connections`."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from majula.config.role_settings import gateway_role, other_connections
from majula.config.schema.node import NodeConfig
from majula.gateway.capacity import MORE_DESCRIPTORS, needed_descriptors, possible_connections
from majula.operations import ConfigChangeAnswer, ConfigItem


def descriptor_shortages(config: NodeConfig, descriptors: int) -> Iterator[tuple[int, str]]:
    """Yield the limit of each gateway that cannot reach it with so many descriptors in a process, and a warning."""
    for entry in config.majula_servers:
        limit = entry.limits.connections
        others = other_connections(config, entry)
        possible = possible_connections(limit, others=others, descriptors=descriptors)
        if possible < limit:
            needed = needed_descriptors((limit, *others))
            warning = (
                f"{gateway_role(entry)} accepts only {possible} of {limit} connections: its process needs {needed} file"
                f" descriptors, and the system allows {descriptors}; {MORE_DESCRIPTORS}"
            )
            yield limit, warning


def with_shortages(answer: ConfigChangeAnswer, config: NodeConfig, descriptors: int) -> ConfigChangeAnswer:
    """Return the answer with `limited` and a warning for each changed limit that lacks descriptors."""
    if not any(map(_is_applied_limit, answer.items)):
        return answer
    shortages = list(descriptor_shortages(config, descriptors))
    unreachable = {limit for limit, _ in shortages}
    warnings = [warning for _, warning in shortages]
    if any(item.path == "limits.connections" for item in answer.items):
        warnings += _own_limits(config)
    items = tuple(
        replace(item, effect="limited") if _is_applied_limit(item) and item.new in unreachable else item for item in answer.items
    )
    return replace(answer, items=items, warnings=(*answer.warnings, *warnings))


def _own_limits(config: NodeConfig) -> Iterator[str]:
    """Yield a warning for each gateway whose own limit is below that of the node."""
    for at, entry in enumerate(config.majula_servers):
        if entry.limits.connections < config.limits.connections:
            key = f"majula_servers[{at}].limits.connections"
            yield f"{gateway_role(entry)} still accepts only {entry.limits.connections} connections: raise {key}"


def _is_applied_limit(item: ConfigItem) -> bool:
    return item.effect == "applied" and item.path.endswith("limits.connections")
