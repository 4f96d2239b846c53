"""Findings of disks, keys, shares and the installation."""

from __future__ import annotations

import asyncio
import errno
import os
import subprocess
import threading

import pytest

from majula.config import NodeConfig
from majula.messages.config import WatchedPaths
from majula.runner import machine_checks as checks
from majula.runner import machine_watch
from majula.system import files
from tests.small_disk import mounted

MIB, GIB = 1 << 20, 1 << 30


def disk(size_bytes, free_bytes, inodes=1_000, free_inodes=500):
    return files.Disk(size_bytes, free_bytes, inodes, free_inodes)


@pytest.mark.parametrize(
    ("found", "codes"),
    [
        (disk(8 * MIB, 7 * MIB), []),
        (disk(8 * MIB, MIB // 2), ["disk_nearly_full"]),
        (disk(8 * MIB, 0), ["disk_full"]),
        (disk(32 * GIB, 3 * GIB), ["disk_nearly_full"]),
        (disk(32 * GIB, MIB // 2), ["disk_full"]),
        (disk(4_000 * GIB, 100 * GIB), []),
        (disk(32 * GIB, 20 * GIB, free_inodes=0), ["disk_full"]),
        (disk(32 * GIB, 20 * GIB, free_inodes=5), ["disk_nearly_full"]),
        (disk(32 * GIB, 20 * GIB, inodes=0, free_inodes=0), []),  # btrfs
        (disk(0, 0, inodes=0, free_inodes=0), []),  # some FUSE file systems
    ],
)
def test_disk_is_judged_by_its_share_and_by_its_size(found, codes):
    assert [one.code for one in checks.room("/d", found)] == codes


def test_disk_with_several_folders_is_named_once(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "disk_of", lambda _: disk(GIB, 0))
    (tmp_path / "inner").mkdir()
    found = checks.disks([str(tmp_path / "missing"), str(tmp_path), str(tmp_path / "inner")])
    assert [one.subject for one in found] == [str(tmp_path)]


@pytest.mark.parametrize(
    ("name", "mode", "is_named"),
    [
        ("identity.key", 0o600, False),
        ("identity.key", 0o640, True),
        ("identity.key.bak", 0o644, True),
        ("authority/authority.key", 0o604, True),
        ("acme/ca/account.key", 0o644, True),
        ("acme/ca/shop.test.pem", 0o644, True),
        ("gateway.key", 0o640, True),
        ("proxy.key", 0o640, False),
        ("proxy.key", 0o644, True),
    ],
)
def test_key_is_named_if_others_have_access(tmp_path, name, mode, is_named):
    key = tmp_path / name
    key.parent.mkdir(parents=True, exist_ok=True)
    key.touch()
    key.chmod(mode)
    paths = WatchedPaths(keys=(str(tmp_path / "gateway.key"),), group_keys=(str(tmp_path / "proxy.key"),))
    assert [one.subject for one in checks.keys(tmp_path, paths)] == ([str(key)] if is_named else [])


def test_data_directory_on_a_dead_mount_is_named_and_no_check_raises(tmp_path, monkeypatch):
    def fail(path, **_):
        raise OSError(errno.ENOTCONN, "Transport endpoint is not connected", path)

    with monkeypatch.context() as dead:
        dead.setattr(os, "stat", fail)
        found = [
            *checks.directories(tmp_path, tmp_path),
            *checks.keys(tmp_path, WatchedPaths()),
            *checks.stored_files(tmp_path, "a"),
        ]
    assert found[0].text.endswith("cannot be read: Transport endpoint is not connected")
    assert {one.code for one in found} == {"data_dir_unusable", "run_dir_gone"}


def test_each_share_that_is_no_folder_is_named(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to(tmp_path / "unmounted")
    folders = [str(tmp_path / name) for name in ("", "missing", "file", "link")]
    assert [one.subject for one in checks.shares(WatchedPaths(shares=tuple(folders)), set())] == folders[1:]


def test_share_is_named_while_its_disk_is_read_only_or_unmounted(tmp_path):
    folder, seen = str(tmp_path / "usb"), set()

    def texts(written=()):
        return [one.text for one in checks.shares(WatchedPaths(shares=(folder,), written_shares=written), seen)]

    with mounted(tmp_path / "usb", kib=64):
        assert texts((folder,)) == []
        subprocess.run(["mount", "-o", "remount,ro", folder], check=True)
        assert texts() == [] and "read-only" in texts((folder,))[0]
    assert texts() == [f"the shared folder {folder} was unmounted"]


def install(site, version, digest):
    (site / "majula").mkdir(exist_ok=True)
    (site / "majula/__init__.py").write_text(f'"""Text."""\n__version__ = "{version}"\n')
    (site / "majula-1.dist-info").mkdir(exist_ok=True)
    (site / "majula-1.dist-info/RECORD").write_text(
        f"majula/a.py,sha256={digest},1\n../bin/majula,sha256={os.urandom(8).hex()},1\n"
    )
    return checks.installation(site / "majula")


def test_upgrade_and_another_build_are_noticed_but_not_a_reinstallation(tmp_path):
    running = install(tmp_path, "0.3.0", "a")

    def texts(installed):
        return [one.text for one in checks.version(running, installed)]

    assert texts(install(tmp_path, "0.3.0", "a")) == []
    assert texts(install(tmp_path, "0.4.0", "b")) == ["the node runs version 0.3.0, but 0.4.0 is installed: restart the node"]
    assert "another build" in texts(install(tmp_path, "0.3.0", "b"))[0]
    assert "not installed any more" in texts(checks.installation(tmp_path / "uninstalled"))[0]


async def test_share_that_hangs_is_named_and_hides_no_other_finding(tmp_path, monkeypatch):
    answers, runs, reports = threading.Event(), [], asyncio.Queue()

    def hang(*_):
        runs.append(answers.wait())
        return ()

    monkeypatch.setattr(checks, "shares", hang)
    monkeypatch.setattr(machine_watch, "_ANSWER_S", 0.05)
    monkeypatch.setattr(machine_watch, "_STALLED_S", 0.1)
    watch = machine_watch.MachineWatch(NodeConfig(data_dir=str(tmp_path / "gone"), run_dir=str(tmp_path)), reports.put_nowait)
    try:
        while not {"disk_stalled", "data_dir_unusable"} <= {one.code for one in await watch.read()}:
            await asyncio.sleep(0)
        while not reports.empty():
            reports.get_nowait()
    finally:
        answers.set()
    while "disk_stalled" in {one.code for one in await reports.get()}:
        pass
    assert len(runs) == 1
