"""With `NODE_STARTS=1`, pytest prints how many nodes each file has started: a cost that does not depend on the machine.

It counts the nodes that became ready, in the logs that `tests.crashes` reads.
"""

from collections import Counter

import pytest

READY = '"node.ready"'

_unreported: list[str] = []


def count_start(line: str) -> None:
    """Take a line of a node's log."""
    if READY in line:
        _unreported.append(line)


class NodeStarts:
    """A pytest plugin. Workers put the count into their reports, and the main process adds them up."""

    def __init__(self, *, is_shown: bool) -> None:
        self._is_shown = is_shown
        self._by_file: Counter[str] = Counter()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        report.node_starts = len(_unreported)
        _unreported.clear()
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if starts := getattr(report, "node_starts", 0):  # the report of a crashed worker has none
            self._by_file[report.nodeid.partition("::")[0]] += starts

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._is_shown and self._by_file:
            terminalreporter.section(f"{self._by_file.total()} node starts", "-")
            for file, starts in self._by_file.most_common():
                terminalreporter.line(f"{starts:4} {file}")
