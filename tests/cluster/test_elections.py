"""Election groups on three linked nodes, with and without a Raft group behind them."""

import asyncio
import sys

import pytest
import pytest_asyncio

from tests.cluster.mesh_rig import PATIENT, TRIANGLE, MeshRig
from tests.cluster.test_raft import NAMES, group

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOLDER = """
import asyncio, sys, majula
async def main(address, group, overtime_ms, backed_by):
    async with majula.connect(address) as client:
        async with client.election(group, base_overtime_ms=int(overtime_ms), backed_by=backed_by) as duty:
            print(duty.token, flush=True)
            await duty.lost()
asyncio.run(main(*sys.argv[1:]))
"""
HOUR_MS = 3_600_000
"""With this timeout, a test shows that nobody has waited for it."""


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory):
    folder = tmp_path_factory.mktemp("elections")
    async with MeshRig(folder, TRIANGLE, more={"*": PATIENT, **{name: group(folder / name) for name in NAMES}}) as mesh:
        yield mesh


async def next_token(client, name, **options):
    async with client.election(name, **options) as duty:
        return duty.token


async def until_states(client, name, states):
    while [line.state for line in (await client.elections()).candidates if line.group == name] != states:
        await asyncio.sleep(0.02)


@pytest.mark.parametrize(("backed_by", "overtime_ms"), [("orders", 5_000), ("", HOUR_MS)])
async def test_program_at_another_node_takes_over_from_a_killed_one(mesh, backed_by, overtime_ms):
    name, client = f"killed{backed_by}", await mesh.client("b")
    words = (mesh.nodes["a"].address(), name, str(overtime_ms), backed_by)
    holder = await asyncio.create_subprocess_exec(sys.executable, "-c", HOLDER, *words, stdout=asyncio.subprocess.PIPE)
    try:
        first = (await holder.stdout.readline()).decode().strip()
        second = asyncio.create_task(next_token(client, name, base_overtime_ms=overtime_ms, backed_by=backed_by))
        await until_states(client, name, ["on_duty", "standby"])
        assert not second.done()
    finally:
        holder.kill()
        await holder.wait()
    assert "" < first < await second


@pytest.mark.parametrize("backed_by", ["", "orders"])
async def test_holder_that_leaves_hands_over_at_once(mesh, backed_by):
    name, options = f"left{backed_by}", {"base_overtime_ms": HOUR_MS, "backed_by": backed_by}
    one, other = await mesh.client("a"), await mesh.client("c")
    async with one.election(name, **options) as duty:
        second = asyncio.create_task(next_token(other, name, **options))
        await until_states(one, name, ["on_duty", "standby"])
        assert duty.is_valid
    assert not duty.is_valid
    assert await second > duty.token
