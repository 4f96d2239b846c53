"""The end of a process with its parent."""

import subprocess
import sys
import time

import psutil

CHILD = """
import os, sys
from majula.system.process import end_with_parent
end_with_parent(int(sys.argv[1]))
print(os.getpid(), flush=True)
sys.stdin.read()
"""
PARENT = """
import os, subprocess, sys
print(os.getpid(), flush=True)
child = subprocess.Popen([sys.executable, "-Pc", sys.argv[1], str(os.getpid())], stdin=subprocess.PIPE)
sys.stdin.read()
"""


def test_stopped_child_ends_with_its_killed_parent():
    command = [sys.executable, "-c", PARENT, CHILD]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as started:
        parent, child = (psutil.Process(int(started.stdout.readline())) for _ in range(2))
        child.suspend()
        while sys.platform != "win32" and child.status() != psutil.STATUS_STOPPED:
            time.sleep(0.01)  # only its parent can wait for that
        parent.kill()
        assert started.stdout.read() == b""
