"""How much memory this process may use, and the budgets of buffers that follow from it."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Final

VARIABLE: Final = "MAJULA_MEMORY_MIB"
"""The environment variable whose number counts in place of the memory that the system reports."""

# The system reports a little less than a machine is sold with, and not the same at each boot. Steps give both the same budgets.
_HALVING_BYTES: Final = (2 << 30, 1 << 30, 512 << 20, 256 << 20)
_MIB: Final = re.compile("[1-9][0-9]{0,8}")
_LEAST_MARK_BYTES: Final = 64 << 20
_PROCESS_BYTES: Final = 10 << 20
_HIGHEST_MARK_BYTES: Final = 1 << 40  # the highest value of `limits.memory_bytes`
_NO_LIMIT_BYTES: Final = 1 << 62  # version 1 of the control groups writes 2^63 less a page


def usable_bytes() -> int:
    """The machine's memory, or the limit of the control group if that is less; 0: unknown.

    It is read once, so all roles that a node forks agree on it.
    """
    given = os.environ.get(VARIABLE, "")
    return int(given) << 20 if _MIB.fullmatch(given) else _measured_bytes()


def variable_warnings() -> list[str]:
    """A sentence if `VARIABLE` is set, but does not count."""
    given = os.environ.get(VARIABLE, "")
    return [f"{VARIABLE} is ignored, as it is not a whole number such as 512"] if given and not _MIB.fullmatch(given) else []


def is_at_most(limit_bytes: int) -> bool:
    """Whether this process is known to have no more memory than that."""
    return 0 < usable_bytes() <= limit_bytes


def budget(usual: int) -> int:
    """A budget for this machine: half of the usual one with at most 2 GiB of memory, and so on down to 1/16 with 256 MiB."""
    return usual >> sum(map(is_at_most, _HALVING_BYTES))


def usual_mark_bytes() -> int:
    """Return the default of `limits.memory_bytes`: three quarters of the memory in whole MiB, or 0 if that is unknown.

    The rest is for the kernel, the system's programs, the code of the node, and what arrives between two measurements.
    """
    return min(usable_bytes() * 3 // 4 >> 20 << 20, _HIGHEST_MARK_BYTES)


def mark_bytes(limit_bytes: int, container_bytes: int, *, processes: int) -> int:
    """Return the mark, which is the limit for the memory of the node, or 0 without a limit.

    Args:
        limit_bytes: `limits.memory_bytes`. A value above the default raises the mark, and 0 removes it.
        container_bytes: the present limit of the control group, or 0.
        processes: how many the node has.
    """
    if not limit_bytes or not usable_bytes():
        return 0
    # `VARIABLE` may name less than an idle node takes, in order to get the smallest budgets.
    least_bytes = min(_LEAST_MARK_BYTES + processes * _PROCESS_BYTES, _measured_bytes() * 3 // 4)
    mark = max(usual_mark_bytes(), limit_bytes, least_bytes)
    return min(mark, container_bytes * 3 // 4) if container_bytes else mark


@cache
def _measured_bytes() -> int:
    return min(filter(None, (machine_bytes(), container_bytes())), default=0)


def machine_bytes(root: Path = Path("/")) -> int:
    """The machine's memory without swap; 0: unknown.

    Args:
        root: the root of the file system; tests give another.
    """
    if sys.platform == "win32":
        import psutil  # noqa: PLC0415 - its import takes 0.9 MB and 20 ms

        return int(psutil.virtual_memory().total)
    else:
        # LXC shows a container's share only in this file, and a hardened unit of systemd hides the file.
        sizes = [int(kib) << 10 for kib in re.findall(r"^MemTotal: *([0-9]+) kB", read_text(root / "proc/meminfo"), re.MULTILINE)]
        with suppress(OSError, ValueError):
            sizes.append(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"))
        return min((size for size in sizes if size > 0), default=0)


def container_bytes(root: Path = Path("/")) -> int:
    """The smallest memory limit of this process's control group (version 1 or 2) and of those around it; 0: no limit.

    Args:
        root: the root of the file system; tests give another.
    """
    if sys.platform != "linux":
        return 0
    else:
        limits: list[str] = []
        for folder in _group_folders(root):
            # Above `memory.high` the kernel does not kill a process, but slows it until it is of no use.
            limits += [read_text(folder / name).strip() for name in ("memory.max", "memory.high", "memory.limit_in_bytes")]
            # Version 1 also tells the limit of outer groups that a container does not see.
            limits += re.findall(r"^hierarchical_memory_limit ([0-9]+)", read_text(folder / "memory.stat"), re.MULTILINE)
        return min((int(limit) for limit in limits if limit.isdecimal() and 0 < int(limit) < _NO_LIMIT_BYTES), default=0)


def is_contained(root: Path = Path("/")) -> bool:
    """Return whether the limit of a control group is what bounds this process."""
    return 0 < container_bytes(root) <= usable_bytes()


def socket_counter(root: Path = Path("/")) -> Path | None:
    """Return the file whose `sock` is the memory of this group's sockets, if the group has a limit."""
    if not is_contained(root):
        return None  # The group may be that of other programs too, and the kernel bounds the sockets of a whole machine itself.
    return _own_file(root, "memory.kmem.tcp.usage_in_bytes") or _own_file(root, "memory.stat")  # version 1, or version 2


def kill_counter(root: Path = Path("/")) -> Path | None:
    """Return the file whose `oom_kill` counts the processes of this group that the kernel has killed for lack of memory."""
    return _own_file(root, "memory.events") or _own_file(root, "memory.oom_control")  # version 2, or version 1


def read_count(counter: Path | None, name: str) -> int:
    """Return a figure of such a file, or 0 if there is none. The only figure of a file needs no name."""
    found = counter and re.search(rf"^(?:{name} )?([0-9]+)$", read_text(counter), re.MULTILINE)
    return int(found[1]) if found else 0


def _own_file(root: Path, name: str) -> Path | None:
    """Return this file of the innermost of this process's control groups that has it."""
    files = [folder / name for folder in _group_folders(root) if os.path.exists(folder / name)]
    return max(files, key=lambda file: len(file.parts), default=None)


def _group_folders(root: Path) -> Iterator[Path]:
    """The folders of this process's control groups for memory, and of the outer groups that are mounted."""
    groups: dict[str, PurePosixPath] = {}
    for controllers, path in re.findall(r"^[0-9]+:([^:\n]*):(.*)", read_text(root / "proc/self/cgroup"), re.MULTILINE):
        if not controllers:  # the line of version 2 names none (cgroups(7))
            groups["cgroup2"] = PurePosixPath(path)
        elif "memory" in controllers.split(","):
            groups["cgroup"] = PurePosixPath(path)
    # "36 25 0:31 /part /sys/fs/cgroup rw - cgroup2 cgroup rw": `part` of the tree of groups is mounted there (proc(5)).
    mounts = re.findall(r"^\S+ \S+ \S+ (\S+) (\S+) .* - (\S+) \S* (\S+)", read_text(root / "proc/self/mountinfo"), re.MULTILINE)
    for part, point, kind, options in mounts:
        if kind not in groups or (kind == "cgroup" and "memory" not in options.split(",")):
            continue
        top = root / _unescaped(point).lstrip("/")
        yield top  # in a container, the group's path may begin above what is mounted: then this is the group
        with suppress(ValueError):
            inner = groups[kind].relative_to(_unescaped(part))
            if ".." not in inner.parts:
                yield from (top / level for level in (inner, *inner.parents) if level.parts)


def _unescaped(field: str) -> str:
    r"""A path of `mountinfo`, which writes a space as `\040`."""
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field)


def read_text(path: Path | str) -> str:
    """Return a file of the kernel, or nothing if it cannot be read. The names of mounts and processes may have any bytes."""
    try:
        with open(path, "rb", buffering=0) as file:
            return os.fsdecode(file.read())
    except OSError:
        return ""
