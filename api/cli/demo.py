"""`majula demo`: a few seconds with two private nodes, in a directory that is removed afterwards.

Each line is printed after its fact was checked. A fact that does not hold ends the demo with an error.
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import click

import majula
from majula import roles, system
from majula.api.cli.control import CONTROL, ask, status_at
from majula.api.cli.exits import Stopped, exit_on_error, unfinished
from majula.api.cli.help_page import Command
from majula.api.cli.requests import on_stop_signals
from majula.api.node_status import NodeStatus
from majula.errors import CallRefused, ConnectionLost, DeadlineExceeded, InternalError, InvalidRequest, Unavailable
from majula.system import programs
from majula.system.terminal import held_interrupts

Echo = Callable[[str], None]

_TIMEOUT_S = 120.0
"""The timeout of the whole show, of each request, and of each node's end: a guard against a hang, also on a slow and busy
machine."""

_POLL_S = 0.05
_GROUP = "settings"


@click.command(cls=Command)
@click.option("--keep", is_flag=True, help="Keep the directory of the demo.")
def demo(keep: bool) -> None:
    """Link two private nodes, show what they do, and stop."""
    with exit_on_error(), unfinished():
        if not system.RUNS_NODES:
            raise Unavailable(f"a node needs Linux, macOS or Windows, and this is {system.NAME}; run the demo in a container")
        asyncio.run(_run(click.echo, keep=keep))


class _Node:
    """A node's process. config: what its file has beside the name and the directories."""

    def __init__(self, name: str, folder: Path, config: dict[str, Any]) -> None:
        self.name = name
        self._run_dir = folder / name[0]  # the path of a socket must be short
        file = folder / f"{name}.yaml"
        own = {"node_id": name, "data_dir": f"{name}-data", "run_dir": str(self._run_dir)}
        file.write_text(json.dumps(own | config, indent=2, ensure_ascii=False), encoding="utf-8")
        self._log = folder / f"{name}.log"
        with held_interrupts(), self._log.open("wb") as log:
            self._process = subprocess.Popen(  # noqa: S603  # our own interpreter and a path of our own
                [sys.executable, "-P", "-m", "majula.runner", str(file)], cwd=folder, stdout=subprocess.DEVNULL, stderr=log
            )

    async def status(self) -> NodeStatus:
        """The status, once all roles run. The control socket answers before anything else of a node."""
        while self._process.poll() is None:
            status = await asyncio.to_thread(status_at, self._run_dir / CONTROL)
            if status is not None and status.state == "serving":
                return status
            await asyncio.sleep(_POLL_S)
        last = " ".join(self._log.read_text("utf-8", "replace").splitlines()[-3:])
        raise Unavailable(f"the demo's node {self.name} ended with exit code {self._process.returncode}: {last}")

    async def connect(self, client_id: str) -> majula.Client:
        address = (await self.status()).unix_socket
        assert address is not None  # else the client would look for any node
        return majula.connect(address, client_id=client_id, token="", timeout_s=_TIMEOUT_S)

    async def pid_of(self, role: str, *, other_than: int = 0) -> int:
        """The process of a role, once it runs."""
        while True:
            for line in (await self.status()).roles:
                is_running = line.state == "running" and line.is_fresh
                if line.role == role and is_running and line.pid != other_than:
                    return line.pid
            await asyncio.sleep(_POLL_S)

    async def begin_to_stop(self) -> None:
        if not programs.HAS_SIGNALS:
            with suppress(Unavailable):  # it has ended, or does not answer yet
                await asyncio.to_thread(ask, self._run_dir / CONTROL, {"command": "stop"})
                return
        self._process.terminate()

    def wait(self) -> int:
        """Wait for the end of the process, and return its exit code."""
        try:
            return self._process.wait(_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            return self._process.wait()


async def _run(echo: Echo, *, keep: bool) -> None:
    """Run the demo. Signals cancel only the show, so that none of them cuts the tidying short."""
    interrupted: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    def interrupt(number: int) -> None:
        if not interrupted.done():
            interrupted.set_result(number)

    on_stop_signals(interrupt)
    folder = Path(tempfile.mkdtemp(prefix="majula-demo-"))
    nodes: list[_Node] = []
    try:
        with ExitStack() as reserved:
            home, laptop, link = (reserved.enter_context(_reserved_port()) for _ in range(3))
            if not system.CAN_FORK_ROLES:
                reserved.close()  # only Linux lets a node listen meanwhile
            for name, config in _configurations(home, laptop, link).items():
                nodes.append(_Node(name, folder, config))
            await _until(interrupted, _show(nodes[0], nodes[1], echo))
    finally:
        for node in nodes:
            await node.begin_to_stop()
        codes = [await asyncio.to_thread(node.wait) for node in nodes]
        if keep:
            echo(f"kept: {folder}")
        else:
            await asyncio.to_thread(shutil.rmtree, folder)
    if interrupted.done():
        raise Stopped(interrupted.result())
    _expect("the exit codes of the nodes", codes, [0, 0])
    echo("\nboth nodes have drained and stopped (exit code 0); `majula up` starts one that stays")


async def _until(interrupted: asyncio.Future[int], work: Coroutine[None, None, None]) -> None:
    working = asyncio.create_task(work)
    await asyncio.wait((working, interrupted), timeout=_TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED)
    working.cancel()
    await asyncio.gather(working, return_exceptions=True)
    if interrupted.done():
        return
    if working.cancelled():
        raise DeadlineExceeded(f"the demo has not finished within {_TIMEOUT_S:g} s")
    working.result()


@contextmanager
def _reserved_port() -> Iterator[int]:
    """A port that Linux gives to no other connection meanwhile. A node can listen on it, because this socket does not."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        yield holder.getsockname()[1]


def _configurations(home: int, laptop: int, link: int) -> dict[str, dict[str, Any]]:
    """The settings of both nodes, given the ports of the two gateways and of the link."""
    both = {
        "token": secrets.token_hex(32),
        "log": {"level": "warning", "format": "console"},
        "raft": [{"group": _GROUP, "peers": ["home", "laptop"]}],
        **({"processes": "single"} if system.lacks_pidfd() else {}),
    }
    server = {"type": "server", "listen_addr": f"127.0.0.1:{link}"}
    client = {"type": "client", "remote_addr": f"127.0.0.1:{link}"}
    return {
        "home": {**both, "majula_servers": [{"port": home, "auth": "token"}], "channels": [server]},
        "laptop": {**both, "majula_servers": [{"port": laptop, "auth": "token"}], "channels": [client]},
    }


def _expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise InternalError(f"{what}: expected {expected!r}, got {actual!r}")


async def _show(home: _Node, laptop: _Node, echo: Echo) -> None:
    for node in (home, laptop):
        processes = {line.pid for line in (await node.status()).roles}
        where = f"{len(processes)} supervised processes" if len(processes) > 1 else "one process, below a watchdog"
        echo(f"node {node.name} is serving: its roles run in {where}")
    async with await home.connect("weather") as weather, await laptop.connect("reader") as reader:
        await _show_link(weather, reader, echo)
        await _show_topics(weather, reader, echo)
        await _show_calls(weather, reader, echo)
        await _show_messages(weather, reader, echo)
        await _show_tunnel(weather, reader, echo)
        await _show_key(weather, reader, echo)
        await _show_restart(home, weather, echo)


async def _show_link(weather: majula.Client, reader: majula.Client, echo: Echo) -> None:
    for client in (weather, reader):
        while not await client.routes(timeout_s=_TIMEOUT_S):  # noqa: ASYNC110  # each turn asks the node
            await asyncio.sleep(_POLL_S)
    links = [(link.peer, link.is_encrypted) for link in await reader.links(timeout_s=_TIMEOUT_S) if link.state == "up"]
    _expect("the links of laptop, and whether they use TLS", links, [("home", True)])
    echo("laptop is linked to home, with TLS; the program `weather` is at home, `reader` at laptop\n")


async def _show_topics(weather: majula.Client, reader: majula.Client, echo: Echo) -> None:
    readings = await reader.subscribe("weather.*", sync=True, timeout_s=_TIMEOUT_S)
    await weather.publish("weather.oslo", {"celsius": -3})
    message = await anext(readings)
    _expect("the publication", (message.topic, message.payload), ("weather.oslo", {"celsius": -3}))
    echo(f"topic    reader got {message.topic}: {message.payload}")


async def _show_calls(weather: majula.Client, reader: majula.Client, echo: Echo) -> None:
    async def convert(celsius: float) -> dict[str, float]:
        """Fahrenheit of Celsius."""
        if celsius < -273.15:
            raise CallRefused(f"{celsius} is below absolute zero")
        return {"fahrenheit": celsius * 9 / 5 + 32}

    await weather.register("convert", convert, sync=True, timeout_s=_TIMEOUT_S)
    result = await reader.call("convert", {"celsius": 28}, timeout_s=_TIMEOUT_S)
    _expect("the result", result, {"fahrenheit": 82.4})
    echo(f"call     convert(celsius=28) -> {result}")
    try:
        result = await reader.call("convert", {"celsius": -300}, timeout_s=_TIMEOUT_S)
    except InvalidRequest as error:
        echo(f"         convert(celsius=-300) -> {error.code}: {error.message}")
    else:
        _expect("the result", result, "an error")


async def _show_messages(weather: majula.Client, reader: majula.Client, echo: Echo) -> None:
    text = "is it raining in oslo?"
    state = await reader.send("weather", text, node="home", ttl_s=_TIMEOUT_S)
    message = await anext(weather.messages())
    _expect("the private message", (message.payload, state), (text, "delivered"))
    echo(f"message  weather got {message.payload!r} from {message.source}: {state}")


async def _show_tunnel(weather: majula.Client, reader: majula.Client, echo: Echo) -> None:
    async def shout(incoming: asyncio.StreamReader, outgoing: asyncio.StreamWriter) -> None:
        outgoing.write((await incoming.readline()).upper())
        outgoing.close()

    async with await asyncio.start_server(shout, "127.0.0.1", 0) as service:
        port = service.sockets[0].getsockname()[1]
        await weather.expose(str(port), timeout_s=_TIMEOUT_S)
        async with reader.tunnel("home", port) as address:
            incoming, outgoing = await asyncio.open_connection(*address.split(":"))
            outgoing.write(b"hello\n")
            answer = await incoming.read()
            outgoing.close()
    _expect("the answer through the tunnel", answer, b"HELLO\n")
    echo(f"tunnel   {address} of laptop led to port {port} of home: hello -> HELLO")


async def _show_key(weather: majula.Client, reader: majula.Client, echo: Echo) -> None:
    written = await reader.raft(_GROUP).put("unit", "celsius", timeout_s=_TIMEOUT_S)
    entry = await weather.raft(_GROUP).get("unit", timeout_s=_TIMEOUT_S)
    _expect("the key", (entry.value, written.durable), ("celsius", "2/2"))
    echo(f"key      reader put unit={entry.value} into a Raft group, on the disks of both nodes; weather read it")


async def _show_restart(home: _Node, weather: majula.Client, echo: Echo) -> None:
    role = roles.RAFT_GROUPS + _GROUP
    killed = await home.pid_of(role)
    os.kill(killed, programs.KILL)
    restarted = await home.pid_of(role, other_than=killed)
    is_single = not system.CAN_FORK_ROLES or system.lacks_pidfd()
    what = f"killed pid {killed}, the process with all roles" if is_single else f"kill -9 {killed}, the role {role}"
    echo(f"crash    {what} of home: it is back as pid {restarted}")
    entry = None
    while entry is None:
        try:
            entry = await weather.raft(_GROUP).get("unit", timeout_s=_TIMEOUT_S)
        except ConnectionLost, Unavailable:  # if the whole process has died, its clients and laptop must connect again
            await asyncio.sleep(_POLL_S)
    _expect("the key", entry.value, "celsius")
    echo(f"         the key is still there: unit={entry.value}")
