"""The fixtures of this folder: `open_store` and `disk`."""

from __future__ import annotations

from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from majula.store.settings import StoreSettings
from majula.system import files
from tests.unit.store.rig import Opened


@pytest.fixture
def open_store(tmp_path):
    with ExitStack() as stack:

        def opened(folder=tmp_path, name="jobs", **settings):
            store = Opened(folder / f"{name}.sqlite3", StoreSettings(name=name, **settings))
            stack.callback(lambda: store.database.close())
            return store

        yield opened


@pytest.fixture
def disk(monkeypatch):
    """The figures that the system reports for every disk. Writes do not change them, and never fail."""
    figures = SimpleNamespace(size_bytes=1 << 30, free_bytes=1 << 30)
    monkeypatch.setattr(files, "disk_of", lambda _: figures)
    return figures
