"""Files below a folder on macOS. It has no O_PATH, so a folder must be readable to be used."""

from __future__ import annotations

import sys

assert sys.platform != "win32"

import os
from typing import Final

from majula.system.files import sync
from majula.system.folders.posix import open_file, probe_umask

# `/Users` and others are firmlinks into this volume, which `realpath` does not show.
ROOT_ALIASES: Final[tuple[str, ...]] = ("/System/Volumes/Data",)


def open_root(path: str) -> int:
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY)


def open_folder(parent: int, name: bytes) -> int:
    return os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)


def open_for_mode(folder: int, name: bytes) -> int:
    return open_file(folder, name, os.O_RDONLY)


def set_mode(descriptor: int, mode: int) -> None:
    os.fchmod(descriptor, mode)


def read_umask() -> int:
    return probe_umask()


def start_sync(file: int) -> None:
    """Begin to write a file. This reaches only the cache of the drive, which the first `sync` then empties for all files."""
    os.fsync(file)


def sync_data(file: int) -> None:
    sync(file)


def sync_folder(folder: int) -> None:
    sync(folder)
