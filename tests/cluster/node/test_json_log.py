"""Where the log is JSON, standard error has nothing else."""

import json
import os
import pty
import socket
import subprocess
import sys

import pytest

from majula.testing import free_ports
from tests.waiting import TIMEOUT_S

# While a role starts, a library prints and warns, and a thread fails.
NOISE = """
import os, sys, threading, warnings

def fail():
    raise RuntimeError("of a thread")

def hook(event, arguments):
    if event == "import" and arguments[0] == "majula.actors.supervisor" and not hasattr(hook, "is_done"):
        hook.is_done = True
    if event == "open" and str(arguments[0]).endswith("tokens.json") and hasattr(hook, "is_done") and not os.path.exists("said"):
        os.mkdir("said")
        print("of a library", file=sys.stderr)
        warnings.warn("of Python")
        threading.Thread(target=fail).start()

sys.addaudithook(hook)
"""


def command(folder, text):
    (folder / "node.yaml").write_text(f"node_id: n\ndata_dir: data\nrun_dir: {folder}/r\n{text}\n")
    return [sys.executable, "-m", "majula.runner", "node.yaml"]


def refusal(folder, text):
    done = subprocess.run(command(folder, text), cwd=folder, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    return done.returncode, done.stderr.splitlines()


@pytest.mark.parametrize("processes", ["separate", "single"])
def test_reason_of_an_exit_is_an_event(tmp_path, processes):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        code, lines = refusal(tmp_path, f"processes: {processes}\nmajula_servers: [{{port: {taken.getsockname()[1]}}}]")
    (event,) = map(json.loads, lines)
    assert (code, event["event"], event["node"]) == (69, "node.failed", "n")
    assert "address in use" in event["reason"]


def test_problems_of_a_refused_file_are_events(tmp_path):
    code, lines = refusal(tmp_path, "nonsense: 1")
    problem, last = map(json.loads, lines)
    assert (code, problem["event"], last["event"]) == (78, "log.text", "node.failed")
    assert problem["reason"].startswith("node.yaml:4:1: ")


@pytest.mark.parametrize("text", ["nonsense: 1\nlog: {format: console}", "[no yaml"])
def test_refusal_is_plain_if_the_format_is_another_or_unknown(tmp_path, text):
    assert refusal(tmp_path, text)[1][-1] == "majula: the configuration cannot be used"


def test_refusal_is_plain_on_a_terminal(tmp_path):
    reading, terminal = pty.openpty()
    with open(reading, "rb", 0) as screen, open(terminal, "wb") as stderr:
        words = command(tmp_path, "nonsense: 1\nlog: {format: json}")
        subprocess.run(words, cwd=tmp_path, stderr=stderr, timeout=TIMEOUT_S, check=False)
        assert screen.read(4_096).startswith(b"node.yaml:4:1: ")


@pytest.mark.parametrize("processes", ["separate", "compact", "single"])
def test_what_python_and_libraries_print_is_json(tmp_path, processes):
    (tmp_path / "sitecustomize.py").write_text(NOISE)
    words = command(tmp_path, f"processes: {processes}\nmajula_servers: [{{port: {free_ports(1)[0]}}}]")
    missing = {"of a library", "of Python", "of a thread", "node.ready"}
    variables = os.environ | {"PYTHONPATH": str(tmp_path)}
    with subprocess.Popen(words, cwd=tmp_path, env=variables, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as node:
        try:
            while missing:
                event = json.loads(node.stderr.readline())
                missing = {text for text in missing if text not in str(event)}
        finally:
            node.terminate()
        assert [json.loads(line)["event"] for line in node.stderr][-1] == "node.stopped"
