"""Election groups by the Go API, the synchronous client and the command line."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from asyncio.subprocess import PIPE

import aiohttp
import pytest
import pytest_asyncio

import majula.sync
from majula.api.cli.duty_job import Job
from majula.api.sdk.election import Duty
from majula.election import operations as election
from majula.testing import Node
from tests.conformance.seed_client import SeedClient
from tests.waiting import POLL_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOUR_MS = 3_600_000
NUMBER = (1 << 63) - 1


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory):
    async with Node(tmp_path_factory.mktemp("n"), node_id="n1") as found:
        yield found


@pytest_asyncio.fixture(loop_scope="module")
async def elect(node):
    async def get(verb, **parameters):
        async with web.get(f"/majula/elect/{verb}", params=parameters) as response:
            return response.status, await response.json()

    async with aiohttp.ClientSession(node.url()) as web:
        yield get


@pytest_asyncio.fixture(loop_scope="module")
async def program(node):
    client = await SeedClient.connect(node.ports[0], "program")
    yield client
    assert client.dropped == []
    await client.close()


@pytest_asyncio.fixture(loop_scope="module")
async def join(node):
    """Starts `majula elect join`."""
    started = []

    async def start(*words):
        command = ("-m", "majula.api.cli.start", "elect", "join", "-a", node.address(), f"--base-overtime-ms={HOUR_MS}", *words)
        started.append(await asyncio.create_subprocess_exec(sys.executable, *command, stdout=PIPE, stderr=PIPE))
        return started[-1]

    yield start
    for process in started:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def status_of(program, **args):
    program.send("GET_ELECTION_STATUS", args=args, invokeid=NUMBER)
    return (await program.expect("ELECTION_STATUS_RESULT", invokeid=NUMBER))["result"]


async def until_state(program, group, state):
    while (stats := await status_of(program, group=group))["state"] != state:
        await asyncio.sleep(POLL_S)
    return stats


async def test_node_joins_gives_up_and_leaves_by_http(node, elect, program):
    ok = {"status": "ok", "group": "web"}
    config = {"BaseOvertimeT": HOUR_MS, "GroupName": "web"}
    assert await elect("join/me", group="web", base_overtime_t=HOUR_MS) == (200, ok | {"config": config})
    first = await until_state(program, "web", 2)
    assert (first["id"], first["group"], first["is_duty"], first["state_changes"]) == ("n1", "web", True, 2)
    assert await elect("status", group="web") == (200, ok | {"stats": first | {"heartbeat_count": first["heartbeat_count"] + 1}})
    code, refusal = await elect("join", group="web")
    assert (code, refusal["detail"]["base_overtime_ms"]) == (409, HOUR_MS)
    await (await node.connect()).ask(election.JOIN, election.ElectionJoinRequest("web", "next", HOUR_MS))
    assert await elect("giveup", group="web") == (200, ok | {"action": "giveup"})
    assert not (await until_state(program, "web", 1))["is_duty"]
    assert await elect("leave", group="web") == (200, ok | {"action": "leave"})
    assert (await elect("status", group="web"))[0] == 404


async def test_node_stays_a_candidate_after_the_program_that_sent_the_package(node, program):
    other = await SeedClient.connect(node.ports[0], "other")
    other.send("JOIN_ELECTION", args={"group": "socket", "base_overtime_t": 300})
    first = await until_state(other, "socket", 2)
    await other.close()
    program.send("GIVEUP_ELECTION", args={"group": "socket"})
    assert (await until_state(program, "socket", 2))["token"] > first["token"]
    program.send("LEAVE_ELECTION", args={"group": "socket"})
    assert (await status_of(program, group="socket"))["code"] == "not_found"
    assert program.received == other.received == []


async def test_status_without_a_group_has_those_that_the_node_itself_has_joined(node, elect, program):
    await elect("join", group="own")
    token = (await until_state(program, "own", 2))["token"]
    async with (await node.connect()).election("foreign"):
        expected = {"own": {"id": "n1", "group": "own", "state": 2, "is_duty": True, "token": token}}
        assert (await elect("status"))[1]["stats"] == await status_of(program) == expected
    await elect("leave", group="own")


async def test_malformed_status_is_answered_under_the_invokeid_among_its_args(program):
    program.send("GET_ELECTION_STATUS", args={"group": [], "invokeid": NUMBER})
    assert (await program.expect("ELECTION_STATUS_RESULT", invokeid=NUMBER))["result"]["code"] == "invalid_request"


@pytest.mark.parametrize(
    ("verb", "args", "code"),
    [
        ("join", {}, "invalid_request"),
        ("join", {"group": "a\nb"}, "invalid_request"),
        *(("join", {"group": "g", "base_overtime_t": value}, "invalid_request") for value in (99, HOUR_MS + 1, "soon")),
        ("join", {"group": "g", "backed_by": "orders"}, "invalid_request"),
        ("leave", {"group": ""}, "invalid_request"),
        ("giveup", {"group": "g"}, "not_found"),
        ("leave", {"group": "g"}, "not_found"),
    ],
)
async def test_bad_input_is_refused_alike_by_path_and_package(elect, program, verb, args, code):
    program.send(f"{verb.upper()}_ELECTION", args=args)
    assert (await program.expect("ERROR"))["code"] == (await elect(verb, **args))[1]["code"] == code


async def test_synchronous_client_learns_that_its_duty_is_lost(node):
    def work():
        with majula.sync.connect(node.address()) as client:
            with client.election("sync", candidate="me", base_overtime_ms=HOUR_MS) as first:
                assert first.is_valid and first.lost(timeout_s=0) is None
                client.ask(election.GIVE_UP, election.ElectionEndRequest("sync", "me"))
                assert first.lost() == first.lost(timeout_s=0) == "the duty was given up"
            with client.election("sync", candidate="me", base_overtime_ms=HOUR_MS) as second:
                assert second.token > first.token
                client.close()
                assert second.lost() and not second.is_valid

    await asyncio.to_thread(work)


async def test_command_gets_the_token_and_gives_the_exit_code(join):
    process = await join("once", "--candidate=me", "--", "sh", "-c", "setsid sleep 600 & echo $MAJULA_DUTY_TOKEN; exit 42")
    output, _ = await process.communicate()
    assert (output[18:], process.returncode) == (b"-n1/me\n", 42)


@pytest.mark.parametrize(("cause", "code"), [("giveup", 1), ("SIGINT", -2), ("SIGTERM", -15), ("SIGKILL", -9)])
async def test_command_and_its_children_end_with_the_duty(node, join, cause, code):
    job = "trap '' TERM; sleep 600 & (setsid sh -c 'echo runs; exec sleep 6000' &); wait"
    process = await join(cause, "--candidate=me", "--stop-timeout=100ms", "--", "sh", "-c", job)
    assert await process.stdout.readline() == b"runs\n"
    if cause == "giveup":
        await (await node.connect()).ask(election.GIVE_UP, election.ElectionEndRequest(cause, "me"))
    else:
        process.send_signal(signal.Signals[cause])
    _, errors = await process.communicate()  # `sleep` has the pipes too
    assert process.returncode == code
    lines = errors.splitlines()
    assert cause == "SIGKILL" or lines.pop() == b"the command was cut off"
    last = {"giveup": [b"lost"], "SIGKILL": []}.get(cause, [b"warning:"])
    assert [line.split()[0] for line in lines] == [b"waiting", b"on_duty", *last]


async def test_command_ends_with_a_duty_that_is_lost_while_it_starts(tmp_path, monkeypatch):
    os.mkfifo(fifo := tmp_path / "pid")
    pids = []

    class SlowPopen(subprocess.Popen):
        def __init__(self, *words, **options):
            super().__init__(*words, **options)
            pids.append(int(fifo.read_text()))
            running.cancel()

    monkeypatch.setattr(subprocess, "Popen", SlowPopen)
    running = asyncio.create_task(Job(["sh", "-c", 'echo $$ > "$0"; exec sleep 600', str(fifo)], 600).run(Duty("token", 0)))
    await asyncio.wait([running])
    assert running.cancelled()
    with pytest.raises(ProcessLookupError):
        os.kill(pids[0], signal.SIGKILL)


async def test_command_may_have_run_if_its_parent_is_killed_before_it_has_told_of_the_start(tmp_path, monkeypatch):
    (python := tmp_path / "python").write_text("#!/bin/sh\nkill -9 $$\n")
    python.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(python))
    job = Job(["true"], 600)
    assert await job.run(Duty("token", 0)) == 128 + signal.SIGKILL
    assert (job.outcome, job.has_ended) == ("may have run", False)


async def test_command_that_cannot_be_started_is_named(join, tmp_path):
    (tmp_path / "job").touch(mode=0o700)
    _, errors = await (await join("broken", "--", str(tmp_path / "job"))).communicate()
    assert b"cannot be started: Exec format error" in errors


async def test_join_without_a_command_stands_by_again_after_a_loss(node, join):
    process = await join("again", "--candidate=me", "--json")
    lines = [json.loads(await process.stdout.readline()) for _ in range(2)]
    await (await node.connect()).ask(election.GIVE_UP, election.ElectionEndRequest("again", "me"))
    lines += [json.loads(await process.stdout.readline()) for _ in range(3)]
    assert [line["state"] for line in lines] == ["waiting", "on_duty", "lost", "waiting", "on_duty"]
    assert lines[1]["token"] < lines[4]["token"]
