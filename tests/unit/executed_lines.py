"""Measures work by the lines of Python that it executes. Unlike its time, that is the same on a busy machine."""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any


def executed_lines(work: Callable[[], object]) -> int:
    lines = 0

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        nonlocal lines
        if event == "line":
            lines += 1
        return trace

    former_trace = sys.gettrace()
    gc.disable()  # A collection would run the finalizers of other tests.
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(former_trace)
        gc.enable()
    return lines
