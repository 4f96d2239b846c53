"""Each process of a node is killed, and each is stopped, while clients of both gateways talk: what clients, log and status show.

One node for all: every fault leaves it whole. One run a process and signal; the tests below look at what it showed. Times are
recorded in tests/results, not asserted.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Any

import pytest
import pytest_asyncio

from majula.errors import ConnectionLost, DeadlineExceeded, Draining, MajulaError, ProviderLost
from tests.blocking import VARIABLE, found_in
from tests.cluster.rigs.node_clients import GUARD_S, Clients, Load
from tests.cluster.rigs.node_rig import NodeRig, always_below, children, descendants, is_alive, record_recovery
from tests.waiting import POLL_S

on_the_nodes_loop = pytest.mark.asyncio(loop_scope="module")

HERE = "tests/cluster/faults/test_clients_faults.py"
ACTORS = ("config", "telemetry", "router", "topic_manager", "rpc_broker")
GATEWAYS = ("near gateway", "far gateway")
SUPERVISORS = ("supervisor:control", "supervisor:data")
TREE = ("supervisor:root", "admin")
BELOW = {
    "supervisor:control": always_below("supervisor:control"),
    "supervisor:data": (*GATEWAYS, *always_below("supervisor:data")),
}
"""Who dies with whom. With one of `TREE` everybody does."""
CONTROL = {*ACTORS, "supervisor:control"}
"""Whose death clients do not notice."""
KILLED = [(role,) for role in (*ACTORS, *GATEWAYS, *SUPERVISORS, *TREE)]
STOPPED = [ACTORS, GATEWAYS, ("supervisor:control",), ("supervisor:data",), *((role,) for role in TREE)]
"""Several at once, as it takes seconds until a process that hangs is found."""
CASES = [(signal.SIGKILL, roles) for roles in KILLED] + [(signal.SIGSTOP, roles) for roles in STOPPED]
CLEAR = {"answer", "connection_lost", "provider_lost", "no_provider", "unavailable", "overloaded", "draining"}
"""How a call may end here. A deadline is not among them: it would mean that nobody told the caller."""
PRIVATE = 20


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[NodeRig]:
    """Its event loops are watched: no recovery may block one."""
    folder = tmp_path_factory.mktemp("n")
    calls = folder / "calls.txt"
    async with NodeRig(folder / "node", module="tests.watched_node", gateways=2, environment={VARIABLE: str(calls)}) as rig:
        yield rig
    assert not found_in(calls), found_in(calls)


class Knocking:
    """Connects to TCP port and Unix socket of a gateway again and again; keeps who was refused. `async with` runs it."""

    def __init__(self, clients: Clients) -> None:
        self._places = (
            (socket.AF_INET, ("127.0.0.1", clients.node.ports[0])),
            (socket.AF_UNIX, clients.node.address(0).removeprefix("unix:")),
        )
        self.connected = 0
        self.refused: list[str] = []

    async def __aenter__(self) -> Knocking:
        self._task = asyncio.create_task(self._go_on())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task

    async def _go_on(self) -> None:
        while True:
            for family, where in self._places:
                with socket.socket(family) as knock:
                    knock.setblocking(False)
                    try:
                        await asyncio.get_running_loop().sock_connect(knock, where)
                        self.connected += 1
                    except OSError as error:
                        self.refused.append(repr(error))
            await asyncio.sleep(0.01)  # a pace


@dataclass
class Outcome:
    """What one fault showed. `roles` have their names of the status here, `pids` those that were harmed."""

    roles: tuple[str, ...]
    fault: signal.Signals
    is_control: bool
    pids: dict[str, int] = field(default_factory=dict)
    load: Load = field(init=False)
    knocking: Knocking = field(init=False)
    open_call: str = ""
    private: list[int] = field(default_factory=list)
    verdicts: Counter[str] = field(default_factory=Counter)
    expected: set[str] = field(default_factory=set)
    replaced: set[str] = field(default_factory=set)
    log: list[dict[str, Any]] = field(default_factory=list)
    status: dict[str, dict[str, Any]] = field(default_factory=dict)


@pytest_asyncio.fixture(
    scope="module", loop_scope="module", params=CASES, ids=lambda case: f"{case[0].name} {', '.join(case[1])}"
)
async def outcome(request: pytest.FixtureRequest, node: NodeRig) -> Outcome:
    """Signals processes while messages and calls pass, and waits until they pass again."""
    number, roles = request.param
    outcome = Outcome(tuple(name_of(node, role) for role in roles), number, CONTROL.issuperset(roles))
    gate = asyncio.Event()
    async with AsyncExitStack() as stack:
        clients = Clients(node, stack)
        outcome.knocking = Knocking(clients)
        async with Load(clients) as load, outcome.knocking:
            outcome.load = load
            load.far.on_message(lambda message: outcome.private.append(message.payload))
            await load.far.register("wait", gate.wait, sync=True)
            open_call = load.near.start_call("wait", timeout_s=GUARD_S)
            await load.goes_on()
            before = await node.roles()
            outcome.pids = {role: await node.pid(role) for role in outcome.roles}
            lines, began_at = len(node.events), time.monotonic()
            for pid in outcome.pids.values():
                os.kill(pid, number)
            sent = [load.near.send_nowait(load.far.client_id, n) for n in range(PRIVATE)]
            for role in outcome.pids:
                await until_noticed(node, role, lines)
            await node.wait_ready()
            serving_s = time.monotonic() - began_at
            assert not node.said("child.quarantined", after=lines)  # after `retry_s`, roles return from a quarantine too
            await load.goes_on()
            gate.set()
            (ended,) = await asyncio.gather(open_call, return_exceptions=True)
            outcome.open_call = ended.code if isinstance(ended, MajulaError) else "answer"
            outcome.verdicts.update(await asyncio.gather(*sent))
            outcome.status = await node.roles()
    for role in roles:
        record_recovery(role, f"{number.name} under load", serving_s, HERE)
        record_recovery(role, f"{number.name} silence for clients", load.silence_s(began_at), HERE)
    outcome.log = node.events[lines:]
    outcome.replaced = {role for role, found in outcome.status.items() if found["incarnation"] > before[role]["incarnation"]}
    if set(TREE) & set(roles):
        outcome.expected = set(before)
    else:
        below = [name_of(node, role) for above in roles for role in BELOW.get(above, ())]
        outcome.expected = {*outcome.roles, *below}
    return outcome


def name_of(node: NodeRig, role: str) -> str:
    return f"gateway:{node.ports[GATEWAYS.index(role)]}" if role in GATEWAYS else role


async def until_noticed(node: NodeRig, role: str, lines: int) -> None:
    if role in TREE:
        await node.until_said("tree.died", after=lines)
    else:
        await node.until_said("child.died", role, after=lines)


def test_it_is_replaced_with_those_below_it_and_nobody_else(outcome: Outcome) -> None:
    assert outcome.replaced == outcome.expected


def test_every_call_ended_in_its_answer_or_one_clear_error(outcome: Outcome) -> None:
    assert outcome.load.wrong == []
    assert sum(outcome.load.outcomes.values()) == outcome.load.started
    assert set(outcome.load.outcomes) <= CLEAR
    assert outcome.open_call in ({"answer"} if outcome.is_control else {"connection_lost", "provider_lost"})


def test_no_message_came_twice_or_out_of_order(outcome: Outcome) -> None:
    assert outcome.load.received == sorted(set(outcome.load.received))


def test_no_message_was_lost_where_only_control_was_hurt(outcome: Outcome) -> None:
    if outcome.is_control:
        assert outcome.load.received == list(range(len(outcome.load.received)))
        assert set(outcome.load.outcomes) == {"answer"}


def test_private_messages_came_once_and_in_order(outcome: Outcome) -> None:
    assert outcome.verdicts == {"delivered": PRIVATE}
    assert outcome.private == list(range(PRIVATE))


def test_no_connection_was_refused(outcome: Outcome) -> None:
    assert outcome.knocking.refused == []
    assert outcome.knocking.connected > 0


def test_its_reason_is_in_the_log_and_in_the_status(outcome: Outcome) -> None:
    for role, pid in outcome.pids.items():
        # A stopped process is killed by the one that has found it hung.
        words = {f"(pid {pid})"} if role in TREE else {"SIGKILL"}
        if outcome.fault == signal.SIGSTOP:
            words.add("hung: 4 pings unanswered")
        told = [event["reason"] for event in outcome.log if role in (*TREE, event["role"])]
        assert any(word in reason for word in words for reason in told), (role, told)
        shown = outcome.status["supervisor:root" if role in TREE else role]["deaths"][0]["reason"]
        assert any(word in shown for word in words), (role, shown)


@on_the_nodes_loop
async def test_status_answers_while_a_supervisor_is_stopped(node: NodeRig) -> None:
    pid = await node.pid("supervisor:data")
    os.kill(pid, signal.SIGSTOP)
    status = await node.status()
    os.kill(pid, signal.SIGCONT)
    (gateway,) = (line for line in status["roles"] if line["role"] == name_of(node, "near gateway"))
    assert not gateway["is_fresh"]


# --- the main process


@on_the_nodes_loop
async def test_processes_that_have_died_do_not_stay_as_zombies(node: NodeRig) -> None:
    await node.kill("supervisor:control")
    async with asyncio.timeout(GUARD_S):
        while children(node.process.pid) != [await node.pid("admin")]:
            await asyncio.sleep(POLL_S)  # reaped at SIGCHLD, which is not ours
    await node.wait_ready()


@on_the_nodes_loop
@pytest.mark.parametrize("fault", ["SIGKILL", "SIGSTOP"])
async def test_killed_runner_leaves_no_process_and_the_next_one_serves_its_clients(node: NodeRig, fault: str) -> None:
    async with AsyncExitStack() as stack:
        clients = Clients(node, stack)
        client = await clients.connect()
        got: list[str] = []
        await client.subscribe("t", lambda message: got.append(message.payload), sync=True)
        tree = descendants(node.process.pid)
        # Killed while it is stopped, or while one below it is: neither can say good-bye.
        os.kill(node.process.pid if fault == "SIGSTOP" else await node.pid("router"), signal.SIGSTOP)
        began = time.monotonic()
        node.process.kill()
        await until_gone(tree)
        record_recovery("runner", fault, time.monotonic() - began, HERE)
        await clients.until_told(client, "disconnected")
        await client.publish("t", "kept")
        await start_again(node)
        await clients.until_told(client, "connected", times=2)
        await client.flush()
        assert got == ["kept"]


async def until_gone(tree: set[int]) -> None:
    assert len(tree) >= 9
    async with asyncio.timeout(GUARD_S):
        while any(map(is_alive, tree)):
            await asyncio.sleep(POLL_S)  # they are not ours to wait for


async def start_again(node: NodeRig) -> None:
    """In the same directories."""
    await node.ended()
    lines = len(node.events)
    await node.start()
    await node.until_said("node.ready", after=lines)


@on_the_nodes_loop
async def test_node_that_is_stopped_under_load_lets_open_calls_end(node: NodeRig) -> None:
    started, gate = asyncio.Event(), asyncio.Event()

    async def wait() -> str:
        started.set()
        await gate.wait()
        return "finished"

    async with AsyncExitStack() as stack:
        clients = Clients(node, stack)
        async with Load(clients) as load:
            await load.far.register("wait", wait, sync=True)
            open_call = load.near.start_call("wait")
            await started.wait()
            calls = [load.near.start_call("twice", n) for n in range(500)]
            lines, tree = len(node.events), descendants(node.process.pid)
            node.process.terminate()
            await node.until_said("node.draining", after=lines)
            gate.set()
            assert await open_call == "finished"
            ends = await asyncio.gather(*calls, return_exceptions=True)
            assert await node.ended() == 0
            assert (await clients.until_told(load.near, "disconnected")).reason
            await load.near.close()
    # The stop may overtake the last calls. Those wait for the node's return until their deadline.
    sent = [end for end in ends if not (isinstance(end, DeadlineExceeded) and end.message.endswith("the call was not sent"))]
    assert sent and all(isinstance(end, int | ConnectionLost | ProviderLost | Draining) for end in sent), set(map(type, sent))
    assert sum(load.outcomes.values()) == load.started
    await until_gone(tree)
    await start_again(node)
