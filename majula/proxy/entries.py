"""Proxies and mapped paths, as they are checked and stored.

Every text that reaches nginx's file matches a strict pattern here. Quoting alone would not do: nginx expands `$` within quotes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from hashlib import blake2s
from ipaddress import ip_network
from typing import Final, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from majula.datadir import decode_stored
from majula.errors import Conflict, InvalidRequest, LimitReached
from majula.proxy.hosts import proxies_by_host
from majula.proxy.operations import DEFAULT_USER, MappedPath, Proxy, ProxySetRequest, ProxyTarget
from majula.proxy.passwords import HASH

MAPPINGS: Final = "mappings"
"""The table for the gateways: the name of a socket of the tunnel actor -> its `MappedPath` and its address."""

MAX_ENTRIES: Final = 256
"""The most proxies of one node, and the most mapped paths."""
MAX_TARGETS: Final = 1_024
MAX_ROUTES: Final = 8_192
"""Pairs of a host and a path. The paths of a wildcard count again for each named host below it."""

_NAME = r"[a-z0-9_][a-z0-9_-]{0,62}(?:\.[a-z0-9_][a-z0-9_-]{0,62})*"
_HOST = re.compile(rf"(?=.{{1,253}}$)(?:\*\.)?{_NAME}")
_URL = re.compile(rf"(https?)://({_NAME}|\[[0-9a-f:.]{{2,45}}\])(?::([0-9]{{1,5}}))?/?")
_PATH = re.compile(r"(?=.{1,200}$)(?:/(?!\.\.?(?:/|$))[A-Za-z0-9._~@+-]+)*/?")
_CHECK = re.compile(r"(?:/[A-Za-z0-9._~@+/?=&%-]*)?")
_NODE = re.compile(r"[A-Za-z0-9._-]{1,128}")
_USER = re.compile(r"(?:\w[\w.@+-]{0,63})?")
_OWN_PATHS: Final = ("", "majula", "metrics")


class Service(NamedTuple):
    """The parts of a checked URL."""

    scheme: str
    host: str
    port: int

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.address}"


class Mapping(Struct, frozen=True):
    """A mapped path and its owner.

    gateway, session: the mapping ends some time after this session; empty: it lasts until it is stopped.
    who: the caller that has mapped it.
    """

    entry: MappedPath
    gateway: str = ""
    session: str = ""
    who: str = ""


class Site(Struct, frozen=True):
    """The owner of a proxy of `majula serve`. who: the caller, as in `Caller`. has_exposed: its service was exposed for it."""

    who: str
    has_exposed: bool = False


class Entries(Struct, frozen=True):
    """The file `proxies.json` of the data directory.

    proxies: all proxies, by name.
    mappings: the mapped paths, by `mapping_socket`.
    passwords: the hash of each proxy that has a `user`, by its name. They stand apart from the proxies, which lists show.
    sites: the proxies of `majula serve`, by name.
    """

    proxies: dict[str, Proxy] = {}
    mappings: dict[str, Mapping] = {}
    version: int = 1
    passwords: dict[str, str] = {}
    sites: dict[str, Site] = {}

    def with_proxy(self, new: Proxy, hashed: str = "") -> Entries:
        """The entries with this proxy. hashed: its password; empty: if it has a `user`, the present one stays.

        Raises:
            Conflict: another one has the same host and path.
            InvalidRequest: it has a `user`, and no password.
            LimitReached: there are too many.
        """
        entries = self.with_stored_proxy(new, hashed)
        if sum(map(len, proxies_by_host(entries.proxies.values()).values())) > MAX_ROUTES:
            raise LimitReached(f"a node has at most {MAX_ROUTES:,} pairs of a host and a path", limit="proxies")
        return entries

    def with_stored_proxy(self, new: Proxy, hashed: str) -> Entries:
        """The entries with this proxy, ignoring the limit of routes, which a file of an earlier version may exceed."""
        passwords = {name: one for name, one in self.passwords.items() if name != new.name}
        if new.user:
            passwords[new.name] = hashed or self.passwords.get(new.name, "")
            if HASH.fullmatch(passwords[new.name]) is None:
                raise _invalid("password", f"the proxy {new.name} has none yet, and a user needs one")
        for other in self.proxies.values():
            if other.name != new.name and other.path == new.path and (same := set(other.hosts) & set(new.hosts)):
                raise Conflict(f"the proxy {other.name} has {min(same)}{new.path} already", name=other.name)
        proxies = dict(sorted((self.proxies | {new.name: new}).items()))
        if len(proxies) > MAX_ENTRIES or sum(len(proxy.targets) for proxy in proxies.values()) > MAX_TARGETS:
            raise LimitReached(f"a node has at most {MAX_ENTRIES} proxies, with {MAX_TARGETS:,} targets", limit="proxies")
        sites = {name: one for name, one in self.sites.items() if name != new.name}
        return replace(self, proxies=proxies, passwords=passwords, sites=sites)

    def with_mapping(self, new: Mapping) -> Entries:
        """The entries with this mapping. Raises Conflict if its path is taken, and LimitReached if there are too many."""
        for other in (mapping.entry for mapping in self.mappings.values()):
            if other != new.entry and (other.path, other.args) == (new.entry.path, new.entry.args):
                raise Conflict(f"{other.path} leads to {other.url} behind node {other.to} already")
        mappings = self.mappings | {mapping_socket(new.entry): new}
        if len(mappings) > MAX_ENTRIES:
            raise LimitReached(f"a node has at most {MAX_ENTRIES} mapped paths", limit="mappings")
        return replace(self, mappings=mappings)

    def without(self, *, proxy: str = "", mappings: Iterable[str] = ()) -> Entries:
        kept = {name: self.mappings[name] for name in sorted(self.mappings.keys() - mappings)}
        proxies = {name: one for name, one in self.proxies.items() if name != proxy}
        passwords = {name: one for name, one in self.passwords.items() if name != proxy}
        return Entries(proxies, kept, passwords=passwords, sites={name: one for name, one in self.sites.items() if name != proxy})


def decode_entries(data: bytes, own_node: str) -> Entries:
    """The content of `proxies.json`. Each entry passes the checks of the request that makes it.

    Raises:
        ValueError: the file is damaged, or an entry is invalid.
    """
    stored = decode_stored(data, Entries)
    entries = Entries()
    name = ""
    try:
        for name, proxy in stored.proxies.items():
            if proxy.name != name:
                raise _invalid("name", f"expected {name!r}, got {proxy.name!r}")
            entries = entries.with_stored_proxy(checked_proxy(proxy, own_node), stored.passwords.get(name, ""))
        for mapping in stored.mappings.values():
            name = mapping.entry.path
            entries = entries.with_mapping(replace(mapping, entry=checked_mapping(mapping.entry, own_node)))
    except (InvalidRequest, Conflict, LimitReached) as error:
        raise ValueError(f"entry {name!r}: {error.message}") from None
    return replace(entries, sites={name: site for name, site in stored.sites.items() if name in entries.proxies})


def checked_proxy(given: Proxy, own_node: str) -> Proxy:
    """The proxy in its usual spelling. Raises InvalidRequest, naming the field."""
    targets = tuple(
        replace(one, url=service_of(one.url, "targets").url, node=_node(one.node or own_node, "targets")) for one in given.targets
    )
    services = [service_of(target.url) for target in targets]
    if len({(target.node, target.url) for target in targets}) < len(targets):
        raise _invalid("targets", "one is named twice; give it a weight instead")
    if len({service.scheme for service in services}) > 1:
        raise _invalid("targets", "all have http, or all https")
    has_one_name = len({service.host for service in services}) == 1 and re.fullmatch(r"[0-9.]+|\[.*", services[0].host) is None
    if services[0].scheme == "https" and given.verify and not given.tls_name and not has_one_name:
        raise _invalid("tls_name", "nginx verifies one host name for all targets, and no IP address: give that name")
    if given.grpc and (given.strip or given.check):
        raise _invalid("strip" if given.strip else "check", "not for gRPC targets, whose paths are the names of methods")
    if given.rewrite_host and len({service.host for service in services}) > 1:
        raise _invalid("rewrite_host", "nginx sends one header Host to all targets, so their URLs need the same host")
    user = given.user or (DEFAULT_USER if isinstance(given, ProxySetRequest) and given.password else "")
    fields = {name: getattr(given, name) for name in Proxy.__struct_fields__}
    # Only the first name is stored and listed, because older releases and their clients know no other.
    if given.strategy == "load":
        fields["strategy"] = "least_connections"
    return replace(
        Proxy(**fields),
        hosts=tuple(dict.fromkeys(_host(host, "hosts") for host in given.hosts)),
        targets=targets,
        path=_path(given.path),
        check=_matching(_CHECK, given.check, "check", "a path such as /health"),
        networks=tuple(map(_network, given.networks)),
        tls_name=given.tls_name and _host(given.tls_name, "tls_name"),
        user=_matching(_USER, user, "user", "a name of up to 64 letters, digits and ._@+-"),
    )


def checked_mapping(given: MappedPath, own_node: str) -> MappedPath:
    """The mapped path in its usual spelling. Raises InvalidRequest, naming the field."""
    path = _path(given.path)
    if path.split("/")[1] in _OWN_PATHS:
        raise _invalid("path", f"the gateway serves {path} itself")
    return MappedPath(path, _node(given.to or own_node, "to"), service_of(given.url).url, dict(sorted(given.args.items())))


def service_of(url: str, field: str = "url") -> Service:
    """Parse the URL of a service. Raises InvalidRequest if it is malformed."""
    found = _URL.fullmatch(url.lower()) if url.isascii() else None
    port = int(found[3] or (443 if found[1] == "https" else 80)) if found else 0
    if found is None or not 0 < port <= 65_535:
        raise _invalid(field, f"expected http://host:port or https://host:port without a path, got {url[:100]!r}")
    return Service(found[1], found[2], port)


def target_socket(proxy: Proxy, target: ProxyTarget) -> str:
    """The name of its socket at the tunnel actor."""
    return _socket("t", (proxy.name, target.node, target.url))


def mapping_socket(entry: MappedPath) -> str:
    """The name of the socket through which gateways reach this service."""
    return _socket("m", entry)


def _socket(kind: str, what: object) -> str:
    return kind + blake2s(msgspec.msgpack.encode(what), digest_size=8).hexdigest()


def _host(text: str, field: str) -> str:
    expected = "a host name such as shop.example.org, without scheme and port; other letters than ASCII as xn--"
    return _matching(_HOST, text.lower().removesuffix(".") if text.isascii() else text, field, expected)


def _path(text: str) -> str:
    return _matching(_PATH, text or "/", "path", "a path such as /shop, of letters, digits and ._~@+-").removesuffix("/") or "/"


def _node(text: str, field: str) -> str:
    return _matching(_NODE, text, field, "a node id")


def _network(text: str) -> str:
    try:
        return str(ip_network(text.replace("%", "!"), strict=False))  # a zone may be any text
    except ValueError:
        raise _invalid("networks", f"expected an IP address or a network such as 10.0.0.0/8, got {text[:100]!r}") from None


def _matching(pattern: re.Pattern[str], text: str, field: str, expected: str) -> str:
    if pattern.fullmatch(text) is None:
        raise _invalid(field, f"expected {expected}; got {text[:100]!r}")
    return text


def _invalid(field: str, reason: str) -> InvalidRequest:
    return InvalidRequest(f"{field}: {reason}", parameter=field)
