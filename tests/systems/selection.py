"""Which tests `pytest` runs on Windows and macOS: the main path of this folder, and the unit tests without `left_out.toml`."""

from __future__ import annotations

import sys
import tomllib
from pathlib import Path

import pytest

from majula.system.process import raise_descriptor_limit

TESTS = Path(__file__).parents[1]
LEFT_OUT = tomllib.loads((TESTS / "systems/left_out.toml").read_text("utf-8"))


class Selection:
    """A pytest plugin for other systems than Linux, for the main process and for each worker."""

    def __init__(self) -> None:
        self._left_out = {*LEFT_OUT["need_linux"], *(LEFT_OUT["need_posix"] if sys.platform == "win32" else ())}
        self._paths = {TESTS / entry for entry in self._left_out}

    def pytest_configure(self, config: pytest.Config) -> None:
        raise_descriptor_limit(4_096)  # a terminal of macOS allows 256
        if config.args_source is pytest.Config.ArgsSource.TESTPATHS:
            config.args = ["tests/systems/test_main_path.py", "tests/unit"]

    def pytest_report_header(self) -> str:
        needed = "Linux or macOS" if sys.platform == "win32" else "Linux"
        return f"left out: tests/cluster, and the unit tests that need {needed} (listed in tests/systems/left_out.toml)"

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        return True if collection_path in self._paths else None  # False would overrule --ignore

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if self._is_listed(item)])
        items[:] = [item for item in items if not self._is_listed(item)]

    def _is_listed(self, item: pytest.Item) -> bool:
        return item.nodeid.removeprefix("tests/").partition("[")[0] in self._left_out
