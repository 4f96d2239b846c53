"""Found a new group with the keys of an old one: from a backup, or from the file of a stopped member. All functions block.

Only one node needs the result. When it starts and the other members belong to no group, it founds the new one, and they get a
copy.

No duty outlasts a restore: the backup may record a holder whose successor was lost with the later writes.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from majula.errors import ConfigError, InvalidRequest, Unavailable
from majula.messages.base import DECODE_ERRORS
from majula.raft.effects import Write
from majula.raft.messages import MAX_PREDECESSORS, Members
from majula.raft.rows import Row, row_crc
from majula.raft.state import Part, Snapshot, Summary, decode_part, encode_part
from majula.raft.store import FILE, Store, read_state
from majula.storage import sync_directory
from majula.system import files
from majula.wire.backup import read_parts

# The first revision is the time in microseconds since 2025. No group writes a million times a second, so it is above those of all
# lost writes, also of an earlier restore. Counted from 1970, older nodes would refuse it as the counter of a fencing token.
_EPOCH_S: Final = 1_735_689_600
# JavaScript counts exactly up to 2^53. This leaves 7 * 10^12 writes.
_MAX_FIRST: Final = 9 * 10**15

# Elections record their duties in the keys with this prefix.
_DUTIES: Final = "elect/"
# No token has this counter. 0 would stand for the revision of the key.
_NO_COUNTER: Final = -1


class _Duty(msgspec.Struct, frozen=True):
    """The value of a key in which an election records a duty."""

    holder: str
    counter: int
    overtime_ms: int


def first_revision(last: int, *, wall_clock_s: float, above: int | None) -> int:
    """The revision at which a restored group begins.

    Args:
        last: revision of the backup.
        above: the operator says that no higher one was used.
    Raises:
        ConfigError: the clock is evidently wrong and `above` is missing, or that is out of range.
    """
    by_clock = int((wall_clock_s - _EPOCH_S) * 1_000_000)
    is_plausible = last < by_clock <= _MAX_FIRST
    if above is None:
        if not is_plausible:
            raise ConfigError(
                f"the clock of this machine gives no valid revision above that of the backup, {last}: set the clock, or give"
                " --above with a number above every revision and fencing token that the group has ever used"
            )
        return by_clock
    least = 0 if is_plausible else last
    if not least <= above < _MAX_FIRST:
        raise ConfigError(f"--above is out of range: give a revision from {least} to {_MAX_FIRST - 1}")
    return max(above + 1, by_clock if is_plausible else 0)


def lineage(members: Members) -> tuple[int, ...]:
    """The predecessors of a group that is restored from this one. The oldest always stays: all its successors share it."""
    identities = (members.group, *members.predecessors) if members.group else members.predecessors
    later = identities[:-1]
    oldest = identities[-1:]
    return later[: MAX_PREDECESSORS - 1] + oldest


def verify_parts(parts: Iterable[bytes]) -> Summary:
    """Check that these are all parts of one `Snapshot` in their order, and that its rows have its hash. It keeps one at a time.

    Raises:
        ConfigError: parts are missing, or damaged.
    """
    summary = None
    rows = ids = checksum = 0
    for data in parts:
        try:
            part = decode_part(data)
        except DECODE_ERRORS as error:
            raise ConfigError(f"the backup is damaged: a part is malformed ({error})") from None
        summary = summary or part.summary
        if part.summary != summary:
            raise ConfigError("the backup is damaged: its parts are of different copies")
        if part.position != rows + ids:
            raise ConfigError("the backup is not complete: a part is missing or out of order")
        rows += len(part.rows)
        ids += len(part.ids)
        checksum += sum(map(row_crc, part.rows))
    if summary is None or rows + ids < summary.length:
        raise ConfigError("the backup is not complete")
    if (rows, ids, checksum) != (summary.rows, summary.ids, summary.hash):
        raise ConfigError("the backup is damaged: its keys have another checksum")
    return summary


def verify_file(path: Path) -> Summary:
    """Check a file that was just written, as `verify_parts` does.

    Raises:
        Unavailable: it could not be restored.
        OSError
    """
    try:
        with path.open("rb") as file:
            return verify_parts(read_parts(file.read))
    except (ConfigError, InvalidRequest) as error:
        raise Unavailable(f"the copy could not be restored ({error.message}): try again, or at another member") from error


def restore(
    parts: Iterable[bytes],
    directory: Path,
    *,
    group: str,
    wall_clock_s: float,
    above: int | None = None,
    may_live_on: bool = False,
) -> Summary:
    """Write the file of a member that will found a group.

    Args:
        parts: all parts of a `Snapshot`, in their order.
        directory: the `dbpath` of the group at that node.
        wall_clock_s, above: the inputs from which `first_revision` chooses where the group begins.
        may_live_on: the operator has not said that the old group is gone, so the new one yields to it.
    Raises:
        ConfigError: there is a file already, or parts are missing or malformed. DiskFull. Nothing was changed.
    """
    path = directory / FILE
    for former in (path, directory / f"{FILE}-wal"):  # SQLite would apply an old write-ahead log to the new file
        if former.exists():
            raise ConfigError(f"{former} exists already: stop its node and move the whole directory away first")
    parts = list(parts)
    old = verify_parts(parts)
    revision = first_revision(old.revision, wall_clock_s=wall_clock_s, above=above)
    members = Members(predecessors=lineage(old.members))
    if may_live_on and members.predecessors:
        members = replace(members, unverified=old.members.unverified or members.predecessors[0], restored_at=revision)
    new = replace(old, revision=revision, members=members)
    unfinished = directory / ".restore"
    shutil.rmtree(unfinished, ignore_errors=True)
    try:
        summary = _write(parts, new, unfinished, group)
        files.replace(unfinished / FILE, path)
        sync_directory(directory)
    finally:
        shutil.rmtree(unfinished, ignore_errors=True)
    return summary


def _write(parts: list[bytes], new: Summary, directory: Path, group: str) -> Summary:
    with closing(Store(directory, group=group)) as store:
        store.commit(Write(0, new.term, "", ()))
        for part in _renewed(parts, new):
            store.add_part(encode_part(part))
        return store.summary


def _renewed(parts: list[bytes], summary: Summary) -> Iterator[Part]:
    """The parts as those of the new group. Each has the hash of all rows, so a first pass finds the rows that change."""
    ended: dict[str, Row] = {}
    growth = 0
    for data in parts:
        for row in decode_part(data).rows:
            if (new := _without_holder(row, summary.revision)) is not None:
                ended[row.key] = new
                growth += row_crc(new) - row_crc(row)
    summary = replace(summary, hash=summary.hash + growth)
    for data in parts:
        part = decode_part(data)
        yield replace(part, summary=summary, rows=tuple(ended.get(row.key, row) for row in part.rows))


def _without_holder(row: Row, revision: int) -> Row | None:
    """The row of a duty that has ended; None: it records no duty.

    The key stays with its timeout, so that the next candidate waits as if the holder had died. The new revision fails the
    holder's renewal.
    """
    if not row.key.startswith(_DUTIES):
        return None
    try:
        duty = msgspec.msgpack.decode(row.value, type=_Duty)
    except DECODE_ERRORS:
        return None
    return replace(row, value=msgspec.msgpack.encode(_Duty("", _NO_COUNTER, duty.overtime_ms)), revision=revision)


def read_member(directory: Path) -> tuple[str, Iterator[bytes]]:
    """The name of a stopped member's group, and the parts of a copy. That also has the last entries of the log, of which this
    member cannot know whether they are committed: acknowledged writes may be among them.

    Args:
        directory: its `dbpath`.
    Raises:
        ConfigError: there is no such file, it is in use, damaged, or has nothing of a group.
    """
    if not (directory / FILE).exists():
        raise ConfigError(f"there is no {directory / FILE}")
    store = Store(directory)
    try:
        state = read_state(store)
    finally:
        store.close()
    for entry in store.stored.entries:
        if entry.index > state.revision:
            state.apply(entry)
    if not state.revision:
        raise ConfigError(f"{store.path} is empty: use another member, or bring back the {FILE}-wal that was beside it")
    return store.file.group, _parts(state.copy())


def _parts(copy: Snapshot) -> Iterator[bytes]:
    position = 0
    while True:
        part = copy.part_at(position)
        yield encode_part(part)
        position = part.end
        if part.is_last:
            return
