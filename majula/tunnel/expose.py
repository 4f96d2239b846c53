"""Which addresses a node dials for the tunnels of other nodes.

The caller resolves the name of a target once and passes all its addresses to `allowed_addresses`. It dials one of those that
this returns, not the name: a second answer of the resolver could differ.

`tunnel.expose` rarely means this machine when it names a wide network. So addresses in `_NARROW` need an entry that lies within
the same network. The node's own ports are never allowed: its services would take the tunnel for a local program.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatchcase
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from itertools import chain

from majula.auth.remote_policy import is_shut_out
from majula.errors import PermissionDenied
from majula.system.terminal import shell_word
from majula.tunnel.failures import Failure
from majula.tunnel.request import split_target
from majula.tunnel.settings import Exposed, Protocol, TunnelSettings

INTERNAL_NETWORK = IPv4Network("127.77.0.0/16")
"""Where the tunnel actor listens for the node's proxies and mapped paths. All its ports count as the node's own."""

_NARROW = tuple(
    map(
        ip_network,
        (
            # This machine, and its link.
            "0.0.0.0/8",
            "127.0.0.0/8",
            "169.254.0.0/16",
            "fe80::/10",
            # Every machine of a network, by UDP.
            "224.0.0.0/4",
            "255.255.255.255/32",
            "ff00::/8",
            # ::, ::1, and IPv6 addresses that stand for those of IPv4 in ways which `_reached` does not translate.
            "::/96",
            "64:ff9b:1::/48",
            "2001::/32",
            "2002::/16",
            # Metadata services of AWS, Google, Azure, Alibaba and Oracle: they give credentials to any program of this machine.
            "169.254.169.254/32",
            "169.254.170.0/24",
            "fd00:ec2::/32",
            "fd20:ce::254/128",
            "168.63.129.16/32",
            "100.100.100.200/32",
            "192.0.0.192/32",
        ),
    )
)
_NAT64 = IPv6Network("64:ff9b::/96")
"""The NAT64 prefix, whose addresses end with the IPv4 address to which a translator forwards (RFC 6052)."""


def allowed_addresses(
    settings: TunnelSettings,
    *,
    node: str,
    target: str,
    port: int,
    addresses: Sequence[str],
    own_addresses: Iterable[str],
    protocol: Protocol = "tcp",
) -> tuple[str, ...]:
    """Those of `addresses` that a tunnel from `node` may reach.

    Args:
        target: what the tunnel asked for, `host:port`; the text of an error repeats it.
        addresses: what its host resolved to.
        own_addresses: the addresses of the interfaces of this machine.

    Raises:
        PermissionDenied: there are none.
    """
    check_admitted(settings, node, target)
    own_hosts = [own.host for own in settings.own_ports if own.port == port and own.protocol == protocol]
    interfaces = {_reached(address) for address in own_addresses}
    reached = {address: _reached(address) for address in addresses}
    foreign = [address for address in reached if not _is_own_port(reached[address], own_hosts, interfaces)]
    if addresses and not foreign:
        raise PermissionDenied(f"{target} is a port of node {settings.node_id!r} itself, which tunnels never reach")
    entries = [entry for entry in settings.expose if _has_port(entry, port) and _has_node(entry, node)]
    allowed = tuple(address for address in foreign if _is_exposed(reached[address], entries))
    if not allowed:
        # The command replaces the nodes of an entry for exactly this service, so it has to name the present ones too.
        replaced = [entry for entry in settings.expose if entry.address in addresses and entry.ports == ((port, port),)]
        present_nodes = chain.from_iterable(entry.nodes for entry in replaced)
        command = _expose_command(target, (*present_nodes, node))
        raise PermissionDenied(f"node {settings.node_id!r} does not expose {target} to node {node!r}: run `{command}` there")
    return allowed


def _is_own_port(
    address: IPv4Address | IPv6Address, own_hosts: Sequence[str], interfaces: Collection[IPv4Address | IPv6Address]
) -> bool:
    """Whether an address leads to the node itself. own_hosts: where the node itself listens at the port of the tunnel."""
    return any(_arrives_at(host, address, interfaces) for host in own_hosts) or address in INTERNAL_NETWORK


def _is_exposed(address: IPv4Address | IPv6Address, entries: Sequence[Exposed]) -> bool:
    return any(_covers(entry, address) for entry in entries)


def check_admitted(settings: TunnelSettings, node: str, target: str) -> None:
    """Raise PermissionDenied if `mesh.remote_policy` shuts the node out. Not even a name is resolved for such a node."""
    if node != settings.node_id and is_shut_out(settings.remote_policy, node):
        raise PermissionDenied(
            f"node {settings.node_id!r} does not expose {target} to node {node!r}: its mesh.remote_policy denies that node *:*"
        )


def why_withdrawn(settings: TunnelSettings, node: str, target: str, address: str) -> Failure | None:
    """Why a TCP connection that was dialled for a node under earlier settings has to end; None: it may stay."""
    try:
        allowed_addresses(settings, node=node, target=target, port=split_target(target)[1], addresses=[address], own_addresses=())
    except PermissionDenied as error:
        return Failure.of(error)
    return None


def why_unreachable(node: str, target: str, *, own_node: str, has_path: bool) -> str:
    """What to tell the user of a tunnel that finds no tunnel actor at `node`. Older versions start one only when it is needed."""
    if not has_path:
        return f"no path leads to a node {node!r}: `majula why {node}` says what is missing"
    command = _expose_command(target, (own_node,))
    return f"node {node!r} has no tunnel actor now. It is starting, or an older version exposes nothing: run `{command}` there"


def _expose_command(target: str, nodes: Iterable[str]) -> str:
    host, _, port = target.rpartition(":")
    if host != "localhost":
        try:
            ip_address(host.strip("[]"))
        except ValueError:
            host = "ADDRESS"  # a name: the operator there decides which of its addresses to expose
    return f"majula expose {host}:{port} " + " ".join(f"--to {shell_word(node)}" for node in nodes)


def _reached(address: str) -> IPv4Address | IPv6Address:
    """The address at which a connection to this one arrives: `::ffff:127.0.0.1` is 127.0.0.1."""
    found = ip_address(address.partition("%")[0])
    if isinstance(found, IPv6Address):
        return IPv4Address(int(found) & 0xFFFF_FFFF) if found in _NAT64 else found.ipv4_mapped or found
    return found


def _arrives_at(host: str, address: IPv4Address | IPv6Address, own: Collection[IPv4Address | IPv6Address]) -> bool:
    """Whether a socket that is bound to `host` gets what is sent to `address`. The node's IPv6 sockets take no IPv4."""
    try:
        bound = _reached(host)
    except ValueError:
        return _is_here(address, own)
    if bound.version != address.version:
        return False
    if bound.is_unspecified:
        return _is_here(address, own)
    return address == bound or address.is_unspecified  # for the latter, the kernel chooses an address of this machine


def _is_here(address: IPv4Address | IPv6Address, own: Collection[IPv4Address | IPv6Address]) -> bool:
    return address.is_loopback or address.is_unspecified or address in own


def _has_port(entry: Exposed, port: int) -> bool:
    return any(first <= port <= last for first, last in entry.ports)


def _has_node(entry: Exposed, node: str) -> bool:
    return any(fnmatchcase(node, pattern) for pattern in entry.nodes)


def _covers(entry: Exposed, address: IPv4Address | IPv6Address) -> bool:
    network = ip_network(entry.address, strict=False)
    return address in network and all(network.prefixlen >= narrow.prefixlen for narrow in _NARROW if address in narrow)
