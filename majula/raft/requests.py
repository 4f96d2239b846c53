"""Requests of clients: as changes for the log, and answered from the state."""

from __future__ import annotations

import re
from math import ceil
from typing import Any, Final

import msgspec

from majula.errors import Compacted, Conflict, InvalidRequest, LimitReached
from majula.raft import operations as raft
from majula.raft.commands import Check, Delete, DeletePrefix, Put, PutLeased, Renew, Step
from majula.raft.problems import identity
from majula.raft.rows import Removed, Row
from majula.raft.state import CLEARED, CONFLICT, FULL, NO_LEASE, OFF_DUTY, Outcome, Snapshot, State, encode_part
from majula.wire.headers import MSGPACK, RAW

ANSWER_BYTES: Final = 512 << 10
"""Keys and values in one answer, unless a single value is larger."""

_FIELDS: Final = {
    "check": {"expected", "token"},
    "renew": {"expected"},
    "prefix": {"delete"},
    "delete": {"expected", "value"},
    "value": {"expected", "ttl_s"},
}
"""The field that says what a change does, and those that may stand beside it."""

_encode = msgspec.msgpack.Encoder().encode


def changes_of(request: raft.PutRequest | raft.DeleteRequest | raft.WriteRequest) -> tuple[Step, ...]:
    """What a request wants to write.

    Raises:
        InvalidRequest: the fields of a change contradict each other.
    """
    if isinstance(request, raft.PutRequest):
        return (_put(request.key, request.value, request.expected, request.ttl_s),)
    if isinstance(request, raft.DeleteRequest):
        return (Delete(request.key, request.expected),)
    return tuple(map(_step, request.changes))


def _step(change: raft.Change) -> Step:
    if change.check or change.renew or change.prefix or change.ttl_s or change.token is not None:
        _check_fields(change)
    if change.check:
        return Check(change.key, change.expected, None if change.token is None else _counter(change.token))
    if change.renew:
        return Renew(change.key, change.expected)
    if change.delete:
        return DeletePrefix(change.key) if change.prefix else Delete(change.key, change.expected)
    return _put(change.key, change.value, change.expected, change.ttl_s)


def _check_fields(change: raft.Change) -> None:
    plain = raft.Change(change.key)
    set_fields = {name for name in change.__struct_fields__ if getattr(change, name) != getattr(plain, name)}
    kind = next((name for name in _FIELDS if name in set_fields), "value")
    if others := set_fields - _FIELDS[kind] - {kind}:
        raise InvalidRequest(f"the change of {change.key!r} cannot have `{min(others)}` beside `{kind}`")
    if set_fields in ({"check"}, {"prefix"}):
        raise InvalidRequest(f"`{kind}` in the change of {change.key!r} needs `{'` or `'.join(sorted(_FIELDS[kind]))}`")


def _counter(token: str) -> int:
    if not re.match(r"[0-9]{18}-.", token):
        raise InvalidRequest(f"{token!r} is no fencing token: give the whole `token` of the duty or lock")
    return int(token[:18])


def not_updated(group: str, older: list[str]) -> InvalidRequest:
    """The refusal of a write that these nodes would not understand. `conflict` would tell a program that another came first."""
    return InvalidRequest(
        f"TTLs, conditions and deletes by prefix need all members and learners of the group {group!r} to be updated: "
        f"update or start {', '.join(older)}",
        older=older,
    )


def written(outcome: Outcome, durable: str) -> raft.WriteAnswer:
    """The answer to a write that had its effect."""
    if outcome.result == CLEARED:
        return raft.WriteAnswer(outcome.revision, durable, deleted=outcome.present, more=bool(outcome.key))
    return raft.WriteAnswer(outcome.revision, durable)


def refusal(outcome: Outcome, group: str, limit_bytes: int) -> Conflict | LimitReached | None:
    """Why a write had no effect; None: it had."""
    if outcome.result == CONFLICT:
        there = f"has revision {outcome.present}" if outcome.present else "does not exist"
        return Conflict(f"the key {outcome.key!r} {there}: another write came first", key=outcome.key, revision=outcome.present)
    if outcome.result == NO_LEASE:
        there = "has no TTL" if outcome.present else "has expired or does not exist"
        return Conflict(f"the key {outcome.key!r} {there}: put it with a TTL", key=outcome.key, revision=outcome.present)
    if outcome.result == OFF_DUTY:
        text = f"the key {outcome.key!r} does not record this duty: it has ended, or is not backed by the group {group!r}"
        return Conflict(text, key=outcome.key, revision=outcome.present)
    if outcome.result == FULL:
        return LimitReached(
            f"the group {group!r} is full, it has at most {limit_bytes} bytes: delete keys, or raise its `limit_bytes`",
            limit="limit_bytes",
        )
    return None


def get(state: State, key: str, age_s: float, left_s: float | None = None) -> raft.GetAnswer:
    """Answer `raft.get`. left_s: what is left of the key's TTL."""
    row = state.get(key)
    if row is None:
        return raft.GetAnswer(None, 0, state.revision, age_s)
    ttl_s = row.lease.ttl_ms / 1_000 if row.lease else None
    return raft.GetAnswer(_value(row), row.revision, state.revision, age_s, ttl_s, left_s)


def scan(state: State, request: raft.ScanRequest, age_s: float, now: float) -> raft.ScanAnswer:
    """Answer `raft.scan`.

    Raises:
        Compacted: the rows of the requested revision are not kept.
    """
    at = request.at or state.revision
    rows = state.scan_at(at, request.prefix, request.after, request.limit + 1)
    count = _count(rows[: request.limit])
    more = count < len(rows)
    if more and (at == state.revision or at in state.scans):
        state.scans.hold(at, now)
    return raft.ScanAnswer(tuple(map(_line, rows[:count])), more, at, age_s, origin(state))


def origin(state: State) -> str:
    """The identity of the founding at which the revisions began. A restore keeps it."""
    members = state.members
    return identity(members.predecessors[-1] if members.predecessors else members.group)


def check_same_group(state: State, request: raft.ChangesRequest) -> None:
    """Check that the revision of a request is one of this group.

    Unless the request is `local`, the state must have all that was committed before it.

    Raises:
        Compacted: its revision is of a former group of this name.
    """
    if request.origin and origin(state) not in ("", request.origin):
        raise Compacted(f"the group {request.group!r} was founded anew since revision {request.after}: begin without it")
    if request.after > state.revision and not request.local:
        raise Compacted(
            f"the group {request.group!r} is only at revision {state.revision}, so {request.after} is not one of its own."
            " It may have been founded anew: begin without that revision"
        )


def changes(state: State, request: raft.ChangesRequest, *, unchanged_until: int = 0) -> raft.ChangesAnswer:
    """Answer `raft.changes`, perhaps with no changes.

    Args:
        unchanged_until: the request has waited, and none of its keys changed up to this revision.
    Raises:
        Compacted: some changes after that revision are not kept any more.
    """
    page = state.changes(max(request.after, unchanged_until), request.prefix, request.limit)
    fitting = _count(page)
    is_all = fitting == len(page) and len(page) < request.limit
    if fitting < len(page):
        # All changes of one write stay together: end before the one that has no room, unless it is the first.
        cut = page[fitting].revision
        earlier = [change for change in page if change.revision < cut]
        page = earlier or [change for change in page if change.revision == cut]
    seen_until = max(request.after, state.revision) if is_all else page[-1].revision
    return raft.ChangesAnswer(tuple(map(_change_line, page)), seen_until, origin(state))


def _change_line(change: Row | Removed) -> raft.ChangeLine:
    if isinstance(change, Removed):
        return raft.ChangeLine(change.key, None, change.revision, True)
    return raft.ChangeLine(change.key, _value(change), change.revision)


def backup(snapshot: Snapshot, number: int, position: int) -> raft.BackupAnswer:
    """Answer `raft.backup` with the part of a snapshot at a position."""
    part = snapshot.part_at(position)
    return raft.BackupAnswer(number, snapshot.summary.revision, encode_part(part), part.end, part.end < part.summary.length)


def _count(rows: list[Row] | list[Row | Removed]) -> int:
    """How many of these fit into an answer; at least one."""
    size = 0
    for count, row in enumerate(rows):
        size += len(row.key) + (len(row.value) if isinstance(row, Row) else 0) + 16
        if size > ANSWER_BYTES and count:
            return count
    return len(rows)


def _line(row: Row) -> raft.KeyLine:
    return raft.KeyLine(row.key, _value(row), row.revision)


def _put(key: str, value: Any, expected: int | None, ttl_s: float | None) -> Put:
    data, encoding = (value, RAW) if isinstance(value, bytes) else (_encode(value), MSGPACK)
    if ttl_s is None:
        return Put(key, data, encoding, expected)
    return PutLeased(key, data, encoding, expected, ceil(ttl_s * 1_000))


def _value(row: Row) -> Any:
    return row.value if row.encoding == RAW else msgspec.Raw(row.value)
