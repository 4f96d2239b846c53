"""Findings as they travel and as they are read."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula import findings
from majula.findings import MAX_OF_A_CODE, condition, joined, of_role, sentence


def test_role_lists_problems_before_warnings_and_each_once():
    down, restart = findings.PROXY_DOWN("shop"), findings.RESTART_NEEDED("log")
    assert [(one.role, one.text) for one in of_role("x", [restart, down, down])] == [("x", "shop"), ("x", "log")]


def test_many_findings_of_one_code_are_counted_and_hide_no_other_code():
    dead = [findings.PROXY_DOWN(f"p{number}", subject=f"p{number}") for number in range(256)]
    *listed, rest, other = of_role("x", [*dead, findings.PROXY_CERTIFICATE_EXPIRING("soon")])
    assert (len(listed), other.text) == (MAX_OF_A_CODE, "soon")
    assert rest.text == "236 more with the code proxy_down"


def test_finding_about_any_file_can_be_sent():
    (found,) = of_role("x", [findings.SHARE_GONE("/caf\udce9" * 1_000, subject="/caf\udce9")])
    assert len(found.text) == 2_000 and b"caf\\udce9" in msgspec.msgpack.encode(found)


@pytest.mark.parametrize(
    ("role", "text", "expected"),
    [
        ("runner", "disk full", "disk full"),
        ("tunnel", "no path", "tunnel: no path"),
        ("tunnel", "tunnel is down", "tunnel is down"),
    ],
)
def test_sentence_names_its_role_once(role, text, expected):
    assert sentence(findings.ROLE_DOWN(text, role=role)) == expected


def test_long_text_does_not_push_others_out_of_an_announcement():
    line = joined(["a" * 1_000, "the disk is full", "b" * 1_000], 256)
    assert "a" * 100 in line and "; the disk is full; " in line and "b" * 100 in line


def test_announcement_has_no_warning_and_quotes_no_file():
    typos = [findings.CONFIG_REFUSED(f"n.yaml:{line}:1: unknown key 'token=hunter2'") for line in (1, 2)]
    found = [*typos, findings.PROXY_DOWN("shop", role="x"), findings.RESTART_NEEDED("log")]
    assert findings.announcement(found, 256) == "its configuration file was refused: see `majula status` there; x: shop"


def test_many_findings_of_one_code_do_not_push_another_code_out_of_an_announcement():
    shares = [findings.SHARE_GONE(f"the shared folder /mnt/{number} is gone") for number in range(20)]
    assert "; jobs is full; " in findings.announcement([*shares, findings.QUEUE_FULL("jobs is full")], 256)


def test_texts_that_do_not_fit_are_counted():
    assert joined([f"proxy {number} is down" * 3 for number in range(30)], 256).endswith("; and 26 more")


@given(st.lists(st.text(min_size=1, max_size=400), max_size=12))
def test_announcement_keeps_its_limit(texts):
    line = joined(texts, 256)
    assert len(line) <= 256 and bool(line) == bool(texts)


@pytest.mark.parametrize(
    ("state", "codes", "word"),
    [
        ("serving", [], "serving"),
        ("serving", ["restart_needed"], "serving"),
        ("serving", ["disk_full"], "degraded"),
        ("degraded", ["role_quarantined"], "degraded"),
        ("recovering", ["role_down"], "recovering"),
        ("recovering", ["role_down", "disk_full"], "degraded"),
        ("starting", ["role_down", "raft_no_leader"], "starting"),
        ("draining", ["node_not_serving"], "draining"),
    ],
)
def test_only_a_problem_makes_the_node_degraded(state, codes, word):
    assert condition(state, [findings.CODES[code]("text") for code in codes]) == word
