"""`majula proxies enable` and `disable`: open and close the ports for visitors."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from collections.abc import Mapping
from ipaddress import ip_network
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from majula.api.cli.config import DRY_RUN, print_warnings, show_changes
from majula.api.cli.exits import FAILED, unfinished
from majula.api.cli.help_page import Command
from majula.api.cli.logins import YES, confirm_change
from majula.api.cli.output import printable
from majula.api.cli.requests import (
    NodeOptions,
    ask,
    connect,
    is_change_pending,
    mesh_options,
    print_answer,
    show,
)
from majula.config import operations as config
from majula.errors import (
    ConfigError,
    InvalidRequest,
    NotFound,
    Unavailable,
)
from majula.proxy import operations as proxy

if TYPE_CHECKING:
    import majula

_PORTS = {"http": 80, "https": 443}
_PORT_BEHIND = 18880
_ACME_KEYS = {"email": "email", "directory": "directory", "acme_ca": "ca_file"}
_POLL_S = 0.25
_BEHIND_HINT = "if Caddy or nginx has port 443 of this machine:  majula proxies enable --behind 127.0.0.1"
_RECIPES = """\
for Caddy, put this into the block of each host:
    reverse_proxy {upstream}
for nginx, put this into the server block of each host:
    location / {{
        proxy_pass http://{upstream};
        proxy_http_version 1.1;
        set $visited_host $http_host;
        if ($visited_host = "") {{ set $visited_host $host; }}  # HTTP/3
        proxy_set_header Host $visited_host;
        proxy_set_header X-Forwarded-For $remote_addr;
        proxy_set_header X-Forwarded-Proto $scheme;
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Connection $http_connection;
        proxy_buffering off;
        proxy_request_buffering off;
        proxy_read_timeout 10m;
        client_max_body_size 0;
        client_body_buffer_size 640k;
    }}"""


def _listener(text: str) -> str:
    return f"[::]:{text.removeprefix(':')}" if re.fullmatch(r":?[0-9]+", text) else text


def _network(text: str) -> str:
    network = "127.0.0.1" if text.strip().lower() == "localhost" else text.strip().strip("[]")
    try:
        ip_network(network, strict=False)
    except ValueError:
        raise click.BadParameter(f"expected the IP address of that web server, such as 127.0.0.1; got {text!r}") from None
    return network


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
@click.option(
    "--behind",
    type=_network,
    multiple=True,
    metavar="IP",
    help="Another web server has port 443, and connects from this address or network. Trust it to name each visitor, and listen"
    f" only for HTTP, by default at port {_PORT_BEHIND} of loopback. May be repeated.",
)
@click.option("--direct", is_flag=True, help="Undo --behind: trust no other web server, and listen for HTTPS again.")
@YES
@mesh_options
@unfinished()
def enable(options: NodeOptions, *, behind: tuple[str, ...], direct: bool, yes: bool, **given: str | None) -> None:
    """Open the ports for visitors, without a restart.

    The node's file is changed, too. After `majula proxies disable`, the former ports and sites come back.
    """
    addresses = {scheme: value for scheme, value in given.items() if scheme in _PORTS and value is not None}
    acme = {_ACME_KEYS[name]: value for name, value in given.items() if name in _ACME_KEYS and value is not None}
    if behind and (direct or acme or "https" in addresses):
        raise click.UsageError("--behind takes no --https, --acme or --direct: the other web server has the certificates.")
    wanted = _Wanted(addresses, acme, behind, direct)
    if behind or "https" in addresses:  # members may come by the present port for HTTPS
        shown: config.ConfigDocument = ask(options, config.SHOW, config.ConfigShowRequest())
        confirm_change(options, config.CHANGE, config.ConfigChangeRequest(wanted.change_of(shown.document)), yes=yes)
    asyncio.run(_enable(options, wanted))


class _Wanted(NamedTuple):
    """The options of `enable`."""

    addresses: dict[str, str]
    acme: dict[str, Any]
    behind: tuple[str, ...]
    is_direct: bool

    def change_of(self, document: Mapping[str, Any]) -> dict[str, Any]:
        """The change of the node's configuration. None removes a key."""
        present = _proxy_section(document)
        change = self._behind(present) if self.behind else self._ports(present)
        if not present.get("enabled", True):
            change["enabled"] = None
        if self.acme:
            if "email" not in self.acme and not present.get("acme"):
                raise click.UsageError("--acme-directory and --acme-ca need --acme EMAIL.")
            change["acme"] = self.acme | {"agree_tos": True}
        return {"proxy": change}

    def _ports(self, present: Mapping[str, Any]) -> dict[str, Any]:
        was_behind = present.get("https_in_front", False)
        if was_behind and not self.is_direct:
            if self.acme or "https" in self.addresses:
                raise click.UsageError("the proxy is behind another web server, which serves HTTPS: --direct ends that.")
            return dict(self.addresses)
        change: dict[str, Any] = {scheme: f"[::]:{port}" for scheme, port in _PORTS.items() if was_behind or not present[scheme]}
        if self.is_direct:
            change |= _removed(present, "trusted_networks", "https_in_front")
        return change | self.addresses

    def _behind(self, present: Mapping[str, Any]) -> dict[str, Any]:
        if "https_in_front" not in present:
            raise NotFound("that node runs an older Majula: update it, and run `majula restart` there")
        http = self.addresses.get("http") or self._address_behind(present)
        return {"http": http, "https_in_front": True, "trusted_networks": list(self.behind)} | _removed(present, "https", "acme")

    def _address_behind(self, present: Mapping[str, Any]) -> str:
        """Where to listen without --http. Port 80 is not kept, because the other web server needs it."""
        networks = [ip_network(text, strict=False) for text in self.behind]
        if not all(network.is_loopback for network in networks):
            raise click.UsageError("a web server on another machine or in a container needs --http IP:PORT, where it connects.")
        keeps_port = present["http"] and (present["https_in_front"] or _is_loopback(present["http"]))
        port = present["http"].rpartition(":")[2] if keeps_port else _PORT_BEHIND
        has_ipv4 = any(network.version == 4 for network in networks)
        return f"127.0.0.1:{port}" if has_ipv4 else f"[::1]:{port}"


def _removed(present: Mapping[str, Any], *keys: str) -> dict[str, Any]:
    return {key: None for key in keys if present.get(key)}


def _is_loopback(address: str) -> bool:
    return address.startswith(("127.", "[::1]:"))


async def _enable(options: NodeOptions, wanted: _Wanted) -> None:
    from majula.api.sdk.config_changes import read_and_change  # noqa: PLC0415  # the help needs no client

    async with connect(options) as client:
        try:
            answer = await read_and_change(client, wanted.change_of, node=options.node, timeout_s=options.timeout_s)
        except ConfigError:
            if not wanted.behind and not wanted.addresses:
                click.echo(_BEHIND_HINT, err=True)
            raise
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
    if settings.get("https_in_front"):
        _print_behind(document)
    else:
        click.echo(f"the proxy listens on {settings['http']} for HTTP and on {settings['https']} for HTTPS")
        if settings.get("acme"):
            click.echo("certificates are automatic")
        elif not settings["certificates"]:
            click.echo("HTTPS needs --acme EMAIL, or proxy.certificates")
    if not settings["http"].endswith(":80") and not settings.get("trusted_networks"):
        click.echo(_BEHIND_HINT)
    if _offers_443(document):
        click.echo("machines also join and link by port 443")
    click.echo("let a node publish a host:  majula allow NODE serve:HOST")


def _print_behind(document: Mapping[str, Any]) -> None:
    settings = document["proxy"]
    address = settings["http"]
    trusted = ", ".join(settings["trusted_networks"]) or "nobody"
    click.echo(f"the proxy listens on {address} for HTTP, and trusts {trusted} to name each visitor")
    if not _is_loopback(address):
        click.echo(f"warning: other machines may reach {address} directly, without HTTPS", err=True)
    upstream = re.sub(r"^(\[::\]|0\.0\.0\.0):", "THIS_MACHINE:", address)
    click.echo(_RECIPES.format(upstream=upstream))
    if document.get("public"):
        click.echo("machines cannot join or link by port 443")


def _offers_443(document: Mapping[str, Any]) -> bool:
    """Whether members can reach this node through its proxy."""
    settings = document["proxy"]
    if not document.get("public") or not settings["https"]:
        return False
    return bool(settings.get("public_https_port") == 443 or settings["https"].endswith(":443"))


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
