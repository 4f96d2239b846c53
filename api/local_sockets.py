"""The Unix sockets of the nodes that a user runs on this machine. The client and the command line find their node by them."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from pathlib import Path

from majula.api import folders
from majula.system import HAS_SYSTEMD, files, holders
from majula.system.sockets import is_listening, is_local_socket

LOCK = "node.lock"
"""The lock file in the data directory and in the run directory of a node. It contains the pid, unless the disk is full."""

_SERVER_MARK = "signaling-server"

SERVICE_ROOT = Path("/run/majula/majula")
"""Where the unit `majula.service` of `majula node unit` has its nodes. Only root can have made it."""


def _service_roots() -> list[Path]:
    """SERVICE_ROOT, and the same of further units such as `majula-b.service`."""
    runtime = SERVICE_ROOT.parent
    others = sorted(runtime.parent.glob(f"{runtime.name}?*"))
    return [SERVICE_ROOT, *(other / SERVICE_ROOT.name for other in others)]


def run_roots(environment: Mapping[str, str], uid: int, *, temporary: Path = Path("/tmp")) -> list[Path]:  # noqa: S108  # `find_sockets` checks the owner
    """The directories that hold the run directories of this user's nodes.

    Relative paths are ignored, as the XDG Base Directory Specification says: they would mean another place in each directory.
    """
    root = environment.get("MAJULA_RUN_ROOT", "")
    runtime = environment.get("XDG_RUNTIME_DIR", "")
    if os.path.isabs(root):
        return [Path(root)]
    usual = [Path(runtime) / "majula"] if os.path.isabs(runtime) else []
    if not HAS_SYSTEMD:
        return [*usual, *files.run_roots(uid)]
    return [*usual, temporary / f"majula-{uid}", spare_root(uid), *_service_roots()]


def spare_root(uid: int) -> Path:
    """The folder for the run directories of nodes that have started while the usual root was full or unsafe."""
    return Path(f"/dev/shm/majula-{uid}")  # noqa: S108  # as for /tmp


def find_sockets(roots: Iterable[Path], uid: int, name: str) -> list[Path]:
    """The sockets that match `name` in the run directories of this user. Below /tmp, other users may have made directories.

    Root also finds the nodes of the system's services, whatever users they run as, unless a node of its own listens.
    """
    own: list[Path] = []
    of_services: list[Path] = []
    for root in roots:
        is_service = uid == 0 and root in _service_roots()
        found = of_services if is_service else own
        for directory in sorted(root.glob("*")):
            if is_service or _is_own(directory, uid):
                found += sorted(path for path in directory.glob(name) if is_local_socket(path))
    return of_services if of_services and not any(map(is_listening, own)) else own


def mark_server(run_dir: Path, *, is_server: bool) -> None:
    """Note whether this is the run directory of a mere signaling server."""
    if is_server:
        (run_dir / _SERVER_MARK).touch(0o600)
    else:
        (run_dir / _SERVER_MARK).unlink(missing_ok=True)


def is_server(run_dir: Path) -> bool:
    """Whether a mere signaling server runs there."""
    return (run_dir / _SERVER_MARK).exists()


def preferred(run_dirs: list[Path]) -> list[Path]:
    """The running nodes that a client without an address may mean: that of `majula up`, else all but mere signaling servers."""
    pid = _locked_by(folders.data_dir()) or holder_of(folders.data_dir())
    own = [run_dir for run_dir in run_dirs if pid and _locked_by(run_dir) == pid]
    return own or without_servers(run_dirs)


def run_dir_of_up(roots: Iterable[Path]) -> Path | None:
    """The run directory of the node of `majula up`, if it runs in these roots.

    It keeps its locks while a restart has closed its sockets.
    """
    if (pid := _locked_by(folders.data_dir())) is None:
        return None
    run_dirs = (directory for root in roots for directory in root.glob("*"))
    return next((run_dir for run_dir in run_dirs if _locked_by(run_dir) == pid and holder_of(run_dir) == pid), None)


def without_servers(run_dirs: list[Path]) -> list[Path]:
    """The run directories without those of mere signaling servers, unless there is nothing else."""
    return [run_dir for run_dir in run_dirs if not is_server(run_dir)] or run_dirs


def _locked_by(directory: Path) -> int | None:
    try:
        return int((directory / LOCK).read_bytes().partition(b"\n")[0])
    except OSError, ValueError:
        return None


def holder_of(directory: Path) -> int | None:
    """The pid of the process that has locked the directory; on Linux also if that was deleted since."""
    return holders.holder_of(directory / LOCK)


def lock_holders() -> Iterator[tuple[int, list[Path]]]:
    """The holders of the data directory of `majula up` and of this user's run directories, each with its `locks_of`.

    On Linux also all other processes that hold any lock.
    """
    run_dirs = (directory for root in run_roots(os.environ, files.user_id()) for directory in root.glob("*"))
    return holders.all_holders(LOCK, chain([folders.data_dir()], run_dirs))


def locks_of(pid: int, directory: Path) -> list[Path]:
    """The lock files of nodes that the holder of a directory has. A deleted one has another name than `LOCK`."""
    return holders.locks_of(pid, directory / LOCK)


def _is_own(directory: Path, uid: int) -> bool:
    try:
        return files.owner_of(directory) == uid
    except OSError:  # it has gone, or is not ours to see
        return False
