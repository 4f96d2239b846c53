"""A service under `majula elect join`: its checks, its restarts, a planned stop and a planned handover."""

import asyncio
import os
import select
import signal
import socket
import sys
from asyncio.subprocess import PIPE
from contextlib import suppress

import psutil
import pytest
import pytest_asyncio

from majula.election.operations import GIVE_UP, JOIN, LEAVE, ElectionEndRequest, ElectionJoinRequest, duty_key
from majula.testing import Node
from tests.cluster.rigs.node_rig import REPOSITORY
from tests.cluster.rigs.raft_rig import until_states
from tests.cluster.rigs.terminal import MAJULA
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOUR_MS = 3_600_000
"""With this timeout, a test shows that nobody has waited for it."""
QUICK_CHECKS = ("--check-interval=20ms", "--check-timeout=1h", "--start-timeout=0")
SERVICE = ("--", "sh", "-c", "echo $$; exec sleep 600")
SAVING_PROGRAM = """
import os, signal, sys, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print(os.getpid(), flush=True)
signal.sigwait([signal.SIGTERM])
print("saving", flush=True)
time.sleep(float(sys.argv[1]))
input()
print("saved")
"""
SAVING = ("--", sys.executable, "-c", SAVING_PROGRAM)
"""After SIGTERM it saves for the seconds of one more argument, and then until it gets a line."""
PARENT_PROGRAM = """
import signal, subprocess
signal.signal(signal.SIGTERM, lambda *_: print("stopping", flush=True))
child = subprocess.Popen(["sh", "-c", "echo $$; read line; echo finished"], process_group=0)
print("child", child.wait())
"""
PARENT = ("--", sys.executable, "-c", PARENT_PROGRAM)
"""It waits for its child, also after SIGTERM. The child works until it gets a line."""
DEAF_CHILD = "(trap '' TERM; exec setsid sh -c 'echo $$; exec sleep 600') &"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("n")
    extra = f"processes: compact\nraft: [{{group: state, peers: [a], dbpath: '{folder}/state'}}]"
    async with Node(folder, node_id="a", extra=extra) as found:
        yield found


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(node):
    found = await node.connect()
    await found.raft("state").put("ready", True, timeout_s=60)
    return found


@pytest_asyncio.fixture(loop_scope="module")
async def start(node, client):
    started = []

    async def start(*words, verb=("elect", "join"), stderr=PIPE):
        command = (*MAJULA, *verb, "-a", node.address(), f"--base-overtime-ms={HOUR_MS}", *words)
        started.append(await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=stderr, cwd=REPOSITORY))
        return started[-1]

    yield start
    for process in started:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def said_until(stream, state):
    """The lines up to the first one of this state, without the tokens."""
    lines = []
    while not lines or not lines[-1].startswith(state):
        line = (await stream.readline()).decode().strip()
        assert line, lines
        lines.append("on_duty" if line.startswith("on_duty") else line)
    return lines


async def next_token(client, group, backed_by=""):
    async with client.election(group, base_overtime_ms=HOUR_MS, backed_by=backed_by) as duty:
        return duty.token


def has_ended(pid):
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


# --- checks


async def test_failed_checks_stop_the_service_and_hand_over_at_once(client, start, tmp_path):
    check = f"echo noise; test ! -e {tmp_path}/sick || {{ echo down in $MAJULA_DUTY_TOKEN >&2; false; }}"
    holder = await start("sick", "--backed-by=state", "--check", check, *QUICK_CHECKS, *SERVICE)
    pid = int(await holder.stdout.readline())
    waiting = asyncio.create_task(next_token(client, "sick", "state"))
    await until_states(client, "sick", ["on_duty", "standby"])
    token = (await client.elections(group="sick")).candidates[0].token
    (tmp_path / "sick").touch()
    await waiting
    assert has_ended(pid)
    output, errors = await holder.communicate()
    failures = [f"check_failed  {number} of 3: down in {token}" for number in (1, 2, 3)]
    assert errors.decode().splitlines()[2:] == [*failures, "unhealthy", "the command was cut off"]
    assert (holder.returncode, output) == (1, b"")


@pytest.mark.parametrize("program", ["sleep 600", "timeout 600 sleep 600"])
async def test_check_that_passes_its_time_limit_has_failed_and_is_ended(start, tmp_path, program):
    check = f"{program} & echo $! >> {tmp_path}/pids; wait"
    (tmp_path / "pids").touch()
    limits = ("--check-timeout=300ms", "--check-failures=1", "--start-timeout=0")
    holder = await start(f"slow{len(program)}", "--check", check, *limits, *SERVICE)
    assert "check_failed  1 of 1: not finished within the time limit of 0.3 s" in await said_until(holder.stderr, "unhealthy")
    await until(lambda: all(has_ended(int(pid)) for pid in (tmp_path / "pids").read_text().split()))


async def test_check_does_not_outlive_a_killed_wrapper(start, tmp_path):
    os.mkfifo(fifo := tmp_path / "pid")
    # More output than a pipe holds: the check goes on only when the wrapper attends to it.
    check = f"sleep 600 & head -c 4000000 /dev/zero; echo $! > {fifo}; wait"
    holder = await start("killed", "--check", check, *QUICK_CHECKS, *SERVICE)
    pid = int(await asyncio.to_thread(fifo.read_text))
    holder.kill()
    await until(lambda: has_ended(pid))


async def test_service_that_has_filled_the_shared_output_is_still_stopped_after_failed_checks(start, tmp_path):
    unread, shared = os.pipe()
    flood = ("--", "sh", "-c", "echo $$; exec cat /dev/zero >&2")
    with open(unread, "rb"), open(shared, "wb"):
        holder = await start("flood", "--check", f"test ! -e {tmp_path}/sick", *QUICK_CHECKS, *flood, stderr=shared)
        pid = int(await holder.stdout.readline())
        await until(lambda: not select.select([], [shared], [], 0)[1])
        (tmp_path / "sick").touch()
        await until(lambda: has_ended(pid))


async def test_check_without_a_command_hands_over_and_stands_by_again(start):
    holder = await start("bare", "--check=exit 3", "--check-failures=1", *QUICK_CHECKS)
    lines = await said_until(holder.stdout, "pausing") + await said_until(holder.stdout, "on_duty")
    assert lines == ["waiting", "on_duty", "check_failed  1 of 1: exit code 3", "unhealthy", "pausing  1s", "waiting", "on_duty"]


async def test_sick_candidate_stands_by_behind_the_healthy_ones_and_runs_no_check(client, start, tmp_path):
    check = f"echo $MAJULA_DUTY_TOKEN >> {tmp_path}/checks; test ! -e {tmp_path}/sick"
    sick = await start("back", "--candidate=sick", "--restart", "--check", check, *QUICK_CHECKS, *SERVICE)
    await said_until(sick.stderr, "on_duty")
    for name in ("healthy", "spare"):
        await start("back", f"--candidate={name}", *SERVICE)
        await until(lambda: client.elections(group="back"), lambda found, name=name: found.candidates[-1].candidate == name)
    (tmp_path / "sick").touch()
    await said_until(sick.stderr, "pausing")
    checks = (tmp_path / "checks").read_text()
    await said_until(sick.stderr, "waiting")
    await until_states(client, "back", ["on_duty", "standby", "standby"])
    assert [line.candidate for line in (await client.elections(group="back")).candidates] == ["healthy", "spare", "sick"]
    assert (tmp_path / "checks").read_text() == checks


async def test_script_with_windows_line_ends_is_named_as_the_cause(start, tmp_path):
    (script := tmp_path / "serve").write_bytes(b"#!/bin/sh\r\ntrue\r\n")
    script.chmod(0o755)
    holder = await start("crlf", "--", str(script))
    assert (b"CR LF" in (await holder.communicate())[1], holder.returncode) == (True, 2)


# --- restarts


async def test_restart_stands_by_again_after_an_exit_and_after_a_loss_with_growing_pauses(client, start):
    holder = await start("again", "--candidate=me", "--restart", "--", "sh", "-c", "read code; exit $code")
    holder.stdin.write(b"0\n")
    lines = await said_until(holder.stderr, "pausing") + await said_until(holder.stderr, "on_duty")
    assert lines == ["waiting", "on_duty", "ended  exit code 0", "pausing  1s", "waiting", "on_duty"]
    await client.ask(GIVE_UP, ElectionEndRequest("again", "me"))
    assert await said_until(holder.stderr, "pausing") == ["lost  the duty was given up", "pausing  2s"]
    holder.terminate()
    assert await holder.wait() == -signal.SIGTERM


async def test_restart_waits_for_a_taken_name_only_after_its_first_duty(client, start):
    holder = await start("taken", "--candidate=me", "--restart", *SERVICE)
    await holder.stdout.readline()
    assert await (await start("taken", "--candidate=me", "--restart", *SERVICE)).wait() == 6
    holder.send_signal(signal.SIGSTOP)
    await client.ask(LEAVE, ElectionEndRequest("taken", "me"))
    await client.ask(JOIN, ElectionJoinRequest("taken", "me", HOUR_MS))
    holder.send_signal(signal.SIGCONT)
    await said_until(holder.stderr, "refused")
    await client.ask(LEAVE, ElectionEndRequest("taken", "me"))
    await said_until(holder.stderr, "on_duty")


# --- a planned stop


@pytest.mark.parametrize(
    ("verb", "names", "group"),
    [(("elect", "join"), ("db", "--backed-by=state"), "db"), (("raft", "lock"), ("state", "db"), "state.lock.db")],
)
async def test_service_saves_for_more_than_a_second_after_a_signal_and_keeps_the_duty_meanwhile(
    client, start, verb, names, group
):
    holder = await start(*names, *SAVING, "1.5", verb=verb)
    await holder.stdout.readline()
    holder.terminate()
    assert await holder.stdout.readline() == b"saving\n"
    waiting = asyncio.create_task(next_token(client, group, "state"))
    await until_states(client, group, ["on_duty", "standby"])
    output, errors = await holder.communicate(b"\n")
    assert (output, holder.returncode, b"warning" in errors) == (b"saved\n", -signal.SIGTERM, False)
    await waiting


@pytest.mark.parametrize(("code", "failure"), [(0, ""), (143, ""), (9, ", and has failed with exit code 9")])
async def test_planned_stop_tells_if_the_service_has_failed(start, code, failure):
    holder = await start(f"exit{code}", "--", "sh", "-c", f"trap 'exit {code}' TERM; echo; while :; do sleep 0.05; done")
    await holder.stdout.readline()
    holder.terminate()
    assert (await said_until(holder.stderr, "the command"))[-1] == f"the command was cut off{failure}"
    assert await holder.wait() == -signal.SIGTERM


async def test_frozen_service_is_woken_to_save(start):
    holder = await start("frozen", "--stop-timeout=1h", *SAVING, "0")
    os.kill(int(await holder.stdout.readline()), signal.SIGSTOP)
    holder.terminate()
    assert (await holder.communicate(b"\n"))[0] == b"saving\nsaved\n"


async def test_two_signals_at_once_are_one_stop(start):
    holder = await start("twice", *SAVING, "0.3")
    await holder.stdout.readline()
    for number in (signal.SIGSTOP, signal.SIGTERM, signal.SIGHUP, signal.SIGCONT):
        holder.send_signal(number)
    assert (await holder.communicate(b"\n"))[0] == b"saving\nsaved\n"


@pytest.mark.parametrize("cause", ["signal", "loss", "kill"])
async def test_second_signal_a_loss_and_a_kill_end_the_wait(client, start, cause):
    holder = await start(cause, "--candidate=me", "--stop-timeout=1h", *SAVING, "0")
    pid = int(await holder.stdout.readline())
    holder.terminate()
    assert await holder.stdout.readline() == b"saving\n"
    if cause == "loss":
        await client.ask(GIVE_UP, ElectionEndRequest(cause, "me"))
    elif cause == "kill":
        holder.kill()
    else:
        await until(lambda: has_ended(pid) or holder.terminate())  # one that follows the first at once does not count
    assert await holder.stdout.read() == b""
    assert (b"killed before it had finished its stop" in await holder.stderr.read()) == (cause != "kill")


# --- kill modes


async def test_descendants_get_sigterm_with_the_command_by_default(start):
    holder = await start("all", *PARENT)
    await holder.stdout.readline()
    holder.terminate()
    assert f"child {-signal.SIGTERM}\n".encode() in await holder.stdout.read()


@pytest.mark.parametrize(("verb", "names"), [(("elect", "join"), ("mixed",)), (("raft", "lock"), ("state", "mixed"))])
async def test_mixed_lets_the_child_of_a_service_finish_its_work(start, verb, names):
    holder = await start(*names, "--kill-mode=mixed", "--stop-timeout=1h", *PARENT, verb=verb)
    await holder.stdout.readline()
    holder.terminate()
    assert await holder.stdout.readline() == b"stopping\n"
    output, errors = await holder.communicate(b"\n")
    assert (output, holder.returncode, b"warning" in errors) == (b"finished\nchild 0\n", -signal.SIGTERM, False)


@pytest.mark.parametrize("cause", ["timeout", "loss", "kill"])
async def test_mixed_kills_the_service_and_its_child_at_the_stop_timeout_a_loss_and_a_kill(client, start, cause):
    timeout = "100ms" if cause == "timeout" else "1h"
    holder = await start(f"mixed-{cause}", "--candidate=me", "--kill-mode=mixed", f"--stop-timeout={timeout}", *PARENT)
    pid = int(await holder.stdout.readline())
    if cause == "loss":
        await client.ask(GIVE_UP, ElectionEndRequest("mixed-loss", "me"))
    else:
        holder.send_signal(signal.SIGKILL if cause == "kill" else signal.SIGTERM)
    assert b"finished" not in await holder.stdout.read()
    await until(lambda: has_ended(pid))
    assert (b"killed before it had finished its stop" in await holder.stderr.read()) == (cause == "timeout")


@pytest.mark.parametrize("is_stopped", [True, False])
async def test_mixed_kills_what_the_command_leaves_without_waiting_for_the_stop_timeout(start, is_stopped):
    holder = await start(
        f"left{is_stopped}", "--kill-mode=mixed", "--stop-timeout=1h", "--", "sh", "-c", f"{DEAF_CHILD} read line"
    )
    pid = int(await holder.stdout.readline())
    if is_stopped:
        holder.terminate()
    else:
        holder.stdin.write(b"\n")
    assert await holder.wait() == (-signal.SIGTERM if is_stopped else 0)
    assert has_ended(pid)
    assert b"warning" not in await holder.stderr.read()


async def test_mixed_kills_a_child_of_another_group_also_where_orphans_are_not_adopted():
    as_on_macos = "import psutil, runpy, subprocess, sys; sys.platform = 'darwin'; del sys.argv[0]; "
    python = (sys.executable, "-c", as_on_macos + "runpy.run_path(sys.argv[0], run_name='__main__')")
    ours, theirs = socket.socketpair()
    with ours, theirs:
        words = (REPOSITORY / "majula/system/programs/job.py", "--mixed", str(theirs.fileno()), "sh", "-c", f"{DEAF_CHILD} wait")
        parent = await asyncio.create_subprocess_exec(*python, *words, stdout=PIPE, pass_fds=[theirs.fileno()])
        child = psutil.Process(int(await parent.stdout.readline()))
        try:
            ours.sendall(b"3600\n")
            await until(lambda: has_ended(child.pid))
        finally:
            with suppress(psutil.NoSuchProcess):
                child.kill()
            await parent.communicate()


# --- a planned handover


@pytest.mark.parametrize("operation", [GIVE_UP, LEAVE], ids=["giveup", "leave"])
async def test_next_one_starts_when_the_deposed_holder_has_stopped_and_not_before(node, client, operation):
    group, other = operation.name, await node.connect()
    async with client.election(group, candidate="me", base_overtime_ms=HOUR_MS, backed_by="state") as duty:
        waiting = asyncio.create_task(next_token(other, group, "state"))
        await until_states(client, group, ["on_duty", "standby"])
        await other.ask(operation, ElectionEndRequest(group, "me"))
        await duty.lost()
        await until_states(client, group, ["standby"])
        await client.raft("state").put("work", "goes on", duty=duty)  # refused, if another duty had followed
        assert not waiting.done()
    assert await waiting > duty.token


async def test_late_end_of_a_deposed_holder_leaves_the_key_of_its_successor(node, client):
    other, options = await node.connect(), {"base_overtime_ms": HOUR_MS, "backed_by": "state"}
    former = client.election("late", candidate="me", **options)
    duty = await former.__aenter__()
    await other.ask(GIVE_UP, ElectionEndRequest("late", "me"))
    await duty.lost()
    await until_states(client, "late", [])
    await other.raft("state").delete(duty_key("late"))  # as its expiry does
    async with other.election("late", **options) as successor:
        await former.__aexit__(None, None, None)
        await other.raft("state").put("work", "goes on", duty=successor)


async def test_giveup_starts_the_next_command_after_the_former_has_ended(client, start):
    holder = await start("planned", "--candidate=me", "--backed-by=state", *SAVING, "0")
    pid = int(await holder.stdout.readline())
    backup = await start("planned", "--backed-by=state", "--", "sh", "-c", f"! kill -0 {pid}")
    await until_states(client, "planned", ["on_duty", "standby"])
    await client.ask(GIVE_UP, ElectionEndRequest("planned", "me"))
    assert (await backup.wait(), await holder.wait()) == (0, 1)
