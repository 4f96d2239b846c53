"""A process of actors: its title, its memory, and the words for its end."""

from __future__ import annotations

import gc
from typing import Any

from majula.system.process import trim_memory

STOPPED = "stopped"
"""The reason of an actor's normal end. Any other one is a failure."""

try:
    import setproctitle
except ImportError:
    setproctitle = None  # type: ignore[assignment]  # Windows and 32-bit systems do not get it

_title = ""


class EndedBadly(Exception):
    """Ends a process with this text as the reason."""


class Dropped(Exception):
    """Ends an actor that shares its process, at the request of its creator."""


def set_title(title: str) -> None:
    """Set the title of this process. `ps` shows it if setproctitle is installed."""
    global _title  # noqa: PLW0603 - a process has one title
    _title = title
    if setproctitle is not None:
        setproctitle.setproctitle(title)


def own_title() -> str:
    """The last title that `set_title` has set in this process, or before its fork; else empty."""
    return _title


def describe(error: BaseException) -> str:
    """The text of an exception as a reason: `ValueError: bad topic`."""
    if isinstance(error, EndedBadly):
        return str(error)
    text = str(error).split("\n", 1)[0][:300]
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def error_of_callback(context: dict[str, Any]) -> BaseException | None:
    """The exception that an event loop has caught in a callback. None: one connection has failed, which the loop closes, or a
    task that nobody awaits."""
    return context.get("exception") if context.keys().isdisjoint(("transport", "protocol", "task", "future")) else None


def freeze() -> None:
    """Exclude all present objects from garbage collection. Call it before a fork: a collection in the child would copy their
    pages."""
    gc.collect()
    gc.freeze()
    trim_memory()  # what the imports have freed
