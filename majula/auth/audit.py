"""The audit: numbered entries about changes, one line of JSON with a checksum each, oldest first, in files of bounded size.

Written entries never change. After a crash the last line may be incomplete. It was never acknowledged, so it is cut off. A
damaged line in the middle stays in the file, and answers omit it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from majula.auth.operations import AuditEntry
from majula.auth.tokens import without_tokens
from majula.datadir import with_checksum, without_checksum
from majula.operations import rfc3339

FILE_BYTES = 8 << 20
FILES = 4
"""The number of audit files that are kept.

With 200 bytes for an entry, this is 160,000 entries: years of normal operation, and a bound in case of an attack.
"""

DETAIL_BYTES = 4_096
NAME_CHARACTERS = 256
MAX_ENTRIES = 1_024

FORWARDED = "requests.forward"
"""The entry for a request by which a token starts something at another node."""

# What programs do all day.
_ROUTINE = ("elections.", "transfers.", "files.", "mappings.", "tunnels.", "stores.delete", "stores.erase", FORWARDED)

_decode = msgspec.json.Decoder(AuditEntry).decode
_encode = msgspec.json.Encoder().encode


def make_entry(number: int, wall: float, who: str, what: str, detail: dict[str, Any]) -> AuditEntry:
    """Make an entry, without tokens and with limited size. wall: seconds since 1970."""
    cleaned = _clean(detail, 8)
    try:
        size = len(_encode(cleaned))
    except msgspec.EncodeError, TypeError, ValueError, OverflowError:
        cleaned = {"unreadable": True}
        size = 0
    if size > DETAIL_BYTES:
        cleaned = {**_shortened(cleaned), "too_large": size}
    return AuditEntry(number=number, at=rfc3339(wall, "milliseconds"), who=_name(who), what=_name(what), detail=cleaned)


def encode_lines(entries: Iterable[AuditEntry]) -> bytes:
    """The entries as lines of a file."""
    return b"".join(with_checksum(_encode(entry)) + b"\n" for entry in entries)


def whole_bytes(data: bytes) -> int:
    """The length of all complete lines; the rest is an incomplete one."""
    return data.rfind(b"\n") + 1


def last_number(data: bytes) -> int:
    """The number of the last readable entry; 0: none."""
    return next((entry.number for entry in map(_entry, reversed(data.splitlines())) if entry is not None), 0)


def newest(data: bytes, *, before: int, limit: int) -> list[AuditEntry]:
    """The newest entries of a file with numbers below `before` (0: any), the newest first, at most `limit`."""
    found: list[AuditEntry] = []
    for line in reversed(data.splitlines()):
        if len(found) >= limit:
            break
        entry = _entry(line)
        if entry is not None and (not before or entry.number < before):
            found.append(entry)
    return found


def about_stored(data: bytes) -> list[AuditEntry]:
    """The entries of a file that may be about the configuration, a proxy or another node, the oldest first."""
    marks = (b'"keys":', b'"proxies.', FORWARDED.encode())
    lines = (line for line in data.splitlines() if any(mark in line for mark in marks))
    return [entry for entry in map(_entry, lines) if entry is not None]


def without_routine(data: bytes, limit_bytes: int) -> bytes:
    """The newest lines that fit, each once, without routine entries: a busy program must not displace the others."""
    lines = dict.fromkeys(data.splitlines(keepends=True))
    kept = b"".join(line for line in lines if not _is_routine_line(line))
    if len(kept) <= limit_bytes:
        return kept
    return kept[-limit_bytes:].partition(b"\n")[2]


def is_routine(what: str, detail: dict[str, Any]) -> bool:
    """Whether an entry is one of many. A change of the configuration, such as `tunnels.add`, is not."""
    return what.startswith(_ROUTINE) and "revision" not in detail


def _is_routine_line(line: bytes) -> bool:
    """Whether a line holds a routine entry. A damaged line does not."""
    entry = _entry(line.rstrip())
    return entry is not None and is_routine(entry.what, entry.detail)


def _shortened(detail: dict[str, Any]) -> dict[str, Any]:
    """The detail with its longest texts and lists halved until it fits, so that one long value hides no other."""
    while len(_encode(detail)) > DETAIL_BYTES:
        _, name = max((len(_encode(value)), name) for name, value in detail.items())
        value = detail[name]
        if not (value and isinstance(value, str | list)):
            return {}
        detail = {**detail, name: value[: len(value) // 2]}
    return detail


def _entry(line: bytes) -> AuditEntry | None:
    try:
        return _decode(without_checksum(line)[0])
    except ValueError, RecursionError:
        return None


def _name(text: str) -> str:
    return without_tokens(text[:NAME_CHARACTERS].encode("utf-8", "replace").decode())


def _clean(value: Any, depth: int) -> Any:
    """The value with every token replaced by `mjl_***`, up to the nesting `depth`."""
    match value:
        case str():
            return without_tokens(value.encode("utf-8", "replace").decode())
        case dict() if depth:
            return {without_tokens(str(name)): _clean(inner, depth - 1) for name, inner in value.items()}
        case list() | tuple() if depth:
            return [_clean(inner, depth - 1) for inner in value]
        case None | bool() | int() | float():
            return value
        case _:
            return "..."
