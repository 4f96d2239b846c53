"""This process: its event loop, memory, limits and signals.

Figures and memory come from `linux` or `other`; signals and limits from `posix` or `windows`; the event loop from `loop`.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import asyncio

if sys.platform == "linux":
    from majula.system.process.linux import (
        LogDescriptor,
        age_s,
        anonymous_bytes,
        become,
        cpu_seconds,
        end_with_parent,
        fork_below_init,
        isolate_child,
        keep_freed_memory,
        reap_others,
        resident_bytes,
        share_heap,
        trim_memory,
        wipe_variables,
    )
else:
    from majula.system.process.other import (
        LogDescriptor,
        age_s,
        anonymous_bytes,
        become,
        cpu_seconds,
        end_with_parent,
        fork_below_init,
        isolate_child,
        keep_freed_memory,
        reap_others,
        resident_bytes,
        share_heap,
        trim_memory,
        wipe_variables,
    )
if sys.platform == "win32":
    from majula.system.process.windows import (
        O_NONBLOCK,
        RELOAD_SIGNALS,
        STOP_SIGNALS,
        catch_interrupt,
        has_terminal,
        interrupt,
        raise_descriptor_limit,
        read_stack,
        untouched_memory,
    )
else:
    from majula.system.process.posix import (
        O_NONBLOCK,
        RELOAD_SIGNALS,
        STOP_SIGNALS,
        catch_interrupt,
        has_terminal,
        interrupt,
        raise_descriptor_limit,
        read_stack,
        untouched_memory,
    )

__all__ = [
    "KILL_COMMAND",
    "O_NONBLOCK",
    "RELOAD_SIGNALS",
    "STOP_SIGNALS",
    "LogDescriptor",
    "age_s",
    "anonymous_bytes",
    "become",
    "catch_interrupt",
    "cpu_seconds",
    "end_with_parent",
    "fork_below_init",
    "has_terminal",
    "interrupt",
    "isolate_child",
    "keep_freed_memory",
    "new_loop",
    "on_fork",
    "raise_descriptor_limit",
    "read_stack",
    "reap_others",
    "resident_bytes",
    "share_heap",
    "trim_memory",
    "untouched_memory",
    "wipe_variables",
]

KILL_COMMAND: Final = "taskkill /F /PID" if sys.platform == "win32" else "kill"
"""The command that ends the process whose pid follows it, for hints."""


def on_fork(**hooks: Callable[[], object]) -> None:
    """Call `os.register_at_fork`, on systems where processes fork."""
    if sys.platform != "win32":
        os.register_at_fork(**hooks)


def new_loop() -> asyncio.AbstractEventLoop:
    """A loop of uvloop, or of winloop on Windows, if that is installed. Else one of asyncio that can watch sockets."""
    try:
        from majula.system.process.loop import LibuvLoop  # noqa: PLC0415 - most commands need no loop
    except ImportError:
        from asyncio import SelectorEventLoop  # noqa: PLC0415

        return SelectorEventLoop()
    loop: asyncio.AbstractEventLoop = LibuvLoop()
    return loop
