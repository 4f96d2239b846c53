"""The defaults that depend on the machine's memory. The schema has the usual ones, and a key in the file keeps its value."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct
from msgspec.structs import replace

from majula.config.schema.node import Limits, NodeConfig
from majula.system import memory

Place = tuple[str | int, ...]
IsGiven = Callable[..., bool]
"""Whether the file has the key at this place."""


def fitted_to_memory(config: NodeConfig, is_given: IsGiven) -> NodeConfig:
    """The configuration with this machine's budgets in place of the usual defaults."""
    tunnel = config.tunnel
    proxy = config.proxy
    gateways = tuple(
        replace(entry, limits=_fitted_limits(entry.limits, ("majula_servers", at, "limits"), is_given))
        for at, entry in enumerate(config.majula_servers)
    )
    return replace(
        config,
        limits=_fitted_limits(config.limits, ("limits",), is_given),
        majula_servers=gateways,
        tunnel=_with_defaults(
            tunnel,
            ("tunnel",),
            is_given,
            window_bytes=memory.budget(tunnel.window_bytes),
            total_bytes=memory.budget(tunnel.total_bytes),
        ),
        proxy=_with_defaults(proxy, ("proxy",), is_given, visitor_uploads=memory.budget(proxy.visitor_uploads)),
    )


def _fitted_limits(limits: Limits, place: Place, is_given: IsGiven) -> Limits:
    slow = limits.slow_consumer
    # The gateway's budgets for calls, results and other nodes are multiples of this queue. They must still hold whole messages.
    queue_bytes = max(memory.budget(slow.limit_bytes), min(limits.message_bytes // 2, slow.limit_bytes))
    slow = _with_defaults(slow, (*place, "slow_consumer"), is_given, limit_bytes=queue_bytes)
    limits = _with_defaults(limits, place, is_given, memory_bytes=memory.usual_mark_bytes() or limits.memory_bytes)
    return replace(limits, slow_consumer=slow)


def _with_defaults[S: Struct](section: S, place: Place, is_given: IsGiven, **defaults: int) -> S:
    return replace(section, **{key: value for key, value in defaults.items() if not is_given(*place, key)})
