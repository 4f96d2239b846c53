"""What clients see of two gateways: while all is well, and while one of them or the control actors are killed, stopped or fed
with garbage."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import psutil
import pytest
import pytest_asyncio

from majula import roles
from majula.actorsystem.forked.client import ActorClient
from majula.api.http import HttpTransport
from majula.gateway.settings import GatewayLimits, GatewaySettings
from majula.messages.base import Role
from majula.messages.supervision import ChildSpec, Drain, Drained
from majula.wire.frames import encode_frame, encode_run, split_run
from majula.wire.headers import MSGPACK, Ack, Call, Error, Hello, Ping, Pong, Publish, Reconnect, Register, Result, Subscribe
from tests.actors.supervision.rig import FAULTS, SupervisorRig, record_recovery
from tests.native_peer import Peer
from tests.waiting import TIMEOUT_S

from .rig import CONTROL, GATEWAYS, GatewayRig

pytestmark = pytest.mark.asyncio(loop_scope="module")

ONE, TWO = GATEWAYS


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def system(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[GatewayRig]:
    async with GatewayRig(tmp_path_factory.mktemp("gateways") / "r") as rig:
        yield rig


@pytest_asyncio.fixture(loop_scope="module")
async def rig(system: GatewayRig) -> AsyncIterator[GatewayRig]:
    """Everybody lives, and no client of another test is there."""
    await system.running(*CONTROL, *GATEWAYS)
    yield system
    await system.leave()


async def subscriber(rig: GatewayRig, at: Role, topic: str) -> Peer:
    """A client whose subscription is in force at every gateway."""
    client = await rig.client(at)
    client.send(Subscribe(1, topic, sync=True))
    assert (await client.read())[0] == Ack(1, "everywhere")
    return client


async def provider(rig: GatewayRig, at: Role, function: str) -> Peer:
    client = await rig.client(at, f"serves-{function}")
    client.send(Register(1, function, sync=True))
    assert (await client.read())[0] == Ack(1, "everywhere")
    return client


async def read_call(client: Peer) -> Call:
    header, _ = await client.read()
    assert isinstance(header, Call), header
    return header


async def read_fault(client: Peer) -> str:
    header, _ = await client.read()
    assert isinstance(header, Result), header
    assert header.fault is not None
    return header.fault.code


async def called(caller: Peer, serves: Peer, function: str, number: int) -> None:
    """One call and its answer."""
    caller.send(Call(number, function), b"x")
    serves.send(Result((await read_call(serves)).call), b"y")
    assert await caller.read() == (Result(number), b"y")


async def add(client: Peer) -> None:
    """A function of the node itself answers."""
    client.send(Call(1, "add", MSGPACK, provider="init"), msgspec.msgpack.encode({"a": 2, "b": 3}))
    assert await client.read() == (Result(1, MSGPACK), msgspec.msgpack.encode({"sum": 5}))


async def test_messages_and_calls_reach_clients_of_both_gateways_in_order(rig: GatewayRig) -> None:
    sender = await rig.client(ONE)
    for at in GATEWAYS:
        client, serves = await subscriber(rig, at, at), await provider(rig, at, at)
        for number in range(100):
            sender.send(Publish(at), encode_run([b"%d" % number]))
        got: list[bytes] = []
        while len(got) < 100:
            got += split_run((await client.read())[1])
        assert got == [b"%d" % number for number in range(100)]
        await called(sender, serves, at, 1)


async def test_after_a_synchronous_subscription_nothing_is_missed(rig: GatewayRig) -> None:
    client, sender = await rig.client(TWO), await rig.client(ONE)
    for number in range(1, 201):
        client.send(Subscribe(number, f"t{number}", sync=True))
        assert (await client.read())[0] == Ack(number, "everywhere")
        sender.send(Publish(f"t{number}"), encode_run([b"x"]))
        assert (await client.read())[0] == Publish(f"t{number}")


async def test_one_id_has_one_session_whatever_the_gateway_and_its_secret_takes_it_over(rig: GatewayRig) -> None:
    older, stranger = await rig.client(ONE, "c"), await rig.connect(TWO)
    stranger.send(Hello(1, "c", "another secret"))
    assert (await older.read())[0] == Ping()
    older.send(Pong())
    header, _ = await stranger.read()
    assert isinstance(header, Error) and header.code == "conflict"
    newer = await rig.client(TWO, "c", older.welcome.secret)
    header, _ = await older.read()
    assert isinstance(header, Error) and header.detail == {"reason": "taken_over"}
    await older.closed()
    await add(newer)


async def test_a_drain_lets_open_calls_end_and_takes_nothing_new(tmp_path: Path) -> None:
    async with GatewayRig(tmp_path / "r") as rig:  # of its own: nobody listens at its socket again
        serves, caller = await provider(rig, ONE, "f"), await rig.client(ONE)
        caller.send(Call(1, "f"))
        call = await read_call(serves)
        rig.act(ONE, Drain(600.0))
        for client in (serves, caller):
            assert isinstance((await client.read())[0], Reconnect)
        caller.send(Call(2, "f"))
        assert await read_fault(caller) == "draining"
        with pytest.raises(OSError):
            await rig.connect(ONE)
        serves.send(Result(call.call), b"x")
        assert await caller.read() == (Result(1), b"x")


async def test_a_gateway_that_still_waits_for_its_tables_drains(tmp_path: Path) -> None:
    settings = GatewaySettings(port=1, transports=(f"{HttpTransport.__module__}:HttpTransport",), gateways=(ONE,))
    actor = roles.KINDS[roles.GATEWAYS].actor
    alone = ChildSpec(role=ONE, actor=actor, config=msgspec.msgpack.encode(settings))  # no control actor sends tables
    async with SupervisorRig(tmp_path / "r", alone) as rig:
        await rig.running(ONE)
        async with ActorClient(rig.run_dir) as client:
            assert await client.ask(rig.roles[ONE].address, Drain(600.0), TIMEOUT_S) == Drained()


@pytest.mark.parametrize("fault", FAULTS)
async def test_death_of_a_gateway_costs_its_clients_a_connection_and_the_others_a_clear_error(
    rig: GatewayRig, fault: str, request: pytest.FixtureRequest
) -> None:
    near, far, sender = await subscriber(rig, ONE, fault), await subscriber(rig, TWO, fault), await rig.client(ONE)
    serves = await provider(rig, TWO, fault)
    sender.send(Call(1, fault))
    await read_call(serves)
    began, former = time.monotonic(), rig.harm(TWO, fault)
    for number in range(100):
        sender.send(Publish(fault), encode_run([b"%d" % number]))
        assert split_run((await near.read())[1]) == [b"%d" % number]
    assert await read_fault(sender) == "provider_lost"
    await far.reader.read()  # to its end
    newcomer = await rig.client(TWO)  # no connection is refused meanwhile
    await add(newcomer)
    record_recovery(TWO, fault, time.monotonic() - began, request.node.nodeid)
    newcomer.send(Publish(fault), encode_run([b"from the next life"]))
    assert split_run((await near.read())[1]) == [b"from the next life"]
    await rig.recovered(TWO, former)
    assert rig.reason(TWO).startswith(FAULTS[fault])


async def test_garbage_from_clients_and_from_an_actor_harms_nobody(rig: GatewayRig) -> None:
    client = await rig.client(ONE)
    former = dict(rig.roles)
    for size in (1, 5, 6, 7, 64, 5_000):
        for fresh in (True, False):
            stranger = await rig.connect(ONE) if fresh else await rig.client(ONE)
            stranger.writer.write(os.urandom(size))
            stranger.writer.write_eof()
            await stranger.reader.read()
    rig.outside.send_frames(former[ONE].address, os.urandom(500))
    await add(client)
    assert rig.roles == former


async def test_subscriber_that_reads_gets_a_batch_that_is_larger_than_its_queue(tmp_path: Path) -> None:
    async with GatewayRig(tmp_path / "r", {TWO: GatewayLimits(queue_bytes=16_384)}) as rig:
        client, sender = await subscriber(rig, TWO, "t"), await rig.client(ONE)
        runs = [encode_run([bytes([number]) * 1_000]) for number in range(50)]
        # One write is one read of the first gateway, and so one batch for the second.
        sender.writer.write(b"".join(encode_frame(Publish("t"), run) for run in runs))
        for run in runs:
            assert await client.read() == (Publish("t"), run)


def resident_bytes(pid: int) -> int:
    return psutil.Process(pid).memory_info().rss


async def test_a_gateway_that_is_stopped_costs_the_other_bounded_memory_and_no_message(rig: GatewayRig) -> None:
    await subscriber(rig, TWO, "large")
    client, sender = await subscriber(rig, ONE, "large"), await rig.client(ONE)
    stopped, before = rig.kill(TWO, signal.SIGSTOP), resident_bytes(rig.roles[ONE].pid)
    run = encode_run([b"x" * 250_000])
    for _ in range(480):
        sender.send(Publish("large"), run)
        assert (await client.read())[1] == run
    # 120 MB were published; to the stopped gateway wait its outbox here (16 MiB) and that of the actor system (16 MiB).
    assert resident_bytes(rig.roles[ONE].pid) - before < 80_000_000
    await rig.recovered(TWO, stopped)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
async def test_traffic_goes_on_and_clients_are_admitted_while_all_control_actors_are_dead(
    rig: GatewayRig, fault: signal.Signals
) -> None:
    name = f"control.{fault.name}"
    client, serves, sender = await subscriber(rig, TWO, name), await provider(rig, TWO, name), await rig.client(ONE)
    former = {role: rig.kill(role, fault) for role in CONTROL}
    newcomer = asyncio.create_task(rig.client(ONE, f"new-{name}"))
    for number in range(1, 100):
        sender.send(Publish(name), encode_run([b"x"]))
        assert (await client.read())[0] == Publish(name)
        await called(sender, serves, name, number)
    await add(await newcomer)
    (await newcomer).send(Subscribe(2, "b"))
    assert (await (await newcomer).read())[0] == Ack(2, "gateway")
    for role, entry in former.items():
        await rig.recovered(role, entry)
    await subscriber(rig, TWO, "c")
