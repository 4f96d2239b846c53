"""Where nodes listen, and whether other users could reach the sockets in a run directory, or put their own in its place."""

from __future__ import annotations

import os
import re
import stat
import sys
from pathlib import Path

from majula.system import HAS_SYSTEMD, files


def login_run_root(uid: int) -> Path:
    """Return the root of the nodes that have started with the XDG_RUNTIME_DIR of a login under systemd."""
    return Path(f"/run/user/{uid}/majula")


def listening_run_dirs() -> set[Path]:
    """Return the directories in which nodes of any user have a socket for clients, also those that a sandbox hides.

    Only Linux lists them, and only for this network namespace. Elsewhere the set is empty.
    """
    if not HAS_SYSTEMD:
        return set()
    try:
        table = Path("/proc/self/net/unix").read_bytes()  # systemd's ProcSubset=pid hides /proc/net, but not this
    except OSError:
        return set()
    # The path is the last of eight columns. Unnamed sockets have none.
    paths = re.findall(rb"(?m)^(?:\S+ +){7}(/.*)/native-\d+\.sock$", table)
    return {Path(os.fsdecode(path)) for path in paths}


def why_unsafe(path: Path) -> str:
    """The cause and the next step; empty: it is a directory to which only this user has access."""
    found = os.lstat(path)
    if reason := next(filter(None, map(why_replaceable, path.parents)), ""):
        return reason
    if not stat.S_ISDIR(found.st_mode):
        return f"{path}: not a directory"
    if sys.platform != "win32":
        if found.st_uid != os.geteuid():
            return f"{path}: belongs to user {found.st_uid}, not to {os.geteuid()}; set another run_dir"
        if stat.S_IMODE(found.st_mode) & ~stat.S_ISGID != 0o700:  # a new folder inherits that bit
            return f"{path}: has mode {stat.S_IMODE(found.st_mode):04o}, must be 0700 (chmod 700 {path})"
    return files.why_not_private(path)


def why_replaceable(folder: Path) -> str:
    """Why another user could replace the files of a folder; empty: nobody can.

    A user who owns a directory, or can write to it, can rename its files; in a sticky one (`/tmp`) only their own.
    """
    if sys.platform != "win32":  # Windows renames no folder above an open file, and the node keeps its lock file open
        found = os.stat(folder)
        if found.st_uid not in (0, os.geteuid()):
            return f"{folder}: belongs to user {found.st_uid}, who could replace what is in it; set another run_dir"
        if found.st_mode & stat.S_IWOTH and not found.st_mode & stat.S_ISVTX:
            return f"{folder}: every user may replace what is in it (mode {stat.S_IMODE(found.st_mode):04o})"
    return ""
