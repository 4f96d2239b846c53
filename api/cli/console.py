"""`majula console`: an address of the web console that signs in once, and a browser for it.

The fragment of the address has a single-use token, which `api/http/console/signin.js` spends. A browser sends no fragment to any
server. Other users can read a browser's arguments, so it gets a private file that leads to the address.
"""

from __future__ import annotations

import asyncio
import getpass
import html
import os
import secrets
import socket
import tempfile
import webbrowser
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click

import majula
from majula import findings, roles
from majula.api.cli.help_page import Command
from majula.api.cli.output import print_json, printable
from majula.api.cli.requests import NodeOptions, connect, node_options, run_stoppable
from majula.api.console_address import console_url
from majula.auth import operations as auth
from majula.config import operations as config
from majula.errors import NotFound, Unavailable
from majula.system import files
from majula.system.terminal import HAS_OWN_DESKTOP, command_line
from majula.telemetry import operations as telemetry
from majula.wire.addresses import join_address

VALID_MINUTES = 5
"""How long the link signs in: long enough to forward a port first."""

BROWSER_S = 20.0
"""How long the private file waits for the browser."""

_POLL_S = 0.1
_FORWARDED_PORT = 28080  # not 18080: the other machine's own node may have that


@click.command(cls=Command)
@click.option("--no-browser", is_flag=True, help="Only print the address.")
@node_options
def console(options: NodeOptions, no_browser: bool) -> None:
    """Open the web console in a browser, signed in.

    Standard output has only the address. It signs in once, within five minutes, and gives all rights for 12 hours.
    """
    run_stoppable(_console(options, wants_browser=not no_browser))


async def _console(options: NodeOptions, *, wants_browser: bool) -> None:
    async with connect(options) as client:
        info = await client.info(timeout_s=options.timeout_s)
        shown = await client.ask(config.SHOW, config.ConfigShowRequest(), timeout_s=options.timeout_s)
        gateway = _entry_of(info.gateway, shown.document)
        uses_web_port = (options.address or "").startswith(("http", "ws"))  # then this connection shows that it is open
        if not uses_web_port:
            await _require_open(client, info.gateway, gateway["port"], options.timeout_s)
        plain_url = url_of(gateway, options.address or "")
        url = plain_url
        token = None
        if gateway["auth"] == "token" and info.version.startswith("0.1."):
            _say(f"this node has version {info.version}, whose console asks for a token: `majula token create` makes one")
        elif gateway["auth"] == "token":
            request = auth.TokenCreateRequest(("*:*",), "majula console", expires_in_s=VALID_MINUTES * 60, single_use=True)
            created: auth.TokenCreateAnswer = await client.ask(auth.CREATE, request, timeout_s=options.timeout_s)
            token = created.token
            url = f"{plain_url}#sign-in={created.secret}"
        if options.as_json:
            print_json({"url": url, "token": token})
            return
        if token:
            _say(f"this address signs in once, within {VALID_MINUTES} minutes; keep it secret:")
        click.echo(url)
        if not wants_browser:
            return
        if not has_display(os.environ, has_own_desktop=HAS_OWN_DESKTOP):
            _say("no browser was opened: this machine has no display", *how_to_forward(plain_url, info.node))
            return
        if token:
            is_opened = await _open_privately(client, url, token.id)
        else:
            is_opened = await asyncio.to_thread(webbrowser.open, url)
        if not is_opened:
            _say("no browser has opened the console: open the address yourself")


async def _require_open(client: majula.Client, role: str, port: int, timeout_s: float) -> None:
    """Raise Unavailable unless the gateway has its port. Another program there would get the token from the browser."""
    status: telemetry.StatusAnswer = await client.ask(telemetry.STATUS, telemetry.StatusRequest(), timeout_s=timeout_s)
    for finding in status.findings:
        is_closed = finding.code == findings.LISTENER_CLOSED.name and finding.role == role
        if is_closed and finding.subject.endswith(f":{port}"):  # a gateway has other listeners too
            raise Unavailable(f"there is no console now: {finding.text}")
    if status.state == "starting":  # its findings may still be missing
        raise Unavailable("the node is starting: try again in a moment")


def _say(*lines: str) -> None:
    click.echo("\n".join(map(printable, lines)), err=True)


def _entry_of(role: str, document: Mapping[str, Any]) -> Mapping[str, Any]:
    """The configuration of the gateway with this role."""
    if document.get("signaling"):
        raise NotFound("a signaling server has no console")
    for entry in document["majula_servers"]:
        if f"{roles.GATEWAYS}{entry['port']}" == role:
            return dict(entry)
    raise NotFound(f"{role} is no longer in the configuration: name another gateway by --address")


def url_of(gateway: Mapping[str, Any], address: str) -> str:
    """The console of a gateway, by its configuration and the valid address that the user has given for it, if any."""
    given = urlsplit("" if address.startswith("unix:") else address)
    if given.scheme.startswith(("http", "ws")):
        return console_url(address)  # it may lead through a proxy or a forwarded port
    if given.hostname:
        host = given.hostname
    elif gateway["tls"] and gateway["hosts"]:
        host = gateway["hosts"][0]  # a certificate rarely names the address
    else:
        host = gateway["bind"]
    return console_url(f"{'https' if gateway['tls'] else 'http'}://{join_address(host.strip('[]'), gateway['port'])}")


def has_display(environment: Mapping[str, str], *, has_own_desktop: bool) -> bool:
    """Whether the user would see a browser. Without a display, `webbrowser` starts a text browser, which runs no scripts."""
    if any(environment.get(name) for name in ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY")):
        return True
    return has_own_desktop and "SSH_CONNECTION" not in environment


def how_to_forward(url: str, node: str) -> list[str]:
    """Lines that tell how another machine reaches a console on loopback; none for other consoles."""
    parts = urlsplit(url)
    if parts.hostname not in ("127.0.0.1", "::1", "localhost"):
        return []
    host = "[::1]" if parts.hostname == "::1" else parts.hostname
    port = parts.port or (443 if parts.scheme == "https" else 80)
    forward = command_line([f"{_FORWARDED_PORT}:{host}:{port}"])
    user = "USER"
    with suppress(KeyError, OSError):  # a container's user may have no name
        user = getpass.getuser()
    direct_login = command_line([f"{user}@{socket.gethostname()}"])
    mesh_login = command_line([f"{user}@{node}"])
    return [
        f"on a machine with a browser run one of these, and open the address with {host}:{_FORWARDED_PORT} for {parts.netloc}:",
        f"  ssh -N -L {forward} {direct_login}",
        f"  majula ssh -N -L {forward} {mesh_login}    # through the mesh, after `majula expose 22` here",
    ]


async def _open_privately(client: majula.Client, url: str, token_id: str) -> bool:
    """Open an address that has a secret. Returns whether its token was used."""
    with _leading_file(url) as file:
        if not await asyncio.to_thread(webbrowser.open, file.as_uri()):
            return False
        with suppress(TimeoutError):
            async with asyncio.timeout(BROWSER_S):
                while True:
                    if (await client.token(token_id)).state == "used":
                        return True
                    await asyncio.sleep(_POLL_S)
    return False


@contextmanager
def _leading_file(url: str) -> Iterator[Path]:
    """A page that leads to the address, which only this user can read.

    It is in the home directory, and not hidden: a browser in a snap sees neither /tmp nor hidden files.
    """
    name = f"majula-console-{secrets.token_hex(8)}.html"
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    try:
        path = Path(os.path.expanduser("~"), name).absolute()
        descriptor = files.create_secret(path, flags)
    except OSError:  # the user of a service has no home
        path = Path(tempfile.gettempdir(), name)
        descriptor = files.create_secret(path, flags)
    try:
        with open(descriptor, "w", encoding="utf-8") as page:
            page.write(f'<!doctype html><meta charset="utf-8"><meta http-equiv="refresh" content="0;url={html.escape(url)}">\n')
        yield path
    finally:
        files.remove(path)
