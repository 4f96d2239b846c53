"""Commented templates, generated from the schema. `make docs` writes them to `cluster_configs/templates`; `majula init` writes
`first_node_file`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from textwrap import wrap
from typing import Any

from msgspec import Struct, inspect

from majula.config.schema.files import SharedFolder
from majula.config.schema.issuers import TokenIssuer
from majula.config.schema.keys import unwrapped
from majula.config.schema.nats import Nats
from majula.config.schema.node import AccessLog, Channel, Gateway, MeshPeer, NativePort, NodeConfig, RaftGroup, RemoteRule, Tls
from majula.config.schema.proxy import ProxyAcme, ProxyCertificate, ProxyOptions
from majula.config.schema.signaling import Public
from majula.config.schema.signaling_server import SignalingServerConfig
from majula.config.schema.stores import Store, StoreSchedule
from majula.config.schema.tokens import DeclaredToken
from majula.config.schema.tunnel import Tunnel, TunnelExpose, TunnelListen, TunnelRule
from majula.config.values import GIB, KIB, MIB
from majula.system import lacks_pidfd

_WIDTH = 110
_NODE = "node1"

_KINDS = {
    "duration": "duration",
    "milliseconds": "milliseconds, or duration with a unit",
    "size": "size",
    "name": "name",
    "store": "name",
    "schedule": "name",
    "stored_topic": "topic",
    "optional_name": "name",
    "path": "path",
    "optional_path": "path",
    "secret": "secret",
    "secret_reference": "`file:PATH` or `env:NAME`",
    "address": "`host:port`",
    "tcp_listener": "`host:port` or `off`",
    "unix_listener": "path or `off`",
    "ip": "IP address",
    "network": "address or network",
    "ports": "port or `FIRST-LAST`",
    "host": "host name",
    "origin": "origin",
    "websocket_url": "WebSocket address",
    "role": "role",
    "public_key": "64 hexadecimal digits, or `file:PATH`",
    "node_pattern": "node id with `*`",
    "scope": "scope",
    "token_scope": "scope",
    "token_name": "name",
    "issuer": "name",
    "issuer_scope": "scope",
}
"""The words for each kind of value in the schema."""

_HEAD = """\
## {what}
##
## Lines that begin with ## are explanations. Lines that begin with one # are settings, each with its default or, if it
## has no default, with an example. To change a setting, uncomment it and the keys that enclose it. Unknown keys are errors.
## `majula config check FILE` shows the problems of a file and the addresses that it makes reachable.
"""

_EXAMPLES: Mapping[type, tuple[Mapping[str, Any], ...]] = {
    NodeConfig: (
        {
            "node_id": _NODE,
            "token": "file:mesh.token",
            "data_dir": f"./majula-data/{_NODE}",
            "run_dir": f"/run/majula/{_NODE}",
        },
    ),
    SignalingServerConfig: (
        {"token": "file:mesh.token", "data_dir": "./majula-data/signaling", "run_dir": "/run/majula/signaling"},
    ),
    NativePort: ({"unix": "/run/majula/native.sock"},),
    Gateway: (
        {
            "port": 18080,
            "auth": "token",
            "hosts": ["node.example.org"],
            "origins": ["https://app.example.org"],
            "limits": {"message_bytes": 1 << 20},
        },
    ),
    DeclaredToken: ({"name": "app", "secret": "file:app.token", "scopes": ["publish:sensors.>", "call:math.*"]},),
    TokenIssuer: (
        {
            "name": "shop",
            "algorithm": "HS256",
            "key": "file:shop.secret",
            "scopes": ["subscribe:user.{sub}.>", "call:cart.*"],
            "issuer": "https://login.example.org/",
        },
    ),
    Channel: (
        {
            "type": "server",
            "protocol": "tcp",
            "name": "server-29090",
            "listen_addr": "127.0.0.1:29090",
            "weight": 1.0,
            "connections": 1,
            "heartbeat_s": 0.33,
            "dead_after_s": 0.0,
            "tcp": {},
        },
        {"type": "client", "protocol": "kcp", "remote_addr": "192.0.2.1:30090", "peer_id": "node2", "kcp": {}},
    ),
    Nats: (
        {
            "servers": ["tls://nats.example.org:4222"],
            "site": "plant7",
            "export": ["sensors.plant7.>"],
            "import": ["cmd.plant7.>"],
            "functions": ["door.*"],
            "domain": "hub",
            "user": "plant7",
            "password": "file:nats.password",
        },
    ),
    Public: ({"address": "node.example.org:18443", "bind": "127.0.0.1"},),
    AccessLog: ({"dir": "./visitors"},),
    SharedFolder: ({"path": "/srv/files", "write": True},),
    ProxyOptions: ({"http": "127.0.0.1:8080", "https": "127.0.0.1:8443", "challenge_dir": "./acme", "ca_file": "./ca.crt"},),
    ProxyAcme: ({"email": "you@example.org", "agree_tos": True, "ca_file": "./acme-ca.crt"},),
    ProxyCertificate: ({"cert_file": "./shop.crt", "key_file": "./shop.key"},),
    Store: ({"name": "outbox", "forward": "events"},),
    StoreSchedule: ({"name": "report", "cron": "0 3 * * *", "topic": "reports.send", "shared": False},),
    RaftGroup: ({"group": "group-1", "peers": [_NODE, "node2", "node3"], "dbpath": "./raft-group-1"},),
    MeshPeer: ({"id": "node2", "key": "00112233445566778899aabbccddeeff" * 2, "addresses": ["192.0.2.2:29090"]},),
    RemoteRule: ({"nodes": ["*"]},),
    TunnelRule: ({"name": "database", "listen": "127.0.0.1:5432", "node": "node2", "target": "127.0.0.1:5432"},),
    TunnelExpose: ({"address": "127.0.0.1", "ports": ["5432"], "nodes": ["node2"]},),
    TunnelListen: tuple({"address": entry.address, "ports": entry.ports} for entry in Tunnel().listen),
    Tls: ({"cert_file": "node.crt", "key_file": "node.key"},),
}
"""Examples for keys without a fixed default: one for each entry of a list."""

_WHOLE = frozenset({Channel})
"""Structs whose keys depend on each other: the template shows only the keys of the examples."""


def node_template() -> str:
    """Every setting of a node. Unchanged, it starts a node with one gateway on loopback, for clients with a token."""
    head = _HEAD.format(what="A node of Majula: every setting.")
    return head + _render(NodeConfig, {"majula_servers": [{"port": 18080, "auth": "token"}]})


def first_node_file(*, node_id: str = "", data_dir: str = "", port: int = 18080, token_file: str = "") -> str:
    """The first file of a node: the template with these settings.

    Args:
        node_id: the node's name. If it is empty, the first start generates one.
        data_dir: the node's data directory. If it is empty, the default applies.
        port: the gateway's port. Its clients need a token.
        token_file: the file with the secret of the mesh. If it is empty, no `token` is set.
    """
    active: dict[str, Any] = {"majula_servers": [{"port": port, "auth": "token"}]}
    if node_id:
        active["node_id"] = node_id
    if data_dir:
        active["data_dir"] = data_dir
    if token_file:
        active["token"] = f"file:{token_file}"
    if lacks_pidfd():
        active["processes"] = "single"
    return _HEAD.format(what="A node of Majula.") + _render(NodeConfig, active).replace(_NODE, node_id or _NODE)


def signaling_template() -> str:
    """Every setting of a signaling server. Unchanged, it starts one on loopback."""
    active = {"network": {"http_port": 8080, "udp_port": 8081, "host": "127.0.0.1"}}
    return _HEAD.format(what="A signaling server of Majula: every setting.") + _render(SignalingServerConfig, active)


def _render(kind: type[Struct], active: Mapping[str, Any]) -> str:
    info = inspect.type_info(kind)
    assert isinstance(info, inspect.StructType)
    return "\n".join(_struct(info, active, (_EXAMPLES.get(kind) or ({},))[0], indent=0, is_active=True)) + "\n"


def _struct(
    info: inspect.StructType, active: Mapping[str, Any], example: Mapping[str, Any], *, indent: int, is_active: bool
) -> Iterator[str]:
    """The lines of one mapping."""
    for field in info.fields:
        key = field.encode_name
        if info.cls in _WHOLE and key not in example:
            continue
        kind, extra, meaning = unwrapped(field.type)
        if extra.get("inactive"):
            continue
        if indent == 0:
            yield ""
        yield from _words(_said(kind, extra, meaning), indent)
        is_here = is_active and key in active
        value = active[key] if is_here else example.get(key, _default(field))
        yield from _setting(key, kind, extra, value, indent=indent, is_active=is_here)


def _setting(
    key: str, kind: inspect.Type, extra: Mapping[str, Any], value: Any, *, indent: int, is_active: bool
) -> Iterator[str]:
    mark = "" if is_active else "#"
    space = " " * indent
    struct = _struct_of(kind)
    if struct is None:
        yield f"{mark}{space}{key}: {_written(kind, extra, value)}"
    elif isinstance(kind, inspect.VarTupleType):
        yield f"{mark}{space}{key}:"
        entries = value or [{}] * len(_EXAMPLES[struct.cls])
        for entry, example in zip(entries, _EXAMPLES[struct.cls], strict=True):
            yield from _entry(struct, entry, example, indent=indent + 2, is_active=is_active)
    else:
        yield f"{mark}{space}{key}:"
        example = (_EXAMPLES.get(struct.cls) or ({},))[0]
        if isinstance(value, dict) and value:
            # Show only these keys of the mapping: the others are elsewhere in the file.
            inner = inspect.StructType(struct.cls, tuple(found for found in struct.fields if found.encode_name in value))
            yield from _struct(inner, value, value, indent=indent + 2, is_active=is_active)
        else:
            yield from _struct(struct, {}, example, indent=indent + 2, is_active=False)


def _entry(
    struct: inspect.StructType, active: Mapping[str, Any], example: Mapping[str, Any], *, indent: int, is_active: bool
) -> Iterator[str]:
    """One entry of a list: the first setting begins with `- `."""
    is_begun = False
    for line in _struct(struct, active, example, indent=indent + 2, is_active=is_active):
        if is_begun or line.startswith("##"):
            yield line
        else:
            at = line.index(" " * (indent + 2)) + indent
            yield f"{line[:at]}- {line[at + 2 :]}"
            is_begun = True


def _words(text: str, indent: int) -> Iterator[str]:
    for line in wrap(text, _WIDTH - indent, break_long_words=False, break_on_hyphens=False):
        yield f"##{' ' * indent} {line}"


def _said(kind: inspect.Type, extra: Mapping[str, Any], meaning: str) -> str:
    if _struct_of(kind) is not None:
        return meaning
    words = f"{meaning} Type: {shown_type(kind, dict(extra))}."
    if extra.get("shown"):
        words += f" Default: {extra['shown']}."
    return words


def _default(field: inspect.Field) -> Any:
    if field.default_factory is dict:
        return {}
    return None if field.required else field.default


def _struct_of(kind: inspect.Type) -> inspect.StructType | None:
    """The struct of a value or of its list entries, or None if neither is a struct."""
    if isinstance(kind, inspect.StructType):
        return kind
    if isinstance(kind, inspect.VarTupleType):
        return _struct_of(unwrapped(kind.item_type)[0])
    if isinstance(kind, inspect.UnionType):
        return next((found for member in kind.types if (found := _struct_of(member)) is not None), None)
    return None


def _written(kind: inspect.Type, extra: Mapping[str, Any], value: Any) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int | float):
        if extra.get("kind") == "size" and value:
            return shown_bytes(value)
        return f"{shown_number(value)}s" if extra.get("kind") == "duration" and value else shown_number(value)
    # All YAML parsers agree on JSON.
    return json.dumps(list(value) if isinstance(value, tuple) else value, ensure_ascii=False)


def shown_type(kind: inspect.Type, extra: dict[str, Any]) -> str:
    """The type of a value, in words."""
    if isinstance(kind, inspect.VarTupleType):
        inner, inner_extra, _ = unwrapped(kind.item_type)
        return f"list of {shown_type(inner, inner_extra)}"
    if isinstance(kind, inspect.UnionType):
        return " or ".join(shown_type(member, {}) for member in kind.types if not isinstance(member, inspect.NoneType))
    if isinstance(kind, inspect.StructType):
        return "mapping"
    if isinstance(kind, inspect.DictType):
        return f"mapping from {shown_type(*unwrapped(kind.key_type)[:2])} to {shown_type(*unwrapped(kind.value_type)[:2])}"
    if isinstance(kind, inspect.LiteralType):
        return ", ".join(f"`{value}`" for value in kind.values)
    if isinstance(kind, inspect.AnyType):
        return "any value"
    if isinstance(kind, inspect.BoolType):
        return "`true`, `false`"
    if isinstance(kind, inspect.IntType | inspect.FloatType):
        name = _KINDS.get(extra.get("kind") or "", "whole number" if isinstance(kind, inspect.IntType) else "number")
        shown = shown_bytes if extra.get("kind") == "size" else shown_number
        return f"{name}, {shown(kind.ge)} to {shown(kind.le)}"
    return _KINDS.get(extra.get("kind") or "", "text")


def shown_number(value: float | None) -> str:
    """Format a number without needless decimals: `10` for 10.0."""
    return f"{value}" if isinstance(value, int) else f"{value:.12g}"


def shown_bytes(value: float | None) -> str:
    """Format a size in the largest unit that divides it."""
    for unit, name in ((GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB")):
        if value and value % unit == 0:
            return f"{value // unit} {name}"
    return shown_number(value)
