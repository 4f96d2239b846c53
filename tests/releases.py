"""The trees of released commits. All workers of a run share them, so that each is unpacked and compiled once."""

import fcntl
import os
from pathlib import Path

from benchmarks.before import unpack


def release_tree(commit: str) -> Path:
    """The files of a commit, for PYTHONPATH. A test must not change them."""
    tree = Path(os.environ["TESTS_SHARED_FOLDER"], commit)
    with tree.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not tree.exists():
            unpack(commit, tree)
    return tree
