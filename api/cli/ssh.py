"""`majula ssh`: the user's own ssh, through a temporary tunnel.

ssh gets the name and port of the node as those of any host, and its connection from a `ProxyCommand`.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
import socket
import stat
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from getopt import GetoptError, getopt
from typing import NamedTuple
from urllib.parse import unquote

import click

from majula.api.cli.exits import FAILED, unfinished
from majula.api.cli.help_page import Command
from majula.api.cli.requests import NodeOptions, ask, complete_node, connect, node_options, on_stop_signals, print_answer
from majula.api.cli.ssh_config import (
    FDPASS,
    check_node_name,
    config_text,
    proxy_command,
    read_settings,
    shell_command,
    ssh_environment,
)
from majula.api.cli.ssh_keys import DEFAULT_PORT, choose_name, name_of_port, scan_keys
from majula.api.cli.tunnels import warn_if_unreachable
from majula.errors import InvalidRequest, NotFound
from majula.system.sockets import ssh as ssh_socket

_SSH_OPTIONS = "46AaCfGgKkMNnqsTtVvXxYyB:b:c:D:E:e:F:I:i:J:L:l:m:O:o:P:p:Q:R:S:W:w:"
"""The options of ssh(1), for `getopt`."""

_DESTINATION = re.compile(r"(?:(?P<user>.+)@)?(?P<node>[^-@:\s][^@:\s]*)(?::(?P<service>\S+))?")

# macOS allows 103 bytes for the path of a socket, and ssh adds 17 while it makes one.
_CONTROL_PATH_BYTES = 86


class Login(NamedTuple):
    """A command line of `majula ssh`."""

    node: str
    behind: str
    """The machine of the ssh server as `node` sees it; empty: the node's own."""
    port: str
    """The port of the ssh server; empty: ssh chooses it."""
    options: list[tuple[str, str]]
    """The options for ssh, each with its value."""
    command: list[str]
    """The command to run on the server; empty: a shell."""

    def service(self, port: str) -> str:
        """The target of a tunnel to this port."""
        return f"{self.behind}:{port}" if self.behind else port

    def arguments(self, settings: Sequence[str] = (), control_path: str = "") -> list[str]:
        """The arguments of ssh. It takes the first value of a setting, so ours come first; but it takes the last `-S`."""
        options = [("-o", setting) for setting in (f"HostName={self.node}", "CanonicalizeHostname=no", *settings)]
        if self.port:
            options.append(("-p", self.port))
        options += self.options
        if control_path:
            options.append(("-S", control_path.replace("%", "%%")))
        return [*_words(options), "--", self.node, *self.command]

    @property
    def names_a_socket(self) -> bool:
        """Whether the command line names one shared connection, rather than a pattern for all hosts."""
        paths = [value for name, value in self.options if name == "-S"]
        paths += [value for name, value in self.options if name == "-o" and value.strip().lower().startswith("controlpath")]
        return bool(paths) and not any("%" in path for path in paths)


def _words(options: Sequence[tuple[str, str]]) -> list[str]:
    words = []
    for name, value in options:
        takes_value = f"{name[1]}:" in _SSH_OPTIONS
        words += [name, value] if takes_value else [name]
    return words


def _read_options(words: Sequence[str]) -> tuple[list[tuple[str, str]], list[str]]:
    try:
        return getopt(list(words), _SSH_OPTIONS)
    except GetoptError as error:
        raise InvalidRequest(f"ssh: {error.msg}; options of majula stand first") from None


def _without_scheme(destination: str) -> str:
    """The destination without `ssh://`: ssh also takes `ssh://ada@home:2222`."""
    return unquote(destination.removeprefix("ssh://").removesuffix("/")) if destination.startswith("ssh://") else destination


def read_login(words: Sequence[str]) -> Login:
    """Read a command line as ssh does: options may stand before and after the destination.

    Raises:
        InvalidRequest: an option or the destination is invalid.
    """
    before, rest = _read_options(words)
    after, command = _read_options(rest[2:] if rest[1:2] == ["--"] else rest[1:])
    destination = _DESTINATION.fullmatch(_without_scheme(rest[0])) if rest else None
    if destination is None:
        raise InvalidRequest("expected [USER@]NODE[:PORT], such as home or ada@home:2222")
    check_node_name(destination["node"])
    user = [("-l", destination["user"])] if destination["user"] else []
    options = [*before, *user, *after]  # in their order on the line, because ssh takes the first user
    if any(name == "-J" for name, _ in options):
        raise InvalidRequest("-J: a node needs no jump host. For a machine behind a node, write NODE:HOST:PORT")
    # ssh reads a plain port after -p itself, but not HOST:PORT.
    services_of_p = (value for name, value in options if name == "-p" and ":" in value)
    service = destination["service"] or next(services_of_p, "")
    behind, _, port = service.lower().removesuffix("/tcp").rpartition(":")
    if service and not port.isdecimal():
        raise InvalidRequest(f"{service!r} is no port: expected home:2222 or home:10.0.0.7:22")
    return Login(destination["node"], behind, port, options, command)


class _SshCommand(Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """End our options at the first of ssh: click would find its own `-a` in `-oBatchMode=yes`."""
        ours: dict[str, click.Option] = {}
        for parameter in self.get_params(ctx):
            if isinstance(parameter, click.Option):
                ours |= dict.fromkeys(parameter.opts, parameter)
        at = 0
        while at < len(args) and (option := ours.get(args[at].partition("=")[0])):
            is_one_word = option.is_flag or "=" in args[at]
            at += 1 if is_one_word else 2
        is_ended = at >= len(args) or args[at] == "--"
        return super().parse_args(ctx, args if is_ended else [*args[:at], "--", *args[at:]])


@click.command(cls=_SshCommand)
@click.argument("words", nargs=-1, metavar="[USER@]NODE[:PORT] [COMMAND]...", shell_complete=complete_node)
@click.option(
    "--config",
    "prints_config",
    is_flag=True,
    help="Print lines for ~/.ssh/config, with which ssh, scp, rsync, git and editors reach all nodes, or those that follow.",
)
@click.option("--proxy", "is_proxy", is_flag=True, help="Hand ssh a connection to NODE:PORT. The lines of --config run this.")
@node_options
@unfinished()
def ssh(options: NodeOptions, words: tuple[str, ...], prints_config: bool, is_proxy: bool) -> None:
    """Log in to another node with ssh. It needs `majula expose 22` there, and a node on this machine.

    Options of ssh, such as -i and -L, follow those of majula. ssh uses `Host NODE` of its configuration, except for address and
    proxy, and stores a host key for each port of the node. The exit code is that of ssh.
    """
    if prints_config:
        _print_config(options, words)
    elif is_proxy:
        sys.exit(_be_proxy(options, read_login(words)))
    else:
        login = read_login(words)
        program = _find_ssh()
        sys.exit(asyncio.run(_log_in(options, program, login, read_settings(program, login.arguments()))))


def _find_ssh() -> str:
    program = ssh_socket.find_program("ssh")
    if program is None:
        raise NotFound("there is no program ssh in PATH: install the OpenSSH client")
    return program


def _print_config(options: NodeOptions, words: Sequence[str]) -> None:
    from majula.api.sdk.address import parse_address  # noqa: PLC0415  # `--help` loads no client
    from majula.routing import operations as routing  # noqa: PLC0415  # a login does not need it

    ssh_options, named = _read_options(words)
    for node in named:
        check_node_name(node)
    if options.address:
        parse_address(options.address)  # it refuses one with a password
    nodes = named
    if not named:
        answer: routing.NodesAnswer = ask(options, routing.NODES, routing.NodesRequest(all=True))
        nodes = [line.node for line in answer.nodes if not line.is_self]
    text = config_text(_find_ssh(), _words(ssh_options), options, list(dict.fromkeys(nodes)), are_named=bool(named))
    print_answer(options, {"config": text}, lambda _: click.echo(text, nl=False))
    has_token = options.token or os.environ.get("MAJULA_TOKEN")
    if has_token and not (options.token or "").startswith("file:"):
        click.echo("The lines hold no token. For programs without your environment, repeat with --token file:PATH.", err=True)


def _be_proxy(options: NodeOptions, login: Login) -> int:
    """Be the `ProxyCommand` of a plain ssh. The connection outlives the tunnel."""
    if ssh_socket.PASSES_SOCKETS and not stat.S_ISSOCK(os.fstat(1).st_mode):
        raise InvalidRequest("--proxy is a ProxyCommand for OpenSSH with `ProxyUseFdpass yes`: see `majula ssh --config`")
    with ExitStack() as stack:
        with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:  # Windows' usual loop cannot watch a socket
            connection = runner.run(_connect_ssh(options, login, stack))
        if connection is None:
            return FAILED
        ssh_socket.hand_over(connection)
    return 0


async def _connect_ssh(options: NodeOptions, login: Login, stack: ExitStack) -> socket.socket | None:
    async with connect(options) as client, client.tunnel(login.node, login.service(login.port or DEFAULT_PORT)) as address:
        if await warn_if_unreachable(client, "", address):
            return None
        connection = stack.enter_context(ssh_socket.dial(address))
        await _wait_for_greeting(connection, options.timeout_s)
        return connection


async def _wait_for_greeting(connection: socket.socket, timeout_s: float) -> None:
    """Wait until the server greets.

    The greeting shows that the tunnel has accepted the connection, and may close its port. It stays unread, for ssh.
    """
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(connection, readable.set)
    try:
        with suppress(TimeoutError):  # a server may wait for the client's greeting
            await asyncio.wait_for(readable.wait(), timeout_s)
    finally:
        loop.remove_reader(connection)


async def _log_in(options: NodeOptions, program: str, login: Login, settings: Mapping[str, str]) -> int:
    port = settings.get("port", DEFAULT_PORT)
    control_path = _own_control_path(options, login, settings)
    if any(name in ("-O", "-G") for name, _ in login.options):  # these connect to nothing, so the node may be away
        return await _run(program, login.arguments(["ProxyCommand=false"], control_path))

    async with connect(options) as client, client.tunnel(login.node, login.service(port)) as address:
        if await warn_if_unreachable(client, "", address):
            return FAILED

        async def scan(scanned: str) -> set[str]:
            async with client.tunnel(login.node, login.service(scanned)) as at:
                return await scan_keys(at)

        dialer = shell_command([sys.executable, "-I", "-S", ssh_socket.__file__, address])
        ours = [f"ProxyCommand={dialer}", f"ProxyUseFdpass={FDPASS}"]
        host = f"{login.node}/{login.behind}".lower() if login.behind else login.node.lower()
        key_name = await choose_name(host, port, settings, scan)
        # Only where ssh would take another name: an alias with a port matches no host certificate.
        if "hostkeyalias" in settings or key_name != name_of_port(settings.get("hostname", ""), port):
            ours.append(f"HostKeyAlias={key_name}")
        return await _run(program, login.arguments(ours, control_path))


def _own_control_path(options: NodeOptions, login: Login, settings: Mapping[str, str]) -> str:
    """The user's `ControlPath` with an ending for this server; empty: it stays as it is.

    For plain ssh the name may be another host, by its file or by DNS, and a shared connection is used without any check.
    """
    path = settings.get("controlpath", "")
    is_same_for_plain_ssh = not login.behind and settings.get("proxycommand") == proxy_command(options, login.node)
    if not path or login.names_a_socket or is_same_for_plain_ssh:
        return ""
    server = (path, options.address, login.node, login.behind, settings.get("port"))
    ending = f".{hashlib.sha256(ascii(server).encode()).hexdigest()[:8]}"
    folder, name = os.path.split(path)
    room = _CONTROL_PATH_BYTES - len(os.fsencode(f"{folder}/{ending}"))
    return os.path.join(folder, os.fsdecode(os.fsencode(name)[: max(0, room)]) + ending)


async def _run(program: str, arguments: Sequence[str]) -> int:
    process = await asyncio.create_subprocess_exec(program, *arguments, env=ssh_environment())

    def forward(number: int) -> None:
        with suppress(ProcessLookupError):
            process.send_signal(number)

    # ssh restores the terminal before it ends, and then the tunnel closes.
    on_stop_signals(forward)
    code = await process.wait()
    return code if code >= 0 else 128 - code
