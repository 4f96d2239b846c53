"""`majula proxies enable`, `disable` and `majula serve`: the short way from a port to a URL."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from majula.api.cli.config import DRY_RUN, print_warnings, show_changes
from majula.api.cli.exits import FAILED, TOO_LATE, unfinished
from majula.api.cli.help_page import Command
from majula.api.cli.logins import YES, confirm_change
from majula.api.cli.output import printable
from majula.api.cli.passwords import password_options, read_password, tell_user
from majula.api.cli.requests import (
    NodeOptions,
    ask,
    complete_node,
    connect,
    is_change_pending,
    mesh_options,
    node_options,
    print_answer,
    show,
)
from majula.api.cli.values import Duration
from majula.config import operations as config
from majula.errors import Conflict, InvalidRequest, LimitReached, MajulaError, NotFound, PermissionDenied, Unavailable
from majula.operations import END
from majula.proxy import operations as proxy
from majula.proxy.operations import ServeRequest, SiteChange, SiteLine, SiteRequest
from majula.system.terminal import command_line
from majula.tunnel import operations as tunnel

if TYPE_CHECKING:
    import majula

_PORTS = {"http": 80, "https": 443}
_SERVICE = re.compile(r"(?:http://)?(?:(?P<host>localhost|[0-9.]+|\[[0-9a-f:.]+\]):)?(?P<port>[0-9]{1,5})/?")
_POLL_S = 0.25
_REFUSALS = (Conflict, InvalidRequest, LimitReached, NotFound, PermissionDenied)
"""The errors after which nothing was stored."""


def _listener(text: str) -> str:
    return f"[::]:{text.removeprefix(':')}" if re.fullmatch(r":?[0-9]+", text) else text


@click.command(cls=Command)
@click.option(
    "--acme",
    "email",
    metavar="EMAIL",
    help="Obtain and renew certificates automatically. With this you agree to the terms of the authority.",
)
@click.option("--acme-directory", "directory", metavar="URL", help="The ACME directory of another authority than Let's Encrypt.")
@click.option("--acme-ca", metavar="FILE", type=os.path.abspath, help="PEM file that the directory is verified with.")
@click.option(
    "--http",
    type=_listener,
    metavar="[IP:]PORT",
    help="Where to listen for HTTP. Default: the present address, else port 80 of IPv4 and IPv6.",
)
@click.option(
    "--https",
    type=_listener,
    metavar="[IP:]PORT",
    help="Where to listen for HTTPS. Default: the present address, else port 443 of IPv4 and IPv6.",
)
@YES
@mesh_options
@unfinished()
def enable(options: NodeOptions, http: str | None, https: str | None, acme_ca: str | None, yes: bool, **acme: str | None) -> None:
    """Open the ports for visitors, without a restart.

    The node's file is changed, too. After `majula proxies disable`, the former ports and sites come back.
    """
    addresses = {scheme: given for scheme, given in (("http", http), ("https", https)) if given is not None}
    acme["ca_file"] = acme_ca
    if https is not None:
        confirm_change(options, config.CHANGE, config.ConfigChangeRequest({"proxy": addresses}), yes=yes)
    asyncio.run(_enable(options, addresses, {key: value for key, value in acme.items() if value is not None}))


async def _enable(options: NodeOptions, addresses: dict[str, str], acme: dict[str, Any]) -> None:
    from majula.api.sdk.config_changes import read_and_change  # noqa: PLC0415  # the help needs no client

    def change_of(document: dict[str, Any]) -> dict[str, Any]:
        present = _proxy_section(document)
        if acme and "email" not in acme and not present.get("acme"):
            raise click.UsageError("--acme-directory and --acme-ca need --acme EMAIL.")
        defaults = {scheme: f"[::]:{port}" for scheme, port in _PORTS.items() if not present[scheme]}
        change: dict[str, Any] = defaults | addresses
        if not present.get("enabled", True):
            change["enabled"] = None
        if acme:
            change["acme"] = acme | {"agree_tos": True}
        return {"proxy": change}

    async with connect(options) as client:
        answer = await read_and_change(client, change_of, node=options.node, timeout_s=options.timeout_s)
        print_warnings(answer.warnings)
        shown: config.ConfigDocument = await client.ask(
            config.SHOW, config.ConfigShowRequest(), node=options.node, timeout_s=options.timeout_s
        )
        not_served = await _why_not_served(client, options)
        no_orders = (await client.ask(proxy.CERTIFICATES, proxy.ProxiesRequest(), node=options.node)).problem
    if not_served or no_orders:
        click.echo("The settings are stored, and the proxy works when this is solved:", err=True)
        for problem in (not_served, no_orders):
            if problem:
                click.echo(printable(f"  {problem}"), err=True)
        sys.exit(FAILED)
    print_answer(options, answer, lambda _: _print_enabled(shown.document))


def _proxy_section(document: Mapping[str, Any]) -> Mapping[str, Any]:
    section: Mapping[str, Any] | None = document.get("proxy")
    if section is None:
        raise InvalidRequest("a signaling server has no proxy: run this at a node")
    return section


async def _why_not_served(client: majula.Client, options: NodeOptions) -> str:
    """Wait until nginx runs or has failed. Empty: it serves all its ports."""
    deadline = asyncio.get_running_loop().time() + options.timeout_s
    while True:
        starting = ""
        try:
            await client.ask(proxy.CONFIG, proxy.ProxiesRequest(), node=options.node)
        except Unavailable as error:
            starting = error.message
        problem: str = (await client.ask(proxy.LIST, proxy.ProxiesRequest(), node=options.node)).problem
        if problem or not starting or asyncio.get_running_loop().time() > deadline:
            return problem or starting
        await asyncio.sleep(_POLL_S)


def _print_enabled(document: Mapping[str, Any]) -> None:
    settings = document["proxy"]
    click.echo(f"the proxy listens on {settings['http']} for HTTP and on {settings['https']} for HTTPS")
    click.echo("certificates are automatic" if settings.get("acme") else "HTTPS needs --acme EMAIL, or proxy.certificates")
    if _offers_443(document):
        click.echo("machines also join and link by port 443")
    click.echo("let a node publish a host:  majula allow NODE serve:HOST")


def _offers_443(document: Mapping[str, Any]) -> bool:
    """Whether members can reach this node through its proxy."""
    settings = document["proxy"]
    return bool(document.get("public")) and (settings.get("public_https_port") == 443 or settings["https"].endswith(":443"))


@click.command(cls=Command)
@YES
@DRY_RUN
@mesh_options
def disable(options: NodeOptions, *, yes: bool, dry_run: bool) -> None:
    """Close the ports for visitors, and stop nginx. The node's file is changed, too.

    Sites, proxies, certificates and settings are kept, and `majula proxies enable` serves them again. Meanwhile no certificate
    is renewed, and machines cannot join or link by port 443.
    """
    shown: config.ConfigDocument = ask(options, config.SHOW, config.ConfigShowRequest())
    present = _proxy_section(shown.document)
    if not (present["http"] or present["https"]) or not present.get("enabled", True):
        unchanged = config.ConfigChangeAnswer(shown.revision, (), dry_run=dry_run)
        print_answer(options, unchanged, lambda _: click.echo("nothing changes: the proxy is not enabled"))
        return
    if "enabled" not in present:
        raise NotFound(f"{shown.document['node_id']} runs an older Majula: update it, and run `majula restart` there")
    request = config.ConfigChangeRequest({"proxy": {"enabled": False}}, dry_run=dry_run)
    confirm_change(options, config.CHANGE, request, yes=yes)

    def render(answer: config.ConfigChangeAnswer) -> None:
        if dry_run or is_change_pending(answer):
            show_changes(answer)
            return
        print_warnings(answer.warnings)
        click.echo("the ports for visitors are closed; sites and proxies are kept, and `majula proxies enable` serves them again")
        if _offers_443(shown.document):
            click.echo("machines cannot join or link by port 443 any more")

    show(options, config.CHANGE, request, render)


def _host(text: str) -> str:
    """The host name in the one spelling that scopes know."""
    host = re.sub(r"^https?://|\.?/?$", "", text.strip().lower())
    if not re.match(f"{proxy.SITE_HOST}{END}", host) or len(host) > proxy.HOST_CHARACTERS:
        raise click.BadParameter(
            f"expected one host name such as photos.example.org, without port and path, other letters than ASCII as xn--;"
            f" got {text!r}"
        )
    return host


def _service(text: str) -> str:
    service = _SERVICE.fullmatch(text.strip().lower())
    if service is None or not 0 < int(service["port"]) <= 0xFFFF:
        raise click.BadParameter(f"expected the port of an HTTP service, such as 3000, [::1]:3000 or 10.0.0.7:80; got {text!r}")
    host = "127.0.0.1" if service["host"] in (None, "localhost") else service["host"]
    return f"{host}:{int(service['port'])}"


@click.command(cls=Command)
@click.argument("service", metavar="[PORT]", type=_service, required=False)
@click.option(
    "--at", default="", metavar="NODE", shell_complete=complete_node, help="The node that visitors reach. Default: this one."
)
@click.option(
    "--host", required=True, type=_host, metavar="HOST", help="The host name of the site. It must lead to the node of --at."
)
@password_options
@click.option("--remove", is_flag=True, help="Remove the site, and withdraw the port if it was exposed for it alone.")
@click.option(
    "--wait",
    "wait_s",
    type=Duration(at_least_s=0, at_most_s=86_400),
    default="1m",
    show_default=True,
    help="How long to wait for the service and the certificate.",
)
@node_options
@unfinished()
def serve(
    options: NodeOptions, service: str | None, *, at: str, host: str, remove: bool, wait_s: float, asks_password: bool, user: str
) -> None:
    """Publish a web service under a host name, and print its URL.

    PORT is a port of 127.0.0.1, or IP:PORT. It is exposed to the node of --at, which needs `majula proxies enable` and
    `majula allow THIS_NODE serve:HOST`. The site stays after this command. Repeating it keeps the password.
    """
    if remove:
        if asks_password or user:
            raise click.UsageError("--remove takes no --password or --user.")
        asyncio.run(_remove(options, at, host, service))
        return
    if service is None:
        raise click.UsageError("Missing argument 'PORT'.")
    request = ServeRequest(host, f"http://{service}", user=user, password=read_password() if asks_password else "")
    line = asyncio.run(_serve(options, at, request, wait_s))
    missing = _missing(line)
    print_answer(options, line, lambda _: None if missing else click.echo(printable(line.url)))
    if missing:
        _end(f"{host} is stored, and works when this is solved: {'; '.join(missing)}", FAILED if _has_failed(line) else TOO_LATE)
    tell_user(line.user, [line.url])
    if line.url.startswith("http:"):
        reason = line.certificate_error or "`majula proxies enable --acme EMAIL` at that node obtains one"
        click.echo(printable(f"It has no certificate: {reason}"), err=True)


async def _serve(options: NodeOptions, at: str, request: ServeRequest, wait_s: float) -> SiteLine:
    async with connect(options) as client:
        at = at or client.node_id
        try:
            change: SiteChange = await client.ask(proxy.SERVE, request, node=at, timeout_s=options.timeout_s)
        except NotFound as error:
            if error.detail.get("operation") != proxy.SERVE.name:
                raise
            raise NotFound(f"{at} or this node runs an older Majula: upgrade it, or use `majula proxies set`") from None
        except InvalidRequest as error:
            if error.detail.get("parameter") != "targets":
                raise
            try:
                shown: config.ConfigDocument = await client.ask(config.SHOW, config.ConfigShowRequest())
            except PermissionDenied:
                raise error from None  # it names the command for somebody who may expose
            change = await _expose_and_serve(client, options, at, request, shown.document["tunnel"]["expose"])
        if change.unused:
            await _withdraw(client, change.unused, at)
        return await _until_ready(client, at, request.host, wait_s)


async def _expose_and_serve(
    client: majula.Client, options: NodeOptions, at: str, request: ServeRequest, exposed: Iterable[Mapping[str, Any]]
) -> SiteChange:
    service = request.url.removeprefix("http://")
    address, _, port = service.rpartition(":")
    nodes: list[str] = []  # the request replaces the list, so it must repeat those that have the port
    for entry in exposed:
        if entry["address"] == address.strip("[]") and list(entry["ports"]) == [port]:
            nodes += entry["nodes"]
    is_new = at not in nodes
    await client.ask(tunnel.EXPOSE, tunnel.ExposeRequest(service, tuple(dict.fromkeys([*nodes, at]))))
    try:
        change: SiteChange = await client.ask(
            proxy.SERVE, replace(request, has_exposed=is_new), node=at, timeout_s=options.timeout_s
        )
    except _REFUSALS:
        if is_new:
            await _withdraw(client, service, at)
        raise
    return change


async def _withdraw(client: majula.Client, service: str, at: str) -> None:
    with suppress(NotFound):  # the user has withdrawn it already, or has widened it since
        await client.ask(tunnel.EXPOSE, tunnel.ExposeRequest(service, (at,), remove=True))


async def _until_ready(client: majula.Client, at: str, host: str, wait_s: float) -> SiteLine:
    """The state when nothing is missing, when an order of the certificate has failed, or at the deadline."""
    deadline = asyncio.get_running_loop().time() + wait_s
    told: set[str] = set()
    while True:
        line: SiteLine = await client.ask(proxy.SITE, SiteRequest(host), node=at)
        missing = _missing(line)
        if not missing or _has_failed(line) or asyncio.get_running_loop().time() >= deadline:
            return line
        for reason in missing:
            if reason not in told:
                told.add(reason)
                click.echo(printable(f"waiting: {reason}"), err=True)
        await asyncio.sleep(_POLL_S)


def _has_failed(line: SiteLine) -> bool:
    return line.certificate in ("failed", "expired") and bool(line.certificate_error)


def _missing(line: SiteLine) -> list[str]:
    """What keeps visitors from the site."""
    obstacles = [line.problem] if line.problem else []
    if line.service_error:
        obstacles.append(f"the service cannot be reached: {line.service_error}")
    if _has_failed(line):
        obstacles.append(f"there is no valid certificate: {line.certificate_error}")
    elif line.certificate in ("pending", "expired"):
        obstacles.append("the certificate is being ordered" if line.certificate == "pending" else "the certificate has expired")
    elif not line.url:
        obstacles.append("that node serves only HTTPS, and has no certificate for the host")
    return obstacles


async def _remove(options: NodeOptions, at: str, host: str, service: str | None) -> None:
    async with connect(options) as client:
        at = at or client.node_id
        try:
            change: SiteChange = await client.ask(proxy.UNSERVE, SiteRequest(host), node=at, timeout_s=options.timeout_s)
        except MajulaError as error:
            if isinstance(error, PermissionDenied):
                click.echo("A site ends by itself when its right is withdrawn.", err=True)
            command = command_line(["majula", "expose", service or "PORT", "--to", at, "--remove"])
            click.echo(printable(f"No port was withdrawn; `{command}` does that in any case."), err=True)
            raise
        if change.unused:
            await _withdraw(client, change.unused, at)
    port = f"{change.unused} is no longer exposed to {at}" if change.unused else "its port stays exposed: it has other uses"
    print_answer(options, change, lambda _: click.echo(printable(f"{host} is removed; {port}")))


def _end(message: str, code: int) -> None:
    click.echo(printable(message), err=True)
    sys.exit(code)
