"""Today's files replace those of a release while its programs run. Each of them then does its next job."""

import asyncio
import os
import shutil
import signal
import sys
from asyncio.subprocess import PIPE

import pytest

import majula
from majula.runner.exits import CRASHED
from majula.testing import Node
from tests.cluster.rigs.raft_rig import until_states
from tests.releases import REPOSITORY, SURVIVING_UPDATES, release_tree
from tests.waiting import until

MAJULA = ("-m", "majula.api.cli.start")
WORKER = """
import os, majula

def handle(job):
    if job.payload == "crash":
        os._exit(1)
    if job.payload == "refuse":
        raise majula.GiveUp("it is refused")
    print(job.payload, majula.__version__, flush=True)

if __name__ == "__main__":
    with majula.sync.connect() as client:
        client.store("jobs").consume("python", handle, processes=True, concurrency=1)
        client.run_until_stopped()
"""
SAVING = "trap 'echo saved; exit 0' TERM; echo serving; while :; do sleep 0.05; done"


class Installation:
    """The one installation of a machine, and the programs that run from it."""

    def __init__(self, folder, address):
        self._folder = folder
        self._variables = {"PYTHONPATH": str(folder / "site"), "MAJULA_ADDRESS": address}
        self._started = []

    async def install(self, tree):
        """Replace all files, as pip does."""
        # A blocked loop would lose the test's duties, and a standby would begin its job among half of the files.
        await asyncio.to_thread(self._replace_files, tree)

    def _replace_files(self, tree):
        package = self._folder / "site/majula"
        if package.exists():
            shutil.rmtree(package)
        shutil.copytree(tree / "majula", package, ignore=shutil.ignore_patterns("node_modules", "*.tmp", "*.pyc.*"))

    async def start(self, *words):
        process = await asyncio.create_subprocess_exec(
            sys.executable, *words, stdout=PIPE, stderr=PIPE, cwd=self._folder, env=os.environ | self._variables
        )
        self._started.append(process)
        return process

    async def close(self):
        for process in self._started:
            if process.returncode is None:
                process.kill()
            await process.communicate()


@pytest.fixture
async def node(tmp_path_factory):
    extra = "processes: compact\nstores: [{name: jobs, attempts: 1}, {name: scripts}]"
    async with Node(tmp_path_factory.mktemp("n"), extra=extra) as started:
        yield started


@pytest.fixture
async def machine(node, tmp_path):
    installation = Installation(tmp_path, node.address())
    yield installation
    await installation.close()


async def next_line(process):
    line = await process.stdout.readline()
    assert line, (await process.stderr.read()).decode()
    return line.decode().strip()


async def ending(process):
    """Return the exit code, the rest of the output, and the last line of standard error."""
    output, errors = await process.communicate()
    return process.returncode, output.decode(), errors.decode().rstrip().rpartition("\n")[2]


@pytest.mark.parametrize("release", SURVIVING_UPDATES)
async def test_running_programs_of_a_release_do_their_next_jobs_after_an_update(release, node, machine, tmp_path):
    client = await node.connect()
    jobs = client.store("jobs")
    await machine.install(release_tree(release))
    (tmp_path / "worker.py").write_text(WORKER)
    worker = await machine.start("worker.py")
    has_command_workers = release != "0.4.0"  # There, only `reply` runs a command for each request.
    if has_command_workers:
        commands = await machine.start(*MAJULA, "store", "consume", "scripts", "shell", "--", "sh", "-c", "cat; echo")
    replier = await machine.start(*MAJULA, "reply", "echo", "--", "cat")

    async with client.election("once"), client.election("service"):
        once = await machine.start(*MAJULA, "elect", "join", "once", "--", "echo", "done")
        service = await machine.start(*MAJULA, "elect", "join", "service", "--", "sh", "-c", SAVING)
        await until_states(client, "once", ["on_duty", "standby"])
        await until_states(client, "service", ["on_duty", "standby"])
        await jobs.append("t", "before", timeout_s=60)
        assert await next_line(worker) == f"before {release}"
        if has_command_workers:
            await client.store("scripts").append("t", "before", timeout_s=60)
            assert await next_line(commands) == "before"
        assert (await replier.stderr.readline()).startswith(b"offering")
        await machine.install(REPOSITORY)

    code, output, last_line = await ending(once)
    assert (code, output, last_line.split()[0]) == (0, "done\n", "on_duty")
    assert await next_line(service) == "serving"
    service.terminate()
    assert await ending(service) == (-signal.SIGTERM, "saved\n", "the command was cut off")

    for payload in ("crash", "refuse", "after"):
        await jobs.append("t", payload)
    assert await next_line(worker) == f"after {majula.__version__}"
    await until(lambda: client.store("jobs-dead").peek(), lambda dead: "it is refused" in str(dead))
    assert await client.call("echo", "after") == "after"
    stopping = [worker, replier]
    if has_command_workers:
        await client.store("scripts").append("t", "after")
        assert await next_line(commands) == "after"
        stopping.append(commands)
    for process in stopping:
        process.terminate()
        code, _, last_line = await ending(process)
        assert code == 0, last_line


@pytest.mark.parametrize("release", SURVIVING_UPDATES)
async def test_node_of_one_process_that_crashes_after_an_update_ends_and_names_the_update(release, tmp_path):
    machine = Installation(tmp_path, "")
    await machine.install(release_tree(release))
    async with Node(extra="processes: single", environment={"PYTHONPATH": str(tmp_path / "site")}) as node:
        pid = await node.pid("router")
        await machine.install(REPOSITORY)
        os.kill(pid, signal.SIGKILL)
        assert await node.ended() == CRASHED  # a service manager then starts the new version
        assert "another version is installed by now: start the node again" in node.log_text()
