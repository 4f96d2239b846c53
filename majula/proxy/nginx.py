"""The configuration of nginx, as the tree of directives that crossplane writes. Relative paths are in nginx's own folder."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final

from msgspec import Struct

from majula.proxy.certificates import Certificate, covering
from majula.proxy.entries import service_of, target_socket
from majula.proxy.operations import Proxy
from majula.proxy.settings import ProxySettings
from majula.proxy.traffic import LOG_FORMAT

Directive = dict[str, Any]

ACCESS_LOG: Final = "access.log"
ERROR_LOG: Final = "error.log"
PID_FILE: Final = "nginx.pid"
REVISION_SOCKET: Final = "nginx.sock"
"""In the run directory. It answers with the revision of the configuration."""

_CHALLENGES: Final = "/.well-known/acme-challenge/"
# `..` as a segment, however often it is encoded. nginx matches the decoded path and passes the raw one on.
_SLASH: Final = r"(/|\x5c|%(25)*(2f|5c))"
_CLIMBING: Final = rf"~*^[^?]*{_SLASH}([.]|%(25)*2e){{2}}({_SLASH}|[;?#]|%(25)*3b|$)"
_HEADERS: Final = {
    "Host": "$host$given_port",
    "Upgrade": "$websocket",
    "Connection": "$connection_upgrade",
    "X-Forwarded-For": "$remote_addr",
    "X-Forwarded-Proto": "$scheme",
    "X-Forwarded-Host": "$host$given_port",
    "X-Forwarded-Prefix": "$stripped",
    "X-Real-IP": "$remote_addr",
    **dict.fromkeys(("Forwarded", "X-Forwarded-Port", "Proxy"), ""),  # empty: removed
}


class Machine(Struct, frozen=True):
    """is_root: else the workers would run as nobody, who cannot open the run directory. ca_file: the system's authorities."""

    run_dir: str
    is_root: bool
    ca_file: str


def _line(name: str, *args: object) -> Directive:
    return {"directive": name, "args": list(map(str, args))}


def _block(name: str, *args: object, of: Iterable[Directive]) -> Directive:
    return _line(name, *args) | {"block": list(of)}


def configuration(
    proxies: Collection[Proxy], certificates: Collection[Certificate], settings: ProxySettings, machine: Machine, revision: str
) -> list[Directive]:
    """The whole file."""
    by_host: dict[str, list[Proxy]] = {}
    for proxy in proxies:
        for host in proxy.hosts:
            by_host.setdefault(host, []).append(proxy)
    http = [*_defaults(), *(_upstream(proxy, machine) for proxy in proxies), *_other_hosts(settings)]
    for host, own in sorted(by_host.items()):
        locations = [location for proxy in own for location in _locations(proxy, settings.ca_file or machine.ca_file)]
        if all(proxy.path != "/" for proxy in own):
            locations.append(_everything(404))  # without it, nginx would serve files
        http += _servers(host, locations, covering(host, certificates) if settings.https else None, settings)
    revision_server = [
        _line("listen", f"unix:{machine.run_dir}/{REVISION_SOCKET}"),
        *(_line("set", name, "") for name in ("$proxy", "$stripped")),  # declares them while there is no proxy
        _line("return", 200, revision),
    ]
    return [
        *([_line("user", "root")] if machine.is_root else []),
        _line("daemon", "off"),
        _line("pid", PID_FILE),
        _line("error_log", ERROR_LOG, "alert"),  # each request past a closed socket is `crit`
        _line("pcre_jit", "on"),
        _line("worker_processes", "auto"),
        _line("worker_shutdown_timeout", "1h"),  # old workers keep WebSockets alive, but not for ever
        _block("events", of=[_line("worker_connections", 8_192)]),
        _block("http", of=[*http, _block("server", of=revision_server)]),
    ]


def origin(scheme: str, host: str, settings: ProxySettings) -> str:
    """Scheme, host and port of a host's URLs."""
    port = (settings.https if scheme == "https" else settings.http).rpartition(":")[2]
    return f"{scheme}://{host}" + ("" if (scheme, port) in (("http", "80"), ("https", "443")) else f":{port}")


def _defaults() -> Iterator[Directive]:
    for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"):
        yield _line(f"{kind}_temp_path", "temp")
    yield _line("log_format", "traffic", LOG_FORMAT)
    yield _line("access_log", "off")
    yield _line("server_tokens", "off")
    yield _line("server_names_hash_bucket_size", 512)
    yield _line("server_names_hash_max_size", 16_384)
    yield _line("ssl_protocols", "TLSv1.2", "TLSv1.3")
    yield _line("ssl_session_cache", "shared:sessions:4m")
    yield _line("client_max_body_size", 0)
    yield _line("proxy_http_version", "1.1")
    yield _line("proxy_buffering", "off")
    yield _line("proxy_request_buffering", "off")
    yield _line("proxy_buffer_size", "16k")
    yield _line("proxy_buffers", 4, "16k")
    yield _line("proxy_redirect", "off")
    yield _line("proxy_next_upstream", "error")
    yield _map("$request_uri", "$is_climbing", _CLIMBING, "1")
    yield _map("$http_host", "$given_port", "~(:[0-9]+)$", "$1")
    yield _map("$http_upgrade", "$websocket", "websocket", "websocket")  # by `h2c` a client would get past all rules
    yield _map("$websocket", "$connection_upgrade", "websocket", "upgrade")
    for name, value in _HEADERS.items():
        yield _line("proxy_set_header", name, value)


def _map(source: str, variable: str, pattern: str, value: str) -> Directive:
    return _block("map", source, variable, of=[_line(pattern, value)])


def _upstream_name(proxy: Proxy) -> str:
    """nginx ignores the case of names; sockets are unique."""
    return f"{proxy.name}-{target_socket(proxy, proxy.targets[0])}"


def _upstream(proxy: Proxy, machine: Machine) -> Directive:
    strategies = {
        "least_connections": [_line("least_conn")],
        "round_robin": [],
        "client": [_line("hash", "$remote_addr", "consistent")],
    }
    # max_fails: the checks decide about health. zone: the workers count connections together, under a lock.
    servers = (
        _line("server", f"unix:{machine.run_dir}/{target_socket(proxy, one)}", f"weight={one.weight}", "max_fails=0")
        for one in proxy.targets
    )
    balancing = [_line("zone", "targets", "4m"), *strategies[proxy.strategy]] if len(proxy.targets) > 1 else []
    return _block("upstream", _upstream_name(proxy), of=[*balancing, *servers, _line("keepalive", 64)])


def _locations(proxy: Proxy, ca_file: str) -> Iterator[Directive]:
    service, strips = service_of(proxy.targets[0].url), proxy.strip and proxy.path != "/"
    inside = [_line("set", "$proxy", proxy.name), _line("set", "$stripped", proxy.path if strips else "")]
    inside.append(_line("access_log", ACCESS_LOG, "traffic", "buffer=64k", "flush=500ms"))
    if proxy.networks:
        inside += [*(_line("allow", network) for network in proxy.networks), _line("deny", "all")]
    inside += [_line(f"proxy_{kind}_timeout", f"{proxy.timeout_s}s") for kind in ("read", "send")]
    if service.scheme == "https":
        inside += [
            _line("proxy_ssl_protocols", "TLSv1.2", "TLSv1.3"),
            _line("proxy_ssl_server_name", "on"),
            _line("proxy_ssl_name", proxy.tls_name or service.host),
        ]
        if proxy.verify:
            inside += [
                _line("proxy_ssl_verify", "on"),
                _line("proxy_ssl_verify_depth", 5),
                _line("proxy_ssl_trusted_certificate", ca_file),
            ]
    inside.append(_line("proxy_pass", f"{service.scheme}://{_upstream_name(proxy)}" + ("/" if strips else "")))
    yield _block("location", proxy.path.removesuffix("/") + "/", of=inside)
    if proxy.path != "/":
        yield _block("location", "=", proxy.path, of=inside)


def _servers(
    host: str, locations: list[Directive], certificate: Certificate | None, settings: ProxySettings
) -> Iterator[Directive]:
    named = [_line("server_name", host), _block("if", "$is_climbing", of=[_line("return", 400)])]
    if certificate is not None:
        files = (_line(name, certificate.copy) for name in ("ssl_certificate", "ssl_certificate_key"))
        yield _block("server", of=[_line("listen", settings.https, "ssl"), *files, *named, *locations])
        locations = [_everything(308, origin("https", "$host", settings) + "$request_uri")]
    if settings.http:
        yield _block("server", of=[_line("listen", settings.http), *named, *_challenges(settings), *locations])


def _other_hosts(settings: ProxySettings) -> Iterator[Directive]:
    """444: nginx closes the connection without an answer."""
    if settings.http:
        yield _block("server", of=[_line("listen", settings.http, "default_server"), *_challenges(settings), _everything(444)])
    if settings.https:
        listen = _line("listen", settings.https, "ssl", "http2", "default_server")
        yield _block("server", of=[listen, _line("ssl_reject_handshake", "on"), _everything(444)])


def _challenges(settings: ProxySettings) -> Iterator[Directive]:
    if settings.challenge_dir:
        yield _block(
            "location",
            _CHALLENGES,
            of=[_line("root", settings.challenge_dir), _line("disable_symlinks", "on", "from=$document_root")],
        )


def _everything(*answer: object) -> Directive:
    return _block("location", "/", of=[_line("return", *answer)])
