"""Which tests `pytest` runs on Windows and macOS: the main path of this folder, and all unit tests that are not listed here.

An entry is a folder, a file or `FILE::TEST`, below `tests`.
"""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]

NEED_LINUX = ["unit/system/test_linux.py"]
"""They use what runs only on Linux, or its tools."""

NEED_POSIX = []
"""macOS runs these too. They use Unix sockets, signals, links, or modes of files."""


class Selection:
    """A pytest plugin for other systems than Linux, for the main process and for each worker."""

    def __init__(self) -> None:
        self._left_out = NEED_LINUX + NEED_POSIX if sys.platform == "win32" else NEED_LINUX
        self._paths = {TESTS / entry for entry in self._left_out}

    def pytest_configure(self, config: pytest.Config) -> None:
        if config.args_source is pytest.Config.ArgsSource.TESTPATHS:
            config.args = ["tests/systems/test_main_path.py", "tests/unit"]

    def pytest_report_header(self) -> str:
        needed = "Linux or macOS" if sys.platform == "win32" else "Linux"
        return f"left out: tests/cluster, and the unit tests that need {needed} (listed in tests/systems/selection.py)"

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        return True if collection_path in self._paths else None  # False would overrule --ignore

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items[:] = [item for item in items if item.nodeid.removeprefix("tests/").partition("[")[0] not in self._left_out]
