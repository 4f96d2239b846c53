"""A disk so small that a test can fill it, and the ways to fill and to stall it."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

_MAY_MOUNT = sys.platform == "linux" and os.geteuid() == 0


@contextmanager
def mounted(path: Path, *, kib: int) -> Iterator[Path]:
    """`path` is a disk of that size meanwhile. Skips the test where this user may not mount."""
    path.mkdir()
    options = f"size={kib}k,nr_inodes={max(kib, 512)},mode=700"
    if not _MAY_MOUNT or subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path], check=False).returncode:
        pytest.skip("needs root, to mount a small tmpfs")
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


@contextmanager
def freezable(path: Path) -> Iterator[Path]:
    """As `mounted`, but a disk of 64 MiB that `frozen` can stall."""
    path.mkdir()
    image = path.with_suffix(".image")
    commands = (["mkfs.ext4", "-q", image, "64M"], ["mount", "-o", "loop", image, path])
    if not _MAY_MOUNT or any(subprocess.run(one, check=False, capture_output=True).returncode for one in commands):
        pytest.skip("needs root, to mount a small file as a disk")
    image.unlink()
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


@contextmanager
def frozen(disk: Path) -> Iterator[None]:
    """Meanwhile every write to a disk of `freezable` waits, and not even SIGKILL ends that."""
    assert disk.is_mount()
    subprocess.run(["fsfreeze", "--freeze", disk], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", disk], check=True)


def use_up_inodes(folder: Path) -> None:
    """A folder whose empty files take all inodes that are left; remove it to have them again."""
    folder.mkdir()
    with suppress(OSError):
        for number in itertools.count():
            (folder / str(number)).touch()


def fill(path: Path) -> None:
    """A file that takes what is left of its disk; unlink it to have room again."""
    with path.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(1_024))
        except OSError:
            return
