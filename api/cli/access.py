"""`expose`, `share`, `allow`, `deny`: what other nodes may use of this one. Without arguments each lists what is in force."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from difflib import get_close_matches
from fnmatch import fnmatchcase
from typing import Any

import click
import msgspec

from majula.api.cli.config import DRY_RUN, print_warnings, show_changes
from majula.api.cli.help_page import Command
from majula.api.cli.logins import YES, confirm_change
from majula.api.cli.output import print_table
from majula.api.cli.requests import NodeOptions, ask, complete_node, mesh_options, print_answer, show
from majula.auth.operations import REMOTE_SCOPES
from majula.config import operations as config
from majula.config.changes.tunnels import exposed_service
from majula.errors import NotFound, PermissionDenied, Unavailable
from majula.operations import Operation
from majula.routing import operations as routing
from majula.tunnel import operations as tunnel

_ALL_NODES = ("*",)
_EVERYTHING = ("*:*", "*:>")
"""The two spellings of the scope that covers all others."""

_LOST_CONNECTIONS = "Their open connections end, also a login by `majula ssh`"

_TO = click.option(
    "--to",
    multiple=True,
    default=_ALL_NODES,
    metavar="NODE",
    shell_complete=complete_node,
    help="Only for this node, or for a pattern such as 'garage-*'. May be repeated. Default: every node of the mesh.",
)
_REMOVE = click.option("--remove", is_flag=True, help="Withdraw the access of all nodes, or of those of --to.")


@click.command(cls=Command)
@click.argument("target", metavar="[PORT]", required=False)
@_TO
@click.option("--add", is_flag=True, help="Add the nodes of --to to those that have access. Without it they replace them.")
@_REMOVE
@click.option("--yes", is_flag=True, help="Do not ask if --to takes access from nodes, or if this remote login may end.")
@DRY_RUN
@mesh_options
def expose(
    options: NodeOptions, target: str | None, *, to: tuple[str, ...], add: bool, remove: bool, yes: bool, dry_run: bool
) -> None:
    """Let other nodes reach a port here, by a tunnel or `majula ssh`. The node's file is changed, too.

    PORT is a port of 127.0.0.1, or HOST:PORT, or a network with a range of ports, such as 10.0.0.0/8:8000-8100. NODE:PORT exposes
    a port of that node. Without --to, every node of the mesh may reach the port. Without PORT, it lists the exposed services.
    """
    if target is None:
        _refuse_change("PORT", to != _ALL_NODES, add, remove, dry_run)
        _print_entries(options, "exposed", ("address", "ports", "nodes"), _in_force(options)["tunnel"]["expose"])
        return
    if add and (remove or to == _ALL_NODES):
        raise click.UsageError("--add needs the nodes to add in --to, and no --remove")
    node, _, service = target.partition(":")
    if service and _is_exposing_node(options, node):
        options = options._replace(node=node)
        target = service
    takes_access = False
    if not remove and to != _ALL_NODES:
        to, takes_access = _new_list(options, target, _names(to), adds=add)
    request = tunnel.ExposeRequest(target, to, remove, dry_run)
    confirm_change(options, tunnel.EXPOSE, request, yes=yes, otherwise=_LOST_CONNECTIONS if takes_access else "")
    show(options, tunnel.EXPOSE, request, show_changes)


def _is_exposing_node(options: NodeOptions, name: str) -> bool:
    """Whether the word before the colon is the node of NODE:PORT, rather than the host of HOST:PORT."""
    if not name[:1].isalpha() or name.lower() == "localhost":
        return False
    known: routing.NodesAnswer = ask(options, routing.NODES, routing.NodesRequest())
    return options.node in ("", name) and any(line.node == name for line in known.nodes)


def _new_list(options: NodeOptions, target: str, given: tuple[str, ...], *, adds: bool) -> tuple[tuple[str, ...], bool]:
    """The nodes that a service is to be exposed to, and whether others lose it. Names those: one may be the owner's way in."""
    known = _known_nodes(options, given)
    offers = _offers(options)
    if adds and offers.withheld:
        raise PermissionDenied("--add cannot read the whole list of this node: name all its nodes by --to")
    before = _exposed_to(offers, target)
    if adds:
        return (_ALL_NODES if "*" in before else tuple(dict.fromkeys((*before, *given)))), False
    # The patterns stay beside the nodes that they match: they also stand for nodes that are not known here.
    matched = [node for node in known if _matches(node, before)]
    losing = [node for node in dict.fromkeys((*matched, *before)) if not _matches(node, given)]
    if losing:
        names = ", ".join("every other node" if node == "*" else node for node in losing)
        hint = "" if "*" in before else "; with --add they keep it"
        print_warnings((f"this list replaces the former one of {target}, so these lose access: {names}{hint}",))
    return given, bool(losing)


def _offers(options: NodeOptions) -> config.OffersAnswer:
    """What the node exposes and shares. If the caller may not ask, all of it counts as withheld."""
    try:
        offers: config.OffersAnswer = ask(options, config.OFFERS, config.OffersRequest())
    except PermissionDenied:
        return config.OffersAnswer((), (), withheld=1)
    return offers


def _exposed_to(offers: config.OffersAnswer, target: str) -> list[str]:
    """The nodes and patterns that may reach this service now."""
    service = exposed_service(target)
    nodes: list[str] = []
    for offer in offers.exposed:
        if (offer.address, list(offer.ports)) == service:
            nodes += offer.nodes
    return nodes


def _node_lines(options: NodeOptions) -> Sequence[routing.NodeLine]:
    """The nodes of the mesh; empty: the caller may not list them."""
    try:
        answer: routing.NodesAnswer = ask(options, routing.NODES, routing.NodesRequest(all=True))
    except PermissionDenied, Unavailable:
        return ()
    return answer.nodes


def _known_nodes(
    options: NodeOptions, named: Sequence[str], *, unknown: str = "a node that joins under this name gets access"
) -> list[str]:
    """The names of `_node_lines`. Warns of each name or pattern that fits none."""
    known = [line.node for line in _node_lines(options)]
    if not known:
        return []
    for name in named:
        if not any(fnmatchcase(node, name) for node in known):
            similar = [node for node in known if get_close_matches(name.lower(), [node.lower()], cutoff=0.75)]
            hint = f"did you mean {similar[0]}?" if similar else unknown
            print_warnings((f"no node {name} is known here; {hint}",))
    return known


def _names(to: Sequence[str]) -> tuple[str, ...]:
    """The names in the values of --to, each of which may list several nodes, with commas."""
    return tuple(node.strip() for node in ",".join(to).split(","))


def _matches(node: str, patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(node, pattern) for pattern in patterns)


@click.command(cls=Command)
@click.argument("folder", metavar="[DIR]", required=False, type=click.Path(readable=False))
@_TO
@click.option("--write", is_flag=True, help="Files may also be copied into it.")
@click.option("--outward-links", is_flag=True, help="With --write, also allow symbolic links that point out of the copy.")
@click.option("--hard-links", is_flag=True, help="Files with several hard links may be read, too.")
@_REMOVE
@DRY_RUN
@mesh_options
def share(
    options: NodeOptions,
    folder: str | None,
    *,
    to: tuple[str, ...],
    write: bool,
    outward_links: bool,
    hard_links: bool,
    remove: bool,
    dry_run: bool,
) -> None:
    """Let other nodes use a folder with `majula cp`. The node's file is changed, too.

    Without --to, every node of the mesh may use it. Nodes that have the folder already keep it. Without DIR, it lists the
    shared folders.
    """
    if folder is not None:
        # An empty variable of a script must not share the working directory.
        is_here = folder and (options.is_node_local or not options.node)
        path = os.path.abspath(os.path.expanduser(folder)) if is_here else folder
        if not remove and to != _ALL_NODES:
            _known_nodes(options, _names(to))
        if not _change(options, config.SHARE, config.ShareRequest(path, to, write, remove, dry_run, outward_links, hard_links)):
            return
    else:
        _refuse_change("DIR", to != _ALL_NODES, write, outward_links, hard_links, remove, dry_run)
    entries = _in_force(options)["files"]
    columns = ["path", "nodes", "write", "limit_bytes"]
    for rare_key in ("outward_links", "hard_links"):
        is_used = any(entry.get(rare_key) for entry in entries)
        if is_used:
            columns.append(rare_key)
    _print_entries(options, "shared", columns, entries)


@click.command(cls=Command)
@click.argument("to", metavar="[NODE]", required=False, shell_complete=complete_node)
@click.argument("scopes", metavar="[SCOPE]...", nargs=-1)
@click.option("--remove", is_flag=True, help="Withdraw these scopes.")
@YES
@DRY_RUN
@mesh_options
def allow(options: NodeOptions, to: str | None, scopes: tuple[str, ...], *, remove: bool, yes: bool, dry_run: bool) -> None:
    """Give the clients of another node more rights here. The node's file is changed, too.

    NODE may be a pattern such as 'garage-*'. A SCOPE is a right, written as for tokens, such as admin:tunnels. NODE keeps its
    other scopes, and other nodes keep theirs. Without SCOPE, it lists the rules, or the one for NODE. The first rule that matches
    a node applies.
    """
    _refuse_scope_as_node(to)
    if to is not None and scopes:
        unenforced = _unenforced(options, to, scopes) if remove else []
        request = config.AllowRequest(to, scopes, remove, dry_run)
        confirm_change(options, config.ALLOW, request, yes=yes)
        if not _change(options, config.ALLOW, request, unenforced):
            return
    else:
        _refuse_change("SCOPE", remove, yes, dry_run)
    _print_rules(options, "" if scopes else to or "")


@click.command(cls=Command)
@click.argument("to", metavar="[NODE]", required=False, shell_complete=complete_node)
@click.argument("scopes", metavar="[SCOPE]...", nargs=-1)
@click.option("--remove", is_flag=True, help="Lift these denials.")
@click.option("--yes", is_flag=True, help="Do not ask if NODE loses exposed ports, or if this remote login may end.")
@DRY_RUN
@mesh_options
def deny(options: NodeOptions, to: str | None, scopes: tuple[str, ...], *, remove: bool, yes: bool, dry_run: bool) -> None:
    """Deny another node rights here, whatever is allowed to it. The node's file is changed, too.

    NODE and SCOPE are as for `majula allow`. A denial also stops what NODE offers to this node: 'register:*' its functions,
    'send:*' its client ids, 'raft:*' its groups. '*:*' shuts it out, also from exposed ports and shared folders. A denial binds
    only this node. That of a topic does not reach this node's stores, so a warning names what stays open there, and the denial
    that closes it. Without SCOPE, it lists the rules.
    """
    _refuse_scope_as_node(to)
    if to is not None and scopes:
        unenforced = [] if remove else _unenforced(options, to, scopes)
        takes_ports = False
        if not remove:
            _known_nodes(options, _names([to]), unknown="the denial applies to a node that joins under this name")
            if any(scope.removeprefix("-") in _EVERYTHING for scope in scopes):
                takes_ports = _warn_of_lost_ports(options, _names([to]))
        request = config.DenyRequest(to, scopes, remove, dry_run)
        try:
            confirm_change(options, config.DENY, request, yes=yes, otherwise=_LOST_CONNECTIONS if takes_ports else "")
            is_listed = _change(options, config.DENY, request, unenforced)
        except NotFound as error:
            if "operation" not in error.detail:
                raise
            step = "update it, or withdraw scopes by `majula allow --remove`"
            raise NotFound(f"{options.node or 'the running node'} is older than 0.3.0 and has no `deny`: {step}") from None
        if not is_listed:
            return
    else:
        _refuse_change("SCOPE", remove, yes, dry_run)
    _print_rules(options, "" if scopes else to or "")


def _refuse_scope_as_node(to: str | None) -> None:
    """Refuse a scope in the place of NODE: the command would only list the rules."""
    if to is not None and ":" in to:
        raise click.UsageError(f"NODE is missing before {to!r}: name a node, or '*' for all.")


def send_denials(options: NodeOptions, client: str, node: str) -> list[str]:
    """The rules of this node that keep private messages from such a client id. node: only its rule; empty: all."""
    try:
        rules = _in_force(options)["mesh"]["remote_policy"]
    except PermissionDenied, Unavailable:
        return []
    if node:
        rules = _rule_for(node, rules)
    denials = []
    for rule in rules:
        negated = [scope for scope in rule["allow"] if scope.startswith("-")]  # `allow` may deny too
        for scope in (*rule["deny"], *negated):
            verb, _, pattern = scope.removeprefix("-").partition(":")
            if verb in ("send", "*") and fnmatchcase(client, pattern.replace(">", "*")):
                denials.append(f"{verb}:{pattern} to {', '.join(rule['nodes'])}")
    return denials


def _rule_for(node: str, rules: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """The rule that applies to a node, which is the first that matches it; empty: none does."""
    return [rule for rule in rules if _matches(node, rule["nodes"])][:1]


def _warn_of_lost_ports(options: NodeOptions, nodes: Sequence[str]) -> bool:
    """Name the exposed ports that these nodes lose: one of them may be the owner's way in. Returns whether there are any."""
    lost = [offer for offer in _offers(options).exposed if _overlap(nodes, offer.nodes)]
    if lost:
        ports = ", ".join(f"{offer.address}:{','.join(offer.ports)}" for offer in lost)
        print_warnings((f"*:* also takes these exposed ports from {', '.join(nodes)}: {ports}",))
    return bool(lost)


def _overlap(names: Sequence[str], others: Sequence[str]) -> bool:
    """Whether two lists name a node in common. Either may have patterns."""
    return any(_matches(name, others) for name in names) or any(_matches(other, names) for other in others)


def _unenforced(options: NodeOptions, to: str, scopes: Sequence[str]) -> list[str]:
    """What nodes before 0.3.0 leave of a change that takes these scopes away."""
    lines = _node_lines(options)
    older = [line for line in lines if line.version.startswith(("0.1.", "0.2."))]
    connected = next((line.node for line in lines if line.is_self), "")
    changed = options.node or connected
    for line in older:
        if line.node == changed:
            return [
                f"{changed} runs {line.version}: until it is updated, it sends calls, private messages and Raft requests also to"
                " nodes that it denies them, and its rules do not govern retained values"
            ]
    readers = [line.node for line in older if not _matches(line.node, _names([to]))]
    takes_reading = any(scope.removeprefix("-").startswith(("subscribe:", "*:")) for scope in scopes)
    if readers and takes_reading:
        return [
            f"{to} can still read the retained values that these nodes may read, until they are updated to 0.3.0:"
            f" {', '.join(readers)}"
        ]
    return []


def _print_rules(options: NodeOptions, node: str) -> None:
    """Print all rules, or the one for this node."""
    rules = _in_force(options)["mesh"]["remote_policy"] or [{"nodes": _ALL_NODES, "allow": REMOTE_SCOPES, "deny": ()}]
    if node:
        rules = _rule_for(node, rules)
    _print_entries(options, "rules", ("nodes", "allow", "deny"), rules)


def _change(options: NodeOptions, operation: Operation, request: msgspec.Struct, warnings: Sequence[str] = ()) -> bool:
    """Make a change. Returns whether the new list is to be printed: it says more than the changes of positions in it."""
    answer: config.ConfigChangeAnswer = ask(options, operation, request)
    answer = msgspec.structs.replace(answer, warnings=(*answer.warnings, *warnings))
    is_in_force = not answer.dry_run and all(item.effect == "applied" for item in answer.items)
    if options.as_json or options.node or not is_in_force:
        print_answer(options, answer, show_changes)
        return False
    print_warnings(answer.warnings)
    click.echo(f"in force as revision {answer.revision}:" if answer.items else "nothing changes:")
    return True


def _refuse_change(argument: str, *given: object) -> None:
    """Refuse the options of a change without its argument: they must not end in a list and exit code 0."""
    if any(given):
        raise click.UsageError(f"Missing argument '{argument}'.")


def _in_force(options: NodeOptions) -> Mapping[str, Any]:
    answer: config.ConfigDocument = ask(options, config.SHOW, config.ConfigShowRequest())
    return answer.document


def _print_entries(options: NodeOptions, name: str, keys: Sequence[str], entries: Sequence[Mapping[str, Any]]) -> None:
    def row(entry: Mapping[str, Any]) -> list[object]:
        return [entry[key] or "" for key in keys]

    print_answer(options, {name: entries}, lambda _: print_table(keys, map(row, entries)))
