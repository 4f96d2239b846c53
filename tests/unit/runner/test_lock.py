"""One node a directory."""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from majula.api.local_sockets import holder_of
from majula.runner.exits import ALREADY_RUNNING, BAD_CONFIG, CANNOT_WRITE, NodeExit
from majula.runner.lock import DirectoryLock
from tests import small_disk


def test_directory_that_is_missing_is_made_private(tmp_path: Path) -> None:
    DirectoryLock(tmp_path / "a" / "data").release()
    assert stat.S_IMODE((tmp_path / "a" / "data").stat().st_mode) == 0o700


def test_second_holder_is_refused_and_told_the_pid_of_the_first(tmp_path: Path) -> None:
    lock = DirectoryLock(tmp_path)
    with pytest.raises(NodeExit) as caught:
        DirectoryLock(tmp_path)
    lock.release()
    assert caught.value.code == ALREADY_RUNNING
    assert f"pid {os.getpid()}" in caught.value.reason


def test_directory_that_was_released_can_be_held_again(tmp_path: Path) -> None:
    DirectoryLock(tmp_path).release()
    DirectoryLock(tmp_path).release()


def test_lock_of_a_killed_process_is_free(tmp_path: Path) -> None:
    script = (
        "import os, pathlib, sys; from majula.runner.lock import DirectoryLock;"
        "lock = DirectoryLock(pathlib.Path(sys.argv[1])); os.kill(os.getpid(), 9)"
    )
    subprocess.run([sys.executable, "-c", script, str(tmp_path)], check=False, cwd=Path(__file__).parents[3])
    DirectoryLock(tmp_path).release()


def test_directory_that_cannot_be_made_is_a_configuration_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(NodeExit) as caught:
        DirectoryLock(tmp_path / "file" / "data")
    assert caught.value.code == BAD_CONFIG


def test_lock_file_that_is_a_link_is_not_followed(tmp_path: Path) -> None:
    (tmp_path / "node.lock").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(NodeExit):
        DirectoryLock(tmp_path)
    assert not (tmp_path / "elsewhere").exists()


def test_pid_that_a_crash_has_left_is_not_taken_for_the_holder(tmp_path: Path) -> None:
    lock = DirectoryLock(tmp_path)
    assert holder_of(tmp_path) == os.getpid()
    lock.release()
    lock.path.write_text(f"{os.getpid()}\n")
    assert holder_of(tmp_path) is None


def test_holder_is_known_on_a_full_disk(tmp_path: Path) -> None:
    with small_disk.mounted(tmp_path / "disk", kib=64) as disk:
        (disk / "node.lock").touch()
        small_disk.fill(disk / "filler")
        lock = DirectoryLock(disk)
        assert (lock.path.read_bytes(), holder_of(disk)) == (b"", os.getpid())
        with pytest.raises(NodeExit, match=f"pid {os.getpid()}"):
            DirectoryLock(disk)
        lock.release()
        assert holder_of(disk) is None


def test_read_only_disk_is_locked_and_is_no_wrong_configuration(tmp_path: Path) -> None:
    with small_disk.mounted(tmp_path / "disk", kib=64) as disk:
        DirectoryLock(disk).release()
        subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
        lock = DirectoryLock(disk)
        assert holder_of(disk) == os.getpid()
        lock.release()
        with pytest.raises(NodeExit) as caught:
            DirectoryLock(disk / "new")
        assert caught.value.code == CANNOT_WRITE


@pytest.mark.skipif(not shutil.which("systemd-tmpfiles"), reason="needs Debian's systemd")
def test_cleaner_of_temporary_files_spares_a_directory_while_it_is_locked(tmp_path: Path) -> None:
    lock = DirectoryLock(tmp_path / "tmp/root/node")
    (file := tmp_path / "tmp/root/node/nginx/file").parent.mkdir()
    file.touch()
    (rule := tmp_path / "rule.conf").write_text(f"e {tmp_path / 'tmp'} - - - 0\n")
    subprocess.run(["systemd-tmpfiles", "--clean", rule], check=True)
    assert file.exists() and lock.path.exists()
    lock.release()
    subprocess.run(["systemd-tmpfiles", "--clean", rule], check=True)
    assert not file.exists()
