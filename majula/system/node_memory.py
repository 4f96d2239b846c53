"""How much memory the processes of a node use together. Pages that they share count once, and the page cache does not count.

To tell the shared pages takes milliseconds, and they change slowly. So a rare *census* finds the processes and their shared
pages, and each measurement only reads their sizes, which takes 10 us for each.
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from pathlib import Path

from majula.system.memory import read_count, read_text, socket_counter
from majula.system.process import anonymous_bytes

_main_pid = 0


def set_main_process(pid: int) -> None:
    """Say which process is the first of this node. Forked processes inherit that. Without it, a process measures only itself."""
    global _main_pid  # noqa: PLW0603 - a process belongs to one node
    _main_pid = pid


class NodeMemory:
    """The measurements of one census. The constructor blocks.

    Args:
        root: the root of the file system; tests give another.
    """

    def __init__(self, root: Path = Path("/")) -> None:
        self._others: dict[int, int] = {}  # for each process, the bytes of its size that count at other processes
        self._socket_counter: Path | None = None
        if sys.platform == "linux" and _main_pid:
            self._others = {pid: _shared_bytes(root, pid) for pid in _family(root, _main_pid)}
            self._socket_counter = socket_counter(root)
        self._own_shared_bytes = self._others.pop(os.getpid(), 0)
        self.processes = 1 + len(self._others)

    def own_bytes(self) -> int:
        """Return the part of this process."""
        return max(0, anonymous_bytes() - self._own_shared_bytes)

    def other_bytes(self) -> int:
        """Return the part of the other processes."""
        return sum(max(0, anonymous_bytes(pid) - shared_bytes) for pid, shared_bytes in self._others.items())

    def socket_bytes(self) -> int:
        """Return the kernel's buffers of the node's sockets, if a control group with a limit counts them."""
        return read_count(self._socket_counter, "sock")


def _family(root: Path, first: int) -> list[int]:
    """Return a process and its descendants. The kernel's own lists of children are missing on some systems."""
    children: dict[int, list[int]] = {}
    with suppress(OSError):  # /proc is not mounted
        for name in filter(str.isdecimal, os.listdir(root / "proc")):
            # "4711 (its name) S 4700 ...": the name may have any characters, and the parent follows the state (proc(5)).
            fields = read_text(f"{root}/proc/{name}/stat").rpartition(")")[2].split(maxsplit=2)
            if fields:
                children.setdefault(int(fields[1]), []).append(int(name))
    family = [first]
    for pid in family:
        family.extend(children.pop(pid, ()))
    return family


def _shared_bytes(root: Path, pid: int) -> int:
    """Return by how much the anonymous memory of a process exceeds its proportional share. It is 0 before Linux 5.3."""
    kib = dict(re.findall(r"^(Anonymous|Pss_Anon): *([0-9]+) kB", read_text(f"{root}/proc/{pid}/smaps_rollup"), re.MULTILINE))
    if len(kib) < 2:
        return 0
    return (int(kib["Anonymous"]) - int(kib["Pss_Anon"])) << 10
