"""`majula restore --check` as a command, and the repair that a restore names for a damaged store."""

from __future__ import annotations

import gzip
import signal
import time
from collections.abc import Iterator
from contextlib import closing

import pytest

from majula.runner.exits import INCOMPLETE
from tests.cluster.rigs.homes import Home
from tests.unit.admin.backup.archives import ENTRIES, STORED, WRONG_ROW, repacked
from tests.waiting import POLL_S, TIMEOUT_S


@pytest.fixture
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Home]:
    with closing(Home(tmp_path_factory.mktemp("h"))) as home:
        (home.folder / "tmp").mkdir()
        home.variables["TMPDIR"] = str(home.folder / "tmp")
        yield home


def test_check_leaves_a_running_node_alone(home: Home) -> None:
    home.run("majula up --name laptop --single --port $PORT")
    before = home.pid, home.file.read_bytes()
    assert home.run(f"cat {STORED} | majula restore --check -").endswith("the archive in standard input is whole\n")
    assert (home.pid, home.file.read_bytes()) == before
    assert [*home.folder.rglob("mesh.token"), *home.folder.rglob("jobs.sqlite3")] == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_keys_are_private_while_they_are_checked_and_gone_after_a_signal(home: Home, number: int) -> None:
    with home.start("exec majula restore --check -") as checking:
        checking.stdin.buffer.write(gzip.decompress(STORED.read_bytes())[:60_000])
        checking.stdin.flush()
        deadline = time.monotonic() + TIMEOUT_S
        while not list(home.folder.glob("tmp/*/data/identity.key")):
            assert time.monotonic() < deadline
            time.sleep(POLL_S)
        assert [path for path in home.folder.glob("tmp/**/*") if path.stat().st_mode & 0o077] == []
        checking.send_signal(number)
        assert (checking.wait(TIMEOUT_S), checking.stdout.read()) == (130, "")
    assert [path.name for path in home.folder.rglob("*")] == ["tmp"]


@pytest.mark.parametrize("option", ["--port 7000", "--service", "--above 0"])
def test_options_of_a_start_are_refused(home: Home, option: str) -> None:
    assert "--check starts no node" in home.run(f"majula restore --check {STORED} {option}", code=2)


def test_node_with_a_damaged_store_runs_and_the_named_repair_keeps_the_other_messages(home: Home) -> None:
    (home.folder / "a.tar").write_bytes(repacked(ENTRIES | WRONG_ROW))
    repair = home.run("majula restore a.tar --port $PORT", code=INCOMPLETE).split("`")[-2]
    assert "messages kept: 3; lost: 1" in home.run(repair)
    assert "is whole" in home.run("majula backup b.tar --without orders && majula restore --check b.tar")
