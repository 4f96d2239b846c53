"""Take the directories of a node, before anything runs in them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from majula.actorsystem.rundir import RunDirError, prepare
from majula.api.local_sockets import mark_server
from majula.config import NodeConfig
from majula.config.schema.signaling_server import ServerNode
from majula.datadir import remove_unfinished
from majula.runner.exits import BAD_CONFIG, CANNOT_WRITE, NodeExit
from majula.runner.lock import DirectoryLock
from majula.storage import DISK_FAULTS


@contextmanager
def locked(config: NodeConfig) -> Iterator[list[DirectoryLock]]:
    """Hold the data directory and the run directory of a node.

    Raises:
        NodeExit: another node has one of them, or it cannot be used.
    """
    with ExitStack() as held:
        locks = [DirectoryLock(Path(config.data_dir))]
        held.callback(locks[0].release)
        try:
            # Two configurations with different data directories may have the same run directory.
            locks.append(DirectoryLock(prepare(Path(config.run_dir))))
        except RunDirError as error:
            is_of_disk = isinstance(error.__cause__, OSError) and error.__cause__.errno in DISK_FAULTS
            raise NodeExit(CANNOT_WRITE if is_of_disk else BAD_CONFIG, f"run_dir: {error}") from error
        held.callback(locks[1].release)
        remove_unfinished(Path(config.data_dir))
        mark_server(Path(config.run_dir), is_server=isinstance(config, ServerNode))
        yield locks
