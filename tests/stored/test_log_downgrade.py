"""Version 0.5.0 uses a log that has erased messages and an index of prefixes, and today's version then opens it again."""

import json
import subprocess
import sys

from majula.store.backup import verify_store
from majula.store.operations import Scan
from majula.store.tables import Tables
from tests.releases import release_tree
from tests.unit.store.conftest import open_store

__all__ = ["open_store"]  # a fixture

OLD_PROGRAM = """
import json, sys
from pathlib import Path
from majula.store.database import Database
from majula.store.engine import Record
from majula.store.operations import Scan
from majula.store.records import as_seen_by
from majula.store.settings import StoreSettings

path, cursor, now = sys.argv[1:]
database = Database(Path(path), StoreSettings(name="chat", kind="log"))
page, fetched, *_ = database.commit(
    [
        lambda tables: tables.scan(Scan("forward", "user.ann.a", cursor), 1 << 20),
        lambda tables: tables.fetch("old", 4, 1 << 20, "first")[0],
        lambda tables: tables.append([Record("user.ann.a", 0, b"")] + [Record("other", 0, b"")] * 299),
        lambda tables: tables.index_topics(),
        lambda tables: tables.purge(1),
    ],
    0.0,
    float(now),
)
database.close()
consumed = [delivery.sequence for delivery in fetched if as_seen_by("old", delivery.record)]
print(json.dumps([[entry.sequence for entry in page.messages], page.gap, consumed]))
"""


def test_a_log_stays_right_through_a_downgrade_and_an_upgrade(open_store, tmp_path):
    log = open_store(name="chat", kind="log")
    log.post(*["user.ann.a"] * 4, *["other"] * 296)
    log.ask(Tables.index_topics)
    cursor = log.scan(Scan("backward", "user.ann.>")).messages[0].cursor
    log.erase(1)
    log.erase(3)
    log.restart()

    arguments = [sys.executable, "-c", OLD_PROGRAM, log.path, cursor, str(log.now)]
    printed = subprocess.check_output(arguments, cwd=tmp_path, env={"PYTHONPATH": str(release_tree("0.5.0"))})
    assert json.loads(printed) == [[2, 4], False, [2, 4]]

    assert verify_store(log.path) == 599
    assert log.contents().messages == 598
    assert log.ask(lambda tables: (tables.totals.indexed, tables.totals.prefixes_indexed)) == (600, 0)
    for _ in range(2):
        page = log.scan(Scan("forward", "user.ann.>", cursor))
        assert ([entry.sequence for entry in page.messages], page.gap) == ([2, 4, 301], False)
        log.ask(Tables.index_topics)
