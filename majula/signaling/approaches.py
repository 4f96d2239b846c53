"""The approaches by which a machine may reach its server: at the server's own port or at 443, directly or through a proxy.

On 443 a web server ends TLS, and passes what lies below `PREFIX` to the signaling server. That TLS is only an *envelope*, for
firewalls that want to see it, and its certificate is not checked. What travels in it is made for the plain port: joins and
renewals have no secret and get signed answers, both ends of a registration prove their keys, and a link has its own TLS.
"""

from __future__ import annotations

from typing import Final
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from majula.signaling.forward_proxy import ForwardProxy, ProxyVariables, is_this_machine
from majula.wire.addresses import bracketed

PREFIX: Final = "/majula/signaling"
WEB_PORT: Final = 443

WEB_SOCKET: Final = "signaling.sock"
"""The signaling socket in the run directory of a public node.

Its nginx connects there, and names the visitor in `VISITOR_HEADER`.
"""
VISITOR_HEADER: Final = "X-Real-IP"
OWN_PATH: Final = "/own"
"""The URL path at `WEB_SOCKET` for the public node's own `link:signaling`."""


class Approach(Struct, frozen=True):
    """One way to reach the signaling server."""

    url: str
    """The one that the node requests."""
    host: str
    """The server's host; `port` is its port."""
    port: int
    is_envelope: bool = False
    proxy: ForwardProxy | None = None
    """The proxy to dial through; None: the server is dialed directly."""

    def __str__(self) -> str:
        return self.url if self.proxy is None else f"{self.url} through the proxy {self.proxy.address}"


def approaches(url: str, variables: ProxyVariables, *, tries_443: bool) -> list[Approach]:
    """The ways to reach the server, in the order in which they are tried.

    The direct ones follow those through the proxy: a laptop leaves the office.

    Args:
        url: `ws`, `wss`, `http` or `https`. One with TLS is the operator's own choice, and never gets an envelope.
        tries_443: the server may be a public node. That holds with 443 as its own port too: it may have given that to nginx.
    Raises:
        ValueError: the proxy is needed, and cannot be read.
    """
    parts = urlsplit(url)
    host = parts.hostname or ""
    has_tls = parts.scheme in ("wss", "https")
    direct = [Approach(url, host, parts.port or (WEB_PORT if has_tls else 80))]
    if tries_443 and not has_tls and not is_this_machine(host):
        name = bracketed(host)
        direct.append(Approach(f"{parts.scheme}s://{name}:{WEB_PORT}{PREFIX}{parts.path}", host, WEB_PORT, is_envelope=True))
    proxied = []
    for one in sorted(direct, key=lambda one: one.port != WEB_PORT):  # most proxies connect to 443 only
        if proxy := variables.proxy_for(host, one.port):
            proxied.append(replace(one, proxy=proxy))  # noqa: PERF401 - a comprehension would be dense
    return proxied + direct
