"""A reader's place in a log, as the text that it keeps.

A sequence alone is no place: after a restore, other messages get the same numbers. So a cursor also has the time of its message,
which the store compares with its own. A cursor is not signed, because it grants nothing.
"""

from __future__ import annotations

import re
import struct
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Final, NamedTuple

from majula.errors import InvalidRequest
from majula.operations import END

# The letter names the form, and keeps a command line from taking a cursor for an option.
_FORM: Final = "c"
_PLACE_FORM: Final = "s"
_TEXT: Final = f"[{_FORM}{_PLACE_FORM}][A-Za-z0-9_-]{{28}}"
PATTERN: Final = f"^{_TEXT}{END}"
OPTIONAL_PATTERN: Final = f"^(?:{_TEXT})?{END}"

_FIELDS: Final = struct.Struct(">IHd7s")
_is_cursor = re.compile(PATTERN).match


class Cursor(NamedTuple):
    """The place after one message."""

    file: int
    """32 bits that stand for `Totals.file_id`."""
    epoch: int
    """See `Totals.epoch`."""
    stored_at: float
    """The time of the message, by the store's clock; 0: unknown."""
    sequence: int
    """0 is the place before the first message."""

    def text(self) -> str:
        packed = _FIELDS.pack(self.file, self.epoch, self.stored_at, self.sequence.to_bytes(7))
        return _FORM + urlsafe_b64encode(packed).decode()


def as_place(text: str) -> str:
    """The cursor of a message as a follower's own: the place behind it, so that a history before it includes the message.

    Any other text stays as it is, since a client may get a form of a later version.
    """
    return _PLACE_FORM + text[1:] if _is_cursor(text) else text


def is_place(text: str) -> bool:
    return text.startswith(_PLACE_FORM)


def read_cursor(text: str) -> Cursor:
    """The cursor that has this text. Raises InvalidRequest if the text is malformed."""
    if not _is_cursor(text):
        raise InvalidRequest(f"{text!r:.80} is not a cursor: pass the `cursor` of a message of the log, unchanged")
    file, epoch, stored_at, sequence = _FIELDS.unpack(urlsafe_b64decode(text[1:]))
    return Cursor(file, epoch, stored_at, int.from_bytes(sequence))
