"""Election groups on three linked nodes, with and without a Raft group behind them."""

import asyncio
import signal
import sys
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from majula.api.sdk.election import JOINS_AT_ONCE
from majula.election.operations import GIVE_UP, HOLD, JOIN, LEAVE, ElectionEndRequest, HeldDuty, HoldRequest
from majula.testing.processes import send
from tests.cluster.rigs.mesh_rig import PATIENT, TRIANGLE, MeshRig
from tests.cluster.rigs.node_rig import record_recovery
from tests.cluster.rigs.raft_rig import NAMES, group_section, until_states
from tests.waiting import TIMEOUT_S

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
    async with MeshRig(folder, TRIANGLE, more={"*": PATIENT, **{name: group_section(folder / name) for name in NAMES}}) as mesh:
        yield mesh


async def next_token(client, name, **options):
    async with client.election(name, **options) as duty:
        return duty.token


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
    assert await asyncio.wait_for(second, 25) > duty.token  # after 30 s, a candidate asks again anyway


@pytest.mark.parametrize("backed_by", ["", "orders"])
async def test_nobody_loses_duty_when_the_actor_is_killed(mesh, backed_by, request):
    name, options = f"restart{backed_by}", {"base_overtime_ms": HOUR_MS, "backed_by": backed_by}
    one, other = await mesh.client("a"), await mesh.client("b")
    async with one.election(name, **options) as duty:
        second = asyncio.create_task(next_token(other, name, **options))
        await until_states(other, name, ["on_duty", "standby"])
        seconds = await mesh.nodes["a"].harm("election_group", signal.SIGKILL)
        record_recovery("election_group", "SIGKILL", seconds, request.node.nodeid)
        await next_token(one, f"after-{name}", **options)  # the new actor has reached the other nodes, and the Raft group
        for client in (one, other):
            assert [line.token for line in (await client.elections(group=name)).candidates] == [duty.token, ""]
        assert duty.is_valid and not second.done()
    assert await second > duty.token


async def test_holder_loses_duty_by_its_own_clock_while_the_actor_is_paused(mesh):
    node, client = mesh.nodes["b"], await mesh.client("b")
    pid = await node.pid("election_group")
    async with client.election("paused", base_overtime_ms=1_000) as duty:
        send(pid, signal.SIGSTOP)
        assert await duty.lost() == "the node has not confirmed the duty in time"
        send(pid, signal.SIGCONT)
    assert await next_token(client, "paused", base_overtime_ms=1_000) > duty.token


@pytest.mark.parametrize(
    ("fault", "overtime_ms"), [("gateway killed", HOUR_MS), ("node killed", 5_000), ("node stopped", HOUR_MS)]
)
async def test_duty_ends_with_the_gateway_or_the_node_and_the_next_takes_over(mesh, fault, overtime_ms):
    name, at = fault.replace(" ", "-"), "a" if fault == "node stopped" else "c"
    node, other = mesh.nodes[at], await mesh.client("b")
    async with (await node.connect()).election(name, base_overtime_ms=overtime_ms) as duty:
        second = asyncio.create_task(next_token(other, name, base_overtime_ms=overtime_ms))
        await until_states(other, name, ["on_duty", "standby"])
        match fault:
            case "gateway killed":
                send(await node.pid(f"gateway:{node.ports[0]}"), signal.SIGKILL)
            case "node killed":
                await node.stop()
            case "node stopped":
                node.process.terminate()
                assert await node.ended() == 0
        await duty.lost()
        assert await asyncio.wait_for(second, TIMEOUT_S) > duty.token
    if fault != "gateway killed":
        await mesh.stop(at)
        await mesh.restart(at)
    await mesh.until_linked()


@pytest.mark.parametrize("backed_by", ["", "orders"])
async def test_duties_of_one_client_share_a_heartbeat_and_end_one_by_one(mesh, backed_by):
    client, other = await mesh.client("a"), await mesh.client("a")
    ask, held = client.ask, asyncio.Queue(1_000)

    async def noting(operation, request, **options):
        answer = await ask(operation, request, **options)
        if operation is HOLD:
            held.put_nowait(sum(map(bool, answer.valid_s)))
        return answer

    client.ask = noting
    async with AsyncExitStack() as stack:
        elections = [client.election(f"many{backed_by}{name}", base_overtime_ms=8_000, backed_by=backed_by) for name in "xyz"]
        first, *others = [await stack.enter_async_context(one) for one in elections]
        while await held.get() < 3:
            pass
        await other.ask(GIVE_UP, ElectionEndRequest(first.group, client.client_id))
        assert await first.lost() == "the duty was given up"
        until = max(duty.valid_until for duty in others)
        while min(duty.valid_until for duty in others) < until + 0.01:
            assert await held.get() >= 2


async def test_shared_heartbeat_waits_until_one_of_its_duties_ends(mesh):
    client = await mesh.client("a")
    async with client.election("waited", base_overtime_ms=HOUR_MS) as duty:
        request = HoldRequest("waited", (HeldDuty("waited", client.client_id, duty.token),), wait_s=60)
        assert (await client.ask(HOLD, request, timeout_s=50)).valid_s[0] > 3_000  # the first answer is news
        waiting = asyncio.create_task(client.ask(HOLD, request, timeout_s=50))
        for _ in range(2):
            await client.elections()
        assert not waiting.done()
    assert (await waiting).valid_s == (0.0,)


@pytest.mark.parametrize(("is_own", "has_token"), [(True, False), (False, True)])
async def test_shared_heartbeat_waits_on_when_a_holder_leaves_but_not_when_one_is_removed(mesh, is_own, has_token):
    client, other = await mesh.client("a"), await mesh.client("a")
    async with AsyncExitStack() as stack:
        removed = await stack.enter_async_context(client.election(f"removed{is_own}", base_overtime_ms=HOUR_MS))
        async with client.election(f"left{is_own}", base_overtime_ms=HOUR_MS) as left:
            duties = tuple(HeldDuty(duty.group, client.client_id, duty.token) for duty in (left, removed))
            await client.ask(HOLD, HoldRequest(left.group, duties))
            heartbeat = asyncio.create_task(client.ask(HOLD, HoldRequest(left.group, duties, wait_s=60)))
            await client.elections()
        removal = ElectionEndRequest(removed.group, client.client_id, removed.token if has_token else "")
        await (client if is_own else other).ask(LEAVE, removal)
        assert (await heartbeat).valid_s == (0.0, 0.0)


async def test_many_locks_that_are_asked_for_at_once_join_a_few_at_a_time(mesh, monkeypatch):
    client = await mesh.client("a")
    ask, joining, counts = client.ask, set(), []

    async def counting_ask(operation, request, **options):
        if operation is JOIN:
            joining.add(request.group)
            counts.append(len(joining))
        answer = await ask(operation, request, **options)
        joining.discard(request.group)
        return answer

    monkeypatch.setattr(client, "ask", counting_ask)
    await asyncio.gather(*(next_token(client, f"burst{number}", backed_by="orders") for number in range(2 * JOINS_AT_ONCE)))
    assert max(counts) == JOINS_AT_ONCE
