"""Many publications at once between JSON packages and frames, for the gateway and the client.

The results are those of translating package by package, at a fraction of the cost.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Generic, Literal, TypeVar

import msgspec

from majula.wire import jsontext
from majula.wire.frames import PREFIX_BYTES, PUBLISH_TYPE, TYPE_AT, decode_header, encode_header, pack_runs, split_run
from majula.wire.headers import JSON, RAW, Encoding, Publish

RUN_BYTES = 65_536
"""Size at which a run is closed, so that it stays below the limit of a message."""

MAX_BATCH = 4_096
"""A batch is served in one turn of the loop; so many packages take at most 50 ms."""

# Clients choose topics, so the caches are bounded in the number and the size of their entries.
_CACHED = 4_096
_CACHED_LENGTH = 512

PayloadOf = Callable[[bytes], tuple[Encoding, bytes]]
TextOf = Callable[[Encoding, bytes], bytes]
_Method = TypeVar("_Method")


class _Plain(msgspec.Struct, Generic[_Method], forbid_unknown_fields=True, gc=False):
    """A publication without options."""

    method: _Method
    topic: str
    args: msgspec.Raw


class _Batch(msgspec.Struct, Generic[_Method], forbid_unknown_fields=True):
    method: Literal["BATCH"]
    packages: list[_Plain[_Method]]


_decode_published = msgspec.json.Decoder(_Batch[Literal["PUBLISH"]]).decode
_decode_delivered = msgspec.json.Decoder(_Batch[Literal["SUB_RESULT"]]).decode


def read_published(text: bytes, payload_of: PayloadOf, *, nesting: int, run_bytes: int = RUN_BYTES) -> list[bytes]:
    """The frames for a client's BATCH of PUBLISH without options; empty: the text is something else, or may be invalid."""
    packages = _plain_packages(text, _decode_published)
    if not 0 < len(packages) <= MAX_BATCH:
        return []
    payloads = b"[%b]" % b",".join([one.args for one in packages])
    # Around the payloads, a batch has three strings and a package five. A repeated key would be one more.
    if text.count(b'"') - payloads.count(b'"') != 2 * (3 + 5 * len(packages)):
        return []
    # In the text, the objects of the batch and of a package are two more levels.
    return _frames(packages, payload_of, run_bytes) if jsontext.is_strict(payloads, nesting=nesting - 2) else []


def read_delivered(text: bytes, payload_of: PayloadOf) -> list[bytes]:
    """The frames for a gateway's BATCH of SUB_RESULT without options; empty: the text is something else."""
    packages = _plain_packages(text, _decode_delivered)
    return _frames(packages, payload_of) if packages else []


def _plain_packages(text: bytes, decode: Callable[[bytes], _Batch[_Method]]) -> list[_Plain[_Method]]:
    if text.find(b'"packages"', 0, 64) < 0:  # spares a single package the cost of an exception
        return []
    try:
        return decode(text).packages
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return []


def _frames(packages: list[_Plain[_Method]], payload_of: PayloadOf, run_bytes: int = RUN_BYTES) -> list[bytes]:
    heads: list[bytes] = []
    starts: list[int] = []
    messages: list[bytes] = []
    run_topic, run_encoding, size = "", -1, 0
    for one in packages:
        encoding, message = payload_of(bytes(one.args))
        size += 4 + len(message)
        if one.topic != run_topic or encoding != run_encoding or size > run_bytes:
            if len(one.topic) > _CACHED_LENGTH:
                return []
            run_topic, run_encoding, size = one.topic, encoding, 4 + len(message)
            heads.append(_head(run_topic, encoding))
            starts.append(len(messages))
        messages.append(message)
    return pack_runs(heads, starts, messages)


@lru_cache(maxsize=_CACHED)
def _head(topic: str, encoding: Encoding) -> bytes:
    return encode_header(Publish(topic, encoding))


def is_publication(frame: bytes) -> bool:
    """Whether a frame is a PUBLISH whose header begins in the shortest form: an array of up to 15 fields, then the type."""
    return frame[TYPE_AT] == PUBLISH_TYPE and frame[PREFIX_BYTES] >> 4 == 0x9


class PublicationWriter:
    """Turns PUBLISH frames into the parts of their packages. One serves all connections of a process.

    Args:
        start_of: the text of a package before its payload. It is cached by the bytes of the header.
    """

    def __init__(self, start_of: Callable[[Publish], bytes]) -> None:
        self._start_of = start_of
        self._known: dict[bytes, tuple[bytes, Encoding]] = {}

    def parts(self, frames: Iterable[bytes], text_of: TextOf) -> Iterable[tuple[bytes, bytes]]:
        """For each message, the start of its package and its payload as JSON text."""
        starts: list[bytes] = []
        encodings: list[Encoding] = []
        messages: list[bytes] = []
        for frame in frames:
            body = PREFIX_BYTES + (frame[4] | frame[5] << 8)
            head = frame[PREFIX_BYTES:body]
            start, encoding = self._known.get(head) or self._learn(head)
            for message in split_run(frame, body):
                starts.append(start)
                encodings.append(encoding)
                messages.append(message)
        if encodings.count(JSON) == len(messages) > 1 and _stay_unchanged(messages):
            return zip(starts, messages, strict=True)
        if encodings.count(RAW) == len(messages):
            return zip(starts, [b'{"base64":"%b"}' % base64.b64encode(message) for message in messages], strict=True)
        return zip(starts, map(text_of, encodings, messages), strict=True)

    def _learn(self, head: bytes) -> tuple[bytes, Encoding]:
        header = decode_header(head)
        assert isinstance(header, Publish)
        known = self._start_of(header), header.encoding
        if len(head) <= _CACHED_LENGTH and header.headers is None and not header.request:
            if len(self._known) >= _CACHED:
                self._known.clear()
            self._known[head] = known
        return known


def _stay_unchanged(texts: list[bytes]) -> bool:
    """Whether JSON payloads go into packages as they are. `values.to_exact_json` wraps those that look like its own wrapping."""
    return not any(text.startswith(b'{"msgpack":"') for text in texts) and jsontext.are_values(texts)
