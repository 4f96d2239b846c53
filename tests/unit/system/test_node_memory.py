"""The memory of a node's processes, its mark, and the counters of its control group."""

import subprocess
import sys

import pytest

from majula.runner.machine_checks import MemoryKills
from majula.system import memory, node_memory
from majula.system.node_memory import NodeMemory

MIB = 1 << 20

# It shares 64 MiB with a child and a grandchild, and reads a file of 64 MiB through a map.
FAMILY = """
import mmap, os, sys
shared = b"x" * (64 << 20)
with open(sys.argv[1], "rb") as file:
    cached = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
cached.find(b"x")
if os.fork() or os.fork():
    sys.exit(os.wait()[1])
print("forked", flush=True)
sys.stdin.readline()
own = b"y" * (32 << 20)
print("grown", flush=True)
sys.stdin.read()
"""


def test_shared_pages_count_once_the_page_cache_not_at_all_and_growth_without_a_new_census(tmp_path, monkeypatch):
    (tmp_path / "file").write_bytes(bytes(64 * MIB))
    with subprocess.Popen([sys.executable, "-c", FAMILY, tmp_path / "file"], stdin=-1, stdout=-1, bufsize=0) as first:
        first.stdout.readline()
        monkeypatch.setattr(node_memory, "_main_pid", first.pid)
        measured = NodeMemory()
        before_bytes = measured.other_bytes()
        first.stdin.write(b"\n")
        first.stdout.readline()
        assert 64 * MIB < before_bytes < 90 * MIB
        assert 32 * MIB <= measured.other_bytes() - before_bytes < 36 * MIB
    assert measured.other_bytes() == 0


def test_process_outside_a_node_measures_only_itself(monkeypatch):
    monkeypatch.setattr(node_memory, "_main_pid", 0)
    measured = NodeMemory()
    assert measured.own_bytes() > MIB and measured.other_bytes() == measured.socket_bytes() == 0


@pytest.mark.parametrize(
    ("limit_mib", "container_mib", "mark_mib"),
    [(384, 0, 384), (100, 0, 384), (450, 0, 450), (450, 512, 384), (384, 256, 192), (384, 4096, 384), (0, 512, 0)],
)
def test_mark_follows_the_memory_the_container_and_a_higher_limit(monkeypatch, limit_mib, container_mib, mark_mib):
    monkeypatch.setenv(memory.VARIABLE, "512")
    assert memory.mark_bytes(limit_mib * MIB, container_mib * MIB, processes=2) == mark_mib * MIB


@pytest.mark.parametrize(("machine_mib", "processes", "mark_mib"), [(4_096, 2, 96), (4_096, 13, 194), (200, 13, 150)])
def test_variable_lowers_the_mark_only_as_far_as_an_idle_node_can_work(monkeypatch, machine_mib, processes, mark_mib):
    monkeypatch.setenv(memory.VARIABLE, "128")
    monkeypatch.setattr(memory, "_measured_bytes", lambda: machine_mib * MIB)
    assert memory.mark_bytes(96 * MIB, 0, processes=processes) == mark_mib * MIB


class Group:
    """The files of a control group below a root of its own."""

    def __init__(self, root, version, *, limit_mib=0):
        self.root = root
        self._version = version
        kind, line = ("cgroup2 cgroup2 rw", "0::/node") if version == 2 else ("cgroup cgroup rw,memory", "4:memory:/node")
        (root / "proc/self").mkdir(parents=True)
        (root / "proc/self/cgroup").write_text(f"{line}\n")
        (root / "proc/self/mountinfo").write_text(f"30 24 0:26 / /groups rw - {kind}\n")
        (root / "groups/node").mkdir(parents=True)
        if limit_mib:
            (root / "groups/node" / ("memory.max" if version == 2 else "memory.limit_in_bytes")).write_text(
                f"{limit_mib * MIB}\n"
            )
        self.count(folder="groups", kills=99, socket_bytes=99)

    def count(self, *, kills=0, socket_bytes=0, folder="groups/node"):
        files = {
            "memory.events": f"oom 7\noom_kill {kills}\noom_group_kill 8\n",
            "memory.stat": f"anon 5\nsock {socket_bytes}\nsock_throttled 6\n",
        }
        if self._version == 1:
            files = {
                "memory.oom_control": f"oom_kill_disable 0\nunder_oom 0\noom_kill {kills}\n",
                "memory.kmem.tcp.usage_in_bytes": f"{socket_bytes}\n",
                "memory.stat": "rss 5\n",
            }
        for name, text in files.items():
            (self.root / folder / name).write_text(text)


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(("limit_mib", "counted_bytes"), [(512, 1234), (0, 0), (513, 0)])
def test_sockets_count_in_a_group_whose_limit_bounds_the_node(tmp_path, monkeypatch, version, limit_mib, counted_bytes):
    monkeypatch.setenv(memory.VARIABLE, "512")
    monkeypatch.setattr(node_memory, "_main_pid", 1)
    Group(tmp_path, version, limit_mib=limit_mib).count(socket_bytes=1234)
    assert NodeMemory(tmp_path).socket_bytes() == counted_bytes


def texts(kills, now):
    return [finding.text for finding in kills.findings(lambda: now)]


@pytest.mark.parametrize("version", [1, 2])
def test_kill_is_reported_for_an_hour(tmp_path, version):
    group = Group(tmp_path, version)
    group.count(kills=0)
    kills = MemoryKills(is_successor=False, root=tmp_path)
    assert texts(kills, 0) == []
    group.count(kills=1)
    assert (
        texts(kills, 10)
        == texts(kills, 3_609)
        == ["the kernel has killed a process of the node's control group for lack of memory"]
    )
    assert texts(kills, 3_610) == []


@pytest.mark.parametrize(("limit_mib", "is_successor", "is_reported"), [(0, False, False), (0, True, True), (512, False, True)])
def test_earlier_kills_count_if_they_may_have_hit_this_node(tmp_path, limit_mib, is_successor, is_reported):
    Group(tmp_path, 2, limit_mib=limit_mib).count(kills=2)
    assert bool(texts(MemoryKills(is_successor=is_successor, root=tmp_path), 0)) == is_reported


def test_without_a_control_group_no_kill_is_reported(tmp_path):
    assert texts(MemoryKills(is_successor=True, root=tmp_path), 0) == []
