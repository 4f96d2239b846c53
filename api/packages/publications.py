"""Many publications at once between JSON packages and frames, for the gateway and the client.

The results are those of translating package by package, at a fraction of the cost.
"""

from __future__ import annotations

import binascii
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import lru_cache
from itertools import count, repeat
from math import inf
from typing import Any, Literal

import msgspec
from pybase64 import b64decode, b64encode

from majula.api.packages.recent import SMALL_BYTES
from majula.wire import jsontext
from majula.wire.frames import (
    MESSAGE_PREFIX_BYTES,
    PREFIX_BYTES,
    PUBLISH_TYPE,
    TYPE_AT,
    decode_header,
    encode_header,
    pack_runs,
    split_run,
    unpack_length,
)
from majula.wire.headers import JSON, MSGPACK, RAW, Encoding, Publish
from majula.wire.values import BASE64, WRAPPED_MSGPACK, from_exact_json, looks_like_msgpack, to_exact_json

RUN_BYTES = 65_536
"""Size at which a run is closed, so that it stays below the limit of a message."""

MAX_BATCH = 4_096
"""The most packages in a batch. A batch is served in one turn of the loop; so many packages take at most 50 ms."""

# Clients choose topics, so the caches are bounded in the number and the size of their entries.
_CACHED = 4_096
_CACHED_LENGTH = 512

_FIRST_PAYLOAD_BYTES = 384  # the first payload of a batch begins within these, as a topic has at most 256
_WRAPPED_NESTING = 4  # the batch, its list, a package and the wrapping
_BATCH_START = b'{"method":"BATCH","packages":['
_PLAIN_NAME = rb"([ !#-\[\]-~]{0,256})"  # a pattern for printable ASCII that needs no escape

PayloadOf = Callable[[bytes], tuple[Encoding, bytes]]
TextOf = Callable[[Encoding, bytes], bytes]
PackagesOf = Callable[[Iterable[tuple[bytes, bytes]]], list[bytes]]

_encode = msgspec.json.Encoder().encode


class _Plain[Method, Args](msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """A publication without options."""

    method: Method
    topic: str
    args: Args


class _Batch[Method, Args](msgspec.Struct, forbid_unknown_fields=True):
    method: Literal["BATCH"]
    packages: list[_Plain[Method, Args]]


class _WrappedBytes(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    data: bytes = msgspec.field(name="base64")


class _WrappedMsgpack(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    data: bytes = msgspec.field(name="msgpack")


class _BatchReader:
    """Reads a BATCH of publications without options that have this method; one of more than `max_packages` is something else."""

    def __init__(self, method: str, *, max_packages: float) -> None:
        def decoder(args: type) -> Callable[[bytes], _Batch[str, Any]]:
            return msgspec.json.Decoder(_Batch[Literal[method], args]).decode  # type: ignore[valid-type]

        self._max_packages = max_packages
        self._decode = decoder(msgspec.Raw)
        self._wrappings = ((MSGPACK, WRAPPED_MSGPACK, decoder(_WrappedMsgpack)), (RAW, BASE64, decoder(_WrappedBytes)))
        self._batch_bytes = len(_encode(_Batch("BATCH", []))) - 1  # each package counts a comma, but the last has none
        self._package_bytes = len(_encode(_Plain(method, "", msgspec.Raw(b","))))
        start = rb'\{"method":"%b","topic":"%b","args":\{"(?:(msgpack)|base64)":"' % (method.encode(), _PLAIN_NAME)
        self._match_start = re.compile(start).match

    def lone_frames(self, text: bytes) -> list[bytes]:
        """The frame of a single package with a wrapped payload, as large messages come; empty: the text is something else.

        No JSON decoder sees the payload: it needs many times as long to skip base64 as `b64decode` to check and decode it.
        """
        if (start := self._match_start(text)) and text.endswith(b'"}}', start.end()):
            with suppress(binascii.Error):
                message = b64decode(memoryview(text)[start.end() : -3], validate=True)
                return pack_runs([_head(start[1].decode(), MSGPACK if start[2] else RAW)], [0], [message])
        return []

    def packages(self, text: bytes) -> list[_Plain[str, msgspec.Raw]]:
        """The packages, with their payloads as JSON text; empty: the text is something else."""
        return self._read(text, self._decode)

    def wrapped_frames(self, text: bytes, run_bytes: int) -> list[bytes]:
        """The frames, if all payloads have the same wrapping of `to_exact_json`; else empty. The decoder of the text undoes the
        base64, so that it is the only pass over the payloads."""
        for encoding, opening, decode in self._wrappings:
            if text.find(opening, 0, _FIRST_PAYLOAD_BYTES) < 0:
                continue
            packages = self._read(text, decode)
            topics = [one.topic for one in packages]
            messages = [one.args.data for one in packages]
            base64_bytes = 4 * sum([(len(message) + 2) // 3 for message in messages])
            if self.is_shortest(text, topics, base64_bytes + len(messages) * len(opening + b'"}')):
                return _frames(topics, repeat(encoding), messages, run_bytes)
        return []

    def is_shortest(self, text: bytes, topics: list[str], payload_bytes: int) -> bool:
        """Whether no shorter text has these packages. Then it has no repeated key, space or escape around the payloads."""
        return len(text) == self._batch_bytes + len(topics) * self._package_bytes + len("".join(topics).encode()) + payload_bytes

    def _read[Args](self, text: bytes, decode: Callable[[bytes], _Batch[str, Args]]) -> list[_Plain[str, Args]]:
        try:
            packages = decode(text).packages
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return []
        return packages if len(packages) <= self._max_packages else []


_published = _BatchReader("PUBLISH", max_packages=MAX_BATCH)
_delivered = _BatchReader("SUB_RESULT", max_packages=inf)


def read_published(text: bytes, payload_of: PayloadOf, *, nesting: int, run_bytes: int = RUN_BYTES) -> list[bytes]:
    """The frames for a client's PUBLISH packages without options; empty: the text is something else, or may be invalid."""
    may_unwrap = payload_of is from_exact_json and nesting >= _WRAPPED_NESTING
    if not is_batch(text):
        return _published.lone_frames(text) if may_unwrap else []
    if may_unwrap and (frames := _published.wrapped_frames(text, run_bytes)):
        return frames
    packages = _published.packages(text)
    if not packages:
        return []
    topics = [one.topic for one in packages]
    texts = [bytes(one.args) for one in packages]
    payloads = b"[%b]" % b",".join(texts)
    # Around the payloads, a batch has three strings and a package five. A repeated key would be one more.
    is_shortest = _published.is_shortest(text, topics, sum(map(len, texts)))
    if not is_shortest and text.count(b'"') - payloads.count(b'"') != 2 * (3 + 5 * len(packages)):
        return []
    # In the text, the objects of the batch and of a package are two more levels.
    if not jsontext.is_strict(payloads, nesting=nesting - 2):
        return []
    encodings, messages = zip(*map(payload_of, texts), strict=True)
    return _frames(topics, encodings, list(messages), run_bytes)


def read_delivered(text: bytes) -> list[bytes]:
    """The frames for a gateway's SUB_RESULT packages without options; empty: the text is something else."""
    if not is_batch(text):
        return _delivered.lone_frames(text)
    if frames := _delivered.wrapped_frames(text, RUN_BYTES):
        return frames
    packages = _delivered.packages(text)
    if not packages:
        return []
    encodings, messages = zip(*[from_exact_json(bytes(one.args)) for one in packages], strict=True)
    return _frames([one.topic for one in packages], encodings, list(messages), RUN_BYTES)


def is_batch(text: bytes) -> bool:
    """Whether a text looks like a BATCH. This check spares a single package the cost of an exception."""
    return text.find(b'"packages"', 0, 64) >= 0


def _frames(topics: list[str], encodings: Iterable[Encoding], messages: list[bytes], run_bytes: int) -> list[bytes]:
    heads: list[bytes] = []
    starts: list[int] = []
    run_topic = ""
    run_encoding = -1
    size = 0
    for at, topic, encoding, message_bytes in zip(count(), topics, encodings, map(len, messages)):
        size += 4 + message_bytes
        if topic != run_topic or encoding != run_encoding or size > run_bytes:
            if len(topic) > _CACHED_LENGTH:
                return []
            run_topic = topic
            run_encoding = encoding
            size = 4 + message_bytes
            heads.append(_head(topic, encoding))
            starts.append(at)
    return pack_runs(heads, starts, messages)


@lru_cache(maxsize=_CACHED)
def _head(topic: str, encoding: Encoding) -> bytes:
    return encode_header(Publish(topic, encoding))


def join_packages(packages: list[bytes]) -> bytes:
    """The text for one or more packages: the package, or a BATCH. It is built with one copy."""
    if len(packages) == 1:
        return packages[0]
    return b",".join([_BATCH_START + packages[0], *packages[1:-1], packages[-1] + b"]}"])


def is_publication(frame: bytes) -> bool:
    """Whether a frame is a PUBLISH whose header begins in the shortest form: an array of up to 15 fields, then the type."""
    return frame[TYPE_AT] == PUBLISH_TYPE and frame[PREFIX_BYTES] >> 4 == 0x9


class PublicationWriter:
    """Turns PUBLISH frames into packages. One serves all connections of a process.

    Args:
        start_of: the text of a package before `,"args":`. It is cached by the bytes of the header.
    """

    def __init__(self, start_of: Callable[[Publish], bytes]) -> None:
        self._start_of = start_of
        self._known: dict[bytes, tuple[bytes, Encoding]] = {}

    def packages(self, frames: Iterable[bytes], text_of: TextOf, packages_of: PackagesOf) -> list[bytes]:
        """A package for each message.

        Args:
            packages_of: makes packages of their starts and their payloads as JSON text. It does not see wrapped payloads.
        """
        starts: list[bytes] = []
        encodings: list[Encoding] = []
        messages: list[bytes] = []
        for frame in frames:
            body = PREFIX_BYTES + frame[4] + 256 * frame[5]
            head = frame[PREFIX_BYTES:body]
            start, encoding = self._known.get(head) or self._learn(head)
            first = body + MESSAGE_PREFIX_BYTES
            if 0 < len(frame) - first == unpack_length(frame, body)[0]:  # a run of one, as where topics alternate
                starts.append(start)
                encodings.append(encoding)
                messages.append(frame[first:])
            else:
                run = split_run(frame, body)
                starts += [start] * len(run)
                encodings += [encoding] * len(run)
                messages += run
        if text_of is to_exact_json and encodings.count(MSGPACK) == len(messages):
            return _wrapped(starts, WRAPPED_MSGPACK, messages)
        if encodings.count(RAW) == len(messages):
            return _wrapped(starts, BASE64, messages)
        are_small = sum(map(len, messages)) < SMALL_BYTES * len(messages)  # `text_of` may know larger ones already
        if are_small and encodings.count(JSON) == len(messages) > 1 and _stay_unchanged(messages):
            return packages_of(zip(starts, messages, strict=True))
        return packages_of(zip(starts, map(text_of, encodings, messages, strict=True), strict=True))

    def _learn(self, head: bytes) -> tuple[bytes, Encoding]:
        header = decode_header(head)
        assert isinstance(header, Publish)
        known = self._start_of(header), header.encoding
        if len(head) <= _CACHED_LENGTH and header.headers is None and not header.request and not header.version:
            if len(self._known) >= _CACHED:
                self._known.clear()
            self._known[head] = known
        return known


def _wrapped(starts: list[bytes], opening: bytes, messages: list[bytes]) -> list[bytes]:
    """Packages with their payloads in base64. `join` copies a long one once, where `%` may move it again."""
    return list(map(b"".join, zip(starts, repeat(b',"args":' + opening), map(b64encode, messages), repeat(b'"}}'))))


def _stay_unchanged(texts: list[bytes]) -> bool:
    """Whether JSON payloads go into packages as they are. `values.to_exact_json` wraps those that look like its own wrapping."""
    return not any(map(looks_like_msgpack, texts)) and jsontext.are_values(texts)
