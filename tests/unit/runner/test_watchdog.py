"""The watchdog with children that only speak its lines, and the restart budget in what it keeps."""

import json
import os
import signal
import socket
import subprocess
import sys

import pytest

from majula.config import load_node_config
from majula.config.actor import config_settings
from majula.runner.plan import make_plan
from majula.runner.single import RestartState
from tests import starving

WATCHDOG = "from majula.runner import watchdog; watchdog.TICK_S = 0.05; watchdog._STARTING_TICKS = 2000; watchdog.main()"
CHILD = """
import os, sys, time
pid, state, reason = sys.stdin.readline().rstrip("\\n").split(" ", 2)
def say(line): print(line, flush=True)
def log(line): print(line, file=sys.stderr, flush=True)
"""


def start(program, *, before="", log_file="", hung_ticks=3, **options):
    order = {
        "command": [sys.executable, "-I", "-S", "-c", CHILD + program],
        "state": "first",
        "hung_ticks": hung_ticks,
        "stop_signals": [signal.SIGTERM],
        "reload_signals": [signal.SIGHUP],
        "log_file": log_file,
    }
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    watchdog = subprocess.Popen([sys.executable, "-c", before + WATCHDOG], text=True, **pipes | options)
    watchdog.stdin.write(json.dumps(order))
    watchdog.stdin.close()
    watchdog.stdin = None
    return watchdog


def run(program, **options):
    with start(program, **options) as watchdog:
        out, errors = watchdog.communicate()
    return watchdog.returncode, out, errors


def second_after(end):
    return f"""
if state == "first":
    say("keep second"); {end}
log(reason.partition(") ")[2]); say("exit 7")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("end", "reason"),
    [
        ("os.kill(os.getpid(), 9)", "was killed by SIGKILL"),
        ("sys.exit(0)", "ended with status 0"),
        ("say('alive'); time.sleep(600)", "hung: no answer for 0.15 s"),
        ("print('keep to', end='', flush=True); os._exit(1)", "ended with status 1"),
    ],
)
def test_next_child_gets_the_last_whole_state_and_the_reason(end, reason):
    assert run(second_after(end) + "log(state)") == (7, "", f"{reason}\nsecond\n")


@pytest.mark.slow
def test_child_that_waits_for_a_processor_is_not_killed():
    root = os.path.dirname(starving.__file__)
    program = f"sys.path.append({root!r}); from starving import starve; say('alive'); starve(1.5); say('exit 7')"
    assert run(program, hung_ticks=16) == (7, "", "")


def test_ctrl_c_does_not_interrupt_a_child_that_starts():
    assert run("os.kill(os.getpid(), 2); say('exit 7')") == (7, "", "")


def test_first_process_of_a_container_reaps_orphans():
    as_first = "import os; from majula.system import linux; linux.adopt_orphans(); os.getpid = lambda: 1; "
    program = """
orphan = os.popen("true & echo $!").read().strip()
while os.path.exists(f"/proc/{orphan}"):
    say("alive"); time.sleep(0.01)
say("exit 7")
"""
    assert run(program, before=as_first, hung_ticks=2000)[0] == 7


def test_exit_code_is_the_childs_word_also_if_sigchld_is_ignored():
    assert run("say('exit 69')", before="import signal; signal.signal(signal.SIGCHLD, signal.SIG_IGN); ")[0] == 69


def test_child_that_never_gets_as_far_as_its_state_is_started_three_times():
    code, _, errors = run("log('try'); sys.exit(1)")
    *tries, last = errors.splitlines()
    assert (code, tries) == (70, ["try"] * 3)
    assert last.startswith("majula: the node's process does not start: ")


def test_signals_are_passed_on_and_a_child_that_dies_after_a_stop_is_not_replaced():
    program = "say('keep x'); log('here'); log(sys.stdin.readline().strip()); log(sys.stdin.readline().strip()); sys.exit(1)"
    with start(program) as watchdog:
        for line, number in (("here\n", signal.SIGHUP), ("hangup\n", signal.SIGTERM)):
            assert watchdog.stderr.readline() == line
            watchdog.send_signal(number)
        assert (watchdog.stderr.read(), watchdog.wait()) == ("stop\n", 0)


def test_log_that_nobody_reads_holds_up_no_child_and_lost_lines_are_counted():
    program = "[log('x' * 200) for _ in range(5000)]; say('print \"written\"'); sys.stdin.readline(); log('last')"
    with start(program) as watchdog:
        assert watchdog.stdout.readline() == "written\n"
        lines = [watchdog.stderr.readline() for _ in range(1000)]
        watchdog.terminate()
        lines += watchdog.stderr.readlines()
    counts = [int(line.partition(" lines_dropped=")[2] or 0) for line in lines]
    assert lines[-1].startswith("last")
    assert sum(counts) == 5001 - len(lines) > 0


def test_log_file_is_appended_to_and_kept_short(tmp_path):
    log = tmp_path / "node.log"
    log.write_text("old line\n")
    short = "from majula.runner import log_writer; log_writer.LOG_BYTES = 10; "
    assert run("log('one'); log('two'); say('exit 0')", before=short, log_file=str(log)) == (0, "", "")
    assert (log.read_text(), (tmp_path / "node.log.1").read_text()) == ("two\n", "old line\none\n")


def test_systemd_hears_the_states_from_the_main_process():
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        variables = {"NOTIFY_SOCKET": "@" + systemd.getsockname()[1:].decode(), "WATCHDOG_USEC": "30000000"}
        with start("say('notify READY=1'); sys.stdin.readline()", env=os.environ | variables) as watchdog:
            assert systemd.recv(100) == b"WATCHDOG=1"
            while systemd.recv(100) != b"READY=1":
                continue
            watchdog.terminate()


def test_each_culprit_has_its_own_budget_which_outlasts_the_process(tmp_path):
    loaded = load_node_config(None, directory=tmp_path, keeps_name=False)
    state = RestartState("1", "n", config_settings(loaded), "", (), make_plan(loaded.config), 1.0, 0.0, False)
    for culprit in ("tunnel", "", *["nats"] * 6):
        state.note_end("failed", culprit)
        state = RestartState.decode(state.encode())
    assert {role: delay_s for role, (_, delay_s) in state.delays().items()} == {"tunnel": 0.0, "": 0.0, "nats": None}
    assert state.plan == make_plan(loaded.config)
