"""A control group that limits processor or memory, below the group of this process. It needs root, or a delegated group."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from benchmarks.scope import StartFailed

_ROOT = Path("/sys/fs/cgroup")
_PERIOD_US = 10_000  # with the default of 100 ms, a group that has used its share would stand still for long


def limited(name: str, cores: float) -> contextlib.AbstractContextManager[Path]:
    """A new group with a share of a processor. Its processes must have ended when it is left.

    Raises:
        StartFailed: the machine refuses it.
    """
    quota_us = round(cores * _PERIOD_US)

    def limit(group: Path) -> None:
        if (group / "cpu.cfs_quota_us").exists():  # version 1
            (group / "cpu.cfs_period_us").write_text(str(_PERIOD_US))
            (group / "cpu.cfs_quota_us").write_text(str(quota_us))
        else:
            (group / "cpu.max").write_text(f"{quota_us} {_PERIOD_US}")

    return _created(name, "cpu", limit)


def with_memory(name: str, limit_bytes: int) -> contextlib.AbstractContextManager[Path]:
    """A new group with so much memory and no swap. Its processes must have ended when it is left.

    Raises:
        StartFailed: the machine refuses it.
    """

    def limit(group: Path) -> None:
        if _is_version_1(group):
            (group / "memory.limit_in_bytes").write_text(str(limit_bytes))
            (group / "memory.swappiness").write_text("0")
            _write_if_present(group / "memory.memsw.limit_in_bytes", limit_bytes)
            # Version 1 counts sockets only once they have a limit of their own. This one is never reached.
            _write_if_present(group / "memory.kmem.tcp.limit_in_bytes", 1 << 50)
        else:
            (group / "memory.max").write_text(str(limit_bytes))
            _write_if_present(group / "memory.swap.max", 0)

    return _created(name, "memory", limit)


def move(pid: int, group: Path) -> None:
    (group / "cgroup.procs").write_text(str(pid))


def inside(group: Path, command: Sequence[str]) -> list[str]:
    """A command that starts in the group. A process that is moved later leaves its memory in the old group."""
    return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs"), *command]


def held_bytes(group: Path) -> int:
    """The group's anonymous, shared, kernel and socket memory. The page cache is left out."""
    counters = _counters(group / "memory.stat")
    if not _is_version_1(group):
        return sum(counters.get(name, 0) for name in ("anon", "shmem", "kernel", "sock"))
    kernel_bytes = sum(int(file.read_text()) for file in group.glob("memory.kmem*.usage_in_bytes"))
    return counters["rss"] + counters["shmem"] + kernel_bytes


def oom_kills(group: Path) -> int:
    """How many processes of the group the kernel has killed for lack of memory."""
    return _counters(group / ("memory.oom_control" if _is_version_1(group) else "memory.events"))["oom_kill"]


@contextlib.contextmanager
def _created(name: str, controller: str, limit: Callable[[Path], None]) -> Iterator[Path]:
    group = _present(controller) / f"majula-bench-{os.getpid()}-{name}"
    with contextlib.ExitStack() as stack:
        try:
            group.mkdir()
            stack.callback(group.rmdir)
            limit(group)
        except OSError as error:
            raise StartFailed(f"{group.parent} allows no cgroup with the controller `{controller}`: {error}") from None
        yield group


def _present(controller: str) -> Path:
    """The group of this process: in the hierarchy of `controller` with version 1, else in the only one."""
    paths: dict[str, str] = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        paths |= dict.fromkeys(controllers.split(","), path.lstrip("/"))
    return _ROOT / controller / paths[controller] if controller in paths else _ROOT / paths.get("", "")


def _is_version_1(group: Path) -> bool:
    return (group / "memory.limit_in_bytes").exists()


def _write_if_present(file: Path, number: int) -> None:
    if file.exists():
        file.write_text(str(number))


def _counters(file: Path) -> dict[str, int]:
    return {name: int(number) for name, number in map(str.split, file.read_text().splitlines())}
