"""The Unix sockets of the nodes that a user runs on this machine. The client and the command line find their node by them."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Mapping
from pathlib import Path

_CONNECT_S = 1.0

SERVICE_ROOT = Path("/run/majula/majula")
"""Where the systemd service of `majula node unit` has its nodes. Only root can have made it."""


def run_roots(environment: Mapping[str, str], uid: int, *, temporary: Path = Path("/tmp")) -> list[Path]:  # noqa: S108  # `find_sockets` checks the owner
    """The directories that hold the run directories of this user's nodes.

    Relative paths are ignored, as the XDG Base Directory Specification says: they would mean another place in each directory.
    """
    root, runtime = environment.get("MAJULA_RUN_ROOT", ""), environment.get("XDG_RUNTIME_DIR", "")
    if root.startswith("/"):
        return [Path(root)]
    return ([Path(runtime) / "majula"] if runtime.startswith("/") else []) + [temporary / f"majula-{uid}", SERVICE_ROOT]


def find_sockets(roots: Iterable[Path], uid: int, name: str) -> list[Path]:
    """The sockets that match `name` in the run directories of this user. Below /tmp, other users may have made directories.

    Root also finds the nodes of the system's service, whatever user it runs as, but after its own.
    """
    found: list[Path] = []
    for root in roots:
        is_service = uid == 0 and root == SERVICE_ROOT
        if is_service and found:
            break
        for directory in sorted(root.glob("*")):
            if is_service or _owner(directory) == uid:
                found += sorted(path for path in directory.glob(name) if path.is_socket())
    return found


def _owner(directory: Path) -> int:
    try:
        return directory.stat().st_uid
    except OSError:  # it has gone, or is not ours to see
        return -1


def is_listening(path: Path) -> bool:
    """Whether a process listens on the socket. A node that was killed leaves its sockets behind."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(_CONNECT_S)
        try:
            probe.connect(str(path))
        except OSError:
            return False
    return True
