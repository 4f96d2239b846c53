"""A new address of the public node: what that node keeps serving, and what changes in the file of a member."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from msgspec import Struct

from majula.config.families import listening_hosts
from majula.config.values import split_address
from majula.routing.settings import AUTHORITY_CHANNEL, PUBLIC_CHANNEL
from majula.wire.addresses import join_address, link_address, signaling_keys

if TYPE_CHECKING:
    from majula.config.schema.node import Channel, NodeConfig
    from majula.config.schema.signaling import Public


def canonical(address: str) -> str:
    """The canonical form of a HOST:PORT, which is the same for all its spellings."""
    host, port = split_address(address)
    with suppress(ValueError):  # a name
        host = str(ip_address(host))
    return join_address(host if ":" in host else host.lower(), port)  # the zone of an IPv6 address keeps its case


# --- the public node


def former_listeners(public: Public | None) -> tuple[tuple[str, int], ...]:
    """Host and joining port of each listener that only `public.former` needs."""
    if public is None:
        return ()
    present = [(host, public.port) for host in listening_hosts(public.listen_host)]
    wanted: set[tuple[str, int]] = set()
    for served in public.served:
        wanted.update((host, served.port) for host in listening_hosts(served.listen_host))
    additional = []
    for host, port in sorted(wanted):
        all_hosts = "::" if ":" in host else "0.0.0.0"  # noqa: S104 - not bound to
        is_covered = host != all_hosts and (all_hosts, port) in wanted
        if not is_covered and (host, port) not in present:
            additional.append((host, port))
    return tuple(additional)


def public_channel(config: NodeConfig) -> Channel | None:
    """The channel at which members dial this public node: that of `majula up`, else one on the port after the joining port."""
    servers = [one for one in config.channels if one.type == "server" and one.protocol == "tcp"]
    named = [one for one in servers if one.name == PUBLIC_CHANNEL]
    beside = [one for one in servers if config.public and split_address(one.listen_addr)[1] == config.public.port + 1]
    return next(iter(named + beside), None)


def authority_channel(config: NodeConfig) -> Channel | None:
    """The channel by which a further public node dials the authority; None: this is no such node."""
    if config.public is None:
        return None
    return next((one for one in config.channels if (one.name, one.type) == (AUTHORITY_CHANNEL, "client")), None)


def dialing_channel(config: NodeConfig) -> Channel | None:
    """The channel by which a node of `majula join` dials the authority; None: this is no such node."""
    of_member = (one for one in config.channels if (one.name, one.type) == (PUBLIC_CHANNEL, "client"))
    return next(of_member, authority_channel(config))


def strands_members(before: NodeConfig, after: NodeConfig) -> str:
    """The refusal of a change of `public.address` that is not as `majula up --public` makes it; empty: there is none."""
    old = before.public
    new = after.public
    if old is None or new is None or canonical(old.address) == canonical(new.address):
        return ""
    channel = public_channel(after)
    has_channel = channel is not None and channel.name == PUBLIC_CHANNEL and split_address(channel.listen_addr)[1] == new.port + 1
    if has_channel and canonical(old.address) in map(canonical, new.former):
        return ""
    return (
        f"public.address: members dial this node at {old.address}, and this change could cut them off."
        f" `majula up --public {new.address}` moves the node and tells them"
    )


# --- a member


class Following(Struct, frozen=True):
    """What a member's file needs for an address."""

    change: dict[str, Any]
    """The change to the file; empty: none."""
    left_link: str
    """The address that a changed channel has dialed; empty: no channel changes."""
    own: tuple[str, ...]
    """The addresses of the public node that the owner has written."""
    is_used: bool
    """The file has the address, at least after `change`."""


def following(document: Mapping[str, Any], address: str, replaced: Collection[str]) -> Following:
    """How to replace these addresses by a new one. All are canonical. document: the configuration with its defaults."""
    change: dict[str, Any] = {}
    own = []
    left_link = ""
    is_used = False
    replaced_links = set(map(link_address, replaced))
    for channel in document["channels"]:
        if channel["type"] != "client":
            continue
        dialed = canonical(channel["remote_addr"])
        if dialed == link_address(address):
            is_used = True
        elif dialed in replaced_links and channel["protocol"] == "tcp":
            change.setdefault("channels", {})[channel["name"]] = {"remote_addr": link_address(address)}
            left_link = dialed
        elif channel["name"] in (PUBLIC_CHANNEL, AUTHORITY_CHANNEL):
            own.append(dialed)
    signaling = document["signaling_server"]
    if signaling["enabled"]:
        server = _plain_server(signaling["url"])
        if server == address:
            is_used = True
        elif server in replaced:
            change["signaling_server"] = signaling_keys(address)
        else:
            own.append(urlsplit(signaling["url"]).netloc.rpartition("@")[2])  # other parts may hold a secret
    return Following(change, left_link, tuple(own), is_used or bool(change))


def _plain_server(url: str) -> str:
    """The canonical address in a URL as `signaling_keys` makes it; empty: it has another form."""
    parts = urlsplit(url)
    if parts.scheme == "ws" and parts.path.rstrip("/") == "/ws":
        with suppress(ValueError):  # it has a user, or no port
            return canonical(parts.netloc)
    return ""
