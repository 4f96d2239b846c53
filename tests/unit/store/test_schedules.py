"""Which due times get a job, whatever the clock does; and the state of schedules in a store's file."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.errors import LimitReached
from majula.store.backup import verify_store
from majula.store.closed_file import count_waiting
from majula.store.cron import Cron
from majula.store.engine import Record
from majula.store.file import Totals
from majula.store.schedules import ScheduleState, advance, next_due, shared_key
from majula.store.settings import Schedule
from majula.store.tables import Tables
from tests.unit.store.rig import at, damaged, sql_edit

HOUR, DAY = 3_600, 86_400
START = at("2027-01-01T00:00Z")
IN_2099 = at("2099-01-01T00:00Z") - START


class Running:
    """A schedule that was added ten seconds after `START`. All times count from `START`."""

    def __init__(self, expression="@hourly"):
        self.cron = Cron(expression, "UTC")
        self.state = None
        self.jump_to(10)

    def jump_to(self, now):
        self.now = now
        self.state, due = advance(self.state, self.cron, START + now)
        return [] if due is None else [due - START]

    def run_to(self, end):
        return [due for now in [*range(self.now, end, 600), end] for due in self.jump_to(now)]

    @property
    def next(self):
        return next_due(self.state, self.cron) - START


def test_each_due_time_gets_one_job_and_the_past_none():
    assert Running().run_to(3 * HOUR) == [HOUR, 2 * HOUR, 3 * HOUR]


def test_state_does_not_change_between_due_times():
    schedule = Running()
    before = schedule.state
    schedule.run_to(HOUR - 1)
    assert schedule.state == before


@given(st.integers(HOUR, IN_2099))
def test_missed_times_give_one_job_for_the_latest(now):
    schedule = Running()
    assert (schedule.jump_to(now), schedule.jump_to(now)) == ([now // HOUR * HOUR], [])


@pytest.mark.parametrize("back_s", [1, 300, 5 * HOUR, DAY])
def test_clock_that_is_set_back_repeats_no_job(back_s):
    schedule = Running()
    schedule.run_to(2 * DAY)
    assert schedule.jump_to(2 * DAY - back_s) == []
    assert schedule.next == 2 * DAY + HOUR
    assert schedule.run_to(2 * DAY + HOUR) == [2 * DAY + HOUR]


@pytest.mark.parametrize("ahead_s", [9 * HOUR, 30 * DAY, IN_2099])
def test_clock_that_was_ahead_does_not_silence_the_schedule(ahead_s):
    schedule = Running()
    schedule.run_to(HOUR)
    assert schedule.jump_to(ahead_s) + schedule.run_to(ahead_s + HOUR) == [ahead_s, ahead_s + HOUR]
    assert schedule.jump_to(HOUR) + schedule.run_to(3 * HOUR) == [2 * HOUR, 3 * HOUR]


def test_clock_that_was_always_days_ahead_does_not_silence_the_schedule_for_days():
    schedule = Running()
    schedule.run_to(5 * DAY)
    assert schedule.jump_to(DAY + 60) + schedule.run_to(DAY + HOUR) == [DAY + HOUR]


def test_due_time_between_a_step_back_and_the_next_look_gets_its_job():
    schedule = Running()
    schedule.jump_to(IN_2099)
    assert schedule.jump_to(HOUR) + schedule.jump_to(HOUR + 1) == [HOUR]


@pytest.mark.parametrize(("set_to", "jobs"), [(2 * HOUR + 60, []), (5 * HOUR + 60, [5 * HOUR])])
def test_start_with_a_clock_that_is_months_behind_gives_a_job_only_for_a_missed_time(set_to, jobs):
    schedule = Running()
    schedule.run_to(2 * HOUR)
    assert schedule.jump_to(-90 * DAY + 60) + schedule.jump_to(set_to) == jobs


def test_changed_schedule_adds_no_job_for_the_past():
    schedule = Running("@daily")
    schedule.cron = Cron("@hourly", "UTC")
    assert schedule.jump_to(5 * HOUR + 60) + schedule.run_to(6 * HOUR) == [6 * HOUR]


def test_changed_time_zone_adds_no_job_for_the_past():
    schedule = Running("0 3 * * *")
    schedule.cron = Cron("0 3 * * *", "Europe/Oslo")
    assert schedule.jump_to(2 * HOUR + 60) == []


@given(st.lists(st.tuples(st.integers(0, 20 * HOUR), st.integers(0, 4 * HOUR)), max_size=4))
def test_within_a_day_each_time_that_the_clock_passes_has_exactly_one_job(stretches):
    schedule = Running()
    jobs, passed = [], set()
    for start, length in stretches:
        jobs += schedule.jump_to(start) + schedule.run_to(start + length)
        passed |= {due for due in range(0, DAY + 1, HOUR) if start < due <= start + length}
    assert len(jobs) == len(set(jobs))
    assert passed <= set(jobs)


def test_state_stays_small_after_any_number_of_outages():
    schedule = Running()
    for day in range(1, 100):
        schedule.jump_to(day * DAY)
    assert len(msgspec.msgpack.encode(schedule.state)) < 110


# --- the file

STATE = ScheduleState(1, START, ((START, START),))
SCHEDULES = (Schedule(name="a", cron="@daily", topic="t"),)


@pytest.fixture
def store(open_store):
    opened = open_store(max_bytes=1_024, schedules=SCHEDULES)
    opened.ask(lambda tables: tables.advance_schedule("a", STATE, [Record("t", 0, b"job")]))
    return opened


def states(store):
    return store.ask(lambda tables: tables.totals.schedules)


def test_refused_job_leaves_the_state_as_it_was(store):
    with pytest.raises(LimitReached):
        store.ask(lambda tables: tables.advance_schedule("a", ScheduleState(1, START + DAY), [Record("t", 0, bytes(990))]))
    assert states(store) == {"a": STATE}


def test_crash_before_the_commit_leaves_neither_job_nor_state(store):
    def crash(tables):
        tables.advance_schedule("a", ScheduleState(1, START + DAY), [Record("t", 0, b"next")])
        tables.save()
        raise SystemExit

    with pytest.raises(SystemExit):
        store.ask(crash)
    store.restart()
    assert (states(store), store.ask(Tables.contents).messages) == ({"a": STATE}, 1)


def test_state_outlasts_a_purge_and_a_count_of_the_closed_file(store):
    store.ask(lambda tables: tables.purge(1))
    store.database.close()
    assert (verify_store(store.path), count_waiting(store.path, *store.clocks)) == (0, 0)
    store.restart()
    assert states(store) == {"a": STATE}


def test_state_outlasts_the_repair_of_a_damaged_file(store):
    damaged(store, sql_edit("UPDATE messages SET crc = 0"))
    store.database.salvage(*store.clocks)
    assert states(store) == {"a": STATE}


def test_state_of_a_removed_schedule_leaves_the_file(store):
    store.ask(lambda tables: tables.advance_schedule("removed", STATE, []))
    store.ask(Tables.forget_removed_schedules)
    store.restart()
    assert states(store) == {"a": STATE}


def test_earlier_releases_and_this_one_read_the_totals_of_each_other():
    fields = msgspec.structs.fields(Totals)
    earlier = msgspec.defstruct("Earlier", [(field.name, field.type) for field in fields[:13]], array_like=True)
    read = msgspec.msgpack.decode(msgspec.msgpack.encode(Totals("id", "queue", schedules={"a": STATE})), type=earlier)
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(read), type=Totals) == Totals("id", "queue")


def test_key_of_a_shared_job_is_the_same_in_every_version_and_differs_with_each_name_and_the_time():
    key = shared_key("shop/timer", "a", 1_800_000_000)
    assert key == "Majula-Shared.ba1a715c4bf66c08d57498a395c5b90f"
    others = [("depot/timer", "a", 0), ("shop/other", "a", 0), ("shop/timer", "b", 0), ("shop/timer", "a", 60)]
    assert key not in [shared_key(queue, name, 1_800_000_000 + later_s) for queue, name, later_s in others]
