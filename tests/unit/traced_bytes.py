"""Measures the memory that some work keeps."""

from __future__ import annotations

import gc
import tracemalloc
from collections.abc import Callable


def traced_bytes(work: Callable[[], object]) -> int:
    """The memory that `work` takes and that is still in use afterwards, also by its result."""
    tracemalloc.start()
    try:
        kept = work()
        gc.collect()
        used, _ = tracemalloc.get_traced_memory()
        del kept
        return used
    finally:
        tracemalloc.stop()
