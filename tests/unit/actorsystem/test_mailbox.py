"""Which calls an actor gets in each stage of its life, and what its mailbox reports."""

import asyncio
import logging

import pytest

from majula.actorsystem.actor import MajulaActor
from majula.findings import Finding
from majula.messages.auth import Audited
from majula.messages.supervision import Drain, Drained, Ping, RoleEntry, Roles, Started, Stop
from majula.system import clock
from tests.unit.actorsystem.hosted import Host


class Recorder(MajulaActor):
    """Records its calls. Its start ends when `may_start` is set."""

    def __init__(self):
        self.calls = []
        self.may_start = asyncio.Event()
        self.fails = False

    def note(self, *call):
        self.calls.append(call)
        if self.fails:
            raise ValueError(call[0])

    async def on_start(self, config):
        await self.may_start.wait()

    def receiveMessage(self, message, sender):
        self.note("message", message.id)

    def on_frames(self, frames, sender):
        self.note("frames", frames)

    def on_role(self, role, address, incarnation):
        self.note("role", role, address)

    def on_undeliverable(self, message, target):
        self.note("undeliverable")

    def on_writable(self, target):
        self.note("writable")

    def on_wake(self, slept_s):
        self.note("wake", slept_s)

    async def on_quiesce(self, deadline):
        self.note("quiesce", deadline)

    async def on_drain(self, deadline):
        self.note("drain", deadline)

    async def on_stop(self):
        self.note("stop")

    def findings(self):
        return [Finding("raft_full", "the group is full", "warning")]


@pytest.fixture
async def starting():
    """An actor that is in `on_start`, and its host."""
    actor = Recorder()
    host = Host(actor)
    await host.start()
    yield actor, host
    actor.crash(RuntimeError("the test is over"))


async def finish_start(actor):
    actor.may_start.set()
    await asyncio.sleep(0)


@pytest.fixture
async def running(starting):
    actor, host = starting
    await finish_start(actor)
    assert [type(message) for message in host.sent] == [Started]
    host.sent.clear()
    return actor, host


def registry(version, **addresses):
    return Roles(version, {role: RoleEntry(address, 1, 0) for role, address in addresses.items()})


EVENTS = {
    "message": lambda mailbox: mailbox.receive(Audited("1"), "peer"),
    "frames": lambda mailbox: mailbox.receive_frames(b"1", "peer"),
    "undeliverable": lambda mailbox: mailbox.returned(Audited("1"), "peer"),
    "writable": lambda mailbox: mailbox.writable("peer"),
}


# --- the start


async def test_starting_actor_gets_the_other_roles_first_and_then_all_that_has_waited_in_order(starting):
    actor, host = starting
    host.mailbox.receive(Audited("1"), "peer")
    host.mailbox.receive_frames(b"2", "peer")
    host.mailbox.receive(Audited("3"), "peer")
    await host.deliver(registry(1, probe="a1#1", router="a2"))
    assert actor.calls == []

    await finish_start(actor)
    assert actor.calls == [("role", "router", "a2"), ("message", "1"), ("frames", b"2"), ("message", "3")]


async def test_starting_actor_keeps_16_batches_and_further_messages_and_logs_only_the_first_loss(starting, caplog):
    actor, host = starting
    for number in range(19):
        host.mailbox.receive_frames(bytes([number]), "peer")
    host.mailbox.receive(Audited("late"), "peer")

    await finish_start(actor)
    assert actor.calls == [*(("frames", bytes([number])) for number in range(16)), ("message", "late")]
    assert host.mailbox.statistics()["batches_lost"] == 3
    assert caplog.text.count("too many messages") == 1


async def test_actor_that_is_stopped_during_its_start_is_never_announced_and_gets_no_call(starting):
    actor, host = starting
    host.mailbox.receive(Audited("1"), "peer")
    await host.deliver(Stop())
    await finish_start(actor)
    assert (host.sent, actor.calls, host.ends) == ([], [], [None])


# --- the running actor


async def test_actor_hears_of_each_change_of_another_role_once(running):
    actor, host = running
    await host.deliver(registry(1, probe="a1#1", router="a2", link="a3"))
    actor.calls.clear()
    await host.deliver(registry(3, router="a2", gateway="a4"))
    await host.deliver(registry(2, router="a9"))
    assert actor.calls == [("role", "gateway", "a4"), ("role", "link", None)]


async def test_gap_between_two_pings_is_reported_as_a_sleep_only_if_it_is_long(running, monkeypatch):
    actor, host = running
    began = clock.now() // 1
    for after_s in (1, 3, 5, 65, 66):
        monkeypatch.setattr(clock, "now", lambda after_s=after_s: began + after_s)
        await host.deliver(Ping(after_s))
        if after_s == 1:
            actor.calls.clear()  # The time since the start is real, and so may be long.
    assert actor.calls == [("wake", 60)]


async def test_pong_has_the_findings_of_a_running_actor_only(starting):
    actor, host = starting
    await host.deliver(Ping(1))
    assert host.sent[-1].findings == ()
    await finish_start(actor)
    await host.deliver(Ping(2))
    assert [(finding.code, finding.role) for finding in host.sent[-1].findings] == [("raft_full", "probe")]


async def test_pong_lists_the_16_longest_outboxes(running):
    _, host = running
    host.outboxes = {f"a{size}": size for size in range(1, 21)}
    await host.deliver(Ping(1))
    assert sorted(host.sent[-1].queues.values()) == list(range(5, 21))


async def test_event_is_logged_and_reported_with_its_texts_cut(running, caplog):
    actor, host = running
    await host.deliver(registry(1, telemetry="a2"))
    with caplog.at_level(logging.DEBUG, "majula.event"):
        actor.event("link.down", reason="x" * 300, peers=2)
    fields = {"reason": "x" * 200, "peers": 2}
    assert [(record.message, record.fields) for record in caplog.records] == [("link.down", fields)]
    assert [(event.name, event.fields) for event in host.sent] == [("link.down", fields)]


# --- drain, stop and crash


@pytest.mark.parametrize(("only_quiesces", "call"), [(False, "drain"), (True, "quiesce")])
async def test_drain_gives_the_actor_its_deadline_and_is_answered(running, only_quiesces, call):
    actor, host = running
    await host.deliver(Drain(30.0, only_quiesces))
    assert (actor.calls, host.sent) == ([(call, actor.loop.time() + 30)], [Drained()])


async def test_starting_actor_has_nothing_to_drain(starting):
    actor, host = starting
    await host.deliver(Drain(30.0))
    assert (actor.calls, host.sent) == ([], [Drained()])


@pytest.mark.parametrize("event", EVENTS)
async def test_exception_in_a_delivery_ends_the_actor_once(running, event):
    actor, host = running
    actor.fails = True
    EVENTS[event](host.mailbox)
    actor.crash(RuntimeError("a consequence"))
    assert [str(error) for error in host.ends] == [event]


@pytest.mark.parametrize("event", EVENTS)
async def test_actor_that_has_stopped_gets_and_holds_nothing(running, event):
    actor, host = running
    await host.deliver(Stop())
    EVENTS[event](host.mailbox)
    assert (actor.calls, host.ends) == ([("stop",)], [None])
    assert host.mailbox.statistics()["messages_held"] == 0
