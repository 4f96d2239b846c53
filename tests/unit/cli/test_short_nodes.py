"""`majula nodes` on a terminal."""

from __future__ import annotations

from unicodedata import east_asian_width

import click
import pytest
from click.testing import CliRunner

from majula.api.cli import mesh, requests
from majula.api.cli.main import main
from majula.routing.operations import NodeLine, NodesAnswer
from tests.unit.cli.rig import FakeClient

REASON = "nats: cannot connect to NATS at nats://127.0.0.1:4222: [Errno 111] Connection refused"
SEEN = "2026-01-02T03:04:05Z"
VPS = NodeLine("vps", True, "1.0", 2, health="healthy", last_seen=SEEN)
GARAGE = NodeLine("garage", False, "1.0", 0, health="degraded", reason=REASON, way="relayed", rtt_ms=12.5, last_seen=SEEN)
LAPTOP = NodeLine("laptop", False, "", -1, is_reachable=False, health="unreachable", reason="no path", last_seen=SEEN)


@pytest.fixture
def shown(monkeypatch):
    def run(*lines: NodeLine, columns: int, words: tuple[str, ...] = ()) -> list[str]:
        monkeypatch.setattr(requests, "connect", lambda *_: FakeClient({"nodes.list": NodesAnswer(lines)}))
        monkeypatch.setattr(mesh, "terminal_columns", lambda: columns)
        return click.unstyle(CliRunner().invoke(main, ["nodes", *words], catch_exceptions=False).stdout).splitlines()

    return run


def test_reason_stands_beside_its_row_on_eighty_columns(shown) -> None:
    assert shown(GARAGE, LAPTOP, VPS, columns=80) == [
        "node    health       way      rtt       reason",
        "garage  degraded     relayed  12.50 ms  nats: cannot connect to NATS at",
        "                                        nats://127.0.0.1:4222: [Errno 111]",
        "                                        Connection refused",
        f"laptop  unreachable                     no path; last seen {SEEN}",
        "vps     healthy      here",
    ]


def test_reason_stands_below_its_row_on_forty_columns(shown) -> None:
    assert shown(GARAGE, LAPTOP, VPS, columns=40) == [
        "node    health       way      rtt",
        "garage  degraded     relayed  12.50 ms",
        "  nats: cannot connect to NATS at",
        "  nats://127.0.0.1:4222: [Errno 111]",
        "  Connection refused",
        "laptop  unreachable",
        "  no path; last seen",
        f"  {SEEN}",
        "vps     healthy      here",
    ]


@pytest.mark.parametrize("columns", [40, 61, 80, 200])
@pytest.mark.parametrize("name", ["ü", "家" * 9, "ü" * 128])
def test_long_and_wide_texts_fit_and_lose_nothing(shown, name: str, columns: int) -> None:
    reason = f"the folder /{'写' * 60} and /{'x' * 90} \x1b[2J"
    odd = NodeLine(name, False, "", 0, health="degraded", reason=reason)
    lines = shown(odd, GARAGE, LAPTOP, columns=columns)
    assert max(sum((2 if east_asian_width(char) == "W" else 1) for char in line) for line in lines) <= columns
    text = "".join(lines)
    assert (text.count(name[0]), text.count("写"), text.count("x")) == (len(name), 60, 91)
    assert "\\x1b[2J" in text


def test_member_that_never_linked_says_so(shown) -> None:
    never = NodeLine("new", False, "", -1, is_reachable=False, health="unreachable", reason="no path")
    assert shown(never, columns=80)[1].endswith("no path; never seen")


def test_earlier_version_without_health_still_shows_who_is_unreachable(shown) -> None:
    old = NodeLine("old", False, "", -1, is_reachable=False, since=SEEN)
    assert shown(old, columns=80)[1].split() == ["old", "unreachable", "since", SEEN]


@pytest.mark.parametrize("words", [(), ("--json",)])
def test_wide_changes_nothing_in_a_pipe(shown, words: tuple[str, ...]) -> None:
    assert shown(GARAGE, VPS, columns=0, words=(*words, "--wide")) == shown(GARAGE, VPS, columns=0, words=words)
