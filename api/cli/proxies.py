"""`majula proxies`: HTTP services of the mesh, published by host name and path."""

from __future__ import annotations

import re
from typing import Any

import click
from msgspec.structs import replace

from majula.api.cli.lazy import LazyGroup
from majula.api.cli.numbers import Integer
from majula.api.cli.output import milliseconds, named_values, print_table, printable
from majula.api.cli.passwords import password_options, read_password, tell_user
from majula.api.cli.requests import NodeOptions, ask, mesh_options, show
from majula.api.cli.values import Duration
from majula.proxy import operations as proxy
from majula.proxy.operations import (
    ProxiesAnswer,
    ProxyLine,
    ProxyTarget,
    ProxyTargetLine,
    ProxyTraffic,
    require_password,
    require_rewrite,
)

_TARGET = "URL[,node=NODE][,weight=N]"
_SERVICE = re.compile(r"(?!localhost:|[0-9.]+:)(?P<node>[\w.-]+):(?:(?P<host>[^/]+):)?(?P<port>[0-9]+)")
"""NODE:PORT or NODE:HOST:PORT, as for tunnels. An address in place of the node is a URL without its scheme."""

REWRITE_HOST = click.option(
    "--rewrite-host",
    is_flag=True,
    help="The service gets its own address in the header Host. Add --password unless it has a login of its own.",
)
UNGUARDED = "warning: with --rewrite-host, the service takes every visitor for a local one. Add --password unless it has a login."


@click.group(cls=LazyGroup, words="proxies", modules={"enable": "proxy_ports", "disable": "proxy_ports"})
def proxies() -> None:
    """Publish HTTP services by host name and path.

    For one service under one host name, `majula serve` is shorter.
    """


def _name(text: str) -> str:
    if not re.fullmatch(proxy.NAME, text):
        raise click.BadParameter(f"expected a name {proxy.NAME_IN_WORDS}; got {text!r}")
    return text


def _target(text: str) -> ProxyTarget:
    url, *parts = (part.strip() for part in text.split(","))
    given = {}
    for part in parts:
        name, _, value = part.partition("=")
        if name in ("node", "weight") and value:
            given[name] = value
    has_invalid_part = len(given) < len(parts)  # unknown, empty or repeated
    service = None if "node" in given else _SERVICE.fullmatch(url)
    if has_invalid_part or not (service or "://" in url):
        raise click.BadParameter(f"expected NODE:PORT or {_TARGET}, such as http://127.0.0.1:3000,node=garage; got {text!r}")
    if service:
        url = f"http://{service['host'] or '127.0.0.1'}:{service['port']}"
        given["node"] = service["node"]
    weight = given.get("weight", "1")
    if not weight.isdecimal() or not 1 <= int(weight) <= 100:
        raise click.BadParameter(f"a weight is a number from 1 to 100, not {weight!r}")
    return ProxyTarget(url, given.get("node", ""), int(weight))


@proxies.command("set")
@click.argument("name", type=_name)
@click.option(
    "--host", "hosts", metavar="HOST", multiple=True, required=True, help="A host name, or *.example.org. May be repeated."
)
@click.option(
    "--to",
    "targets",
    type=_target,
    multiple=True,
    required=True,
    metavar=_TARGET,
    help="A target: the URL of a service, as its node sees it, or NODE:PORT for plain HTTP. Without node= and weight=, it is at"
    " this node and has weight 1. May be repeated.",
)
@click.option("--path", default="/", metavar="PATH", help="Serve only this path and those below it.")
@click.option("--strip", is_flag=True, help="The service gets the path without --path.")
@click.option(
    "--strategy",
    type=click.Choice(("least_connections", "load", "round_robin", "client")),
    default="least_connections",
    show_default=True,
    help="How a target is chosen. load means least_connections. With client, each visitor's address stays at one target.",
)
@click.option(
    "--check",
    default="",
    metavar="PATH",
    help="A healthy target answers this path with a status below 400. Default: connecting suffices.",
)
@click.option(
    "--check-interval",
    "check_interval_s",
    type=Duration(at_least_s=0.1, at_most_s=3_600),
    default="2s",
    show_default=True,
    help="Time between two checks of a target. With the default, a lone one at another node is checked once a minute.",
)
@click.option(
    "--check-timeout",
    "check_timeout_s",
    type=Duration(at_least_s=0.1, at_most_s=300),
    default="2s",
    show_default=True,
    help="How long a check waits.",
)
@click.option(
    "--check-failures",
    type=Integer(1, 100),
    default=2,
    show_default=True,
    help="Failed checks in a row after which a target gets no requests.",
)
@click.option(
    "--idle-timeout",
    type=Duration(at_least_s=1, at_most_s=604_800),
    default="10m",
    show_default=True,
    help="Silence after which a request or WebSocket is cut.",
)
@click.option(
    "--network",
    "networks",
    metavar="NETWORK",
    multiple=True,
    help="Serve only this network, such as 10.0.0.0/8. May be repeated.",
)
@password_options
@REWRITE_HOST
@click.option("--grpc", is_flag=True, help="The targets speak gRPC. Visitors reach them by HTTPS.")
@click.option("--verify/--no-verify", default=True, help="Whether the certificate of https targets is verified. Default: it is.")
@click.option("--tls-name", default="", metavar="NAME", help="The name in that certificate. Default: the host of the targets.")
@click.option("--dry-run", is_flag=True, help="Check everything, and change nothing.")
@mesh_options
def set_proxy(options: NodeOptions, idle_timeout: float, asks_password: bool, **fields: Any) -> None:
    """Add the proxy NAME, or replace it as a whole. Prints its URLs when it is served.

    The node needs `majula proxies enable`, and `majula expose` must allow each service at its node.
    """
    request = proxy.ProxySetRequest(timeout_s=round(idle_timeout), password=read_password() if asks_password else "", **fields)
    if request.password or request.user:
        require_password(ask(options, proxy.SET, replace(request, dry_run=True)))
    if request.rewrite_host:
        require_rewrite(ask(options, proxy.SET, replace(request, dry_run=True)))

    def render(line: ProxyLine) -> None:
        for url in line.urls:
            click.echo(printable(url))
        tell_user(line.entry.user, line.urls)
        if line.warning:
            click.echo(printable(f"warning: {line.warning}"), err=True)
        if line.entry.rewrite_host and not line.entry.user:
            click.echo(UNGUARDED, err=True)
        if line.entry.grpc and any(url.startswith("http:") for url in line.urls):
            click.echo("gRPC needs HTTP/2, which a host has only with a certificate.", err=True)
        if len(line.urls) < len(line.entry.hosts):
            click.echo("A host is not served until it has a certificate: see `majula proxies certificates`.", err=True)
        for target in line.targets:
            if target.error:
                click.echo(printable(f"{target.url} at {target.node} cannot be reached now: {target.error}"), err=True)
        if request.dry_run:
            click.echo("dry run: nothing was changed")

    show(options, proxy.SET, request, render)


@proxies.command("list")
@click.option("--watch", is_flag=True, help="Repeat each second until Ctrl-C.")
@mesh_options
def list_proxies(options: NodeOptions, watch: bool) -> None:
    """List the proxies and their targets, with health and traffic. --json has the whole entries."""
    show(options, proxy.LIST, proxy.ProxiesRequest(), _print_proxies, watch=watch)


def _print_proxies(answer: ProxiesAnswer) -> None:
    print_table(
        ("proxy", "urls", "requests", "latency", "certificate expires", "last error"),
        (
            (line.name, line.urls, *_traffic(line.traffic), line.certificate_expires, line.traffic.error)
            for line in answer.proxies
        ),
    )
    if answer.proxies:
        click.echo()
        rows = []
        for line in answer.proxies:
            rows += [(line.name, *_target_row(target)) for target in line.targets]
        print_table(("proxy", "node", "target", "state", "requests", "latency", "last error"), rows)
    if answer.problem:
        click.echo(f"not served as listed: {printable(answer.problem)}", err=True)


def _target_row(target: ProxyTargetLine) -> tuple[str, ...]:
    state = "pending" if target.state == "up" and not target.has_passed else target.state
    return target.node, target.url, state, *_traffic(target.traffic), target.error or target.traffic.error


def _traffic(traffic: ProxyTraffic) -> tuple[str, str]:
    """The cells for requests and latency."""
    requests = named_values(dict(sorted(traffic.requests.items())))
    latency = milliseconds(traffic.latency_ms) if traffic.requests else ""
    return requests, latency


@proxies.command("certificates")
@mesh_options
def list_certificates(options: NodeOptions) -> None:
    """List the certificates of the proxies."""
    show(options, proxy.CERTIFICATES, proxy.ProxiesRequest(), _print_certificates)


def _print_certificates(answer: proxy.CertificatesAnswer) -> None:
    print_table(
        ("file", "names", "expires", "hosts", "state", "next order", "why", "last error"),
        (
            (
                certificate.file,
                certificate.names,
                certificate.expires,
                certificate.hosts,
                certificate.state,
                certificate.next_order,
                certificate.next_order_reason,
                certificate.error or certificate.problem,
            )
            for certificate in answer.certificates
        ),
    )
    if answer.problem:
        click.echo(printable(answer.problem), err=True)


@proxies.command("config")
@mesh_options
def show_configuration(options: NodeOptions) -> None:
    """Print the configuration with which nginx runs."""
    show(
        options,
        proxy.CONFIG,
        proxy.ProxiesRequest(),
        lambda answer: click.echo("\n".join(map(printable, answer.text.splitlines()))),
    )
