"""The settings of each role, and the sockets that follow from them.

A row of `roles.KINDS` names one of the functions here. That yields an `Instance` for each role of its kind that the configuration
needs, and nothing if the node does without it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b

import msgspec

from majula import roles
from majula.auth.remote_policy import RemoteRule
from majula.config.channels import AUTO, has_links, listens_at
from majula.config.checks.rules import is_loopback_host, signaling_host
from majula.config.families import listening_hosts, usable_address
from majula.config.files import has_certificate
from majula.config.issuers import issuers_of
from majula.config.moving import authority_channel, former_listeners
from majula.config.nats import bridge_settings, connection_settings
from majula.config.schema.node import Channel, Gateway, MeshPeer, NodeConfig, Tls
from majula.config.schema.signaling_server import ServerNode, server_of, server_settings
from majula.config.stores import own_targets, store_names, with_dead_letters
from majula.config.values import split_address, split_ports
from majula.election.core import ElectionSettings
from majula.gateway.settings import GatewayLimits, GatewaySettings
from majula.identity.settings import IdentityRoleSettings, IdentitySettings
from majula.link.settings import DEAD_AFTER_S, SIGNALING, KnownServer, LinkSettings, SignalingClientSettings
from majula.messages.base import Role
from majula.messages.config import Listening
from majula.proxy.gateways import OwnGateway, own_gateway
from majula.proxy.settings import AcmeSettings, ProxySettings
from majula.raft.settings import RaftGroupSettings
from majula.routing.settings import PUBLIC_CHANNEL, KnownPeer, RouterSettings
from majula.store.settings import CatalogSettings, StoreRoleSettings
from majula.system import HAS_NGINX
from majula.telemetry.settings import TelemetrySettings
from majula.topics.retained import RetainedSettings
from majula.transfer.settings import Share, TransferSettings
from majula.tunnel.settings import AccessLogSettings, Exposed, OwnPort, Rule, TunnelSettings
from majula.wire.addresses import join_address, joining_address, signaling_keys

GATEWAY_HOST = "host:data"
"""The process of the links, the tunnels and the first gateway, if they share one."""

# Settings that a running link can change. Any other change needs a new socket or a new authentication, so the link restarts.
_LIVE = {
    "weight": 1.0,
    "connections": 1,
    "heartbeat_s": 1.0,
    "dead_after_s": 1.0,
    "is_strict": False,
    "inactive_seconds": 1.0,
    "frame_size": 1,
    "send_queue_size": 1,
    "queue_bytes": 1,
    "max_connections_per_sec": 1,
    "ip_whitelist": (),
    "advertise": (),
    "own_hosts": (),
    "reports_traffic": False,
    "allows_port_search": False,
}


class NodeStart(msgspec.Struct, frozen=True):
    """What settings depend on beside the configuration."""

    transports: tuple[str, ...] = ()
    """The transports of the gateways, as `module:Class`."""
    version: str = ""
    """The version of Majula."""
    boot_epoch: int = 0
    """The number of this start of the node."""
    own_paths: tuple[str, ...] = ()
    """Files and folders that no share may serve."""


class Instance(msgspec.Struct):
    """One role that a node has."""

    role: Role
    settings: msgspec.Struct | None = None
    version: str | None = None
    """A `digest` of the settings whose change restarts the role; None: it applies all changes in `on_settings`."""
    sockets: Iterable[str] = ()
    """The names of its listening sockets."""
    isolation: str = ""
    """Where it runs, if not where its kind does."""


def digest(settings: msgspec.Struct) -> str:
    """Return a short text that changes whenever these settings do."""
    return blake2b(msgspec.msgpack.encode(settings), digest_size=12).hexdigest()


# --- the functions that `roles.KINDS` names, in its order


def telemetry(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    peers = _other_peers(config) if has_links(config) and config.mesh.auto_connect != "none" else []
    settings = TelemetrySettings(
        version=start.version,
        data_dir=config.data_dir,
        level=config.log.level,
        levels=config.log.levels,
        dialed=len(peers) + sum(1 for channel in config.channels if channel.type == "client"),
    )
    yield Instance(roles.TELEMETRY, settings)


def router(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    mesh = config.mesh
    settings = RouterSettings(
        node_id=config.node_id,
        boot_epoch=start.boot_epoch,
        version=start.version,
        identity=_identity(config) if _has_identity(config) else None,
        auto_connect=mesh.auto_connect,
        peers=tuple(KnownPeer(peer.id, peer.addresses) for peer in _other_peers(config)),
        has_signaling=config.signaling_server.enabled,
        relay=(config.signaling_server.peer_id or signaling_host(config)) if config.signaling_server.enabled else "",
        public_node=config.signaling_server.peer_id if _public_channel(config, "client") else "",
        uses_servers=_uses_servers(config),
        max_links=mesh.max_links,
        advertise=mesh.advertise,
        max_nodes=mesh.max_nodes,
        is_metered=mesh.metered,
    )
    # The router restarts if the way to authenticate changes: its announcements and those of other nodes are void then.
    yield Instance(roles.ROUTER, settings, digest(settings.identity) if settings.identity else "")


def topic_manager(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    policy = tuple((rule.nodes, rule.allow, rule.deny) for rule in config.mesh.remote_policy)
    settings = RetainedSettings(
        limit_bytes=config.limits.retained_bytes,
        remote_policy=policy,
        data_dir=config.data_dir,
        is_on_disk=config.retained_on_disk,
    )
    # The role restarts to begin or end the use of its file. It gets all values back from the gateways.
    yield Instance(roles.TOPIC_MANAGER, settings, "" if config.retained_on_disk else "in memory")


def elections(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    yield Instance(roles.ELECTION_GROUP, ElectionSettings(has_channels=has_links(config), remote_policy=remote_policy(config)))


def identity(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    if _has_identity(config):
        settings = IdentityRoleSettings(
            **msgspec.structs.asdict(_identity(config)),
            certificate_s=config.mesh.certificate_s,
            public_address=config.public.address if config.public is not None else "",
            former_addresses=config.public.former if config.public is not None else (),
            signaling_url=_joining_url(config),
            is_metered=config.mesh.metered,
        )
        yield Instance(roles.IDENTITY, settings, digest(settings))


def gateways(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    names = tuple(map(gateway_role, config.majula_servers))
    for role, entry in zip(names, config.majula_servers, strict=True):
        other_queues = [other.limits.slow_consumer for other in config.majula_servers if other is not entry]
        settings = GatewaySettings(
            port=entry.port,
            bind=entry.bind,
            transports=start.transports,
            proxy_ca_file=config.proxy.ca_file,
            http_socket=f"http-{entry.port}",
            native_socket=f"native-unix-{entry.port}" if entry.native.unix_path is not None else "",
            native_tcp_socket=f"native-tcp-{entry.port}" if entry.native.tcp_address is not None else "",
            hosts=entry.hosts,
            origins=entry.origins,
            gateways=names,
            limits=_limits(entry, len(names)),
            version=start.version,
            auth=entry.auth,
            token_issuers=issuers_of(config) if entry.auth == "token" else (),
            cert_file=entry.tls.cert_file if entry.tls is not None else "",
            key_file=entry.tls.key_file if entry.tls is not None else "",
            is_metrics_port=isinstance(config, ServerNode),
            ip_allow=entry.ip_allow,
            boot_epoch=start.boot_epoch,
            remote_policy=remote_policy(config),
            stores=store_names(config),
            is_metered=config.mesh.metered,
            local_stores=tuple(store.name for store in with_dead_letters(config.stores) if store.local),
            captures={store.name: store.capture for store in config.stores if store.capture},
            other_connections=other_connections(config, entry),
            catch_up_s=config.mesh.catch_up_s,
            has_links=has_links(config),
            other_queue_bytes=tuple(queue.limit_bytes for queue in other_queues),
            other_queue_messages=tuple(queue.limit_messages for queue in other_queues),
            visitor_socket=visitor_socket(entry),
            takes_visitors=not proxied_gateway(config, entry).refusal,
            is_insecure=entry.insecure,
        )
        hosts_links = role == names[0] and config.mesh.links_in == "gateway"
        yield Instance(role, settings, sockets=settings.sockets, isolation=GATEWAY_HOST if hosts_links else "")


def tunnel(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    if has_tunnels(config):
        settings = _tunnel(config, start.boot_epoch)
        yield Instance(roles.TUNNEL, settings, sockets=[rule.socket for rule in settings.rules if not rule.at])


def proxy_manager(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    if has_tunnels(config) and HAS_NGINX:
        tunnels = _tunnel(config, start.boot_epoch)
        dialling = TunnelSettings(node_id=tunnels.node_id, boot_epoch=0, expose=tunnels.expose, own_ports=tunnels.own_ports)
        own_gateways = tuple(proxied_gateway(config, entry) for entry in config.majula_servers)
        settings = msgspec.structs.replace(_proxy(config), tunnel=dialling, gateways=own_gateways)
        fixed = ProxySettings(data_dir="", http=settings.http, https=settings.https)  # nginx inherits sockets at its start only
        yield Instance(roles.PROXY_MANAGER, settings, digest(fixed), settings.sockets)


def raft_groups(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    for group in config.raft:
        settings = RaftGroupSettings(
            node_id=config.node_id,
            boot_epoch=start.boot_epoch,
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
        fixed = msgspec.structs.replace(settings, peers=(), is_learner=False, limit_bytes=0, remote_policy=(), has_links=False)
        yield Instance(roles.RAFT_GROUPS + group.group, settings, digest(fixed))


def stores(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    names = store_names(config)
    for store in with_dead_letters(config.stores):
        needs_nats = store.engine == "nats" or store.forward
        settings = StoreRoleSettings(
            store=store,
            data_dir=config.data_dir,
            socket=own_socket(config),
            message_bytes=min(entry.limits.message_bytes for entry in config.majula_servers),
            has_links=has_links(config),
            own_stores=own_targets(store, names),
            nats=connection_settings(config.nats) if config.nats and needs_nats else None,
        )
        yield Instance(roles.STORES + store.name, settings, digest(settings.fixed_part()))


def store_catalog(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    if config.stores:
        yield Instance(roles.STORE_CATALOG, CatalogSettings(with_dead_letters(config.stores)))


def nats(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    if config.nats is not None:
        settings = bridge_settings(config.nats, own_socket(config))
        yield Instance(roles.NATS, settings, digest(settings))


def signaling(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    if server := server_of(config):
        settings = server_settings(server, _identity(config), public=config.public)
        yield Instance(roles.SIGNALING, settings, digest(settings), settings.sockets)


def transfer(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    if has_links(config):
        settings = TransferSettings(
            node_id=config.node_id,
            boot_epoch=start.boot_epoch,
            data_dir=config.data_dir,
            shares=msgspec.convert(config.files, tuple[Share, ...], from_attributes=True),
            give_up_s=config.transfer.give_up_s,
            own_paths=tuple(sorted(set(start.own_paths))),
            remote_policy=remote_policy(config),
        )
        yield Instance(roles.TRANSFER, settings)


def links(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    for channel in config.channels:
        yield _link_instance(_link(channel, config, _identity(config), start.boot_epoch))


def signaling_link(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    if config.signaling_server.enabled or takes_relayed_links(config):
        yield _link_instance(_signaling_link(config, _identity(config), start.boot_epoch))


def auto_link(config: NodeConfig, start: NodeStart) -> Iterator[Instance]:
    mesh = config.mesh
    dials_peers = mesh.auto_connect in ("listed", "all") or (mesh.auto_connect == "traffic" and bool(mesh.peers))
    if (has_links(config) and dials_peers) or _uses_servers(config):
        yield _link_instance(_auto(config, _identity(config), start.boot_epoch))


# --- their parts


def _other_peers(config: NodeConfig) -> list[MeshPeer]:
    """A file of replicas lists this node too. That entry stays in `config`, so that all replicas choose the same `mesh.auth`."""
    return [peer for peer in config.mesh.peers if peer.id != config.node_id]


def _link_instance(link: LinkSettings) -> Instance:
    given = "file" if link.cert_file else ""  # a running link can change its certificate, but not whether it has one
    fixed = msgspec.structs.replace(link, cert_file=given, key_file=given, **_LIVE)
    return Instance(roles.LINKS + link.name, link, digest(fixed), link.sockets)


def _has_identity(config: NodeConfig) -> bool:
    # An authority invites before it has a channel.
    return has_links(config) or (config.mesh.auth == "authority" and has_certificate(config.data_dir))


def has_tunnels(config: NodeConfig) -> bool:
    """Whether the node needs a tunnel actor, and with it, on Linux, a proxy manager."""
    return has_links(config) or bool(config.tunnel.rules or config.tunnel.expose or config.proxy.http or config.proxy.https)


def other_connections(config: NodeConfig, entry: Gateway) -> tuple[int, ...]:
    """`limits.connections` of the other gateways in the process of this one."""
    if config.processes == "separate":
        return ()
    return tuple(other.limits.connections for other in config.majula_servers if other is not entry)


def own_socket(config: NodeConfig) -> str:
    """The Unix socket at which roles connect as clients of their node; empty: no gateway has one."""
    return next((path for entry in config.majula_servers if (path := entry.native.unix_path)), "")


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


def gateway_role(entry: Gateway) -> Role:
    """The role of the gateway that an entry of `majula_servers` describes."""
    return f"{roles.GATEWAYS}{entry.port}"


def visitor_socket(entry: Gateway) -> str:
    """The name of a gateway's socket for nginx, which is also its file in the run directory. It is empty if there is none."""
    if HAS_NGINX and entry.auth == "token":
        return f"visitors-{entry.port}.sock"
    return ""


def proxied_gateway(config: NodeConfig, entry: Gateway) -> OwnGateway:
    """A gateway as the proxies of its node see it."""
    exposure = TunnelSettings(node_id=config.node_id, boot_epoch=0, expose=_exposed(config))
    path = f"{config.run_dir}/{visitor_socket(entry)}"
    gateway = own_gateway(entry.bind, entry.port, path, exposure, needs_token=entry.auth == "token")
    return msgspec.structs.replace(gateway, needs_https=not entry.insecure)


def _limits(entry: Gateway, gateways: int) -> GatewayLimits:
    given = entry.limits
    slow = entry.limits.slow_consumer
    return GatewayLimits(
        message_bytes=given.message_bytes,
        subscriptions=given.subscriptions_per_client,
        registrations=given.registrations_per_client,
        pending_calls=given.pending_calls_per_client,
        provider_failures=given.provider_failures,
        connections=given.connections,
        header_s=given.header_s,
        header_bytes=given.header_bytes,
        body_s=given.body_stall_s,
        nesting=given.nesting_depth,
        queue_bytes=slow.limit_bytes,
        queue_messages=slow.limit_messages,
        queue_age_s=slow.age_s,
        slow_policy=slow.policy,
        silent_s=slow.stalled_s,
        messages_per_s=given.messages_per_s,
        bytes_per_s=given.bytes_per_s,
        controls_per_s=given.controls_per_s,
        # Each gateway counts alone: a common count would cost a message between actors for each message of a client.
        gateway_messages_per_s=given.node_messages_per_s / gateways,
        gateway_bytes_per_s=given.node_bytes_per_s / gateways,
        loop_lag_ms=given.loop_lag_ms,
        memory_bytes=given.memory_bytes,
    )


def _identity(config: NodeConfig) -> IdentitySettings:
    return IdentitySettings(
        node_id=config.node_id,
        data_dir=config.data_dir,
        mode=config.mesh.auth,
        token=config.token,
        pins={peer.id: bytes.fromhex(peer.key) for peer in config.mesh.peers if peer.key},
    )


def busy_s(config: NodeConfig) -> float:
    """How much longer than with the default limit one message may occupy a gateway. 64 MiB by HTTP take 1.2 s of CPU; this
    allows six times as much, for a busy machine."""
    message_bytes = max(entry.limits.message_bytes for entry in config.majula_servers)
    return max(0, message_bytes - (1 << 20)) / (8 << 20)


def _dead_after_s(configured_s: float, config: NodeConfig) -> float:
    """A link sends no heartbeat while its process works on a message. Without a gateway, that only copies and encrypts."""
    has_gateway = config.processes != "separate" or config.mesh.links_in == "gateway"
    return (configured_s or DEAD_AFTER_S) + busy_s(config) / (1 if has_gateway else 4)


def _link(channel: Channel, config: NodeConfig, identity: IdentitySettings, boot_epoch: int) -> LinkSettings:
    options = channel.options
    tls = channel.tcp.tls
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
        own_hosts=_own_hosts(channel, config),
        weight=channel.weight,
        connections=channel.connections,
        heartbeat_s=channel.heartbeat_s,
        dead_after_s=_dead_after_s(channel.dead_after_s, config),
        is_strict=bool(channel.dead_after_s or options.inactive_seconds),
        is_metered=config.mesh.metered,
        inactive_seconds=options.inactive_seconds,
        frame_size=options.frame_size,
        send_queue_size=options.send_queue_size,
        max_connections_per_sec=options.max_connections_per_sec,
        ip_whitelist=options.ip_whitelist,
        tls="off" if tls == "off" else "on",
        cert_file=tls.cert_file if isinstance(tls, Tls) else "",
        key_file=tls.key_file if isinstance(tls, Tls) else "",
        advertise=config.mesh.advertise,
        reports_traffic=_reports_traffic(config),
    )


def _own_hosts(channel: Channel, config: NodeConfig) -> tuple[str, ...]:
    if channel.type != "client":
        return ()
    _, dialed_port = split_address(channel.remote_addr)
    listening = (at for other in config.channels if other.protocol == channel.protocol for at in _sockets(other, config).values())
    return tuple(host for host, port in listening if port == dialed_port)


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
        is_strict=bool(mesh.dead_after_s),
        is_metered=mesh.metered,
        tls="off" if is_clear else "on",
        reports_traffic=_reports_traffic(config),
        advertise=mesh.advertise,
    )


def _public_channel(config: NodeConfig, kind: str) -> Channel | None:
    return next((one for one in config.channels if (one.name, one.type) == (PUBLIC_CHANNEL, kind)), None)


def _uses_servers(config: NodeConfig) -> bool:
    """Whether the node is one of `majula up --public` or `majula join`. Others dial only what their files name."""
    return config.mesh.auth == "authority" and any(channel.name == PUBLIC_CHANNEL for channel in config.channels)


def _joining_url(config: NodeConfig) -> str:
    """The URL of the signaling server that may be the authority's joining port; empty: none is known."""
    if config.signaling_server.enabled:
        return config.signaling_server.url
    channel = authority_channel(config)
    return "" if channel is None else str(signaling_keys(joining_address(channel.remote_addr))["url"])


def takes_relayed_links(config: NodeConfig) -> bool:
    """Whether it is a public node whose members may come by its relay. That would pass a whitelist of the channel by."""
    channel = _public_channel(config, "server")
    is_name_free = all(one.name != SIGNALING for one in config.channels)
    return config.public is not None and channel is not None and not channel.options.ip_whitelist and is_name_free


def _allows_port_search(config: NodeConfig) -> bool:
    return config.signaling_server.enabled and config.signaling_server.port_search and not config.mesh.metered


def _reports_traffic(config: NodeConfig) -> bool:
    return config.mesh.auto_connect == "traffic" or _allows_port_search(config)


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
        is_metered=config.mesh.metered,
    )
    if not given.enabled:
        client = SignalingClientSettings(url="the relay of this node", udp_port=0, is_loopback=True, is_own=True)
    # 50 a second: when the server is back, all relayed peers dial at once.
    own = {"name": SIGNALING, "type": "signaling", "protocol": "kcp", "tls": "on", "max_connections_per_sec": 50}
    auto = _auto(config, identity, boot_epoch)
    return msgspec.structs.replace(auto, signaling=client, allows_port_search=_allows_port_search(config), **own)


def _tunnel(config: NodeConfig, boot_epoch: int) -> TunnelSettings:
    tunnel = config.tunnel
    return TunnelSettings(
        node_id=config.node_id,
        boot_epoch=boot_epoch,
        rules=_rules(config),
        expose=_exposed(config),
        own_ports=_own_ports(config),
        remote_policy=remote_policy(config),
        no_path_s=tunnel.no_path_s,
        window_bytes=tunnel.window_bytes,
        total_bytes=tunnel.total_bytes,
        connections=tunnel.connections,
        connect_s=tunnel.connect_s,
        memory_bytes=config.limits.memory_bytes,
        access_log=_access_log(config),
    )


def _exposed(config: NodeConfig) -> tuple[Exposed, ...]:
    return tuple(
        Exposed(address=entry.address, ports=tuple(map(split_ports, entry.ports)), nodes=entry.nodes)
        for entry in config.tunnel.expose
    )


def _access_log(config: NodeConfig) -> AccessLogSettings | None:
    log = config.access_log
    return None if log is None else AccessLogSettings(log.dir, log.limit_bytes)


def _proxy(config: NodeConfig) -> ProxySettings:
    proxy = config.proxy
    certificates = () if proxy.https_in_front else proxy.certificates
    return ProxySettings(
        data_dir=config.data_dir,
        http=usable_address(proxy.addresses.get("http", "")),
        https=usable_address(proxy.addresses.get("https", "")),
        certificates=tuple((one.cert_file, one.key_file) for one in certificates),
        challenge_dir=proxy.challenge_dir,
        ca_file=proxy.ca_file,
        acme=AcmeSettings(proxy.acme.email, proxy.acme.directory, proxy.acme.ca_file) if proxy.acme and proxy.enabled else None,
        has_open_gateway=any(entry.auth == "none" for entry in config.majula_servers),
        public_http_port=proxy.public_http_port,
        public_https_port=proxy.public_https_port,
        trusted_networks=proxy.trusted_networks,
        public_hosts=_public_hosts(config),
        upload_buffer_bytes=proxy.upload_buffer_bytes,
        visitor_uploads=proxy.visitor_uploads,
        https_in_front=proxy.https_in_front,
        access_log=_access_log(config),
    )


def _public_hosts(config: NodeConfig) -> tuple[str, ...]:
    """The present and former hosts of a public node, in the spelling by which nginx compares them."""
    addresses = () if config.public is None else (config.public.address, *config.public.former)
    return tuple(dict.fromkeys(split_address(address)[0].lower().removesuffix(".") for address in addresses))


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
