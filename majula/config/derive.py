"""Derive the typed settings of each role from the configuration, for its start and for changes while it runs. One function does
both, so that they cannot differ.
"""

from __future__ import annotations

import msgspec

from majula import roles
from majula.config.channels import has_links
from majula.config.children import children_of, has_tunnels, mesh_settings, remote_policy, takes_relayed_links
from majula.config.issuers import issuers_of
from majula.config.schema.node import Gateway, NodeConfig
from majula.config.schema.signaling_server import ServerNode, server_of
from majula.config.stores import store_names
from majula.election.core import ElectionSettings
from majula.gateway.settings import GatewayLimits, GatewaySettings
from majula.messages.base import Role
from majula.system import HAS_NGINX
from majula.telemetry.settings import TelemetrySettings
from majula.topics.retained import RetainedSettings


def settings_of(
    config: NodeConfig,
    *,
    transports: tuple[str, ...] = (),
    version: str = "",
    boot_epoch: int = 0,
    own_paths: tuple[str, ...] = (),
) -> dict[Role, msgspec.Struct]:
    """The settings of every role that has any. Those of a supervisor are its children that depend on the configuration.

    Args:
        transports: of gateways, `module:Class`. Needed for a start only: a running gateway keeps its own.
        version: of Majula, likewise.
        boot_epoch: the number of this start of the node.
        own_paths: files and folders that no share may serve.
    """
    found: dict[Role, msgspec.Struct] = {
        roles.TELEMETRY: TelemetrySettings(
            version=version, data_dir=config.data_dir, level=config.log.level, levels=config.log.levels
        ),
        roles.TOPIC_MANAGER: RetainedSettings(
            limit_bytes=config.limits.retained_bytes,
            remote_policy=tuple((rule.nodes, rule.allow, rule.deny) for rule in config.mesh.remote_policy),
        ),
        roles.ELECTION_GROUP: ElectionSettings(has_channels=has_links(config), remote_policy=remote_policy(config)),
    }
    for entry in config.majula_servers:
        found[gateway_role(entry)] = _gateway(entry, config, transports, version, boot_epoch)
    found |= mesh_settings(config, boot_epoch=boot_epoch, version=version, own_paths=own_paths)
    return {**found, **children_of(found, config)}


def gateway_role(entry: Gateway) -> Role:
    """The role of the gateway that an entry of `majula_servers` describes."""
    return f"{roles.GATEWAYS}{entry.port}"


def _gateway(entry: Gateway, config: NodeConfig, transports: tuple[str, ...], version: str, boot_epoch: int) -> GatewaySettings:
    gateways = tuple(gateway_role(other) for other in config.majula_servers)
    return GatewaySettings(
        port=entry.port,
        bind=entry.bind,
        transports=transports,
        proxy_ca_file=config.proxy.ca_file,
        http_socket=f"http-{entry.port}",
        native_socket=f"native-unix-{entry.port}" if entry.native.unix_path is not None else "",
        native_tcp_socket=f"native-tcp-{entry.port}" if entry.native.tcp_address is not None else "",
        hosts=entry.hosts,
        origins=entry.origins,
        gateways=gateways,
        limits=_limits(entry, len(gateways)),
        version=version,
        auth=entry.auth,
        token_issuers=issuers_of(config) if entry.auth == "token" else (),
        cert_file=entry.tls.cert_file if entry.tls is not None else "",
        key_file=entry.tls.key_file if entry.tls is not None else "",
        is_metrics_port=isinstance(config, ServerNode),
        ip_allow=entry.ip_allow,
        boot_epoch=boot_epoch,
        remote_policy=remote_policy(config),
        unused_roles=_unused_roles(config),
        stores=store_names(config),
    )


def _unused_roles(config: NodeConfig) -> tuple[Role, ...]:
    used = {
        roles.TUNNEL: has_tunnels(config),
        roles.PROXY_MANAGER: has_tunnels(config) and HAS_NGINX,
        roles.STORE_CATALOG: bool(config.stores),
        roles.TRANSFER: has_links(config),
        roles.IDENTITY: has_links(config) or config.mesh.auth == "authority",
        roles.NATS: config.nats is not None,
        roles.SIGNALING_LINK: config.signaling_server.enabled or takes_relayed_links(config),
        roles.SIGNALING: server_of(config) is not None,
    }
    return tuple(role for role, is_used in used.items() if not is_used)


def _limits(entry: Gateway, gateways: int) -> GatewayLimits:
    given, slow = entry.limits, entry.limits.slow_consumer
    return GatewayLimits(
        message_bytes=given.message_bytes,
        subscriptions=given.subscriptions_per_client,
        registrations=given.registrations_per_client,
        pending_calls=given.pending_calls_per_client,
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
