"""What commands print: tables, fields, quantities with their units, JSON. Control characters are always escaped."""

from __future__ import annotations

import json
import re
import sys
from base64 import b64encode
from collections.abc import Iterable, Mapping, Sequence
from itertools import zip_longest
from shutil import get_terminal_size
from typing import Any
from unicodedata import combining, east_asian_width

import click
import msgspec

from majula.system.terminal import is_terminal
from majula.wire import jsontext
from majula.wire.headers import JSON, Encoding
from majula.wire.values import Encoded, decode_value, unwrap_bytes

CLEAR_SCREEN = "\x1b[2J\x1b[1;1H"

_GAP = 2
# A longer cell is a sentence and may be folded. A folded address or figure could be neither read nor copied.
_PROSE = 32

# A sentence is not folded into less, even if the terminal is narrower.
_NARROW = 12

# With less room beside its row, a note stands below it.
_BESIDE = 24


def printable(text: str) -> str:
    """Text that a stranger may have chosen, safe for a terminal: line breaks and control characters are escaped."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)  # without the quotes of `ascii`


def can_ask() -> bool:
    """Whether a person would see a question on standard error, and could answer it."""
    return is_terminal(sys.stdin) and is_terminal(sys.stderr)


def draw(text: str, *, err: bool = False) -> None:
    """Write the command's own escape sequences, past `start.EscapingTerminal`. All other text among them must be `printable`."""
    stream = sys.stderr if err else sys.stdout
    stream.flush()
    click.echo(text, getattr(stream, "plain", None), nl=False, err=err)


def print_table(columns: Sequence[str], rows: Iterable[Sequence[object]], *, first: Sequence[str] = ()) -> None:
    """Print a table: as wide as the terminal, or in a pipe as wide as its cells.

    Args:
        first: columns that a terminal shows before the others. A pipe keeps the order, on which scripts rely.
    """
    if first and is_terminal(sys.stdout):
        order = [columns.index(name) for name in dict.fromkeys((*first, *columns))]
        rows = [_picked(row, order) for row in rows]
        columns = _picked(columns, order)
    draw("\n".join(table(columns, rows, terminal_columns())) + "\n")


def terminal_columns() -> int:
    """The width of the terminal at standard output; 0: the output goes to a pipe or file."""
    return get_terminal_size().columns if is_terminal(sys.stdout) else 0


def table(columns: Sequence[str], rows: Iterable[Sequence[object]], room: int) -> list[str]:
    """The lines of a table for a terminal with `room` columns, with a bold head; 0: without end, and plain.

    Columns that do not fit into the terminal follow in a second table, which repeats the columns that name the row.
    """
    cells = [_printable_row(row) for row in rows]
    widths = _column_widths(columns, cells)
    lines: list[str] = []
    for part in _parts(cells, widths, room):
        if lines:
            lines.append("")
        fitted = _fitted(_picked(widths, part), room)
        head = _line(_picked(columns, part), fitted)
        lines.append(click.style(head, bold=True) if room else head)
        for row in cells:
            lines += _folded(_picked(row, part), fitted)
    return lines


def table_with_notes(columns: Sequence[str], rows: Iterable[Sequence[object]], room: int) -> list[str]:
    """The lines of one table for a terminal with `room` columns, with a bold head.

    The first column is a name, and is folded if the others leave too little. The last is a sentence: it is folded beside its
    row, or in a narrow terminal below it.
    """
    cells = [_printable_row(row) for row in rows]
    *widths, note_width = _column_widths(columns, cells)
    others = sum(width + _GAP for width in widths[1:])
    widths[0] = min(widths[0], max(len(columns[0]), room - others))
    left = room - widths[0] - others - _GAP
    is_beside = left >= min(note_width, _BESIDE)
    if is_beside:
        widths.append(left)
    lines = [click.style(_line(columns[: len(widths)], widths), bold=True)]
    for row in cells:
        lines += _folded(row[: len(widths)], widths)
        if not is_beside:
            lines += [" " * _GAP + line for line in _fold_cell(row[-1], room - _GAP)]
    return lines


def paragraph(text: str, room: int, *, indent: int, hanging: int) -> list[str]:
    """The lines of a sentence for a terminal with `room` columns. Paths and `commands` stay whole, so that they can be copied.

    Args:
        indent, hanging: spaces before the first line, and before the others.
    """
    lines: list[str] = []
    for word in re.findall(r"(?:`[^`]*`|\S)+", printable(text)):
        if lines and _width(f"{lines[-1]} {word}") <= room:
            lines[-1] += f" {word}"
        else:
            lines.append(" " * (hanging if lines else indent) + word)
    return lines


def _printable_row(row: Sequence[object]) -> list[str]:
    return [printable(_cell(value)) for value in row]


def _column_widths(columns: Sequence[str], cells: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(_width, column)) for column in zip(columns, *cells, strict=True)]


def _picked[T](row: Sequence[T], positions: Iterable[int]) -> list[T]:
    return [row[at] for at in positions]


def _parts(cells: Sequence[Sequence[str]], widths: Sequence[int], room: int) -> list[list[int]]:
    """The columns of each table: one table where all fit; else several, without the empty columns."""

    def fits(part: Sequence[int]) -> bool:
        return sum(min(widths[at], _PROSE) + _GAP for at in part) - _GAP <= room

    every = list(range(len(widths)))
    if not room or fits(every):
        return [every]
    filled = [at for at in every if any(row[at] for row in cells)] or every
    names = _naming_columns(cells, filled)
    parts = [list(names)]
    for at in filled[len(names) :]:
        if len(parts[-1]) > len(names) and not fits([*parts[-1], at]):
            parts.append(list(names))
        parts[-1].append(at)
    return parts if cells else parts[:1]  # a table without rows is one line


def _naming_columns(cells: Sequence[Sequence[str]], filled: list[int]) -> list[int]:
    """The first column, or the first two if only they tell the rows apart: a channel that listens has a row for each peer."""
    for names in (filled[:1], filled[:2]):
        distinct = {tuple(_picked(row, names)) for row in cells}
        if len(distinct) == len(cells):
            return names
    return filled[:1]


def _fitted(widths: Sequence[int], room: int) -> list[int]:
    """The widths of the columns in `room`: long ones share what the others leave."""
    if not room:
        return list(widths)
    fitted = [min(width, _PROSE) for width in widths]
    left = room - sum(fitted) - _GAP * (len(fitted) - 1)
    wide = sorted((at for at in range(len(widths)) if widths[at] > _PROSE), key=lambda at: widths[at])
    for number, at in enumerate(wide):
        fair_share = left // (len(wide) - number)  # negative if the terminal is too narrow
        fitted[at] = max(_NARROW, min(widths[at], _PROSE + fair_share))
        left -= fitted[at] - _PROSE
    return fitted


def _folded(row: Sequence[str], widths: Sequence[int]) -> list[str]:
    """The lines of a row: cells that are too long go on below."""
    if all(_width(cell) <= width for cell, width in zip(row, widths, strict=True)):
        return [_line(row, widths)]
    folds = [_fold_cell(cell, width) for cell, width in zip(row, widths, strict=True)]
    return [_line(line, widths) for line in zip_longest(*folds, fillvalue="")]


def _fold_cell(cell: str, width: int) -> list[str]:
    from textwrap import wrap  # noqa: PLC0415  # for long cells alone

    characters = max(1, width)  # `wrap` counts characters, and some take two columns
    while any(_width(line) > width for line in wrap(cell, characters)) and characters > 1:
        characters -= 1
    return wrap(cell, characters)


def _line(cells: Sequence[str], widths: Sequence[int]) -> str:
    padded = (cell + " " * (width - _width(cell)) for cell, width in zip(cells, widths, strict=True))
    return (" " * _GAP).join(padded).rstrip()


def _width(text: str) -> int:
    """Columns that a text takes in a terminal."""
    if text.isascii():
        return len(text)
    return sum(map(_character_width, text))


def _character_width(char: str) -> int:
    if combining(char):
        return 0
    return 2 if east_asian_width(char) in ("W", "F") else 1  # wide, fullwidth


def print_fields(fields: Iterable[tuple[str, object]]) -> None:
    """Print one line for each name and value."""
    listed = [(name, "no" if value is False else printable(_cell(value))) for name, value in fields]
    width = max((len(name) for name, _ in listed), default=0)
    for name, value in listed:
        click.echo(f"{name.ljust(width)}  {value}")


def print_json(value: Any, *, is_line: bool = False) -> None:
    """Print a value as one JSON object; `is_line`: on one line. A float that is not finite is `null`, as in the REST API."""
    if is_line and isinstance(value, dict) and any(isinstance(field, Encoded) for field in value.values()):
        click.echo(json_line(value))
    else:
        click.echo(_json_text(value, indent=None if is_line else 2))


def json_line(fields: Mapping[str, object]) -> str:
    """Return a JSON object as one line of ASCII. A field that is `Encoded` is JSON already, and keeps its text."""
    members = []
    for name, value in fields.items():
        if isinstance(value, Encoded):
            text = re.sub(r"[^\x00-~]+", lambda found: json.dumps(found[0])[1:-1], payload_as_text(value))
        else:
            text = _json_text(value, indent=None)
        members.append(f"{json.dumps(name)}: {text}")
    return "{" + ", ".join(members) + "}"


def _json_text(value: Any, *, indent: int | None) -> str:
    text = json.dumps(msgspec.to_builtins(value, enc_hook=str), indent=indent, default=str)
    if "NaN" in text or "Infinity" in text:
        text = json.dumps(json.loads(text, parse_constant=lambda _: None), indent=indent)
    return text


def typed_payload(encoding: Encoding, data: bytes) -> Any:
    """Decode a payload. JSON whose numbers would lose their spelling stays `Encoded`, which the functions here print as it is.

    Raises:
        InvalidRequest: the bytes are not what `encoding` says.
    """
    value = decode_value(*unwrap_bytes(encoding, data))
    if encoding == JSON and jsontext.has_own_spelling(data):
        return Encoded(JSON, data.strip())
    return value


def payload_as_text(value: Any) -> str:
    """A payload for people: text as it is, anything else as JSON, bytes as text where they are UTF-8."""
    if isinstance(value, Encoded):
        text = value.data.decode()
        has_layout = "\n" in text or "\r" in text or "\t" in text  # it would break the line, or be printed as escapes
        return msgspec.json.format(text, indent=0) if has_layout else text
    if isinstance(value, bytes):
        try:
            value = value.decode()
        except UnicodeDecodeError:
            return f"({len(value)} bytes) {value[:64].hex()}"
    return value if isinstance(value, str) else json.dumps(_with_json_keys(value), ensure_ascii=False, default=str)


def payload_as_json(value: Any) -> Any:
    """A payload for programs: bytes become `{"base64": ...}`, as in the HTTP and WebSocket API."""
    return {"base64": b64encode(value).decode()} if isinstance(value, bytes) else _with_json_keys(value)


def _with_json_keys(value: Any) -> Any:
    """The value with text in place of the keys that MessagePack has and JSON lacks, such as arrays and bytes."""
    if isinstance(value, dict):
        keys = (key if isinstance(key, str | int | float | None) else payload_as_text(key) for key in value)
        return dict(zip(keys, map(_with_json_keys, value.values()), strict=True))
    return list(map(_with_json_keys, value)) if isinstance(value, list) else value


def named_values(fields: Mapping[str, object]) -> str:
    """`name=value` of each field, for one cell of a table."""
    return " ".join(f"{name}={_field(value)}" for name, value in fields.items())


def _field(value: object) -> str:
    """Text as it is, a list of words with commas, anything else as JSON."""
    if isinstance(value, tuple | list) and value and all(map(_is_word, value)):
        return ",".join(value)
    return payload_as_text(value)


def _is_word(value: object) -> bool:
    return isinstance(value, str) and " " not in value and "," not in value


def _cell(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else ""
    if isinstance(value, tuple | list):
        return " ".join(map(str, value))
    return str(value)


def seconds(value: float) -> str:
    """A duration: 0.4 s, 12 s, 3 min, 5 h, 2 d."""
    if value < 10:
        return f"{value:.1f} s"
    for limit, unit, name in ((120, 1, "s"), (7_200, 60, "min"), (172_800, 3_600, "h")):
        if value < limit:
            return f"{value / unit:.0f} {name}"
    return f"{value / 86_400:.0f} d"


def size(value: float) -> str:
    """A size for people: 5 B, 5 KiB, 4.8 MiB."""
    if value < 1_024:
        return f"{value:.0f} B"
    return f"{value / 1_024:.0f} KiB" if value < 1 << 20 else f"{value / (1 << 20):.1f} MiB"


def rate(value: float) -> str:
    """A number per second."""
    return f"{value:.1f}/s" if 0 < value < 10 else f"{value:.0f}/s"


def milliseconds(value: float) -> str:
    """A time in milliseconds as text; empty where it is unknown (negative)."""
    if value < 0:
        return ""
    return f"{value:.2f} ms" if value < 100 else f"{value:.0f} ms"


def share(value: float) -> str:
    """A fraction as percent; empty where it is unknown (negative)."""
    if value < 0:
        return ""
    return f"{value:.1%}" if 0 < value < 0.1 else f"{value:.0%}"
