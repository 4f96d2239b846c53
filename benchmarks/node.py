"""A Majula node as a user starts it, `python run_node.py CONFIG`, in a private directory and on free ports."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

import majula
from benchmarks.scope import ROOT, Scope, wait_until
from majula.testing.processes import free_ports

_CONFIG = """\
node_id: {name}
data_dir: {directory}/data
run_dir: {directory}/run
majula_servers:
  - port: {port}
    auth: {auth}
    native:
      unix: {directory}/native.sock
      tcp: 127.0.0.1:{native_port}
{limits}{more}"""

# What the clients of the benchmark need, and no more. The rates are far above what is sent, but counted: those of each client,
# of the node, and of the token.
_SCOPES = ("publish:bench.>", "subscribe:bench.>", "call:bench.>", "register:bench.>", "send:>", "-publish:bench.secret")
_MESSAGES_PER_S = 1e7
_BYTES_PER_S = 6e10
_RATES = """\
limits:
  messages_per_s: 10000000
  bytes_per_s: 60000000000
  node_messages_per_s: 10000000
  node_bytes_per_s: 60000000000
"""

_SHED_SAMPLE = re.compile(r"^(\w*_shed_\w*)(?:\{.*\})? (\S+)", re.MULTILINE)

COMPACT = "processes: compact\n"
SINGLE = "processes: single\n"


class Node:
    """A running node; create it by `start`.

    Attributes:
        process: the runner. `scope.tree(process.pid)` is all of the node.
        started_in_s: seconds from the command to the first "ready" of `/majula/health`.
        unix, tcp, websocket: addresses for `majula.connect`.
        port, http: the gateway's HTTP port on 127.0.0.1, and its URL.
        token_file: file with a token that has the scopes of the benchmark; empty where there are no accounts.
    """

    def __init__(
        self, process: subprocess.Popen[bytes], *, started_in_s: float, directory: Path, port: int, native_port: int
    ) -> None:
        self.process = process
        self.started_in_s = started_in_s
        self.port = port
        self.unix = f"unix:{directory}/native.sock"
        self.tcp = f"majula://127.0.0.1:{native_port}"
        self.websocket = f"ws://127.0.0.1:{port}"
        self.http = f"http://127.0.0.1:{port}"
        self.token_file = ""


def start(
    scope: Scope,
    *,
    name: str = "bench",
    limits: str = "",
    more: str = "",
    auth: str = "none",
    has_accounts: bool = False,
    timeout_s: float = 30.0,
    checkout: Path = ROOT,
    environment: Mapping[str, str] | None = None,
) -> Node:
    """Start a node in `scope` and wait until it is ready.

    Args:
        name: its node id; each node of a scope has its own.
        more: further lines of configuration, YAML.
        auth: of the gateway, without `has_accounts`.
        has_accounts: clients need a token, and one is made; rates are limited. On the Unix socket the node's own user needs none
            and may do everything: what scopes cost is seen by TCP only.
        limits: YAML of the gateway's `limits`, indented by four.
        checkout: whose code the node runs.
        environment: further variables of its processes.
    Raises:
        StartFailed: it ended or was not ready within `timeout_s`.
    """
    port = free_port()
    native_port = free_port()
    directory = scope.directory / name
    directory.mkdir()
    config = directory / "node.yaml"
    config.write_text(
        _CONFIG.format(
            name=name,
            directory=directory,
            port=port,
            native_port=native_port,
            auth="token" if has_accounts else auth,
            limits=limits,
            more=more,
        )
        + (_RATES if has_accounts else "")
    )
    command = [sys.executable, str(checkout / "run_node.py"), str(config)]
    began = time.perf_counter()
    process = scope.spawn(command, name=name, environment=environment, directory=checkout)
    wait_until(lambda: is_ready(port), process, scope.log(name), timeout_s=timeout_s, poll_s=0.005)
    took_s = time.perf_counter() - began
    started = Node(process, started_in_s=took_s, directory=directory, port=port, native_port=native_port)
    if has_accounts:
        file = directory / "token"
        file.touch(mode=0o600)
        file.write_text(asyncio.run(_make_token(started.unix)))
        started.token_file = str(file)
    return started


async def _make_token(address: str) -> str:
    async with majula.connect(address) as client:  # on the Unix socket the node's own user may do everything
        made = await client.create_token(_SCOPES, note="benchmark", messages_per_s=_MESSAGES_PER_S, bytes_per_s=_BYTES_PER_S)
        return made.secret


def is_ready(port: int, *, path: str = "/majula/health", timeout_s: float = 1.0) -> bool:
    """Does the server at this port answer its health check with 200, on a new connection?"""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout_s)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.request("GET", path)
        return connection.getresponse().status == http.client.OK
    return False


def shed_counts(metrics: str) -> dict[str, int]:
    """What a node has shed for lack of memory, from the text of its metrics: the sum of each metric that is not 0."""
    counts: Counter[str] = Counter()
    for name, value in _SHED_SAMPLE.findall(metrics):
        counts[name] += round(float(value))
    return dict(+counts)


def free_port() -> int:
    """A TCP port on 127.0.0.1 that nobody uses now. Other benchmarks and tests leave it free while its node restarts."""
    return free_ports(1)[0]
