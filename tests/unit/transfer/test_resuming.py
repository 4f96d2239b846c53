"""Partial files and their journals, after a break or a power cut."""

import os
import threading

import msgpack
import pytest

from majula.transfer.partial import hidden_names
from majula.transfer.protocol import BLOCK_BYTES, PIECE_BYTES, WrongDigest
from majula.transfer.targets import Targets
from tests.unit.transfer.ends import FILM, at_block, files_in


def broken_off(ends, *, synced):
    """The partial file with two blocks, and its journal."""
    ends.break_off()
    part, journal = (ends.target / name.decode() for name in hidden_names(b"film"))
    with journal.open("rb") as file:
        records = [record for record in msgpack.Unpacker(file) if record is not True]
    records.insert(1 + synced, True)
    journal.write_bytes(b"".join(map(msgpack.packb, records)))
    return part, journal


def blocks_kept(ends):
    moved = ends.copy(is_resumed=True).moved_bytes
    assert files_in(ends.target) == {"film": FILM}
    return (len(FILM) - moved) / BLOCK_BYTES


def test_each_attempt_goes_on_behind_the_last_verified_block(ends):
    for _ in range(2):
        ends.break_off(after_blocks=1)
    assert blocks_kept(ends) == 2


@pytest.mark.parametrize(("good", "zeros", "kept"), [(1, 1, 1), (1.5, 0, 1), (2, 0.5, 2), (0.5, 0, 0)])
def test_blocks_that_did_not_reach_the_disk_are_sent_again(ends, good, zeros, kept):
    part, _ = broken_off(ends, synced=1)
    part.write_bytes(FILM[: int(good * BLOCK_BYTES)] + bytes(int(zeros * BLOCK_BYTES)))
    assert blocks_kept(ends) == kept


@pytest.mark.parametrize(
    ("end", "tail", "kept"),
    [(-1, b"", 1), (-9, bytes(99), 1), (None, b"\xc1", 2), (None, b"\xdd\xff\xff\xff\xff", 2), (5, b"", 0), (0, b"", 0)],
)
def test_torn_journal_counts_up_to_its_last_whole_record(ends, end, tail, kept):
    _, journal = broken_off(ends, synced=1)
    journal.write_bytes(journal.read_bytes()[:end] + tail)
    assert blocks_kept(ends) == kept


@pytest.mark.parametrize("lost", [0, 1])
def test_copy_begins_anew_without_its_partial_file_or_journal(ends, lost):
    broken_off(ends, synced=2)[lost].unlink()
    assert blocks_kept(ends) == 0


def test_block_with_a_wrong_digest_is_cut_off(ends):
    with pytest.raises(WrongDigest):
        ends.copy(on_sent=at_block(1, lambda: bytes(PIECE_BYTES)))
    assert blocks_kept(ends) == 1


@pytest.mark.parametrize("block", [0, 1])
def test_synced_block_that_was_damaged_meanwhile_is_sent_again(ends, block):
    part, _ = broken_off(ends, synced=2)
    with part.open("r+b") as file:
        file.seek(block * BLOCK_BYTES + 5_000)
        file.write(b"damage")
    with pytest.raises(WrongDigest, match=f"block {block} of the partial file was damaged"):
        ends.copy()
    assert not (ends.target / "film").exists()
    assert blocks_kept(ends) == block


def test_blocks_arrive_while_the_resumed_ones_are_checked(ends, monkeypatch):
    broken_off(ends, synced=2)
    has_arrived, read = threading.Event(), os.pread

    def slow_read(*args):
        assert threading.current_thread().name != "transfer.check" or has_arrived.wait(30)
        return read(*args)

    monkeypatch.setattr(os, "pread", slow_read)
    assert ends.copy(on_received=at_block(0, has_arrived.set)).moved_bytes == len(FILM) - 2 * BLOCK_BYTES


def test_break_after_the_rename_is_no_conflict(ends):
    ends.copy()
    assert ends.copy(is_resumed=True).skipped == 1


def test_a46_other_file_of_equal_size_and_time_does_not_resume(ends):
    ends.break_off()
    (ends.source / "other").write_bytes(FILM[::-1])
    os.utime(ends.source / "other", ns=(0, (ends.source / "film").stat().st_mtime_ns))
    ends.copy("other", "film")
    assert files_in(ends.target) == {"film": FILM[::-1]}


def test_partial_file_is_removed_when_its_source_has_left_the_folder(ends):
    ends.break_off("", "all")
    (ends.source / "film").unlink()
    ends.copy("", "all", is_resumed=True)
    assert files_in(ends.target) == {}


def test_partial_file_is_removed_when_the_path_leads_to_another_share(ends):
    ends.break_off()
    former, ends.target = ends.target, ends.outside
    ends.copy(is_resumed=True)
    assert files_in(former) == {}


@pytest.mark.parametrize("source", ["film", ""])
def test_partial_files_are_removed_when_nobody_has_resumed_for_long(ends, source):
    ends.break_off(source, "copy")
    for _ in range(2):
        ends.targets.discard_abandoned(3_600, passed_s=1_800)
    assert len(files_in(ends.target)) == 2
    Targets(ends.notes).discard_abandoned(3_600, passed_s=1_800)  # a restart keeps the count
    assert files_in(ends.target) == {}
    assert list(ends.notes.parent.glob("notes.*")) == []


@pytest.mark.parametrize(("stamp_s", "restarts"), [(0, False), (0, True), (2**32, False)])
def test_partial_files_are_as_old_as_the_node_has_run_whatever_the_wall_clock_was(ends, stamp_s, restarts):
    ends.break_off()
    os.utime(next(ends.notes.iterdir()), (stamp_s, stamp_s))
    for files in (2, 2, 0):
        (Targets(ends.notes) if restarts else ends.targets).discard_abandoned(3_600, passed_s=1_800)
        assert len(files_in(ends.target)) == files


def test_new_attempt_gives_partial_files_their_whole_time_again(ends):
    ends.break_off()
    for _ in range(2):
        ends.targets.discard_abandoned(3_600, passed_s=3_000)
    note = next(ends.notes.iterdir())
    os.utime(note, ns=(0, note.stat().st_mtime_ns - 10**9))  # as its end does, under a clock that was set back
    for _ in range(2):
        ends.targets.discard_abandoned(3_600, passed_s=3_000)
    assert len(files_in(ends.target)) == 2
