"""Words of a command line, and standard input, as values: messages, arguments, configuration keys, sizes, durations."""

from __future__ import annotations

import asyncio
import json
import math
import re
import select
import sys
from codecs import BOM_UTF8, BOM_UTF16_LE
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from threading import Thread
from typing import Any

import click

from majula.api.cli.output import json_line, printable
from majula.errors import InvalidRequest, MajulaError
from majula.system.terminal import command_line
from majula.wire import jsontext
from majula.wire.headers import JSON
from majula.wire.saved_text import decode_saved, is_utf16
from majula.wire.values import Encoded

_CHUNK_BYTES = 1 << 16
_LINE_BYTES = 16_384  # room for the longest signed token in UTF-16
# `[::1]:9000` is an address, not a list.
_YAML = re.compile(r"(?!\[[^\[\]]*\]:[0-9]+$)\s*[\[{]|'.*'$|(?:True|TRUE|False|FALSE)$")
_INTEGERS = range(-(1 << 63), 1 << 64)  # of MessagePack

Messages = AsyncIterator[tuple[int, object]]
"""Each message after the number of its line of standard input; 0: it is no line."""

_BROKEN = object()
"""Stands for the message of a line that is left out."""

_unread = bytearray()
"""What `read_input` returns before the next bytes of standard input."""


class LinesLeftOut(InvalidRequest):
    """Standard input has ended, and had broken records. All other lines were passed on."""


def read_value(text: str, *, raw: bool) -> object:
    """A value: JSON where `read_json` takes it, else the text itself; with `raw` the bytes. `-` reads standard input."""
    return _read_word(text, read_json, raw=raw)


def read_message(text: str, *, raw: bool) -> object:
    """A value as `read_value` returns it, but with the numbers as they were typed: see `read_typed_json`."""
    return _read_word(text, read_typed_json, raw=raw)


def read_raft_value(text: str, *, raw: bool) -> object:
    """A value as `read_value` returns it, for a Raft group, which keeps no JSON text.

    Raises:
        InvalidRequest: a number would not be printed as it was typed.
    """
    return _read_word(text, _read_exact_json, raw=raw)


def _read_word(text: str, read: Callable[[str], object], *, raw: bool) -> object:
    if text == "-":
        data = b"".join(iter(read_input, b""))
        return data if raw else _json_or_text(_decode(data), read)
    if raw:
        return text.encode("utf-8", "surrogateescape")
    return _json_or_text(text, read)


def _json_or_text(text: str, read: Callable[[str], object]) -> object:
    try:
        return read(text)
    except ValueError:
        return text


def read_typed_json(text: str) -> object:
    """The value of a JSON text. If a number would lose its spelling, as `3.10` would, return the text itself as `Encoded`.

    Raises:
        ValueError: as `read_json`; or it has such a number, and a node would not pass it on as JSON.
    """
    value = read_json(text)
    data = text.strip().encode()
    if not jsontext.has_own_spelling(data):
        return value
    try:
        jsontext.check(data)
    except InvalidRequest as error:
        raise ValueError(error.message) from None
    return Encoded(JSON, data)


def _read_exact_json(text: str) -> object:
    value = read_json(text)
    for typed in jsontext.fractions(text.encode()):
        printed = json.dumps(json.loads(typed))
        if printed != typed:
            quoted = f'"{typed}"'
            as_text = command_line([quoted]) if text.strip() == typed else quoted
            advice = f"write {printed} for a number, or {as_text} for a text"
            raise InvalidRequest(f"{typed} would be read back as {printed}: {advice}")
    return value


def read_json(text: str) -> object:
    """The value of a JSON text.

    Raises:
        ValueError: it is no JSON, as `NaN`, or it has a number that 64 bits cannot hold.
    """
    try:
        return _decode_json(text)
    except RecursionError:
        raise ValueError("nested too deeply") from None


def _integer(text: str) -> int:
    if (number := int(text)) not in _INTEGERS:
        raise ValueError(f"{text:.40} is beyond 64 bits")
    return number


def _float(text: str) -> float:
    number = float(text)
    digits = text.lower().partition("e")[0]
    has_vanished = number == 0 and digits.strip("-0.") != ""  # as 1e-400
    if has_vanished or not math.isfinite(number):
        raise ValueError(f"{text:.40} is no number that 64 bits hold")
    return number


_decode_json = json.JSONDecoder(parse_int=_integer, parse_float=_float, parse_constant=_float).decode


def read_messages(message: str | None, *, lines: bool, raw: bool, skip_blank: bool, retain: bool = False) -> Messages:
    """What a command with MESSAGE and `--lines` sends."""
    if lines == (message is not None):
        raise InvalidRequest("give a MESSAGE or --lines" if message is None else "give either a MESSAGE or --lines, not both")
    if message is None:
        return read_lines(raw=raw, skip_blank=skip_blank, retain=retain)
    if skip_blank:
        raise InvalidRequest("--skip-blank needs --lines")
    return _only(read_message(message, raw=raw))


async def _only(message: object) -> Messages:
    yield 0, message


async def read_lines(*, raw: bool, skip_blank: bool = False, retain: bool = False) -> Messages:
    """Each line of standard input as a message.

    Args:
        skip_blank: leave out the lines that have only white space. Otherwise each effect of such a line gets one warning.
        retain: an empty message will delete the retained value.
    Raises:
        LinesLeftOut: after the last line, if the input is JSON Lines and had broken records. Each is named on standard error.
    """
    records = _Records()
    warned: set[str] = set()
    has_kept_cr = False
    number = 0
    async for line in _lines(ends_at_cr=not raw):
        number += 1
        with naming_line(number):
            if number == 1 and is_utf16(line) and (skip_blank or not raw):
                raise InvalidRequest("standard input is UTF-16, which --lines cannot split; convert it to UTF-8")
            message = line if raw else records.read(number, line)
        if message is _BROKEN:
            continue
        if not _visible_part(line):
            if skip_blank:
                continue
            effect = "deletes the retained value" if retain and not message else "becomes a message"
            if effect not in warned:
                warned.add(effect)
                click.echo(
                    f"warning: line {number} is blank and {effect}, as will others like it; --skip-blank skips them", err=True
                )
        if not has_kept_cr and b"\r" in line:
            has_kept_cr = True
            click.echo(f"warning: line {number} has a carriage return (CR), which ends a line only without --raw", err=True)
        yield number, message
    if records.broken:
        raise LinesLeftOut(f"{records.broken} of {number} lines were left out as broken records; the others were sent")


class _Records:
    """Reads lines as messages. If the first line that is not blank is a JSON object, a broken record must not pass for text."""

    def __init__(self) -> None:
        self.broken = 0
        self._are_objects: bool | None = None  # None: all lines were blank so far

    def read(self, number: int, line: bytes) -> object:
        """Return the message of a line, or `_BROKEN`."""
        visible = _visible_part(line)
        if self._are_objects is None and visible:
            self._are_objects = _is_object(visible)
        # A power cut can leave zero bytes before the next record.
        if not self._are_objects or not visible.lstrip("\0").startswith("{"):
            return _json_or_text(_decode(line), read_typed_json)
        try:
            return _read_record(line)
        except ValueError as error:  # also of a line that is cut within a character
            self.broken += 1
            cause = f"{error.msg}: column {error.colno}" if isinstance(error, json.JSONDecodeError) else error
            click.echo(printable(f"line {number} is left out, because it is no valid record: {cause}"), err=True)
            return _BROKEN


def _is_object(text: str) -> bool:
    """Whether a text is a JSON object, even if one of its numbers, such as NaN, cannot be sent."""
    try:
        return isinstance(json.loads(text), dict)
    except ValueError, RecursionError:
        return False


def _read_record(line: bytes) -> object:
    record = read_typed_json(line.decode("utf-8-sig"))
    if not isinstance(record, Encoded) and b"\\ud" in line.lower():
        json.dumps(record, ensure_ascii=False).encode()  # This raises for half of a surrogate pair, which cannot be sent.
    return record


def _visible_part(line: bytes) -> str:
    return line.removeprefix(BOM_UTF8).decode(errors="replace").strip()


@contextmanager
def naming_line(number: int) -> Iterator[None]:
    """An error of the block names this line of standard input, and keeps its code. 0: the message is no line."""
    try:
        yield
    except MajulaError as error:
        if number:
            error.args = (f"line {number}: {error.message}",)
        raise


async def _lines(*, ends_at_cr: bool) -> AsyncIterator[bytes]:
    """The lines of standard input, each as soon as it has ended: by LF, CRLF, or with `ends_at_cr` by a bare CR."""
    rest = b""
    follows_cr = False
    while chunk := await _read_in_thread():
        data = chunk.removeprefix(b"\n") if follows_cr else chunk  # a CRLF may come in two chunks
        if ends_at_cr:
            follows_cr = chunk.endswith(b"\r")
            data = data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
        *lines, rest = (rest + data).split(b"\n")
        for line in lines:
            yield line.removesuffix(b"\r")
    if rest:
        yield rest


async def _read_in_thread() -> bytes:
    """Read standard input in a thread of its own.

    Not by `asyncio.to_thread`: Python would wait for that thread at the end, so Ctrl-C would wait for the next line.
    """
    chunk: Future[bytes] = Future()

    def read() -> None:
        try:
            chunk.set_result(read_input())
        except OSError as error:
            chunk.set_exception(error)

    chunk.set_running_or_notify_cancel()
    Thread(target=read, daemon=True).start()
    return await asyncio.wrap_future(chunk)


def read_line() -> str:
    """The next line of standard input, as a token or password. Byte by byte: what follows it may be the message."""
    line = b""
    end = b"\n"
    while byte := read_input(1):
        if len(line) == _LINE_BYTES:
            raise InvalidRequest(f"the line on standard input is too long for a token or password: over {_LINE_BYTES} bytes")
        line += byte
        if len(line) == len(BOM_UTF16_LE) and is_utf16(line):
            end = "\n".encode("utf-16-le" if line == BOM_UTF16_LE else "utf-16-be")
        is_whole_unit = len(line) % len(end) == 0  # in UTF-16, the halves of two characters may look like a line end
        if is_whole_unit and line.endswith(end):
            break
    if is_utf16(line):
        _unread.extend(line[:2])  # the rest is UTF-16 too, and must not pass for UTF-8
    return decode_saved(line, "replace")


def read_input(limit_bytes: int = _CHUNK_BYTES) -> bytes:
    """The next bytes of standard input; none at its end.

    Past Python's buffers: the token on the first line takes nothing from the messages that follow, and a thread that waits here
    holds no lock that the end of the program needs.
    """
    if mark := bytes(_unread[:limit_bytes]):
        del _unread[:limit_bytes]
        return mark
    source = getattr(sys.stdin.buffer, "raw", sys.stdin.buffer)
    while (data := source.read(limit_bytes)) is None:  # another program has made it non-blocking
        select.select([source], [], [])
    return bytes(data)


def _decode(data: bytes) -> str:
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise InvalidRequest("standard input is not UTF-8 text; send it with --raw") from None


def read_arguments(words: Sequence[str]) -> object:
    """Arguments of a call: one JSON value, or `name=value` each; an empty map without words."""
    if not words:
        return {}
    if len(words) == 1 and "=" not in words[0].partition("{")[0]:  # a = within a JSON object makes no pair
        return read_message(words[0], raw=False)
    arguments = {name: read_message(value, raw=False) for name, value in _pairs(words).items()}
    if any(isinstance(value, Encoded) for value in arguments.values()):
        return Encoded(JSON, json_line(arguments).encode())
    return arguments


def read_pairs(words: Iterable[str]) -> dict[str, str] | None:
    """Headers of a message, `name=value` each; None without words."""
    return _pairs(words) or None


def read_change(keys: tuple[str, ...]) -> dict[str, Any]:
    """`log.level=debug` and the like as nested keys; the value `null` removes the key.

    Raises:
        InvalidRequest: a word is not KEY=VALUE, or sets a key below another one that is set, too.
    """
    change: dict[str, Any] = {}
    for word in keys:
        path, equals, value = word.partition("=")
        names = path.split(".")
        if not equals or not all(names):
            raise InvalidRequest(f"{word!r} is not KEY=VALUE")
        at = change
        for name in names[:-1]:
            at = at.setdefault(name, {})
            if not isinstance(at, dict):
                raise InvalidRequest(f"{path} is below another key that --set changes, too")
        if isinstance(at.get(names[-1]), dict):
            raise InvalidRequest(f"--set changes {path} and a key below it")
        at[names[-1]] = _read_setting(path, value)
    return change


def _read_setting(path: str, text: str) -> object:
    """JSON; else a list, mapping, quoted text or boolean as in the node's file; else the text itself."""
    value = read_value(text, raw=False)
    if value != text or not _YAML.match(text):
        return value
    from majula.config.document import Problems, read_document  # noqa: PLC0415  # 15 ms, for such values alone
    from majula.config.plain import plain_values  # noqa: PLC0415

    problems = Problems()
    tree = read_document(text.encode("utf-8", "surrogateescape"), problems)
    if tree is None or problems.found:
        causes = "; ".join(message for _, message in problems.found)
        raise InvalidRequest(f"{path}: {causes}. Write [a, b] for a list, {{a: b}} for a mapping, or text in double quotes")
    return plain_values(tree)


def _pairs(words: Iterable[str]) -> dict[str, str]:
    pairs: dict[str, str] = {}
    for name, value in map(_pair, words):
        if name in pairs:
            raise InvalidRequest(f"{name!r} is given twice")
        pairs[name] = value
    return pairs


def _pair(word: str) -> tuple[str, str]:
    name, equals, value = word.partition("=")
    if not equals or not name:
        raise InvalidRequest(f"{word!r} is not name=value")
    return name, value


class Size(click.ParamType):  # type: ignore[type-arg]  # not generic in click 8.2
    """`65536`, `64KiB`, `1.5 GB` as bytes, by the rules of the node's file."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        from majula.config.values import size  # noqa: PLC0415  # it loads the YAML reader

        try:
            return size(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


class Duration(click.ParamType):  # type: ignore[type-arg]  # not generic in click 8.2
    """`90`, `500ms`, `15m`, `1h30m`, `30d`, `2w` as seconds, by the rules of the node's file.

    Args:
        lasts: refuse 0, which users would read as "for ever".
        at_least_s, at_most_s: the shortest and longest duration allowed.
    """

    name = "duration"

    def __init__(self, *, lasts: bool = False, at_least_s: float = 0.0, at_most_s: float = math.inf) -> None:
        self._lasts = lasts
        self._at_least_s = at_least_s
        self._at_most_s = at_most_s

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        if isinstance(value, int | float):
            return float(value)
        from majula.config.values import duration  # noqa: PLC0415  # it loads the YAML reader

        try:
            lasts_s = duration(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)
        if self._lasts and not lasts_s:
            self.fail(f"{value!r} is too short; give a longer duration, or leave the option out", param, ctx)
        if lasts_s < self._at_least_s:
            self.fail(f"{value!r} is too short; the minimum is {self._at_least_s:g}s", param, ctx)
        if lasts_s > self._at_most_s:
            self.fail(f"{value!r} is too long; the maximum is {self._at_most_s:.0f}s", param, ctx)
        return lasts_s
