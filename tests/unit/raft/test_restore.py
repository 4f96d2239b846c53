"""The first revision, the predecessors and the duties of a restored group."""

from contextlib import closing, nullcontext
from types import SimpleNamespace

import msgspec
import pytest
from click.testing import CliRunner

import majula
from majula.api.cli.main import main
from majula.errors import ConfigError
from majula.raft.commands import Check, Command, Put, encode_command
from majula.raft.messages import COMMAND, MAX_PREDECESSORS, Entry, Members
from majula.raft.operations import BackupAnswer
from majula.raft.restore import first_revision, lineage, read_member, restore, verify_parts
from majula.raft.state import APPLIED, CONFLICT, OFF_DUTY, PART_BYTES, State, Summary, encode_part
from majula.raft.store import FILE, Store, read_state
from majula.wire.headers import MSGPACK
from tests.unit.raft.states import synced_folders

NOW = 1.8e9


def test_second_restore_begins_above_all_writes_of_the_first_also_if_the_backup_is_of_a_restored_group():
    backup = first_revision(7, wall_clock_s=NOW, above=None) + 5
    first, second = (first_revision(backup, wall_clock_s=NOW + later_s, above=None) for later_s in (1, 2))
    assert backup < first < first + 900_000 < second < 2**53


@pytest.mark.parametrize(("last", "clock"), [(7, 0), (7, 1e11), (10**15, NOW)])
def test_wrong_clock_needs_above(last, clock):
    for above in (None, last - 1, 2**53):
        with pytest.raises(ConfigError, match="--above"):
            first_revision(last, wall_clock_s=clock, above=above)
    assert first_revision(last, wall_clock_s=clock, above=2 * 10**15) == 2 * 10**15 + 1


def test_above_never_lowers_the_revision():
    assert first_revision(7, wall_clock_s=NOW, above=8) == first_revision(7, wall_clock_s=NOW, above=None)


def test_lineage_keeps_the_latest_and_the_oldest_predecessor():
    found = ()
    for group in range(1, 41):
        found = lineage(Members(group, predecessors=found))
    assert (found[0], found[-1], len(found)) == (40, 1, MAX_PREDECESSORS)
    assert lineage(Members(predecessors=found)) == found  # restored, and never started


def apply(state, *changes):
    index = state.revision + 1
    return state.apply(Entry(index, 1, COMMAND, encode_command(Command(b"%d" % index, changes, 1 << 30))))


@pytest.mark.parametrize("counter", [0, 1], ids=["just taken", "renewed"])
def test_restore_ends_each_duty_and_keeps_its_timeout(tmp_path, counter):
    old, duty = State(), msgspec.msgpack.encode({"holder": "a/job", "counter": counter, "overtime_ms": 9_000})
    apply(old, Put("elect/job", duty, MSGPACK), Put("job", duty, MSGPACK), Put("elect/notes", b"text"))
    apply(old, Put("big", bytes(PART_BYTES)))  # the duty is not in the first part
    assert apply(old, Check("elect/job", counter=1)).result == APPLIED
    copy = old.copy()
    parts = [copy.part_at(0)]
    while not parts[-1].is_last:
        parts.append(copy.part_at(parts[-1].end))

    restore(map(encode_part, parts), tmp_path, group="g", wall_clock_s=NOW)
    with closing(Store(tmp_path)) as store:
        state = read_state(store)
    assert apply(state, Check("elect/job", counter=1)).result == OFF_DUTY
    assert apply(state, Put("elect/job", duty, MSGPACK, expected=1)).result == CONFLICT
    assert [state.get(key) for key in ("job", "elect/notes")] == [old.get(key) for key in ("job", "elect/notes")]
    assert msgspec.msgpack.decode(state.get("elect/job").value) == {"holder": "", "counter": -1, "overtime_ms": 9_000}


@pytest.fixture
def parts():
    state = State()
    for key in "abc":
        apply(state, Put(key, key.encode() * PART_BYTES))
    return [encode_part(state.copy().part_at(position)) for position in range(4)]


@pytest.mark.parametrize(
    ("harm", "named"),
    [
        (lambda parts: [], "not complete"),
        (lambda parts: parts[:-1], "not complete"),
        (lambda parts: [parts[1], parts[0], *parts[2:]], "out of order"),
        (lambda parts: [*parts, parts[-1]], "out of order"),
        (lambda parts: [parts[0][:-9], *parts[1:]], "malformed"),
        (lambda parts: [part.replace(b"bbbb", b"bbcb", 1) for part in parts], "another checksum"),
        (lambda parts: [parts[0], encode_part(State().copy().part_at(0))], "different copies"),
    ],
)
def test_parts_that_are_not_one_whole_copy_are_refused(parts, tmp_path, harm, named):
    assert verify_parts(parts).rows == 3
    with pytest.raises(ConfigError, match=named):
        verify_parts(harm(parts))
    with pytest.raises(ConfigError, match=named):
        restore(harm(parts), tmp_path, group="g", wall_clock_s=NOW)


@pytest.mark.parametrize("is_whole", [True, False])
def test_command_replaces_its_file_only_by_a_copy_that_can_be_restored(parts, tmp_path, monkeypatch, is_whole):
    if not is_whole:
        parts[1] = parts[1].replace(b"bbbb", b"bbcb", 1)

    async def ask(operation, request, timeout_s):
        return BackupAnswer(1, 3, parts[request.position], request.position + 1, request.position < 3)

    monkeypatch.setattr(majula, "connect", lambda *given, **named: nullcontext(SimpleNamespace(ask=ask)))
    file = tmp_path / "copy"
    file.write_bytes(b"older")
    result = CliRunner().invoke(main, ["raft", "backup", "g", str(file)])
    assert (result.exit_code == 0, file.read_bytes() != b"older", list(tmp_path.iterdir())) == (is_whole, is_whole, [file])
    assert ("another checksum" in result.output) != is_whole


@pytest.mark.parametrize(
    ("old", "unverified"),
    [(Members(7), 7), (Members(8, predecessors=(7,)), 8), (Members(8, predecessors=(7,), unverified=7), 7), (Members(), 0)],
    ids=["original", "restored", "restored and never confirmed", "never founded"],
)
def test_restore_of_a_machine_records_the_oldest_group_that_may_live_on(tmp_path, old, unverified):
    part = State(Summary(revision=5, members=old)).copy().part_at(0)
    new = restore([encode_part(part)], tmp_path, group="g", wall_clock_s=NOW, may_live_on=True)
    assert (new.members.unverified, new.members.restored_at) == (unverified, new.revision if unverified else 0)


def test_restore_ignores_what_an_interrupted_one_has_left_and_outlasts_a_power_cut(parts, tmp_path, monkeypatch):
    Store(tmp_path / ".restore", group="other").close()
    synced = synced_folders(monkeypatch)
    assert restore(parts, tmp_path, group="g", wall_clock_s=NOW).rows == 3
    assert FILE in synced[tmp_path]


def test_file_without_entries_is_no_source_for_a_restore(tmp_path):
    Store(tmp_path, group="g").close()
    with pytest.raises(ConfigError, match="is empty: use another member"):
        read_member(tmp_path)
