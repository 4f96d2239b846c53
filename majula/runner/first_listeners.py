"""The listeners of a node that starts: it opens those that it can, and ends only without the few that it cannot do without."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from majula import roles
from majula.config import LoadedConfig, NodeConfig
from majula.config.role_settings import gateway_role
from majula.config.schema.signaling_server import ServerNode
from majula.inbound.certificates import why_unusable
from majula.messages.base import Role
from majula.runner.exits import CANNOT_BIND, NodeExit
from majula.runner.listeners import Listener, Listeners, not_free
from majula.runner.plan import is_managed_node, make_plan


def open_at_start(listeners: Listeners, wanted: Sequence[Listener], loaded: LoadedConfig) -> None:
    """Open those of `wanted` that can be opened.

    Raises:
        NodeExit: a signaling server lacks its TCP port, or a node the ports of all its gateways (CANNOT_BIND). The node of
            `majula up` starts even then: its owner may reach the machine only by its links.
    """
    unusable = _unusable_certificates(loaded.config)
    for listener in wanted:
        if listener.has_tls and listener.role in unusable:
            listeners.keep_closed(listener, unusable[listener.role])
    listeners.open([one for one in wanted if one.name not in listeners.closed])
    closed = listeners.closed
    gateways = [one for one in wanted if one.is_gateway_port]
    lacking = gateways if all(one.name in closed for one in gateways) and not is_managed_node(loaded) else []
    if isinstance(loaded.config, ServerNode):
        lacking += [one for one in wanted if one.role == roles.SIGNALING and not one.is_udp and one.name in closed]
    if lacking:
        raise NodeExit(CANNOT_BIND, "\n".join(closed[one.name].text for one in lacking))


def unbindable(last: NodeConfig, wanted: NodeConfig) -> Iterator[str]:
    """Why the ports that `wanted` adds cannot be bound. A node that runs with `last` still holds its own."""
    former = make_plan(last).listeners
    held = {one.port for one in former}
    for one in make_plan(wanted).listeners:
        if one.host and one not in former and (reason := not_free(replace(one, port=0) if one.port in held else one)):
            yield reason


def _unusable_certificates(config: NodeConfig) -> dict[Role, str]:
    """Why a certificate is unusable, by gateway.

    Each gateway checks this too, but only after the decision whether the node starts.
    """
    found = {}
    for entry in config.majula_servers:
        if entry.tls is not None and (reason := why_unusable(entry.tls.cert_file, entry.tls.key_file)):
            found[gateway_role(entry)] = reason
    return found
