"""Where `majula up` and `majula join` keep a user's node: in the system's usual folders, unless XDG's variables name others."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Literal

from majula.system.files import usual_folder

FILE_NAME = "majula.yaml"


def config_home() -> Path:
    """The folder for the configurations of all programs of this user."""
    return node_file().parents[1]


def service_marker(file: Path) -> Path:
    """An empty file that marks a node's file as that of `majula up --service`."""
    return file.with_name(f"{file.name}.up")


def node_file() -> Path:
    """The node's configuration."""
    return _folder("XDG_CONFIG_HOME", "config") / FILE_NAME


def data_dir() -> Path:
    """The data directory that a new configuration names."""
    return _folder("XDG_DATA_HOME", "data")


def log_file() -> Path:
    """The log of the node while it runs in the background."""
    return _folder("XDG_STATE_HOME", "log") / "node.log"


def find_file() -> Path | None:
    """The file of a command that is given none: that of `majula init` in this folder, else that of `majula up`."""
    return next((path for path in (Path(FILE_NAME), node_file()) if os.path.isfile(path)), None)


def _folder(variable: str, kind: Literal["config", "data", "log"]) -> Path:
    given = os.environ.get(variable, "")
    return Path(given, "majula") if os.path.isabs(given) else usual_folder(kind)
