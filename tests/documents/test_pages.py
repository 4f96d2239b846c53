"""The pages of reference say what the declarations say, and one command makes them all."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.documents.pages import PAGES, REPOSITORY, write


@pytest.mark.parametrize("page", PAGES)
def test_page_says_what_the_declarations_say(page: str) -> None:
    assert (REPOSITORY / page).read_text(encoding="utf-8") == PAGES[page](), "run: make docs"


@pytest.mark.parametrize("name", ["cli", "errors", "events", "findings", "http", "metrics", "sdk"])
def test_a_page_explains_special_values_in_sentences(name: str) -> None:
    """Write "It is 0 if the key does not exist", not "; 0: the key does not exist"."""
    text = " ".join((REPOSITORY / f"docs/reference/{name}.md").read_text(encoding="utf-8").split())
    shorthand = r"[;.:|] (?:0|1|empty|none|null|false|true|negative): .{0,40}"
    assert re.findall(shorthand, text, re.IGNORECASE) == []


def test_every_page_that_calls_itself_generated_is_made_by_that_command() -> None:
    generated = {
        str(page.relative_to(REPOSITORY)) for page in (REPOSITORY / "docs").rglob("*.md") if "Generated" in page.read_text()
    }
    assert generated == {page for page in PAGES if page.startswith("docs/reference/")}


def test_the_command_writes_what_has_changed_and_nothing_else(tmp_path: Path) -> None:
    assert write(tmp_path) == list(PAGES)
    (tmp_path / "docs/reference/events.md").write_text("stale")
    assert write(tmp_path) == ["docs/reference/events.md"]
    assert write(tmp_path) == []


def test_make_docs_is_that_command() -> None:
    assert "docs: ; .venv/bin/python -m tests.documents.pages\n" in (REPOSITORY / "Makefile").read_text()
