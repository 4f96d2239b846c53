"""Describe the listeners of a configuration: address, who can reach it, and its protection."""

from __future__ import annotations

from ipaddress import ip_network

from majula.config.moving import former_listeners
from majula.config.role_settings import proxied_gateway
from majula.config.schema.node import Channel, Gateway, NodeConfig
from majula.config.schema.signaling_server import ServerNode, server_of
from majula.config.values import is_loopback, split_address
from majula.system import HAS_WINDOWS_PATHS
from majula.wire.addresses import join_address


def reachable(config: NodeConfig) -> tuple[str, ...]:
    """A line for each listener, `name address: from where, who, encryption`, in the order of the file."""
    found: list[str] = []
    for entry in config.majula_servers:
        found += _gateway(entry, config.run_dir)
        if config.proxy.addresses and not proxied_gateway(config, entry).refusal:
            found.append(f"gateway {entry.port}: also visitors of the proxies that lead to it{_allowed(entry)}, with a token")
    if isinstance(config, ServerNode):
        found[0] += "; only metrics and health, and the list of nodes"
    for channel in config.channels:
        if channel.type == "server":
            found.append(_channel(channel, config))
        else:
            found.append(f"channel to {channel.remote_addr} ({channel.protocol}): connects out, opens no port")
    for rule in config.tunnel.rules:
        if rule.at:
            found.append(f"tunnel {rule.name}: node {rule.at} listens on {rule.listen} and reaches {rule.target} here")
            continue
        host, port = split_address(rule.listen)
        where = "programs on this machine" if _is_here(host) else _where(host)
        shown = f"{join_address(host, port)}{'/udp' if rule.protocol == 'udp' else ''}"
        found.append(f"tunnel {rule.name} {shown}: {where}, to {rule.target} behind node {rule.node}")
    for scheme, given in config.proxy.addresses.items():
        host = split_address(given)[0]
        where = "programs on this machine" if _is_here(host) else _where(host)
        found.append(f"proxy {scheme}://{given}: {where}, without a token, to the services of `majula proxies list`")
    for exposed in config.tunnel.expose:
        found.append(f"{exposed.address}, ports {', '.join(exposed.ports)}: tunnels of nodes {', '.join(exposed.nodes)}")
    for allowed in config.tunnel.listen:
        if not ip_network(allowed.address, strict=False).is_loopback:
            found.append(f"{allowed.address}, ports {', '.join(allowed.ports)}: temporary tunnels may listen there")
    for shared in config.files:
        nodes = f" and by nodes {', '.join(shared.nodes)}" if shared.nodes else ""
        found.append(f"folder {shared.path}: {'read and written' if shared.write else 'read'} by clients of this node{nodes}")
    if config.signaling_server.enabled:
        local_port = config.signaling_server.local_port or "made from the node id"
        found.append(f"signaling server {config.signaling_server.url}: connects out; through it {_peers(config)}, encrypted")
        found.append(f"UDP port {local_port}: direct ways of the links through the signaling server, encrypted")
    if server := server_of(config):
        network = server.network
        where = "this machine only" if _is_here(network.host) else _where(network.host)
        address = join_address(network.host, network.http_port)
        found.append(f"signaling ws://{address}/ws: {where}, {_peers(config)}; links are encrypted, names of nodes are not")
        found.append(f"signaling udp {address} and port {network.udp_port}: {where}; tells each sender its address")
        if config.public is not None:
            found.append(f"joining port http://{address}: {where}; certificates for invites and for keys of members")
        for host, port in former_listeners(config.public):
            where = "this machine only" if _is_here(host) else _where(host)
            found.append(f"former address {join_address(host, port)} and port {port + 1}: {where}; as the present one")
    return tuple(found)


def reachable_until_restart(running: NodeConfig, newest: NodeConfig) -> tuple[str, ...]:
    """The lines of a node that runs, and then, marked, those that only a restart makes true."""
    present = reachable(running)
    known = set(present)
    return (*present, *(f"only after a restart: {line}" for line in reachable(newest) if line not in known))


def _gateway(entry: Gateway, run_dir: str) -> list[str]:
    scheme = "http" if entry.tls is None else "https"
    origins = [origin for origin in entry.origins if "*" not in origin]  # the others match nothing
    sites = f"; pages of {', '.join(origins)} may use it" if origins else ""
    found = [f"gateway {scheme}://{join_address(entry.bind, entry.port)}: {_tcp(entry, entry.bind)}{sites}"]
    address = entry.native.tcp_address
    if address is not None:
        found.append(f"native port {join_address(*address)}: {_tcp(entry, address[0])}")
    path = entry.native.unix_path
    if path is not None and (HAS_WINDOWS_PATHS or path.startswith(f"{run_dir}/")):  # Windows has no chmod
        found.append(f"native port {path}: the node's own user only, with all permissions")
    elif path is not None:
        other = "every user" if entry.auth == "none" else "users with a token"
        # At each start the node creates the socket with mode 0600.
        found.append(f"native port {path}: the node's own user, with all permissions; after chmod also {other}")
    return found


def _tcp(entry: Gateway, host: str) -> str:
    who = "without a token" if entry.auth == "none" else "with a token"
    tls = "encrypted" if entry.tls is not None else "not encrypted"
    if _is_here(host):
        return f"programs on this machine only, {who}, {tls}"
    return f"{_where(host)}{_allowed(entry)}, {who}, {tls}"


def _allowed(entry: Gateway) -> str:
    return f", from {', '.join(entry.ip_allow)} only" if entry.ip_allow else ""


def _channel(channel: Channel, config: NodeConfig) -> str:
    host, port = split_address(channel.listen_addr)
    options = channel.options
    where = "this machine only" if _is_here(host) else _where(host)
    allowed = f", from {', '.join(options.ip_whitelist)} only" if options.ip_whitelist else ""
    tls = "not encrypted" if channel.tcp.tls == "off" else "encrypted"
    return f"channel {channel.protocol} {join_address(host, port)}: {where}{allowed}, {_peers(config)}, {tls}"


def _peers(config: NodeConfig) -> str:
    """The nodes that can link."""
    match config.mesh.auth:
        case "authority":
            return "nodes with a certificate of the mesh's authority"
        case "pinned":
            return "nodes whose keys are listed"
        case "token":
            return "nodes with the shared token"
        case _:
            # `auto` may also find a certificate of an authority, but only at the start.
            return "nodes whose keys are listed" if any(peer.key for peer in config.mesh.peers) else "nodes with the shared token"


def _where(host: str) -> str:
    if host in ("0.0.0.0", "::"):  # noqa: S104 - compared with, not bound to
        return "every machine that reaches this one"
    return f"every machine that reaches {host}"


def _is_here(host: str) -> bool:
    try:
        return is_loopback(host)
    except ValueError:
        return host.lower() == "localhost"
