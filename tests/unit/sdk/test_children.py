"""Workers with `processes=True` and real children, against a store whose every answer the test gives."""

from __future__ import annotations

import asyncio
import itertools
import logging
import os
import re
import signal
import subprocess
import sys
import traceback
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Annotated

import msgspec
import psutil
import pytest

from majula.api.sdk import children, consumer, prefetch
from majula.api.sdk.callbacks import error_text
from majula.api.sdk.child import Failure, traceback_of_dump
from majula.api.sdk.jobs import overdue
from majula.api.sdk.store import Store
from majula.errors import InvalidRequest, PermissionDenied, Unavailable
from majula.store.operations import FetchAnswer, FetchedMessage
from majula.system.process.posix import INTERRUPT_SIGNAL
from tests import child_jobs
from tests.unit.sdk.handlers import meeting
from tests.unit.sdk.scripted import client, fetched, idle
from tests.waiting import TIMEOUT_S, until

__all__ = ["client"]  # a fixture

pytestmark = pytest.mark.slow


def jobs(*pairs):
    return FetchAnswer([FetchedMessage(n, 1, f"r{n}", *pair) for n, pair in enumerate(pairs, 1)], fetched().ack_s)


async def start(client, handler=child_jobs.handle, **options):
    return await client.consume(handler, fetched(), processes=True, **options)


async def verdict_on(client, topic, payload=None):
    await client.answer("fetch", jobs((topic, payload)))
    return await client.verdict()


async def pid_of_child(client):
    return int(re.search(r"<(\d+)>", (await verdict_on(client, "tell_pid")).error)[1])


def spawned():
    found = []
    for one in psutil.Process().children():
        with suppress(psutil.NoSuchProcess):
            if one.status() != "zombie" and "spawn_main" in " ".join(one.cmdline()):
                found.append(one)
    return found


# --- what a handler returns and raises


async def test_each_end_of_a_handler_gives_its_verdict_and_the_child_lives_on(client):
    await start(client)
    pid = await pid_of_child(client)
    expected = {
        ("nothing", None): "done",
        ("returns", "lock"): "done",
        ("returns", "later"): "postpone 5",
        ("raises", "throttled"): "postpone 7",
        ("raises", "refused"): "give_up Refused: refused at .* in raises",
        ("raises", "needs two"): "retry NeedsTwo: 503 busy at .* in raises",
        ("raises", "frozen"): "retry FrozenError: 3 at .* in raises",
        ("raises", "exit"): "retry SystemExit: 2 at .* in raises",
        ("raises", "stop"): "retry StopIteration: early at .* in raises",
        ("raises", "group"): "retry OSError: away",
        ("exit_in_fork", None): "give_up GiveUp: the fork has ended with 3 at .*",
        ("recurse", None): "retry RecursionError: .* in recurse",
        ("returns", "coroutine"): "retry TypeError: a child process runs plain functions; .*",
    }
    for job, pattern in expected.items():
        verdict = await verdict_on(client, *job)
        detail = f"{verdict.delay_s:g}" if verdict.how == "postpone" else verdict.error
        assert re.fullmatch(pattern, f"{verdict.how} {detail}".strip()), job
    assert await pid_of_child(client) == pid != os.getpid()


async def test_the_log_has_the_childs_exception_with_its_cause_and_their_frames(client, caplog):
    await start(client)
    verdict = await verdict_on(client, "chained")
    line = child_jobs.chained.__code__.co_firstlineno + 4
    assert verdict.error == f"ValueError: no customer at {child_jobs.__file__}:{line} in chained"
    _, error, trace = caplog.records[0].exc_info
    assert (type(error), traceback.extract_tb(trace)[-1].name) == (ValueError, "chained")
    cause = error.__cause__
    assert (type(cause), traceback.extract_tb(cause.__traceback__)[-1].line) == (KeyError, 'return customer["email"]')


def test_an_exception_keeps_its_text_and_needs_no_import(monkeypatch):
    class Changed(Exception):
        def __reduce__(self):
            return OSError, ("another",)

    assert error_text(Failure.of(Changed("text")).exception()) == "text"
    failure = Failure.of(psutil.Error("away"))
    monkeypatch.delitem(sys.modules, "psutil")
    assert type(failure.exception()).__name__ == "Error" and "psutil" not in sys.modules


async def test_the_payload_has_its_type_and_the_initializer_has_run(client):
    wanted = Annotated[list[child_jobs.Resize], msgspec.Meta(min_length=1)]
    await start(client, child_jobs.resize, type=wanted, initializer=child_jobs.initialize)
    assert (await verdict_on(client, "t", [{"photo": 7}])).error.startswith("GiveUp: [Resize(photo=7)] after setup at ")
    assert "does not fit" in (await verdict_on(client, "t", [])).error


async def test_the_handlers_module_is_imported_after_the_initializer(client, tmp_path, monkeypatch):
    (tmp_path / "needs_setup.py").write_text("import os\nos.environ['INITIALIZED']\ndef handle(message): pass")
    monkeypatch.syspath_prepend(tmp_path)
    with monkeypatch.context() as only_here:
        only_here.setenv("INITIALIZED", "")
        handler = __import__("needs_setup").handle
    with pytest.raises(InvalidRequest, match=r"cannot load the handler: KeyError: 'INITIALIZED' at .*needs_setup.py:2"):
        await client.store.consume("workers", handler, processes=True)
    await start(client, handler, initializer=child_jobs.initialize)
    assert (await verdict_on(client, "t")).how == "done"


async def test_a_handler_can_terminate_its_own_children(client):
    await start(client, handler_timeout_s=TIMEOUT_S)
    assert (await verdict_on(client, "terminate_own_children")).how == "done"


# --- what is refused


def local_class():
    @dataclass
    class Local:
        photo: int

    return Local


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"handler": lambda _: None}, "the handler cannot be sent to a child process.*top level of a module"),
        ({"handler": partial(print, file=sys.__stderr__)}, "the handler cannot be sent"),
        ({"handler": child_jobs.coroutine}, "plain functions"),
        ({"initializer": child_jobs.coroutine}, "plain functions"),
        ({"initializer": lambda: None}, "the initializer cannot be sent"),
        ({"initializer": "django.setup"}, "the initializer is not callable"),
        ({"initializer": print, "processes": False}, "add `processes=True`"),
        ({"type": list[local_class()]}, "the type cannot be sent"),
        ({"jobs_per_child": 5, "processes": False}, "jobs_per_child replaces child processes: add `processes=True`"),
        *(({"jobs_per_child": wrong}, "jobs_per_child is None, or a whole number") for wrong in (0, -1, 1.5, True, "5")),
        ({"processes": 4}, "`concurrency` is the number of children"),
        ({"initializer": partial(child_jobs.exit_at_once, 3)}, "exit code 3 before it had the handler"),
        ({"initializer": partial(child_jobs.initialize, __file__)}, "OSError: the database is away at .* in initialize"),
    ],
)
async def test_what_a_child_cannot_run_is_refused_before_the_first_fetch(client, options, text):
    with pytest.raises(InvalidRequest, match=text):
        await client.store.consume("workers", **{"handler": child_jobs.handle, "processes": True} | options)
    assert client.asked["fetch"].empty()
    await until(lambda: not spawned())


async def test_an_initializer_that_hangs_is_refused(client, monkeypatch):
    monkeypatch.setattr(children, "START_S", 0.05)
    with pytest.raises(InvalidRequest, match="not ready after"):
        await client.store.consume("workers", child_jobs.handle, processes=True, initializer=partial(child_jobs.hang, None))
    await until(lambda: not spawned())


async def test_no_child_is_left_if_the_first_fetch_fails(client):
    starting = asyncio.create_task(client.store.consume("workers", child_jobs.handle, processes=True, concurrency=2))
    asked = await client.asked["fetch"].get()
    assert len(spawned()) == 2
    asked.answer.set_exception(PermissionDenied())
    with pytest.raises(PermissionDenied):
        await starting
    await until(lambda: not spawned())


# --- children that die or hang


async def test_the_death_of_a_child_fails_only_its_own_job(client):
    await start(client, concurrency=2)
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("wait_for_test", port), ("exit_at_once", 0)))
        *_, writer = await meet()
        verdict = await client.verdict()
        assert (verdict.receipts, verdict.error) == (["r2"], "ChildDied: the job's process has ended with exit code 0")
        writer.close()
        verdict = await client.verdict()
        assert (verdict.receipts, verdict.how) == (["r1"], "done")


async def test_the_death_of_a_child_is_noticed_although_its_fork_lives_which_is_killed(client):
    await start(client)
    async with meeting() as (port, meet):
        assert "killed by SIGKILL" in (await verdict_on(client, "die_beside_fork", port)).error
        _, reader, _ = await meet()
        assert await reader.read() == b""


async def test_the_death_of_a_child_is_noticed_although_its_daemon_lives(client):
    await start(client)
    async with meeting() as (port, meet):
        await verdict_on(client, "start_daemon", port)
        await meet()
        assert "killed by SIGKILL" in (await verdict_on(client, "killed")).error


async def test_a_child_that_dies_without_a_job_fails_none(client, caplog):
    await start(client)
    pid = await pid_of_child(client)
    os.kill(pid, signal.SIGKILL)
    await until(lambda: not psutil.pid_exists(pid))
    assert (await verdict_on(client, "nothing")).how == "done"
    assert f"child.lost pid={pid}" in caplog.text


async def test_a_child_that_dies_without_a_job_fails_none_although_its_fork_lives(client):
    await start(client)
    child = psutil.Process(await pid_of_child(client))
    async with meeting() as (port, meet):
        await verdict_on(client, "start_daemon", port)
        await meet()
        child.kill()
        await until(lambda: child not in spawned())
        assert (await verdict_on(client, "nothing")).how == "done"


async def test_a_child_past_its_limit_is_killed_with_its_programs_and_the_start_of_the_next_does_not_count(client, tmp_path):
    gate = tmp_path / "gate"
    await start(client, handler_timeout_s=1.5, initializer=partial(child_jobs.wait_while, gate))
    gate.touch()
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("hold_lock_beside_program", port)))
        _, reader, _ = await meet()
        assert "handler_timeout_s of 1.5 s" in (await client.verdict()).error
        assert await reader.read() == b""
    asyncio.get_running_loop().call_later(2, gate.unlink)
    assert (await verdict_on(client, "nothing")).how == "done"


async def test_a_replacement_that_is_killed_before_its_first_job_fails_none(client):
    await start(client)
    first = set(spawned())
    await verdict_on(client, "killed")
    await until(lambda: set(spawned()) - first)
    (replacement,) = set(spawned()) - first
    replacement.kill()
    await until(lambda: not spawned())
    assert (await verdict_on(client, "nothing")).how == "done"


async def test_a_dead_child_is_replaced_at_once_and_a_ready_one_gets_the_next_job(client, tmp_path):
    gate = tmp_path / "gate"
    await start(client, concurrency=2, initializer=partial(child_jobs.wait_while, gate))
    first = set(spawned())
    gate.touch()
    await verdict_on(client, "killed")
    await until(lambda: set(spawned()) - first)
    assert await pid_of_child(client) in {one.pid for one in first}


async def test_a_child_that_is_killed_before_it_has_read_a_large_job_leaves_no_thread(client):
    threads = psutil.Process().num_threads()
    worker = await start(client, handler_timeout_s=1)
    os.kill(await pid_of_child(client), signal.SIGSTOP)
    assert "handler_timeout_s" in (await verdict_on(client, "nothing", "x" * (1 << 20))).error
    await worker.stop()
    await until(lambda: psutil.Process().num_threads() <= threads)


async def test_a_worker_that_cannot_replace_its_child_hands_the_job_back_and_ends(client, tmp_path, caplog):
    ends, guard = [], tmp_path / "guard"
    client.store = Store("jobs", client, set(), on_broken_worker=ends.append)
    worker = await start(client, initializer=partial(child_jobs.initialize, guard))
    guard.touch()
    assert (await verdict_on(client, "killed")).how == "retry"
    for attempt in range(20, 23):
        await client.answer("fetch", FetchAnswer([FetchedMessage(2, attempt, f"r2-{attempt}", "nothing", failures=0)], 3_000.0))
        assert (await client.verdict()).how == "postpone"
    with pytest.raises(Unavailable, match="the database is away"):
        await worker.wait()
    assert len(ends) == 1 and any(record.levelno == logging.ERROR for record in caplog.records)


# --- the interrupt


@pytest.fixture
def patient_cleanup(monkeypatch):
    monkeypatch.setattr(children, "CLEANUP_S", child_jobs.FOREVER_S)
    monkeypatch.setattr(children, "STOP_CLEANUP_S", child_jobs.FOREVER_S)
    monkeypatch.setattr(consumer, "_THREAD_S", 0.01)


WAYS = ["raise", "return", "throttled", "refused"]


@pytest.mark.parametrize("way", WAYS)
async def test_an_overdue_job_cleans_up_and_fails_with_its_line_however_its_handler_ends(client, patient_cleanup, way):
    await start(client, handler_timeout_s=1)
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("clean_up", [port, way])))
        await meet()
        pid, _, cleaning = await meet()
        assert client.asked["settle"].empty()
        cleaning.close()
        verdict = await client.verdict()
    place = f"{child_jobs.__file__}:{child_jobs.wait_for_test.__code__.co_firstlineno + 4} in wait_for_test"
    assert (verdict.how, verdict.error) == ("retry", f"TimeoutError: {overdue(1)} at {place}")
    assert await pid_of_child(client) != pid


async def test_the_log_of_an_overdue_job_has_the_error_of_its_cleanup(client, patient_cleanup, caplog):
    await start(client, handler_timeout_s=1)
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("clean_up", [port, "needs two"])))
        await meet()
        (await meet())[2].close()
        await client.verdict()
    assert "NeedsTwo: 503 busy" in caplog.text


@pytest.mark.parametrize("topic", ["hold_lock", "hang_in_größe"])
async def test_a_job_that_does_not_heed_the_interrupt_is_killed_and_its_line_is_named(client, monkeypatch, topic):
    monkeypatch.setattr(children, "CLEANUP_S", 1)
    await start(client, handler_timeout_s=1)
    pid = await pid_of_child(client)
    assert re.fullmatch(rf"TimeoutError: .* at .*child_jobs.py:\d+ in {topic}", (await verdict_on(client, topic)).error)
    await until(lambda: not psutil.pid_exists(pid))


async def test_a_child_that_dies_in_its_cleanup_leaves_the_verdict_of_an_overdue_job(client, patient_cleanup):
    await start(client, handler_timeout_s=1)
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("clean_up", [port, "return"])))
        await meet()
        pid, *_ = await meet()
        os.kill(pid, signal.SIGKILL)
        assert re.fullmatch(r"TimeoutError: .* in wait_for_test", (await client.verdict()).error)


async def test_a_frozen_child_that_writes_no_stack_is_killed_and_does_not_block_its_worker(client, monkeypatch):
    monkeypatch.setattr(children, "CLEANUP_S", 0.01)
    await start(client, handler_timeout_s=1)
    pid = await pid_of_child(client)
    os.kill(pid, signal.SIGSTOP)
    assert (await verdict_on(client, "hang")).error.startswith(f"TimeoutError: {overdue(1)}")
    await until(lambda: not psutil.pid_exists(pid))


async def test_a_handler_with_its_own_signals_and_event_loop_is_interrupted(client, patient_cleanup, tmp_path):
    await start(client, handler_timeout_s=1)
    assert (await verdict_on(client, "hang_with_own_signals", str(tmp_path / "notes"))).error.endswith("hang_with_own_signals")
    assert (tmp_path / "notes").read_text() == "cleaned\n"


async def test_an_interrupt_between_two_jobs_harms_neither_the_child_nor_the_next_job(client):
    await start(client)
    pid = await pid_of_child(client)
    os.kill(pid, INTERRUPT_SIGNAL)
    assert await pid_of_child(client) == pid


def test_a_stack_outside_the_handler_names_no_line():
    idle_stack = '  File "connection.py", line 378 in _recv\n  File "process.py", line 244 in _process_worker\n'
    assert (traceback_of_dump(idle_stack), traceback_of_dump("")) == (None, None)


async def test_forks_and_programs_of_a_handler_do_not_inherit_the_interrupt(client):
    await start(client)
    verdict = await verdict_on(client, "interrupt_fork_and_program", int(INTERRUPT_SIGNAL))
    assert verdict.error.startswith(f"GiveUp: {-INTERRUPT_SIGNAL} {-INTERRUPT_SIGNAL} at ")


@pytest.mark.parametrize("way", WAYS)
async def test_a_stop_renews_the_lease_during_the_cleanup_and_then_hands_the_job_back(client, patient_cleanup, way):
    worker = await client.consume(child_jobs.handle, fetched(ack_s=0.03), processes=True)
    async with meeting() as (port, meet):
        await client.answer("fetch", FetchAnswer(jobs(("clean_up", [port, way])).messages, 0.03))
        await meet()
        stopping = asyncio.create_task(worker.stop())
        *_, cleaning = await meet()
        assert [(await client.answer("settle")).how for _ in range(3)] == ["working"] * 3
        cleaning.close()
        verdict = await client.verdict()
    await stopping
    assert (verdict.how, verdict.delay_s, spawned()) == ("postpone", 0, [])


async def test_a_close_kills_a_cleanup_that_hangs_before_it_hands_the_job_back(client, patient_cleanup, monkeypatch):
    monkeypatch.setattr(children, "STOP_CLEANUP_S", 1)
    worker = await start(client)
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("clean_up", [port, "return"])))
        await meet()
        closing = asyncio.create_task(consumer.close_consumers([worker], 0.9))
        _, reader, _ = await meet()
        verdict = await client.verdict()
        await closing
        assert (verdict.how, verdict.delay_s, await reader.read()) == ("postpone", 0, b"")


async def test_a_stop_shortens_the_cleanup_of_an_overdue_job_and_hands_it_back(client, patient_cleanup, monkeypatch):
    monkeypatch.setattr(children, "STOP_CLEANUP_S", 0.1)
    worker = await start(client, handler_timeout_s=1)
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("clean_up", [port, "return"])))
        await meet()
        await meet()
        stopping = asyncio.create_task(worker.stop())
        assert (await client.verdict()).how == "postpone"
        await stopping
        assert spawned() == []


# --- jobs_per_child


@pytest.fixture
def started(monkeypatch):
    """The children that are started, also those that are killed before their initializer runs."""
    noted = []

    class NotedChild(children._Child):
        def __init__(self, setup):
            super().__init__(setup)
            noted.append(self)

    monkeypatch.setattr(children, "_Child", NotedChild)
    return noted


async def test_a_child_exits_in_good_order_after_its_last_job_whether_its_jobs_succeed_or_fail(client, tmp_path, caplog):
    exits = tmp_path / "exits"
    await start(client, jobs_per_child=3)
    assert (await verdict_on(client, "note_at_exit", str(exits))).how == "done"
    first, same, second = [await pid_of_child(client) for _ in range(3)]
    assert first == same != second
    await until(lambda: [one.pid for one in spawned()] == [second])
    assert exits.read_text() == f"{first}\n" and "child.lost" not in caplog.text


async def test_a_child_that_does_not_exit_after_its_last_job_is_killed_with_its_programs(client, monkeypatch):
    monkeypatch.setattr(children, "_RETIRE_S", 0.01)
    await start(client, jobs_per_child=1)
    async with meeting() as (port, meet):
        assert (await verdict_on(client, "leave_thread_and_program", port)).how == "done"
        _, reader, _ = await meet()
        assert await reader.read() == b""


async def test_a_child_that_is_slow_to_exit_delays_no_job_and_ends_with_its_worker(client, monkeypatch):
    monkeypatch.setattr(children, "_RETIRE_S", child_jobs.FOREVER_S)
    worker = await start(client, jobs_per_child=1)
    async with meeting() as (port, meet):
        await verdict_on(client, "leave_thread_and_program", port)
        _, reader, _ = await meet()
        assert (await verdict_on(client, "nothing")).how == "done"
        await worker.stop()
        assert (spawned(), await reader.read()) == ([], b"")


async def test_a_job_that_waits_for_a_new_child_takes_one_that_is_free_sooner(client, tmp_path):
    gate = tmp_path / "gate"
    await start(client, concurrency=2, jobs_per_child=2, initializer=partial(child_jobs.wait_while, gate))
    gate.touch()
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("wait_for_test", port)))
        busy, _, writer = await meet()
        for number in (2, 3, 4):
            topic = "tell_pid" if number == 4 else "nothing"
            await client.answer("fetch", FetchAnswer([FetchedMessage(number, 1, f"r{number}", topic)], fetched().ack_s))
            await (idle() if number == 4 else client.verdict())
        writer.close()
        errors = [(await client.verdict()).error for _ in range(2)]
    assert f"<{busy}>" in "".join(errors)


async def test_after_an_exchange_both_children_run_jobs_and_no_further_one_starts(client, started, tmp_path):
    async def give(number, *job):
        await client.answer("fetch", FetchAnswer([FetchedMessage(number, 1, f"r{number}", *job)], fetched().ack_s))

    gate = tmp_path / "gate"
    await start(client, concurrency=2, jobs_per_child=3, initializer=partial(child_jobs.wait_while, gate))
    gate.touch()
    async with meeting() as (port, meet):
        await give(1, "wait_for_test", port)
        *_, first = await meet()
        for number in (2, 3, 4):
            await give(number, "nothing")
            await client.verdict()
        await give(5, "wait_for_test", port)
        await idle()
        first.close()
        await client.verdict()
        *_, exchanged = await meet()
        gate.unlink()
        await give(6, "wait_for_test", port)
        await meet()
        exchanged.close()
        assert ((await client.verdict()).how, len(started)) == ("done", 3)


async def test_a_job_that_ends_in_a_drain_starts_no_child_and_its_own_exits_in_good_order(client, monkeypatch, started, tmp_path):
    monkeypatch.setattr(children, "_EXIT_S", TIMEOUT_S)
    exits = tmp_path / "exits"
    worker = await start(client, jobs_per_child=2)
    await verdict_on(client, "note_at_exit", str(exits))
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("wait_for_test", port)))
        pid, _, writer = await meet()
        draining = asyncio.create_task(worker.drain())
        await idle()
        writer.close()
        assert (await client.verdict()).how == "done"
    await draining
    assert (spawned(), len(started), exits.read_text()) == ([], 1, f"{pid}\n")


# --- the end


@pytest.mark.parametrize(("is_signalled", "how"), [(True, "postpone"), (False, "retry")])
async def test_a_job_that_fails_in_a_drain_is_handed_back_if_its_child_got_a_signal(client, monkeypatch, is_signalled, how):
    monkeypatch.setattr(children, "_SIGNAL_S", TIMEOUT_S)
    worker = await start(client)
    assert (await verdict_on(client, "give_up_after_signal")).how == "give_up"
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("wait_for_test", port)))
        pid, _, writer = await meet()
        if is_signalled:
            os.kill(pid, signal.SIGTERM)
        writer.write(b"fail")
        draining = asyncio.create_task(worker.drain())
        assert (await client.verdict()).how == how
    await draining


async def test_a_job_that_signals_its_own_group_fails(client):
    await start(client)
    assert (await verdict_on(client, "run_failing_script")).how == "retry"


async def test_the_children_end_when_the_tasks_of_their_client_are_cancelled(client):
    worker = await start(client)
    client.tasks.cancel()
    await worker.wait()
    await until(lambda: not spawned())


async def test_a_stop_kills_the_child_and_hands_its_job_back_at_once(client, monkeypatch):
    monkeypatch.setattr(consumer, "_THREAD_S", 0.01)
    worker = await start(client)
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("hold_lock_beside_program", port)))
        _, reader, _ = await meet()
        stopping = asyncio.create_task(worker.stop())
        verdict = await client.verdict()
        await stopping
        assert (verdict.how, verdict.delay_s, spawned(), await reader.read()) == ("postpone", 0, [], b"")


async def test_a_stop_lets_a_short_job_finish_and_an_idle_child_end_in_good_order(client, monkeypatch, tmp_path):
    monkeypatch.setattr(consumer, "_THREAD_S", TIMEOUT_S)
    monkeypatch.setattr(consumer, "_LAST_LINE_S", 0)
    monkeypatch.setattr(children, "_EXIT_S", TIMEOUT_S)
    worker = await start(client)
    await verdict_on(client, "note_at_exit", str(tmp_path / "exits"))
    async with meeting() as (port, meet):
        await client.answer("fetch", jobs(("wait_for_test", port)))
        pid, _, writer = await meet()
        stopping = asyncio.create_task(worker.stop())
        await idle()
        writer.close()
        assert (await client.verdict()).how == "done"
    await stopping
    assert (spawned(), (tmp_path / "exits").read_text()) == ([], f"{pid}\n")


async def test_what_a_job_has_printed_survives_the_kill_of_its_child(client, capfd, monkeypatch):
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    await start(client)
    await verdict_on(client, "speak", "resized")
    await verdict_on(client, "killed")
    assert capfd.readouterr().out == "resized\n"


# --- fetching ahead


async def learn_that_jobs_are_short(client, monkeypatch):
    """Work off a backlog until the worker asks for more than its two slots, and return the worker and that open fetch."""
    monkeypatch.setattr(prefetch, "_AHEAD_S", TIMEOUT_S)
    monkeypatch.setattr(prefetch, "_LONG_S", 2 * TIMEOUT_S)
    worker = await start(client, concurrency=2)
    numbers = itertools.count(100)
    while True:
        asked = await client.asked["fetch"].get()
        if asked.request.limit > 2:
            return worker, asked
        due = {next(numbers) for _ in range(asked.request.limit)}
        asked.answer.set_result(FetchAnswer([FetchedMessage(n, 1, f"r{n}", "nothing") for n in due], fetched().ack_s))
        while due:
            due -= {int(receipt[1:]) for receipt in (await client.verdict()).receipts}


async def test_jobs_that_were_fetched_behind_a_long_one_are_handed_back(client, monkeypatch):
    _, asked = await learn_that_jobs_are_short(client, monkeypatch)
    monkeypatch.setattr(prefetch, "_WAIT_S", 0.01)
    asked.answer.set_result(jobs(("hang",), ("hang",), ("nothing",)))
    verdict = await client.verdict()
    assert (verdict.receipts, verdict.how, verdict.delay_s) == (["r3"], "postpone", 0)


async def test_a_stop_hands_back_the_jobs_that_were_fetched_ahead_and_begins_none(client, monkeypatch, tmp_path):
    monkeypatch.setattr(consumer, "_THREAD_S", TIMEOUT_S)
    monkeypatch.setattr(consumer, "_LAST_LINE_S", TIMEOUT_S)
    monkeypatch.setattr(prefetch, "_WAIT_S", TIMEOUT_S)
    worker, asked = await learn_that_jobs_are_short(client, monkeypatch)
    async with meeting() as (port, meet):
        asked.answer.set_result(jobs(("wait_for_test", port), ("wait_for_test", port), ("good", [str(tmp_path / "ledger")])))
        running = [await meet(), await meet()]
        stopping = asyncio.create_task(worker.stop())
        await idle()
        for *_, writer in running:
            writer.close()
        verdicts = {}
        while len(verdicts) < 3:
            verdict = await client.verdict()
            verdicts |= dict.fromkeys(verdict.receipts, verdict.how)
    await stopping
    assert (verdicts, list(tmp_path.iterdir())) == ({"r1": "done", "r2": "done", "r3": "postpone"}, [])


async def test_a_worker_that_has_emptied_its_queue_asks_only_for_what_it_can_begin(client, monkeypatch):
    _, asked = await learn_that_jobs_are_short(client, monkeypatch)
    asked.answer.set_result(jobs())
    assert (await client.asked["fetch"].get()).request.limit == 2


async def test_a_worker_with_one_slot_fetches_nothing_ahead_and_so_keeps_the_order():
    several, one = prefetch.Prefetch(2), prefetch.Prefetch(1)
    for slots in (several, one):
        slots.has_backlog = True
        for _ in range(50):
            slots.free_slot(await slots.take_slot() + TIMEOUT_S)  # as if the job had taken no time
    assert (several.ahead, one.ahead) == (64, 0)


async def test_a_worker_fetches_ahead_only_while_jobs_are_short_and_more_wait(monkeypatch):
    now = [0.0]
    monkeypatch.setattr(prefetch.time, "perf_counter", lambda: now[0])
    slots = prefetch.Prefetch(4)

    async def ahead_after(count, each_s):
        for _ in range(count):
            taken_at = await slots.take_slot()
            now[0] += each_s
            slots.free_slot(taken_at)
        return slots.ahead

    slots.has_backlog = True
    assert [slots.ahead, await ahead_after(50, 0.06), await ahead_after(50, 0.012), await ahead_after(50, 0)] == [0, 0, 16, 64]
    assert [await ahead_after(1, 3_600), await ahead_after(4, 0.001), await ahead_after(50, 0.001)] == [0, 4, 64]
    slots.has_backlog = False
    assert slots.ahead == 0
    slots.has_backlog = True
    monkeypatch.setattr(prefetch, "_WAIT_S", 0.001)
    assert [await slots.take_slot() is None for _ in range(5)] == [False] * 4 + [True] and slots.ahead == 0


ENDS_WITH_A_CHILD = """
import asyncio, threading
import concurrent.futures.process

# Later functions run first. So this one runs after that of Majula, and before that of the pools.
threading._register_atexit(lambda: print([thread.name for thread in threading.enumerate()]))
from majula.api.sdk.children import Children

children = Children(repr, None, None, count=1, timeout_s=None)
asyncio.run(children.start())
"""


@pytest.mark.slow
def test_pools_have_ended_before_python_wakes_them_at_the_end_of_the_program():
    """Python does that without a lock, and prints a traceback if a pool closes its pipe at that moment."""
    ended = subprocess.run([sys.executable, "-c", ENDS_WITH_A_CHILD], capture_output=True, text=True, check=True)
    assert (ended.stdout, ended.stderr) == ("['MainThread']\n", "")
