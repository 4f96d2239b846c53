"""`majula serve`: the short way from a port to a URL."""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from majula.api.cli.exits import FAILED, TOO_LATE, unfinished
from majula.api.cli.help_page import Command
from majula.api.cli.output import printable
from majula.api.cli.passwords import password_options, read_password, tell_user
from majula.api.cli.proxies import REWRITE_HOST, UNGUARDED
from majula.api.cli.requests import (
    NodeOptions,
    complete_node,
    connect,
    node_options,
    print_answer,
)
from majula.api.cli.serve_target import Target, find_service, other_commands, parse_target
from majula.api.cli.values import Duration
from majula.config import operations as config
from majula.errors import Conflict, InvalidRequest, LimitReached, MajulaError, NotFound, PermissionDenied
from majula.operations import END, Operation
from majula.proxy import operations as proxy
from majula.proxy.operations import ServeRequest, SiteChange, SiteCheck, SiteLine, SiteRequest
from majula.system.terminal import command_line
from majula.tunnel import operations as tunnel

if TYPE_CHECKING:
    import majula

_POLL_S = 0.25
_REFUSALS = (Conflict, InvalidRequest, LimitReached, NotFound, PermissionDenied)
"""The errors after which nothing was stored."""


def _host(text: str) -> str:
    """The host name in the one spelling that scopes know."""
    host = re.sub(r"^https?://|\.?/?$", "", text.strip().lower())
    if not re.match(f"{proxy.SITE_HOST}{END}", host) or len(host) > proxy.HOST_CHARACTERS:
        raise click.BadParameter(
            f"expected one host name such as photos.example.org, without port and path, other letters than ASCII as xn--;"
            f" got {text!r}"
        )
    return host


def _service(text: str) -> Target:
    try:
        return parse_target(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


@click.command(cls=Command)
@click.argument("target", metavar="[PORT]", type=_service, required=False)
@click.option(
    "--at", default="", metavar="NODE", shell_complete=complete_node, help="The node that visitors reach. Default: this one."
)
@click.option(
    "--host",
    required=True,
    type=_host,
    metavar="HOST",
    help="The host name of the site. It must lead to the node of --at, or to another server that has the site.",
)
@password_options
@REWRITE_HOST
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
    options: NodeOptions, target: Target | None, *, at: str, remove: bool, wait_s: float, asks_password: bool, **site: Any
) -> None:
    """Publish a web service under a host name, and print its URL.

    PORT is a port of localhost, or IP:PORT. It is exposed to the node of --at, which needs `majula proxies enable` and
    `majula allow THIS_NODE serve:HOST`. The site stays after this command. Repeating it keeps the password, but not
    --rewrite-host. It tries the service as a visitor would, and warns if that refuses the host name.
    """
    request = ServeRequest(url="", **site)
    if remove:
        if asks_password or request.user:
            raise click.UsageError("--remove takes no --password or --user.")
        asyncio.run(_remove(options, at, request.host, target))
        return
    if target is None:
        raise click.UsageError("Missing argument 'PORT'.")
    if target.obstacle:
        raise click.UsageError(_refusal(options, target, at, request, asks_password=asks_password))
    if asks_password:
        request = replace(request, password=read_password())
    line, check = asyncio.run(_serve(options, at, target, request, wait_s))
    missing = _missing(line)
    print_answer(options, line, lambda _: None if missing else click.echo(printable(line.url)))
    for warning in _warnings(request, line, check):
        click.echo(printable(warning), err=True)
    if missing:
        code = FAILED if _has_failed(line) else TOO_LATE
        _end(f"{request.host} is stored, and works when this is solved: {'; '.join(missing)}", code)
    tell_user(line.user, [line.url])
    if line.url.startswith("http:"):
        reason = line.certificate_error or "`majula proxies enable --acme EMAIL` at that node obtains one"
        click.echo(printable(f"It has no certificate: {reason}"), err=True)
    elif not line.certificate:
        click.echo(f"The web server in front of that node must pass {request.host} on to it; that was not tried.", err=True)
    if line.other_servers:  # then a certificate does not show where the name leads
        click.echo(printable(_among_servers(at or "this node", request.host, line)), err=True)


def _among_servers(at: str, host: str, line: SiteLine) -> str:
    return (
        f"Visitors come to {at} only while DNS leads {host} there and its ports are open; that was not tried."
        f" This command changes nothing at {' and '.join(line.other_servers)}: each server has its own site and password."
    )


def _refusal(options: NodeOptions, target: Target, at: str, request: ServeRequest, *, asks_password: bool) -> str:
    """Why `serve` cannot take a target, and the commands that can."""
    node, present_user = asyncio.run(_node_and_user(options, at, request.host))
    flags = ["--password"] if asks_password else []
    if user := request.user or present_user:  # without it, `proxies set` would remove the password
        flags += ["--user", user]
    if request.rewrite_host:
        flags.append("--rewrite-host")
    service = asyncio.run(find_service(target, options.address))
    lines = other_commands(target, service, host=request.host, node=node, at=at or node, flags=flags)
    return f"{target.obstacle}. " + "\n".join(map(printable, lines))


async def _node_and_user(options: NodeOptions, at: str, host: str) -> tuple[str, str]:
    """The connected node, and the user with which visitors log in at the present site, as far as the nodes tell."""
    node = "THIS_NODE"
    with suppress(MajulaError):
        async with connect(options) as client:
            node = client.node_id
            site: SiteLine = await client.ask(proxy.SITE, SiteRequest(host), node=at)
            return node, site.user
    return node, ""


def _warnings(request: ServeRequest, line: SiteLine, check: SiteCheck) -> Iterator[str]:
    if check.error:
        yield f"warning: the service could not be tried as a visitor would: {check.error}"
    result = f"visitors get {check.status or 'no answer'} at {check.refused_path}"
    if check.needs_public_name:
        yield f"warning: the service refuses its own address in the header Host: {result}. Leave out --rewrite-host."
    elif check.refused_path:
        header = "X-Forwarded-Host" if request.rewrite_host else "Host"
        yield f"warning: the service refuses {request.host} in the header {header}: {result}"
        yield "Add that name to the allowed hosts in the service's settings."
        if not request.rewrite_host:
            yield "Or repeat this command with --rewrite-host, and with --password unless the service has a login of its own."
    if request.rewrite_host and not line.user:
        yield UNGUARDED


async def _serve(
    options: NodeOptions, at: str, target: Target, request: ServeRequest, wait_s: float
) -> tuple[SiteLine, SiteCheck]:
    async with connect(options) as client:
        at = at or client.node_id
        if request.rewrite_host:
            await _require_rewrite(client, at, request.host)

        async def follow_service() -> None:
            nonlocal request
            url = f"http://{await find_service(target, options.address)}"
            if url != request.url:
                request = replace(request, url=url)
                await _set_site(client, options, at, request)

        await follow_service()
        line = await _until_ready(client, at, request.host, wait_s, follow_service)
        if line.service_error or line.problem:
            return line, SiteCheck()
        return line, await _check(client, at, request.host)


async def _require_rewrite(client: majula.Client, at: str, host: str) -> None:
    """Raise NotFound if a node would ignore `rewrite_host`. That field came with `sites.check`, which changes nothing."""
    try:
        await client.ask(proxy.CHECK_SITE, SiteRequest(host), node=at)
    except NotFound as error:
        if _is_unknown(proxy.CHECK_SITE, error):
            raise NotFound(f"nothing was changed: {_older(at)}, which ignores --rewrite-host; upgrade it") from None


async def _check(client: majula.Client, at: str, host: str) -> SiteCheck:
    """Let the node try the service. The site is served already, so a failure is only a warning."""
    try:
        check: SiteCheck = await client.ask(proxy.CHECK_SITE, SiteRequest(host), node=at)
    except MajulaError as error:
        return SiteCheck(error=_older(at) if _is_unknown(proxy.CHECK_SITE, error) else error.message)
    return check


def _is_unknown(operation: Operation, error: MajulaError) -> bool:
    return isinstance(error, NotFound) and error.detail.get("operation") == operation.name


def _older(at: str) -> str:
    return f"{at} or this node runs an older Majula"


async def _set_site(client: majula.Client, options: NodeOptions, at: str, request: ServeRequest) -> None:
    try:
        change: SiteChange = await client.ask(proxy.SERVE, request, node=at, timeout_s=options.timeout_s)
    except NotFound as error:
        if not _is_unknown(proxy.SERVE, error):
            raise
        raise NotFound(f"{_older(at)}: upgrade it, or use `majula proxies set`") from None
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


async def _until_ready(
    client: majula.Client, at: str, host: str, wait_s: float, follow_service: Callable[[], Awaitable[None]]
) -> SiteLine:
    """The state when nothing is missing, when an order of the certificate has failed, or at the deadline.

    follow_service: is called while the service is away. It may start on the other address of localhost.
    """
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
        if line.service_error:
            await follow_service()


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


async def _remove(options: NodeOptions, at: str, host: str, target: Target | None) -> None:
    async with connect(options) as client:
        at = at or client.node_id
        try:
            change: SiteChange = await client.ask(proxy.UNSERVE, SiteRequest(host), node=at, timeout_s=options.timeout_s)
        except MajulaError as error:
            if isinstance(error, PermissionDenied):
                click.echo("A site ends by itself when its right is withdrawn.", err=True)
            service = await find_service(target, options.address) if target else "PORT"
            command = command_line(["majula", "expose", service, "--to", at, "--remove"])
            click.echo(printable(f"No port was withdrawn; `{command}` does that in any case."), err=True)
            raise
        if change.unused:
            await _withdraw(client, change.unused, at)
    port = f"{change.unused} is no longer exposed to {at}" if change.unused else "its port stays exposed: it has other uses"
    print_answer(options, change, lambda _: click.echo(printable(f"{host} is removed; {port}")))


def _end(message: str, code: int) -> None:
    click.echo(printable(message), err=True)
    sys.exit(code)
