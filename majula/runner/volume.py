"""Take over a data directory on a volume, whose files may have other modes or dates than the node gave them. All functions block.

With `fsGroup`, Kubernetes gives a group of the pod access to every file of a volume, by default at each start of the pod.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from majula.api.local_sockets import LOCK
from majula.config import LoadedConfig
from majula.config.channels import has_links
from majula.config.schema.signaling_server import ServerNode
from majula.config.watched import watched_paths
from majula.datadir import CACHES, COPY, FILES
from majula.inventory import FOLDER as INVENTORY
from majula.runner.exits import BAD_CONFIG, NodeExit
from majula.system import files

_STORED: Final = (*FILES, *CACHES, "https_proxy.json", "acme/*/*")

_OF_DATA_DIR: Final = (
    *(pattern + suffix for pattern in _STORED for suffix in ("", COPY, ".lost")),
    *(LOCK, f"{INVENTORY}/*", "stores/*", "raft/*/*"),
    *("identity", "authority", "auth", "config", "flight", "acme", "acme/*", INVENTORY, "stores", "raft", "raft/*", "transfers"),
)
"""The node's own files and folders; the volume may have others. `transfers` grows with their number, so its mode alone protects
what it has. A change of `authority/stamp-*` would count as a restore."""

_OF_DBPATH: Final = ("raft.sqlite3*",)
_LEVELS: Final = 4  # as in `data_dir/raft/group/file`


def take_over(loaded: LoadedConfig) -> tuple[str, ...]:
    """Make the node's files private again, and repair their dates. Returns a line for the log for each that was necessary.

    Raises:
        NodeExit: the data directory is that of another user (BAD_CONFIG).
    """
    config = loaded.config
    data_dir = Path(config.data_dir)
    _refuse_other_owner(data_dir, has_key=has_links(config) or isinstance(config, ServerNode))
    return (*_repair_dates(loaded), *_repair_modes(loaded))


def _own_paths(loaded: LoadedConfig) -> list[Path]:
    config = loaded.config
    paths = [*_below(Path(config.data_dir), _OF_DATA_DIR), *_below(Path(config.run_dir), (LOCK,))]
    for group in config.raft:
        paths += _below(Path(group.dbpath), _OF_DBPATH)
    return paths


def _repair_dates(loaded: LoadedConfig) -> tuple[str, ...]:
    """Where `time_t` has 32 bits, `stat` fails for a file dated after 2038, as a machine with a wrong clock may have left it."""
    repaired: set[Path] = set()
    for _ in range(_LEVELS):  # such a folder hides its files
        late = [path for path in (loaded.path, *_own_paths(loaded)) if path is not None and _is_too_late(path)]
        if not late:
            break
        for path in late:
            with suppress(OSError):  # whoever needs the file says why it cannot be read
                os.utime(path)
                repaired.add(path)
    if not repaired:
        return ()
    return (f"gave today's date to {len(repaired)} of the node's files, because this system cannot read dates after 2038",)


def _is_too_late(path: Path) -> bool:
    try:
        os.stat(path)
    except OSError as error:
        return error.errno == errno.EOVERFLOW
    return False


def _repair_modes(loaded: LoadedConfig) -> tuple[str, ...]:
    paths = [*map(Path, watched_paths(loaded.config, loaded.secret_files).keys), *_own_paths(loaded)]
    count = _make_private(path for path in paths if not os.path.isdir(path))
    if not count:
        return ()  # then a folder's mode is the operator's choice
    # By the mode of its mount point, `OnRootMismatch` tells that a volume needs no change.
    _make_private(path for path in paths if os.path.isdir(path) and not os.path.ismount(path))
    return (
        f"made {count} of the node's files private again, which a group could read and write; in Kubernetes,"
        " `fsGroupChangePolicy: OnRootMismatch` keeps their modes",
    )


def _below(folder: Path, patterns: Iterable[str]) -> Iterator[Path]:
    """A folder, and what matches in it, unless a symbolic link in it leads there."""
    folder = Path(os.path.realpath(folder))
    yield folder
    for pattern in patterns:
        found: list[Path] = []
        try:
            found += folder.glob(pattern)
        except OSError as error:  # whoever needs the folder says why it cannot be read
            if error.errno == errno.EOVERFLOW:
                found.append(Path(error.filename))
        yield from (path for path in found if Path(os.path.realpath(path)) == path)


def _make_private(paths: Iterable[Path]) -> int:
    count = 0
    for path in paths:
        with suppress(OSError):  # a key that stays open has a finding
            if files.make_private_again(path):
                count += 1
    return count


def _refuse_other_owner(data_dir: Path, *, has_key: bool) -> None:
    """Refuse files of another user that this one cannot read or make private. Else the node would start, and never link."""
    key = data_dir / "identity.key"
    for path in (data_dir, data_dir / LOCK, *([key] if has_key else [])):
        with suppress(OSError):  # it is made later
            owner = files.owner_of(path)
            user = files.user_id()
            if user not in (0, owner) and (not _is_readable(path) or (path == key and files.exposure(key))):
                raise NodeExit(
                    BAD_CONFIG,
                    f"{path} belongs to user {owner}, and the node runs as user {user}: run it as its former user (in Kubernetes,"
                    f" by `runAsUser`), or run `chown -R {user} {files.quoted(data_dir)}` as root",
                )


def _is_readable(path: Path) -> bool:
    return os.access(path, os.R_OK, effective_ids=os.access in os.supports_effective_ids)
