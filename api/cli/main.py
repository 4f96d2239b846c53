"""`majula`: the commands, each loaded when it is used."""

from __future__ import annotations

from itertools import chain

import click

import majula
from majula.api.cli.lazy import LazyGroup

_MODULES = {
    "actors": "actors",
    "allow": "access",
    "audit": "monitoring",
    "backup": "machine",
    "call": "traffic",
    "channels": "channels",
    "clients": "monitoring",
    "cluster": "cluster",
    "config": "config",
    "connect": "signaling",
    "console": "console",
    "cp": "transfers",
    "debug": "debug",
    "demo": "demo",
    "deny": "access",
    "down": "machine",
    "elect": "election",
    "events": "monitoring",
    "expose": "access",
    "init": "node",
    "invite": "invites",
    "invites": "invites",
    "servers": "servers",
    "join": "machine",
    "links": "mesh",
    "log": "debug",
    "ls": "transfers",
    "metrics": "monitoring",
    "netcheck": "signaling",
    "node": "node",
    "nodes": "mesh",
    "ping": "ping",
    "proxies": "proxies",
    "pub": "traffic",
    "raft": "raft",
    "receive": "traffic",
    "reply": "reply",
    "restart": "machine",
    "restore": "machine",
    "routes": "mesh",
    "send": "traffic",
    "serve": "serve",
    "services": "monitoring",
    "share": "access",
    "signaling": "signaling",
    "ssh": "ssh",
    "status": "status",
    "store": "store",
    "sub": "traffic",
    "token": "token",
    "top": "top",
    "topics": "monitoring",
    "trace": "ping",
    "transfers": "transfers",
    "tunnels": "tunnels",
    "up": "machine",
    "why": "mesh",
}
"""The module of this package that has a function named after the command."""

_SECTIONS = {
    "First steps": ("up", "invite", "join", "nodes", "status", "console", "demo"),
    "Daily jobs": ("ssh", "serve", "expose", "tunnels", "share", "ls", "cp", "transfers", "allow", "deny", "proxies"),
    "Messages and calls": ("pub", "sub", "call", "reply", "send", "receive", "store", "topics", "services", "clients", "nats"),
    "Agreement between nodes": ("raft", "elect"),
    "The mesh": ("invites", "servers", "links", "routes", "ping", "trace", "why", "connect", "netcheck"),
    "Monitoring": ("top", "actors", "events", "metrics", "audit", "log", "debug"),
    "This machine": ("restart", "down", "backup", "restore", "config", "token", "completion"),
    "By hand (up, invite and join do this for you)": ("init", "node", "cluster", "channels", "signaling"),
}
"""The headings of `--help`, and the commands under each."""

_LAST_SECTION = "Other commands"
"""The heading for a command that an operation declares and `_SECTIONS` does not name yet."""

_LISTING = (
    *("allow", "audit", "clients", "deny", "events", "expose", "invites", "links", "metrics", "nodes", "routes", "services"),
    *("actors", "servers", "share", "topics", "config revisions", "proxies certificates", "signaling nodes"),
)
"""Commands that list by themselves."""

_LISTS = {words: words for words in _LISTING} | {
    "elect": "elect status",
    "node": "nodes",
    "raft": "raft status",
    "raft members": "raft status",
    "signaling": "signaling nodes",
}
"""Words that `list` may follow although they have no such command, and the command that lists."""


class _Root(LazyGroup):
    def resolve_command(self, ctx: click.Context, args: list[str]) -> tuple[str | None, click.Command | None, list[str]]:
        if "list" in args:
            at = args.index("list")
            if listing_command := _LISTS.get(" ".join(args[:at])):
                args = [*listing_command.split(), *args[at + 1 :]]
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        names = self.list_commands(ctx)
        width = max(map(len, names))  # one column for all sections
        placed = set(chain.from_iterable(_SECTIONS.values()))
        others = [name for name in names if name not in placed]
        for heading, section in (*_SECTIONS.items(), (_LAST_SECTION, others)):
            if section:
                with formatter.section(heading):
                    formatter.write_dl([(name.ljust(width), self._summary(ctx, name)) for name in section])

    def _summary(self, ctx: click.Context, name: str) -> str:
        command = self.get_command(ctx, name)
        assert command is not None, f"`_SECTIONS` names {name}, which is no command"
        return command.get_short_help_str()


@click.group(cls=_Root, modules=_MODULES, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(majula.__version__, prog_name="majula")
def main() -> None:
    """Majula: programs and devices on many machines talk through one mesh of nodes.

    \b
    server$ majula up --public HOST   # starts the first node
    server$ majula invite home        # prints an invite
    home$   majula join               # asks for it, and starts the node

    A machine on its own needs only `majula up`. `majula COMMAND --help` explains a command.
    """


@main.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(context: click.Context, shell: str) -> None:
    """Print the completion script for SHELL. Load it with `source <(majula completion bash)`."""
    from click.shell_completion import get_completion_class  # noqa: PLC0415  # for this command alone

    completer = get_completion_class(shell)
    assert completer is not None, "click has a class for each of the choices above"
    click.echo(completer(context.find_root().command, {}, "majula", "_MAJULA_COMPLETE").source())


if __name__ == "__main__":
    main()
