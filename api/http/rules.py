"""Rules for requests, checked before a handler or an upgrade: hosts, origins, and where a token may be."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address
from urllib.parse import parse_qsl, unquote, unquote_plus

import msgspec

from majula.errors import CrossSite, InvalidRequest, MajulaError, NotFound, Unauthorized, WrongHost
from majula.wire.http_head import Head
from majula.wire.signed_tokens import SIGNED_SHAPE

TOKEN = re.compile(r"mjl_[A-Za-z0-9_-]{43}")
"""Matches a token. In a URL it would be visible in histories, logs and Referer headers."""

RAW_PATH = re.compile(r"/majula/v1/(stores/[^/]+/append|topics/[^/]+/messages)")
"""Matches the paths that take a raw body."""

# A sender may append `?a=b` although the URL has a query, so a question mark ends a value too.
_QUERY_FIELD = re.compile(r"(?:^|&)([^&=]*)=([^&?]*)")
_LOOPBACK_HOSTS = frozenset({"localhost", "127.0.0.1", "::1"})
_HOST = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(?::([0-9]{1,5}))?")
_ORIGIN = re.compile(r"([a-z][a-z0-9+.-]*)://(\[[0-9a-f:.]+\]|[a-z0-9._-]+)(?::([0-9]{1,5}))?")
_DEFAULT_PORTS = {"http": "80", "https": "443"}
# Some proxies name the scheme of the WebSocket's address.
_SCHEMES = {"http": "http", "https": "https", "ws": "http", "wss": "https"}

# Every browser names one of these engines, and a page cannot change User-Agent without sending Origin. `Mozilla/` alone is no
# sign: PowerShell and Qt send it too. AppleCoreMedia loads Safari's audio and video.
_BROWSER = re.compile(r"gecko|webkit|chrome/|firefox/|safari/|trident/|msie |presto/|applecoremedia", re.IGNORECASE)


class Rules(msgspec.Struct, frozen=True):
    """The rules by which a gateway accepts HTTP requests. hosts: accepted values of Host, without port. origins: accepted origins
    of other sites. Both in one spelling, see `_spelling` and `_origin`.

    scheme: `http` or `https`, of this gateway's own origin.
    takes_addresses: any IP address is accepted as Host. A page can rebind its name to this machine, but not an address.
    pages: paths that a link on another site may open.
    probes: the paths that a request without a token may read under any host name.
    only_paths: no other path is served; empty: all are.
    has_issuers: a signed token in a URL is refused. Without issuers it is a text like any other.
    """

    hosts: frozenset[str]
    origins: frozenset[str]
    scheme: str = "http"
    takes_addresses: bool = False
    pages: frozenset[str] = frozenset()
    only_paths: tuple[str, ...] = ()
    has_issuers: bool = False
    probes: frozenset[str] = frozenset()

    def allows_origin(self, origin: str) -> bool:
        """Whether the configuration names this value of the header Origin."""
        return bool(self.origins and origin) and _origin(origin) in self.origins


def make_rules(
    *,
    bind: str,
    hosts: Iterable[str] = (),
    origins: Iterable[str] = (),
    scheme: str = "http",
    pages: frozenset[str] = frozenset(),
    only_paths: tuple[str, ...] = (),
    has_issuers: bool = False,
    probes: frozenset[str] = frozenset(),
) -> Rules:
    """The rules of a gateway bound to `bind`. If that stands for all addresses of the machine, it may have more of them outside,
    behind a load balancer or a container's network."""
    known = _LOOPBACK_HOSTS | {_spelling(bind)} | {_spelling(host) for host in hosts}
    address = _address(bind)
    is_everywhere = address is not None and address.is_unspecified
    allowed = frozenset(_origin(origin.rstrip("/")) for origin in origins)
    return Rules(known, allowed, scheme, is_everywhere, pages, only_paths, has_issuers, probes)


def refusal(head: Head, rules: Rules, *, is_mapped: bool = False, is_visitor: bool = False) -> MajulaError | None:
    """Return the error for this request, or None if it is allowed.

    Args:
        is_mapped: it is for a service, which may take its own tokens in URLs.
        is_visitor: it comes from the node's own nginx, which passes on only the hosts of its proxies.
    """
    names = [name for name, _ in head.headers]
    given = head.get("host")
    found = _HOST.fullmatch(given)
    if found is None and given:
        return InvalidRequest("the Host header is malformed")
    host, port = (found[1].lower(), found[2]) if found else ("", None)
    if host not in rules.hosts:
        host = _spelling(host)
    # Without a Host (HTTP/1.0, or an empty one) no browser has sent this.
    is_served = is_visitor or host in rules.hosts or (rules.takes_addresses and _address(host) is not None)
    if found and not is_served and (is_mapped or not _is_short_probe(head, names, rules)):
        named = found[1][:255]
        return WrongHost(
            f"this gateway does not serve the host {named}; name it under `hosts` in the configuration if it is yours", host=named
        )
    if ("origin" in names or "sec-fetch-site" in names) and not _is_same_site(head, host, port, rules):
        if host and rules.scheme == "http" and _origin(head.get("origin")).startswith(f"https://{host}:"):
            return CrossSite(
                "requests from other web sites are not served; if a proxy ends TLS for this gateway, let it pass on Host with the"
                " port, and send X-Forwarded-Proto"
            )
        return CrossSite("requests from other web sites are not served; name the origin in the configuration if it is yours")
    if names.count("authorization") > 1:
        return InvalidRequest("a request has at most one header Authorization")
    holds_signed = rules.has_issuers and not is_mapped and SIGNED_SHAPE.search(unquote(f"{head.path}?{head.query}"))
    if holds_signed or _holds_token(head.path) or (head.query and _carries_secret(head, is_mapped=is_mapped)):
        return InvalidRequest("a token does not belong in a URL; send it in the header Authorization: Bearer")
    if rules.only_paths and head.path not in rules.only_paths:
        served = ", ".join(rules.only_paths)
        return NotFound(f"this port serves only {served}; give commands the Unix socket that the server prints at its start")
    return None


def _is_short_probe(head: Head, names: list[str], rules: Rules) -> bool:
    """Whether the answer can only say if the node is ready. Even a page that points its name here may know that."""
    return head.path in rules.probes and head.method in ("GET", "HEAD") and "authorization" not in names


def check_site_is_proven(headers: Mapping[str, str], rules: Rules) -> None:
    """The further rule for a request with effects, after `refusal`: a browser must prove from which site it comes.

    For an image, a frame or a link, a browser sends no Origin. It sends Sec-Fetch-Site only by HTTPS and to addresses that it
    takes for local. A page can suppress Referer, but cannot forge it.

    Args:
        headers: the headers of the request, found by their names in lower case.
    Raises:
        CrossSite: there is no proof.
    """
    if "sec-purpose" in headers:  # any page can ask for a prefetch, which may come with `Sec-Fetch-Site: none`
        raise CrossSite("this request has effects, so a browser may not send it in advance (Sec-Purpose)")
    if "origin" in headers or headers.get("sec-fetch-site") or not _is_browser(headers):
        return
    if bearer_of(headers.get("authorization", "")):
        return  # another site can send it only with Origin
    referring = "/".join(headers.get("referer", "").split("/")[:3])
    if rules.allows_origin(referring) or _origin(referring) == _origin(f"{rules.scheme}://{headers.get('host', '')}"):
        return
    raise CrossSite(
        "this request has effects, and comes from a browser that does not prove its web site; use the address 127.0.0.1 or"
        " HTTPS, send a token, or give your program a User-Agent of its own"
    )


def cors_headers(origin: str, rules: Rules) -> dict[str, str]:
    """The headers by which a page of an allowed origin can read a response; for other origins none."""
    if not rules.allows_origin(origin):
        return {}
    return {
        "Access-Control-Allow-Origin": origin,
        "Access-Control-Expose-Headers": "Location, Retry-After",
        "Vary": "Origin",
        "Cross-Origin-Resource-Policy": "cross-origin",
    }


def bearer_of(authorization: str) -> str:
    """The token in the value of an Authorization header (RFC 6750, 2.1); empty: none."""
    scheme, _, token = authorization.partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


def is_basic(authorization: str) -> bool:
    """Whether the value of an Authorization header has a user and a password (RFC 7617)."""
    return authorization[:6].lower() == "basic "


def basic_token(headers: Mapping[str, str], *, is_raw: bool) -> str:
    """The token that a webhook's sender gives as its Basic password. The user's name has no meaning.

    Args:
        is_raw: the request publishes or appends its whole body.
    Raises:
        Unauthorized: this request may not use a password, or has none.
    """
    if not is_raw or may_be_browser(headers):
        raise Unauthorized(
            "a Basic password counts only when a program that is no browser sends a POST to exactly /majula/v1/stores/NAME/append"
            " or /majula/v1/topics/TOPIC/messages, and begins the query with ?raw=true; otherwise send a token of"
            " `majula token create` in the header Authorization: Bearer"
        )
    try:
        credentials = base64.b64decode(headers["authorization"].partition(" ")[2])
    except ValueError:
        raise Unauthorized("the Basic credentials are not base64") from None
    password = credentials.partition(b":")[2].decode("utf-8-sig", "replace").strip()  # It may come from a file, with a line end.
    if not password:
        raise Unauthorized("the Basic credentials have no password; give the token as the password, with any user name")
    return password


def may_be_browser(headers: Mapping[str, str]) -> bool:
    """Whether a request has any sign of a browser. It is then neither asked for a password, nor may it use one.

    A browser remembers a password, and then adds it to requests that pages of other sites make.
    """
    return "origin" in headers or "sec-fetch-site" in headers or _is_browser(headers)


@lru_cache(maxsize=1)  # Several checks of one request ask, also before its sender is known.
def split_query(query: str) -> tuple[str, str]:
    """Split the query of a raw request after `query=true`, into our part and the sender's. Both keep their spelling."""
    for field in _QUERY_FIELD.finditer(query):
        if unquote(field[1]) == "query" and unquote(field[2]).lower() in ("true", "1"):
            return query[: field.end()], query[field.end() + 1 :]
    return query, ""


@lru_cache(maxsize=1)
def asks_for_raw(query: str) -> bool:
    """Whether our part of a query has a `raw` that is not false. A malformed value counts, and the route refuses it."""
    if not query:
        return False
    ours, _ = split_query(query)
    raw = dict(parse_qsl(ours, keep_blank_values=True)).get("raw", "false")
    return raw.lower() not in ("false", "0")


def wants_page(headers: Mapping[str, str]) -> bool:
    """Whether a browser asks for a page. `Accept` alone is no sign: Java's client names HTML by default."""
    return "text/html" in headers.get("accept", "") and _is_browser(headers)


def _is_browser(headers: Mapping[str, str]) -> bool:
    if _BROWSER.search(headers.get("user-agent", "")):
        return True
    # A browser whose user has renamed it still loads frames and images like this.
    return "upgrade-insecure-requests" in headers or headers.get("accept", "").startswith("image/")


def _is_same_site(head: Head, host: str, port: str | None, rules: Rules) -> bool:
    if not any(name == "origin" for name, _ in head.headers):
        return head.get("sec-fetch-site").lower() in {"", "same-origin", "none"} or _opens_page(head, rules)
    origin = head.get("origin")
    if rules.allows_origin(origin):
        return True
    # A proxy that ends TLS says so. Whoever sends the header is believed: a page of another site cannot set it without asking
    # first, and that question (CORS) is refused here.
    proxied = head.words("x-forwarded-proto")
    scheme = _SCHEMES.get(proxied[0].lower(), rules.scheme) if proxied else rules.scheme
    return bool(host) and _origin(origin) == f"{scheme}://{host}:{port or _DEFAULT_PORTS[scheme]}"


def _opens_page(head: Head, rules: Rules) -> bool:
    """Whether the user follows a link to a page. The other site sees nothing of it."""
    is_link = head.get("sec-fetch-mode") == "navigate" and head.get("sec-fetch-dest") == "document"
    return is_link and head.method == "GET" and head.path in rules.pages


def _origin(text: str) -> str:
    """One spelling for equal origins, with the port. `null` (a sandboxed frame, a local file, a redirect) equals none of ours."""
    parts = _ORIGIN.fullmatch(text.lower())
    if parts is None:
        return text.lower()
    return f"{parts[1]}://{_spelling(parts[2])}:{parts[3] or _DEFAULT_PORTS.get(parts[1], '')}"


def _spelling(host: str) -> str:
    """One spelling for equal hosts: names in lower case without a last dot, addresses without brackets."""
    address = _address(host)
    return host.lower().removesuffix(".") if address is None else str(address)


def _address(host: str) -> IPv4Address | IPv6Address | None:
    """The IP address; None: this is a name. An IPv4-mapped address is an IPv4 address."""
    if ":" not in host and not host[-1:].isdigit():
        return None  # most names, at no cost
    try:
        found = ip_address(host.removeprefix("[").removesuffix("]"))
    except ValueError:
        return None
    return found.ipv4_mapped or found if isinstance(found, IPv6Address) else found


def _holds_token(text: str) -> bool:
    return TOKEN.search(text) is not None or ("%" in text and TOKEN.search(unquote(text)) is not None)


def _carries_secret(head: Head, *, is_mapped: bool) -> bool:
    query = head.query
    if TOKEN.search(query) or TOKEN.search(unquote_plus(query)):
        return True
    if RAW_PATH.fullmatch(head.path) and asks_for_raw(query):
        query, _ = split_query(query)  # A sender's own `access_token` is dropped later. A refusal would lose the webhook.
    return not is_mapped and any(name.lower() == "access_token" for name, _ in parse_qsl(query, keep_blank_values=True))
