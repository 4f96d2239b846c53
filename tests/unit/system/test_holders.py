"""The holder of a directory is found, and no other process is taken for it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from majula.api.local_sockets import LOCK, holder_of, lock_holders, locks_of
from majula.runner.exits import ALREADY_RUNNING, NodeExit
from majula.runner.lock import DirectoryLock

HOLDER = """
import os, pathlib, sys
from majula.runner.lock import DirectoryLock
locks = [DirectoryLock(pathlib.Path(name)) for name in sys.argv[1:]]
print(os.getpid(), flush=True)
input()
os._exit(1)
"""


def test_holder_is_found_with_its_other_directory_until_it_dies(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MAJULA_RUN_ROOT", str(tmp_path / "root"))
    data, run = tmp_path / "däta", tmp_path / "root" / "run"
    with subprocess.Popen([sys.executable, "-c", HOLDER, data, run], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        pid = int(process.stdout.readline())
        assert holder_of(data) == holder_of(run) == pid
        assert sorted(locks_of(pid, data)) == [data / LOCK, run / LOCK]
        assert sorted(dict(lock_holders())[pid]) == [data / LOCK, run / LOCK]
        with pytest.raises(NodeExit, match=f"pid {pid}") as refused:
            DirectoryLock(data)
        assert refused.value.code == ALREADY_RUNNING
        process.communicate(b"\n")
    assert holder_of(data) is None
    DirectoryLock(data).release()


@pytest.mark.parametrize("text", [f"{os.getpid()}\n", "0\n", "-1\n", "", "\0\0\0", "9" * 30], ids=range(6))
def test_what_a_crash_has_left_names_no_holder_and_refuses_none(tmp_path: Path, text: str) -> None:
    (tmp_path / LOCK).write_text(text)
    assert holder_of(tmp_path) is None
    lock = DirectoryLock(tmp_path)
    assert (holder_of(tmp_path), locks_of(os.getpid(), tmp_path)) == (os.getpid(), [lock.path])
    lock.release()
    assert holder_of(tmp_path) is None
