"""Every promise names tests that hold it, and they exist."""

from __future__ import annotations

import re

from tests.named import REPOSITORY, missing

PROMISES = (REPOSITORY / "docs" / "promises.md").read_text()
DOCUMENTS = sorted((REPOSITORY / "docs").rglob("*.md"))
_PROMISE = re.compile(r"^\*\*(P\d+)\. ", re.MULTILINE)
_FOLDED_TESTS = re.compile(r"^- (P\d+): `(?:benchmarks/)?tests/[\w/]+\.py::\w+`$", re.MULTILINE)
_TEST = re.compile(r"`((?:benchmarks/)?tests/[\w/]+\.py::\w+)`")
_PATH = re.compile(r"`((?:benchmarks/)?tests/[\w/.]+)[`:]")


def test_each_number_belongs_to_one_promise() -> None:
    found = _PROMISE.findall(PROMISES)
    assert sorted(found) == sorted(f"P{number}" for number in range(1, len(found) + 1))
    assert len(found) > 20


def test_every_promise_names_tests_and_they_are_there() -> None:
    for section in PROMISES.split("\n### "):
        assert _FOLDED_TESTS.findall(section) == _PROMISE.findall(section)
    assert missing(_TEST.findall(PROMISES)) == []


def test_every_test_file_that_a_document_names_is_there() -> None:
    named = {path for document in DOCUMENTS for path in _PATH.findall(document.read_text())}
    assert [path for path in named if not (REPOSITORY / path).exists()] == []
