"""`majula`: the commands, each loaded when it is used."""

from __future__ import annotations

import click

import majula
from majula.api.cli.lazy import LazyGroup

_MODULES = {
    "audit": "monitoring",
    "call": "traffic",
    "channels": "channels",
    "clients": "monitoring",
    "cluster": "cluster",
    "config": "config",
    "connect": "signaling",
    "cp": "transfers",
    "debug": "debug",
    "demo": "demo",
    "elect": "election",
    "events": "monitoring",
    "expose": "tunnels",
    "init": "node",
    "links": "mesh",
    "log": "debug",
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
    "routes": "mesh",
    "send": "traffic",
    "services": "monitoring",
    "signaling": "signaling",
    "status": "status",
    "sub": "traffic",
    "token": "token",
    "top": "top",
    "topics": "monitoring",
    "trace": "ping",
    "transfers": "transfers",
    "tunnels": "tunnels",
    "why": "mesh",
}
"""The module of this package that has a function named after the command."""


@click.group(cls=LazyGroup, modules=_MODULES, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(majula.__version__, prog_name="majula")
def main() -> None:
    """Majula: programs and devices on many machines talk through one mesh of nodes."""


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
