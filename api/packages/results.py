"""The result of a call as JSON text.

A result without a JSON form becomes base64 as a whole. The answer of a store's `fetch` is the exception: it has the payloads of
many producers, so each is translated alone, and none can hide the others or their receipts.
"""

from __future__ import annotations

from functools import cache
from typing import Any, Final

import msgspec

from majula.api.packages.recent import RECENT
from majula.errors import InvalidRequest
from majula.store.operations import FetchAnswer, FetchedMessage
from majula.wire.headers import MSGPACK, Encoding
from majula.wire.reserved import is_fetch
from majula.wire.values import to_json, to_json_or_base64, to_json_or_msgpack

_PLAIN_LEVELS: Final = 7  # each doubles the size of the decoder


class _Answer(msgspec.Struct):
    messages: list[dict[str, msgspec.Raw]]
    ack_s: float


_encode = msgspec.json.Encoder().encode
_split = msgspec.msgpack.Decoder(_Answer).decode


@cache
def _plain_decoder() -> msgspec.msgpack.Decoder[Any]:
    """A decoder for the answer of a fetch.

    It accepts only payloads that need no check: they are shallow, and all their keys are text.
    """
    scalar: Any = str | int | float | bool | None
    value = scalar
    for _ in range(_PLAIN_LEVELS):
        value = scalar | list[value] | dict[str, value]  # type: ignore[valid-type]
    message = msgspec.defstruct("Message", [("payload", value, None)], bases=(FetchedMessage,), forbid_unknown_fields=True)
    return msgspec.msgpack.Decoder(msgspec.defstruct("Answer", [("messages", list[message])], bases=(FetchAnswer,)))  # type: ignore[valid-type]


def result_json(function: str, encoding: Encoding, data: bytes) -> bytes:
    """What a client that speaks only JSON gets as the result of this function."""
    if encoding != MSGPACK or not is_fetch(function):
        return RECENT.text_of(encoding, data)
    try:
        return _encode(_plain_decoder().decode(data))
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return _message_by_message(data)


def _message_by_message(data: bytes) -> bytes:
    def translated(name: str, value: bytes) -> msgspec.Raw:
        return msgspec.Raw(to_json_or_msgpack(value)) if name == "payload" else to_json(MSGPACK, value)

    try:
        answer = _split(data)
        answer.messages = [{name: translated(name, bytes(value)) for name, value in one.items()} for one in answer.messages]
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError, InvalidRequest:  # its provider is no store
        return to_json_or_base64(MSGPACK, data)
    return _encode(answer)
