"""Strict checks for JSON from clients, before anything is built from it.

Two programs that read the same text must get the same value, whatever libraries they use. So a text is refused if libraries
disagree about it: duplicate keys in an object, NaN and Infinity, whole numbers beyond 64 bits, other numbers beyond a double,
half of a surrogate pair, invalid UTF-8, and nesting that exhausts a stack. The decoder that follows (msgspec, which is strict)
checks the syntax.
"""

from __future__ import annotations

import codecs
import json
import re
from itertools import accumulate
from math import inf
from typing import Any

import msgspec

from majula.errors import InvalidRequest

NESTING = 64
"""Default depth of objects and arrays. Deeper texts overflow the stack of some libraries."""

_STRING = re.compile(rb'"[^"\\]*+(?:\\.[^"\\]*+)*+"', re.DOTALL)
_DIGITS = bytes(48 if 48 <= byte <= 57 else 101 if byte in b"eE" else 0 for byte in range(256))
_LONG_NUMBER = b"0" * 19  # 2 ** 63 has 19 digits, so shorter numbers need no check
_LARGE_POWER = b"e000"  # a double ends after 1e308
_NOT_BRACKETS = bytes(byte for byte in range(256) if byte not in b"[]{}")
_DELTA = [0] * 256
_DELTA[ord("[")] = _DELTA[ord("{")] = 1
_DELTA[ord("]")] = _DELTA[ord("}")] = -1
_MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_SEARCH_BYTES = 1_024  # one search for a quote costs less than splitting so many bytes
_decode = msgspec.json.Decoder().decode
_skip = msgspec.json.Decoder(msgspec.Raw).decode
_encode = msgspec.json.Encoder().encode


def check(text: bytes, *, nesting: int = NESTING) -> None:
    """Refuse a text that libraries read differently. For 150 bytes it takes 1.2 us if all strings differ, 2 us if all keys
    differ, else 6 us.

    Raises:
        InvalidRequest: with the reason.
    """
    if b"\\" not in text:
        # Without escapes only quotes delimit strings. If all strings differ, there is no duplicate key.
        parts = _split_at_quotes(text)
        strings = parts[1::2]
        are_short = len(text) < _SEARCH_BYTES * len(parts)  # hashing long values costs more than finding the keys
        if (are_short and len(set(strings)) == len(strings)) or _keys_differ(strings, parts[2::2]):
            structure = b"".join(parts[::2])
            is_flat = structure.count(b"{") + structure.count(b"[") <= nesting
            if is_flat and not _has_large_number(structure) and (text.isascii() or _is_utf8(text)):
                return
    _check_depth(text, nesting)
    _check_thoroughly(text)


def decode(text: bytes, *, nesting: int = NESTING) -> Any:
    """The value of a text.

    Raises:
        InvalidRequest: as `check`, or it is not JSON.
    """
    check(text, nesting=nesting)
    try:
        return _decode(text)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise _malformed(text, error) from None


def is_suspect(text: bytes, *, nesting: int = NESTING) -> bool:
    """Whether valid JSON may have a number or a depth that `check` refuses. There are false alarms, but no misses."""
    structure = _structure(text)
    return _has_large_number(structure) or structure.count(b"{") + structure.count(b"[") > nesting


def are_values(texts: list[bytes]) -> bool:
    """Whether each text is exactly one JSON value in UTF-8, without a number or a depth that `check` refuses. Keys may be
    repeated. False also in doubt: then check them one by one."""
    try:
        for text in texts:
            _skip(text)  # each alone: two halves of a value would be valid together
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return False
    joined = b",".join(texts)
    return _is_within_limits(_structure(joined), NESTING) and (joined.isascii() or _is_utf8(joined))


def is_strict(text: bytes, *, nesting: int) -> bool:
    """Whether `check` accepts a text whose syntax is valid. False also in doubt. For a list of many objects it is much faster, as
    it runs no Python code for each."""
    structure = _structure(text)
    if not _is_within_limits(structure, nesting):
        return False
    has_second_key = b",:" in structure.translate(None, b" \t\r\n")
    if not has_second_key and text.isascii() and b"\\" not in text:
        return True
    try:
        again = _encode(_decode(text))  # refuses invalid UTF-8 and halves of surrogate pairs
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return False
    return again == text or _structure(again).count(b":") == structure.count(b":")  # a repeated key is lost, with its colon


def _structure(text: bytes) -> bytes:
    """Valid JSON without its strings."""
    if b"\\" in text:
        text = text.replace(b"\\\\", b"").replace(b'\\"', b"")
    return b"".join(_split_at_quotes(text)[::2])


def _split_at_quotes(text: bytes) -> list[bytes]:
    """Split a text at its quotes.

    `split` looks at each byte; `find` uses memchr, which is many times as fast where a long text has few strings.
    """
    if len(text) < 16 * _SEARCH_BYTES:
        return text.split(b'"')
    parts: list[bytes] = []
    at = 0
    for _ in range(len(text) // _SEARCH_BYTES):
        quote = text.find(b'"', at)
        if quote < 0:
            break
        parts.append(text[at:quote])
        at = quote + 1
    return parts + text[at:].split(b'"')


def _is_within_limits(structure: bytes, nesting: int) -> bool:
    try:
        _check_depth(structure, nesting)
    except InvalidRequest:
        return False
    return not _has_large_number(structure)


def _has_large_number(text: bytes) -> bool:
    digits = text.translate(_DIGITS, b"+")
    return _LONG_NUMBER in digits or _LARGE_POWER in digits


def _keys_differ(strings: list[bytes], behind: list[bytes]) -> bool:
    keys = [string for string, after in zip(strings, behind, strict=False) if after.lstrip(b" \t\r\n")[:1] == b":"]
    return len(set(keys)) == len(keys)


def _is_utf8(text: bytes) -> bool:
    try:
        text.decode()
    except UnicodeDecodeError:
        return False
    return True


def _check_depth(text: bytes, nesting: int) -> None:
    if text.count(b"{") + text.count(b"[") <= nesting:
        return
    brackets = _STRING.sub(b"", text).translate(None, _NOT_BRACKETS)
    # In slices, so that a megabyte of opening brackets is refused early.
    depth = 0
    for at in range(0, len(brackets), 4096):
        depths = list(accumulate(map(_DELTA.__getitem__, brackets[at : at + 4096]), initial=depth))
        if max(depths) > nesting:
            raise InvalidRequest(f"this JSON is nested deeper than {nesting}", limit=nesting)
        depth = depths[-1]


def _check_thoroughly(text: bytes) -> None:
    try:
        string = text.decode()  # given bytes, `loads` accepts encoded surrogates and UTF-16
        json.loads(string, object_pairs_hook=_no_key_twice, parse_int=_whole, parse_float=_finite, parse_constant=_no_constant)
    except (UnicodeDecodeError, json.JSONDecodeError, RecursionError) as error:
        raise _malformed(text, error) from None
    if b"\\u" in text:
        try:
            _decode(text)  # refuses halves of surrogate pairs, which the standard library accepts
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise _malformed(text, error) from None


def _malformed(text: bytes, error: Exception) -> InvalidRequest:
    is_marked = text.startswith(_MARKS)  # as files of Windows programs are
    return InvalidRequest(
        f"this is not JSON: {'it begins with a byte order mark; send UTF-8 without one' if is_marked else error}"
    )


def _no_key_twice(pairs: list[tuple[str, object]]) -> None:
    if len(pairs) > 1 and len(dict(pairs)) != len(pairs):
        seen: set[str] = set()
        for key, _ in pairs:
            if key in seen:
                raise InvalidRequest(f"the key {key[:64]!r} is repeated in an object of this JSON")
            seen.add(key)


def _whole(digits: str) -> int:
    if len(digits) <= 20:  # longer ones are beyond 64 bits, and int() takes quadratic time
        number = int(digits)
        if -(1 << 63) <= number < 1 << 64:
            return number
    raise InvalidRequest("a whole number in this JSON is beyond 64 bits; write it as a string")


def _finite(digits: str) -> float:
    number = float(digits)
    if number in (inf, -inf):
        raise InvalidRequest("a number in this JSON is beyond what a double holds")
    return number


def _no_constant(name: str) -> None:
    raise InvalidRequest(f"{name} is not JSON")
