"""How nginx reaches the targets of a proxy.

It dials a target of its own node itself, if that is an IP address which `tunnel.expose` allows. For every other target it dials a
socket of the tunnel actor.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from ipaddress import ip_address
from typing import Final

from majula.errors import PermissionDenied
from majula.proxy.directives import Directive, Machine, Route, block, line
from majula.proxy.entries import Service, target_socket
from majula.proxy.operations import Proxy
from majula.tunnel.expose import allowed_addresses
from majula.tunnel.settings import TunnelSettings

PERMIT_CACHED_S: Final = 1
"""How long a worker may take a removed permit for present."""

# Services close an idle connection after 2 s (gunicorn) or more. A request that is on its way then is lost, and nginx cannot
# repeat a POST. So nginx closes first, on paths with a round trip of up to a second.
_IDLE: Final = "1s"
# The tunnel actor cannot see where a request ends in TLS or HTTP/2. So a node that stops waits until nginx closes the connection.
_OPAQUE_REUSED: Final = "2s"
_NO_ROUTE: Final = Route("127.0.0.1:1", is_tried=False)  # of a target that is not stored yet, for `nginx -t`


def upstream_name(proxy: Proxy) -> str:
    """The name of a proxy's `upstream`. It includes a socket's name, which is unique although nginx ignores case."""
    return f"{proxy.name}-{target_socket(proxy, proxy.targets[0])}"


def is_opaque(proxy: Proxy) -> bool:
    """Whether nginx speaks TLS or HTTP/2 with its targets."""
    return proxy.grpc or proxy.targets[0].url.startswith("https")


def upstream(proxy: Proxy, machine: Machine, own_node: str) -> Directive:
    kept = [line("keepalive", 64), line("keepalive_timeout", _IDLE)]
    if is_opaque(proxy) and machine.nginx_version >= (1, 19, 10) and any(one.node != own_node for one in proxy.targets):
        kept.append(line("keepalive_time", _OPAQUE_REUSED))
    return block("upstream", upstream_name(proxy), of=[*_servers(proxy, machine), *kept])


def _servers(proxy: Proxy, machine: Machine) -> Iterator[Directive]:
    """The targets of a proxy's `upstream`, and how nginx chooses among them. max_fails=0: the checks decide about health."""
    routes = [machine.routes.get(target_socket(proxy, one), _NO_ROUTE) for one in proxy.targets]
    tried = [route for route in routes if route.is_tried]
    if len(tried) == 1:
        # nginx tries each server of a group once, but a lone server once for each kept connection. With a backup it is not alone.
        yield line("server", tried[0].address, "max_fails=0")
        yield line("server", tried[0].address, "max_fails=0", "backup")
        return
    if tried:
        yield line("zone", "targets", "4m")  # the workers count connections together, under a lock
        if proxy.strategy == "least_connections":
            yield line("least_conn")
        elif proxy.strategy == "client":
            yield line("hash", "$remote_addr", "consistent")
    for target, route in zip(proxy.targets, routes, strict=True):
        yield line("server", route.address, f"weight={target.weight}", "max_fails=0" if route.is_tried else "down")


def permit_check(machine: Machine) -> Iterator[Directive]:
    """The directives by which each server refuses requests once the permit file is gone.

    A former worker of nginx still serves the connections that it has, by its former configuration. Without its permit it begins
    no request, and so dials no address that was withdrawn since.
    """
    if machine.permit:
        yield line("open_file_cache", "max=8")  # a look at the file for each request would cost 4 % of the time
        yield line("open_file_cache_valid", f"{PERMIT_CACHED_S}s")
        yield block("if", "!-f", machine.permit, of=[line("return", 444)])


def direct_address(service: Service, tunnel: TunnelSettings, is_own_address: Callable[[str], bool]) -> tuple[str, int] | None:
    """Where nginx may dial a service of this node itself. None: it is not exposed, or has a name, whose addresses can change."""
    try:
        host = str(ip_address(service.host.strip("[]")))
    except ValueError:
        return None
    is_own = any(one.port == service.port for one in tunnel.own_ports) and is_own_address(host)
    try:
        allowed_addresses(
            tunnel,
            node=tunnel.node_id,
            target=service.address,
            port=service.port,
            addresses=[host],
            own_addresses=[host] if is_own else [],
        )
    except PermissionDenied:
        return None
    return host, service.port
