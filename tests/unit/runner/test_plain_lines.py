"""Text on standard error as lines of a JSON log."""

import io
import json

from majula.admin.machine.background import reasons_in
from majula.runner.plain_lines import MAX_BYTES, JsonLines, as_events, plain_text
from majula.telemetry.lines import render

EVENT = render("json", stamp="", event="node.ready", level="info", node="n", role="runner", pid=1, reason="", fields={}).decode()


def test_text_gets_the_fields_of_any_line_and_a_line_of_the_log_stays():
    (line,) = as_events("majula: no luck", "n")
    event = json.loads(line)
    assert list(event) == list(json.loads(EVENT))
    assert (event["event"], event["level"], event["node"], event["reason"]) == ("node.failed", "error", "n", "no luck")
    assert as_events(EVENT, "n") == [EVENT]


def test_long_text_is_split_into_atomic_lines_and_nothing_is_lost():
    text = "\N{SNOWMAN}{" * 2_000
    lines = as_events(text, "n")
    assert max(map(len, lines)) < MAX_BYTES
    assert "".join(map(plain_text, lines)) == text


def test_stream_joins_the_pieces_of_a_line_and_flushes_one_without_an_end():
    target = io.StringIO()
    stream = JsonLines(target, "n")
    print("one", "line\n\n{another}", end="", file=stream, flush=True)
    assert [json.loads(line)["reason"] for line in target.getvalue().splitlines()] == ["one line", "{another}"]


def test_command_finds_the_reason_of_an_exit_in_either_format(tmp_path):
    lines = [EVENT, *as_events("a problem", "n"), '{"time": "torn', *as_events("majula: new", "n"), "majula: old"]
    (tmp_path / "log").write_text("\n".join(lines))
    assert reasons_in(tmp_path / "log", 0) == ["a problem", "new", "old"]
