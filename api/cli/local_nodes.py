"""`--node` as the choice between several nodes that a user runs on this machine."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import click

from majula.api.cli.control import CONTROL, local_statuses, status_at
from majula.api.cli.output import printable
from majula.api.local_sockets import find_sockets, run_roots
from majula.api.node_status import NodeStatus
from majula.api.unseen_nodes import check_unseen
from majula.errors import Conflict, NoSuchNode, Unavailable
from majula.system.files import user_id
from majula.system.sockets import is_listening
from majula.system.terminal import command_line


class NodeChoice(click.Option):
    """A `--node` that can choose the node to connect to. That of an invite cannot."""


def find_named(name: str) -> NodeStatus:
    """The node of this user and machine that has this name.

    Raises:
        Conflict: several nodes run, and the name does not choose one of them.
        NoSuchNode: no node answers, or only another one.
    """
    running = list(local_statuses())
    named = [status for status in running if status.node_id == name]
    if len(named) == 1:
        return named[0]
    if len(running) > 1:
        how_many = f"{len(named)} of them are" if named else "none that answers is"
        raise Conflict(f"several nodes run on this machine, and {how_many} named {name!r}", several_nodes=True)
    if not running:
        check_unseen(run_roots(os.environ, user_id()), os.environ, user_id())
    other = f", only {running[0].node_id}" if running else ""
    raise NoSuchNode(f"no node {name!r} of yours answers on this machine{other}")


def address_of_named(name: str) -> str:
    """The address of the node of `find_named`. Raises as that does, or Unavailable if no gateway of it listens."""
    address = _address(find_named(name))
    if address is None:
        raise Unavailable(f"node {name} has no open listener for clients")
    return address


def address_of_local(name: str, *, is_in_mesh: Callable[[], bool]) -> str | None:
    """Return `address_of_named` if only that address leads to the node, or None if the command should connect as usual.

    Args:
        is_in_mesh: asks the node that a client without an address finds whether its mesh has this name.
    """
    from majula.api.sdk.address import find_default_address  # noqa: PLC0415  # `--help` loads no client

    try:
        usual = find_default_address()
    except Conflict:
        return address_of_named(name)
    except NoSuchNode:
        return None  # the command reports it when it connects

    # The node of `majula up` is preferred to all others, but it can pass a request on only within its own mesh.
    sockets = find_sockets(run_roots(os.environ, user_id()), user_id(), CONTROL)
    other_sockets = [socket for socket in sockets if socket.parent != Path(usual.path).parent]
    # The mesh is asked first, so that a local node which hangs delays no command that is meant for the mesh.
    if not other_sockets or is_in_mesh():
        return None
    others = []
    for socket in other_sockets:
        status = status_at(socket)
        if status is not None and status.node_id == name:
            return address_of_named(name)
        if status is not None:
            others.append(status.node_id)
        elif is_listening(socket):
            others.append(f"one in {socket.parent} that does not answer")

    # The command goes on, because a message may wait for a node that joins later.
    if others:
        click.echo(printable(f"warning: the mesh has no node {name!r}; other nodes here are {', '.join(others)}"), err=True)
    return None


def choices(context: click.Context) -> list[str]:
    """For each node that runs, an option with which the running command reaches it."""
    running = list(local_statuses())
    uses = Counter(status.node_id for status in running)
    takes_name = any(isinstance(parameter, NodeChoice) for parameter in context.command.params)
    has_tried_name = bool(context.params.get("node"))  # then it still needs a node to pass the request on
    options = []
    for status in running:
        if takes_name and not has_tried_name and uses[status.node_id] == 1:
            options.append(("--node", status.node_id))
        elif "address" not in context.params:
            options.append(("--run-dir", status.run_dir))
        elif address := _address(status):
            options.append(("--address", address))
    return [command_line(option) for option in options]


def _address(status: NodeStatus) -> str | None:
    return status.unix_socket or status.gateway_url
