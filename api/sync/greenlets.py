"""The event loop of a synchronous client in a program that gevent has patched.

There every thread is a greenlet, and all share one thread of the system. So the loop waits through gevent, and the locks of
`threading` work between it and the program as they do between threads.

asyncio keeps the running loop per thread of the system. Every greenlet would see ours: Django would refuse its queries, and no
second loop could start. So that state is exchanged whenever the loop's greenlet is entered or left.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any
from weakref import WeakSet

from majula.errors import InvalidRequest

_exchanged: dict[object, tuple[asyncio.AbstractEventLoop | None, Any]] = {}
"""By the greenlet of a loop: its running loop and hooks for async generators; while it runs, those of the other greenlets."""

_traced_hubs: WeakSet[Any] = WeakSet()


def are_threads() -> bool:
    """Whether the threads that start now are greenlets of gevent.

    Raises:
        InvalidRequest: they are those of eventlet.
    """
    eventlet = sys.modules.get("eventlet.patcher")
    gevent = sys.modules.get("gevent.monkey")
    if eventlet is not None and eventlet.is_monkey_patched("thread"):
        raise InvalidRequest("the synchronous client does not work in a program that eventlet has patched; use gevent or threads")
    return gevent is not None and bool(gevent.is_module_patched("threading"))


def new_loop() -> asyncio.AbstractEventLoop:
    """An event loop that lets the other greenlets run while it waits."""
    pid = os.getpid()

    class Selector(import_module("gevent.selectors").GeventSelector):  # type: ignore[misc]  # gevent is no dependency
        def select(self, timeout: float | None = None) -> Any:
            ready = super().select(timeout)
            if os.getpid() != pid:
                # Greenlets outlast a fork. This one must not read its parent's sockets, nor end: `threading` has forgotten it.
                self.close()
                threading.Event().wait()
            return ready

    return asyncio.SelectorEventLoop(Selector())


@contextmanager
def private_loop() -> Iterator[None]:
    """Within the block, this greenlet and the others do not see each other's event loops."""
    gevent = import_module("gevent")
    greenlet = import_module("greenlet")
    if gevent.get_hub() not in _traced_hubs:
        _traced_hubs.add(gevent.get_hub())
        earlier = greenlet.gettrace()

        def on_switch(event: str, origin_and_target: tuple[object, object]) -> None:
            for one in origin_and_target:
                if one in _exchanged:
                    _exchange(one)
            if earlier is not None:
                earlier(event, origin_and_target)

        greenlet.settrace(on_switch)
    current = greenlet.getcurrent()
    _exchanged[current] = (None, (None, None))
    _exchange(current)
    try:
        yield
    finally:
        _exchange(current)
        del _exchanged[current]


def run_forever(loop: asyncio.AbstractEventLoop) -> None:
    """Run the loop until it is stopped."""
    while True:
        try:
            return loop.run_forever()
        except (KeyboardInterrupt, SystemExit) as error:
            # A signal handler raises in the greenlet that happens to run. It means the main one, which still needs its client.
            import_module("gevent").get_hub().handle_system_error(type(error), error)


def _exchange(greenlet: object) -> None:
    loop, hooks = _exchanged[greenlet]
    _exchanged[greenlet] = (asyncio._get_running_loop(), sys.get_asyncgen_hooks())
    asyncio._set_running_loop(loop)
    sys.set_asyncgen_hooks(*hooks)
