"""Writes: what an entry of kind COMMAND holds.

A write is a list of puts and deletes that take effect together or not at all. Each may name the revision that it expects its key
to have; a single put, a delete and a compare-and-set are lists of one.

Version 1 knows `Put` and `Delete`. It would ignore further fields, but stops at another tag: so each addition has its own.
"""

from __future__ import annotations

from typing import ClassVar, Final

import msgspec

from majula.errors import InvalidRequest, TooLarge
from majula.wire.headers import JSON, MSGPACK, RAW, Encoding

KEY_BYTES: Final = 1_024
ID_BYTES: Final = 64
MAX_CHANGES: Final = 1_024
"""Changes of one write: all of them are applied in one turn of the event loop."""


class Put(msgspec.Struct, frozen=True, array_like=True, tag=1, gc=False):
    """Set the value of a key.

    expected: the revision that the key has now; 0: there is no such key; None: any.
    """

    key: str
    value: bytes
    encoding: Encoding = RAW
    expected: int | None = None


class Delete(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """Remove a key, if it exists. `expected` as in `Put`."""

    key: str
    expected: int | None = None


class PutLeased(Put, frozen=True, tag=3):
    """Set the value of a key that expires after `ttl_ms`, unless it is renewed."""

    ttl_ms: int = 0


class Renew(msgspec.Struct, frozen=True, array_like=True, tag=4, gc=False):
    """Let the TTL of a key begin again. Its value and revision stay. `expected` as in `Put`."""

    key: str
    expected: int | None = None


class Expire(msgspec.Struct, frozen=True, array_like=True, tag=5, gc=False):
    """Remove a key whose TTL is over. renewed: the entry from which the leader has counted; after a later one the write fails."""

    key: str
    renewed: int
    expected: ClassVar[None] = None


class Check(msgspec.Struct, frozen=True, array_like=True, tag=6, gc=False):
    """A condition on a key that the write does not change.

    expected: the revision that the key has now; 0: there is no such key; None: any.
    counter: the key must record the duty with this fencing counter. Its revision would not do: each heartbeat changes that.
    """

    key: str
    expected: int | None = None
    counter: int | None = None


class DeletePrefix(msgspec.Struct, frozen=True, array_like=True, tag=7, gc=False):
    """Remove the keys that begin with `key`, as many as one write may. Only conditions can stand beside it."""

    key: str
    expected: ClassVar[None] = None


Step = Put | Delete | PutLeased | Renew | Expire | Check | DeletePrefix
_PLAIN: Final = frozenset((Put, Delete))


class Command(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One write.

    id: names this write. A repeated one has no effect and gets the outcome of the first.
    limit_bytes: the most that keys and values may take in this group, as the leader is configured. It is part of the entry
        because all members must decide alike.
    """

    id: bytes
    changes: tuple[Step, ...]
    limit_bytes: int

    @property
    def is_plain(self) -> bool:
        """Whether version 1 knows all of it."""
        return _PLAIN.issuperset(map(type, self.changes))


encode_command = msgspec.msgpack.Encoder().encode
decode_command = msgspec.msgpack.Decoder(Command).decode


def check_key(key: str) -> None:
    """Refuse keys that are empty, too long or no UTF-8 text.

    Raises:
        InvalidRequest, TooLarge
    """
    if not key:
        raise InvalidRequest("the key is empty")
    try:
        size = len(key.encode())
    except UnicodeEncodeError:
        raise InvalidRequest("the key is not UTF-8 text") from None
    if size > KEY_BYTES:
        raise TooLarge(f"the key has {size} bytes, the limit is {KEY_BYTES}", limit_bytes=KEY_BYTES)


def check_command(command: Command, *, value_bytes: int) -> None:
    """Refuse an invalid write. The leader does this before it proposes one: an entry of the log is applied without checks.

    Args:
        value_bytes: the largest value that is allowed.
    Raises:
        InvalidRequest, TooLarge
    """
    if not 0 < len(command.id) <= ID_BYTES:
        raise InvalidRequest(f"the id of a write has 1 to {ID_BYTES} bytes")
    if not 0 < len(command.changes) <= MAX_CHANGES:
        raise InvalidRequest(f"a write has 1 to {MAX_CHANGES} changes, not {len(command.changes)}")
    keys = set()
    for change in command.changes:
        check_key(change.key)
        if type(change) is not Check:
            if change.key in keys:
                raise InvalidRequest(f"the key {change.key!r} occurs twice in one write")
            keys.add(change.key)
        if change.expected is not None and change.expected < 0:
            raise InvalidRequest("an expected revision is 0 or more")
        if isinstance(change, Put):
            if len(change.value) > value_bytes:
                raise TooLarge(f"the value has {len(change.value)} bytes, the limit is {value_bytes}", limit_bytes=value_bytes)
            if change.encoding not in (RAW, MSGPACK, JSON):
                raise InvalidRequest(f"there is no encoding {change.encoding}")
    if len(keys) > 1 and DeletePrefix in map(type, command.changes):
        raise InvalidRequest("a write that deletes a prefix can have conditions, but no other changes: send two writes")
