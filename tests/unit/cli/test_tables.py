"""Tables on a terminal: what has no room beside the rest stands below it, and nothing is in pieces."""

from __future__ import annotations

from collections.abc import Sequence

import click
import pytest

from majula.api.cli.mesh import LINK_COLUMNS, link_row
from majula.api.cli.output import table
from majula.routing import operations as routing

ADDRESSES = ("192.168.100.101:29090", "192.168.100.102:29090", "192.168.100.103:29090")
LINKS = [
    link_row(
        routing.LinkLine(
            "in", f"garage{at}", "up", address, is_encrypted=True, rtt_ms=1.5, loss=0.0, heartbeat_s=0.33, dead_after_s=1.0
        )
    )
    for at, address in enumerate(ADDRESSES[:2])
] + [link_row(routing.LinkLine("house", "", "waiting", ADDRESSES[2], reason="Connection refused", next_try_s=4.2))]


def shown(columns: Sequence[str], rows: Sequence[Sequence[object]], width: int) -> list[str]:
    return [click.unstyle(line) for line in table(columns, rows, width)]


def test_links_on_eighty_columns_keep_addresses_whole_and_name_each_row_in_each_part() -> None:
    lines = shown(LINK_COLUMNS, LINKS, 80)
    assert all(sum(address in line for line in lines) == 1 for address in ADDRESSES)
    assert sum("waiting, again in 4.2 s" in line for line in lines) == 1
    parts = "\n".join(lines).split("\n\n")
    assert len(parts) > 1
    for part in parts:
        head, *rows = part.splitlines()
        assert head.split()[:2] == ["channel", "peer"]
        assert [row.split()[0] for row in rows] == ["in", "in", "house"]
    assert max(map(len, lines)) <= 80


def test_table_with_room_has_all_its_columns_also_the_empty_ones() -> None:
    lines = shown(LINK_COLUMNS, LINKS, 300)
    assert lines[0].split() == list(LINK_COLUMNS)
    assert len(lines) == 1 + len(LINKS)


def test_columns_that_say_nothing_go_first_where_room_is_scarce() -> None:
    assert shown(("node", "nothing", "state"), [("a", "", "here")], 12) == ["node  state", "a     here"]


def test_long_sentence_is_folded_beside_the_rest() -> None:
    sentence = "the token differs: set the same on both nodes"
    lines = shown(("channel", "reason"), [("house", sentence)], 50)
    assert lines[0].split() == ["channel", "reason"]
    assert " ".join(" ".join(lines[1:]).split()) == f"house {sentence}"


def test_table_without_rows_is_one_line_of_its_head() -> None:
    (line,) = shown(LINK_COLUMNS, [], 40)
    assert line.split() == list(LINK_COLUMNS[: len(line.split())])


def test_table_in_a_pipe_has_one_plain_line_for_each_row() -> None:
    rows = [("house", "x" * 500), ("\N{CJK UNIFIED IDEOGRAPH-5BB6}\x1b[31m", "here")]
    assert table(("node", "state"), rows, 0) == [
        "node        state",
        "house       " + "x" * 500,
        "\N{CJK UNIFIED IDEOGRAPH-5BB6}\\x1b[31m  here",  # the first character is two columns wide
    ]


@pytest.mark.parametrize("width", [40, 60, 90])
def test_long_sentences_share_the_terminal(width: int) -> None:
    sentences = ("set the same token on both nodes, or none", "the authority of the mesh has not signed this certificate yet")
    lines = shown(("reason", "advice"), [sentences], width)
    assert max(map(len, lines)) <= width
    assert sorted(" ".join(lines).split()) == sorted(" ".join(("reason", "advice", *sentences)).split())
