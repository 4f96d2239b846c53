"""Words of a command line as values."""

from __future__ import annotations

import asyncio
import io
import json
import os
import sys
from collections.abc import Callable, Sequence

import click
import pytest

from majula.api.cli.output import payload_as_json, payload_as_text, print_json, printable, rate
from majula.api.cli.values import Duration, read_arguments, read_change, read_line, read_lines, read_pairs, read_value
from majula.errors import InvalidRequest


@pytest.mark.parametrize(("text", "value"), [('{"a": 1}', {"a": 1}), ("12", 12), ("plain words", "plain words"), ("", "")])
def test_message_is_json_where_it_is_json_and_text_elsewhere(text: str, value: object) -> None:
    assert read_value(text, raw=False) == value


@pytest.mark.parametrize(
    "text",
    [
        *("NaN", "Infinity", "-Infinity", "12e3456", "-1.5E+999", "1e-400"),
        *(str(2**64), str(-(2**63) - 1), "9" * 5_000, '{"a": [NaN]}', '{"commit": 12e3456}', f"[{2**64}]", "[" * 100_000),
    ],
    ids=lambda text: text[:24],
)
def test_word_that_would_be_changed_as_a_number_stays_text(text: str) -> None:
    assert read_value(text, raw=False) == text
    assert read_arguments([f"a={text}"]) == {"a": text}


@pytest.mark.parametrize(
    "text",
    [str(2**64 - 1), str(-(2**63)), "1234567", "25e6", "1e-09", "1.234e56", "1234e+56", "1234e56", "-0.0e-400", "5e-324"],
)
def test_number_that_64_bits_hold_stays_a_number(text: str) -> None:
    assert read_value(text, raw=False) == json.loads(text)


def test_float_that_is_not_finite_is_printed_as_null(capsys: pytest.CaptureFixture[str]) -> None:
    print_json(payload_as_json({"NaN": [float("nan"), -float("inf"), "Infinity", 2**64 - 1], float("inf"): 0.1}), is_line=True)
    assert capsys.readouterr().out == '{"NaN": [null, null, "Infinity", 18446744073709551615], "Infinity": 0.1}\n'


async def test_line_that_is_no_text_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"a\n\n\xff")))
    with pytest.raises(InvalidRequest, match=r"^line 3: .*--raw"):
        _ = [message async for message in read_lines(raw=False)]


def test_raw_message_is_its_bytes() -> None:
    assert read_value('{"a": 1}', raw=True) == b'{"a": 1}'


def test_dash_is_standard_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"[1, 2]")))
    assert read_value("-", raw=False) == [1, 2]


def test_standard_input_that_is_no_text_asks_for_raw(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"\xff")))
    with pytest.raises(InvalidRequest, match="--raw"):
        read_value("-", raw=False)


@pytest.mark.parametrize(
    ("given", "raw", "messages"),
    [
        (b'1\nnull\n{"a": 2}\nx y\n', False, [1, None, {"a": 2}, "x y"]),
        (b"\n-\nlast", False, ["", "-", "last"]),
        ("21 \N{DEGREE SIGN}C\r\n".encode(), False, ["21 \N{DEGREE SIGN}C"]),
        (b'\xef\xbb\xbf{"a": 2}\n', False, [{"a": 2}]),
        (b"\xff\nnull\n-\n", True, [b"\xff", b"null", b"-"]),
        (b"\xff\xfe\n", True, [b"\xff\xfe"]),
        (b"", False, []),
        (b"[" + b"1," * 100_000 + b"2]\n3", False, [[1] * 100_000 + [2], 3]),
    ],
    ids=["null", "empty line, dash, no end", "Windows", "byte order mark", "raw", "raw like UTF-16", "nothing", "long line"],
)
async def test_every_line_of_standard_input_is_a_message(
    monkeypatch: pytest.MonkeyPatch, given: bytes, raw: bool, messages: list[object]
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(given)))
    assert [line async for line in read_lines(raw=raw)] == list(enumerate(messages, 1))


async def test_lines_are_read_from_a_pipe_that_another_program_made_non_blocking(monkeypatch: pytest.MonkeyPatch) -> None:
    reading, writing = os.pipe2(os.O_NONBLOCK)
    with open(reading) as source, open(writing, "w", buffering=1) as sink:
        monkeypatch.setattr("sys.stdin", source)
        lines = read_lines(raw=False)
        first = asyncio.ensure_future(anext(lines))
        await asyncio.sleep(0)  # it waits for the pipe, or will
        sink.write("1\n")
        assert await first == (1, 1)


@pytest.mark.parametrize(("raw", "kept"), [(False, [(2, 0), (5, ""), (6, " a")]), (True, [(2, b"0"), (5, b'""'), (6, b" a")])])
async def test_blank_lines_are_skipped_silently_and_the_others_keep_their_numbers(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], raw: bool, kept: list[object]
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b'\xef\xbb\xbf\r\n0\r\n\n \t\r\n""\n a\n\r')))
    assert [line async for line in read_lines(raw=raw, skip_blank=True)] == kept
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize("raw", [False, True])
@pytest.mark.parametrize("retain", [False, True])
async def test_each_effect_of_blank_lines_gets_one_warning(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], raw: bool, retain: bool
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"0\n \n\r\n" * 100)))
    assert len([line async for line in read_lines(raw=raw, retain=retain)]) == 300
    expected = ["warning: line 2 is blank and becomes a message"]
    if retain:
        expected.append("warning: line 3 is blank and deletes the retained value")
    assert [line.partition(",")[0] for line in capsys.readouterr().err.splitlines()] == expected


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
@pytest.mark.parametrize(("raw", "skip_blank"), [(False, False), (False, True), (True, True)])
async def test_lines_in_utf_16_are_refused_before_the_first_is_sent(
    monkeypatch: pytest.MonkeyPatch, encoding: str, raw: bool, skip_blank: bool
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO("\ufeff\r\na\r\n".encode(encoding))))
    with pytest.raises(InvalidRequest, match=r"^line 1: .*convert it to UTF-8"):
        await anext(read_lines(raw=raw, skip_blank=skip_blank))


@pytest.mark.parametrize(
    ("words", "arguments"),
    [
        ((), {}),
        (("null",), None),
        (("a=1", "b=x y"), {"a": 1, "b": "x y"}),
        (('{"a": "b=c"}',), {"a": "b=c"}),
        (("7",), 7),
        (("text",), "text"),
    ],
)
def test_arguments_are_names_with_values_or_one_value(words: tuple[str, ...], arguments: object) -> None:
    assert read_arguments(words) == arguments


def test_argument_without_a_name_is_refused() -> None:
    with pytest.raises(InvalidRequest, match="name=value"):
        read_arguments(("a=1", "b"))


@pytest.mark.parametrize("read", [read_arguments, read_pairs])
def test_name_that_is_given_twice_is_refused(read: Callable[[Sequence[str]], object]) -> None:
    with pytest.raises(InvalidRequest, match="'a' is given twice"):
        read(("a=1", "b=2", "a=3"))


def test_headers_are_texts() -> None:
    assert read_pairs(("a=1",)) == {"a": "1"}
    assert read_pairs(()) is None


@pytest.mark.parametrize(
    ("payload", "text"), [(b"abc", "abc"), ({"a": 1}, '{"a": 1}'), ("x", "x"), (b"\xff\x00", "(2 bytes) ff00")]
)
def test_payload_is_shown_payload_as_text(payload: object, text: str) -> None:
    assert payload_as_text(payload) == text


def test_bytes_become_base64_in_json() -> None:
    assert payload_as_json(b"\xff") == {"base64": "/w=="}


@pytest.mark.parametrize(
    ("text", "seconds"), [("90", 90.0), ("1.5s", 1.5), ("15m", 900.0), ("12h", 43_200.0), ("30d", 2_592_000.0)]
)
def test_duration_is_read_with_its_unit(text: str, seconds: float) -> None:
    assert Duration().convert(text, None, None) == seconds


@pytest.mark.parametrize("text", ["", "x", "5y", "-1s"])
def test_what_is_no_duration_is_refused(text: str) -> None:
    with pytest.raises(click.BadParameter):
        Duration().convert(text, None, None)


@pytest.mark.parametrize("text", ["0", "0s", "0.0h"])
def test_duration_of_nothing_does_not_mean_for_ever(text: str) -> None:
    with pytest.raises(click.BadParameter, match="leave the option out"):
        Duration(lasts=True).convert(text, None, None)


def test_duration_under_its_bound_is_refused_with_the_bound() -> None:
    assert Duration(at_least_s=60).convert("1m", None, None) == 60.0
    with pytest.raises(click.BadParameter, match="minimum is 60s"):
        Duration(at_least_s=60).convert("59s", None, None)


def test_duration_over_its_bound_is_refused_with_the_bound() -> None:
    assert Duration(at_most_s=60).convert("1m", None, None) == 60.0
    with pytest.raises(click.BadParameter, match="maximum is 60s"):
        Duration(at_most_s=60).convert("61s", None, None)


def test_keys_become_a_nested_change() -> None:
    assert read_change(("log.level=debug", "log.format=json", "drain_s=5")) == {
        "log": {"level": "debug", "format": "json"},
        "drain_s": 5,
    }


@pytest.mark.parametrize("keys", [("log",), ("=1",), ("a.=1",), ("a=1", "a.b=2"), ("a.b=2", "a=1")])
def test_change_that_contradicts_itself_is_refused(keys: tuple[str, ...]) -> None:
    with pytest.raises(InvalidRequest):
        read_change(keys)


def test_what_a_stranger_chose_cannot_move_the_cursor() -> None:
    assert printable("a\x1b]0;x\x07\r\nb\u202e") == "a\\x1b]0;x\\x07\\r\\nb\\u202e"


def test_small_rates_keep_their_fraction() -> None:
    assert (rate(0), rate(0.25), rate(1_234.5)) == ("0/s", "0.2/s", "1234/s")


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("[a.local, 127.0.0.1:80]", ["a.local", "127.0.0.1:80"]),
        ("[{path: /a, write: TRUE, nodes: ['*', no]}]", [{"path": "/a", "write": True, "nodes": ["*", "no"]}]),
        ("FALSE", False),
        ("'12'", "12"),
        ('"[a]"', "[a]"),
        ("[::1]:9000", "[::1]:9000"),
        ("a: b # c", "a: b # c"),
    ],
)
def test_setting_is_flow_style_or_text(text: str, value: object) -> None:
    assert read_change((f"key={text}",)) == {"key": value}


def test_malformed_flow_style_names_its_key() -> None:
    with pytest.raises(InvalidRequest, match="hosts: invalid YAML"):
        read_change(("hosts=[a, b",))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_token_and_password_are_read_as_powershell_saves_them(monkeypatch: pytest.MonkeyPatch, encoding: str) -> None:
    password = "\u0a05\u0100\u0a05\r\n"  # in UTF-16 it has the bytes of a line end, across two characters
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(f"\ufeffmjl_a\r\n{password}".encode(encoding))))
    assert (read_line(), read_line()) == ("mjl_a\r\n", password)
    read_value("-", raw=True)  # leaves nothing for the next test


def test_message_after_a_token_in_utf_16_does_not_pass_for_utf_8(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO("mjl_a\r\nhello".encode("utf-16"))))
    read_line()
    with pytest.raises(InvalidRequest, match="not UTF-8"):
        read_value("-", raw=False)


def test_a_line_holds_the_longest_signed_token_and_is_never_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    line = "e" * 4_096 + "\r\n"
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO((line + "e" * 9_000).encode("utf-16"))))
    assert read_line() == line
    with pytest.raises(InvalidRequest, match="too long"):
        read_line()


async def test_bare_cr_ends_a_line_at_once_and_crlf_in_two_chunks_ends_only_one(monkeypatch: pytest.MonkeyPatch) -> None:
    chunks = [b"1\r", b"\n", b"\n2\r3\r", b"\n4", b""]
    monkeypatch.setattr("majula.api.cli.values.read_input", lambda: chunks.pop(0))
    lines = read_lines(raw=False)
    assert (await anext(lines), len(chunks)) == ((1, 1), 4)
    assert [message async for _, message in lines] == ["", 2, 3, 4]


async def test_raw_lines_keep_a_bare_cr_and_say_so_once(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"a\r\nb\rc\nd\re")))
    assert [message async for _, message in read_lines(raw=True)] == [b"a", b"b\rc", b"d\re"]
    (warning,) = capsys.readouterr().err.splitlines()
    assert "line 2 has a carriage return" in warning
