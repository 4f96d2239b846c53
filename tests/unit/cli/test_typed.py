"""What a shell sends reaches a shell as typed, and a broken record among JSON Lines is not sent."""

from __future__ import annotations

import io
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.api.cli.output import payload_as_json, payload_as_text, print_json, typed_payload
from majula.api.cli.store_messages import store_as_typed
from majula.api.cli.values import LinesLeftOut, read_arguments, read_lines, read_message, read_raft_value
from majula.api.sdk.payloads import decode_payload
from majula.api.sdk.store import Store
from majula.errors import InvalidRequest
from majula.store.operations import NewMessage
from majula.wire.headers import JSON
from majula.wire.jsontext import has_own_spelling
from majula.wire.values import Encoded, encode_value

NUMBERS = st.from_regex(r"-?(0|[1-9][0-9]{0,21})(\.[0-9]{1,20})?([eE][+-]?[0-9]{1,3})?", fullmatch=True)
RESPELLED = ["3.10", "1234e56", "1E5", "-0", "0.00001", "0.10000000000000000001", '{"a":[1,2.50]}', '["\\"", 1.0e0]']


def received(text: str) -> object:
    return typed_payload(*encode_value(read_message(text, raw=False)))


@given(NUMBERS)
def test_any_number_is_printed_as_typed(text: str) -> None:
    assert payload_as_text(received(text)) == text


@pytest.mark.parametrize("text", RESPELLED)
def test_shell_gets_the_text_and_a_program_the_value(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert payload_as_text(received(f"{text}\r\n")) == text
    print_json({"topic": "t", "payload": payload_as_json(received(text))}, is_line=True)
    assert capsys.readouterr().out == f'{{"topic": "t", "payload": {text}}}\n'
    assert decode_payload(*encode_value(read_message(text, raw=False))) == json.loads(text)


@pytest.mark.parametrize("text", ["12", "-10", "21.5", "-0.5", '{"3.10": "1e5 \\" 2.50"}'])
def test_value_whose_numbers_print_as_typed_is_sent_as_before(text: str) -> None:
    assert read_message(text, raw=False) == json.loads(text)


@pytest.mark.parametrize(
    "text", ['{"a": 1.50, "a": 2}', "[" * 65 + "1.50" + "]" * 65, "[1.50, 1e999]"], ids=lambda text: text[:8]
)
def test_json_that_a_node_would_not_pass_on_stays_text(text: str) -> None:
    assert read_message(text, raw=False) == text


def test_json_text_of_a_stranger_stays_one_harmless_line(capsys: pytest.CaptureFixture[str]) -> None:
    print_json({"payload": typed_payload(JSON, '{\r\n\t"\u202e\x7f\U0001f600": 1.50}'.encode())}, is_line=True)
    assert capsys.readouterr().out == '{"payload": {"\\u202e\\u007f\\ud83d\\ude00": 1.50}}\n'


def test_named_arguments_keep_their_numbers() -> None:
    arguments = typed_payload(*encode_value(read_arguments(["version=3.10", "name=x"])))
    assert payload_as_text(arguments) == '{"version": 3.10, "name": "x"}'


@given(NUMBERS)
def test_raft_takes_a_number_only_if_it_prints_as_typed(text: str) -> None:
    try:
        value = read_raft_value(text, raw=False)
    except InvalidRequest:
        assert json.dumps(json.loads(text)) != text
    else:
        assert payload_as_text(value) == text


@pytest.mark.parametrize(("text", "typed", "number"), [("3.10", "3.10", "3.1"), ('{"a": [1.5, -0]}', "-0", "0")])
def test_refusal_for_raft_shows_the_number_and_the_text(text: str, typed: str, number: str) -> None:
    with pytest.raises(InvalidRequest, match=f'write {number} for a number, or .*"{typed}.* for a text'):
        read_raft_value(text, raw=False)


async def test_store_that_does_not_know_json_text_gets_and_gives_values() -> None:
    client = AsyncMock()
    unknown = InvalidRequest("Object contains unknown field `json_text`")
    client.call.side_effect = [unknown, {"sequences": [1]}, unknown, Encoded(*encode_value({"messages": [], "ack_s": 1.0}))]
    store = store_as_typed(SimpleNamespace(store=lambda name: Store(name, client, set())), "jobs")
    await store.append_many([NewMessage("t", json_text="21.50", id="1")])
    await store.peek()
    _, append, asking, fetch = (call.args[1] for call in client.call.call_args_list)
    assert (append.messages, asking.json_text, fetch.json_text) == ([NewMessage("t", 21.5, id="1")], True, False)


# --- JSON Lines


async def read(monkeypatch: pytest.MonkeyPatch, data: bytes, *, raw: bool = False) -> tuple[list[object], str]:
    """Return the messages of standard input, and the error at its end."""
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
    messages = []
    try:
        async for _, message in read_lines(raw=raw, skip_blank=True):
            messages.append(message)
    except LinesLeftOut as error:
        return messages, error.message
    return messages, ""


@pytest.mark.parametrize(
    "broken",
    [
        b'{"a": NaN}',
        b'{"a": 3},',
        b'{"a": "\xc3',
        b' \t{"a',
        b"\xef\xbb\xbf{",
        b'{"a": 1e999}',
        b'{"a": "\\uD83D"}',
        b'\0\0{"a": 3}',
    ],
)
@pytest.mark.parametrize(("start", "end"), [(b"", b"\n"), (b"\xef\xbb\xbf ", b"\r\n"), (b"", b"\r")])
async def test_broken_record_is_named_and_left_out(monkeypatch, capsys, broken: bytes, start: bytes, end: bytes) -> None:
    messages, error = await read(monkeypatch, start + end.join([b'{"a": 1}', broken, b"[note", b'{"a": 2}', broken]))
    assert messages == [{"a": 1}, "[note", {"a": 2}]
    assert error.startswith("2 of 5 lines were left out")
    assert [line.partition(" is left out")[0] for line in capsys.readouterr().err.splitlines()] == ["line 2", "line 5"]


@pytest.mark.parametrize("first", [b'\n \n{"a": 1}', b'{"a": 1.50}'])
async def test_first_record_may_follow_blank_lines_and_keep_its_text(monkeypatch, first: bytes) -> None:
    messages, error = await read(monkeypatch, first + b"\n{")
    assert (len(messages), bool(error)) == (1, True)


@pytest.mark.parametrize(("first", "raw"), [(b"red", False), (b"{red}", False), (b"[1]", False), (b"{}", True)])
async def test_other_input_keeps_all_its_lines(monkeypatch, capsys, first: bytes, raw: bool) -> None:
    messages, error = await read(monkeypatch, first + b"\n{}\n{green", raw=raw)
    assert (len(messages), error, capsys.readouterr().err) == (3, "", "")


@given(st.from_regex(r"-?(0|[1-9][0-9]{0,16})\.[0-9]{1,18}", fullmatch=True))
def test_decimal_has_its_own_spelling_exactly_if_a_float_prints_another(number):
    assert has_own_spelling(f"[{number}]".encode()) == (repr(float(number)) != number)


@pytest.mark.parametrize("first", [b'{"a": NaN}', b'{"a": 123456789012345678901234}'])
async def test_first_record_that_cannot_be_sent_still_begins_json_lines(monkeypatch, first: bytes) -> None:
    messages, error = await read(monkeypatch, first + b'\n{"a": "\\ud83d\\ude00"}\n{')
    assert (messages, error[:12]) == ([{"a": "\N{GRINNING FACE}"}], "2 of 3 lines")
