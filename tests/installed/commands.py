"""Runs the commands of an installation, and checks that its node starts, answers and stops."""

import json
import subprocess
from contextlib import closing
from http.client import HTTPConnection

import majula
from majula.api.http.javascript_client import join_modules
from tests.cluster.rigs.node_rig import free_ports
from tests.waiting import TIMEOUT_S


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def get(port, path):
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()


def status_of(port, path):
    return get(port, path)[0]


def up_and_down():
    (port,) = free_ports(1)
    try:
        assert f"console  http://127.0.0.1:{port}/majula/console" in run("majula", "up", "--port", str(port))
        assert json.loads(run("majula", "status", "--json"))["version"] == majula.__version__
        assert run("majula", "console", "--no-browser").startswith(f"http://127.0.0.1:{port}/majula/console#sign-in=")
        assert [status_of(port, f"/majula/console/{name}") for name in ("", "signin.js")] == [200, 200]
        assert get(port, "/majula/client.js") == (200, join_modules().encode())
    finally:
        assert " is down" in run("majula", "down")
