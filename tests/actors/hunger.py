"""An actor that gets no more memory from the kernel, and needs some."""

from __future__ import annotations

import resource

import psutil

_BLOCKS = (1 << 20, 1 << 16, 1 << 12, 1 << 8)


def starve(kept: list[bytes]) -> None:
    """Takes all that this process can get, which is what it has, and puts it into `kept`.

    Raises:
        MemoryError: always; and the next allocation may raise it again.
    """
    size = psutil.Process().memory_info().vms
    resource.setrlimit(resource.RLIMIT_AS, (size, size))
    for block in _BLOCKS:
        try:
            while True:
                # In CPython 3.15.1, an `append` that gets no memory frees its item twice, which corrupts the heap (gh-151818).
                kept += (bytes(block),)
        except MemoryError:
            continue  # smaller ones may still fit
    raise MemoryError("told to have none left")
