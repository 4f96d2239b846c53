"""The SQLite file of Raft members and stores."""

import shutil
from contextlib import closing, nullcontext

import pytest

from majula.sqlite_file import SqliteFile, log_of


def test_each_commit_is_synced(tmp_path):
    (path := tmp_path / "file").touch()
    with closing(SqliteFile(path)) as file:
        file.use_log(limit_bytes=1 << 20)
        assert file.connection.execute("PRAGMA synchronous").fetchone() == (2,)  # FULL


@pytest.mark.parametrize(("commits", "is_damaged"), [(1, False), (2, True)])
def test_only_the_last_commit_of_a_log_may_be_invalid(tmp_path, commits, is_damaged):
    (path := tmp_path / "file").touch()
    with closing(SqliteFile(path)) as file:
        file.use_log(limit_bytes=1 << 20)
        file.connection.executescript("PRAGMA user_version=1; CREATE TABLE t (x); INSERT INTO t VALUES ('first')")
        file.connection.executescript("INSERT INTO t VALUES ('second');" * (commits - 1))
        copy = shutil.copy(path, tmp_path / "copy")
        log_of(copy).write_bytes(log_of(path).read_bytes().replace(b"first", b"wrong", 1))
    with closing(SqliteFile(copy)) as file:
        file.use_log(limit_bytes=1 << 20)
        with pytest.raises(ValueError, match="lost") if is_damaged else nullcontext():
            file.check(1)
