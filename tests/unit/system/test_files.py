"""`majula.system.files` keeps the same promises on every system."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from majula.system import files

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
