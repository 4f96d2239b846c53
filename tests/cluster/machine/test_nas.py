"""A NAS: a kernel without pidfd, and a mount that refuses file times. Seccomp filters stand in for both."""

import os
import signal
from contextlib import closing, suppress

import aiohttp
import psutil
import pytest

from majula.runner.exits import WRONG_SYSTEM
from majula.testing import Node, free_ports
from majula.testing.processes import is_alive
from majula.transfer.operations import NO_TIMES
from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.cluster.rigs.proxy_rig import Service, run_at
from tests.refused_calls import in_shell, refusing
from tests.waiting import until

OLD_KERNEL, OLD_CONTAINER, NO_UTIME = ("old_kernel", "ENOSYS"), ("pidfd", "EPERM"), ("times", "EPERM")


class LimitedHome(Home):
    """A user whose commands and node run with a filter."""

    def __init__(self, folder, refused):
        super().__init__(folder)
        folder.mkdir(mode=0o700, exist_ok=True)
        self._refused = refused

    def start(self, line):
        return super().start(in_shell(*self._refused, line))


@pytest.mark.parametrize("refused", [OLD_KERNEL, OLD_CONTAINER], ids=["kernel", "container"])
def test_node_without_pidfd_is_restarted_and_stopped(tmp_path, refused):
    with closing(LimitedHome(tmp_path, refused)) as nas:
        nas.run("majula up --single --name nas --port $PORT")
        first = nas.pid
        nas.run("majula restart")
        second = nas.pid
        assert second not in (None, first) and not is_alive(first)
        nas.run("majula down")
        assert nas.pid is None and not is_alive(second)


def test_demo_runs_without_pidfd(tmp_path):
    said = LimitedHome(tmp_path, OLD_KERNEL).run("majula demo")
    assert "one process, below a watchdog" in said and "the process with all roles" in said


@pytest.mark.parametrize("layout", ["separate", "compact"])
def test_layout_with_several_processes_is_refused_with_the_next_step(tmp_path, layout):
    (tmp_path / "node.yaml").write_text(f"node_id: nas\ndata_dir: data\nprocesses: {layout}\n")
    (said,) = LimitedHome(tmp_path, OLD_KERNEL).run("majula node run node.yaml", code=WRONG_SYSTEM).splitlines()
    assert "pidfd" in said and "processes: single" in said


def test_backup_of_a_node_with_several_processes_is_restored_into_one(tmp_path):
    (tmp_path / "old").mkdir(mode=0o700)
    with closing(Home(tmp_path / "old")) as old:
        old.run("majula up --compact --name nas --port $PORT")
        old.run(f"majula backup {tmp_path}/nas.tar.gz")
    with closing(LimitedHome(tmp_path / "new", OLD_KERNEL)) as nas:
        nas.run(f"majula restore {tmp_path}/nas.tar.gz")
        assert "single" in nas.file.read_text()
        nas.run(f"majula backup {tmp_path}/again.tar.gz")


def nginx_masters(node):
    parents = {}
    for process in psutil.Process(node.process.pid).children(recursive=True):
        with suppress(psutil.Error):
            if " ".join(process.cmdline()).startswith("nginx: master"):
                parents[process.pid] = process.ppid()
    # A worker has the title of its master for a moment after the fork.
    return [pid for pid, parent in parents.items() if parent not in parents]


async def test_nginx_starts_reloads_comes_back_and_stops_without_pidfd(tmp_path):
    (port,) = free_ports(1)
    exposed = "tunnel: {expose: [{address: 127.0.0.1, ports: [1024-65535]}]}"
    extra = f"processes: single\nproxy: {{http: '127.0.0.1:{port}'}}\n{exposed}"
    node = Node(tmp_path, extra=extra, prefix=refusing(*OLD_KERNEL))
    async with node, Service() as service, aiohttp.ClientSession() as session:

        async def serves(host):
            async with session.get(f"http://127.0.0.1:{port}/", headers={"Host": host}) as answer:
                return answer.status == 200

        for name in ("one", "two"):
            await run_at(node, f"proxies set {name} --host {name}.test --to {service.url}")
            await until(lambda: serves(f"{name}.test"), ignoring=aiohttp.ClientError)  # noqa: B023
        (first,) = nginx_masters(node)
        os.kill(first, signal.SIGKILL)
        (second,) = await until(lambda: set(nginx_masters(node)) - {first})
        await until(lambda: serves("two.test"), ignoring=aiohttp.ClientError)
        node.process.terminate()
        assert await node.ended() == 0
    await until(lambda: not is_alive(second))


def test_files_reach_a_mount_that_refuses_times_with_one_warning(tmp_path):
    photos, shelf, back = (tmp_path / name for name in ("photos", "shelf", "back"))
    for folder in (photos, shelf, back):
        folder.mkdir()
    for name in ("a.jpg", "b.jpg"):
        (photos / name).write_text(name)
        os.utime(photos / name, (10**9, 10**9))
    with closing(LimitedHome(tmp_path / "n", NO_UTIME)) as nas, closing(LimitedHome(tmp_path / "l", NO_UTIME)) as laptop:
        nas.run(f"majula up --single --name nas --port $PORT --public {public_address()}")
        nas.run(f"majula share {shelf} --to laptop --write")
        laptop.run(f"{JOIN} --single", nas.invite("laptop"))
        for paths in (f"{photos} nas:", f"{photos} nas:", f"{photos}/*.jpg nas:", f"nas:photos {back}/"):
            said = laptop.run(f"majula cp {paths}")
            assert said.count(NO_TIMES) == 1 and "left out" not in said, said
    for folder in (shelf, shelf / "photos", back / "photos"):
        assert [(folder / name).read_text() for name in ("a.jpg", "b.jpg")] == ["a.jpg", "b.jpg"]
