"""The end of a transfer that reads the files."""

from __future__ import annotations

import contextlib
import os
from typing import Final

from blake3 import blake3

from majula.errors import InvalidRequest, ProtocolError
from majula.system.databases import close_file
from majula.system.files import read_at
from majula.system.folders import is_hole
from majula.transfer.folders import Tree, cause_of, open_plain, stops_all
from majula.transfer.listing import Listing
from majula.transfer.protocol import (
    BLOCK_BYTES,
    EXCLUDED,
    PIECE_BYTES,
    SKIP,
    VERSION,
    Block,
    Done,
    Dropped,
    Entries,
    Entry,
    Hole,
    More,
    Options,
    Pipe,
    Progress,
    Request,
    SourceChanged,
    Unchanged,
    Wanted,
    expect,
    expect_any,
    put,
)
from majula.transfer.settings import Place, shown

_PAGE: Final = 128  # entries of one message; a path has up to 16 KiB
_OLDER: Final = "the other node is of an older version, which"


def send(pipe: Pipe, source: Place, progress: Progress, *, request: Request) -> None:
    """Send a file or folder. When this returns, the other node has on disk all that `progress` does not name as left out.

    Raises MajulaError and OSError.
    """
    options = request.options or Options()
    is_upload = request.action == "receive"
    with contextlib.closing(Tree(source.root)) as tree:
        listing = Listing(tree, source, request, progress)
        offer = listing.offer
        if listing.is_excluded and is_upload:
            progress.leave_out(offer.path_of(), EXCLUDED, is_error=False)
            progress.agree(offer, [], [])
            return
        if options.dry_run and is_upload:
            _check_dry_run(pipe)
        wanted = _offer(pipe, listing, progress)
        progress.agree(offer, listing.files, wanted.offsets)
        if wanted.version < VERSION:
            _name_losses(listing, options, progress)
        for entry, offset in zip(listing.files, wanted.offsets, strict=True):
            if offset == SKIP:
                continue
            names = source.names + entry.names
            try:
                file = open_plain(tree.folder(names[:-1]), names[-1], os.O_RDONLY, may_be_linked=listing.may_be_linked)
                try:
                    is_whole = _send_file(pipe, file, entry, offset, progress, has_holes=wanted.version >= VERSION)
                finally:
                    close_file(file)
                reason = "" if is_whole else "has changed during the copy"
            except FileNotFoundError:
                reason = "was removed during the copy"
            except (OSError, InvalidRequest) as error:
                pipe.read(0)  # raises if the error is the other node's
                if stops_all(error) or not offer.is_folder or wanted.version < VERSION:
                    raise
                reason = f"cannot be read: {cause_of(error)}"
            if not reason:
                put(pipe, Unchanged())
                progress.files += 1
            elif offer.is_folder and wanted.version >= VERSION:
                put(pipe, Dropped(f"it {reason}"))
                progress.leave_out(offer.path_of(entry), f"it {reason}")
            else:
                raise SourceChanged(f"the source {reason}: {shown(names)}")
    if report := expect(pipe, Done).report:
        progress.adopt(report)


def _check_dry_run(pipe: Pipe) -> None:
    """Raise InvalidRequest if the receiver knows no dry runs.

    A node of 0.1.0 ignores the options, and would make the target. It refuses this message before it does anything.
    """
    put(pipe, More())
    try:
        expect(pipe, More)
    except ProtocolError:
        raise InvalidRequest(f"{_OLDER} cannot receive a dry run: nothing was changed") from None


def _offer(pipe: Pipe, listing: Listing, progress: Progress) -> Wanted:
    put(pipe, listing.offer)
    _put_entries(pipe, listing.files)
    answer: More | Wanted = expect_any(pipe, More, Wanted)
    if isinstance(answer, More):
        _put_entries(pipe, listing.others)
        put(pipe, progress.report())
        progress.count(listing.others)
        answer = expect(pipe, Wanted)
    files = listing.files
    offsets = answer.offsets
    if len(offsets) != len(files) or any(offset > entry.size for entry, offset in zip(files, offsets, strict=True)):
        raise ProtocolError("the other node wants what was not offered")
    return answer


def _put_entries(pipe: Pipe, entries: list[Entry]) -> None:
    for at in range(0, len(entries), _PAGE):
        put(pipe, Entries(entries[at : at + _PAGE]))


def _name_losses(listing: Listing, options: Options, progress: Progress) -> None:
    """Say what a receiver of 0.1.0 cannot keep. That is an error only if the user has asked for exact modes."""
    offer = listing.offer
    if options.perms or offer.is_folder or any(entry.hole_bytes or entry.mode not in (0o644, 0o755) for entry in listing.files):
        progress.leave_out(offer.path_of(), f"{_OLDER} keeps no modes, holes or times of folders", is_error=options.perms)
    for entry in listing.beyond_files():
        what = "links" if entry.kind == "link" else "empty folders"
        progress.leave_out(offer.path_of(entry), f"{_OLDER} keeps no {what}", is_error=False)


def _send_file(pipe: Pipe, file: int, entry: Entry, offset: int, progress: Progress, *, has_holes: bool) -> bool:
    """Send a file; False: it is not as it was listed. That is seen at the next block, not only at the end of a long copy."""
    if not offset and 0 < entry.size <= PIECE_BYTES and not entry.hole_bytes:
        return _send_small_file(pipe, file, entry, progress)
    while _is_unchanged(file, entry):
        if offset == entry.size:
            return not read_at(file, 1, offset)  # a file of /proc is longer than its size
        end = min(offset + BLOCK_BYTES, entry.size)
        if has_holes and entry.hole_bytes and is_hole(file, offset, end):
            put(pipe, Hole())
        elif not _send_block(pipe, file, entry, offset, end, pads=has_holes and bool(entry.path)):
            return False
        progress.move(end - offset)
        offset = end
    return False


def _send_small_file(pipe: Pipe, file: int, entry: Entry, progress: Progress) -> bool:
    """Send a file with one read and one check; False: it is not as it was listed."""
    content = read_at(file, entry.size + 1, 0)  # the further byte shows a file that is longer than its size
    if len(content) != entry.size or not _is_unchanged(file, entry):
        return False
    put(pipe, Block(blake3(content).digest()))
    pipe.write(content)
    progress.move(entry.size)
    return True


def _send_block(pipe: Pipe, file: int, entry: Entry, offset: int, end: int, *, pads: bool) -> bool:
    """Send one block; False: the file has changed.

    pads: fill up a block that cannot be completed, so that the stream can go on.
    """
    if end - offset <= PIECE_BYTES:
        piece = read_at(file, end - offset, offset)
        if len(piece) != end - offset:
            return False
        put(pipe, Block(blake3(piece).digest()))
        pipe.write(piece)
        return True
    # The block is read twice, the second time from the cache, so that it is not in memory while the pipe has no room.
    digest = blake3()
    for at in range(offset, end, PIECE_BYTES):
        digest.update(read_at(file, min(PIECE_BYTES, end - at), at))
    put(pipe, Block(digest.digest()))
    for at in range(offset, end, PIECE_BYTES):
        is_good = False
        try:
            piece = read_at(file, min(PIECE_BYTES, end - at), at)
            is_good = len(piece) == min(PIECE_BYTES, end - at) and _is_unchanged(file, entry)
        finally:
            if pads and not is_good:
                pipe.write(bytes(end - at))
        if not is_good:
            return False
        pipe.write(piece)
    return True


def _is_unchanged(file: int, entry: Entry) -> bool:
    found = os.fstat(file)
    return (found.st_size, found.st_mtime_ns) == (entry.size, entry.modified_ns)
