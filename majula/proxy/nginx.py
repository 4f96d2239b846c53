"""The configuration of nginx, as the tree of directives that crossplane writes. Relative paths are in nginx's own folder."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from majula.proxy.acme import why_unobtainable
from majula.proxy.certificates import Certificate, covering, is_address, without_name
from majula.proxy.challenges import challenge_locations, challenge_upstream
from majula.proxy.directives import Directive, Machine, block, everything, line
from majula.proxy.hosts import proxies_by_host, serving_name
from majula.proxy.locations import closed_locations, host_rules, locations_of, request_rules
from majula.proxy.operations import Proxy
from majula.proxy.settings import ProxySettings
from majula.proxy.signaling_route import ENVELOPE, signaling_route, signaling_upstream
from majula.proxy.traffic import LOG_FORMAT
from majula.proxy.uploads import upload_variables, with_upload_buffers
from majula.proxy.upstreams import permit_check, upstream
from majula.proxy.visitor_log import visitor_log_rules
from majula.wire.addresses import bracketed

ERROR_LOG: Final = "error.log"
PID_FILE: Final = "nginx.pid"
REVISION_SOCKET: Final = "nginx.sock"
"""The socket in the run directory at which nginx answers with the revision of its configuration."""


class _Served(NamedTuple):
    """What a host gets."""

    proxies: tuple[Proxy, ...]
    certificate: Certificate | None
    closed: frozenset[str]
    """The names of the proxies that wait for its certificate."""
    is_public: bool
    """Members come by this host."""


def configuration(
    proxies: Collection[Proxy], certificates: Collection[Certificate], settings: ProxySettings, machine: Machine, revision: str
) -> list[Directive]:
    """The whole file."""
    by_host = proxies_by_host(proxies)
    rules = request_rules(proxies, settings.trusted_networks, machine.nginx_version)
    http = [*_defaults(), *rules, *visitor_log_rules(settings), *upload_variables(), *_authorities(proxies, machine)]
    public_hosts = settings.public_hosts if settings.https else ()
    for_addresses = without_name(by_host, certificates)
    if for_addresses is None and any(map(is_address, public_hosts)):
        for_addresses = ENVELOPE
    http += [upstream(proxy, machine, settings.tunnel.node_id) for proxy in proxies]
    http += challenge_upstream(settings, machine)
    http += _other_hosts(settings, machine, for_addresses)
    if public_hosts:
        http.append(signaling_upstream(machine))
    public_sites = {host: serving_name(host, by_host) for host in public_hosts}
    for host, site in public_sites.items():
        if not site or covering(site, certificates) is None:
            http += _public_server(host, covering(host, certificates) or ENVELOPE, settings, machine)
    alike: dict[_Served, list[str]] = {}  # one server for them: nginx loads much faster
    for host, of_host in sorted(by_host.items()):
        certificate = covering(host, certificates) if settings.https else None
        closed: frozenset[str] = frozenset()
        if certificate is None:
            closed = frozenset(proxy.name for proxy in of_host if needs_https(proxy, host, settings))
        served = _Served(tuple(of_host), certificate, closed, is_public=host in public_sites.values())
        alike.setdefault(served, []).append(host)
    for served, hosts in alike.items():
        locations = _locations(served, settings, machine)
        http += _servers(hosts, [*permit_check(machine), *locations], served, settings, machine)
    revision_server = [
        line("listen", f"unix:{machine.run_dir}/{REVISION_SOCKET}"),
        *(line("set", name, "") for name in ("$proxy", "$stripped", "$service_url")),  # declares them if no proxy does
        line("access_log", "off"),
        line("return", 200, revision),
    ]
    return [
        *([line("user", "root")] if machine.is_root else []),
        line("daemon", "off"),
        # A master removes its file when it ends, and may outlive the start of its successor, which has more sockets.
        line("pid", f"{PID_FILE}.{len(machine.closed)}" if machine.closed else PID_FILE),
        line("error_log", ERROR_LOG, "alert"),  # each request past a closed socket is `crit`
        line("pcre_jit", "on"),
        line("worker_processes", "auto"),
        line("worker_shutdown_timeout", "1h"),  # old workers keep WebSockets alive, but not for ever
        block("events", of=[line("worker_connections", 8_192)]),
        block("http", of=[*http, block("server", of=revision_server)]),
    ]


def _locations(served: _Served, settings: ProxySettings, machine: Machine) -> list[Directive]:
    locations: list[Directive] = []
    for proxy in served.proxies:
        if proxy.name in served.closed:
            locations += closed_locations(proxy)
        else:
            locations += locations_of(proxy, machine.ca_file, logs_visitors=settings.access_log is not None)
    locations += host_rules(served.proxies)
    if all(proxy.path != "/" for proxy in served.proxies):
        locations.append(everything(404))  # without it, nginx would serve files
    return locations


def needs_https(proxy: Proxy, host: str, settings: ProxySettings) -> bool:
    """Whether it waits for the host's automatic certificate. By HTTP, its visitors would send the password in the clear."""
    return bool(proxy.user) and settings.acme is not None and not why_unobtainable(host, settings.acme.directory)


def origin(scheme: str, host: str, settings: ProxySettings) -> str:
    """Scheme, host and port of a host's URLs. scheme: that by which nginx serves it."""
    if settings.https_in_front:
        return f"https://{host}:{settings.public_https_port or 443}".removesuffix(":443")
    public = settings.public_https_port if scheme == "https" else settings.public_http_port
    port = str(public or (settings.https if scheme == "https" else settings.http).rpartition(":")[2])
    return f"{scheme}://{host}" + ("" if (scheme, port) in (("http", "80"), ("https", "443")) else f":{port}")


def _defaults() -> Iterator[Directive]:
    for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"):
        yield line(f"{kind}_temp_path", "temp")
    yield line("log_format", "traffic", LOG_FORMAT)
    yield line("server_tokens", "off")
    yield line("server_names_hash_bucket_size", 512)
    yield line("server_names_hash_max_size", 16_384)
    yield line("ssl_protocols", "TLSv1.2", "TLSv1.3")
    yield line("ssl_session_cache", "shared:sessions:4m")


def _servers(
    hosts: list[str], locations: list[Directive], served: _Served, settings: ProxySettings, machine: Machine
) -> Iterator[Directive]:
    named = [line("server_name", *hosts), block("if", "$is_climbing", of=[line("return", 400)])]
    if served.certificate is not None:
        files = _certificate_files(served.certificate)
        route = signaling_route() if served.is_public else ()
        buffered = with_upload_buffers(locations, settings)
        yield from _server(_listen(settings, machine, "https", "ssl"), *files, *named, *route, *buffered)
        locations = [everything(308, origin("https", "$host", settings) + "$request_uri")]
    challenges = challenge_locations(settings, is_served_host=True)
    yield from _server(_listen(settings, machine, "http"), *named, *challenges, *locations)


def _public_server(host: str, certificate: Certificate, settings: ProxySettings, machine: Machine) -> Iterator[Directive]:
    """The server for the host of a public node, if no site serves it by HTTPS."""
    named = [line("server_name", bracketed(host)), *_certificate_files(certificate)]
    yield from _server(_listen(settings, machine, "https", "ssl"), *named, *signaling_route(), everything(444))


def _other_hosts(settings: ProxySettings, machine: Machine, for_addresses: Certificate | None) -> Iterator[Directive]:
    """The servers for unknown hosts. With 444, nginx closes the connection without an answer."""
    challenges = challenge_locations(settings, is_served_host=False)
    yield from _server(_listen(settings, machine, "http", "default_server"), *challenges, everything(444))
    listen = _listen(settings, machine, "https", "ssl", "http2", "default_server")
    names = []
    if for_addresses is not None:  # the default server gets the handshakes without a name
        yield from _server(listen, *_certificate_files(for_addresses), everything(444))
        listen = _listen(settings, machine, "https", "ssl")
        names = [line("server_name", "~.")]
    yield from _server(listen, *names, line("ssl_reject_handshake", "on"), everything(444))


def _server(listen: list[Directive], *directives: Directive) -> Iterator[Directive]:
    """A `server` block, or nothing without an address: nginx would choose one itself, for plain HTTP."""
    if listen:
        yield block("server", of=[*listen, *directives])


def _listen(settings: ProxySettings, machine: Machine, scheme: str, *options: str) -> list[Directive]:
    return [line("listen", address, *options) for address in settings.addresses(scheme) if address not in machine.closed]


def _certificate_files(certificate: Certificate) -> list[Directive]:
    """The directives that name a certificate and its key.

    With a variable in its name, here an empty one, nginx reads a file at each handshake.
    """
    file = certificate.copy + ("$is_args" if certificate.is_renewed_in_place else "")
    return [line("ssl_certificate", file), line("ssl_certificate_key", file)]


def _authorities(proxies: Collection[Proxy], machine: Machine) -> Iterator[Directive]:
    if machine.ca_folder:
        yield line("proxy_ssl_conf_command", "VerifyCAPath", machine.ca_folder)
        if any(proxy.grpc for proxy in proxies):
            yield line("grpc_ssl_conf_command", "VerifyCAPath", machine.ca_folder)
