"""Strict checks for JSON from clients, before anything is built from it.

Two programs that read the same text must get the same value, whatever libraries they use. So a text is refused if libraries
disagree about it: duplicate keys in an object, NaN and Infinity, whole numbers beyond 64 bits, other numbers beyond a double,
half of a surrogate pair, invalid UTF-8, and nesting that exhausts a stack. The decoder that follows (msgspec, which is strict)
checks the syntax.

A gateway serves nobody else while it checks a text. So ordinary texts are accepted by a few passes of compiled code, with no
Python for each object or number. These passes never refuse: in doubt, `_check_thoroughly` decides and names the reason.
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

_WHOLE_NUMBERS = range(-(1 << 63), 1 << 64)
_MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_BACKSLASH = ord("\\")

_decode = msgspec.json.Decoder().decode
_decode_without_floats = msgspec.json.Decoder(float_hook=len).decode  # some floats take 10 us to read
_skip = msgspec.json.Decoder(msgspec.Raw).decode
_encode = msgspec.json.Encoder().encode


def check(text: bytes, *, nesting: int = NESTING) -> None:
    """Refuse a text that libraries read differently.

    Raises:
        InvalidRequest: with the reason.
    """
    if not is_strict(text, nesting=nesting):
        _check_thoroughly(text, nesting)


def decode(text: bytes, *, nesting: int = NESTING) -> Any:
    """The value of a text.

    Raises:
        InvalidRequest: as `check`, or it is not JSON.
    """
    short = _without_long_values(text)
    if _may_exceed_limits(short, nesting):
        _check_thoroughly(text, nesting)
    try:
        value = _decode(text)
        keys_differ = _keys_differ(short, value if short is text else None)
    except _UNREADABLE as error:
        _check_thoroughly(text, nesting)  # it names NaN, for example
        raise _malformed(text, error) from None
    if not keys_differ:
        _check_thoroughly(text, nesting)
    return value


def is_strict(text: bytes, *, nesting: int) -> bool:
    """Whether `check` accepts a text whose syntax is valid. False also in doubt."""
    short = _without_long_values(text)
    if _may_exceed_limits(short, nesting):
        return False
    try:
        if short is not text and (_BACKSLASH in text or not text.isascii()):
            _decode_without_floats(text)  # the long values may have invalid UTF-8, or half of a surrogate pair
        return _keys_differ(short)
    except _UNREADABLE:
        return False


def is_suspect(text: bytes, *, nesting: int = NESTING) -> bool:
    """Whether valid JSON may have a number or a depth that `check` refuses. False alarms are rare, and there are no misses."""
    return _may_exceed_limits(_without_long_values(text), nesting)


def are_values(texts: list[bytes]) -> bool:
    """Whether each text is exactly one JSON value in UTF-8, without a number or a depth that `check` refuses. Keys may be
    repeated. False also in doubt: then check them one by one."""
    joined = b",".join(texts)
    try:
        for text in texts:
            _skip(text)  # each alone: two halves of a value would be valid together
        if not joined.isascii():
            joined.decode()
    except _UNREADABLE:
        return False
    return not is_suspect(joined)


def _may_exceed_limits(text: bytes, nesting: int) -> bool:
    return _is_too_deep(text, nesting) or _may_have_large_number(text)


# --- keys

_ESCAPED_COLON = re.compile(rb"\\u003[aA]")
_BYTES_PER_COLON = 256


def _keys_differ(text: bytes, value: object = None) -> bool:
    """Whether no object repeats a key. False also in doubt. value: the decoded text, if the caller has it.

    Decoding drops a repeated key, so the value is written with fewer colons than the text has.
    """
    if _few_keys_differ(text):
        return True
    written = _encode(_decode_without_floats(text) if value is None else value)
    if written == text:
        return True
    colons = text.count(b":")
    if _BACKSLASH in text:
        colons += len(_ESCAPED_COLON.findall(text))
    return written.count(b":") == colons


def _few_keys_differ(text: bytes) -> bool:
    """`_keys_differ` without decoding, for a long text with few colons, such as a list of numbers or ids. False for other texts.

    Of a key with a colon it compares the end, and other strings with colons count as keys. Both can only cause doubt.
    """
    if len(text) < _LONG_TEXT_BYTES or _BACKSLASH in text or not text.isascii():
        return False
    *before_colons, rest = text.split(b":", len(text) // _BYTES_PER_COLON)
    if b":" in rest:
        return False
    seen: set[bytes] = set()
    for part in before_colons:
        before, _, key = part.rstrip().removesuffix(b'"').rpartition(b'"')
        is_first_of_object = before.rstrip().endswith(b"{")
        if key in seen and not is_first_of_object:
            return False
        seen.add(key)
    return True


# --- strings

_LONG_TEXT_BYTES = 2_048
_LONG_VALUE_BYTES = 256
_STRINGS_OF_PACKAGE = 12
_BYTES_PER_SEARCH = 1_024  # to find one string costs a small part of what checking so many bytes does
_match_colon = re.compile(rb"\s*+:").match


def _without_long_values(text: bytes) -> bytes:
    """The text with empty strings in place of long ones, such as documents and base64; the same object if none was found.

    `find` passes a string many times as fast as the checks do. It takes a step of Python for each, so it gives up among many.
    """
    if len(text) < _LONG_TEXT_BYTES:
        return text
    find = _hide_escaped_quotes(text).find
    kept: list[bytes] = []
    kept_from = 0
    end = -1
    for _ in range(_STRINGS_OF_PACKAGE + len(text) // _BYTES_PER_SEARCH):
        start = find(b'"', end + 1)
        end = find(b'"', start + 1)
        if start < 0 or end < 0:
            break
        if end - start > _LONG_VALUE_BYTES and not _match_colon(text, end + 1):
            kept.append(text[kept_from : start + 1])
            kept_from = end
    return b"".join([*kept, text[kept_from:]]) if kept else text


def _hide_escaped_quotes(text: bytes) -> bytes:
    """A text of the same length in which each quote begins or ends a string."""
    if _BACKSLASH not in text:
        return text
    return text.replace(b"\\\\", b"__").replace(b'\\"', b"__")


def _outside_quotes(text: bytes) -> bytes:
    return b"".join(text.split(b'"')[::2])


# --- depth

_SQUARE_BRACKETS = bytes.maketrans(b"{}", b"[]")
_NEITHER_BRACKET_NOR_QUOTE = bytes(byte for byte in range(256) if byte not in b'[]{}"')
_STEPS = {ord("["): 1, ord("]"): -1}
_USUAL_LEVELS = 6
_SLICE_BYTES = 4_096


def _is_too_deep(text: bytes, nesting: int) -> bool:
    marks = _hide_escaped_quotes(text).translate(_SQUARE_BRACKETS, _NEITHER_BRACKET_NOR_QUOTE)
    if marks.count(b"[") <= nesting:
        return False
    brackets = marks.translate(None, b'"')
    if len(brackets) + 2 * marks.count(b'""') != len(marks):  # some string has a bracket
        brackets = _outside_quotes(marks.replace(b'""', b""))
    # Removing the innermost pairs takes one level off. That leaves few brackets of a list of records.
    levels_left = nesting
    for _ in range(min(_USUAL_LEVELS, nesting)):
        brackets = brackets.replace(b"[]", b"")
        levels_left -= 1
    # In slices, so that a megabyte of opening brackets is refused early.
    depth = 0
    for at in range(0, len(brackets), _SLICE_BYTES):
        depths = list(accumulate(map(_STEPS.__getitem__, brackets[at : at + _SLICE_BYTES]), initial=depth))
        if max(depths) > levels_left:
            return True
        depth = depths[-1]
    return False


# --- numbers

# In the shape of a text each digit is 0, an exponent follows an e, and whatever can stand beside a number is a space.
_SHAPE = bytes.maketrans(b"123456789E+[]}:,\t\r\n", b"000000000ee        ")
_LONG_NUMBER = b"0" * 19  # as 2 ** 63
_LARGE_POWER = b"e000"  # a double ends after 1e308
_find_end_of_power = re.compile(rb"e000++(?![^ ])").search
_find_long_numbers = re.compile(rb"(?<![.0-9])-?[0-9]{19,21}").findall


def _may_have_large_number(text: bytes) -> bool:
    shape = text.translate(_SHAPE)
    if not _has_large_power(shape) and not _has_long_number(shape):
        return False
    structure = _outside_quotes(_hide_escaped_quotes(text))
    if _has_large_power(structure.translate(_SHAPE)):
        return True
    return any(int(digits) not in _WHOLE_NUMBERS for digits in _find_long_numbers(structure))


def _has_large_power(shape: bytes) -> bool:
    """Whether an exponent has three digits. Hexadecimal ids often look so, but more follows in them."""
    first = shape.find(_LARGE_POWER)
    return first >= 0 and _find_end_of_power(shape, first) is not None


def _has_long_number(shape: bytes) -> bool:
    """Whether a number begins with as many digits as 2 ** 64 or -2 ** 63. Times in nanoseconds and long fractions do not."""
    if shape.find(_LONG_NUMBER) < 0:
        return False
    return b" 0" + _LONG_NUMBER in b" " + shape or b"-" + _LONG_NUMBER in shape


# Strings and whole numbers match too, so that no search begins within them. That includes a string that is cut off.
_find_fractions = re.compile(rb'"(?:[^"\\]++|\\.)*+"?|(-?[0-9]++[.eE][0-9.eE+-]++|-0)|[0-9]++').findall
# A float prints as it was typed unless it has a last zero, an exponent, 16 digits or four leading zeros, or is `-0`.
_find_odd_number = re.compile(rb"\.[0-9]+0(?![0-9])|[0-9][eE]|[0-9.]{17}|0\.0000|-0(?!\.)").search


def fractions(text: bytes) -> list[str]:
    """Return the numbers of valid JSON that have several spellings: those with a fraction or an exponent, and `-0`."""
    return [number.decode() for number in _find_fractions(text) if number]


def has_own_spelling(text: bytes) -> bool:
    """Whether valid JSON has a number that decoding and encoding may write in another way, as `3.10` becomes `3.1`."""
    if not _find_odd_number(text):
        return False
    # Encoders differ in their exponents, as in 1e+16 and 1e16.
    return any("e" in number or number != repr(float(number)) for number in fractions(text))


# --- the verdict


def _check_thoroughly(text: bytes, nesting: int) -> None:
    if _is_too_deep(text, nesting):
        raise InvalidRequest(f"this JSON is nested deeper than {nesting}", limit=nesting)
    try:
        string = text.decode()  # given bytes, `loads` accepts encoded surrogates and UTF-16
        json.loads(string, object_pairs_hook=_no_key_twice, parse_int=_whole, parse_float=_finite, parse_constant=_no_constant)
    except (UnicodeDecodeError, json.JSONDecodeError, RecursionError) as error:
        _check_syntax(text)  # msgspec has the better words, such as "trailing comma"
        raise _malformed(text, error) from None
    if b"\\u" in text:
        _check_syntax(text)  # the standard library accepts halves of surrogate pairs


def _check_syntax(text: bytes) -> None:
    try:
        _decode_without_floats(text)
    except _UNREADABLE as error:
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
        if number in _WHOLE_NUMBERS:
            return number
    raise InvalidRequest("a whole number in this JSON is beyond 64 bits; write it as a string")


def _finite(digits: str) -> float:
    number = float(digits)
    if number in (inf, -inf):
        raise InvalidRequest("a number in this JSON is beyond what a double holds")
    return number


def _no_constant(name: str) -> None:
    raise InvalidRequest(f"{name} is not JSON")
