"""What a node shows of its shares, a page at a time. No state is kept between pages.

node that was asked ->    Request with the action `list`, then Page
the other node      ->    Listed
"""

from __future__ import annotations

import contextlib
import errno
import heapq
import os
import stat
from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Final

import msgspec
from msgspec import Struct

from majula.errors import InvalidRequest, NotBuilt, ProtocolError
from majula.operations import rfc3339
from majula.system.folders import names_in, read_link
from majula.transfer.folders import Tree, check_not_own, is_own, is_plain, status_of
from majula.transfer.operations import FileLine, FilesAnswer, FilesRequest, PageLimit
from majula.transfer.protocol import Pipe, Request, expect, put
from majula.transfer.settings import JOURNAL, PARTIAL, Names, Place, Share, TransferSettings, shown

_PAGE_BYTES: Final = 512 << 10
_SECONDS: Final = range(-62_135_596_800, 253_402_300_800)  # the years 1 to 9999, which RFC 3339 can name

_Lines = Iterable[tuple[bytes, FileLine]]
"""The lines of a listing, each with the name behind which the next page would begin."""


class Page(Struct, frozen=True, array_like=True, tag=64):
    """Asks for one page of a listing."""

    after: Annotated[bytes, msgspec.Meta(max_length=4_096)]
    """The last name of the page before."""
    limit: PageLimit


class Listed(Struct, frozen=True, array_like=True, tag=65):
    """The answer to a `Page`."""

    answer: FilesAnswer


def ask_for_page(pipe: Pipe, request: FilesRequest) -> FilesAnswer:
    """Ask for one page of a listing. Raises the other node's refusal; NotBuilt if it knows no listings."""
    put(pipe, Request("0" * 16, "list", request.path))
    put(pipe, Page(bytes.fromhex(request.after), request.limit))
    try:
        return expect(pipe, Listed).answer
    except ProtocolError:
        raise NotBuilt(f"node {request.peer} runs a version of Majula that cannot list files: upgrade it") from None


def serve_page(pipe: Pipe, path: str, node: str, settings: TransferSettings, resolve: Callable[[Place], Place]) -> None:
    """Answer a node. Raises MajulaError and OSError.

    Args:
        resolve: `shared_place` with the node's own folders and files.
    """
    page = expect(pipe, Page)
    place = settings.place(path, node=node, is_target=False)  # also without a path: it refuses a node that may read nothing
    if not path:
        put(pipe, Listed(_fill(_shares(settings, node, resolve, page.after), page.limit)))
        return
    place = resolve(place)
    with contextlib.closing(Tree(place.root)) as tree:
        answer = _fill(_contents(tree, place, page.after), page.limit)
    put(pipe, Listed(answer))


def _fill(lines: _Lines, limit: int) -> FilesAnswer:
    files: list[FileLine] = []
    size = 0
    last = b""
    for name, line in lines:
        if len(files) == limit or size >= _PAGE_BYTES:
            return FilesAnswer(tuple(files), last.hex())
        files.append(line)
        size += len(msgspec.json.encode(line))
        last = name
    return FilesAnswer(tuple(files))


def _shares(settings: TransferSettings, node: str, resolve: Callable[[Place], Place], after: bytes) -> _Lines:
    """The lines of a node's shares, in the order of `files`, without those that serve nothing."""
    shares = settings.shares_of(node)
    paths = list(dict.fromkeys(b"/" + b"/".join(share.names) for share in shares))
    if after in paths:
        paths = paths[paths.index(after) + 1 :]
    for path in paths:
        try:
            place = resolve(settings.place(os.fsdecode(path), node=node, is_target=False))
            status = os.stat(place.root)
        except InvalidRequest, OSError:
            continue
        may_write = any(share.write and _lies_in(path, share) for share in shares)
        yield path, FileLine(_text(path), "share", 0, stat.S_IMODE(status.st_mode), _modified(status), write=may_write)


def _lies_in(path: bytes, share: Share) -> bool:
    """Whether the path is that of the share, or below it."""
    with_slashes = b"/".join((b"", *share.names, b""))
    return (path + b"/").startswith(with_slashes)


def _contents(tree: Tree, place: Place, after: bytes) -> _Lines:
    """The lines of a folder, by name. Anything else is its own only line."""
    check_not_own(place, place.names, None)  # first: whether it exists is not told either
    status = tree.status(place.names)
    check_not_own(place, place.names, status)
    if status is None:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), shown(place.names))
    is_folder = stat.S_ISDIR(status.st_mode)
    parent = place.names if is_folder else place.names[:-1]
    folder = tree.folder(parent)
    names = _names_after(folder, after) if is_folder else place.names[-1:]
    for name in names:
        if line := _line(place, folder, (*parent, name)):
            yield name, line


def _names_after(folder: int, after: bytes) -> Iterator[bytes]:
    names = [name for name in names_in(folder) if name > after]
    heapq.heapify(names)  # a page needs only the first ones in order
    while names:
        yield heapq.heappop(names)


def _line(place: Place, folder: int, names: Names) -> FileLine | None:
    """The line of one entry of a folder; None: it is gone, or no other node may know of it."""
    name = names[-1]
    if name.endswith((PARTIAL, JOURNAL)):
        return None
    try:
        found = status_of(folder, name)
    except OSError as error:
        if error.errno != errno.EOVERFLOW:  # a time after 2038, on a 32-bit system
            raise
        return None if is_own(place, names, None) else FileLine(_text(name), "other", 0, 0, "")
    if found is None or is_own(place, names, found):
        return None
    mode = stat.S_IMODE(found.st_mode)
    modified = _modified(found)
    if stat.S_ISDIR(found.st_mode):
        return FileLine(_text(name), "folder", 0, mode, modified)
    if is_plain(found, may_be_linked=place.hard_links):
        return FileLine(_text(name), "file", found.st_size, mode, modified)
    if not stat.S_ISLNK(found.st_mode):
        return FileLine(_text(name), "other", 0, 0, "")
    try:
        return FileLine(_text(name), "link", 0, mode, modified, _text(read_link(folder, name)))
    except OSError:  # it was removed or replaced just now
        return None


def _text(name: bytes) -> str:
    return name.decode(errors="backslashreplace")


def _modified(found: os.stat_result) -> str:
    seconds = found.st_mtime_ns // 10**9
    return rfc3339(seconds) if seconds in _SECONDS else ""
