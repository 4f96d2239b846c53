"""Why a client finds no node although one runs on its machine, as in a systemd service with `PrivateTmp=true`.

The kernel lists the sockets of all nodes, but any user can bind a socket of any name. So the list only chooses among fixed
texts. No client connects to a path from it, and no message repeats one.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Mapping
from pathlib import Path

from majula.errors import NoSuchNode
from majula.system import files
from majula.system.run_dirs import listening_run_dirs, login_run_root

_USUAL_ROOTS = re.compile(r"/(tmp/majula-\d+|run/user/\d+/majula|run/majula[^/]*/majula)")
"""The roots of any user's node that has started by `majula up`, in a login, or in the unit of `majula node unit`."""


def check_unseen(roots: Collection[Path], environment: Mapping[str, str], uid: int) -> None:
    """Raise NoSuchNode with the cause and the remedy, if a search of these roots has missed a node that runs."""
    if reason := why_hidden(roots, uid):
        raise NoSuchNode(reason, is_running=True)
    # The user has chosen the place, so other nodes are not meant.
    if environment.get("MAJULA_RUN_ROOT") or environment.get("XDG_RUNTIME_DIR"):
        return
    running = {run_dir.parent for run_dir in listening_run_dirs()}
    login_root = login_run_root(uid)
    if login_root in running:
        raise NoSuchNode(
            f"a node of this user runs in {login_root}, but this process has no XDG_RUNTIME_DIR, as in a system unit or cron;"
            f" set XDG_RUNTIME_DIR={login_root.parent}, or start the node with `majula up`",
            is_running=True,
        )
    running.discard(files.run_roots(uid)[0])  # This user's own node has just started, or has lost its socket.
    if any(_USUAL_ROOTS.fullmatch(str(root)) for root in running):
        raise NoSuchNode(
            "this process finds no node of its user, but a node runs here, probably as another user; run as that user"
            " (in a systemd unit by User=, without DynamicUser=), give that node's address and a token in MAJULA_ADDRESS and"
            " MAJULA_TOKEN, or start your own by `majula up`",
            is_running=True,
        )


def why_hidden(paths: Collection[Path], uid: int) -> str:
    """Return the cause and the remedy if a node of this user listens at one of these roots or sockets, and this process cannot
    see it. Otherwise the text is empty."""
    usual_root = files.run_roots(uid)[0]
    if _is_hidden(usual_root, paths):
        return (
            f"a node of this user runs in {usual_root}, but this process cannot see it, as under systemd's PrivateTmp=true;"
            f" add `BindReadOnlyPaths={usual_root}` to the unit, and `d {usual_root} 0700 {uid}` to /etc/tmpfiles.d/majula.conf,"
            " which makes the folder at boot. If the folder was deleted instead, restart the node"
        )
    login_root = login_run_root(uid)
    if _is_hidden(login_root, paths):
        return (
            f"a node of this user runs in {login_root}, but this process cannot see it, as under systemd's ProtectHome=true;"
            " set ProtectHome=read-only. If a logout has deleted the folder instead, restart the node"
        )
    return ""


def _is_hidden(root: Path, paths: Collection[Path]) -> bool:
    """Whether one of the paths lies in the root, and a node listens in a run directory there that this process does not have."""
    if not any(path.is_relative_to(root) for path in paths):
        return False
    return any(run_dir.parent == root and not os.path.exists(run_dir) for run_dir in listening_run_dirs())
