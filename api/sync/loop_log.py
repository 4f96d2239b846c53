"""Keeps the event loop of a synchronous client from waiting for the lock of a log handler.

A signal handler may interrupt the main thread while that logs, and then wait for the loop. If the loop logged too, each would
wait for the other.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator

_log = logging.getLogger("majula.sdk")

# A healthy log is free much sooner.
_LOCK_TIMEOUT_S = 0.2

_this_thread = threading.local()


def protect_this_thread() -> None:
    """From now on, another thread writes the client's records of this one if a handler stays locked."""
    _this_thread.is_protected = True
    _log.addFilter(_may_write_now)


def _may_write_now(record: logging.LogRecord) -> bool:
    if not getattr(_this_thread, "is_protected", False):
        return True
    for handler in _handlers():
        if handler.lock is None:
            continue
        if not handler.lock.acquire(timeout=_LOCK_TIMEOUT_S):
            threading.Thread(target=_log.callHandlers, args=(record,), name="majula log", daemon=True).start()
            return False
        handler.lock.release()
    return True


def _handlers() -> Iterator[logging.Handler]:
    logger: logging.Logger | None = _log
    while logger is not None:
        yield from logger.handlers
        logger = logger.parent
    if logging.lastResort is not None:
        yield logging.lastResort
