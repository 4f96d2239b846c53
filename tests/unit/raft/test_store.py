"""Log and state of a group on disk: what was committed is there after any crash, and damage is found."""

from __future__ import annotations

import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from majula.errors import ConfigError, DiskFull
from majula.raft.commands import Command, Delete, Put, encode_command
from majula.raft.effects import Stored, Write
from majula.raft.messages import COMMAND, MEMBERS, NOOP, Entry, Members, encode_members
from majula.raft.restore import read_member, restore
from majula.raft.splits import SPLIT, VoterClaim
from majula.raft.state import IDS_KEPT, Outcome, Row, State, Summary, encode_part
from majula.raft.store import FILE, Damaged, Store, read_state
from tests.small_disk import fill, mounted
from tests.unit.raft.states import Member, assert_equal, content, filled, killed, synced_folders

pytestmark = pytest.mark.slow

PEERS = ("n1", "n2", "n3")


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / "raft"


# --- open and write


def test_a_new_file_is_private_and_has_an_id_of_its_own(directory: Path) -> None:
    with closing(Store(directory, group="orders")) as store:
        member = store.file.member
        assert (store.stored, member > 0) == (Stored(), True)
    assert (directory / FILE).stat().st_mode & 0o777 == 0o600
    assert directory.stat().st_mode & 0o777 == 0o700
    with closing(Store(directory, group="orders")) as store:
        assert store.file.member == member
    with closing(Store(directory / "other", group="orders")) as other:
        assert other.file.member != member


def test_what_was_committed_is_there_after_opening(directory: Path) -> None:
    member = Member(directory)
    for number in range(50):
        member.write(Put(f"k{number % 20}", b"%d" % number), Delete(f"k{number % 7}"))
        if number % 10 == 9:
            member.save()
    member.write(Put("last", b""), term=2)
    member.store.close()
    stored, state = content(directory)
    assert (stored.term, stored.vote, stored.applied, len(stored.entries)) == (2, "n1", 50, 51)
    assert_equal(state, member.state)
    assert state.changes(0) == member.state.changes(0)


def test_entries_replace_all_from_the_first_ones_index_on(directory: Path) -> None:
    def entries(*numbers: int, term: int) -> tuple[Entry, ...]:
        return tuple(Entry(number, term, COMMAND, b"") for number in numbers)

    with closing(Store(directory, group="orders")) as store:
        store.commit(Write(1, 1, "", entries(1, 2, 3, 4, term=1)))
        store.commit(Write(2, 2, "n2", entries(3, term=2)))
        store.commit(Write(3, 5, "n3", ()))
    with closing(Store(directory, group="orders")) as store:
        assert store.stored == Stored(5, "n3", entries=entries(1, 2, term=1) + entries(3, term=2))


def test_dropped_entries_leave_the_term_of_the_last_one_and_the_vote(directory: Path) -> None:
    member = Member(directory)
    for number in range(30):
        member.write(Put("a", b""), term=1 + number // 10)
    member.store.commit(Write(1, 9, "n3", ()))
    member.save(drop_before=21)
    member.store.close()
    stored, state = content(directory)
    assert (stored.term, stored.vote, stored.before_index, stored.before_term) == (9, "n3", 20, 2)
    assert [entry.index for entry in stored.entries] == list(range(21, 31))
    assert len(state.changes(20)) == 10
    assert_equal(state, member.state)


def test_file_opens_when_its_oldest_entries_were_replaced_from_an_earlier_index(directory: Path) -> None:
    def entries(first: int, last: int, term: int) -> tuple[Entry, ...]:
        return tuple(Entry(index, term, NOOP, b"") for index in range(first, last + 1))

    member = Member(directory)
    for first, last, term in ((1, 4, 1), (5, 8, 1), (3, 9, 2)):
        member.store.commit(Write(1, term, "", entries(first, last, term)))
    member.apply(*entries(1, 2, 1), *entries(3, 9, 2))
    member.save(drop_before=7)
    member.store.close()
    assert content(directory)[0].entries == entries(4, 9, 2)


def test_commit_that_is_repeated_after_a_failed_checkpoint_is_stored_once(tmp_path: Path) -> None:
    with mounted(tmp_path / "disk", kib=40_000) as disk:
        member = Member(disk / "raft")
        (disk / "filler").write_bytes(bytes(26 << 20))  # the write-ahead log fits, but not its checkpoint
        for number in range(8):
            entry = Entry(number + 1, 1, COMMAND, encode_command(Command(b"%d" % number, (Put("a", bytes(1 << 20)),), 1 << 30)))
            member.apply(entry)
            arguments = Write(1, 1, "", (entry,)), member.state.take_changed()
            try:
                member.store.commit(*arguments)
            except DiskFull:
                (disk / "filler").unlink()
                member.store.commit(*arguments)
        member.store.close()
        assert not (disk / "filler").exists()
        assert_equal(content(disk / "raft")[1], member.state)


def test_what_is_obsolete_does_not_pile_up(directory: Path) -> None:
    member = Member(directory)
    for _ in range(60):
        for number in range(member.state.revision + 1, member.state.revision + 41):
            command = Command(b"%d" % number, (Put(f"k{number * 7 % 300}", bytes(4_000)),), 1 << 30)
            member.apply(Entry(number, 1, COMMAND, encode_command(command)))
        member.save()
    member.store.close()
    with closing(sqlite3.connect(directory / FILE)) as connection:
        size = connection.execute("SELECT sum(length(data)) FROM rows").fetchone()[0]
    assert member.state.size_bytes < size < 3.5 * member.state.size_bytes
    assert_equal(content(directory)[1], member.state)


def test_the_last_ids_are_kept(directory: Path) -> None:
    member = Member(directory)
    for number in range(1, IDS_KEPT + 5_001):
        data = encode_command(Command(b"%d" % number, (Delete("a"),), 1 << 30))
        member.apply(Entry(number, 1, COMMAND, data))
        if number % 10_000 == 0:
            member.save()
    member.save()
    member.store.close()
    with closing(Store(directory)) as store:
        assert store.ids() == [(b"%d" % number, Outcome(number)) for number in range(5_001, IDS_KEPT + 5_001)]


def test_file_that_is_in_use_or_of_another_group_is_refused(directory: Path) -> None:
    with closing(Store(directory, group="orders")), pytest.raises(ConfigError, match="in use by another process"):
        Store(directory, group="orders")
    with pytest.raises(ConfigError, match="belongs to the group 'orders'"):
        Store(directory, group="other")
    Store(directory, group="orders").close()


def test_a_file_of_the_first_format_opens(directory: Path) -> None:
    shutil.copytree(Path(__file__).parents[2] / "stored" / "raft1", directory)
    stored, state = content(directory)
    assert (stored.term, stored.vote, stored.applied, stored.before_index, stored.before_term) == (2, "n1", 4, 2, 1)
    assert (stored.members.group, stored.members.ids["n3"]) == (77, 3)
    assert state.scan() == [Row("a", b"2", 0, 4), Row("last", b"\xff", 0, 5), Row("ä", b"\x81\xa1b\x01", 1, 2)]
    assert [id for id, _ in state.copy().part_at(3).ids] == [b"2", b"3", b"4", b"5"]


def test_a_newer_format_is_refused(directory: Path) -> None:
    Store(directory, group="orders").close()
    with closing(sqlite3.connect(directory / FILE)) as connection:
        connection.execute("PRAGMA user_version=3")
    with pytest.raises(ConfigError, match=r"newer version of Majula .*format 3"):
        Store(directory, group="orders")


def test_on_a_full_disk_nothing_is_written_and_the_same_commit_succeeds_later(tmp_path: Path) -> None:
    with mounted(tmp_path / "disk", kib=2_000) as disk:
        member = Member(disk / "raft")
        member.write(Put("a", b"1"))
        fill(disk / "filler")
        large = Write(2, 3, "n2", (Entry(2, 3, COMMAND, encode_command(Command(b"x", (Put("b", bytes(50_000)),), 1 << 30))),))
        with pytest.raises(DiskFull):
            member.store.commit(large)
        changed = member.state.take_changed()
        with pytest.raises(DiskFull):
            member.store.commit(large, changed)
        (disk / "filler").unlink()
        member.store.commit(large, changed)
        member.store.close()
        stored, state = content(disk / "raft")
        assert (stored.term, stored.vote, stored.applied) == (3, "n2", 1)
        assert [row.key for row in state.scan()] == ["a", "b"]


def test_a_limit_of_the_files_size_is_a_full_disk_too(directory: Path) -> None:
    member = Member(directory)
    import resource  # noqa: PLC0415 - Windows lacks it

    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, hard))
    try:
        with pytest.raises(DiskFull):
            member.write(Put("a", bytes(200_000)))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    member.last = 0
    member.write(Put("a", bytes(200_000)))
    member.store.close()
    assert_equal(content(directory)[1], member.state)


def test_a_member_on_a_full_disk_opens_when_there_is_room(tmp_path: Path) -> None:
    with mounted(tmp_path / "disk", kib=2_000) as disk:
        member = Member(disk / "raft")
        member.write(Put("a", b"1"))
        crashed = killed(disk / "raft", disk / "crashed")
        member.store.close()
        fill(disk / "filler")
        with pytest.raises(DiskFull):
            Member(disk / "new" / "raft")
        restarted = Member(crashed)
        with pytest.raises(DiskFull):
            restarted.save()
        restarted.store.close()
        (disk / "filler").unlink()
        assert_equal(content(crashed)[1], member.state)
        assert content(disk / "new" / "raft")[0] == Stored()


def test_a_directory_that_cannot_be_one_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(ConfigError, match=r"file/raft/raft.sqlite3 cannot be opened: Not a directory"):
        Store(tmp_path / "file" / "raft", group="orders")
    (tmp_path / "raft" / FILE).mkdir(parents=True)
    with pytest.raises(ConfigError, match="cannot be opened: Is a directory"):
        Store(tmp_path / "raft", group="orders")


# --- crashes and damage


def test_after_a_crash_between_any_two_writes_each_finished_commit_is_there(directory: Path, tmp_path: Path) -> None:
    member = Member(directory)
    wal = directory / f"{FILE}-wal"
    ends = [(wal.stat().st_size, member.state.revision)]
    for number in range(12):
        member.write(Put(f"k{number % 5}", bytes(900 * number)))
        ends.append((wal.stat().st_size, member.state.revision))
        if number % 4 == 3:
            member.save(drop_before=number - 2)
            ends.append((wal.stat().st_size, member.state.revision))
    crashed = killed(directory, tmp_path / "crashed")
    member.store.close()
    for cut in range(ends[0][0], ends[-1][0] + 1, 3_001):
        shutil.copy(crashed / FILE, killed(crashed, tmp_path / "cut") / FILE)
        with (tmp_path / "cut" / f"{FILE}-wal").open("r+b") as file:
            file.truncate(cut)
        _, state = content(tmp_path / "cut")
        assert state.revision == max(revision for end, revision in ends if end <= cut)


def flipped(path: Path, at: int) -> None:
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)
        file.seek(at)
        file.write(bytes([byte[0] ^ 0x10]))


def test_a_flipped_bit_is_found_and_the_file_named_or_it_changes_nothing(directory: Path, tmp_path: Path) -> None:
    member = Member(directory)
    for number in range(40):
        member.write(Put(f"k{number}", bytes(number * 20)))
        if number % 10 == 9:
            member.save(drop_before=number - 5)
    member.store.close()
    expected = content(directory)
    found = 0
    size = (directory / FILE).stat().st_size
    for at in [*range(0, 100, 3), *range(100, size, 211)]:
        damaged = killed(directory, tmp_path / "damaged")
        flipped(damaged / FILE, at)
        try:
            stored, state = content(damaged)
        except ConfigError as error:
            assert str(damaged / FILE) in error.message
            found += 1
        else:
            assert stored == expected[0], at
            assert_equal(state, expected[1])
    assert found > 50


def test_lost_commits_in_the_write_ahead_log_are_found_also_at_the_next_start(directory: Path, tmp_path: Path) -> None:
    member = Member(directory)
    for number in range(20):
        member.write(Put(f"k{number}", bytes(500)))
    crashed = killed(directory, tmp_path / "crashed")
    member.store.close()
    assert content(killed(crashed, tmp_path / "copy"))[1].revision == 20
    size = (crashed / f"{FILE}-wal").stat().st_size
    for at in [*range(0, 32, 5), *range(32, size - 6 * 4_120, 1_013)]:
        damaged = killed(crashed, tmp_path / "damaged")
        flipped(damaged / f"{FILE}-wal", at)
        for _ in range(2):
            with pytest.raises(Damaged, match="is damaged"):
                content(damaged)


def test_lost_commits_are_found_if_the_file_is_a_link_to_another_disk(directory: Path, tmp_path: Path) -> None:
    member = Member(directory)
    for number in range(20):
        member.write(Put(f"k{number}", bytes(500)))
    other_disk = killed(directory, tmp_path / "other_disk")
    member.store.close()
    (directory / FILE).unlink()
    (directory / FILE).symlink_to(other_disk / FILE)
    flipped(other_disk / f"{FILE}-wal", 10_000)
    with pytest.raises(Damaged, match="the last writes are lost"):
        content(directory)


def test_a_write_ahead_log_without_its_file_is_not_read(directory: Path, tmp_path: Path) -> None:
    member = Member(directory)
    member.write(Put("a", b""))
    crashed = killed(directory, tmp_path / "crashed")
    member.store.close()
    (crashed / FILE).unlink()
    assert content(crashed)[0] == Stored()


# --- snapshots, backup, restore


def parts(state: State) -> Iterator[tuple[int, bytes]]:
    """All parts of a snapshot, with their positions."""
    snapshot, position = state.copy(), 0
    while True:
        part = snapshot.part_at(position)
        yield position, encode_part(part)
        position = part.end
        if part.is_last:
            return


def large_state() -> State:
    state = State()
    for number in range(6_000):
        changes = (Put(f"k{number * 7 % 5_000}", bytes(300)),)
        state.apply(Entry(number + 1, 4, COMMAND, encode_command(Command(b"%d" % number, changes, 1 << 30))))
    return state


def test_a_snapshot_replaces_log_and_state_and_continues_after_a_cut(directory: Path) -> None:
    state = large_state()
    sent = list(parts(state))
    assert len(sent) > 5
    member = Member(directory)
    member.write(Put("old", b""), term=3)
    for position, data in sent[:3]:
        assert member.store.add_part(data) > position
    assert member.store.add_part(sent[0][1]) == sent[3][0], "it is here already"
    assert member.store.add_part(sent[4][1]) == sent[3][0], "one is missing"
    with pytest.raises(ValueError, match="malformed"):
        member.store.add_part(b"?")
    member.store.close()

    member = Member(directory)
    assert member.state.get("old") is None
    assert [entry.index for entry in member.stored.entries] == [1]
    assert member.store.add_part(sent[0][1]) == sent[3][0]
    for _, data in sent[3:]:
        member.store.add_part(data)
    assert_equal(read_state(member.store), state)
    stored = member.store.stored
    assert (stored.term, stored.vote, stored.applied, stored.before_index, stored.before_term) == (3, "n1", 6_000, 6_000, 4)
    member.store.close()

    member = Member(directory)
    assert_equal(member.state, state)
    member.write(Delete("k1"), Put("new", b""), term=5)
    member.save()
    member.store.close()
    assert_equal(content(directory)[1], member.state)


def test_another_snapshot_begins_anew(directory: Path) -> None:
    state = large_state()
    member = Member(directory)
    sent = list(parts(state))
    member.store.add_part(sent[0][1])
    state.apply(Entry(6_001, 4, COMMAND, encode_command(Command(b"x", (Delete("k0"),), 1 << 30))))
    later = list(parts(state))
    assert member.store.add_part(later[1][1]) == 0
    for _, data in later:
        member.store.add_part(data)
    assert_equal(read_state(member.store), state)
    member.store.close()


def test_the_write_ahead_log_stays_short(directory: Path) -> None:
    state = State()
    for number in range(40):
        state.apply(
            Entry(number + 1, 1, COMMAND, encode_command(Command(b"%d" % number, (Put(f"k{number}", bytes(1 << 20)),), 1 << 30)))
        )
    member = Member(directory)
    for _, data in parts(state):
        member.store.add_part(data)
    member.state = read_state(member.store)
    member.last = 40
    for number in range(40):
        member.write(Put(f"k{number}", bytes(1 << 20)))
        member.save(drop_before=member.last)
    assert (directory / f"{FILE}-wal").stat().st_size < 16 << 20
    member.store.close()


def test_an_empty_state_is_copied(directory: Path) -> None:
    state = State()
    state.apply(Entry(1, 1, MEMBERS, encode_members(Members(7, dict.fromkeys(PEERS, 1)))))
    member = Member(directory)
    assert [member.store.add_part(data) for _, data in parts(state)] == [0]
    assert member.store.summary == state.summary
    member.store.close()


def test_a_stopped_members_file_founds_a_new_group_with_all_that_it_has(directory: Path, tmp_path: Path) -> None:
    member = Member(directory)
    member.write(Put("a", b"1"))
    member.save()
    member.write(Put("b", b"2"))
    member.log(Put("c", b"perhaps acknowledged"), term=7)
    with pytest.raises(ConfigError, match="in use"):
        read_member(directory)
    member.store.close()
    summary = restore(read_member(directory)[1], tmp_path / "new", group="orders 2", wall_clock_s=0, above=99)
    at = 100
    assert (summary.revision, summary.term, summary.members, summary.rows) == (at, 7, Members(), 3)
    with closing(Store(tmp_path / "new", group="orders 2")) as store:
        assert store.stored == Stored(term=7, applied=at, before_index=at, before_term=7)
        assert store.file.member != member.store.file.member
        assert [(row.key, row.revision) for row in read_state(store).scan()] == [("a", 1), ("b", 2), ("c", 3)]
    assert [path.name for path in (tmp_path / "new").iterdir()] == [FILE]
    with pytest.raises(ConfigError, match="exists already"):
        restore(read_member(directory)[1], tmp_path / "new", group="orders 2", wall_clock_s=0, above=99)


def test_a_backup_that_is_damaged_or_not_complete_is_refused_and_leaves_nothing(tmp_path: Path) -> None:
    sent = [data for _, data in parts(large_state())]
    for broken, text in (
        (sent[:-1], "not complete"),
        (sent[:1] + sent[2:], "not complete"),
        ([], "not complete"),
        ([sent[0][:-1]], "damaged"),
    ):
        with pytest.raises(ConfigError, match=text):
            restore(broken, tmp_path / "new", group="g", wall_clock_s=1.8e9)
        assert list((tmp_path / "new").glob("*")) == []
    with pytest.raises(ConfigError, match="there is no "):
        read_member(tmp_path / "new")
    assert restore(sent, tmp_path / "new", group="g", wall_clock_s=1.8e9).rows == 5_000


def test_verdict_of_a_comparison_outlasts_a_restart(tmp_path):
    found = []
    for is_outvoted in (True, False, False):
        store = Store(tmp_path, group="g")
        found.append(store.was_outvoted)
        store.set_outvoted(is_outvoted)
        store.close()
    assert found == [False, True, False]


OPEN_IN_A_NEW_PROCESS = """
import sys
from pathlib import Path
from majula.raft.store import Store, read_state

sys.setprofile(lambda frame, *_: frame.f_code.co_name == "get_class_annotations" and print(frame.f_locals["obj"]))
read_state(Store(Path(sys.argv[1]), group="g"))
"""


def test_no_struct_is_analysed_in_the_thread_that_opens_a_file(tmp_path):
    """See `prepare_for_threads`."""
    ended = subprocess.run([sys.executable, "-c", OPEN_IN_A_NEW_PROCESS, str(tmp_path)], capture_output=True, check=True)
    assert ended.stdout == b""


def test_small_writes_soon_stop_making_the_log_of_sqlite_longer(tmp_path: Path) -> None:
    member = Member(tmp_path)
    with closing(member.store):
        for _ in range(800):
            member.log(Put("k", b"v"))
        assert (tmp_path / f"{FILE}-wal").stat().st_size < 400 * 4_096


def test_new_file_and_its_directory_outlast_a_power_cut(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directory.mkdir(0o700)
    synced = synced_folders(monkeypatch)
    Store(directory, group="orders").close()
    assert FILE in synced[directory] and directory.name in synced[directory.parent]


def test_stop_for_another_group_and_its_end_outlast_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    claim = VoterClaim(own=2, other=1, voters=("a", "b"))
    synced = synced_folders(monkeypatch)
    found = []
    for new in (claim, None, None):
        with closing(Store(tmp_path, group="g")) as store:
            found.append(store.claim)
            store.set_claim(new)
        assert (SPLIT in synced[tmp_path]) == (new is not None)
    assert found == [None, claim, None]


def test_snapshot_keeps_a_vote_of_this_run_and_leaves_no_unfinished_one(directory: Path) -> None:
    state = filled("a")
    with closing(Store(directory, group="orders")) as store:
        store.commit(Write(1, 3, "n2", ()))
        for _, data in parts(state):
            store.add_part(data)
        assert (store.stored.term, store.stored.vote, store.position_in(state.summary)) == (3, "n2", 0)


@pytest.mark.parametrize("is_snapshot", [False, True], ids=["entries", "parts of a snapshot"])
def test_few_large_writes_do_not_make_the_log_of_sqlite_long(tmp_path: Path, is_snapshot: bool) -> None:
    rows = [Row(f"k{number:02}", bytes(1 << 20), 0, 1) for number in range(14)]
    state = State(Summary(revision=1))
    state.load(rows)
    with closing(Store(tmp_path, group="orders")) as store:
        for position, row in enumerate(rows):
            if is_snapshot:
                store.add_part(encode_part(state.copy().part_at(position)))
            else:
                store.commit(Write(1, 1, "", (Entry(position + 1, 1, NOOP, row.value),)))
        assert (tmp_path / f"{FILE}-wal").stat().st_size < 11 << 20
