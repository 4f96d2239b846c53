"""Within a process of a node or a program: at a signal, count all that it holds, and write the numbers to a file."""

from __future__ import annotations

import ctypes
import gc
import json
import os
import signal
import sys
import threading
import traceback
from collections import Counter
from contextlib import suppress
from importlib import import_module
from pathlib import Path

from tests.sizes import sizes_of_tables

SIGNAL = signal.SIGRTMIN + 7
FOLDER_VARIABLE = "LONG_RUN_CENSUS"
"""Names the folder that gets a file for each process, named by its pid."""
LEAK_VARIABLE = "LONG_RUN_LEAK"
"""If it is set, a gateway keeps one object of each call."""
BLOCKS, HEAP_BYTES = "blocks of Python's allocator", "bytes of malloc"

_HISTORIES = {
    "actors.config.tokens": {"_RECENT_ENTRIES": 4},
    "actors.transfer.actor": {"_FINISHED": 2},
    "actorsystem.forked.endpoint": {"_ROUTES_LIMIT": 3},
    "api.packages.recent": {"_KEPT_BYTES": 4_000},
    "api.sdk.calls": {"_MAX_TAILS": 3},
    "api.sdk.retries": {"_MAX_EXPECTED_FUNCTIONS": 3},
    "gateway.rpc.abandoned_streams": {"_CANCELLED_OPENINGS": 3},
    "gateway.rpc.plans": {"PLANS_LIMIT": 3, "_PEER_PLANS": 3},
    "raft.comparison": {"_CHECKPOINTS_KEPT": 2},
    "raft.forgotten": {"BATCHES": 1, "BATCH_BYTES": 2_000, "RANGES": 2},
    "raft.log": {"KEEP_ENTRIES": 100},
    "raft.state": {"IDS_KEPT": 500, "CHANGES_KEPT": 100},
    "routing.replicas": {"WAITING": 16},
}
"""Lower bounds for histories and caches that would take hours to fill. Until they are full, they look like leaks."""


class _MallocInfo(ctypes.Structure):
    """`struct mallinfo2` of glibc."""

    _fields_ = tuple(
        (name, ctypes.c_size_t)
        for name in ("arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks", "fordblks", "keepcost")
    )


def install() -> None:
    """Call it before the node is imported. The processes that it forks inherit all of it."""
    for name, bounds in _HISTORIES.items():
        module = import_module(f"majula.{name}")
        assert bounds.keys() <= vars(module).keys(), f"{name} has other bounds now"
        vars(module).update(bounds)
    flight = import_module("majula.telemetry.flight")
    flight.EventRing.__init__.__kwdefaults__["each"] = 1
    flight.StatisticsHistory.__init__.__kwdefaults__["seconds"] = 10
    import_module("majula.telemetry.lines").LineLimit.KEYS = 3
    if os.environ.get(LEAK_VARIABLE):
        _plant_leak()
    set_handler = signal.signal
    set_handler(SIGNAL, _count_in_a_copy)
    # A forked process resets all handlers.
    signal.signal = lambda number, handler: None if number == SIGNAL else set_handler(number, handler)


def _plant_leak() -> None:
    calls = import_module("majula.rpc.pending").PendingCalls
    add = calls.add

    def add_and_keep(self, *arguments, **options):
        vars(sys.modules[calls.__module__]).setdefault("planted", []).append(object())
        return add(self, *arguments, **options)

    calls.add = add_and_keep


def _count_in_a_copy(number: int, frame: object) -> None:
    """The walk takes so long that links would time out, so a copy of the process does it. Nobody has to wait for that orphan."""
    gc.collect()
    counts = Counter({BLOCKS: sys.getallocatedblocks(), HEAP_BYTES: _heap_bytes()})
    counts["descriptors"] = len(os.listdir("/proc/self/fd"))
    counts["threads"] = threading.active_count()
    target = Path(os.environ[FOLDER_VARIABLE], str(os.getpid()))
    if child := os.fork():
        with suppress(ChildProcessError):  # the process has a reaper of its own
            os.waitpid(child, 0)
        return
    try:
        if not os.fork():
            gc.disable()  # no finalizer may touch the files of the original
            os.closerange(3, os.sysconf("SC_OPEN_MAX"))
            gc.unfreeze()
            counts.update(f"objects of {type(thing).__module__}.{type(thing).__qualname__}" for thing in gc.get_objects())
            counts.update(sizes_of_tables())
            target.with_suffix(".new").write_text(json.dumps(counts))
            target.with_suffix(".new").replace(target)
    except BaseException:
        traceback.print_exc()  # to the log of the node, which fails the run
    finally:
        os._exit(0)


def _heap_bytes() -> int:
    """Those in use. Unlike the resident size, they do not depend on the gaps between them."""
    info = _mallinfo2()
    return info.uordblks + info.hblkhd


_mallinfo2 = ctypes.CDLL(None).mallinfo2
_mallinfo2.restype = _MallocInfo
