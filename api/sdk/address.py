"""Addresses of nodes, and the search for the only node of this user."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Literal
from urllib.parse import urlsplit

from msgspec import Struct

from majula.api.local_sockets import find_sockets, holder_of, preferred, run_dir_of_up, run_roots
from majula.api.unseen_nodes import check_unseen
from majula.errors import Conflict, InvalidRequest, NoSuchNode
from majula.system.files import quoted, user_id
from majula.system.sockets import is_listening

ENVIRONMENT = "MAJULA_ADDRESS"


class Address(Struct, frozen=True):
    """The address of a gateway."""

    kind: Literal["unix", "tcp", "websocket", "http"]
    """The transport: `unix` (path), `tcp` (host, port), `websocket` (url) or `http` (url)."""
    text: str
    """The address as it was given, for messages."""
    path: str = ""
    host: str = ""
    port: int = 0
    url: str = ""
    is_encrypted: bool = False
    """Whether the connection uses TLS."""
    ip: str = ""
    """The DNS record of `host` to connect to; empty: any."""


def resolve_addresses(address: str | Sequence[str] | None) -> tuple[Address, ...]:
    """Return the addresses that the argument `address` of `connect` stands for. There is at least one."""
    if address is None:
        return (find_default_address(),)
    if isinstance(address, str):
        return (parse_address(address),)
    addresses = tuple(parse_address(text) for text in address)
    if not addresses:
        raise InvalidRequest("no address was given")
    return addresses


def parse_address(text: str) -> Address:
    """Parse `unix:/path`, `majula://host:port`, `ws://host:port[/path]` or `http://host:port`; TLS: `majulas:`, `wss:`, `https:`.

    Raises:
        InvalidRequest: it has none of these forms, or contains a user, password or query.
    """
    if text.startswith("unix:"):
        path = text.removeprefix("unix:").removeprefix("//")
        if path:
            return Address("unix", text, path=path)
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        parts = urlsplit("")
        port = None
    host = parts.hostname or ""
    if "@" in parts.netloc or parts.query:
        # Addresses appear in messages and process lists. The message does not repeat this one, which may contain a secret.
        raise InvalidRequest("an address may not contain a user, password or query; pass the token as `token`")
    is_encrypted = parts.scheme in ("majulas", "wss", "https")
    if parts.scheme in ("majula", "majulas") and host and port:
        return Address("tcp", text, host=host, port=port, is_encrypted=is_encrypted)
    # A node shows the address of its HTTP gateway with `/majula`, where its pages are.
    url = text.rstrip("/")
    if parts.scheme in ("ws", "wss") and host:
        return Address(
            "websocket", text, host=host, url=f"{url}/ws" if url.endswith("/majula") else text, is_encrypted=is_encrypted
        )
    if parts.scheme in ("http", "https") and host:
        return Address("http", text, host=host, url=url.removesuffix("/majula"), is_encrypted=is_encrypted)
    raise InvalidRequest(
        f"{text!r} is not an address: use unix:/path, majula://host:port, ws://host:port or http://host:port, "
        "with TLS majulas://, wss:// or https://"
    )


def find_address(environment: Mapping[str, str], *, uid: int, temporary: Path = Path("/tmp")) -> Address:  # noqa: S108  # the node's documented default; `find_sockets` checks the owner
    """MAJULA_ADDRESS, or the first gateway's native socket of this user's only or `preferred` node.

    Args:
        environment: variables of the process.
        uid: the user. Directories of other users are ignored.
        temporary: directory for nodes without `XDG_RUNTIME_DIR`.
    Raises:
        NoSuchNode: no node runs, or this process cannot see it.
        Conflict: several nodes run; the message lists them.
    """
    if environment.get(ENVIRONMENT):
        return parse_address(environment[ENVIRONMENT])
    roots = run_roots(environment, uid, temporary=temporary)
    nodes: dict[Path, list[Path]] = {}
    for path in find_sockets(roots, uid, "native-*.sock"):
        nodes.setdefault(path.parent, []).append(path)
    if (own := run_dir_of_up(roots)) is not None:
        nodes = {own: nodes[own]} if own in nodes else {}
    if len(nodes) > 1:  # for the only node a client waits, as it may be restarting
        nodes = {directory: nodes[directory] for directory in _living(nodes)}
    if len(nodes) == 1:
        first = min(next(iter(nodes.values())), key=_age)
        return Address("unix", f"unix:{first}", path=str(first))
    searched = " and ".join(str(root) for root in roots)
    if not nodes:
        check_unseen(roots, environment, uid)
        raise NoSuchNode(f"no node of this user runs here (searched {searched}); start one, or give an address or {ENVIRONMENT}")
    found = ", ".join(quoted(f"unix:{min(sockets, key=_age)}") for sockets in nodes.values())
    message = f"{len(nodes)} nodes of this user run here; choose one by its address or {ENVIRONMENT}: {found}"
    raise Conflict(message, found=found, several_nodes=True)


def _living(nodes: Mapping[Path, list[Path]]) -> list[Path]:
    """The `preferred` ones of the run directories whose nodes live. A killed node leaves its sockets behind.

    A node that restarts its process does not listen, but keeps its lock.
    """
    listening = [directory for directory, sockets in nodes.items() if any(map(is_listening, sockets))]
    return preferred(listening or list(filter(holder_of, nodes)))


def _age(path: Path) -> tuple[int, int]:
    """Sort key for sockets: the first gateway in the configuration has the oldest. File times have steps of 4 ms, so the inode
    decides between equal ones. Where inodes have no order, another gateway of the node is chosen, which serves as well."""
    found = path.stat()
    return (found.st_mtime_ns, found.st_ino)


def find_default_address() -> Address:
    """`find_address` for this process.

    Raises:
        NoSuchNode, Conflict: as there.
    """
    return find_address(os.environ, uid=user_id())
