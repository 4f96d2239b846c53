"""How a proxy leads to a gateway of its own node.

nginx reaches the gateway by a Unix socket in the run directory, which neither a tunnel nor another user can enter. So the gateway
believes what that socket says about a visitor, and nothing that its TCP port says.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address
from typing import Final

from msgspec import Struct

from majula.errors import PermissionDenied
from majula.proxy.entries import service_of
from majula.proxy.operations import Proxy, ProxyTarget
from majula.tunnel.expose import allowed_addresses
from majula.tunnel.settings import TunnelSettings
from majula.wire.addresses import join_address

_LOOPBACK: Final = {4: "127.0.0.1", 6: "::1"}
_HEALTH_PATHS: Final = ("/majula/health", "/majula/ready")


class OwnGateway(Struct, frozen=True):
    """A gateway of the proxy's node.

    addresses: The spellings of `host:port` by which a target names it.
    socket: The path of its socket for visitors.
    refusal: Why no proxy may lead to it. It is empty if proxies may.
    needs_https: It refuses visitors of other machines who come by plain HTTP.
    """

    addresses: tuple[str, ...]
    socket: str
    refusal: str
    needs_https: bool = True


def own_gateway(bind: str, port: int, socket: str, tunnel: TunnelSettings, *, needs_token: bool) -> OwnGateway:
    """Describe the gateway that listens on this IP address and port.

    Like every target, it must be exposed to the proxy's node. Otherwise the scope `proxy:NAME` would suffice to publish it.
    """
    bound = ip_address(bind)
    host = str(bound)
    if bound.is_unspecified:
        host = _LOOPBACK[bound.version]
    address = join_address(host, port)
    addresses = [address]
    if host in _LOOPBACK.values():
        addresses.append(f"localhost:{port}")

    refusal = ""
    try:
        allowed_addresses(tunnel, node=tunnel.node_id, target=address, port=port, addresses=[host], own_addresses=())
    except PermissionDenied as error:
        refusal = error.message
    if not needs_token:
        refusal = f"the gateway at {address} needs no token, so every visitor could do everything: give it `auth: token`"
    return OwnGateway(tuple(addresses), socket, refusal)


def find_gateway(gateways: Iterable[OwnGateway], target: ProxyTarget) -> OwnGateway | None:
    """Return the gateway that a target of this node names, or None if it names another service."""
    address = service_of(target.url).address
    return next((gateway for gateway in gateways if address in gateway.addresses), None)


def why_refused(gateway: OwnGateway, proxy: Proxy) -> str:
    """Return why this proxy cannot lead to the gateway, or an empty string if it can."""
    if gateway.refusal:
        return gateway.refusal
    address = gateway.addresses[0]
    if service_of(proxy.targets[0].url).scheme == "https":
        return f"nginx reaches the gateway by a private socket without TLS: write http://{address}"
    if proxy.grpc:
        return f"the gateway at {address} speaks no gRPC"
    if proxy.rewrite_host:
        return f"the gateway at {address} recognizes its own pages by the visitor's Host: leave out rewrite_host"
    if proxy.check and proxy.check not in _HEALTH_PATHS:
        return f"the gateway at {address} answers a check only at {' or '.join(_HEALTH_PATHS)}"
    if proxy.user:
        return f"the gateway at {address} needs the header Authorization for its tokens, so its proxy can have no password"
    return ""
