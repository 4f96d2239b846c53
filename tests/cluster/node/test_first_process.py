"""A node as the first process of a container, which gets no signal without a handler."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from majula.testing import free_ports
from tests.netns.needs import missing
from tests.waiting import TIMEOUT_S

MAJULA = str(Path(sys.executable).with_name("majula"))
REPOSITORY = Path(__file__).parents[3]

# The process sends itself SIGTERM at the first import of a module, or after the exec of a program with this word.
HOOK = """
import os, signal, sys

kind, word = os.environ["STOP_AT"].split()
BETWEEN = "import os, sys; os.kill(1, 15); os.execv(sys.argv[1], sys.argv[1:])"

def hook(event, arguments):
    if event == kind == "import" and os.getpid() == 1 and arguments[0] == word:
        os.kill(1, signal.SIGTERM)

def execv(path, words, real=os.execv):
    real(path, [path, "-I", "-S", "-c", BETWEEN, *words] if kind == "exec" and word in str(words) else words)

sys.addaudithook(hook)
os.execv = execv
"""


@pytest.mark.parametrize(
    ("command", "processes", "moment"),
    [
        ([MAJULA, "node", "run", "node.yaml"], "separate", "import majula.api.cli.exits"),
        ([MAJULA, "node", "run", "node.yaml"], "separate", "exec majula.runner"),
        ([MAJULA, "node", "run", "node.yaml"], "compact", "import majula.runner.forked_tree"),
        ([MAJULA, "node", "run", "node.yaml"], "single", "exec watchdog"),
        ([MAJULA, "signaling", "run"], "", "import majula.api.cli.exits"),
        ([MAJULA, "up", "--foreground"], "", "import majula.api.cli.exits"),
        ([MAJULA, "up", "--foreground"], "", "import majula.admin.commands"),
        ([sys.executable, REPOSITORY / "run_node.py", "node.yaml"], "separate", "import majula.actorsystem.rundir"),
        ([sys.executable, REPOSITORY / "run_signaling.py"], "", "import majula.actorsystem.rundir"),
    ],
)
def test_sigterm_during_the_start_ends_the_node_as_at_any_other_time(tmp_path, command, processes, moment):
    if reason := missing():
        pytest.skip(reason)
    (tmp_path / "sitecustomize.py").write_text(HOOK)
    (tmp_path / "node.yaml").write_text(
        f"data_dir: data\nrun_dir: {tmp_path}/r\nprocesses: {processes}\nmajula_servers: [{{port: {free_ports(1)[0]}}}]\n"
    )
    variables = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "PYTHONPATH": str(tmp_path), "STOP_AT": moment}
    container = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
    script = 'ip link set lo up && exec "$@"'
    done = subprocess.run(
        [*container, "sh", "-c", script, "-", *command],
        cwd=tmp_path,
        env=variables,
        capture_output=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
