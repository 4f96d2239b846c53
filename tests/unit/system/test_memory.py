"""The memory of the machine and of the container, as Linux shows them, and the budgets that follow."""

from __future__ import annotations

import os
import runpy
from pathlib import Path

import pytest

from majula.system import memory
from majula.system.memory import VARIABLE, budget, container_bytes, machine_bytes, usable_bytes

V1 = "4:memory:{0}\n0::/\n"
V1_MOUNT = "40 30 0:31 {0} /sys/fs/cgroup/memory rw,relatime shared:9 - cgroup cgroup rw,memory\n"
V2 = "0::{0}\n"
V2_MOUNT = "30 24 0:26 {0} /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw\n"
MAX, MEMORY = "memory.max", "memory.limit_in_bytes"
NONE = "9223372036854771712"


@pytest.mark.parametrize(
    ("group", "mount", "limits", "expected"),
    [
        pytest.param(V2.format("/"), V2_MOUNT.format("/"), {MAX: "536870912"}, 536_870_912, id="version 2"),
        pytest.param(
            V2.format("/a.slice/b.service"),
            V2_MOUNT.format("/"),
            {f"a.slice/{MAX}": "1000", f"a.slice/b.service/{MAX}": "max"},
            1_000,
            id="limit of an outer group",
        ),
        pytest.param(V2.format("/a"), V2_MOUNT.format("/"), {f"a/{MAX}": "500", MAX: "900"}, 500, id="smallest of several"),
        pytest.param(V2.format("/a"), V2_MOUNT.format("/"), {f"a/{MAX}": "max"}, 0, id="no limit in version 2"),
        pytest.param(V2.format("/../../a"), V2_MOUNT.format("/../.."), {f"a/{MAX}": "7"}, 7, id="namespace of another group"),
        pytest.param(
            V1.format("/docker/1f"),
            V1_MOUNT.format("/docker/1f"),
            {f"memory/{MEMORY}": "2000"},
            2_000,
            id="version 1",
        ),
        pytest.param(
            V1.format("/a/b"),
            V1_MOUNT.format("/"),
            {f"memory/{MEMORY}": NONE, f"memory/a/{MEMORY}": "3000", f"memory/a/b/{MEMORY}": NONE},
            3_000,
            id="outer group of version 1",
        ),
        pytest.param(V1.format("/a"), V1_MOUNT.format("/"), {f"memory/a/{MEMORY}": NONE}, 0, id="no limit in version 1"),
        pytest.param(V2.format("/a"), V2_MOUNT.format("/"), {f"a/{MAX}": "max", "a/memory.high": "400"}, 400, id="throttled"),
        pytest.param(
            V1.format("/docker/1f"),
            V1_MOUNT.format("/docker/1f"),
            {f"memory/{MEMORY}": NONE, "memory/memory.stat": "cache 1\nhierarchical_memory_limit 4000"},
            4_000,
            id="hidden outer group of version 1",
        ),
        pytest.param(
            "4:cpu,memory:/a\n",
            V1_MOUNT.format("/").replace("rw,memory", "rw,cpu,memory"),
            {f"memory/a/{MEMORY}": "5000"},
            5_000,
            id="controllers that share a tree",
        ),
        pytest.param(V2.format("/../a"), V2_MOUNT.format("/"), {MAX: "6", f"../a/{MAX}": "5"}, 6, id="group outside the mount"),
        pytest.param(V2.format("/a b/c"), V2_MOUNT.format(r"/a\040b"), {f"c/{MAX}": "8"}, 8, id="space in a name"),
        pytest.param(V2.format("/a"), V2_MOUNT.format("/"), {f"a/{MAX}/folder": "1", MAX: "9"}, 9, id="unreadable file"),
        pytest.param(f"?\n{V2.format('/')}", f"\udcff\n\n{V2_MOUNT.format('/')}", {MAX: "9"}, 9, id="malformed lines"),
    ],
)
def test_smallest_limit_around_the_process_counts(
    tmp_path: Path, group: str, mount: str, limits: dict[str, str], expected: int
) -> None:
    files = {"proc/self/cgroup": group, "proc/self/mountinfo": f"22 1 8:1 / / rw - ext4 /dev/root rw\n{mount}"}
    for name, text in {**files, **{f"sys/fs/cgroup/{name}": f"{text}\n" for name, text in limits.items()}}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(os.fsencode(text))
    assert container_bytes(tmp_path) == expected


def test_without_control_groups_there_is_no_limit(tmp_path: Path) -> None:
    assert container_bytes(tmp_path) == 0


def test_share_of_a_container_counts_where_only_meminfo_shows_it(tmp_path: Path) -> None:
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/meminfo").write_text("MemTotal:        65536 kB\nMemFree:          1024 kB\n")
    assert machine_bytes(tmp_path) == 64 << 20


def test_memory_is_known_without_meminfo(tmp_path: Path) -> None:
    assert machine_bytes(tmp_path) == os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


@pytest.mark.parametrize("given", ["", "0", "-1", "1 GiB", "9" * 5_000], ids=lambda given: given[:9])
def test_system_is_asked_unless_the_variable_has_a_number(monkeypatch, given: str) -> None:
    monkeypatch.setenv(VARIABLE, given)
    assert usable_bytes() == min(machine_bytes(), container_bytes() or machine_bytes())
    assert len(memory.variable_warnings()) == bool(given)


def test_limit_of_the_container_counts_if_the_machine_has_more(monkeypatch) -> None:
    monkeypatch.delenv(VARIABLE)
    usable = runpy.run_path(memory.__file__)["usable_bytes"]  # a new copy, because the module measures only once
    monkeypatch.setitem(usable.__globals__, "container_bytes", lambda: 64 << 20)
    assert usable() == 64 << 20


@pytest.mark.parametrize(
    ("memory_mib", "expected"), [(65_536, 256), (2_049, 256), (2_048, 128), (960, 64), (513, 64), (512, 32), (480, 32), (64, 16)]
)
def test_budgets_halve_with_the_memory(monkeypatch, memory_mib: int, expected: int) -> None:
    monkeypatch.setenv(VARIABLE, str(memory_mib))
    assert budget(256) == expected
