"""libfaketime (Debian: faketime) shows whole processes another wall clock; the monotonic one is left alone."""

from __future__ import annotations

import ctypes.util
from pathlib import Path


def library() -> str:
    """Path of the library that fakes the clock; empty: it is not installed."""
    found = ctypes.util.find_library("faketimeMT")
    beside = sorted(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    return found or (str(beside[0]) if beside else "")


class Clock:
    """Of all processes that were started with `environment`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.set(0)

    @property
    def environment(self) -> dict[str, str]:
        return {
            "LD_PRELOAD": library(),
            "FAKETIME_TIMESTAMP_FILE": str(self._path),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",  # it would make Python's threads spin while they wait for each other
            "NO_FAKE_STAT": "1",
        }

    def set(self, by_s: int) -> None:
        """How far the clock is off from now on."""
        new = self._path.with_suffix(".new")
        new.write_text(f"{by_s:+d}s\n")
        new.replace(self._path)
