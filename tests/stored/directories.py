"""Prepares a node on a stored data directory: a copy of the directory, and the settings of its mesh."""

from __future__ import annotations

import shutil
import tarfile
from pathlib import Path

MESH = "token: {secret}\nmesh: {{auth: token}}\nchannels: [{{type: {channel}: '127.0.0.1:{port}'}}]"


def unpack(archive: str, to: Path) -> None:
    """Write the files of an archive of this folder, with the modes that a node gives them."""
    with tarfile.open(Path(__file__).with_name(archive)) as tar:
        tar.extractall(to, filter="tar")


def copy(stored: Path, to: Path) -> None:
    """With the modes that a node gives its files, of which git keeps none."""
    shutil.copytree(stored, to)
    for path in (to, *to.rglob("*")):
        path.chmod(0o700 if path.is_dir() else 0o600)
