"""What a change of a node's configuration takes from a login that runs through a tunnel.

Configurations are documents with all defaults, as `config.show` gives them. The node may have another version than the command.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec

from majula.auth.remote_policy import RemotePolicy, RemoteRule
from majula.config.changes.compare import with_changes
from majula.config.channels import AUTO, entry_channel_name
from majula.config.values import split_ports
from majula.link.settings import SIGNALING
from majula.operations import ConfigItem
from majula.routing.operations import LinkLine
from majula.tunnel.expose import why_withdrawn
from majula.tunnel.operations import Origin
from majula.tunnel.settings import Exposed, TunnelSettings

Document = dict[str, Any]

_SECTIONS = ("channels", "mesh", "proxy", "public", "signaling_server", "tunnel")
"""The only sections of the configuration whose change can end a login."""

_LINK_KEYS = ("type", "protocol", "listen_addr", "remote_addr", "peer_id")
"""The keys whose change makes a channel end its links."""


class Login(msgspec.Struct, frozen=True, kw_only=True):
    """A login, as far as it depends on the node that is changed.

    node: the node that has dialled the SSH server. origin: for whom it did so.
    links: the links of the changed node over which the login runs.
    uses_https: the changed node relays the login for a member that reaches it by its HTTPS port.
    """

    node: str
    origin: Origin
    links: tuple[LinkLine, ...] = ()
    uses_https: bool = False


def risky_changes(items: Iterable[ConfigItem]) -> list[ConfigItem]:
    """The changes that may end some login at once."""
    return [item for item in items if item.effect == "applied" and item.path.startswith(_SECTIONS)]


def losses(login: Login, before: Document, changes: Sequence[ConfigItem]) -> Iterator[str]:
    """What the login needs and would lose, for people. changes: the result of `risky_changes`."""
    after = with_changes(before, changes)
    changed = before["node_id"]
    origin = login.origin
    if changed == login.node and not _is_exposed(origin, after):
        yield f"{origin.node} loses access to {origin.target}"
    if changed == origin.node != login.node and _may_listen(login.node, before) and not _may_listen(login.node, after):
        yield f"{login.node} loses its ports at {changed}"
    for link in login.links:
        if _basis(link, before) != _basis(link, after):
            yield f"{changed} ends its link to {link.peer} (channel {link.channel})"
    if login.uses_https and _https(before) != _https(after):
        yield f"{changed} closes its HTTPS port, by which it relays"


def _is_exposed(origin: Origin, document: Document) -> bool:
    expose = tuple(
        Exposed(address=entry["address"], ports=tuple(map(split_ports, entry["ports"])), nodes=tuple(entry["nodes"]))
        for entry in document["tunnel"]["expose"]
    )
    settings = TunnelSettings(node_id=document["node_id"], boot_epoch=0, expose=expose, remote_policy=_rules(document))
    return why_withdrawn(settings, origin.node, origin.target, origin.address) is None


def _may_listen(node: str, document: Document) -> bool:
    """Whether another node may have ports here that lead to itself, as by `tunnels add --at`."""
    return RemotePolicy(_rules(document)).rights(node).grants.allows("tunnel", node)


def _rules(document: Document) -> tuple[RemoteRule, ...]:
    return msgspec.convert(document["mesh"]["remote_policy"], tuple[RemoteRule, ...])


def _basis(link: LinkLine, document: Document) -> Sequence[object]:
    """The values on which a link rests."""
    mesh = document["mesh"]
    keys = [peer["key"] for peer in mesh["peers"] if peer["id"] == link.peer and peer["key"]]
    if link.channel == AUTO:
        return keys, mesh["auto_connect"]
    if link.channel == SIGNALING and link.way == "relayed":
        return keys, document["signaling_server"]["url"], document["public"]
    channels = [channel for channel in document["channels"] if entry_channel_name(channel) == link.channel]
    return keys, [([channel[key] for key in _LINK_KEYS], channel["tcp"]["tls"]) for channel in channels]


def _https(document: Document) -> str:
    proxy = document["proxy"]
    return str(proxy["https"]) if proxy.get("enabled", True) else ""
