"""Declare the operations of the reverse proxy."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from majula import roles
from majula.errors import Conflict, DiskFull, InvalidRequest, LimitReached, NotFound, Unavailable
from majula.operations import END, ClientName, Operation

NAME: Final = "[A-Za-z0-9][A-Za-z0-9._-]{0,63}"
NAME_IN_WORDS: Final = "of up to 64 letters, digits and ._-, the first a letter or digit"
SITE_HOST: Final = r"[a-z0-9_][a-z0-9_-]{0,62}(?:\.[a-z0-9_][a-z0-9_-]{0,62})*"
"""The pattern of a site's host. It allows one spelling, so that none gets past a scope that denies the host."""
HOST_CHARACTERS: Final = 253
CHALLENGE_TOKEN: Final = "[A-Za-z0-9_-]{22,128}"  # noqa: S105 - at least 128 bits in base64url (RFC 8555, 8.3)
DEFAULT_USER: Final = "guest"
CHECK_INTERVAL_S: Final = 2.0

ProxyName = Annotated[str, msgspec.Meta(pattern=f"^{NAME}{END}")]
_Text = Annotated[str, msgspec.Meta(max_length=512)]


class ProxyTarget(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A service behind a proxy.

    url: The URL of the service as its node sees it, in the form `http(s)://host:port`.
    node: The node of the service. Its `tunnel.expose` must allow the service. By default, it is this node.
    weight: The target's share of the requests.
    """

    url: _Text
    node: ClientName = ""
    weight: Annotated[int, msgspec.Meta(ge=1, le=100)] = 1


class _ProxyKeywords(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of `Proxy` that have no position, so that `dry_run` of `ProxySetRequest` keeps its own."""

    check_interval_s: Annotated[float, msgspec.Meta(ge=0.1, le=3_600)] = CHECK_INTERVAL_S
    check_timeout_s: Annotated[float, msgspec.Meta(ge=0.1, le=300)] = 2.0
    check_failures: Annotated[int, msgspec.Meta(ge=1, le=100)] = 2
    user: _Text = ""
    grpc: bool = False
    rewrite_host: bool = False


class Proxy(_ProxyKeywords, frozen=True):
    """The settings of a proxy.

    name: The name of the proxy.
    hosts: The host names that the proxy serves. A wildcard such as `*.example.org` is allowed.
    targets: The services that get the requests.
    path: The path that the proxy serves, with all paths below it.
    strip: Remove the prefix `path` before a request goes to the service.
    strategy: The way in which a target is chosen. `load` is another name of `least_connections`. With `client`, each visitor's
        address stays at one target.
    check: A path that a healthy target answers with a status below 400. By default, a target is healthy if it accepts a
        connection.
    timeout_s: The seconds of silence after which a request or WebSocket is closed.
    networks: The networks that may use the proxy. By default, all may.
    verify: Verify the certificate of `https` targets.
    tls_name: The name that this certificate must have. By default, the host of the targets.
    check_interval_s: The seconds between two checks of a target. With the default, a proxy's only target is checked once a minute
        if it is at another node.
    check_timeout_s: The seconds that one check may take.
    check_failures: The number of failed checks in a row after which a target gets no requests.
    user: The name that visitors give with the password. If it is empty and no password is set, visitors need no login.
    grpc: Speak gRPC to the targets.
    rewrite_host: Send the service its own address in the header `Host`. The service's own check of that header then keeps nobody
        out.
    """

    name: ProxyName
    hosts: Annotated[tuple[_Text, ...], msgspec.Meta(min_length=1, max_length=32)]
    targets: Annotated[tuple[ProxyTarget, ...], msgspec.Meta(min_length=1, max_length=16)]
    path: _Text = "/"
    strip: bool = False
    strategy: Literal["least_connections", "load", "round_robin", "client"] = "least_connections"
    check: _Text = ""
    timeout_s: Annotated[int, msgspec.Meta(ge=1, le=604_800)] = 600
    networks: Annotated[tuple[_Text, ...], msgspec.Meta(max_length=64)] = ()
    verify: bool = True
    tls_name: _Text = ""


class ProxySetRequest(Proxy, frozen=True):
    __doc__ = f"""{Proxy.__doc__}
    dry_run: Check everything, and change nothing.
    password: The password that visitors must enter, with the name `user`, or else `guest`. Only its hash is stored. If it is
        empty and `user` is given, the present password stays.
    """

    dry_run: bool = False
    password: Annotated[str, msgspec.Meta(max_length=512, extra_json_schema={"format": "password"})] = ""

    def __repr__(self) -> str:
        return f"ProxySetRequest(name={self.name!r}, ...)"  # without the password


class ProxyTraffic(msgspec.Struct):
    """The traffic since the start of the proxy manager.

    requests: The number of requests for each class of status, such as `2xx`.
    seconds: The total duration of these requests, without WebSockets.
    latency_ms: The mean latency in the last second that had requests.
    error: The last error.
    """

    requests: dict[str, int] = {}
    seconds: float = 0.0
    latency_ms: float = 0.0
    error: str = ""


class ProxyTargetLine(msgspec.Struct, frozen=True):
    """One target.

    state: The health of the target. It is `down` after `check_failures` failed checks.
    error: The error of the last check.
    has_passed: Whether a check has succeeded. Until then, `up` says only that the target gets requests.
    """

    node: str
    url: str
    state: Literal["up", "down"]
    error: str
    traffic: ProxyTraffic
    has_passed: bool = True


class ProxyLine(msgspec.Struct, frozen=True):
    """One proxy.

    urls: The URLs at which the proxy is served.
    certificate_expires: The earliest time at which a certificate of its hosts expires, in RFC 3339 format.
    warning: Why a gateway behind it refuses some visitors.
    """

    name: str
    urls: tuple[str, ...]
    targets: tuple[ProxyTargetLine, ...]
    traffic: ProxyTraffic
    certificate_expires: str
    entry: Proxy
    warning: str = ""


def require_password(tried: ProxyLine) -> None:
    """Check the answer to a dry run with a password. An older node ignores the field, and would serve everybody.

    Raises:
        InvalidRequest: the node is such a one.
    """
    if not tried.entry.user:
        raise InvalidRequest("nothing was changed: that node knows no passwords; upgrade it", parameter="password")


def require_rewrite(tried: ProxyLine) -> None:
    """Check the answer to a dry run with `rewrite_host`. Raises InvalidRequest if an older node has ignored the field."""
    if not tried.entry.rewrite_host:
        raise InvalidRequest("nothing was changed: that node cannot rewrite the host; upgrade it", parameter="rewrite_host")


class ProxiesRequest(msgspec.Struct, frozen=True):
    """A request for `proxies.list`, `proxies.config`, `certificates.list` or `mappings.list`. It has no parameters."""


class ProxiesAnswer(msgspec.Struct, frozen=True):
    """The proxies, ordered by name.

    problem: The reason why nginx does not serve the proxies as they are listed. It is empty if nginx does.
    """

    proxies: tuple[ProxyLine, ...]
    problem: str = ""


class ProxyRemoveRequest(msgspec.Struct, frozen=True):
    """A request for the operation `proxies.remove`.

    name: The name of the proxy.
    """

    name: ProxyName


class NginxAnswer(msgspec.Struct, frozen=True):
    """The configuration of nginx.

    text: The configuration with which nginx runs.
    """

    text: str


class CertificateLine(msgspec.Struct, frozen=True):
    """An entry of `proxy.certificates`, or the automatic certificate of a host.

    names: The names that the certificate covers.
    expires: The time at which it expires, in RFC 3339 format.
    problem: The reason why its files are not used.
    hosts: The hosts of proxies that use the certificate, or wait for it.
    state: The state of the certificate. nginx does not have it while it is `pending`, `failed` or `unobtainable`.
    error: The error of its files, or of its last order.
    next_order: The time of the next order, in RFC 3339 format. It is empty if no order can be made.
    next_order_reason: The reason for that time, or the reason why no order can be made.
    """

    file: str
    names: tuple[str, ...]
    expires: str
    problem: str
    hosts: tuple[str, ...] = ()
    state: Literal["valid", "expiring", "expired", "pending", "failed", "unobtainable"] = "valid"
    error: str = ""
    next_order: str = ""
    next_order_reason: str = ""


class CertificatesAnswer(msgspec.Struct, frozen=True):
    """The certificates. The configured ones come first, in the order of the configuration. The automatic ones follow, ordered by
    host.

    problem: The reason why `proxy.acme` cannot order any certificate.
    """

    certificates: tuple[CertificateLine, ...]
    problem: str = ""


class ChallengeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `proxies.challenge`.

    token: The token of an ACME challenge HTTP-01.
    """

    token: Annotated[str, msgspec.Meta(pattern=f"^{CHALLENGE_TOKEN}{END}")]


class ChallengeAnswer(msgspec.Struct, frozen=True):
    """The answer to a challenge.

    proof: The key authorization, which the node's port 80 also gives to anybody who knows the token.
    """

    proof: str


class SiteRequest(msgspec.Struct, frozen=True):
    """A request for `sites.show`, `sites.check` or `sites.remove`.

    host: The host name of the site, in lower case.
    """

    host: Annotated[str, msgspec.Meta(pattern=f"^{SITE_HOST}{END}", max_length=HOST_CHARACTERS)]


class ServeRequest(SiteRequest, frozen=True):
    """A request for the operation `sites.set`.

    host: The host name of the site, in lower case.
    url: The URL of the service at the caller's node, in the form `http://host:port`.
    user: The name that visitors give with the password. By default, the present name stays, and a new site has `guest`.
    password: The password for visitors. By default, the present password stays.
    has_exposed: Declare that the caller has exposed the service for this site. A later answer then names the service as `unused`
        when no proxy needs it.
    rewrite_host: Send the service its own address in the header `Host`. A node without `sites.check` ignores this.
    """

    url: _Text
    user: _Text = ""
    password: Annotated[str, msgspec.Meta(max_length=512, extra_json_schema={"format": "password"})] = ""
    has_exposed: bool = False
    rewrite_host: bool = False

    def __repr__(self) -> str:
        return f"ServeRequest(host={self.host!r}, ...)"  # without the password


class SiteChange(msgspec.Struct, frozen=True):
    """The result of setting or removing a site.

    unused: The `host:port` of a service that was exposed for the site, and that no proxy uses now.
    """

    unused: str


class SiteLine(msgspec.Struct, frozen=True):
    """One site.

    url: The URL at which the site is served now.
    user: The name with which visitors log in.
    service_error: The reason why its service gets no requests.
    certificate: The state of its certificate. It is empty if the site has no certificate.
    certificate_error: The last error of its certificate.
    problem: The reason why nginx does not serve the site.
    other_servers: The mesh's other servers, if this node is one. The site's name may then lead to one of them instead.
    """

    url: str
    user: str
    service_error: str
    certificate: str
    certificate_error: str
    problem: str
    other_servers: tuple[str, ...] = ()


class SiteCheck(msgspec.Struct, frozen=True):
    """The reaction of a service to the name of its site.

    refused_path: A path that the service refuses to visitors, but serves under another name. It is empty if no such path was
        found.
    status: The HTTP status of that refusal. It is 0 if the service closes the connection.
    error: The reason why the service could not be tried.
    needs_public_name: Whether `rewrite_host` causes the refusal.
    """

    refused_path: str = ""
    status: int = 0
    error: str = ""
    needs_public_name: bool = False


class MappedPath(msgspec.Struct, frozen=True):
    """A path that is mapped to a service.

    path: A path at the root of this node's gateways. The service gets it unchanged.
    to: The node of the service.
    url: The URL of the service, in the form `http(s)://host:port`.
    args: The query parameters that a request must have.
    """

    path: _Text
    to: ClientName
    url: _Text
    args: Annotated[dict[_Text, _Text], msgspec.Meta(max_length=16)] = {}


class MappingAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The path as it was mapped.

    warning: The reason why its service cannot be reached now.
    """

    path: str
    to: str
    url: str
    args: dict[str, str]
    warning: str = ""


class MappingsAnswer(msgspec.Struct, frozen=True):
    """The mappings, ordered by path."""

    mappings: tuple[MappedPath, ...]


LIST = Operation(
    name="proxies.list",
    summary="List the proxies, with the health and traffic of their targets.",
    request=ProxiesRequest,
    answer=ProxiesAnswer,
    method="GET",
    sdk="proxies",
    cli="proxies list",
    role=roles.PROXY_MANAGER,
    idle=ProxiesAnswer(()),
)

SET = Operation(
    name="proxies.set",
    summary="Add a proxy, or replace it as a whole.",
    request=ProxySetRequest,
    example='{"name": "demo", "hosts": ["demo.localhost"], "targets": [{"node": "b", "url": "http://127.0.0.1:18000"}]}',
    answer=ProxyLine,
    scope="proxy",
    scope_field="name",
    path="/proxies/{name}",
    method="PUT",
    sdk="set_proxy",
    cli="proxies set",
    errors=(NotFound, Conflict, LimitReached, DiskFull, Unavailable),
    role=roles.PROXY_MANAGER,
)

REMOVE = Operation(
    name="proxies.remove",
    summary="Remove a proxy.",
    request=ProxyRemoveRequest,
    example='{"name": "demo"}',
    answer=None,
    scope="proxy",
    scope_field="name",
    path="/proxies/{name}",
    method="DELETE",
    sdk="remove_proxy",
    cli="proxies remove",
    errors=(NotFound, DiskFull, Unavailable),
    role=roles.PROXY_MANAGER,
)

CONFIG = Operation(
    name="proxies.config",
    summary="Show the configuration of nginx.",
    request=ProxiesRequest,
    answer=NginxAnswer,
    path="/nginx",
    method="GET",
    sdk="nginx_config",
    cli="proxies config",
    errors=(NotFound, Unavailable),
    role=roles.PROXY_MANAGER,
)

CERTIFICATES = Operation(
    name="certificates.list",
    summary="List the certificates of the proxies.",
    request=ProxiesRequest,
    answer=CertificatesAnswer,
    scope_field="=proxies",
    method="GET",
    sdk="certificates",
    cli="proxies certificates",
    role=roles.PROXY_MANAGER,
    idle=CertificatesAnswer(()),
)

CHALLENGE = Operation(
    name="proxies.challenge",
    summary="Get the proof for a running order of a certificate. The servers of a mesh request it from each other by themselves.",
    request=ChallengeRequest,
    example='{"token": "TOKEN_OF_THE_ACME_CHALLENGE"}',
    answer=ChallengeAnswer,
    scope="",  # the proof is public, and no `remote_policy` should stop a renewal
    path="/challenges/{token}",
    method="GET",
    errors=(NotFound,),
    role=roles.PROXY_MANAGER,
)

SERVE = Operation(
    name="sites.set",
    summary="Serve a host from a service of the caller's own node, until the site is removed or the caller loses its right.",
    request=ServeRequest,
    example='{"host": "site.localhost", "url": "http://127.0.0.1:18000"}',
    answer=SiteChange,
    scope="serve",
    scope_field="host",
    path="/sites/{host}",
    method="PUT",
    errors=(NotFound, Conflict, LimitReached, DiskFull, Unavailable),
    role=roles.PROXY_MANAGER,
    outlasts_request=True,
)

SITE = Operation(
    name="sites.show",
    summary="Try the service of one of the caller's sites, and show what it lacks.",
    request=SiteRequest,
    example='{"host": "site.localhost"}',
    answer=SiteLine,
    scope="serve",
    scope_field="host",
    path="/sites/{host}",
    method="GET",
    errors=(NotFound,),
    role=roles.PROXY_MANAGER,
)

CHECK_SITE = Operation(
    name="sites.check",
    summary="Request the first page of one of the caller's sites, to see whether its service refuses the public name.",
    request=SiteRequest,
    example='{"host": "site.localhost"}',
    answer=SiteCheck,
    scope="serve",
    scope_field="host",
    path="/sites/{host}/check",
    method="GET",
    errors=(NotFound,),
    role=roles.PROXY_MANAGER,
)

UNSERVE = Operation(
    name="sites.remove",
    summary="Remove one of the caller's sites.",
    request=SiteRequest,
    example='{"host": "site.localhost"}',
    answer=SiteChange,
    scope="serve",
    scope_field="host",
    path="/sites/{host}",
    method="DELETE",
    errors=(NotFound, DiskFull, Unavailable),
    role=roles.PROXY_MANAGER,
)

MAPPINGS = Operation(
    name="mappings.list",
    summary="List the paths that programs of the Go API have mapped to services.",
    request=ProxiesRequest,
    answer=MappingsAnswer,
    scope_field="=proxies",
    method="GET",
    role=roles.PROXY_MANAGER,
    idle=MappingsAnswer(()),
)

MAP = Operation(
    name="mappings.start",
    summary="Serve a path of the gateways with `auth: none` from a service. A session's mapping ends 30 s after the session.",
    request=MappedPath,
    example='{"path": "/index.html", "to": "b", "url": "http://127.0.0.1:18000"}',
    answer=MappingAnswer,
    idempotent=True,
    websocket="REGISTER_NGINX_FRP_AND_RUN",
    errors=(NotFound, Conflict, LimitReached, DiskFull),
    role=roles.PROXY_MANAGER,
    watches_session=True,
    outlasts_request=True,
)

UNMAP = Operation(
    name="mappings.stop",
    summary="End the mapping of a path.",
    request=MappedPath,
    example='{"path": "/index.html", "to": "b", "url": "http://127.0.0.1:18000"}',
    answer=None,
    websocket="UNREGISTER_NGINX_FRP",
    errors=(NotFound, DiskFull),
    role=roles.PROXY_MANAGER,
)

OPERATIONS = (LIST, SET, REMOVE, CONFIG, CERTIFICATES, CHALLENGE, SERVE, SITE, CHECK_SITE, UNSERVE, MAPPINGS, MAP, UNMAP)
