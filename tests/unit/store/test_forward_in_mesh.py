"""`forward` to a store of another node: a real outbox and a real target, and between them a line that fails on request."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import AsyncExitStack
from math import inf
from types import SimpleNamespace

import msgspec
import pytest

from majula.actors.store import forward, forward_targets
from majula.actors.store.forward import Forwarder
from majula.actors.store.forward_targets import MeshTarget
from majula.actors.store.functions import StoreFunctions
from majula.actors.store.handover import Handover
from majula.actors.store.sqlite import SqliteEngine
from majula.errors import DeadlineExceeded, InvalidRequest, LimitReached, NoRoute, PermissionDenied, ProviderLost, TooLarge
from majula.store.engine import Delivery
from majula.store.operations import AppendRequest, FetchRequest, NewMessage
from majula.store.records import record_of
from majula.store.settings import FORWARDER, StoreSettings
from majula.wire import models, values
from majula.wire.values import encode_value
from tests.waiting import POLL_S, TIMEOUT_S, until

OUTBOX = StoreSettings(name="outbox", forward="readings", attempts=1)
READINGS = StoreSettings(name="readings", kind="log")


class Device:
    """An outbox, and the client of its forwarder. faults: each deals with one call in place of the target."""

    def __init__(self, node_id, engine, readings):
        self.node_id, self.engine, self._readings = node_id, engine, readings
        self.is_offered = self.is_linked = True
        self.limit_bytes = inf
        self.faults, self.calls, self.timeouts, self.pauses, self.dead = [], [], [], [], []
        handover = Handover(node_id, ())
        handover.connected(self)
        self.target = MeshTarget("readings", handover, has_links=True)
        self.target.idle_s = POLL_S
        self._pause_s, self.target.pause_s = self.target.pause_s, self._note_pause
        self.forwarder = Forwarder(OUTBOX, engine, self.target, self._bury)

    async def services(self, function):
        return [SimpleNamespace(node="vps")] if self.is_offered and self.is_linked else []

    async def routes(self):
        return [SimpleNamespace(destination="vps")] if self.is_linked else []

    async def call(self, function, request, *, timeout_s, type):
        self.calls.append(body := msgspec.msgpack.encode(request))
        self.timeouts.append(timeout_s)
        if len(body) > self.limit_bytes:
            raise TooLarge("over the limit")
        if self.faults:
            await self.faults.pop(0)(body)
        return await self.deliver(body)

    async def deliver(self, body):
        return await self._readings.append(msgspec.msgpack.decode(body, type=AppendRequest), self.node_id)

    async def append(self, *payloads):
        await self.engine.append([record_of(NewMessage("t", payload), 1 << 21, self.node_id) for payload in payloads])

    async def drained(self):
        async with asyncio.timeout(TIMEOUT_S):
            while (await self.engine.contents()).messages:
                await asyncio.sleep(POLL_S)

    def _note_pause(self, error):
        self.pauses.append(self._pause_s(error))
        return 0.001

    async def _bury(self, consumer, delivery):
        self.dead.append(delivery.sequence)


class World:
    def __init__(self, folder, stack):
        self.folder, self._stack = folder, stack
        self.readings = StoreFunctions(READINGS, self.engine("readings", READINGS), message_bytes=1 << 21, bury=None)

    def engine(self, name, settings=OUTBOX):
        engine = SqliteEngine(self.folder / f"{name}.sqlite3", settings, spares_disk=settings is OUTBOX)
        self._stack.push_async_callback(engine.close)
        return engine

    def device(self, name="pi"):
        return Device(name, self.engine(name), self.readings)

    def start(self, device):
        self._stack.callback(asyncio.create_task(device.forwarder.run()).cancel)

    async def stored(self):
        return (await self.readings.fetch(FetchRequest(limit=256, peek=True))).messages

    async def payloads(self):
        return [message.payload for message in await self.stored()]

    def after_power_cut(self, name):
        """An engine on what the disk has of an open outbox now."""
        for suffix in (".sqlite3", ".sqlite3-wal"):
            shutil.copy(self.folder / f"{name}{suffix}", self.folder / f"copy{suffix}")
        return self.engine("copy")


@pytest.fixture
async def world(tmp_path):
    async with AsyncExitStack() as stack:
        yield World(tmp_path, stack)


def refusing(error):
    async def fault(body):
        raise error

    return fault


async def test_lost_answers_late_calls_and_refusals_keep_the_order_store_nothing_twice_and_spend_no_attempt(world):
    pi, late = world.device(), []

    async def lose_answer(body):
        await pi.deliver(body)
        raise ProviderLost

    async def delay(body):
        late.append(body)
        raise DeadlineExceeded

    async def deliver_late_one(body):
        await pi.deliver(late.pop())

    pi.faults = [delay, lose_answer, *[refusing(LimitReached("full"))] * 5, deliver_late_one, lose_answer]
    await pi.append(*range(250))
    world.start(pi)
    await pi.drained()
    assert (await world.payloads(), pi.dead) == (list(range(250)), [])


async def test_batch_is_split_for_a_smaller_limit_and_only_the_message_beyond_it_is_a_dead_letter(world):
    pi = world.device()
    pi.limit_bytes = 1_000
    await pi.append(*range(100), "x" * 1_000, *range(100, 200))
    world.start(pi)
    await pi.drained()
    assert (await world.payloads(), pi.dead) == (list(range(200)), [101])
    assert sum(len(body) > pi.limit_bytes for body in pi.calls) <= 4, "it remembers the limit"


async def test_timeout_lets_the_largest_message_pass_a_slow_line_and_grows_if_it_has_not(world):
    pi = world.device()
    pi.faults = [refusing(DeadlineExceeded())]
    await pi.append(bytes(1 << 20))
    world.start(pi)
    await pi.drained()
    assert 2 * (1 << 20) / 8_000 < pi.timeouts[0] < pi.timeouts[1]


async def test_one_reading_adds_little_to_its_topic_and_payload(world):
    pi = world.device()
    await pi.append(1)
    world.start(pi)
    await pi.drained()
    assert [len(body) <= 56 for body in pi.calls] == [True]


async def test_lasting_refusal_is_said_at_once_and_tried_ever_more_seldom_with_one_message(world):
    pi = world.device()
    pi.faults = [refusing(PermissionDenied("run `majula allow`"))] * 100_000
    await pi.append(*range(50))
    world.start(pi)
    await until(lambda: len(pi.pauses) > 10)
    assert pi.forwarder.problem == "cannot forward to readings: run `majula allow`"
    assert all(45 <= pause_s <= 60 for pause_s in pi.pauses[8:])
    assert {len(msgspec.msgpack.decode(body)["messages"]) for body in pi.calls[1:]} == {1}
    pi.faults.clear()
    await pi.drained()
    await until(lambda: not pi.forwarder.problem)


@pytest.mark.parametrize("waiting", [0, 1])
async def test_outage_sends_nothing_and_is_a_finding_only_when_it_is_long(world, monkeypatch, waiting):
    monkeypatch.setattr(forward_targets, "_RESTART_S", 0.0)
    pi = world.device()
    pi.is_linked = False
    await pi.append(*range(waiting))
    world.start(pi)
    await until(lambda: len(pi.pauses) > 3)
    assert (pi.forwarder.problem, pi.calls) == ("", [])
    monkeypatch.setattr(forward, "OUTAGE_S", 0.0)
    assert pi.forwarder.problem.endswith("minutes: this node is linked with no other")
    pi.is_linked = True
    await until(lambda: not pi.forwarder.problem)
    await pi.drained()
    assert len(pi.calls) == waiting


async def test_store_that_no_linked_node_offers_is_a_finding_even_before_the_first_message(world, monkeypatch):
    monkeypatch.setattr(forward_targets, "_RESTART_S", 0.0)
    pi = world.device()
    pi.is_offered = False
    world.start(pi)
    await until(lambda: "run `majula store create readings`" in pi.forwarder.problem)
    assert pi.calls == []


async def test_devices_with_copies_of_one_file_suppress_nothing_of_each_other(world):
    image = world.device("image")
    await image.append("from the image")
    await image.engine.close()
    for name in ("a", "b"):
        shutil.copy(world.folder / "image.sqlite3", world.folder / f"{name}.sqlite3")
        world.start(device := world.device(name))
        await device.drained()
    first, second = await world.stored()
    assert (first.source_node, second.source_node, first.id) == ("a", "b", second.id)


@pytest.mark.parametrize("forged", [{"id": "7"}, {"id": "7", "at": 1.0}, {"id": "\npi\n7"}, {"repeat_key": "\npi\n7"}])
async def test_node_that_knows_the_next_id_of_a_device_cannot_suppress_its_message(world, forged):
    await world.readings.append(AppendRequest([NewMessage("t", "forged", source_node="pi", **forged)]), "thief")
    await world.readings.append(AppendRequest([NewMessage("t", "true", id="7", at=1.0)]), "pi")
    assert [(one.source_node, one.payload) for one in await world.stored()] == [("thief", "forged"), ("pi", "true")]


@pytest.mark.parametrize("at", [float("nan"), inf, -1.0, 1e300])
def test_time_that_no_reader_could_show_is_refused(at):
    with pytest.raises(msgspec.ValidationError):
        msgspec.msgpack.decode(msgspec.msgpack.encode({"topic": "t", "at": at}), type=NewMessage)


async def test_time_of_a_held_reading_follows_a_clock_that_is_set_when_the_line_is_back(world, monkeypatch):
    pi = world.device()
    pi.is_linked = False
    await pi.append(1)
    (held,) = await pi.engine.peek(1, limit=1, limit_bytes=100)
    world.start(pi)
    await until(lambda: pi.pauses)
    real = forward.time
    monkeypatch.setattr(forward, "time", SimpleNamespace(time=lambda: real.time() + 1e6))
    pi.is_linked = True
    await pi.drained()
    assert (await world.stored())[0].source_stored_at == pytest.approx(held.stored_at + 1e6, abs=TIMEOUT_S)


async def test_store_of_an_older_node_gets_messages_without_their_time(world):
    pi = world.device()
    pi.faults = [refusing(InvalidRequest("Object contains unknown field `at` - at `$.messages[0]`"))]
    world.start(pi)
    for number in range(2):
        await pi.append(number)
        await pi.drained()
    assert ["at" in msgspec.msgpack.decode(body)["messages"][0] for body in pi.calls] == [True, False, False]


async def forward_one(engine):
    (delivery,) = await engine.fetch(FORWARDER, limit=1, limit_bytes=100, wait_s=0, start="first")
    await engine.settle(FORWARDER, [delivery.receipt], "done", 0)


@pytest.mark.parametrize(("steps", "left"), [("", 3), ("f", 3), ("ff", 1), ("fa", 3), ("fc", 2)])
async def test_progress_reaches_the_disk_with_the_next_append_the_second_batch_or_the_stop(world, steps, left):
    pi = world.device()
    await pi.append(1, 2, 3)
    for step in steps:
        await {"f": lambda: forward_one(pi.engine), "a": lambda: pi.append(4), "c": pi.engine.close}[step]()
    engine = world.engine("pi") if "c" in steps else world.after_power_cut("pi")
    assert (await engine.contents()).messages == left


async def test_progress_reaches_the_disk_in_time_without_any_further_request(world, monkeypatch):
    pi = world.device()
    await pi.append(1)
    await forward_one(pi.engine)
    loop = asyncio.get_running_loop()
    monkeypatch.setattr(loop, "time", lambda real=loop.time: real() + 31)
    await pi.engine.contents()  # the actor measures each second
    assert (await world.after_power_cut("pi").contents()).messages == 0


async def test_undone_transaction_lets_no_new_message_pass_the_rest_of_a_reclaimed_batch(world):
    pi = world.device()
    await pi.append(1, 2)
    await pi.engine.fetch(FORWARDER, limit=2, limit_bytes=1_000, wait_s=0, start="first")
    await pi.append(3)
    await pi.engine.reclaim(FORWARDER)
    (first,) = await pi.engine.fetch(FORWARDER, limit=1, limit_bytes=1_000, wait_s=0, start="first")
    await pi.engine.accept_loss()  # it opens the file anew, as after a failure of the disk
    await pi.engine.settle(FORWARDER, [first.receipt], "done", 0)
    rest = await pi.engine.fetch(FORWARDER, limit=2, limit_bytes=1_000, wait_s=0, start="first")
    assert [delivery.sequence for delivery in rest] == [2, 3]


@pytest.mark.parametrize("has_pydantic", [False, True])
async def test_payload_that_is_nested_too_deeply_is_a_dead_letter_and_holds_up_no_other(world, monkeypatch, has_pydantic):
    monkeypatch.setattr(values, "encodable", models._dump_models if has_pydantic else lambda value: value)
    pi, deep = world.device(), []
    for _ in range(200_000):
        deep = [deep]

    async def refuse_as_a_client_would(body):
        if b"deep" in body:
            encode_value(deep)

    pi.faults = [refuse_as_a_client_would] * 100_000
    await pi.append(1, "deep", 3)
    world.start(pi)
    await pi.drained()
    assert (await world.payloads(), pi.dead) == ([1, 3], [2])


async def test_progress_of_another_consumer_is_on_disk_when_it_is_confirmed(world):
    pi = world.device()
    await pi.append(1)
    (delivery,) = await pi.engine.fetch("worker", limit=1, limit_bytes=100, wait_s=0, start="first")
    await pi.engine.settle("worker", [delivery.receipt], "done", 0)
    assert (await world.after_power_cut("pi").contents()).messages == 0


async def test_batch_that_was_fetched_before_a_crash_goes_before_newer_messages(world):
    pi = world.device()
    await pi.append(1)
    await pi.engine.fetch(FORWARDER, limit=1, limit_bytes=100, wait_s=0, start="first")
    await pi.append(2)
    world.start(pi)
    await until(lambda: pi.calls)
    assert msgspec.msgpack.decode(pi.calls[0])["messages"][0]["payload"] == 1


async def test_batch_that_is_purged_during_an_outage_is_not_sent(world):
    pi = world.device()
    pi.is_linked = False
    await pi.append("purged")
    world.start(pi)
    await until(lambda: pi.pauses)
    await pi.engine.purge()
    await pi.append("later")
    pi.is_linked = True
    await pi.drained()
    assert await world.payloads() == ["later"]


async def test_job_that_is_deleted_during_an_outage_is_not_sent_and_the_rest_of_its_batch_is(world):
    pi = world.device()
    pi.is_linked = False
    for payload in ("first", "deleted", "last"):
        await pi.append(payload)
    world.start(pi)
    await until(lambda: pi.pauses)
    await pi.engine.delete_job(2, None)
    pi.is_linked = True
    await pi.drained()
    assert await world.payloads() == ["first", "last"]


async def test_target_whose_node_is_cut_off_is_an_outage_and_may_return_with_a_higher_limit(world):
    pi = world.device()
    batch = [Delivery(sequence, 1, "", record_of(NewMessage("t", "x" * 100), 1_000)) for sequence in range(1, 11)]
    pi.limit_bytes = 500
    await pi.target.ready()
    assert len(await pi.target.send("file", batch)) < len(batch)
    pi.is_linked, pi.limit_bytes = False, inf
    with pytest.raises(NoRoute, match="its node vps"):
        await pi.target.ready()
    assert len(await pi.target.send("file", batch)) == len(batch)
