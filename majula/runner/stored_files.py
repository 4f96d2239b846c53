"""Check the data directory before the roles use it: a role that cannot use a file would fail again and again."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial
from pathlib import Path

from majula.auth.registry import decode_registry
from majula.config.changes.revisions import decode_revision
from majula.datadir import Edited, copy_of, effect_of_loss, find_damage
from majula.identity.settings import NODE_CERTIFICATE
from majula.inventory import FileEntry, Loss, find_losses
from majula.proxy.entries import decode_entries
from majula.runner.exits import BAD_CONFIG, NodeExit, unusable
from majula.storage import DISK_FAULTS, write_beside
from majula.system import files


def damaged_files(data_dir: Path, node_id: str, *, only_fatal: bool = False) -> tuple[str, ...]:
    """What `find_damage` finds, and also the files whose content their role would refuse."""
    return find_damage(data_dir, partial(_check, node_id), only_fatal=only_fatal)


def _check(node_id: str, path: Path, content: bytes) -> None:
    if path.name == "proxies.json":  # always: earlier versions gave a checksum to invalid entries
        decode_entries(content, node_id)
    elif not isinstance(content, Edited):
        return
    elif path.name == "tokens.json":
        decode_registry(content)
    elif path.suffix == ".revision":
        decode_revision(content)
    elif path.suffix == ".key" or path.parent.name in ("identity", "authority"):
        from majula.identity.files import check_identity_file  # noqa: PLC0415 - else this process needs no cryptography

        check_identity_file(path, content)


def missing_files(data_dir: Path) -> tuple[str, ...]:
    """A sentence for each file that a copy of the directory would lack, because it has vanished."""
    return tuple(describe_lost_file(data_dir, loss) for loss in find_losses(data_dir) if not loss.is_back)


def describe_lost_file(data_dir: Path, loss: Loss) -> str:
    """The file, what follows without it, and what to do."""
    path = data_dir / loss.name
    if loss.is_back:
        return f"{path} is back, but the node runs without it and may overwrite it: restart the node"
    return (
        f"{path} has vanished; without it, {effect_of_loss(path)}. Stop the node and {_repair_of(data_dir, loss.name)}, or accept"
        f" the loss by `majula node accept-loss {loss.name}`"
    )


def refuse_vanished_certificate(data_dir: Path) -> None:
    """Raise NodeExit with the repair if the node has had a certificate, and it is gone."""
    if FileEntry(data_dir, NODE_CERTIFICATE).loss():
        repair = _repair_of(data_dir, NODE_CERTIFICATE)
        raise NodeExit(BAD_CONFIG, f"{data_dir / NODE_CERTIFICATE} has vanished: {repair}; a member can also join again")


def _repair_of(data_dir: Path, name: str) -> str:
    """How a file that has vanished is put back, as the end of a sentence."""
    path = data_dir / name
    copy = FileEntry(data_dir, name).rescued
    if not os.path.exists(copy) and not os.path.exists(path):
        copy = copy_of(path)
    if os.path.exists(copy):
        return f"put its last copy back by `{files.command_for('copy', copy, path)}`"
    return "put it back from a backup"


def open_to_others(data_dir: Path) -> str:
    """Why other users could add tokens of their own to the directory, or read new files in it; empty: they cannot."""
    with suppress(OSError):  # it is made later, or its lock says why it cannot be used
        if exposure := files.exposure_by_folder(data_dir, allows_reading=True):
            return f"other users have access to the data directory {data_dir} {exposure}, or change data_dir"
    return ""


def unfit_for_keys(data_dir: Path) -> str:
    """Why the directory cannot hold a private key; empty: it can. On FAT and exFAT the mount decides the mode of all files.

    Raises:
        NodeExit: the node has no key yet, and the disk takes none (CANNOT_WRITE).
    """
    key = data_dir / "identity.key"
    try:
        probe = write_beside(key, b"\n")
        exposure = files.exposure(probe)
        files.remove(probe)
    except OSError as error:
        if error.errno in DISK_FAULTS and not os.path.exists(key):
            raise unusable(key, error) from error
        return ""  # whoever needs to write says why it cannot
    if exposure:
        return f"the disk of {data_dir} lets other users read the node's key: {files.PRIVATE_DISK_ADVICE}, or change data_dir"
    return ""
