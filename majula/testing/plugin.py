"""Pytest fixtures: `majula_node`, a `Node` for tests with an event loop, and `majula_node_sync`, a `SyncNode` for the others.

Each test gets its own node, and the report of a failed test ends with the node's log. An installed package registers the plugin;
from a source tree run `pytest -p majula.testing.plugin`. For several gateways or other settings write your own fixture with
`majula.testing.Node`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from majula.testing import Node, SyncNode

try:
    import pytest_asyncio
except ImportError:  # a project whose tests have no event loop

    @pytest.fixture
    def majula_node() -> None:
        """Fail a test that uses this fixture."""
        pytest.fail("the fixture majula_node needs pytest-asyncio; without an event loop use majula_node_sync", pytrace=False)

else:

    @pytest_asyncio.fixture
    async def majula_node() -> AsyncIterator[Node]:  # type: ignore[misc]  # the fixture above returns no node
        """A node for this test only."""
        from majula.testing import Node  # noqa: PLC0415  # pytest loads the plugin in every project, few tests need a node

        async with Node() as node:
            yield node


@pytest.fixture
def majula_node_sync() -> Iterator[SyncNode]:
    """A node for this test only, without an event loop."""
    from majula.testing import SyncNode  # noqa: PLC0415  # as above

    with SyncNode() as node:
        yield node


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the log of the node to the report of a failed test."""
    report = yield
    given: dict[str, Any] = getattr(item, "funcargs", {})
    if report.failed and report.when == "call":
        for name in ("majula_node", "majula_node_sync"):
            if name in given:
                report.sections.append((f"log of {name}", given[name].log_text()))
    return report
