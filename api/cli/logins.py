"""A command asks before it cuts the remote login in which it is typed: its user may have no other way to that machine.

Only a login through a tunnel of the connected node is at stake. That node says for which node it has dialled the login, and a dry
run says what a change would do. `majula.config.changes.logins` has the rules.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from msgspec.structs import replace

from majula.api.cli.output import can_ask, printable
from majula.api.cli.requests import NodeOptions, ask
from majula.api.node_status import NodeStatus
from majula.config import operations as config
from majula.errors import MajulaError
from majula.operations import Operation
from majula.routing import operations as routing
from majula.signaling import operations as signaling
from majula.tunnel import operations as tunnel

if TYPE_CHECKING:
    from majula.system.terminal.logins import SshConnection

YES = click.option("--yes", is_flag=True, help="Do not ask if this may end the remote login in which it is typed.")

_ANSWER_S = 5.0
"""How long a command without --timeout waits for the node."""


class _Carried(NamedTuple):
    """A login that the connected node has dialled. path: the nodes over which it runs, from that one to its origin."""

    origin: tunnel.Origin
    path: tuple[str, ...]


def confirm_change(options: NodeOptions, operation: Operation, request: Any, *, yes: bool, otherwise: str = "") -> None:
    """Ask before a change of the configuration, if it may end this login.

    Args:
        request: it has the field `dry_run`.
        otherwise: a reason to ask at any terminal.
    Raises:
        click.Abort: the answer is no. MajulaError: the node would refuse the change.
    """
    if yes or request.dry_run or not can_ask():
        return
    warning = ""
    if connections := _connections():
        from majula.config.changes.logins import risky_changes  # noqa: PLC0415  # slow to import

        answer: config.ConfigChangeAnswer = ask(options, operation, replace(request, dry_run=True))
        if changes := risky_changes(answer.items):
            warning = _warning(options, connections, partial(_losses, options, changes))
    _confirm(warning or otherwise)


def confirm_removal(options: NodeOptions, node: str, *, yes: bool) -> None:
    """Ask before a node is shut out of the mesh, if this login runs over it. Raises click.Abort."""
    if not yes and can_ask() and (connections := _connections()):
        _confirm(_warning(options, connections, lambda login: [f"it runs over {node}"] if node in login.path else []))


def confirm_stop(find_status: Callable[[], NodeStatus | None], *, yes: bool) -> None:
    """Ask before a node of this machine stops, if it carries this login. Raises click.Abort.

    Args:
        find_status: returns the node's status; None: the node does not run.
    """
    if yes or not can_ask() or not (connections := _connections()) or not (status := find_status()):
        return
    if status.unix_socket is None:
        _confirm(_undecided("it has no Unix socket"))
        return
    options = NodeOptions(status.unix_socket, token="", timeout_s=_ANSWER_S, as_json=False)
    _confirm(_warning(options, connections, lambda login: [f"nobody can log in through {login.path[0]} while it is down"]))


def _connections() -> set[SshConnection]:
    from majula.system.terminal.logins import logins_from_this_machine  # noqa: PLC0415  # scripts need no psutil

    return logins_from_this_machine()


def _confirm(warning: str) -> None:
    if warning:
        click.confirm(f"{printable(warning)}. Go on?", abort=True, err=True)


def _warning(options: NodeOptions, connections: Iterable[SshConnection], losses: Callable[[_Carried], Iterable[str]]) -> str:
    """The warning that a login may end; empty: no login loses anything."""
    try:
        for login in _carried(options._replace(node=""), connections):
            if lost := "; ".join(losses(login)):
                return f"This may end your login, which comes through a tunnel from {login.origin.node}: {lost}"
    except MajulaError as error:  # a node that was not restarted after an update, for example
        return _undecided(error.message)
    return ""


def _undecided(reason: str) -> str:
    return f"This may end your login. The node does not say whether it carries it: {reason}"


def _carried(here: NodeOptions, connections: Iterable[SshConnection]) -> Iterator[_Carried]:
    for connection in connections:
        answer: tunnel.OriginsAnswer = ask(here, tunnel.ORIGINS, tunnel.OriginsRequest(connection.port, connection.source_port))
        for origin in answer.origins:
            route = _route(here, origin.node)
            yield _Carried(origin, route.path if route else (answer.node, origin.node))


def _losses(options: NodeOptions, changes: Sequence[config.ConfigItem], carried: _Carried) -> Iterator[str]:
    from majula.config.changes.logins import Login, losses  # noqa: PLC0415  # slow to import

    before = ask(options, config.SHOW, config.ConfigShowRequest()).document
    changed = before["node_id"]
    node = carried.path[0]
    origin = carried.origin
    links = _links(options, {node, origin.node} - {changed}) if changed in carried.path else []
    # A public node also relays between two members, and is not on their path then.
    relayed = [link.peer for link in links if link.way == "relayed"]
    if changed != node:
        own_links = _links(options._replace(node=""), {origin.node} - {node})
        relayed += [end for link in own_links if link.way == "relayed" for end in (node, link.peer)]
    uses_https = bool(relayed and before["public"]) and not _registered_by_https(options).isdisjoint(relayed)
    login = Login(node=node, origin=origin, links=tuple(links), uses_https=uses_https)
    return losses(login, before, changes)


def _route(options: NodeOptions, destination: str) -> routing.RouteLine | None:
    answer: routing.RoutesAnswer = ask(options, routing.ROUTES, routing.RoutesRequest())
    return next((route for route in answer.routes if route.destination == destination), None)


def _links(options: NodeOptions, destinations: Collection[str]) -> list[routing.LinkLine]:
    """The links by which a node reaches these others."""
    routes = filter(None, (_route(options, destination) for destination in destinations))
    used = {(route.channel, route.next_hop) for route in routes}
    answer: routing.LinksAnswer = ask(options, routing.LINKS, routing.LinksRequest())
    return [link for link in answer.links if (link.channel, link.peer) in used]


def _registered_by_https(options: NodeOptions) -> set[str]:
    """The members that reach a public node through its nginx, which does not pass their ports on."""
    answer: signaling.RegisteredAnswer = ask(options, signaling.NODES, signaling.RegisteredRequest())
    return {line.node for line in answer.nodes if line.address.endswith(":0")}
