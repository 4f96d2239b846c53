"""`stores.remove` with `delete`, for files whose store is not in the configuration."""

from __future__ import annotations

import asyncio
import os
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from majula.actors.config.store_removal import StoreRemoval
from majula.config.schema.stores import Store
from majula.errors import Conflict, Unavailable
from majula.store.database import Database
from majula.store.operations import RemoveRequest
from majula.store.settings import StoreSettings
from majula.system import files


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "stores" / "Jobs.sqlite3"
    with closing(Database(path, StoreSettings(name="Jobs"))) as database:
        database.commit([], 0.0, 0.0)
    return path


async def delete(file, *, force=True, stores=(), roles=()):
    transactions = SimpleNamespace(
        live=SimpleNamespace(config=SimpleNamespace(data_dir=file.parent.parent, stores=stores)),
        actor=SimpleNamespace(roles=lambda: roles),
        changing=asyncio.Lock(),
        tokens=AsyncMock(),
    )
    return await StoreRemoval(transactions, RemoveRequest("Jobs", delete=True, force=force), "owner").run()


async def test_name_in_another_case_deletes_no_file_on_a_disk_that_ignores_case(file, monkeypatch):
    monkeypatch.setattr(os, "listdir", lambda _: ["jobs.sqlite3"])
    monkeypatch.setattr(files, "comparable", str.casefold)
    with pytest.raises(Unavailable, match="ignores case"):
        await delete(file)
    assert file.exists()


async def test_file_that_cannot_be_counted_is_deleted_only_by_force(file):
    file.write_bytes(b"damaged" * 1_000)
    with pytest.raises(Conflict, match="an unknown number of waiting messages"):
        await delete(file, force=False)
    assert file.exists()
    await delete(file)
    assert not file.exists()


async def test_file_of_a_store_that_has_not_stopped_yet_stays(file):
    with pytest.raises(Unavailable, match="has not stopped yet"):
        await delete(file, roles=["store:Jobs-dead"])
    assert file.exists()


async def test_files_stay_while_the_dead_letters_are_configured(file):
    with pytest.raises(Conflict, match="is configured"):
        await delete(file, stores=(Store(name="Jobs-dead"),))
    assert file.exists()
