"""What nginx does with a request for a proxy: its path, its headers, and who may send it."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_network
from typing import Final

from majula.proxy.directives import Directive, block, line, mapping
from majula.proxy.entries import service_of
from majula.proxy.headers import headers_for_service
from majula.proxy.host_rewrite import rewrite_rules, rewrite_variables, rewritten_headers
from majula.proxy.operations import Proxy
from majula.proxy.passwords import password_file
from majula.proxy.prefixes import add_closing_slash, path_below, prefix_of, prefix_variables, restore_prefix
from majula.proxy.upstreams import upstream_name
from majula.proxy.visitor_log import output
from majula.wire.http_head import SERVICE_HEAD_BYTES

# `..` as a segment, however often it is encoded. nginx matches the decoded path and passes the raw one on.
_SLASH: Final = r"(/|\x5c|%(25)*(2f|5c))"
_CLIMBING: Final = rf"~*^[^?]*{_SLASH}([.]|%(25)*2e){{2}}({_SLASH}|[;?#]|%(25)*3b|$)"
_HEADERS: Final = headers_for_service()
# Commands to nginx in a response. Here they are ordinary headers: no service makes nginx buffer, or fetch another path.
_ACCEL: Final = ("X-Accel-Redirect", "X-Accel-Buffering", "X-Accel-Limit-Rate", "X-Accel-Charset", "X-Accel-Expires")


def request_rules(proxies: Collection[Proxy], trusted_networks: Collection[str], version: tuple[int, ...]) -> Iterator[Directive]:
    """What holds for the requests of all proxies. version: nginx's version."""
    yield line("client_max_body_size", 0)
    yield line("large_client_header_buffers", 4, SERVICE_HEAD_BYTES)
    yield line("underscores_in_headers", "on")
    yield line("absolute_redirect", "off")  # nginx does not know the port that the visitor has used
    if version >= (1, 29):
        yield line("early_hints", "$http2")  # many clients of HTTP/1.1 take them for the final response
    yield line("proxy_http_version", "1.1")
    yield line("proxy_buffering", "off")
    yield line("proxy_request_buffering", "off")
    yield line("proxy_buffers", 4, SERVICE_HEAD_BYTES)
    yield line("proxy_redirect", "off")
    yield line("proxy_headers_hash_bucket_size", 256)
    yield line("variables_hash_bucket_size", 256)
    yield mapping("$request_uri", "$is_climbing", _CLIMBING, "1")
    yield mapping("$http_host", "$given_port", "~(:[0-9]+)$", "$1")
    yield mapping("$http_upgrade", "$websocket", "websocket", "websocket")  # by `h2c` a client would get past all rules
    yield mapping("$websocket", "$connection_upgrade", "websocket", "upgrade")
    yield from prefix_variables(proxies)
    yield from rewrite_variables(proxies)
    yield from _visitor(trusted_networks)
    for module in sorted({"proxy", *map(_module, proxies)}):
        yield line(f"{module}_buffer_size", SERVICE_HEAD_BYTES)
        yield line(f"{module}_next_upstream", "error")
        yield line(f"{module}_ignore_headers", *_ACCEL)
        yield from (line(f"{module}_pass_header", name) for name in ("Server", "Date", *_ACCEL))
        yield from _set_headers(module, _HEADERS)


def host_rules(proxies: Collection[Proxy]) -> Iterator[Directive]:
    """The directives that the proxies of a host share, because one HTTP/2 connection serves them all.

    If its visitor reads nothing, the longest timeout applies.
    """
    yield line("send_timeout", f"{max(proxy.timeout_s for proxy in proxies)}s")


def locations_of(proxy: Proxy, ca_file: str, *, logs_visitors: bool = False) -> Iterator[Directive]:
    """The paths below that of the proxy, and that path itself."""
    module = _module(proxy)
    prefix = prefix_of(proxy)
    timeouts = ("client_body_timeout", "send_timeout", f"{module}_read_timeout", f"{module}_send_timeout")
    log_formats = ("traffic", "visitors") if logs_visitors else ("traffic",)
    inside = [
        line("set", "$proxy", proxy.name),
        line("set", "$stripped", prefix),
        *map(output, log_formats),
        *(line(name, f"{proxy.timeout_s}s") for name in timeouts),
        *_admission(proxy),
        *_own_headers(proxy),
        *rewrite_rules(proxy),
        *_target_tls(proxy, ca_file),
        *_passing(proxy),
    ]
    yield from _locations(proxy, inside, [*inside, add_closing_slash(prefix)] if prefix else inside)


def closed_locations(proxy: Proxy) -> Iterator[Directive]:
    """The locations of a proxy while it waits for a certificate. No browser is asked for the password."""
    inside = [line("return", 503, "This site waits for its HTTPS certificate.")]
    yield from _locations(proxy, inside, inside)


def _locations(proxy: Proxy, below: list[Directive], itself: list[Directive]) -> Iterator[Directive]:
    yield block("location", proxy.path.removesuffix("/") + "/", of=below)
    if proxy.path != "/":
        yield block("location", "=", proxy.path, of=itself)


def _module(proxy: Proxy) -> str:
    """The module of nginx that talks to its targets."""
    return "grpc" if proxy.grpc else "proxy"


def _set_headers(module: str, headers: Mapping[str, str]) -> Iterator[Directive]:
    return (line(f"{module}_set_header", name, value) for name, value in headers.items())


def _visitor(trusted_networks: Collection[str]) -> Iterator[Directive]:
    """Sets `$remote_addr` and `$visitor_scheme`. The visitor is the last address of `X-Forwarded-For` that is not trusted."""
    if not trusted_networks:
        yield mapping("$scheme", "$visitor_scheme", "default", "$scheme")
        return
    # nginx reads neither masks nor zones.
    networks = dict.fromkeys(str(ip_network(re.sub("%[^/]*", "", text), strict=False)) for text in trusted_networks)
    yield from (line("set_real_ip_from", network) for network in networks)
    yield line("real_ip_header", "X-Forwarded-For")
    yield line("real_ip_recursive", "on")
    yield block("geo", "$realip_remote_addr", "$is_trusted", of=[line(network, 1) for network in networks])
    told = [line(f"1:{scheme}", scheme) for scheme in ("http", "https")]
    yield block("map", "$is_trusted:$http_x_forwarded_proto", "$visitor_scheme", of=[line("default", "$scheme"), *told])


def _admission(proxy: Proxy) -> Iterator[Directive]:
    if proxy.networks:
        yield from (line("allow", network) for network in proxy.networks)
        yield line("deny", "all")
    if proxy.user:
        yield line("auth_basic", f"proxy {proxy.name}")  # the bare name could be `off`
        yield line("auth_basic_user_file", password_file(proxy.name))


def _own_headers(proxy: Proxy) -> Iterator[Directive]:
    headers = rewritten_headers(proxy) if proxy.rewrite_host else {}
    if proxy.user:
        headers["Authorization"] = ""  # the service must not learn the password
    if headers:  # a location with a header of its own inherits none
        yield from _set_headers(_module(proxy), _HEADERS | headers)


def _target_tls(proxy: Proxy, ca_file: str) -> Iterator[Directive]:
    module = _module(proxy)
    service = service_of(proxy.targets[0].url)
    if service.scheme == "https":
        yield line(f"{module}_ssl_protocols", "TLSv1.2", "TLSv1.3")
        yield line(f"{module}_ssl_server_name", "on")
        yield line(f"{module}_ssl_name", proxy.tls_name or service.host)
        if proxy.verify:
            yield line(f"{module}_ssl_verify", "on")
            yield line(f"{module}_ssl_verify_depth", 5)
            yield line(f"{module}_ssl_trusted_certificate", ca_file)


def _passing(proxy: Proxy) -> Iterator[Directive]:
    scheme = service_of(proxy.targets[0].url).scheme
    upstream = upstream_name(proxy)
    if proxy.grpc:
        yield line("grpc_pass", f"{scheme.replace('http', 'grpc')}://{upstream}")
    elif prefix := prefix_of(proxy):
        yield line("proxy_pass", f"{scheme}://{upstream}{path_below(prefix)}")
        yield from restore_prefix(prefix)
    else:
        yield line("proxy_pass", f"{scheme}://{upstream}")
