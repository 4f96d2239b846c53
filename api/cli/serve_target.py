"""The service that `majula serve` is given: where it listens, and which commands publish one that `serve` cannot take."""

from __future__ import annotations

import asyncio
import re
import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from majula.proxy.operations import NAME
from majula.system.terminal import command_line
from majula.wire.addresses import bracketed

_IP = r"[0-9.]+|\[[0-9a-f:.]+\]"
_TARGET = re.compile(
    rf"(?:(?P<scheme>https?)://)?(?P<host>{_IP}|[a-z0-9_][a-z0-9_.-]*)(?::(?P<port>[0-9]{{1,5}}))?(?P<path>[/?#].*)?"
)
_BARE_PORT = re.compile(r"^(https?://)?:?(?=[0-9]+(?:/|$))")
_DEFAULT_PORTS = {"http": 80, "https": 443}
_LOCALHOST = "localhost"
_ALL_ADDRESSES = ("0.0.0.0", "[::]")  # noqa: S104 - servers print them as their URL
_CONNECT_S = 1.0


class Target(NamedTuple):
    """A service as the user has named it. An IPv6 address has brackets."""

    scheme: str
    host: str
    port: int
    has_path: bool

    @property
    def has_name(self) -> bool:
        """Whether its host must be looked up."""
        return self.host != _LOCALHOST and re.fullmatch(_IP, self.host) is None

    @property
    def obstacle(self) -> str:
        """Why `serve` cannot take it; empty: it can."""
        if self.scheme == "https":
            return "serve takes a service with plain HTTP"
        if self.has_name:
            return f"serve takes an IP address, not the name {self.host}"
        return "serve publishes all paths of a service" if self.has_path else ""


def parse_target(text: str) -> Target:
    """Read a port, HOST:PORT or a URL. Raises ValueError."""
    found = _TARGET.fullmatch(_BARE_PORT.sub(rf"\1{_LOCALHOST}:", text.strip().lower()))
    port = int(found["port"] or _DEFAULT_PORTS.get(found["scheme"], 0)) if found else 0
    if found is None or not 0 < port <= 0xFFFF:
        raise ValueError(f"expected the port of an HTTP service, such as 3000, [::1]:3000 or 10.0.0.7:80; got {text!r}")
    host = _LOCALHOST if found["host"] in _ALL_ADDRESSES else found["host"]
    return Target(found["scheme"] or "http", host, port, has_path=found["path"] not in (None, "/"))


async def find_service(target: Target, node_address: str | None) -> str:
    """`host:port` of the service. `localhost` is `::1` if only that accepts a connection, as with Node.js on many machines.

    node_address: where the command connects. It cannot try the loopback of another machine.
    """
    if target.host != _LOCALHOST:
        return f"{target.host}:{target.port}"
    if _is_this_machine(node_address) and await asyncio.to_thread(_has_only_ipv6, target.port):
        return f"[::1]:{target.port}"
    return f"127.0.0.1:{target.port}"


def _is_this_machine(node_address: str | None) -> bool:
    from majula.api.sdk.address import parse_address  # noqa: PLC0415  # the help needs no client

    if not node_address:
        return True
    address = parse_address(node_address)
    return address.kind == "unix" or address.host in (_LOCALHOST, "127.0.0.1", "::1")


def _has_only_ipv6(port: int) -> bool:
    return _accepts("::1", port) and not _accepts("127.0.0.1", port)


def _accepts(host: str, port: int) -> bool:
    with suppress(OSError), socket.create_connection((host, port), _CONNECT_S):
        return True
    return False


def other_commands(target: Target, service: str, *, host: str, node: str, at: str, flags: Sequence[str]) -> Iterator[str]:
    """The lines that tell how a target with an obstacle is published. It blocks while it looks a name up.

    Args:
        service: the result of `find_service`.
        host: the host name of the site.
        node: the connected node. at: the node that visitors reach.
        flags: the options that the new commands must keep, above all `--password`.
    """
    found_ip = _looked_up(target.host) if target.has_name else service.rpartition(":")[0]
    address = f"{found_ip or 'IP'}:{target.port}"
    if target.scheme == "http":
        at_option = ["--at", at] if at != node else []
        yield "This publishes it:"
        yield _command("serve", address, *at_option, "--host", host, *flags)
    if target.scheme == "https" or target.has_name:
        yield "These two publish it by its name:" if target.has_name else "These two publish it:"
        yield _command("expose", address, "--to", at, "--add")
        if at != node:
            yield f"and at {at}:"
        unverified = [] if target.has_name else ["--no-verify"]
        url = f"{target.scheme}://{service},node={node}"
        name = host if re.fullmatch(NAME, host) else "NAME"
        yield _command("proxies", "set", name, "--host", host, "--to", url, *unverified, *flags)
        yield f"That replaces a proxy of this name with all its options. `majula proxies remove {name}` removes it."
    if target.scheme == "https":
        yield "--no-verify accepts any certificate of the service. --tls-name NAME verifies that it has this name."
    if not found_ip:
        yield f"Replace IP: no address of {target.host} was found. If that is a node, run `majula serve {target.port}` there."


def _looked_up(name: str) -> str:
    """An address of the name, IPv4 if it has one; empty: it has none."""
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return ""
    addresses = [str(address[0]) for *_, address in found]
    return bracketed(min(addresses, key=lambda address: ":" in address))


def _command(*words: str) -> str:
    return "  " + command_line(["majula", *words])
