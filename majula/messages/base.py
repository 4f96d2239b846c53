"""`Message`, the base class of everything that one actor sends to another, and its codec.

A message travels as a msgpack array: its tag, then its fields in order. Tags have the form `package.Name`, so two packages
may use the same name (`link.Down`, `node.Down`). A class can be renamed, its tag cannot. A message class must be imported
before its messages can be decoded: `decode` builds its decoder from the classes that exist, and builds it again when there
are more.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar, Union

import msgspec

Address = str
"""Address of an actor, relative to the run directory: `a7`, or `a7#3` for the third actor that is hosted in that process."""

Role = str
"""Role of an actor: a name of `majula.roles`, or `name:instance` if there can be several (`gateway:18080`)."""


DECODE_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""What msgspec raises for malformed data. The last two are for text that is not UTF-8, and for too deeply nested values."""


def prepare_for_threads(*kinds: type[msgspec.Struct]) -> None:
    """Prepare structs that several threads decode. Call it at import.

    msgspec analyses a struct at its first use. A second thread can find that analysis half done, and crashes the process.
    """
    for kind in kinds:
        msgspec.msgpack.Decoder(kind)


class Message(msgspec.Struct, frozen=True, array_like=True):
    """Base of all messages. Declare a subclass as `class X(Message, frozen=True, array_like=True, tag="package.X")`.

    Set `droppable = True` where a newer message makes up for a lost one. A delta of a table, for example, is followed by a
    snapshot if it was lost. When an outbox is full, a droppable message is refused at once and does not come back as
    undeliverable. Fields are plain values and structs. `msgspec.Raw` is not allowed, because it would point into the
    socket's buffer.
    """

    droppable: ClassVar[bool] = False


def _leaves(cls: type[Message]) -> list[type[Message]]:
    found: list[type[Message]] = []
    for child in cls.__subclasses__():
        found.append(child)
        found += _leaves(child)
    return found


class _Codec:
    """Decodes all known messages. The decoder is a closed union, so an unknown message is refused before anything is built."""

    def __init__(self) -> None:
        self._known = 0
        self.decode: Callable[[bytes | memoryview], Any] = self._build_and_decode

    def _build_and_decode(self, data: bytes | memoryview) -> Any:
        return self.rebuilt()(data)

    def rebuilt(self) -> Callable[[bytes | memoryview], Any]:
        classes = tuple(_leaves(Message))
        self._known = len(classes)
        self.decode = msgspec.msgpack.Decoder(Union[classes]).decode  # noqa: UP007 - a union of a computed tuple
        return self.decode

    def is_stale(self) -> bool:
        return len(_leaves(Message)) != self._known


_codec = _Codec()
_encode = msgspec.msgpack.Encoder().encode


def encode(message: Message) -> bytes:
    """The message as msgpack. Takes 0.2 us for a small one."""
    return _encode(message)


def decode(data: bytes | memoryview) -> Message:
    """The message in `data`.

    Raises:
        msgspec.DecodeError: not msgpack, not a known message, or a field has the wrong type (msgspec.ValidationError).
    """
    try:
        found: Message = _codec.decode(data)
    except msgspec.ValidationError:
        if not _codec.is_stale():
            raise
        found = _codec.rebuilt()(data)
    return found
