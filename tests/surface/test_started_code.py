"""After an update, running programs of a release start today's code. The two must still understand each other."""

import ast
import errno
import inspect
import os
import re
import signal
import socket
import subprocess
import sys
from importlib.util import find_spec

import msgspec
import psutil
import pytest

from majula.actors.proxy import acme
from majula.api.sdk import child
from majula.api.sdk.jobs import StoredMessage
from tests.releases import REPOSITORY, SURVIVING_UPDATES, release_tree
from tests.waiting import TIMEOUT_S

STARTED_MODULES = (
    "majula.runner.__main__",  # by units of services, by `majula.testing`, and by a node that checks its next start
    "majula.runner.single_node",  # by the watchdog
    "majula.runner.log_writer",  # by a runner whose writer has died
    "majula.actors.proxy.acme_order",  # by a node that renews a certificate
    "majula.api.cli.start",  # by the lines of `majula ssh --config`
    "majula.system.programs.child",
    "majula.system.programs.guard",
    "majula.system.programs.job",
    "majula.system.programs.worker",
)
SAVING = "trap 'echo saved; exit 9' TERM; echo; while :; do sleep 0.05; done"


@pytest.fixture(params=SURVIVING_UPDATES)
def release(request):
    return release_tree(request.param)


def definition(file, name):
    return next(node for node in ast.parse(file.read_text()).body if getattr(node, "name", "") == name)


def fields(file, name):
    return [encoded_name(line) for line in definition(file, name).body if isinstance(line, ast.AnnAssign)]


def encoded_name(line):
    """The name of a field, or the one that its `msgspec.field(name=...)` gives it."""
    names = [keyword.value.value for keyword in getattr(line.value, "keywords", ()) if keyword.arg == "name"]
    return names[0] if names else line.target.id


@pytest.mark.parametrize("module", STARTED_MODULES)
def test_module_that_is_started_by_its_name_keeps_that_name(module):
    assert find_spec(module)


@pytest.mark.parametrize("name", ["begin", "load", "run"])
def test_child_accepts_the_arguments_of_a_released_worker(release, name):
    released = [argument.arg for argument in definition(release / "api/sdk/child.py", name).args.args]
    bound = inspect.signature(getattr(child, name)).bind(*released).arguments
    moved = {parameter: argument for parameter, argument in bound.items() if parameter != argument}
    assert moved in ({}, {"stack_pipe": "worker"})  # `begin` knows where 0.4.0 has the pid


def test_job_of_a_released_worker_can_be_unpickled(release):
    released = fields(release / "api/sdk/jobs.py", "StoredMessage")
    message = StoredMessage(*released)  # Pickle passes the fields by their position.
    assert [getattr(message, name) for name in released] == released


def test_released_worker_can_unpickle_a_failure(release):
    assert list(child.Failure._fields) == fields(release / "api/sdk/child.py", "Failure")


@pytest.mark.parametrize("struct", [acme.Order, acme.OrderResult])
def test_order_of_a_certificate_keeps_its_released_fields_and_requires_no_other(release, struct):
    released = set(fields(release / f"{struct.__module__.replace('.', '/')}.py", struct.__name__))
    required = {field.name for field in msgspec.structs.fields(struct) if field.required}
    assert required <= released <= set(struct.__struct_encode_fields__)


def test_guard_kills_the_commands_that_a_released_worker_has_begun_and_not_ended():
    with (
        subprocess.Popen(["sleep", "600"], process_group=0) as begun,
        subprocess.Popen(["sleep", "600"], process_group=0) as ended,
    ):
        lines = f"+{begun.pid}\n+{ended.pid}\n-{ended.pid}\n"
        subprocess.run([sys.executable, "-P", "-m", "majula.system.programs.guard"], input=lines, text=True, check=False)
        begun.terminate()
        ended.terminate()
    assert (begun.returncode, ended.returncode) == (-signal.SIGKILL, -signal.SIGTERM)


def run_parent(*command, stop=None, options=()):
    """Play a `join`, and return what `job.py` has told it, with PID for the pid, and what the command has printed.

    stop: a line for the parent, or a signal, after the command's first line.
    """
    ours, theirs = socket.socketpair()
    words = [sys.executable, "-P", REPOSITORY / "majula/system/programs/job.py", *options, str(theirs.fileno()), *command]
    with theirs, subprocess.Popen(words, pass_fds=[theirs.fileno()], stdout=subprocess.PIPE, text=True) as parent, ours:
        theirs.close()
        parent.stdout.readline()
        if isinstance(stop, bytes):
            ours.sendall(stop)
        elif stop is not None:
            parent.send_signal(stop)
        output = parent.stdout.read()
        return re.sub(r"^\d+", "PID", ours.recv(1_024).decode()), output


@pytest.mark.parametrize(
    ("script", "stop", "told", "output"),
    [
        # 0.4.0 says that the command has not run if any other word follows the pid.
        ("exit 3", None, "PID ended", ""),
        (SAVING, b"\n", "PID", "saved\n"),
        (SAVING, signal.SIGTERM, "PID", "saved\n"),
        # 0.5.0 names a time, and reads the last word.
        (SAVING, b"600.000000\n", "PID 9", "saved\n"),
        ("trap '' TERM; echo; exec sleep 600", b"0.000000\n", "PID killed", ""),
    ],
)
def test_parent_of_a_command_tells_each_released_join_only_words_that_it_knows(script, stop, told, output):
    assert run_parent("sh", "-c", script, stop=stop) == (told, output)


def test_parent_keeps_its_option_for_the_mixed_kill_mode():
    script = "trap 'exit 9' TERM; (trap 'echo signalled' TERM; echo; sleep 600) & wait"
    assert run_parent("sh", "-c", script, stop=b"600.000000\n", options=["--mixed"]) == ("PID 9", "")


def test_parent_kills_the_command_if_join_goes_during_the_time_that_it_has_named():
    ours, theirs = socket.socketpair()
    script = "trap 'echo stopping' TERM; echo; while :; do sleep 0.05; done"
    words = [sys.executable, "-P", REPOSITORY / "majula/system/programs/job.py", str(theirs.fileno()), "sh", "-c", script]
    with theirs, subprocess.Popen(words, pass_fds=[theirs.fileno()], stdout=subprocess.PIPE, text=True) as parent, ours:
        parent.stdout.readline()
        pid = int(ours.recv(1_024))  # Otherwise Linux reports a reset, where other systems report the end of the stream.
        ours.sendall(b"3600.000000\n")
        assert parent.stdout.readline() == "stopping\n"
        ours.close()
        try:
            parent.wait(TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.kill(pid, signal.SIGKILL)
            raise
    assert not psutil.pid_exists(pid)


def test_parent_tells_why_a_command_cannot_start_by_number_and_in_words(tmp_path):
    told, _ = run_parent(tmp_path / "missing")
    assert told == f"failed {errno.ENOENT} ({os.strerror(errno.ENOENT)})"
