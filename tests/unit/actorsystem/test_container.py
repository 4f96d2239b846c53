"""The memory limit of the container, as the control groups of Linux show it."""

from __future__ import annotations

from pathlib import Path

import pytest

from majula.system.process import container_bytes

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
    ],
)
def test_smallest_limit_around_the_process_counts(
    tmp_path: Path, group: str, mount: str, limits: dict[str, str], expected: int
) -> None:
    files = {"proc/self/cgroup": group, "proc/self/mountinfo": f"22 1 8:1 / / rw - ext4 /dev/root rw\n{mount}"}
    for name, text in {**files, **{f"sys/fs/cgroup/{name}": f"{text}\n" for name, text in limits.items()}}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert container_bytes(tmp_path) == expected


def test_without_control_groups_there_is_no_limit(tmp_path: Path) -> None:
    assert container_bytes(tmp_path) == 0
