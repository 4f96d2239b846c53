"""A command that was cut off, or whose job never ran, does not end with 0."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from asyncio.subprocess import PIPE

import psutil
import pytest
import pytest_asyncio
from click.testing import CliRunner

from majula.api.cli.main import main
from majula.election import operations as election
from majula.testing import Node
from tests.cluster.rigs.node_rig import REPOSITORY
from tests.cluster.rigs.terminal import MAJULA
from tests.waiting import POLL_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

JOIN = ("elect", "join", "--base-overtime-ms=3600000")
POLITE_JOB = ("--", "sh", "-c", "trap 'exit 0' TERM; echo $PPID; sleep 600 & wait")
"""Prints the pid of its parent, and answers SIGTERM with success."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory):
    async with Node(tmp_path_factory.mktemp("n"), node_id="a", extra="processes: compact") as found:
        client = await found.connect()
        await client.publish("door", "open", retain=True, ack=True)
        async with client.election("taken", base_overtime_ms=3_600_000):
            yield found


@pytest_asyncio.fixture(loop_scope="module")
async def start(node):
    """Starts a command as a process of its own."""
    started = []

    async def start(*words, program=MAJULA, **options):
        options = {"stdin": PIPE, "stdout": PIPE, "stderr": PIPE, "start_new_session": True} | options
        environment = os.environ | {"MAJULA_ADDRESS": node.address()}
        started.append(await asyncio.create_subprocess_exec(*program, *words, env=environment, cwd=REPOSITORY, **options))
        return started[-1]

    yield start
    for process in started:
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()


async def end_of(process):
    """The exit code, and the last line of standard error."""
    errors = await process.stderr.read()
    return await process.wait(), errors.decode().rstrip("\n").rpartition("\n")[2]


@pytest.mark.parametrize(
    ("words", "name", "code", "said"),
    [
        ((*JOIN, "term", *POLITE_JOB), "SIGTERM", -15, "the command was cut off"),
        ((*JOIN, "hup", *POLITE_JOB), "SIGHUP", -1, "the command was cut off"),
        ((*JOIN, "quit", *POLITE_JOB), "SIGQUIT", 131, "the command was cut off"),
        ((*JOIN, "taken", "--json", "true"), "SIGTERM", -15, "the command has not run"),
        ((*JOIN, "taken"), "SIGTERM", 0, ""),
        ((*JOIN, "taken", "--wait=1h"), "SIGTERM", -15, ""),
        (("sub", "door", "--retained", "--count=2"), "SIGINT", -2, ""),
        (("ping", "a", "--count=2", "--interval=1h"), "SIGINT", -2, ""),
        (("ping", "a", "--count=0"), "SIGINT", 0, ""),
    ],
)
async def test_signal_gives_0_only_where_nothing_was_left_to_finish(start, words, name, code, said):
    process = await start(*words)
    assert await process.stdout.readline()
    process.send_signal(signal.Signals[name])
    assert await end_of(process) == (code, said)


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ((*JOIN, "pipe", "--json", "true"), 141, "the command has not run"),
        (("sub", "door", "--retained", "--count=2"), 141, ""),
        (("why", "nobody"), 141, ""),
        (("why", "a"), 0, ""),
    ],
)
async def test_closed_pipe_gives_0_only_where_nothing_was_left_or_had_failed(start, words, code, said):
    reading, writing = os.pipe()
    os.close(reading)
    process = await start(*words, stdout=writing)
    os.close(writing)
    assert await end_of(process) == (code, said)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("elect join g -a {address} -- true", "the command has not run"),
        ("raft lock g L -a {address} -- true", "the command has not run"),
        ("raft backup g {folder}/copy -a {address}", ""),
        ("token create -s publish:a -a {address} -o {folder}/secret", ""),
        ("store backup jobs {folder}/copy -a {address}", ""),
    ],
)
async def test_signal_while_a_command_connects_is_no_success_and_leaves_no_file(start, tmp_path, words, said):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.setblocking(False)
        address = f"majula://127.0.0.1:{silent.getsockname()[1]}"
        process = await start(*words.format(address=address, folder=tmp_path).split())
        connection, _ = await asyncio.get_running_loop().sock_accept(silent)
        with connection:
            process.terminate()
            assert await end_of(process) == (-signal.SIGTERM, said)
    assert not os.listdir(tmp_path)


async def test_ctrl_c_ends_the_script_around_a_job(start):
    script = ("bash", "-c", '"$@"; echo the script goes on >&2', "bash", *MAJULA)
    process = await start(*JOIN, "script", *POLITE_JOB, program=script)
    assert await process.stdout.readline()
    os.killpg(process.pid, signal.SIGINT)
    assert await end_of(process) == (-signal.SIGINT, "the command was cut off")


async def test_job_whose_parent_process_is_stopped_is_no_success(start):
    process = await start(*JOIN, "parent", *POLITE_JOB)
    os.kill(int(await process.stdout.readline()), signal.SIGTERM)
    assert await end_of(process) == (143, "the command was cut off")


async def test_signal_after_a_loss_still_waits_for_the_end_of_the_job(node, start):
    job = "trap 'echo ending; read line' TERM; echo; sleep 600 & wait"
    process = await start(*JOIN, "twice", "--candidate=me", "--", "sh", "-c", job)
    assert await process.stdout.readline()
    await (await node.connect()).ask(election.GIVE_UP, election.ElectionEndRequest("twice", "me"))
    assert await process.stdout.readline() == b"ending\n"
    process.terminate()
    assert (await end_of(process))[1] == "the command was cut off"


async def test_job_under_nohup_outlasts_a_hangup_and_reads_standard_input(start):
    process = await start(*JOIN, "nohup", "sh", "--", "-c", "echo; read code; exit $code", program=("nohup", *MAJULA))
    assert await process.stdout.readline()
    process.send_signal(signal.SIGHUP)
    await process.communicate(b"42\n")
    assert process.returncode == 42


async def test_job_that_ends_with_0_while_join_is_paused_beyond_its_duty_is_no_success(node, start):
    process = await start("elect", "join", "--base-overtime-ms=1000", "paused", "--", "sh", "-c", "echo $PPID; read line")
    parent = psutil.Process(int(await process.stdout.readline()))
    process.send_signal(signal.SIGSTOP)
    process.stdin.write(b"\n")
    async with (await node.connect()).election("paused", base_overtime_ms=1_000):
        while parent.status() != psutil.STATUS_ZOMBIE:  # only the paused process is told
            await asyncio.sleep(POLL_S)
        process.send_signal(signal.SIGCONT)
        assert await end_of(process) == (1, "the command has ended with exit code 0, but perhaps after its duty")


@pytest.mark.parametrize("words", ["elect join g --", "elect join g df -h", "raft lock g L --", "raft lock g -- migrate"])
async def test_line_that_would_never_run_its_job_is_refused(tmp_path, words):
    ended = CliRunner().invoke(main, words, env={"MAJULA_ADDRESS": f"unix:{tmp_path}/none"})
    assert (ended.exit_code, "Usage:" in ended.stderr) == (2, True)


async def test_lines_that_were_published_across_a_lost_connection_are_no_success(node, start):
    client = await node.connect()
    arrived = await client.subscribe("lines", sync=True)
    connections = asyncio.Queue()

    async def copy(source, target):
        try:
            while chunk := await source.read(1 << 16):
                target.write(chunk)
        finally:
            target.close()

    async def relay(reader, writer):
        from_node, to_node = await asyncio.open_unix_connection(node.address().removeprefix("unix:"))
        connections.put_nowait(writer)
        await asyncio.gather(copy(reader, to_node), copy(from_node, writer), return_exceptions=True)

    async with await asyncio.start_server(relay, "127.0.0.1", 0) as server:
        process = await start("pub", "lines", "--lines", "-a", f"majula://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        process.stdin.write(b"1\n2\n")
        assert [(await anext(arrived)).payload for _ in range(2)] == [1, 2]
        (await connections.get()).close()
        await connections.get()
        process.stdin.write(b"3\n")
        assert (await anext(arrived)).payload == 3
        process.stdin.close()
        code, _ = await end_of(process)
    assert code == 3


@pytest.mark.parametrize("words", ["elect join -- g", "raft lock -- g L", "raft lock g -- -L"])
async def test_dashes_before_the_names_only_end_the_options(tmp_path, words):
    ended = await asyncio.to_thread(CliRunner().invoke, main, words, env={"MAJULA_ADDRESS": f"unix:{tmp_path}/none"})
    assert ended.exit_code == 3
