"""`majula`: the commands, each loaded when it is used."""

from __future__ import annotations

import click

import majula
from majula.api.cli.lazy import LazyGroup

_MODULES = {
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
    "First steps": ("up", "invite", "invites", "join", "nodes", "status", "console", "restart", "down", "demo"),
    "Daily jobs": ("ssh", "serve", "expose", "tunnels", "share", "ls", "cp", "transfers", "allow", "deny", "proxies"),
    "Backups": ("backup", "restore"),
    "Messages and calls": ("pub", "sub", "call", "reply", "send", "receive", "store", "topics", "services", "clients"),
    "Agreement between nodes": ("raft", "elect"),
    "The mesh": ("links", "routes", "ping", "trace", "why", "connect", "netcheck"),
    "Monitoring": ("top", "events", "metrics", "audit", "log", "debug"),
}
"""The headings of `--help`. All other commands follow under `_LAST_SECTION`."""

_LAST_SECTION = "Setup"

_LISTS = {
    **{words: words for words in ("allow", "audit", "clients", "events", "expose", "links", "metrics", "nodes", "routes")},
    **{
        words: words
        for words in ("deny", "services", "share", "topics", "config revisions", "proxies certificates", "signaling nodes")
    },
    "elect": "elect status",
    "invites": "invites",
    "node": "nodes",
    "raft": "raft status",
    "raft members": "raft status",
    "signaling": "signaling nodes",
}
"""Words that `list` may follow although they have no such command, and the command that lists."""


class _Root(LazyGroup):
    def resolve_command(self, ctx: click.Context, args: list[str]) -> tuple[str | None, click.Command | None, list[str]]:
        at = args.index("list") if "list" in args else 0
        if meant := _LISTS.get(" ".join(args[:at])):
            args = [*meant.split(), *args[at + 1 :]]
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        left = {name: command for name in self.list_commands(ctx) if (command := self.get_command(ctx, name))}
        width = max(map(len, left))
        limit = formatter.width - width - 4  # the indent and the gap
        for heading, names in (*_SECTIONS.items(), (_LAST_SECTION, tuple(left))):
            rows = [(name.ljust(width), left.pop(name).get_short_help_str(limit)) for name in names if name in left]
            with formatter.section(heading):
                formatter.write_dl(rows)


@click.group(cls=_Root, modules=_MODULES, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(majula.__version__, prog_name="majula")
def main() -> None:
    """Majula: programs and devices on many machines talk through one mesh of nodes.

    \b
    server$ majula up --public HOST   # starts the first node
    server$ majula invite home        # prints an invite
    home$   majula join               # asks for it, and starts the node
    """


@main.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(context: click.Context, shell: str) -> None:
    """Print the completion script for SHELL. Use it so: `source <(majula completion bash)`."""
    from click.shell_completion import get_completion_class  # noqa: PLC0415  # for this command alone

    found = get_completion_class(shell)
    assert found is not None, "click has a class for each of the choices above"
    click.echo(found(context.find_root().command, {}, "majula", "_MAJULA_COMPLETE").source())


if __name__ == "__main__":
    main()
