"""Operations on tunnels as changes of the configuration."""

from __future__ import annotations

import re
from fnmatch import fnmatchcase
from typing import Any

from majula.config.operations import ConfigChangeRequest
from majula.config.plain import given_values
from majula.config.values import split_address
from majula.errors import Conflict, InvalidRequest, NotFound
from majula.tunnel.operations import ExposeRequest, TunnelAddRequest, TunnelRemoveRequest, split_protocol

TunnelChange = TunnelAddRequest | TunnelRemoveRequest | ExposeRequest

LOOPBACK = "127.0.0.1"
"""The host of an address that is only a port."""


def tunnel_change(request: TunnelChange, text: bytes) -> ConfigChangeRequest:
    """The operation as a change of this text.

    Raises:
        Conflict: the name of a new tunnel is taken. NotFound: there is no such tunnel, or the service is not exposed.
        InvalidRequest: `target` has no port, or names no node.
    """
    section = given_values(text).get("tunnel")
    given: dict[str, Any] = section if isinstance(section, dict) else {}
    match request:
        case TunnelAddRequest():
            change = _add(request, _entries(given, "rules"))
        case TunnelRemoveRequest():
            names = [str(rule.get("name")) for rule in _entries(given, "rules")]
            if request.name not in names:
                known = f"; there are {', '.join(names)}" if names else "; there are none"
                raise NotFound(f"there is no tunnel {request.name!r}{known}", name=request.name)
            change = {"rules": {request.name: None}}
        case ExposeRequest():
            change = {"expose": _expose(request, _entries(given, "expose"))}
    return ConfigChangeRequest(change={"tunnel": change}, dry_run=request.dry_run)


def _entries(given: dict[str, Any], key: str) -> list[dict[str, Any]]:
    found = given.get(key)
    return [entry for entry in found if isinstance(entry, dict)] if isinstance(found, list) else []


def _add(request: TunnelAddRequest, there: list[dict[str, Any]]) -> dict[str, Any]:
    target, protocol = split_protocol(request.target, request.protocol)
    node, _, address = target.partition(":")
    service = local_address(address)
    try:
        split_address(service)
    except ValueError:
        expected = "garage:5432, garage:10.0.0.7:5432 or garage:[::1]:5432"
        raise InvalidRequest(f"{request.target!r} names no service behind a node: expected {expected}") from None
    name = request.new_name
    for rule in there:
        if rule.get("name") == name:
            advice = "choose another name (--name), or remove that tunnel"
            raise Conflict(f"there is already a tunnel {name}, at {rule.get('listen')}: {advice}", name=name)
    entry: dict[str, Any] = {
        "name": name,
        "listen": listen_address(request.listen),
        "node": node.strip(),
        "target": service,
    }
    if protocol != "tcp":
        entry["protocol"] = protocol
    if request.proxy_protocol:
        entry["proxy_protocol"] = True
    if request.at:
        entry["at"] = request.at
    return {"rules": {name: entry} if there else [entry]}


def _expose(request: ExposeRequest, there: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """All entries after the change."""
    service = exposed_service(request.target)
    others = [entry for entry in there if _service(entry) != service]
    nodes = [node.strip() for given in request.to for node in given.split(",")]
    if request.remove:
        if len(others) == len(there):
            raise NotFound(f"tunnel.expose has no entry for exactly {request.target}")
        nodes = _remaining_nodes([entry for entry in there if _service(entry) == service], nodes, request.target)
        if not nodes:
            return others
    entry = {"address": service[0], "ports": service[1], "nodes": nodes}
    if nodes == ["*"]:
        del entry["nodes"]

    # A service keeps its place. If it moved, the table of changed keys would show its neighbours as changed too.
    place = next((at for at, known in enumerate(there) if _service(known) == service), len(there))
    return [*others[:place], entry, *others[place:]]


def exposed_service(target: str) -> tuple[str, list[str]]:
    """The address and the ports of the entry for a target. Raises InvalidRequest."""
    if re.search("/(tcp|udp)$", target, re.IGNORECASE):
        raise InvalidRequest(f"an exposed port is reached by TCP and by UDP: leave out {target[-4:]}")
    host, colon, ports = local_address(target).rpartition(":")
    if not colon:
        raise InvalidRequest(f"{target!r} has no port: expected 5432, 10.0.0.7:5432 or 10.0.0.0/8:8000-8100")
    return LOOPBACK if host.lower() in ("", "localhost") else host.strip("[]"), [port.strip() for port in ports.split(",")]


def _remaining_nodes(entries: list[dict[str, Any]], removed: list[str], target: str) -> list[str]:
    """The nodes of these entries that keep a service when it is withdrawn from others."""
    if not removed or "*" in removed:
        return []
    before = [node for entry in entries for node in _texts(entry.get("nodes"), default="*")]
    remaining = [node for node in before if node not in removed]
    for node in removed:
        if node not in before or any(fnmatchcase(node, pattern) for pattern in remaining):
            raise NotFound(f"{target} cannot be withdrawn from {node} alone: it is exposed to {', '.join(before)}")
    return remaining


def _service(entry: dict[str, Any]) -> tuple[object, list[str]]:
    return entry.get("address"), _texts(entry.get("ports"))


def _texts(value: object, *, default: str = "") -> list[str]:
    return [str(one) for one in value] if isinstance(value, list) else [str(value or default)]


def local_address(text: str) -> str:
    """`host:port`; ports without a host are those of 127.0.0.1."""
    text = text.strip()
    return f"{LOOPBACK}:{text}" if re.fullmatch(r"[0-9, -]+", text) else text


def listen_address(text: str) -> str:
    """`host:port` where a tunnel listens. As in other programs, `:8080` and `*:8080` are a port at all addresses."""
    host, colon, port = local_address(text).rpartition(":")
    if colon and host in ("", "*"):
        host = "0.0.0.0"  # noqa: S104 - a temporary tunnel needs `tunnel.listen`, another one the scope `admin`
    return f"{LOOPBACK if host.lower() == 'localhost' else host}{colon}{port}"
