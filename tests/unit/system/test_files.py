"""`majula.system.files` keeps the same promises on every system."""

import errno
import os
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from majula.system import files
from majula.system.files import macos_acl
from tests.unit.system.access import open_to_all

RAW = b"a\r\nb\n\x1a\x00\xff"  # text mode would change the line ends, and stop at ^Z


def private(path: Path, data: bytes = RAW) -> Path:
    with open(path, "wb", opener=files.open_private) as file:
        file.write(data)
    return path


def test_a_new_file_and_a_new_folder_are_private_and_belong_to_the_user(tmp_path):
    folder = tmp_path / "Zoë Müller" / "数据"
    files.make_private_folder(folder)
    files.make_private_folder(folder)
    path = private(folder / "key")
    assert (files.why_not_private(folder), files.why_not_private(path)) == ("", "")
    assert files.owner_of(folder) == files.owner_of(path) == files.user_id()
    with open(files.open_to_read(path), "rb") as file:
        assert files.why_not_private(path, file.fileno()) == ""
        assert file.read() == RAW


def test_a_file_in_the_place_of_a_folder_is_an_error(tmp_path):
    with pytest.raises(FileExistsError):
        files.make_private_folder(private(tmp_path / "file"))


def test_the_flags_of_an_opening_mean_what_they_mean_to_os(tmp_path):
    path = private(tmp_path / "file", b"long content")
    private(path, b"short")
    with open(path, "ab", opener=files.open_private) as file:
        file.write(b"er")
    assert path.read_bytes() == b"shorter"
    with pytest.raises(FileExistsError):
        files.open_private(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    with pytest.raises(FileNotFoundError):
        files.open_private(tmp_path / "missing", os.O_RDONLY)
    with pytest.raises(ValueError, match="null"):
        files.open_private(f"{path}\0more", os.O_RDONLY)


def test_a_private_file_is_not_opened_through_a_link(tmp_path):
    path, link = private(tmp_path / "file"), tmp_path / "link"
    with suppress(OSError):
        link.symlink_to(path)
    if not link.is_symlink():
        pytest.skip("this system makes no symbolic link for this user")
    with pytest.raises(OSError, match="link"):
        files.open_private(link, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    assert files.read_bytes(link) == RAW


def test_a_lock_refuses_a_second_one_and_lets_others_read(tmp_path):
    path = private(tmp_path / "lock", b"123\n")
    with ThreadPoolExecutor(1) as thread, ExitStack() as opened:
        first, second = (opened.enter_context(open(path, "r+b", opener=files.open_private)) for _ in range(2))
        files.lock(first.fileno())
        with pytest.raises(BlockingIOError):
            files.lock(second.fileno())
        assert path.read_bytes() == b"123\n"
        waiting = thread.submit(files.lock, second.fileno(), waits=True)
        first.close()
        waiting.result(30)


def test_a_file_is_read_and_written_at_a_position(tmp_path):
    with open(tmp_path / "file", "w+b", opener=files.open_private) as file:
        files.allocate(file.fileno(), 100)
        assert files.write_at(file.fileno(), RAW, 96) == len(RAW)
        files.sync(file.fileno())
        files.sync_folder(tmp_path)
        assert files.read_at(file.fileno(), 100, 95) == b"\0" + RAW
        assert files.read_at(file.fileno(), 1, 1 << 33) == b""


def test_a_disk_has_a_size_and_free_room(tmp_path):
    disk = files.disk_of(tmp_path)
    assert 0 < disk.free_bytes <= disk.size_bytes
    assert not disk.is_read_only


def test_a_file_that_others_can_read_is_named_with_the_command_that_repairs_it(tmp_path):
    path = open_to_all(private(tmp_path / "my key"))
    reason = files.why_not_private(path)
    assert reason.startswith(f"other users have access to {path} (")
    assert files.exposure(path, allows_group=True).command in reason
    assert files.quoted(path) in reason


def test_a_new_file_can_get_the_access_of_an_old_one(tmp_path):
    old = open_to_all(private(tmp_path / "old"))
    with open(tmp_path / "new", "xb", opener=files.open_private) as new:
        files.copy_access(old, tmp_path / "new", new.fileno())
    assert files.exposure(tmp_path / "new").detail == files.exposure(old).detail


def test_a_new_file_gets_the_group_of_the_old_one_and_not_that_of_its_folder(tmp_path):
    old = private(tmp_path / "old")
    if sys.platform != "win32":
        groups = [os.getegid() + 1] if os.geteuid() == 0 else os.getgroups()
        os.chown(tmp_path, -1, next((group for group in groups if group != os.getegid()), -1))
        os.chown(old, -1, os.getegid())
        tmp_path.chmod(0o2700)  # Linux then does what macOS always does
    with open(tmp_path / "new", "xb", opener=files.open_private) as new:
        files.copy_access(old, tmp_path / "new", new.fileno())
    assert (tmp_path / "new").stat().st_gid == old.stat().st_gid


def test_a_private_mode_makes_a_file_private_or_fails(tmp_path):
    path = open_to_all(private(tmp_path / "archive"))
    with path.open("wb") as file:
        try:
            files.set_mode(file.fileno(), 0o600)
        except OSError:
            assert sys.platform == "win32"
        else:
            assert files.exposure(path) is None


def test_a_new_name_never_replaces_a_file(tmp_path):
    files.rename_new(private(tmp_path / "a", b"first"), tmp_path / "key")
    with pytest.raises(FileExistsError):
        files.rename_new(private(tmp_path / "b", b"second"), tmp_path / "key")
    assert files.read_bytes(tmp_path / "key") == b"first"


@pytest.mark.parametrize("held", ["old", "new"])
def test_a_replace_waits_for_a_scanner_that_has_one_of_the_files_open(tmp_path, monkeypatch, held):
    old, new = private(tmp_path / "old", b"old"), private(tmp_path / "new", b"new")
    with (tmp_path / held).open("rb") as scanner:
        monkeypatch.setattr(time, "sleep", lambda _: scanner.close())
        files.replace(new, old)
    assert old.read_bytes() == b"new"


def test_a_replace_does_not_wait_for_ever_and_leaves_a_whole_file(tmp_path, monkeypatch):
    old, new = private(tmp_path / "old", b"old"), private(tmp_path / "new", b"new")
    pauses_s = []
    monkeypatch.setattr(time, "sleep", pauses_s.append)
    with old.open("rb"):
        try:
            files.replace(new, old)
        except PermissionError:
            assert (sys.platform, old.read_bytes()) == ("win32", b"old")
        else:
            assert old.read_bytes() == b"new"
    assert sum(pauses_s) < 3


def test_a_copy_with_the_same_times_has_another_mark(tmp_path):
    path = private(tmp_path / "stamp")
    mark = files.mark_of(path)
    files.read_bytes(path)
    assert files.mark_of(path) == mark
    shutil.copystat(path, shutil.copyfile(path, tmp_path / "copy"))
    while files.mark_of(tmp_path / "copy") == mark and sys.platform != "win32":  # within one tick of the kernel's clock
        shutil.copystat(path, tmp_path / "copy")
    assert files.mark_of(tmp_path / "copy") != mark


@pytest.mark.parametrize(("code", "is_synced"), [(errno.ENOTSUP, True), (errno.EIO, False)])
def test_only_a_disk_without_full_syncs_gets_a_plain_one_on_macos(tmp_path, monkeypatch, code, is_synced):
    if sys.platform == "win32":
        pytest.skip("Windows cannot import the modules of macOS")
    from majula.system.files import macos  # noqa: PLC0415

    def refuse(*_):
        raise OSError(code, "refused")

    synced = []
    monkeypatch.setattr(macos.fcntl, "fcntl", refuse)
    monkeypatch.setattr(os, "fsync", synced.append)
    with ExitStack() as stack:
        if not is_synced:
            stack.enter_context(pytest.raises(OSError, match="refused"))
        macos.sync(99)
    assert bool(synced) == is_synced


def test_no_file_is_private_on_a_disk_of_macos_that_ignores_owners(tmp_path, monkeypatch):
    if sys.platform == "win32":
        pytest.skip("Windows cannot import the modules of macOS")
    from majula.system.files import macos  # noqa: PLC0415

    files.make_private_folder(stick := tmp_path.resolve() / "stick")
    mounts = [SimpleNamespace(mountpoint="/", opts="rw"), SimpleNamespace(mountpoint=str(stick), opts="rw,ignore-ownership")]
    monkeypatch.setattr(psutil, "disk_partitions", lambda **_: mounts)
    assert macos.exposure(private(tmp_path / "key")) is None
    assert "enableOwnership" in macos.exposure(private(stick / "key")).command


def test_no_secret_is_written_where_it_would_inherit_an_acl_of_macos(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(files, "exposure_by_folder", {tmp_path: files.Exposure("its ACL allows bob", "chmod -N")}.get)
    with pytest.raises(PermissionError, match="its ACL allows bob"):
        files.create_secret(tmp_path / "token", os.O_WRONLY | os.O_CREAT)
    assert list(tmp_path.iterdir()) == []


def test_an_acl_of_macos_counts_where_it_lets_others_read_or_write():
    text = """!#acl 1
group:ABCDEFAB-CDEF-ABCD-EFAB-CDEF0000000C:everyone:12:deny:delete
user:11111111-0000-0000-0000-000000000000:ada:501:allow:read,write
user:22222222-0000-0000-0000-000000000000:bob:502:allow,inherited:read,readattr
user:33333333-0000-0000-0000-000000000000:eve:503:allow:execute,readattr
group:ABCDEFAB-CDEF-ABCD-EFAB-CDEF000001F5:team:501:allow,file_inherit:write
"""
    assert macos_acl.others_in(text, 501) == ["bob", "team"]


if sys.platform == "win32":
    from majula.system.files import windows_acl

    def test_a_full_quota_of_windows_is_a_full_disk():
        assert windows_acl.last_error(code=1295).errno == errno.ENOSPC
