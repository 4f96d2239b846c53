"""Actors and sockets that depend on the configured channels, tunnels and groups, and so start and stop while a node runs."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from hashlib import blake2b
from typing import Any, Literal

import msgspec

from majula import roles
from majula.auth.remote_policy import RemoteRule
from majula.config.channels import AUTO, has_links, listens_at
from majula.config.checks.rules import is_loopback_host, signaling_host
from majula.config.families import listening_hosts, usable_address
from majula.config.files import has_certificate
from majula.config.moving import former_listeners
from majula.config.nats import bridge_settings
from majula.config.schema.node import Channel, NodeConfig, RaftGroup, Tls
from majula.config.schema.signaling_server import server_of, server_settings
from majula.config.stores import store_roles
from majula.config.values import split_address, split_ports
from majula.identity.settings import IdentityRoleSettings, IdentitySettings
from majula.link.settings import SIGNALING, KnownServer, LinkSettings, SignalingClientSettings
from majula.messages.base import Role
from majula.messages.config import Listening
from majula.messages.supervision import SHUTDOWN_S, Children, ChildSpec
from majula.proxy.settings import AcmeSettings, ProxySettings
from majula.raft.settings import RaftGroupSettings
from majula.routing.settings import PUBLIC_CHANNEL, KnownPeer, RouterSettings
from majula.system import HAS_NGINX
from majula.transfer.settings import Share, TransferSettings
from majula.tunnel.settings import Exposed, OwnPort, Rule, TunnelSettings
from majula.wire.addresses import join_address

LINKS_HOST = "host:links"
"""Isolation of the links and the tunnels, unless `mesh.links_in` says otherwise."""

_WITH_GATEWAY = "host:data"
"""Isolation of the links, the tunnels and the first gateway if they share a process."""

_GROUPS = "host:groups"
"""Isolation of the groups: they share a process."""

_STORES = "host:stores"
"""Isolation of the stores: they share a process."""

# Time for a link to tell its peers. A node that stops waits for its links one after the other.
_FAREWELL_S = 2.0

# Settings that a running link can change. Any other change needs a new socket or a new authentication, so the link restarts.
_LIVE = {
    "weight": 1.0,
    "connections": 1,
    "heartbeat_s": 1.0,
    "dead_after_s": 1.0,
    "inactive_seconds": 1.0,
    "frame_size": 1,
    "send_queue_size": 1,
    "queue_bytes": 1,
    "max_connections_per_sec": 1,
    "ip_whitelist": (),
    "advertise": (),
    "reports_traffic": False,
}


class _Kind(msgspec.Struct, frozen=True):
    """How the children of one kind run. The functions take the settings of the child."""

    actor: str | Callable[[Any], str]
    """Path of the class."""
    supervisor: Role = roles.DATA_SUPERVISOR
    isolation: str = "process"
    """With the default settings."""
    shutdown_s: float = _FAREWELL_S
    sockets: Callable[[Any], Iterable[str]] = lambda _: ()
    """Names of its listening sockets."""
    fixed: Callable[[Any], msgspec.Struct] | None = None
    """The settings that it cannot apply while it runs, so that a change of them restarts it. None: it applies all."""


def _link_actor(link: LinkSettings) -> str:
    return "majula.actors.link.actor.LinkActor" if link.signaling is None else "majula.actors.signaling.link.SignalingLinkActor"


def _fixed_of_link(link: LinkSettings) -> LinkSettings:
    """A running link can change its certificate, but not whether it has one."""
    given = "file" if link.cert_file else ""
    return msgspec.structs.replace(link, cert_file=given, key_file=given, **_LIVE)


_KINDS: Mapping[str, _Kind] = {
    roles.IDENTITY: _Kind(
        "majula.actors.identity.actor.IdentityActor",
        roles.CONTROL_SUPERVISOR,
        shutdown_s=SHUTDOWN_S,
        fixed=lambda identity: identity,
    ),
    roles.SIGNALING: _Kind(
        "majula.actors.signaling.server.SignalingActor",
        shutdown_s=SHUTDOWN_S,
        sockets=lambda server: server.sockets,
        fixed=lambda server: server,
    ),
    roles.kind_of(roles.LINKS): _Kind(_link_actor, isolation=LINKS_HOST, sockets=lambda link: link.sockets, fixed=_fixed_of_link),
    roles.TUNNEL: _Kind(
        "majula.actors.tunnel.actor.TunnelActor",
        isolation=LINKS_HOST,
        sockets=lambda tunnel: [rule.socket for rule in tunnel.rules if not rule.at],
    ),
    roles.TRANSFER: _Kind("majula.actors.transfer.actor.TransferActor"),
    roles.kind_of(roles.RAFT_GROUPS): _Kind(
        "majula.actors.raft.actor.RaftGroupActor",
        isolation=_GROUPS,
        fixed=lambda group: msgspec.structs.replace(
            group, peers=(), is_learner=False, limit_bytes=0, remote_policy=(), has_links=False
        ),
    ),
    roles.kind_of(roles.STORES): _Kind(
        "majula.actors.store.actor.StoreActor", isolation=_STORES, shutdown_s=SHUTDOWN_S, fixed=lambda store: store
    ),
    roles.STORE_CATALOG: _Kind("majula.actors.stores.StoreCatalogActor", isolation=_STORES),
    roles.NATS: _Kind("majula.actors.nats.actor.NatsActor", fixed=lambda bridge: bridge),
    roles.PROXY_MANAGER: _Kind(
        "majula.actors.proxy.actor.ProxyManagerActor",
        sockets=lambda proxy: proxy.sockets,
        fixed=lambda proxy: ProxySettings(data_dir="", http=proxy.http, https=proxy.https),  # nginx inherits at its start only
    ),
}

VARYING: Mapping[Role, tuple[str, ...]] = {
    supervisor: tuple(name for name, kind in _KINDS.items() if kind.supervisor == supervisor)
    for supervisor in (roles.CONTROL_SUPERVISOR, roles.DATA_SUPERVISOR)
}
"""Kinds of children that start and stop with the configuration, by supervisor. The kind of `link:east` is `link`."""


def mesh_settings(
    config: NodeConfig, *, boot_epoch: int, version: str, own_paths: Iterable[str] = ()
) -> dict[Role, msgspec.Struct]:
    """The settings of the router and of the roles that only nodes with channels, tunnels or groups have.

    Args:
        boot_epoch: the number of this start of the node. version: of Majula.
        own_paths: files and folders that no share may serve.
    """
    # An authority invites before it has a channel.
    is_certified = config.mesh.auth == "authority" and has_certificate(config.data_dir)
    identity = _identity(config) if has_links(config) or is_certified else None
    found: dict[Role, msgspec.Struct] = {roles.ROUTER: _router(config, identity, boot_epoch, version)}
    if has_tunnels(config):
        tunnel = found[roles.TUNNEL] = _tunnel(config, boot_epoch)
        if HAS_NGINX:
            dialling = TunnelSettings(node_id=tunnel.node_id, boot_epoch=0, expose=tunnel.expose, own_ports=tunnel.own_ports)
            found[roles.PROXY_MANAGER] = msgspec.structs.replace(_proxy(config), tunnel=dialling)
    for group in config.raft:
        found[roles.RAFT_GROUPS + group.group] = _raft_group(group, config, boot_epoch)
    found |= store_roles(config, own_socket(config))
    if config.nats is not None:
        found[roles.NATS] = bridge_settings(config.nats, own_socket(config))
    if server := server_of(config):
        found[roles.SIGNALING] = server_settings(server, _identity(config), public=config.public)
    if identity is None:
        return found
    found[roles.IDENTITY] = IdentityRoleSettings(
        **msgspec.structs.asdict(identity),
        certificate_s=config.mesh.certificate_s,
        public_address=config.public.address if config.public is not None else "",
        former_addresses=config.public.former if config.public is not None else (),
        signaling_url=config.signaling_server.url if config.signaling_server.enabled else "",
    )
    if not has_links(config):
        return found
    found[roles.TRANSFER] = TransferSettings(
        node_id=config.node_id,
        boot_epoch=boot_epoch,
        data_dir=config.data_dir,
        shares=msgspec.convert(config.files, tuple[Share, ...], from_attributes=True),
        give_up_s=config.transfer.give_up_s,
        own_paths=tuple(sorted(set(own_paths))),
        remote_policy=remote_policy(config),
    )
    for channel in config.channels:
        found[link_role(channel)] = _link(channel, config, identity, boot_epoch)
    if config.signaling_server.enabled or takes_relayed_links(config):
        found[roles.SIGNALING_LINK] = _signaling_link(config, identity, boot_epoch)
    if config.mesh.auto_connect in ("listed", "all") or (config.mesh.auto_connect == "traffic" and config.mesh.peers):
        found[roles.AUTO_LINK] = _auto(config, identity, boot_epoch)
    return found


def children_of(settings: Mapping[Role, msgspec.Struct], config: NodeConfig) -> dict[Role, Children]:
    """The children that depend on the configuration, by supervisor. settings: of all roles."""
    specs: dict[Role, list[ChildSpec]] = {supervisor: [] for supervisor in VARYING}
    for role, found in settings.items():
        kind = _KINDS.get(roles.kind_of(role))
        if kind is None:
            continue
        spec = ChildSpec(
            role=role,
            actor=kind.actor if isinstance(kind.actor, str) else kind.actor(found),
            isolation=isolation_of(config, kind.supervisor, kind.isolation),
            config=msgspec.msgpack.encode(found),
            shutdown_s=kind.shutdown_s,
            sockets=tuple(kind.sockets(found)),
            version=_version(kind.fixed(found)) if kind.fixed else "",
        )
        specs[kind.supervisor].append(spec)
    router = settings.get(roles.ROUTER)
    trust = _version(router.identity) if isinstance(router, RouterSettings) and router.identity is not None else ""
    # The router restarts if the way to authenticate changes: its announcements and those of other nodes are void then.
    versions: dict[Role, dict[Role, str]] = {roles.CONTROL_SUPERVISOR: {roles.ROUTER: trust}}
    return {supervisor: Children(tuple(found), versions.get(supervisor, {})) for supervisor, found in specs.items()}


def has_tunnels(config: NodeConfig) -> bool:
    """Whether the node needs a tunnel actor, and with it, on Linux, a proxy manager."""
    return has_links(config) or bool(config.tunnel.rules or config.tunnel.expose or config.proxy.http or config.proxy.https)


def own_socket(config: NodeConfig) -> str:
    """The Unix socket at which roles connect as clients of their node; empty: no gateway has one."""
    return next((path for entry in config.majula_servers if (path := entry.native.unix_path)), "")


def isolation_of(config: NodeConfig, supervisor: Role, usual: str = "process") -> str:
    """Isolation of a child of this supervisor.

    Args:
        usual: with the default settings.
    """
    if config.processes == "single":
        return "host:node"
    if config.processes == "compact":
        return "host:" + supervisor.removeprefix(roles.SUPERVISORS)
    if usual == LINKS_HOST:
        return {"tunnel": LINKS_HOST, "process": "process", "gateway": _WITH_GATEWAY}[config.mesh.links_in]
    return usual


def isolation_of_first_gateway(config: NodeConfig) -> str:
    """Only this gateway can share the process of the links."""
    return isolation_of(config, roles.DATA_SUPERVISOR, _WITH_GATEWAY if config.mesh.links_in == "gateway" else "process")


def listening_of(config: NodeConfig) -> tuple[Listening, ...]:
    """The listening sockets of the channels and tunnels."""
    found = []
    for channel in config.channels:
        has_tls = channel.tcp.tls != "off"
        for name, (host, port) in _sockets(channel, config).items():
            found.append(Listening(name, link_role(channel), host, port, has_tls=has_tls, protocol=channel.transport))
    if server := server_of(config):
        for name, (protocol, host, port) in server_settings(server, _identity(config), public=config.public).sockets.items():
            found.append(Listening(name, roles.SIGNALING, host, port, has_tls=False, protocol=protocol))
    proxy = _proxy(config)
    for name, given in proxy.sockets.items():
        found.append(Listening(name, roles.PROXY_MANAGER, *split_address(given), has_tls=given in proxy.addresses("https")))
    for rule in _rules(config):
        if not rule.at:
            host, port = split_address(rule.listen)
            found.append(Listening(rule.socket, roles.TUNNEL, host, port, has_tls=False, protocol=rule.protocol))
    return tuple(found)


def link_role(channel: Channel) -> Role:
    """The role of the actor that serves a channel."""
    return roles.LINKS + channel.name


ChildChange = Literal["started", "stopped", "restarted"]


def child_changes(before: bytes | None, after: bytes | None) -> dict[Role, ChildChange]:
    """What a supervisor does with its children when its settings (`Children`) change. None: it had no settings."""
    old, new = _versions(before), _versions(after)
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


def _version(settings: msgspec.Struct) -> str:
    return blake2b(msgspec.msgpack.encode(settings), digest_size=12).hexdigest()


def _identity(config: NodeConfig) -> IdentitySettings:
    return IdentitySettings(
        node_id=config.node_id,
        data_dir=config.data_dir,
        mode=config.mesh.auth,
        token=config.token,
        pins={peer.id: bytes.fromhex(peer.key) for peer in config.mesh.peers if peer.key},
    )


def _router(config: NodeConfig, identity: IdentitySettings | None, boot_epoch: int, version: str) -> RouterSettings:
    mesh = config.mesh
    return RouterSettings(
        node_id=config.node_id,
        boot_epoch=boot_epoch,
        version=version,
        identity=identity,
        auto_connect=mesh.auto_connect,
        peers=tuple(KnownPeer(peer.id, peer.addresses) for peer in mesh.peers),
        has_signaling=config.signaling_server.enabled,
        public_node=config.signaling_server.peer_id if _public_channel(config, "client") else "",
        max_links=mesh.max_links,
        advertise=mesh.advertise,
        max_nodes=mesh.max_nodes,
    )


def busy_s(config: NodeConfig) -> float:
    """How much longer than with the default limit one message may occupy a gateway. 64 MiB by HTTP take 1.2 s of CPU; this
    allows six times as much, for a busy machine."""
    message_bytes = max(entry.limits.message_bytes for entry in config.majula_servers)
    return max(0, message_bytes - (1 << 20)) / (8 << 20)


def _dead_after_s(configured_s: float, config: NodeConfig) -> float:
    """A link sends no heartbeat while its process works on a message. Without a gateway, that only copies and encrypts."""
    has_gateway = isolation_of_first_gateway(config) != "process"
    return configured_s + busy_s(config) / (1 if has_gateway else 4)


def _link(channel: Channel, config: NodeConfig, identity: IdentitySettings, boot_epoch: int) -> LinkSettings:
    options, tls = channel.options, channel.tcp.tls
    return LinkSettings(
        node_id=config.node_id,
        boot_epoch=boot_epoch,
        name=channel.name,
        type=channel.type,
        protocol=channel.protocol,
        identity=identity,
        sockets=tuple(_sockets(channel, config)),
        address=channel.listen_addr if channel.type == "server" else channel.remote_addr,
        peer_id=channel.peer_id,
        weight=channel.weight,
        connections=channel.connections,
        heartbeat_s=channel.heartbeat_s,
        dead_after_s=_dead_after_s(channel.dead_after_s, config),
        inactive_seconds=options.inactive_seconds,
        frame_size=options.frame_size,
        send_queue_size=options.send_queue_size,
        max_connections_per_sec=options.max_connections_per_sec,
        ip_whitelist=options.ip_whitelist,
        tls="off" if tls == "off" else "on",
        cert_file=tls.cert_file if isinstance(tls, Tls) else "",
        key_file=tls.key_file if isinstance(tls, Tls) else "",
        advertise=config.mesh.advertise,
        reports_traffic=config.mesh.auto_connect == "traffic",
    )


def _auto(config: NodeConfig, identity: IdentitySettings, boot_epoch: int) -> LinkSettings:
    mesh = config.mesh
    # If all channels are without TLS (a mesh within one machine), automatic links are too.
    is_clear = bool(config.channels) and all(channel.tcp.tls == "off" for channel in config.channels)
    return LinkSettings(
        node_id=config.node_id,
        boot_epoch=boot_epoch,
        name=AUTO,
        type="auto",
        identity=identity,
        heartbeat_s=mesh.heartbeat_s,
        dead_after_s=_dead_after_s(mesh.dead_after_s, config),
        tls="off" if is_clear else "on",
        reports_traffic=mesh.auto_connect == "traffic",
        advertise=mesh.advertise,
    )


def _public_channel(config: NodeConfig, kind: str) -> Channel | None:
    return next((one for one in config.channels if (one.name, one.type) == (PUBLIC_CHANNEL, kind)), None)


def takes_relayed_links(config: NodeConfig) -> bool:
    """Whether it is a public node whose members may come by its relay. That would pass a whitelist of the channel by."""
    channel = _public_channel(config, "server")
    is_name_free = all(one.name != SIGNALING for one in config.channels)
    return config.public is not None and channel is not None and not channel.options.ip_whitelist and is_name_free


def _signaling_link(config: NodeConfig, identity: IdentitySettings, boot_epoch: int) -> LinkSettings:
    given = config.signaling_server
    client = SignalingClientSettings(
        url=given.url,
        udp_port=given.udp_port,
        local_port=given.local_port,
        reconnect_s=given.reconnect_interval_s,
        heartbeat_s=given.heartbeat_interval_s,
        is_loopback=is_loopback_host(signaling_host(config)),
        wants_all=config.mesh.auto_connect == "all",
        ca_file=given.ca_file,
        server=KnownServer(given.peer_id, bytes.fromhex(given.key), tuple(identity.pins.items())),
        data_dir=config.data_dir,
    )
    if not given.enabled:
        client = SignalingClientSettings(url="the relay of this node", udp_port=0, is_loopback=True, is_own=True)
    # 50 a second: when the server is back, all relayed peers dial at once.
    own = {"name": SIGNALING, "type": "signaling", "protocol": "kcp", "tls": "on", "max_connections_per_sec": 50}
    return msgspec.structs.replace(_auto(config, identity, boot_epoch), signaling=client, **own)


def _tunnel(config: NodeConfig, boot_epoch: int) -> TunnelSettings:
    tunnel = config.tunnel
    return TunnelSettings(
        node_id=config.node_id,
        boot_epoch=boot_epoch,
        rules=_rules(config),
        expose=tuple(
            Exposed(address=entry.address, ports=tuple(map(split_ports, entry.ports)), nodes=entry.nodes)
            for entry in tunnel.expose
        ),
        own_ports=_own_ports(config),
        remote_policy=remote_policy(config),
        no_path_s=tunnel.no_path_s,
        window_bytes=tunnel.window_bytes,
        total_bytes=tunnel.total_bytes,
        connections=tunnel.connections,
        connect_s=tunnel.connect_s,
    )


def _proxy(config: NodeConfig) -> ProxySettings:
    proxy = config.proxy
    return ProxySettings(
        data_dir=config.data_dir,
        http=usable_address(proxy.addresses.get("http", "")),
        https=usable_address(proxy.addresses.get("https", "")),
        certificates=tuple((one.cert_file, one.key_file) for one in proxy.certificates),
        challenge_dir=proxy.challenge_dir,
        ca_file=proxy.ca_file,
        acme=AcmeSettings(proxy.acme.email, proxy.acme.directory, proxy.acme.ca_file) if proxy.acme and proxy.enabled else None,
        has_open_gateway=any(entry.auth == "none" for entry in config.majula_servers),
        public_http_port=proxy.public_http_port,
        public_https_port=proxy.public_https_port,
        trusted_networks=proxy.trusted_networks,
        public_hosts=_public_hosts(config),
    )


def _public_hosts(config: NodeConfig) -> tuple[str, ...]:
    """As nginx compares them."""
    addresses = () if config.public is None else (config.public.address, *config.public.former)
    return tuple(dict.fromkeys(split_address(address)[0].lower().removesuffix(".") for address in addresses))


def _raft_group(group: RaftGroup, config: NodeConfig, boot_epoch: int) -> RaftGroupSettings:
    return RaftGroupSettings(
        node_id=config.node_id,
        boot_epoch=boot_epoch,
        group=group.group,
        peers=group.peers,
        path=group.dbpath,
        data_dir=config.data_dir,
        is_learner=group.learner,
        heartbeat_s=group.heartbeat_s,
        election_s=group.election_s,
        limit_bytes=group.limit_bytes,
        remote_policy=remote_policy(config),
        has_links=has_links(config),
    )


def remote_policy(config: NodeConfig) -> tuple[RemoteRule, ...]:
    """The rules of `mesh.remote_policy`."""
    return tuple(RemoteRule(rule.nodes, rule.allow, rule.deny) for rule in config.mesh.remote_policy)


def _rules(config: NodeConfig) -> tuple[Rule, ...]:
    return msgspec.convert(config.tunnel.rules, tuple[Rule, ...], from_attributes=True)


def _own_ports(config: NodeConfig) -> tuple[OwnPort, ...]:
    """Every port on which the node listens."""
    found = [OwnPort(one.protocol, one.host, one.port) for one in listening_of(config)]
    for entry in config.majula_servers:
        found.append(OwnPort("tcp", entry.bind, entry.port))
        if entry.native.tcp_address is not None:
            found.append(OwnPort("tcp", *entry.native.tcp_address))
    if config.signaling_server.enabled and config.signaling_server.local_port:
        found.append(OwnPort("udp", "", config.signaling_server.local_port))
    return tuple(found)


def _sockets(channel: Channel, config: NodeConfig) -> dict[str, tuple[str, int]]:
    """The address of each listening socket of a channel, by the socket's name."""
    configured = listens_at(channel)
    if configured is None:
        return {}
    host, port = configured
    hosts = listening_hosts(host) if _may_have_both_families(channel, port, config) else (host,)
    addresses = [(socket_host, port) for socket_host in hosts]
    if channel.name == PUBLIC_CHANNEL and channel.transport == "tcp":
        for former_host, joining_port in former_listeners(config.public):
            addresses.append((former_host, joining_port + 1))
    suffix = "/udp" if channel.protocol == "kcp" else ""
    # The name has the address: when that changes, the new socket is bound while the channel still uses the old one.
    return {f"link-{channel.name}@{join_address(*address)}{suffix}": address for address in addresses}


def _may_have_both_families(channel: Channel, port: int, config: NodeConfig) -> bool:
    """On a public node, a TCP channel on `::` listens for IPv4 too, unless another TCP channel has its port."""
    if config.public is None or channel.transport != "tcp":
        return False
    addresses = (listens_at(other) for other in config.channels if other is not channel and other.transport == "tcp")
    return all(address is None or address[1] != port for address in addresses)
