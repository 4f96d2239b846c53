"""Start one node of an example mesh in a clone's `cluster_configs/`, whose secrets are not in the repository.

The nodes of an example share a working directory in the clone, so they find one secret wherever they are started. It is the one
that `majula cluster up` uses at the root of the clone. All other files mean what they say: their missing secret is an error.
"""

from __future__ import annotations

import os
import secrets
from pathlib import Path
from typing import Any

from majula.config.files import has_certificate
from majula.config.load import read_file
from majula.config.plain import given_values
from majula.runner.exits import BAD_CONFIG, NodeExit, unusable
from majula.storage import make_file
from majula.system.terminal import command_line

CLUSTERS = Path("majula-clusters")
"""The folder with the data directory of each layout. Git ignores it."""

_SECRET_FILE = "mesh.token"  # noqa: S105 - the name of a file
_WITH_SECRET = ("line", "pair", "pair-kcp", "raft", "signaling", "star", "triangle", "two-sites")
_WITH_KEYS = ("authority", "pinned-keys")


def prepare_example(file: Path) -> Path | None:
    """The working directory for the node of an example. The shared secret is created there if it is missing.

    Returns:
        None if the file is no example, or if the present working directory has its secret or keys.
    Raises:
        NodeExit: the example needs `majula cluster up` first, or the secret cannot be written.
        ConfigError: the file cannot be read.
    """
    folder = Path(os.path.realpath(file)).parent
    clone = folder.parent.parent
    is_example = folder.parent.name == "cluster_configs" and folder.name in (*_WITH_SECRET, *_WITH_KEYS)
    if not (is_example and os.path.exists(clone / "run_node.py")):
        return None
    document = given_values(read_file(file))
    directory = clone / CLUSTERS / folder.name
    if folder.name in _WITH_SECRET:
        if document.get("token") != f"file:{_SECRET_FILE}" or os.path.lexists(_SECRET_FILE):
            return None
        try:
            make_secret(directory / _SECRET_FILE)
        except NodeExit as error:
            advice = f"start all nodes in a directory of yours, with 32 random letters in its file {_SECRET_FILE}"
            raise NodeExit(error.code, f"{error.reason}; {advice}") from error
    elif _has_keys(document, Path.cwd()):
        return None
    elif not _has_keys(document, directory):
        command = command_line(("majula", "cluster", "up", str(folder), "--data", str(directory)))
        raise NodeExit(BAD_CONFIG, f"this example needs keys for all its nodes. Run this once, and stop it by Ctrl-C: {command}")
    return directory


def make_secret(path: Path) -> None:
    """Create a random secret of a mesh, unless the file exists. Processes that do so at the same moment get the same one.

    Raises:
        NodeExit: it cannot be written.
    """
    try:
        if not path.exists():
            make_file(path, secrets.token_hex(32).encode() + b"\n")
    except OSError as error:
        raise unusable(path, error) from error


def _has_keys(document: dict[str, Any], directory: Path) -> bool:
    """Whether a node that runs in this directory finds its certificate, or the files with the keys of its peers."""
    match document.get("mesh"):
        case {"auth": "authority"} if "data_dir" not in document:
            return has_certificate(str(directory / f"majula-data/{document.get('node_id')}"))
        case {"peers": [{"id": peer, "key": key}, *_]} if key == f"file:{peer}.pub":
            return os.path.exists(directory / f"{peer}.pub")
    return True  # the user has changed the file to other keys
