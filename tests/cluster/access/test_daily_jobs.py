"""`nodes`, `share` and `allow` between real nodes. The commands that refusals print are run as printed."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shlex
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from majula.testing import Mesh
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.forks import MAJULA
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh() -> AsyncIterator[Mesh]:
    async with Mesh(("laptop", "vps", "home"), extra=PATIENT) as found:
        yield found


async def run(mesh: Mesh, node: str, line: str, *, code: int | None = 0) -> str:
    """The output of a command at a node. code: None: any failure."""
    process = await asyncio.create_subprocess_exec(
        *(*MAJULA, *shlex.split(line)),
        env={**os.environ, "MAJULA_ADDRESS": mesh.nodes[node].address()},
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output = (await process.communicate())[0].decode()
    assert process.returncode if code is None else process.returncode == code, output
    return output


async def grant(mesh: Mesh, line: str) -> str:
    """Let home refuse a command of the laptop, and run there what the refusal prints."""
    refusal = await run(mesh, "laptop", line, code=None)
    printed = re.search("run `majula (.*?)` there", refusal)
    assert printed, refusal
    assert "warning" not in await run(mesh, "home", printed[1])
    return printed[1]


async def until_home_is(mesh: Mesh, health: str) -> str:
    client = await mesh.connect("laptop")
    async with asyncio.timeout(TIMEOUT_S):
        while (home := (await client.nodes())[0]).health != health:
            await asyncio.sleep(0.1)
    return home.reason


async def test_refused_copy_works_after_the_printed_share(mesh: Mesh, tmp_path: Path) -> None:
    folder = tmp_path / "my photos"
    folder.mkdir()
    copy = shlex.join(("cp", __file__, f"home:{folder}/copy"))
    command = await grant(mesh, copy)
    await run(mesh, "laptop", copy)
    assert (folder / "copy").exists()
    assert f"{folder}  laptop  yes" in await run(mesh, "home", "share list")
    await run(mesh, "home", f"{command} --remove")
    await run(mesh, "laptop", copy, code=None)


async def test_refused_request_works_after_the_printed_allow(mesh: Mesh) -> None:
    command = await grant(mesh, "expose home:9")
    await run(mesh, "laptop", "expose home:9")
    assert re.search(r"127.0.0.1 +9 +\*", await run(mesh, "home", "expose"))
    await run(mesh, "home", f"{command} --remove")
    await run(mesh, "laptop", "expose home:9", code=4)


async def test_refused_call_works_after_the_printed_allow(mesh: Mesh) -> None:
    await (await mesh.connect("home")).allow("laptop", ("call:time",), remove=True)
    await grant(mesh, "call time --provider init --node home")
    await run(mesh, "laptop", "call time --provider init --node home")


async def test_health_of_a_node_behind_another_follows_its_state(mesh: Mesh) -> None:
    file = mesh.nodes["home"].config
    text = file.read_text()
    file.write_text(text + "\nno_such_key: 1\n")
    async with asyncio.timeout(TIMEOUT_S):
        while "configuration" not in await until_home_is(mesh, "degraded"):
            await asyncio.sleep(0.1)
    file.write_text(text)
    await until_home_is(mesh, "healthy")
    home = json.loads(await run(mesh, "laptop", "nodes --json"))["nodes"][0]
    assert home["way"] == "relayed" and home["rtt_ms"] > 0


async def test_absent_member_is_remembered_over_a_restart_until_it_is_forgotten() -> None:
    async with Mesh(("laptop", "home"), extra=PATIENT) as mesh:
        laptop = mesh.nodes["laptop"]
        await mesh.nodes["home"].stop()
        await until_home_is(mesh, "unreachable")
        before = (await (await laptop.connect()).nodes())[0]
        laptop.process.terminate()
        await laptop.ended()
        said = len(laptop.events)
        await laptop.start()
        await laptop.until_said("node.ready", after=said)
        assert before.last_seen and before.last_seen in await run(mesh, "laptop", "nodes --all")
        client = await laptop.connect()
        assert len(await client.nodes()) == 1
        assert "\nalso unreachable: home" in await run(mesh, "laptop", "nodes")
        async with asyncio.timeout(TIMEOUT_S):
            while "1 unreachable: home" not in await run(mesh, "laptop", "status"):
                await asyncio.sleep(0.2)
        await run(mesh, "laptop", "node forget home")
        assert "home" not in await run(mesh, "laptop", "nodes")
        assert len(await client.nodes(all=True)) == 1


async def test_expose_names_who_loses_access_and_add_keeps_them(mesh: Mesh) -> None:
    async def exposed() -> list[str]:
        return next(
            one["nodes"] for one in json.loads(await run(mesh, "home", "expose --json"))["exposed"] if "7" in one["ports"]
        )

    await run(mesh, "home", "expose 7")
    assert "lose access: home, vps, every other node" in await run(mesh, "home", "expose 7 --to laptop")
    assert "warning" not in await run(mesh, "home", "expose localhost:7 --to vps --add")
    assert await exposed() == ["laptop", "vps"]
    assert "warning" not in await run(mesh, "home", "expose 7 --to 'lap*,vps' --dry-run")
    assert "needs the nodes" in await run(mesh, "home", "expose 7 --add", code=2)

    for answer, code, nodes in ((b"\n", 1, ["laptop", "vps"]), (b"y\n", 0, ["Laptop"])):
        screen, terminal = os.openpty()
        os.write(screen, answer)
        process = await asyncio.create_subprocess_exec(
            *(*MAJULA, "expose", "7", "--to", "Laptop"),
            env={**os.environ, "MAJULA_ADDRESS": mesh.nodes["home"].address()},
            **dict.fromkeys(("stdin", "stdout", "stderr"), terminal),
        )
        assert await process.wait() == code
        shown = os.read(screen, 1 << 16).decode()
        os.close(screen)
        os.close(terminal)
        assert "no node Laptop is known here; did you mean laptop?" in shown
        assert "lose access: laptop, vps; with --add they keep it" in shown
        assert await exposed() == nodes
