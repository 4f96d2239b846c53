"""Default paths of the run directory and of the native ports' sockets.

Environment, user id and the real path of the data directory are arguments. `majula.actorsystem.rundir` creates the
directory and checks its owner.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping
from pathlib import Path

from majula.system import files
from majula.system.folders import name_problem

MAX_SOCKET_PATH_BYTES = files.MAX_SOCKET_PATH_BYTES

_MAX_NAME_BYTES = 24
"""The longest name of a node's socket (`a1.12.1234`, `x4194304.12`, `native-65535.sock`), so that a run directory that is
accepted at the start does not fail at the thousandth restart."""

MAX_RUN_DIR_BYTES = MAX_SOCKET_PATH_BYTES - 1 - _MAX_NAME_BYTES
"""Every socket in a run directory of this length can be bound."""


def run_root(environment: Mapping[str, str], uid: int) -> str:
    """The directory that holds the run directories of all nodes of this user.

    ``$MAJULA_RUN_ROOT``, else ``$XDG_RUNTIME_DIR/majula``, else the system's usual place. A relative path counts as missing, as
    the XDG specification says.
    """
    root = environment.get("MAJULA_RUN_ROOT", "")
    if os.path.isabs(root):
        return str(Path(root))
    runtime = environment.get("XDG_RUNTIME_DIR", "")
    return str(Path(runtime, "majula") if os.path.isabs(runtime) else files.run_roots(uid)[0])


def default_run_dir(node_id: str, data_dir_real: str, environment: Mapping[str, str], uid: int) -> str:
    """The node's run directory: two nodes of one name with different data directories never meet in it.

    A long name is cut, so that the sockets fit.
    """
    digest = hashlib.sha256(data_dir_real.encode("utf-8", "surrogateescape")).hexdigest()
    root = run_root(environment, uid)
    name_bytes = MAX_RUN_DIR_BYTES - len(f"{root}/-{digest[:8]}".encode("utf-8", "surrogateescape"))
    name = f"{node_id[: max(1, name_bytes)]}-{digest[:8]}"
    return os.path.join(root, name.replace(".", "-") if name_problem(name) else name)  # to Windows, `con.x` is a device


def native_socket(run_dir: str, port: int) -> str:
    """The default path of the native port's Unix socket of the gateway on `port`."""
    return os.path.join(run_dir, f"native-{port}.sock")
