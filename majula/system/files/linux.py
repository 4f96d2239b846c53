"""Files on Linux."""

from __future__ import annotations

import sys

assert sys.platform == "linux"

import os
from pathlib import Path
from typing import Final, Literal

from majula.system.files.posix import exposure_by_mode
from majula.system.files.results import Exposure

_XDG_DEFAULTS: Final = {"config": ".config", "data": ".local/share", "log": ".local/state"}


def exposure(path: Path | str, descriptor: int | None = None, *, allows_group: bool = False) -> Exposure | None:
    """How others than its owner and root have access to a file or folder; None: they have none.

    Args:
        descriptor: of `path`, if it is open.
        allows_group: access for a chosen group is no exposure.
    """
    return exposure_by_mode(path, descriptor, allows_group=allows_group)  # the mode covers the entries of an ACL too


def sync(descriptor: int) -> None:
    """Return when a file that is open for writing would survive a power cut."""
    os.fsync(descriptor)


def sync_folder(path: Path) -> None:
    """Sync a folder, so that a new or renamed file is still in it after a power cut."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def allocate(descriptor: int, size_bytes: int) -> None:
    """Let an empty file take so much room on its disk."""
    os.posix_fallocate(descriptor, 0, size_bytes)


def usual_folder(kind: Literal["config", "data", "log"]) -> Path:
    """Majula's folder for such files of this user, unless a variable of XDG names another."""
    return Path(os.path.expanduser("~"), _XDG_DEFAULTS[kind], "majula").absolute()


def run_roots(uid: int) -> list[Path]:
    """Where the run directories of a user's nodes lie unless a variable names a place. New ones go into the first."""
    return [Path(f"/tmp/majula-{uid}")]  # noqa: S108  # its users check owner and mode
