"""Which tests the two quick commands leave out: a bare `pytest`, and `make check`. `.ci/run` runs them all."""

from pathlib import Path

import pytest

from tests.workers import LONG_FILES

NOT_IN_CHECK = (
    *(
        f"tests/{name}"
        for name in [
            "browser",
            "conformance/clients",
            "documents",
            "installed",
            "javascript",
            "netns",
            "soak",
            "surface",
            "systems",
        ]
    ),
    *(file for file in LONG_FILES if file != "tests/cluster/test_main_path.py"),
)
"""The folders that need other systems, languages or networks, and the files that take longest."""


class Parts:
    """A pytest plugin. Slow tests do run if the command chooses tests by a path, `-k` or `-m`."""

    def pytest_configure(self, config: pytest.Config) -> None:
        is_bare = config.args_source is pytest.Config.ArgsSource.TESTPATHS
        if is_bare and config.option.markexpr == "not long" and not config.option.keyword:
            config.option.markexpr = "not long and not slow"
        self._left_out = {config.rootpath / name for name in NOT_IN_CHECK if config.getoption("--quick-half")}

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        return True if collection_path in self._left_out else None  # False would overrule --ignore
