"""Proxies with `strip`: the service gets the path without their prefix, and its redirects and cookies get the prefix back.

nginx's own way to strip a prefix passes the decoded path on, in which `%2F` is `/` and `//` is gone. So the rest is cut from the
path as it was sent. A location sets `$stripped` to its prefix.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from majula.proxy.directives import Directive, block, line, mapping
from majula.proxy.operations import Proxy

# nginx has matched the prefix in any spelling, such as `//./%61pp`. Therefore segments are counted, and not compared.
_SLASH: Final = "(?:/|%2f)"
_SEGMENT: Final = f"(?:{_SLASH}(?:[.]|%2e)?(?={_SLASH}))*+{_SLASH}(?:(?!%2f)[^/?#])++"

# Matches `PREFIX HOST LOCATION` if the location is a path or a URL of that host, and lacks the prefix.
_LACKS_PREFIX: Final = (
    r"~^(\S+) (\S+) (?<location_origin>(?i:(?:https?:)?//\2(?::80|:443)?)|(?=/(?!/)))"
    r"(?!\1(?:[/?#]|$))(?<location_path>(?:[/?#].*)?)$"
)


def prefix_of(proxy: Proxy) -> str:
    """What is stripped; empty: nothing."""
    return proxy.path if proxy.strip and proxy.path != "/" else ""


def prefix_variables(proxies: Iterable[Proxy]) -> Iterator[Directive]:
    """The variables that the other functions use."""
    for depth in sorted({prefix.count("/") for proxy in proxies if (prefix := prefix_of(proxy))}):
        yield mapping("$request_uri", f"$below_{depth}", f"~*^(?:{_SEGMENT}){{{depth}}}{_SLASH}?(?<rest>.*)", "$rest")
    yield mapping("$request_method:$websocket", "$opens_page", "~^(GET|HEAD):$", "1")
    yield block(
        "map",
        "$stripped $host$given_port $upstream_http_location",
        "$prefixed_location",
        of=[line("default", "$upstream_http_location"), line(_LACKS_PREFIX, "$location_origin$stripped$location_path")],
    )


def path_below(prefix: str) -> str:
    """The path and query for the service."""
    return f"/$below_{prefix.count('/')}"


def restore_prefix(prefix: str) -> Iterator[Directive]:
    """Put the prefix back into redirects and the paths of cookies. A cookie for `/` reaches the service as it is."""
    yield line("proxy_redirect", "$upstream_http_location", "$prefixed_location")
    yield line("proxy_cookie_path", f"~^(?!{re.escape(prefix)}(?:/|$))(?<own_path>/.+)", f"{prefix}$own_path")


def add_closing_slash(prefix: str) -> Directive:
    """Redirect a browser from `/app` to `/app/`.

    From `/app`, the relative links of a page would lead out of the prefix. Other clients may follow no redirect.
    """
    return block("if", "$opens_page", of=[line("return", 308, f"{prefix}/$is_args$args")])
