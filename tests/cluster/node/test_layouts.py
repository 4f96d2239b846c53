"""The folders of cluster_configs, and `majula cluster up`, which runs them."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
import socket
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

import majula
from majula.admin.local_cluster_files import node_files, prepare
from majula.config import load_node_config
from majula.runner.examples import prepare_example
from majula.system.programs import child_command
from majula.testing import free_ports
from tests.cluster.rigs.mesh_rig import until_all_see_all
from tests.crashes import read_line
from tests.waiting import TIMEOUT_S

LAYOUTS = Path(__file__).parents[3] / "cluster_configs"
FOLDERS = sorted(path.name for path in LAYOUTS.iterdir() if path.is_dir() and path.name != "templates")
_PORT = re.compile(r"(?<=port: )(?:18|29)\d{3}|(?<=127\.0\.0\.1:)29\d{3}")


def test_every_folder_has_its_line_in_the_readme() -> None:
    readme = (LAYOUTS / "README.md").read_text()
    assert [name for name in FOLDERS if f"| `{name}/` |" not in readme] == []


def test_no_two_folders_share_a_port() -> None:
    of: dict[str, set[str]] = {}
    for path in LAYOUTS.glob("*/*.yaml"):
        if path.parent.name != "templates":
            for line in path.read_text().splitlines():
                if found := re.search(r"- port: (\d+)|listen_addr: 127\.0\.0\.1:(\d+)", line):
                    of.setdefault(found[1] or found[2], set()).add(str(path))
    assert {port: files for port, files in of.items() if len(files) > 1} == {}


def moved(name: str, folder: Path) -> dict[str, int]:
    """A copy of the layout on free ports: others may use its own. The gateway's port of each node, by name."""
    shutil.copytree(LAYOUTS / name, folder)
    texts = {path: path.read_text() for path in folder.glob("*.yaml")}
    used = sorted({port for text in texts.values() for port in _PORT.findall(text)})
    ports = dict(zip(used, free_ports(len(used)), strict=True))
    gateways = {}
    for path, text in texts.items():
        path.write_text(_PORT.sub(lambda found: str(ports[found[0]]), text))
        gateway = re.search(r"(?:- |metrics_)port: (\d+)", text)
        assert gateway is not None
        gateways[path.stem] = ports[gateway[1]]
    return gateways


class Cluster:
    """`majula cluster up`, and what it prints."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self.lines: list[str] = []

    async def until_printed(self, text: str) -> str:
        """The first line with it."""
        assert self.process.stdout is not None
        async with asyncio.timeout(TIMEOUT_S):
            while line := (await self.process.stdout.readline()).decode().rstrip("\n"):
                self.lines.append(line)
                if text in line:
                    return line
        raise AssertionError("\n".join(self.lines[-40:]))

    async def ended(self) -> int:
        """Its exit code; what it says meanwhile is read."""
        assert self.process.stdout is not None
        async with asyncio.timeout(TIMEOUT_S):
            self.lines += (await self.process.stdout.read()).decode().splitlines()
            return await self.process.wait()


@asynccontextmanager
async def up(folder: Path, data: Path) -> AsyncIterator[Cluster]:
    process = await asyncio.create_subprocess_exec(
        *child_command("majula.runner", ["cluster", str(folder), "--data", str(data)]),
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(LAYOUTS.parent)},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        limit=1 << 20,
    )
    cluster = Cluster(process)
    try:
        yield cluster
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGINT)
            process.send_signal(signal.SIGINT)
            await cluster.ended()
        for line in cluster.lines:
            read_line(line)


@pytest.mark.parametrize("name", [name for name in FOLDERS if name not in ("nats", "signaling")])
def test_nodes_of_a_layout_are_all_linked(name: str, tmp_path: Path) -> None:
    moved(name, tmp_path / name)
    members = prepare(node_files(tmp_path / name), tmp_path / "data")
    channels = {member.name: load_node_config(member.file, directory=tmp_path / "data").config.channels for member in members}
    owners = {channel.listen_addr: node for node, found in channels.items() for channel in found if channel.type == "server"}
    linked = {node: {node} for node in channels}
    for node, found in channels.items():
        for channel in found:
            if channel.type == "client":
                peer = owners[channel.remote_addr]
                assert channel.peer_id in ("", peer)
                together = linked[node] | linked[peer]
                linked |= dict.fromkeys(together, together)
    assert all(others == channels.keys() for others in linked.values())
    secret = [path for path in (tmp_path / "data").rglob("*") if path.suffix == ".key" or "token" in path.name]
    assert secret and all(stat.S_IMODE(path.stat().st_mode) == 0o600 for path in secret)


@pytest.mark.parametrize("name", ["authority", "pinned-keys"])
def test_example_finds_the_keys_that_cluster_up_has_made(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder, data = tmp_path / "cluster_configs" / name, tmp_path / "majula-clusters" / name
    moved(name, folder)
    (tmp_path / "run_node.py").touch()
    prepare(node_files(folder), data)
    monkeypatch.chdir(tmp_path)
    assert {prepare_example(file) for file in node_files(folder)} == {data}
    monkeypatch.chdir(data.rename(tmp_path / "own"))  # keys in the working directory stay in use
    assert {prepare_example(file) for file in node_files(folder)} == {None}


async def test_clients_of_two_nodes_that_know_each_others_keys_talk_until_ctrl_c(tmp_path: Path) -> None:
    gateways = moved("pinned-keys", tmp_path / "pinned-keys")
    async with up(tmp_path / "pinned-keys", tmp_path / "data") as cluster:
        await cluster.until_printed("cluster is ready")
        assert (await cluster.until_printed("look with")).rpartition(":")[2] in map(str, gateways.values())
        await until_all_see_all(gateways)
        async with (
            majula.connect(f"http://127.0.0.1:{gateways['a']}") as near,
            majula.connect(f"http://127.0.0.1:{gateways['c']}") as far,
        ):
            await far.register("double", lambda number: number * 2, sync=True)
            assert await near.call("double", 21) == 42
        cluster.process.send_signal(signal.SIGINT)
        assert await cluster.ended() == 0, "\n".join(cluster.lines[-40:])


async def test_ports_that_are_taken_are_named_before_anything_starts(tmp_path: Path) -> None:
    gateways = moved("pair", tmp_path / "pair")
    with socket.create_server(("127.0.0.1", gateways["a"])), socket.create_server(("127.0.0.1", gateways["b"])):
        async with up(tmp_path / "pair", tmp_path / "data") as cluster:
            assert await cluster.ended() == 69
    said = "\n".join(cluster.lines)
    assert f"127.0.0.1:{gateways['a']}" in said and f"127.0.0.1:{gateways['b']}" in said and "child.started" not in said


async def test_node_that_ends_by_itself_is_told_and_the_server_goes_on_at_its_printed_address(tmp_path: Path) -> None:
    moved("signaling", tmp_path / "signaling")
    (tmp_path / "signaling" / "a.yaml").unlink()  # the README's test links both nodes
    async with up(tmp_path / "signaling", tmp_path / "data") as cluster:
        address = (await cluster.until_printed(", unix:")).rpartition(", ")[2]
        await cluster.until_printed("cluster is ready")
        lock = (tmp_path / "data" / "majula-data" / "b" / "node.lock").read_text()
        os.kill(int(lock), signal.SIGKILL)
        assert "exit code -9" in await cluster.until_printed("ended by itself")
        async with majula.connect(address) as server:
            assert (await server.signaling_nodes()).key
        cluster.process.send_signal(signal.SIGTERM)
        assert await cluster.ended() == 247
