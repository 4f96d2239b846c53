"""The list of the tests that Windows and macOS leave out."""

import pytest

from tests.systems.selection import LEFT_OUT, TESTS

pytestmark = pytest.mark.slow


def exists(entry: str) -> bool:
    file, _, test = entry.partition("::")
    return (TESTS / file).exists() and (not test or f"def {test}(" in (TESTS / file).read_text("utf-8"))


def test_every_entry_names_something_that_exists() -> None:
    assert [entry for entries in LEFT_OUT.values() for entry in entries if not exists(entry)] == []
