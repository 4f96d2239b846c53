"""`majula cp`, `majula ls` and `majula transfers`: copy files and folders between nodes."""

from __future__ import annotations

import asyncio
import os
import posixpath
import stat
import sys
from collections import deque
from collections.abc import Callable, Sequence
from itertools import chain
from operator import methodcaller
from shutil import get_terminal_size
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from majula.api.cli.exits import FAILED, exit_code, print_error, unfinished
from majula.api.cli.help_page import Command
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.output import draw, print_json, print_table, printable, seconds, size
from majula.api.cli.requests import NodeOptions, connect, mesh_options, node_options, run_stoppable, show
from majula.errors import Cancelled, Incomplete, InvalidRequest, MajulaError
from majula.system.files import quoted
from majula.system.folders import has_drive, matching_paths, with_home, with_slashes
from majula.system.terminal import is_terminal
from majula.transfer import operations as transfer
from majula.transfer.operations import NO_TIMES, FileLine, TransferLine

if TYPE_CHECKING:
    from majula.api.sdk import Client, State, Transfer

_AHEAD = 64
"""Transfers that are started before their result is read. A node remembers only 100 results."""
_BAR = 20
_KINDS = {"share": stat.S_IFDIR, "folder": stat.S_IFDIR, "file": stat.S_IFREG, "link": stat.S_IFLNK}
_PAGE = 10_000
_ERASE = "\r\x1b[K"
_PEER = click.option("--peer", default="", metavar="NODE", help="The other node. A token for only some nodes needs it.")


@click.command(cls=Command)
@click.argument("sources", metavar="SOURCE...", nargs=-1, required=True, type=click.Path(readable=False))
@click.argument("target", type=click.Path(readable=False))
@click.option("--overwrite", is_flag=True, help="Replace files that exist.")
@click.option("--perms", "-p", is_flag=True, help="Copy modes exactly, also to files that the target has already.")
@click.option("--outward-links", is_flag=True, help="In a download, also make symbolic links that point out of the copy.")
@click.option("--exclude", multiple=True, metavar="PATTERN", help="Do not copy this, such as '*.log'. May be repeated.")
@click.option("--dry-run", "-n", is_flag=True, help="Show what would be copied, and change nothing.")
@click.option(
    "--id", default="", metavar="ID", help="Name the transfer, so that the same command follows it when repeated. For one SOURCE."
)
@click.option("--recursive", "-r", is_flag=True, expose_value=False, help="Has no effect: folders are always copied whole.")
@node_options
@unfinished()
def cp(options: NodeOptions, sources: tuple[str, ...], target: str, *, outward_links: bool, **how: Any) -> None:
    """Copy files and folders to or from another node.

    Either TARGET or each SOURCE is NODE:PATH, where PATH starts at the first folder that NODE shares. TARGET is the folder
    for the copies if it ends with a slash, or if there are several sources. Ctrl-C leaves the transfers running.
    """
    to_node, to_path = _split_unless_local(target)
    if to_node:
        sources = tuple(chain.from_iterable(matching_paths(with_home(word)) for word in sources))
    else:
        to_path = with_home(to_path)
    how["exclude"] = tuple(map(with_slashes, how["exclude"]))
    if len(sources) > 1:
        if how["id"]:
            raise InvalidRequest("--id names one transfer, and each SOURCE is a transfer of its own")
        to_path = posixpath.join(to_path, "")
    starts = []
    for source in sources:
        node, path = ("", source) if to_node and os.path.lexists(source) else _split_unless_local(source)
        if bool(node) == bool(to_node):
            raise InvalidRequest(
                f"exactly one of {source!r} and {target!r} must be NODE:PATH; write ./ before a local name with a colon"
            )
        if node:
            starts.append(methodcaller("download", node, path, _absolute(to_path), outward_links=outward_links, **how))
        else:
            starts.append(methodcaller("upload", to_node, _absolute(path), to_path, **how))
    sys.exit(run_stoppable(_follow_all(options, starts)))


def _split(word: str) -> tuple[str, str]:
    """The node and the path in an argument. As for scp, a colon behind a slash belongs to a local name."""
    if not word:
        raise InvalidRequest("a path cannot be empty; . is the current directory")
    node, colon, path = word.partition(":")
    is_remote = bool(node and colon) and "/" not in with_slashes(node)
    return (node, with_slashes(path)) if is_remote else ("", word)


def _split_unless_local(word: str) -> tuple[str, str]:
    return ("", word) if has_drive(word) else _split(word)


def _absolute(path: str) -> str:
    # `abspath` would drop the name before a `..`, which is wrong if that name is a symbolic link.
    absolute = os.path.realpath(path) if ".." in path.split("/") else os.path.abspath(path)
    names_folder = os.path.basename(path) in ("", ".", "..")
    return os.path.join(absolute, "") if names_folder else absolute


@click.command(cls=Command)
@click.argument("place", metavar="NODE:[PATH]")
@mesh_options
def ls(options: NodeOptions, place: str) -> None:
    """Show another node's shares, or a folder in one.

    Without PATH, it lists the shares. PATH starts at the first share, so `NODE:.` lists that one. No link is followed.
    """
    node, path = _split(place)
    if not node:
        raise InvalidRequest(f"expected NODE: or NODE:PATH, with a colon, not {place!r}")
    asyncio.run(_list_files(options, node, path))


async def _list_files(options: NodeOptions, peer: str, path: str) -> None:
    """List files at another node. Lines are printed as their pages come; JSON is one answer with all."""
    files: list[FileLine] = []
    after = ""
    async with connect(options) as client:
        while True:
            page = await client.list_files(peer, path, after=after, limit=_PAGE, node=options.node, timeout_s=options.timeout_s)
            if options.as_json or not path:
                files += page.files
            elif page.files:
                click.echo("\n".join(printable(_file_row(line)) for line in page.files))
            if not (after := page.next):
                break
    if options.as_json:
        print_json(transfer.FilesAnswer(tuple(files)))
    elif not path:
        print_table(("share", "access"), ((line.name, "read, write" if line.write else "read") for line in files))


def _file_row(line: FileLine) -> str:
    mode = stat.filemode(_KINDS.get(line.kind, 0) | line.mode & 0o7777)
    ending = {"folder": "/", "link": f" -> {line.target}", "other": " (cannot be copied)"}.get(line.kind, "")
    return f"{mode} {size(line.size) if line.kind == 'file' else '':>10}  {line.modified:20}  {line.name}{ending}"


@click.group(cls=LazyGroup, words="transfers")
def transfers() -> None:
    """List, watch and cancel file transfers."""


@transfers.command("list")
@_PEER
@mesh_options
def list_transfers(options: NodeOptions, peer: str) -> None:
    """List the transfers that this node was asked for."""

    def render(answer: transfer.TransfersAnswer) -> None:
        rows = ((line.id, line.state, *_ends(line), _progress(line), line.error) for line in answer.transfers)
        print_table(("id", "state", "from", "to", "progress", "error"), rows)

    show(options, transfer.LIST, transfer.TransfersRequest(peer), render)


@transfers.command()
@click.argument("ids", metavar="ID...", nargs=-1, required=True)
@_PEER
@node_options
@unfinished()
def watch(options: NodeOptions, ids: tuple[str, ...], peer: str) -> None:
    """Show the progress of transfers until they end."""
    sys.exit(run_stoppable(_follow_all(options, [methodcaller("watch_transfer", id, peer) for id in ids])))


@transfers.command()
@click.argument("ids", metavar="ID...", nargs=-1, required=True)
@_PEER
@mesh_options
@unfinished()
def cancel(options: NodeOptions, ids: tuple[str, ...], peer: str) -> None:
    """Cancel transfers, and remove their partial files."""

    def render(line: TransferLine) -> None:
        click.echo(f"{line.id} is cancelled" if line.state == "cancelled" else f"{line.id} had ended already: {line.state}")

    for id in ids:
        show(options, transfer.CANCEL, transfer.TransferCancelRequest(id, peer), render)


async def _follow_all(options: NodeOptions, starts: Sequence[Callable[[Client], Transfer]]) -> int:
    """Follow the transfers to their ends. Returns the exit code of the first failure; the others go on."""
    code = 0
    waiting = deque(starts)
    started: deque[tuple[TransferLine, Transfer]] = deque()
    warned: set[str] = set()

    def on_state(state: State) -> None:
        if started and state.name == "disconnected":
            _note("waiting: the connection to this node is lost")

    async with connect(options, on_state=on_state) as client:
        try:
            while waiting or started:
                starts_next = bool(waiting) and len(started) < _AHEAD
                try:
                    if starts_next:
                        copy = waiting[0](client)
                        started.append((await copy.start(), copy))
                    else:
                        await _follow(options, started[0][1], warned)
                except MajulaError as error:
                    print_error(error)
                    code = code or (FAILED if isinstance(error, Cancelled) else exit_code(error))
                # Only now: after a signal, the user is told of the transfer that was in hand, too.
                if starts_next:
                    waiting.popleft()
                else:
                    started.popleft()
        except asyncio.CancelledError:  # a signal
            _print_how_to_go_on(options, [line for line, _ in started], len(waiting))
            raise
    return code


async def _follow(options: NodeOptions, copy: Transfer, warned: set[str]) -> None:
    has_bar = is_terminal(sys.stderr) and not options.as_json
    reason = ""  # of the last wait: each is told once
    line: TransferLine | None = None
    try:
        async for line in copy:
            if options.as_json:
                print_json(line, is_line=True)
            elif line.state == "waiting" and line.error != reason:
                _note(f"waiting: {printable(line.error)}")
            elif line.state == "failed" and line.code != Incomplete.code:
                _note(printable(f"{' -> '.join(_ends(line))} has failed"))
            reason = line.error
            if has_bar:
                draw(_ERASE + printable(_bar(line))[: get_terminal_size().columns - 1], err=True)
    except Incomplete as error:
        if line is None or options.as_json:  # the start itself has answered so
            raise
        _print_result(_warn_of_times(line, warned))
        raise Incomplete(f"the copy {'would be' if line.dry_run else 'is'} incomplete: see above", **error.detail) from None
    finally:
        if has_bar:
            draw(_ERASE, err=True)
    if line is not None and not options.as_json:
        _print_result(_warn_of_times(line, warned))


def _warn_of_times(line: TransferLine, warned: set[str]) -> TransferLine:
    """Warn of lost times once for all sources. Returns the line without that omission, as no file is missing for it.

    Args:
        warned: the reasons that were printed; it adds to them.
    """
    lost = next((one for one in line.omissions if not one.is_error and one.reason.startswith(NO_TIMES)), None)
    if lost is None:
        return line
    if lost.reason not in warned:
        warned.add(lost.reason)
        _note(printable(f"warning: {lost.reason}; the first is {lost.path}"))
    return replace(line, omissions=tuple(one for one in line.omissions if one is not lost), left_out=line.left_out - 1)


def _print_result(line: TransferLine) -> None:
    for omission in line.omissions:
        _note(printable(f"left out: {omission.path}: {omission.reason}"))
    if line.omissions and line.left_out > len(line.omissions):
        _note(f"left out: {line.left_out - len(line.omissions):,} more")
    for change in line.changes:
        ending = {"folder": "/", "link": " (link)"}.get(change.kind, f" ({size(change.size)})" if change.size else "")
        click.echo(printable(f"{change.action} {change.path}{ending}"))
    if line.total_changes > len(line.changes):
        click.echo(f"and {line.total_changes - len(line.changes):,} more")
    click.echo(printable(_summary(line)))


def _note(text: str) -> None:
    if is_terminal(sys.stderr):
        draw(_ERASE, err=True)
    click.echo(text, err=True)


def _print_how_to_go_on(options: NodeOptions, lines: list[TransferLine], not_started: int) -> None:
    if lines:
        words = [line.id for line in lines]
        if len({line.peer for line in lines}) == 1:
            words += ["--peer", lines[0].peer]
        if options.address:
            words += ["--address", options.address]
        _note("The node goes on copying.")
        for verb in ("watch", "cancel"):
            _note(f"  majula transfers {verb} {' '.join(map(quoted, words))}")
    if not_started:
        _note(f"The last {not_started} may not have started: see `majula transfers list`.")


def _ends(line: TransferLine) -> tuple[str, str]:
    remote = f"{line.peer}:{line.remote_path}"
    return (line.local_path, remote) if line.direction == "upload" else (remote, line.local_path)


def _progress(line: TransferLine) -> str:
    speed = f", {size(line.bytes_per_s)}/s, {seconds(line.left_s)} left" if line.left_s >= 0 else ""
    return f"{size(line.bytes)} of {size(line.total_bytes)}{speed}"


def _bar(line: TransferLine) -> str:
    percent = 100 * line.bytes // max(line.total_bytes, 1)
    state = "" if line.state == "running" else f", {line.state}"
    return f"[{'#' * (percent * _BAR // 100):-<{_BAR}}] {percent:3}% {_progress(line)}{state}"


def _count(number: int, noun: str) -> str:
    return f"1 {noun}" if number == 1 else f"{number:,} {noun}s"


def _summary(line: TransferLine) -> str:
    if line.dry_run:
        parts = [f"dry run: {_count(line.total_changes, 'change')}"]
    else:
        parts = [_count(line.files, "file"), size(line.bytes)]
        if line.links:
            parts.append(_count(line.links, "link"))
    if line.skipped:
        parts.append(f"{line.skipped:,} there already")
    if line.left_out:
        parts.append(f"{line.left_out:,} left out")
    return f"{' -> '.join(_ends(line))} ({', '.join(parts)})"
