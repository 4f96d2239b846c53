"""How the connections of a listener share the event loop. The clock moves only while a protocol works."""

import asyncio
import socket

import pytest

from majula.inbound.meter import STRANGERS_TURN_S, TRUSTED_READ_BYTES, TRUSTED_TURN_S, Meter, Turns

pytestmark = pytest.mark.both_loops


class Bench:
    """One listener. reads: the name of the connection, the turn of the loop, and the bytes."""

    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.turns = Turns(self.loop, urgent=(b"probe",))
        self.now, self.turn, self.reads, self.ends = 0.0, 0, [], []

    async def connect(self, name, *, cost_s, is_trusted=False):
        near, far = socket.socketpair()
        _, meter = await self.loop.connect_accepted_socket(lambda: Meter(self.turns, Worker(self, name, cost_s)), near)
        meter.network = name
        if is_trusted:
            meter.trust()
        self.ends.append((meter, far))
        return meter, far

    async def turn_until(self, condition):
        async with asyncio.timeout(30):
            while not condition():
                self.turn += 1
                await asyncio.sleep(0)

    def received(self, name):
        return b"".join(data for reader, _, data in self.reads if reader == name)


class Worker(asyncio.Protocol):
    def __init__(self, bench, name, cost_s):
        self.bench, self.name, self.cost_s = bench, name, cost_s

    def data_received(self, data):
        self.bench.now += self.cost_s
        self.bench.reads.append((self.name, self.bench.turn, data))
        if data == b"raise":
            raise ValueError("an error of the protocol")


@pytest.fixture
async def bench(monkeypatch):
    bench = Bench()
    for clock in ("perf_counter", "thread_time"):
        monkeypatch.setattr(f"majula.inbound.meter.{clock}", lambda: bench.now)
    yield bench
    for meter, far in bench.ends:
        meter.abort()
        far.close()
    await asyncio.sleep(0)


async def test_trusted_connection_that_has_spent_the_time_is_read_on_in_a_later_turn_and_loses_nothing(bench):
    _, far = await bench.connect("a", cost_s=2 * TRUSTED_TURN_S, is_trusted=True)
    sent = bytes(range(251)) * (2 * TRUSTED_READ_BYTES // 251 + 1)
    far.sendall(sent)
    far.close()
    await bench.turn_until(lambda: bench.received("a") == sent)
    assert len({turn for _, turn, _ in bench.reads}) == len(bench.reads) == 3


async def test_bytes_that_cost_the_protocol_nothing_spend_the_time_too(bench):
    meter, _ = await bench.connect("a", cost_s=0.0, is_trusted=True)
    reads = 0
    while not meter.is_waiting and reads < 1_000:
        meter.buffer_updated(len(meter.get_buffer(-1)))
        reads += 1
    assert 20e6 < reads * TRUSTED_READ_BYTES < 30e6


async def test_many_strangers_of_one_address_delay_neither_another_address_nor_a_trusted_connection(bench):
    crowd = [await bench.connect("crowd", cost_s=2 * STRANGERS_TURN_S) for _ in range(10)]
    others = [await bench.connect("other", cost_s=0.0), await bench.connect("trusted", cost_s=0.0, is_trusted=True)]
    for _, far in (*crowd, *others):
        far.sendall(b"x")
    await bench.turn_until(lambda: len(bench.reads) == 12)
    assert {"other", "trusted"} <= {name for name, _, _ in bench.reads[:4]}
    _, *by_timer = [turn for name, turn, _ in bench.reads if name == "crowd"]
    assert len(set(by_timer)) == 9


async def test_read_that_waits_is_not_passed_to_a_protocol_that_has_paused(bench):
    (meter, far), (_, witness) = [await bench.connect(name, cost_s=0.0) for name in "ab"]
    bench.turns.strangers.left_s = 0.0
    meter.get_buffer(-1)[:1] = b"x"
    meter.buffer_updated(1)
    meter.pause_reading()
    far.sendall(b"y")
    witness.sendall(b"z")
    await bench.turn_until(lambda: bench.reads)
    assert bench.received("a") == b""
    meter.resume_reading()
    await bench.turn_until(lambda: bench.received("a") == b"xy")


async def test_error_of_one_protocol_ends_its_connection_and_the_others_get_their_turn(bench):
    errors = []
    bench.loop.set_exception_handler(lambda _, context: errors.append(context["exception"]))
    (meter, far), (_, other) = [await bench.connect(name, cost_s=0.0) for name in "ab"]
    bench.turns.strangers.left_s = 0.0
    far.sendall(b"raise")
    other.sendall(b"x")
    await bench.turn_until(lambda: len(bench.reads) == 2)
    assert (meter.is_closing(), len(errors)) == (True, 1)


async def test_proof_that_is_accepted_after_input_was_dropped_lets_nothing_behind_the_gap_pass(bench):
    meter, far = await bench.connect("a", cost_s=0.0)
    meter.set_budget(1, drop_bytes=1_000)
    far.sendall(b"dropped")
    await bench.turn_until(lambda: bench.turns.over_budget)
    meter.trust()
    far.sendall(bytes(1_000))
    await bench.turn_until(lambda: meter.is_closing() or bench.reads)
    assert bench.reads == []


async def test_verification_after_a_read_takes_the_next_turns_of_strangers_and_none_of_trusted_connections(bench):
    meter, stranger = await bench.connect("stranger", cost_s=0.0)
    _, trusted = await bench.connect("trusted", cost_s=0.0, is_trusted=True)
    with meter.verifying():
        bench.now += 3.5 * STRANGERS_TURN_S
    stranger.sendall(b"x")
    trusted.sendall(b"x")
    await bench.turn_until(lambda: len(bench.reads) == 2)
    assert [name for name, _, _ in bench.reads] == ["trusted", "stranger"]
    assert bench.turns.strangers.left_s == pytest.approx(0.5 * STRANGERS_TURN_S)


def receive(meter, data):
    meter.get_buffer(-1)[: len(data)] = data
    meter.buffer_updated(len(data))


async def test_urgent_reads_take_turns_with_the_other_reads_of_their_address(bench):
    sent = [b"1", b"2", b"no probe", b"probe 1", b"probe 2"]
    ends = [await bench.connect("proxy", cost_s=0.0) for _ in sent]
    bench.turns.strangers.left_s = 0.0
    for (meter, _), data in zip(ends, sent, strict=True):
        receive(meter, data)
    await bench.turn_until(lambda: len(bench.reads) == len(sent))
    assert [data for _, _, data in bench.reads] == [b"1", b"probe 1", b"2", b"probe 2", b"no probe"]


async def test_connection_counts_as_waiting_once_and_only_until_its_turn(bench):
    meter, _ = await bench.connect("a", cost_s=0.0)
    strangers = bench.turns.strangers
    strangers.left_s = 0.0
    receive(meter, b"x")
    meter.pause_reading()
    meter.resume_reading()
    assert (meter.is_waiting, strangers.waiting_count) == (True, 1)
    await bench.turn_until(lambda: bench.reads)
    assert (meter.is_waiting, strangers.waiting_count) == (False, 0)
