"""The declared effect of a key against the settings that the roles get."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from msgspec import Struct
from msgspec.structs import fields, replace

from majula.config.changes.compare import active_config
from majula.config.derive import settings_of
from majula.config.schema.keys import all_keys
from majula.config.schema.node import NodeConfig
from majula.config.schema.signaling_server import as_written
from tests.unit.config.files import Files

NODE = """
node_id: n
mesh: {auto_connect: all}
channels: [{type: server, listen_addr: '127.0.0.1:1'}]
tunnel: {rules: [{name: r, listen: '127.0.0.1:2', node: m, target: '127.0.0.1:3'}]}
files: [{path: /}]
raft: [{group: g, peers: [n]}]
signaling_server: {enabled: true}
proxy: {http: '127.0.0.1:4'}
"""
# Loading copies `limits` to the gateways, the channel has TCP, the runner reads `drain_s`, and nothing reads `replay_*`.
NOT_DERIVED = ("limits.", "majula_servers.limits.retained_bytes", "majula_servers.limits.replay_", "channels.kcp.", "drain_s")


def variants(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """The value with one number or boolean changed, for each that it has."""
    if isinstance(value, Struct):
        for field in fields(value):
            for key, inner in variants(getattr(value, field.name), f"{path}.{field.encode_name}"):
                yield key, replace(value, **{field.name: inner})
    elif isinstance(value, tuple) and value:
        yield from ((key, (entry,)) for key, entry in variants(value[0], path))
    elif isinstance(value, int | float):
        yield path[1:], not value if isinstance(value, bool) else value + 1


def test_key_reaches_a_role_unless_it_declares_a_restart(files: Files) -> None:
    config, declared = files.load(NODE).config, dict(all_keys(NodeConfig))
    reaches = {
        key: settings_of(active_config(config, changed)) != settings_of(config)
        for key, changed in variants(config)
        if not key.startswith(NOT_DERIVED)
    }
    assert reaches and reaches == {key: declared[key] != "restart" for key in reaches}


def test_signaling_server_applies_only_its_log_level_and_peers(files: Files) -> None:
    text = "network: {host: 127.0.0.1}\nlogging: {level: debug}\nmesh: {peers: [{id: a}]}\n"
    newest = files.load(text + "node_management: {max_nodes: 3}\nmonitoring: {metrics_port: 1}\n").config
    active = active_config(files.load("network: {host: 127.0.0.1}").config, newest)
    assert as_written(active) == as_written(files.load(text).config)
    assert settings_of(active) == settings_of(files.load(text).config)
