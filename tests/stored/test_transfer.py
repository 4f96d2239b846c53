"""What an earlier commit has stored of a transfer is still understood."""

import os
import shutil
from pathlib import Path

import msgspec
import pytest

from majula.datadir import decode_stored, load_file
from majula.transfer.folders import closing
from majula.transfer.job import Job
from majula.transfer.operations import TransferStartRequest
from majula.transfer.partial import recover
from majula.transfer.protocol import Entry
from majula.transfer.targets import Target

MIB = 1 << 20


@pytest.fixture
def stored(tmp_path):
    return shutil.copytree(Path(__file__).parent / "transfer1", tmp_path / "copy")


def test_stored_job_has_its_request_and_progress(stored):
    job = load_file(stored / "0123456789abcdef.json", lambda content: decode_stored(content, kind=Job))
    assert job.request == TransferStartRequest("upload", "garage", "film", "films/")
    assert (job.who, job.state, job.progress.bytes, job.progress.is_agreed) == ("uid:1000", "running", 2 * MIB, True)


@pytest.mark.parametrize(("second", "blocks"), [(b"b", 2), (b"x", 1)])
def test_stored_journal_has_one_synced_block_and_one_to_verify(stored, second, blocks):
    (journal,) = stored.glob(".*.majula-journal")
    journal.with_suffix(".majula-part").write_bytes(b"a" * MIB + second * MIB)
    with closing(os.open(stored, os.O_DIRECTORY)) as folder:
        assert recover(folder, b"film", b"origin", Entry(b"", 3 * MIB, 1_000, False)) == blocks * MIB


def test_stored_note_names_its_target(stored):
    assert msgspec.msgpack.decode((stored / "note").read_bytes(), type=Target) == Target("/srv/files", (b"films", b"film"), False)
