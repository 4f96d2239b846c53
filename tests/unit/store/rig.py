"""The engine `sqlite` without a node: a database on clocks that the test moves, its backups, crashes and damage."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest

from majula.errors import MajulaError, Unavailable
from majula.store.database import Database
from majula.store.engine import Record
from majula.store.operations import EraseRequest
from majula.store.tables import Tables


class Opened:
    """A database with clocks that the test moves: `now` moves both, `wall_error_s` only the wall clock."""

    def __init__(self, path, settings):
        self.path, self.settings, self.database = path, settings, Database(path, settings)
        self.now, self.wall_error_s, self._booted_at = 1e9, 0.0, 0.0

    @property
    def clocks(self):
        return self.now - self._booted_at, self.now + self.wall_error_s

    def restart(self, down_s=0.0):
        """With its machine, so the steady clock begins anew."""
        self.database.close()
        self.now += down_s
        self.database, self._booted_at = Database(self.path, self.settings), self.now

    def ask(self, request):
        (result,) = self.database.commit([request], *self.clocks)
        if isinstance(result, MajulaError):
            raise result
        return result

    def append(self, *data, id="", delay_s=0):
        return self.ask(lambda tables: tables.append([Record("t", 0, one, None, id, delay_s=delay_s) for one in data]))

    def post(self, *topics, data=b"x", encoding=0, headers=None):
        """Append a message for each topic, a moment after the last ones."""
        self.now += 0.001
        return self.ask(lambda tables: tables.append([Record(topic, encoding, data, headers) for topic in topics]))

    def scan(self, scan, message_bytes=1 << 20):
        return self.ask(lambda tables: tables.scan(scan, message_bytes))

    def contents(self):
        return self.ask(Tables.contents)

    def skip_downtime(self):
        self.ask(lambda tables: tables.consumers.skip_downtime())

    def tidy(self):
        self.database.tidy(self.clocks[0])

    def purge(self):
        while self.ask(lambda tables: tables.purge(tables.totals.last)):
            pass

    def erase(self, sequence=None, **fields):
        """Erase as the engine does, and return the number of messages of each step."""
        request = EraseRequest(self.settings.name, sequence, **fields)
        start = sequence or 1
        last = sequence or self.contents().last_sequence
        counts = []
        while start:
            count, start = self.ask(partial(Tables.erase, request=request, start=start, last=last))
            counts.append(count)
        return counts

    def wipe(self):
        return self.database.wipe(*self.clocks)

    def restore(self, content):
        self.restart()
        self.path.write_bytes(content)

    def fetch(self, limit=256, consumer="c", announces=False):
        return self.ask(lambda tables: tables.consumers.fetch(consumer, limit, 1 << 20, "first", announces))[0]

    def fetch_all(self, consumer="c"):
        """Suspects come one at a time."""
        return [one for found in iter(lambda: self.fetch(consumer=consumer), []) for one in found]

    def settle(self, deliveries, how="done", delay_s=0.0, error="", consumer="c"):
        return self.ask(
            lambda tables: tables.consumers.settle(consumer, [one.receipt for one in deliveries], how, delay_s, error)
        )


def attempts(deliveries):
    return [(one.sequence, one.attempt) for one in deliveries]


def sql_edit(statement):
    def edit(path):
        with closing(sqlite3.connect(path, isolation_level=None)) as file:
            file.execute(statement)

    return edit


DAMAGE = {
    "flipped payload": lambda path: path.write_bytes(path.read_bytes().replace(b"payload 7.", b"payload 8.")),
    "cut off": lambda path: path.write_bytes(path.read_bytes()[:-4_096]),
    "empty": lambda path: path.write_bytes(b""),
    "zeros": lambda path: path.write_bytes(bytes(path.stat().st_size)),
    "missing message": sql_edit("DELETE FROM messages WHERE sequence = 7"),
    "missing consumer": sql_edit("DELETE FROM about WHERE name = 'c'"),
    "changed consumer": sql_edit("UPDATE about SET data = x'920980' WHERE name = 'c'"),
    "missing table": sql_edit("DROP TABLE about"),
}


def rows_of(store, query):
    """The result of a query on the file of a store, which is closed for that."""
    store.database.close()
    with closing(sqlite3.connect(store.path)) as file:
        return file.execute(query).fetchall()


def stored_bytes(path):
    """Return the bytes of a store's file and of its write-ahead log."""
    return b"".join(part.read_bytes() for part in (path, Path(f"{path}-wal")) if part.exists())


def unread(store):
    return store.ask(Tables.contents).unread_deleted


def backup(store, meanwhile=lambda: None):
    answer = store.database.backup(0, 0, *store.clocks)
    content = answer.part
    while len(content) < answer.size:
        meanwhile()
        content += store.database.backup(answer.copy, len(content), *store.clocks).part
    return content


def kill(store):
    """Leave the files as a crash does: the last commits are only in the write-ahead log."""
    files = {path: path.read_bytes() for path in (store.path, Path(f"{store.path}-wal")) if path.exists()}
    store.restart()
    for path, content in files.items():
        path.write_bytes(content)


def drain(store):
    found = []
    while batch := store.fetch():
        store.settle(batch)
        found += [one.record.data for one in batch]
    return found


def damaged(store, damage):
    store.database.close()
    damage(store.path)
    with pytest.raises(Unavailable, match="`majula store accept-loss jobs`"):
        store.fetch()
    return store.path.read_bytes()


def fail_next_write(monkeypatch, error):
    save = Tables.save

    def failing(_):
        monkeypatch.setattr(Tables, "save", save)
        raise error

    monkeypatch.setattr(Tables, "save", failing)


def at(text):
    return int(datetime.fromisoformat(text).timestamp())
