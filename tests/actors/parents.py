"""Two parents for a test that talks to one actor in Thespian's way: one of ours, and a plain Thespian actor."""

import os
import signal

from thespian.actors import Actor, ActorAddress, ChildActorExited

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.loading import load_actor
from majula.messages.base import Address, Message
from majula.messages.supervision import Ping, Pong, Start, Started
from tests.waiting import TIMEOUT_S

NO_SETTINGS = b"\x80"  # an empty map, in MessagePack


class Create(Message, frozen=True, array_like=True, tag="parents.Create"):
    """Create a child of the class at this dotted path. The answer is Created."""

    actor: str
    requirements: dict[str, str]


class Created(Message, frozen=True, array_like=True, tag="parents.Created"):
    """asker: the address of the test, which `ActorSystem` does not tell."""

    child: Address
    asker: Address


class SawExit(Message, frozen=True, array_like=True, tag="parents.SawExit"):
    """The parent has got `ChildActorExited`. `listen` would drop that message itself."""

    child: Address
    reason: str


class Parent(MajulaActor):
    """Creates children, and reports their ends to the test."""

    def receiveMessage(self, message, sender):
        if isinstance(message, Create):
            self.test = sender
            child = self.createActor(load_actor(message.actor), message.requirements)
            self.send(sender, Created(child.actorAddressString, sender.actorAddressString))
        elif isinstance(message, ChildActorExited):
            self.send(self.test, SawExit(message.childAddress.actorAddressString, message.reason))
        else:
            raise TypeError(f"unexpected {message}")  # The Started of a host, for example.


class PlainParent(Actor):
    """Does the same under Thespian's manager, whose `createActor` returns only a provisional address."""

    def receiveMessage(self, message, sender):
        if isinstance(message, Start):
            self.send(sender, Started(message.incarnation, os.getpid()))
        elif isinstance(message, Create):
            self.test = sender
            self.send(self.createActor(message.actor, message.requirements), Ping(0))
        elif isinstance(message, Pong):
            self.send(self.test, Created(sender.actorAddressString, self.test.actorAddressString))
        elif isinstance(message, ChildActorExited):
            self.send(self.test, SawExit(message.childAddress.actorAddressString, message.reason))


PLACES = {
    "own process": (Parent, "process", "killed by SIGKILL"),
    "host": (Parent, "host:one", "its host one ended: killed by SIGKILL"),
    "plain parent": (PlainParent, "process", "killed by SIGKILL"),
}
"""Where an actor can run: its parent, its isolation, and the reason that the parent learns after a SIGKILL."""


def started(system, parent_class):
    """Create a parent, and return its address when it has started."""
    parent = system.createActor(parent_class)
    assert isinstance(system.ask(parent, Start("parent", "n1", 1, NO_SETTINGS), TIMEOUT_S), Started)
    return parent


class Alone:
    """One started actor in a system that has nothing else but its parent.

    Attributes:
        address: the actor's `ActorAddress`, for `system.ask` and `system.tell`.
        test_address: the `Address` by which a registry can give a role to the test.
    """

    def __init__(self, system, role, cls, place):
        self._system = system
        parent_class, isolation, self.reason_of_kill = PLACES[place]
        parent = started(system, parent_class)

        order = Create(f"{cls.__module__}.{cls.__name__}", {"role": role, "isolation": isolation})
        created = system.ask(parent, order, TIMEOUT_S)
        self.address = ActorAddress(created.child)
        self.test_address = created.asker
        self.pid = system.ask(self.address, Start(role, "n1", 1, NO_SETTINGS), TIMEOUT_S).pid

    def next(self, kind):
        """Return the next message of this kind, and drop those before it."""
        while not isinstance(message := self._system.listen(TIMEOUT_S), kind):
            assert message is not None, f"no message of {kind} has come"
        return message

    def assert_parent_sees_its_kill(self):
        os.kill(self.pid, signal.SIGKILL)
        assert self.next(SawExit) == SawExit(self.address.actorAddressString, self.reason_of_kill)
