"""Names and addresses of channels, and operations on channels as changes of the configuration."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from majula.config.operations import (
    ChannelAddRequest,
    ChannelChangeRequest,
    ChannelLine,
    ChannelRemoveRequest,
    ChannelsAnswer,
    ConfigChangeRequest,
)
from majula.config.plain import given_values
from majula.config.schema.node import Channel, NodeConfig
from majula.config.values import split_address
from majula.errors import Conflict, InvalidRequest, NotFound

AUTO = "auto"
"""The name of automatic links (`mesh.auto_connect`), reserved for them."""

ChannelChange = ChannelAddRequest | ChannelChangeRequest | ChannelRemoveRequest

_OTHER = re.compile(r"[^A-Za-z0-9._-]+")
_MAX_NAME_CHARACTERS = 128


def default_name(*, kind: str, protocol: str, address: str) -> str:
    """The name of a channel that has none in the file: `server-29090`, `client-192.0.2.1-29090`, `kcp-server-30090`."""
    host, _, port = address.rpartition(":")
    where = port if kind == "server" else f"{_OTHER.sub('.', host.strip('[]'))}-{port}"
    found = f"{kind}-{where}" if protocol == "tcp" else f"{protocol}-{kind}-{where}"
    return found[:_MAX_NAME_CHARACTERS]


def entry_channel_name(entry: Mapping[str, Any]) -> str:
    """The name of a channel, from plain values."""
    given = entry.get("name")
    if given:
        return str(given)
    kind = str(entry.get("type", ""))
    address = entry.get("listen_addr" if kind == "server" else "remote_addr", "")
    return default_name(kind=kind, protocol=str(entry.get("protocol", "tcp")), address=str(address))


def channel_name(channel: Channel) -> str:
    """The name of a channel."""
    address = channel.listen_addr if channel.type == "server" else channel.remote_addr
    return channel.name or default_name(kind=channel.type, protocol=channel.protocol, address=address)


def listens_at(channel: Channel) -> tuple[str, int] | None:
    """The channel's listening address; None: it does not listen."""
    is_listener = channel.type == "server" and bool(channel.listen_addr)
    return split_address(channel.listen_addr) if is_listener else None


def has_links(config: NodeConfig) -> bool:
    """Whether the node can link to others."""
    return bool(config.channels) or config.signaling_server.enabled or config.public is not None


def change_of(request: ChannelChange, text: bytes) -> ConfigChangeRequest:
    """The change of a configuration with this text.

    Raises:
        Conflict: the name of a new channel is taken. NotFound: there is no such channel.
        InvalidRequest: `options` repeats another field.
    """
    there = [entry_channel_name(entry) for entry in given_values(text).get("channels") or () if isinstance(entry, dict)]
    if isinstance(request, ChannelAddRequest):
        name, entry = _entry(request)
        if name in there:
            raise Conflict(f"there is already a channel {name}", name=name)
        change: dict[str, Any] = {"channels": {name: entry} if there else [entry]}
    else:
        if request.name not in there:
            known = f"; there are {', '.join(there)}" if there else "; there are none"
            raise NotFound(f"there is no channel {request.name!r}{known}", name=request.name)
        change = {"channels": {request.name: request.change if isinstance(request, ChannelChangeRequest) else None}}
    return ConfigChangeRequest(change=change, dry_run=request.dry_run)


def channels_of(config: NodeConfig, revision: int) -> ChannelsAnswer:
    """The channels of a configuration."""
    return ChannelsAnswer(tuple(_line(channel, config) for channel in config.channels), revision)


def _entry(request: ChannelAddRequest) -> tuple[str, dict[str, Any]]:
    entry: dict[str, Any] = {"type": request.type}
    if request.name:
        entry["name"] = request.name
    entry["listen_addr" if request.type == "server" else "remote_addr"] = request.address
    if request.peer_id:
        entry["peer_id"] = request.peer_id
    if request.weight != 1.0:
        entry["weight"] = request.weight
    if request.connections != 1:
        entry["connections"] = request.connections
    options = request.options or {}
    if again := sorted(entry.keys() & options.keys()):
        raise InvalidRequest(f"set {', '.join(again)} outside of 'options'")
    entry |= options
    protocol = str(options.get("protocol", "tcp"))
    return request.name or default_name(kind=request.type, protocol=protocol, address=request.address), entry


def _line(channel: Channel, config: NodeConfig) -> ChannelLine:
    tls = channel.tcp.tls
    return ChannelLine(
        name=channel_name(channel),
        type=channel.type,
        protocol=channel.protocol,
        address=channel.listen_addr if channel.type == "server" else channel.remote_addr,
        peer_id=channel.peer_id,
        weight=channel.weight,
        connections=channel.connections,
        heartbeat_s=channel.heartbeat_s or config.mesh.heartbeat_s,
        dead_after_s=channel.silence_s(config.mesh),
        tls="made" if tls is None else "off" if tls == "off" else "own",
    )
