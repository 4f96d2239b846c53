"""Proxies with `rewrite_host`: the service gets its own address where a request names the site.

`Host` alone would not do. Django and Jupyter compare it with `Origin` or `Referer`, and would refuse every form and WebSocket.
Those two are rewritten only if they name the site itself, so the service still recognizes a request from another site's page.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Final

from majula.proxy.directives import Directive, block, line
from majula.proxy.entries import service_of
from majula.proxy.operations import Proxy
from majula.proxy.prefixes import prefix_of

_SITE: Final = "$visitor_scheme://$host$given_port"
_OWN_PAGE: Final = r"~^(\S+) \1(?<page_path>(?:/.*)?)$"  # matches `SITE URL` if the URL belongs to the site


def local_host(proxy: Proxy) -> str:
    """The header `Host` of a request that goes straight to its first target."""
    service = service_of(proxy.targets[0].url)
    has_default_port = (service.scheme, service.port) in (("http", 80), ("https", 443))
    return service.host if has_default_port else service.address


def rewrite_variables(proxies: Collection[Proxy]) -> Iterator[Directive]:
    """The variables that `rewritten_headers` uses."""
    if not any(proxy.rewrite_host for proxy in proxies):
        return
    for header in ("origin", "referer"):
        values = [line("default", f"$http_{header}"), line(_OWN_PAGE, "$service_url$page_path")]
        yield block("map", f"{_SITE} $http_{header}", f"$rewritten_{header}", of=values)


def rewritten_headers(proxy: Proxy) -> dict[str, str]:
    """Names with their values in nginx's file."""
    return {"Host": local_host(proxy), "Origin": "$rewritten_origin", "Referer": "$rewritten_referer"}


def rewrite_rules(proxy: Proxy) -> Iterator[Directive]:
    """The directives for its locations. A redirect to the service's own address leads to the site."""
    if not proxy.rewrite_host:
        return
    scheme = service_of(proxy.targets[0].url).scheme
    host = local_host(proxy)
    prefix = prefix_of(proxy)
    yield line("set", "$service_url", f"{scheme}://{host}")
    own_url = f"~^(?i:(?:https?:)?//{re.escape(host)})(?:{re.escape(prefix)})?(?<service_path>(?:[/?#].*)?)$"
    yield line("proxy_redirect", own_url, f"{_SITE}{prefix}$service_path")
