"""No module of these tests may find a call that blocks an event loop, in this process or in one that its systems start."""

from __future__ import annotations

from collections.abc import Iterator
from tempfile import TemporaryDirectory

import pytest

from tests.blocking import BlockingCalls, found_in


@pytest.fixture(scope="module", autouse=True)
def watched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """A system that a module shares is started within the watch."""
    path = tmp_path_factory.mktemp("blocking") / "calls.txt"
    watch = BlockingCalls(path)
    watch.start()
    yield
    watch.stop()
    assert found_in(path) == [], "an event loop was blocked"


@pytest.fixture
def actor_system():
    """Thespian's `ActorSystem` on our base. Its methods block, so the test must not be a coroutine."""
    from majula.actorsystem.thespian.base import System  # noqa: PLC0415 - only Linux can import it

    with TemporaryDirectory(prefix="mj") as run_dir:  # The path of a socket must be short.
        started = System(run_dir)
        yield started
        started.kill()
