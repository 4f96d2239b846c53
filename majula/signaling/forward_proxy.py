"""`HTTPS_PROXY` and `NO_PROXY`: the HTTP proxy through which a machine leaves its network. No error has the password."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import quote, unquote_to_bytes, urlsplit

from msgspec import Struct

from majula.wire.addresses import join_address

_DEFAULT_PORTS = {"http": 80, "https": 443}
_ENTRY = re.compile(r"(?P<host>\[.*\]|[^:]*):(?P<port>[0-9]{1,5})")
# Directories lock an account after some five failures in half an hour. The first pause is short, for a passing fault.
_PASSWORD_PAUSES_S = (60.0, 600.0, 3_600.0)


class ForwardProxy(Struct, frozen=True):
    """An HTTP proxy through which a node reaches its signaling server."""

    host: str
    port: int
    has_tls: bool = False
    """Whether the connection to the proxy itself uses TLS."""
    credentials: bytes = b""
    """The login at the proxy, `USER:PASSWORD`; empty: it gets none."""

    @property
    def address(self) -> str:
        return join_address(self.host, self.port)

    @property
    def url(self) -> str:
        """The proxy's URL with the password, in the spelling that every library reads."""
        login = f"{quote(self.credentials, safe=':')}@" if self.credentials else ""
        return f"{'https' if self.has_tls else 'http'}://{login}{self.address}"

    def __repr__(self) -> str:
        return f"ForwardProxy({self.address})"


class ProxyVariables(Struct, frozen=True, forbid_unknown_fields=True):
    """The values of the two variables. An empty `https_proxy`: there is no proxy."""

    https_proxy: str = ""
    no_proxy: str = ""

    def __repr__(self) -> str:
        return "ProxyVariables(...)"

    def proxy_for(self, host: str, port: int) -> ForwardProxy | None:
        """The proxy for this destination; None: it is dialed directly. Raises as `read_proxy`."""
        return read_proxy(self.https_proxy) if self.https_proxy and not self.exempts(host, port) else None

    def exempts(self, host: str, port: int) -> bool:
        """Whether it is this machine, or `NO_PROXY` lists it."""
        entries = re.findall(r"""[^\s,;"']+""", self.no_proxy.lower())  # Windows lists have semicolons
        return is_this_machine(host) or any(_matches(entry, _plain(host), port) for entry in entries)


class RefusedPassword:
    """Keeps a role that tries again and again from locking its user's account at the proxy."""

    def __init__(self) -> None:
        self._proxy: ForwardProxy | None = None
        self._reason = ""
        self._refusals = 0
        self._retry_at = 0.0

    def refused(self, proxy: ForwardProxy, reason: str, now: float) -> None:
        if proxy != self._proxy:
            self._refusals = 0
        self._proxy = proxy
        self._reason = reason
        self._retry_at = now + _PASSWORD_PAUSES_S[min(self._refusals, len(_PASSWORD_PAUSES_S) - 1)]
        self._refusals += 1

    def accepted(self) -> None:
        self._proxy = None

    def why_withheld(self, proxy: ForwardProxy | None, now: float) -> str:
        """Why this proxy must not be asked now; empty: it may. With another password it is another proxy."""
        if proxy is None or proxy != self._proxy or now >= self._retry_at:
            return ""
        return f"{self._reason}; so that no account is locked, the same password is tried rarely, or at `majula restart`"


def variables_of(environment: Mapping[str, str]) -> ProxyVariables | None:
    """The proxy variables of an environment; None: it says nothing about a proxy. Capitals count first, as in Go."""
    if "HTTPS_PROXY" not in environment and "https_proxy" not in environment:
        return None

    def value(name: str) -> str:
        # The quotes of an environment file, which Docker leaves in the value.
        upper, lower = (environment.get(spelling, "").strip().strip("\"'") for spelling in (name, name.lower()))
        return upper or lower

    proxy = value("HTTPS_PROXY")
    return ProxyVariables(proxy, value("NO_PROXY") if proxy else "")


def read_proxy(text: str) -> ForwardProxy:
    """Read `[http[s]://][USER:PASSWORD@]HOST[:PORT][/]`.

    Raises:
        ValueError: it is invalid, or another kind of proxy.
    """
    scheme = "http"
    rest = text
    if prefix := re.match(r"([A-Za-z][A-Za-z0-9]*)://", text):
        scheme = prefix[1].lower()
        rest = text[prefix.end() :]
    if scheme not in _DEFAULT_PORTS:
        raise ValueError(f"HTTPS_PROXY is a {scheme[:16]}:// proxy, and Majula can use only an HTTP proxy: http://HOST:PORT")
    credentials, _, address = rest.rpartition("@")  # before `urlsplit`: a password may have a raw `/`, `#` or `@`
    try:
        parts = urlsplit(f"//{address}")
        host = (parts.hostname or "").encode("idna").decode()
        port = parts.port
    except ValueError:
        host = ""
        port = None
    if not re.fullmatch(r"[a-z0-9._:%-]+", host) or port == 0 or not text.isprintable():
        raise ValueError("HTTPS_PROXY is invalid: expected http://[USER:PASSWORD@]HOST:PORT")
    user, _, password = credentials.partition(":")
    login = unquote_to_bytes(f"{user}:{password}") if credentials else b""
    return ForwardProxy(host, port or _DEFAULT_PORTS[scheme], scheme == "https", login)


def is_this_machine(host: str) -> bool:
    """Whether a name or an IP address stands for loopback."""
    name = _plain(host)
    if (address := _ip(name)) is not None:
        return address.is_loopback or address.is_unspecified
    return name == "localhost" or name.endswith(".localhost") or re.fullmatch(r"127(\.[0-9]+){1,2}", name) is not None


def _matches(entry: str, host: str, port: int) -> bool:
    """Whether an entry of `NO_PROXY` matches this destination.

    As in curl, a name also stands for those below it, with or without a leading dot. Names are not resolved.
    """
    if found := _ENTRY.fullmatch(entry):
        if int(found["port"]) != port:
            return False
        entry = found["host"]
    if entry == "*":
        return True
    if (address := _ip(host)) is not None:
        with suppress(ValueError):  # the entry is a name
            return address in ip_network(re.sub(r"[][]", "", entry), strict=False)
        return False
    domain = _plain(entry.lstrip("*."))
    return host == domain or host.endswith(f".{domain}")


def _plain(host: str) -> str:
    return host.lower().strip("[]").removesuffix(".")


def _ip(host: str) -> IPv4Address | IPv6Address | None:
    try:
        address = ip_address(host)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address
