"""What the two ends of a transfer say in their stream. Each message is its length in four bytes, then MessagePack.

    node that was asked ->    Request
    sender              ->    Offer, then Entries until all files are named
    receiver            ->    for a folder: More
    sender              ->    after More: Entries until all folders and links are named, then a Report of what is left out
    receiver            ->    Wanted
    sender              ->    for each wanted file: Hole, or Block with its bytes behind it, as often as needed; then Unchanged.
                              Dropped ends a file of a folder at any of these places
    receiver            ->    Done

A node of 0.1.0 ignores the fields that it does not know. It names no `version` and never says `More`, so it gets only files.

The sender does not wait between files, so many small ones are under way at once. Either end refuses by resetting the
stream, with the reason `CODE: MESSAGE`.
"""

from __future__ import annotations

import functools
import operator
from typing import Annotated, Any, Final, Literal, Protocol

import msgspec
from msgspec import Struct

from majula.errors import (
    Cancelled,
    Conflict,
    ConnectionLost,
    DiskFull,
    InternalError,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NotFound,
    Overloaded,
    PermissionDenied,
    ProtocolError,
)
from majula.messages.base import DECODE_ERRORS, prepare_for_threads
from majula.transfer.operations import PathText
from majula.transfer.settings import shown

VERSION: Final = 2
BLOCK_BYTES: Final = 1 << 20
PIECE_BYTES: Final = 256 << 10
"""The size of the pieces in which each end handles a block, to hold little memory. The other end does not see them."""
MAX_FILES: Final = 100_000
MAX_OTHERS: Final = 200_000
"""The most folders and links of one transfer."""
MAX_PATH_BYTES: Final = 16 << 20
"""The most bytes in the paths of all files of one transfer together."""
MAX_NAMED: Final = 1_000
MAX_NAMED_CHARACTERS: Final = 100_000
"""The most characters of each list in `Progress`. Its counts go on beyond that."""
SKIP: Final = -1
EXCLUDED: Final = "a pattern of `exclude` matches the source itself"

_MESSAGE_BYTES: Final = 4 << 20

_Size = Annotated[int, msgspec.Meta(ge=0, le=1 << 60)]


class SourceChanged(Conflict):
    """The source has changed while it was copied."""


class WrongDigest(ProtocolError):
    """A block does not have its digest.

    Args:
        block: tells it from the other blocks of the transfer.
    """

    def __init__(self, message: str, *, block: str) -> None:
        super().__init__(message)
        self.block = block


class Options(Struct, frozen=True):
    """What the user has asked for. Both ends get it in the `Request`.

    Args:
        perms: copy modes exactly, also to files that the target has already.
        outward_links: a download may make links that point outward. For an upload, only the receiver's share decides.
        exclude: patterns, as `majula.transfer.exclusions` reads them.
        dry_run: change nothing, and fill `Progress.changes`.
    """

    perms: bool = False
    outward_links: bool = False
    exclude: Annotated[tuple[Annotated[str, msgspec.Meta(max_length=1_024)], ...], msgspec.Meta(max_length=256)] = ()
    dry_run: bool = False


class Omission(Struct, frozen=True):
    """Something that the copy lacks.

    Args:
        path: its path from the source's name on, such as `project/logs/today`.
        is_error: the transfer must not end as `done`. False for what no copy has, such as a socket.
    """

    path: str
    reason: str
    is_error: bool


class Change(Struct, frozen=True):
    """What a dry run would do.

    path: the path from the source's name on. action: `update` sets only mode or time. size: bytes to send.
    """

    path: str
    kind: Literal["file", "folder", "link"]
    action: Literal["create", "replace", "update"]
    size: int = 0


class Request(Struct, frozen=True, array_like=True, tag=1):
    """The first message of the node that asks.

    action: what the other node shall do; `discard` removes partial files.
    is_resumed: an earlier attempt was agreed on.
    options: what the user has asked for; None: the node that asks is of 0.1.0.
    """

    id: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{16}\Z")]
    action: Literal["receive", "send", "discard", "list"]
    path: PathText = ""
    overwrite: bool = False
    is_resumed: bool = False
    options: Options | None = None


class Offer(Struct, frozen=True, array_like=True, tag=2):
    """The sender's description of the source.

    name: the source's name. origin: tells this source from any other with equal size and time.
    left_out: what a receiver of version 1 does not get. others: how many folders and links there are.
    """

    name: bytes
    origin: Annotated[bytes, msgspec.Meta(max_length=32)]
    is_folder: bool
    files: _Size
    left_out: _Size
    version: int = 1
    others: _Size = 0

    def path_of(self, entry: Entry | None = None) -> str:
        """The path for a report; without an entry, that of the source."""
        return shown((self.name, *(entry.names if entry else ())))


class Entry(Struct, frozen=True, array_like=True, gc=False):
    """A file, folder or link.

    Args:
        path: below the source; empty: the source itself. mode: -1: not known. link: where a link points.
        hole_bytes: how much of the size takes no room on the sender's disk.
    """

    path: bytes
    size: _Size
    modified_ns: Annotated[int, msgspec.Meta(ge=-(1 << 63), le=(1 << 63) - 1)]
    is_executable: bool
    mode: Annotated[int, msgspec.Meta(ge=-1, le=0o7777)] = -1
    kind: Literal["file", "folder", "link"] = "file"
    link: Annotated[bytes, msgspec.Meta(max_length=4_096)] = b""
    hole_bytes: _Size = 0

    @property
    def usual_mode(self) -> int:
        """The entry's mode, or that of any new file or folder if it is not known."""
        if self.mode >= 0:
            return self.mode
        return 0o777 if self.is_executable or self.kind == "folder" else 0o666

    @property
    def names(self) -> tuple[bytes, ...]:
        return tuple(self.path.split(b"/")) if self.path else ()


class Entries(Struct, frozen=True, array_like=True, tag=3):
    """The next files, or the next folders and links."""

    entries: Annotated[list[Entry], msgspec.Meta(min_length=1, max_length=1_024)]


class Wanted(Struct, frozen=True, array_like=True, tag=4):
    """For each file, how many bytes the receiver has; `SKIP`: it has the file. Blocks come in order, so there are no gaps."""

    offsets: list[Annotated[int, msgspec.Meta(ge=SKIP)]]
    version: int = 1


class Block(Struct, frozen=True, array_like=True, tag=5):
    """`BLOCK_BYTES` follow, or the rest of the file. digest: their BLAKE3."""

    digest: bytes


class Unchanged(Struct, frozen=True, array_like=True, tag=6):
    """The file still has its size and time, so its blocks belong together."""


class More(Struct, frozen=True, array_like=True, tag=8):
    """Asks for the folders and links. Before the `Offer` of a dry run, both ends say it to show that they know the options."""


class Hole(Struct, frozen=True, array_like=True, tag=9):
    """The next block is all zeros, and no bytes follow."""


class Dropped(Struct, frozen=True, array_like=True, tag=10):
    """The sender leaves out the present file. The block before may be wrong."""

    reason: Annotated[str, msgspec.Meta(max_length=1_024)]


class Report(Struct, frozen=True, array_like=True, tag=11):
    """What the other end needs of a `Progress`."""

    left_out: _Size
    errors: _Size
    omissions: Annotated[tuple[Omission, ...], msgspec.Meta(max_length=MAX_NAMED)]
    total_changes: _Size
    changes: Annotated[tuple[Change, ...], msgspec.Meta(max_length=MAX_NAMED)]
    bytes: _Size
    total_bytes: _Size
    files: _Size
    total_files: _Size
    skipped: _Size
    folders: _Size
    links: _Size


class Done(Struct, frozen=True, array_like=True, tag=7):
    """Everything that the report does not name as left out is on disk under its final name."""

    report: Report | None = None


class Progress(Struct):
    """The progress of one attempt. Its thread writes it, the actor reads it.

    `send` and `receive` return when all that could be copied is on disk. The transfer is `done` only if `errors` is 0 then.

    Args:
        moved_bytes: the bytes moved in this attempt. is_agreed: `Wanted` was said.
        folders, links: how many the source has, without those that are left out.
        left_out: how many omissions there are. errors: how many of them are errors. omissions: the first ones; errors go first.
        total_changes: how many changes a dry run has found. changes: the first ones.
    """

    bytes: int = 0
    total_bytes: int = 0
    files: int = 0
    total_files: int = 0
    skipped: int = 0
    left_out: int = 0
    moved_bytes: int = 0
    is_agreed: bool = False
    folders: int = 0
    links: int = 0
    errors: int = 0
    omissions: tuple[Omission, ...] = ()
    total_changes: int = 0
    changes: tuple[Change, ...] = ()
    omission_characters: int = 0
    change_characters: int = 0

    def agree(self, offer: Offer, entries: list[Entry], offsets: list[int]) -> None:
        self.total_bytes = sum(entry.size for entry in entries)
        self.total_files = len(entries)
        self.bytes = sum(entry.size if offset == SKIP else offset for entry, offset in zip(entries, offsets, strict=True))
        self.files = self.skipped = offsets.count(SKIP)
        self.is_agreed = True

    def move(self, count: int) -> None:
        self.bytes += count
        self.moved_bytes += count

    def count(self, others: list[Entry]) -> None:
        self.links = sum(1 for entry in others if entry.kind == "link")
        self.folders = len(others) - self.links

    def leave_out(self, path: str, reason: str, *, is_error: bool = True) -> None:
        """Count an omission, and name it if there is room. An error takes the room of omissions that are none."""
        self.left_out += 1
        if is_error:
            self.errors += 1
        named = self.omissions
        size = len(path) + len(reason)
        while len(named) >= MAX_NAMED or self.omission_characters + size > MAX_NAMED_CHARACTERS:
            if not is_error or not named or named[-1].is_error:
                break
            self.omission_characters -= len(named[-1].path) + len(named[-1].reason)
            named = named[:-1]
        else:
            at = len(named)
            if is_error:
                at = sum(1 for omission in named if omission.is_error)  # Errors stand before the other omissions.
            named = (*named[:at], Omission(path, reason, is_error), *named[at:])
            self.omission_characters += size
        self.omissions = named

    def foresee(self, change: Change) -> None:
        """Count a change of a dry run, and name it if there is room."""
        self.total_changes += 1
        self.change_characters += len(change.path)
        if len(self.changes) < MAX_NAMED and self.change_characters <= MAX_NAMED_CHARACTERS:
            self.changes += (change,)

    def report(self) -> Report:
        return Report(*(getattr(self, name) for name in Report.__struct_fields__))

    def add_omissions(self, report: Report) -> None:
        """Take over what the other end has left out."""
        left_out = self.left_out + report.left_out
        errors = self.errors + report.errors
        for one in report.omissions:
            self.leave_out(one.path, one.reason, is_error=one.is_error)
        self.left_out = max(left_out, self.left_out)
        self.errors = max(errors, self.errors)

    def adopt(self, report: Report) -> None:
        """Take over the result of the receiver, which knows all that the sender has said."""
        self.left_out = self.errors = self.omission_characters = 0
        self.omissions = ()
        self.add_omissions(report)
        for change in report.changes:
            self.foresee(change)
        for name in ("total_changes", "bytes", "total_bytes", "files", "total_files", "skipped", "folders", "links"):
            setattr(self, name, getattr(report, name))


class Pipe(Protocol):
    """A stream for a thread. When the stream is reset, its methods raise the `error_of` the reason."""

    def read(self, count: int) -> bytes:
        """Wait for exactly so many bytes. What was written is sent before. 0 only checks for a reset."""

    def write(self, data: bytes) -> None:
        """Send bytes; waits while there is no room."""


def put(pipe: Pipe, message: Struct) -> None:
    """Send a message."""
    data = msgspec.msgpack.encode(message)
    pipe.write(len(data).to_bytes(4, "little") + data)


def expect[M: Struct](pipe: Pipe, kind: type[M]) -> M:
    """The next message. Raises ProtocolError if it is malformed, or of another kind."""
    message: M = expect_any(pipe, kind)
    return message


def expect_any(pipe: Pipe, *kinds: type[Struct]) -> Any:
    """The next message, which has one of these kinds. Raises ProtocolError if it has not."""
    length = int.from_bytes(pipe.read(4), "little")
    if length > _MESSAGE_BYTES:
        raise ProtocolError(f"a message of {length} bytes instead of {kinds[0].__name__}")
    data = pipe.read(length)
    try:
        return _decoder(kinds).decode(data)
    except DECODE_ERRORS as error:
        raise ProtocolError(f"a malformed {kinds[0].__name__}: {error}") from None


prepare_for_threads(Request, Offer, Entries, Wanted, Block, Unchanged, More, Hole, Dropped, Report, Done)


@functools.cache
def _decoder(kinds: tuple[type[Struct], ...]) -> msgspec.msgpack.Decoder[Any]:
    return msgspec.msgpack.Decoder(functools.reduce(operator.or_, kinds))


_USUAL = (
    Cancelled,
    Conflict,
    DiskFull,
    InternalError,
    InvalidRequest,
    LimitReached,
    NotFound,
    Overloaded,
    PermissionDenied,
    ProtocolError,
)
_ERRORS: Final[dict[str, type[MajulaError]]] = {"changed": SourceChanged, "digest": WrongDigest} | {
    kind.code: kind for kind in _USUAL
}


def reason_of(error: MajulaError) -> str:
    """The reason with which a stream is reset."""
    return next((f"{code}: {error.message}" for code, kind in _ERRORS.items() if isinstance(error, kind)), error.message)


def code_of(error: MajulaError) -> str:
    """The code with which a stream is reset."""
    return error.block if isinstance(error, WrongDigest) else ""


def error_of(reason: str, code: str = "") -> MajulaError:
    """The error for a reset's reason and code. A reason that does not begin with a kind of error is one of the stream itself."""
    # `CODE: MESSAGE` is the wire format of a reset (docs/protocol.md). Only the code selects the error.
    name, _, message = reason.partition(": ")
    kind = _ERRORS.get(name)
    if kind is None:
        return ConnectionLost(reason)
    if kind is WrongDigest:
        return WrongDigest(message, block=code or message)  # nodes of 0.1.0 name the block only in the message
    return kind(message)
