"""Thespian's API in a `MajulaActor`, between actors of one process. `tests/actors/actorsystem` has the other layouts."""

import asyncio
from datetime import timedelta

import pytest
from thespian.actors import Actor, ActorAddress, ActorExitRequest, ActorTypeDispatcher, ChildActorExited, WakeupMessage

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.address import split
from majula.actorsystem.asker import Asker
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.actorsystem.process import EndedBadly
from majula.actorsystem.reference import BASE_NAME
from majula.actorsystem.single import SingleSystem
from majula.messages.auth import Audited
from majula.messages.supervision import Ping, Start, Started, StartFailed
from tests.waiting import TIMEOUT_S, until


def start_of(role):
    return Start(role, "n1", 1, b"\x80")


class Recorder(MajulaActor):
    """Keeps each message with its sender. Its role says how it starts."""

    async def on_start(self, config):
        self.inbox = asyncio.Queue()
        if self.role == "failing":
            raise ValueError("cannot start")
        if self.role == "early parent":
            self.child = self.createActor(Recorder)
            self.send(self.child, start_of("failing"))
            self.wakeupAfter(0, "early")
            self.may_start = asyncio.Event()
            await self.may_start.wait()

    def receiveMessage(self, message, sender):
        if getattr(message, "payload", None) == "raise":
            raise ValueError("bad wakeup")
        self.inbox.put_nowait((message, sender))

    async def next(self):
        async with asyncio.timeout(TIMEOUT_S):
            return await self.inbox.get()


class Scene:
    """A node of one process. The role `banned` is in quarantine."""

    def __init__(self):
        self._endpoint = LocalEndpoint(asyncio.get_running_loop(), "", "p")
        self.outside = Asker()
        self.outside.attach(self._endpoint)
        self._system = SingleSystem(
            self._endpoint, on_fatal_crash=lambda role, reason: False, quarantine_reason={"banned": "it has crashed"}.get
        )

    def actor_at(self, address):
        return self._endpoint.mailboxes[split(address.actorAddressString)[1]].actor

    def root(self, role):
        address = self._system.create(Recorder, self.outside.address, role)
        self.outside.send(address, start_of(role))
        return self.actor_at(ActorAddress(address))

    async def child_of(self, parent):
        """Return a child that has started."""
        address = parent.createActor(Recorder, {"role": "child", "isolation": "process"})
        parent.send(address, start_of("child"))
        started, sender = await parent.next()
        assert (type(started), sender) == (Started, address)
        return self.actor_at(address)


@pytest.fixture
async def scene():
    return Scene()


@pytest.fixture
async def parent(scene):
    actor = scene.root("parent")
    await scene.outside.receive()
    return actor


# --- addresses and messages


async def test_sender_of_a_message_is_the_my_address_of_that_actor_and_takes_an_answer(scene, parent):
    child = await scene.child_of(parent)
    parent.send(child.myAddress, Audited("question"))
    _, sender = await child.next()
    assert sender == parent.myAddress != child.myAddress
    assert child.globalName is None

    child.send(sender, Audited("answer"))
    assert await parent.next() == (Audited("answer"), child.myAddress)


async def test_message_that_would_need_a_pickle_is_refused(parent):
    with pytest.raises(TypeError, match="only a Message or an ActorExitRequest, not str"):
        parent.send(parent.myAddress, "hello")


class Dispatching(ActorTypeDispatcher, MajulaActor):
    def receiveMsg_Audited(self, message, sender):
        self.send(sender, Audited("dispatched"))


async def test_type_dispatcher_works_as_the_first_base_class(parent):
    child = parent.createActor(Dispatching)
    parent.send(child, start_of("child"))
    parent.send(child, Audited("question"))
    await parent.next()
    assert await parent.next() == (Audited("dispatched"), child)


# --- children

ENDS = {
    "stopped": lambda parent, child: parent.send(child.myAddress, ActorExitRequest()),
    "killed": lambda parent, child: parent.kill_child(child.myAddress),
    "ValueError: bad wakeup": lambda parent, child: child.wakeupAfter(0, "raise"),
}


@pytest.mark.parametrize("reason", ENDS)
async def test_parent_gets_child_actor_exited_with_the_reason_after_the_last_message(scene, parent, reason):
    child = await scene.child_of(parent)
    child.send(parent.myAddress, Audited("last"))
    ENDS[reason](parent, child)
    assert await parent.next() == (Audited("last"), child.myAddress)

    exited, sender = await parent.next()
    assert (exited, sender) == (ChildActorExited(child.myAddress), child.myAddress)
    assert (exited.reason, exited.is_bystander) == (reason, False)


async def test_exit_request_does_not_overtake_the_messages_that_wait_for_a_start(parent):
    child = parent.createActor(Dispatching)
    for message in (start_of("child"), Audited("question"), ActorExitRequest()):
        parent.send(child, message)
    heard = [(await parent.next())[0] for _ in range(3)]
    assert heard[1:] == [Audited("dispatched"), ChildActorExited(child)]


async def test_children_end_with_their_parent(scene, parent):
    child = await scene.child_of(parent)
    grandchild = await scene.child_of(child)
    parent.kill_child(child.myAddress)
    assert parent.is_gone(grandchild.myAddress.actorAddressString)


def holds_three_messages(pong):
    return pong.statistics["messages_held"] == 3


async def test_starting_actor_gets_wakeups_and_ends_of_children_when_it_has_started(scene):
    parent = scene.root("early parent")
    await until(lambda: scene.outside.ask(parent.myAddress.actorAddressString, Ping(1), TIMEOUT_S), holds_three_messages)
    assert parent.inbox.empty()

    parent.may_start.set()
    held = [(await parent.next())[0] for _ in range(3)]
    held.remove(WakeupMessage(timedelta(0), "early"))
    assert held == [StartFailed(1, "ValueError: cannot start"), ChildActorExited(parent.child)]


@pytest.mark.parametrize(
    ("arguments", "error", "words"),
    [
        ((Actor,), TypeError, "must be a subclass of MajulaActor"),
        (("majula.actors.router.RouterActor",), TypeError, "must be a subclass of MajulaActor"),
        ((Recorder, {"rol": "router"}), ValueError, "unknown field `rol`"),
        ((Recorder, None, "name"), ValueError, "neither a global name"),
        ((Recorder, None, None, "hash"), ValueError, "nor a source hash"),
        ((Recorder, {"role": "banned"}), EndedBadly, "it has crashed"),
    ],
)
async def test_child_that_cannot_be_created_is_refused_with_the_cause(parent, arguments, error, words):
    with pytest.raises(error, match=words):
        parent.createActor(*arguments)


@pytest.mark.parametrize(("base", "can_run"), [(BASE_NAME, True), ("multiprocTCPBase", False)])
def test_only_our_base_can_run_a_majula_actor(base, can_run):
    assert Recorder.actorSystemCapabilityCheck({"Thespian ActorSystem Name": base}, {"role": "router"}) is can_run


# --- wakeups


async def test_wakeups_come_from_the_actor_itself_with_period_and_payload_in_the_order_of_their_times(parent):
    period = timedelta(milliseconds=20)
    parent.wakeupAfter(timedelta(days=1), "tomorrow")
    parent.wakeupAfter(0)
    parent.wakeupAfter(period, "first")
    parent.wakeupAfter(0.02, "second")
    expected = [WakeupMessage(timedelta(0), None), WakeupMessage(period, "first"), WakeupMessage(period, "second")]
    assert [await parent.next() for _ in expected] == [(wakeup, parent.myAddress) for wakeup in expected]
    parent.crash(RuntimeError("the test is over"))


async def test_wakeup_asks_the_loop_for_more_than_its_period_because_the_loop_rounds(parent, monkeypatch):
    delays = []
    call_later = parent.loop.call_later

    def record(delay_s, *arguments):
        delays.append(delay_s)
        return call_later(delay_s, *arguments)

    monkeypatch.setattr(parent.loop, "call_later", record)
    parent.wakeupAfter(0.01)
    await parent.next()
    assert delays[0] > 0.0115


async def test_wakeup_ends_with_its_actor(scene, parent):
    child = await scene.child_of(parent)
    child.wakeupAfter(timedelta(days=1))
    (wakeup,) = [task for task in asyncio.all_tasks() if task.get_name() == "wakeup"]
    child.send(child.myAddress, ActorExitRequest())
    await asyncio.wait([wakeup], timeout=TIMEOUT_S)
    assert wakeup.cancelled()
