"""A backup of a store that ends after its first part."""

import asyncio

import pytest

from majula.api.sdk.store_operations import backup
from majula.errors import NotFound
from majula.store.operations import BackupAnswer


@pytest.fixture
def file(tmp_path):
    (tmp_path / "copy").write_text("older")
    yield str(tmp_path / "copy")
    assert [(one.name, one.read_text()) for one in tmp_path.iterdir()] == [("copy", "older")]


@pytest.mark.parametrize("end", [NotFound, asyncio.CancelledError])
async def test_backup_that_is_cut_off_leaves_the_former_file_and_no_other(file, end):
    async def ask(operation, request):
        if not request.copy:
            return BackupAnswer(7, b"first", 10, 1)
        if end is NotFound:
            raise NotFound
        running.cancel()
        return await asyncio.Future()

    running = asyncio.create_task(backup(ask, "jobs", file))
    with pytest.raises(end):
        await running
