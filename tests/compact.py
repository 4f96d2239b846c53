"""The mark `compact`: the nodes of a test have `processes: compact`, unless it names a layout. They take a third less CPU.

It is for files that harm no process. There roles share processes, so a test that asks for the pid of one fails.
"""

from functools import wraps

import pytest

from majula.testing import Node


class CompactNodes:
    """A pytest plugin. A node that several tests share follows the first of them, so mark whole files."""

    def __init__(self) -> None:
        self._is_marked = False
        self._patch = pytest.MonkeyPatch()
        make, pid = Node.__init__, Node.pid

        def make_compact(node: Node, *arguments, extra: str = "", **options) -> None:
            if self._is_marked and "processes:" not in extra:
                extra = f"processes: compact\n{extra}"
            make(node, *arguments, extra=extra, **options)

        async def pid_unless_marked(node: Node, role: str) -> int:
            assert not self._is_marked, f"{role} shares its process here: remove the mark `compact`"
            return await pid(node, role)

        self._patch.setattr(Node, "__init__", wraps(make)(make_compact))
        self._patch.setattr(Node, "pid", wraps(pid)(pid_unless_marked))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        self._is_marked = item.get_closest_marker("compact") is not None

    def pytest_unconfigure(self) -> None:
        self._patch.undo()
