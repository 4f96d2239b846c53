"""What the methods of Thespian's `ActorSystem` do with a `MajulaActor`, and what mypy checks in one."""

import os
import signal
import subprocess
import sys

import pytest
from thespian.actors import (
    Actor,
    ActorAddress,
    ActorExitRequest,
    ActorSystemFailure,
    NoCompatibleSystemForActor,
    Thespian_StatusReq,
)

from majula.messages.supervision import Ping, Pong, Start, Started
from tests.actors.actorsystem.players import Do, Parcel, Player, Say, Unborn
from tests.actors.parents import NO_SETTINGS, PLACES, Alone, Create, Parent, PlainParent, SawExit, started
from tests.named import REPOSITORY
from tests.waiting import TIMEOUT_S


@pytest.mark.parametrize("place", PLACES)
def test_exit_request_stops_the_actor_in_order_and_its_parent_learns_that(actor_system, place):
    player = Alone(actor_system, "player", Player, place)
    actor_system.tell(player.address, Do("remember"))
    actor_system.tell(player.address, ActorExitRequest())
    # These come from two processes, so in either order.
    heard = {actor_system.listen(TIMEOUT_S), actor_system.listen(TIMEOUT_S)}
    assert heard == {Say("cleaned up"), SawExit(player.address.actorAddressString, "stopped")}


@pytest.mark.parametrize("place", PLACES)
def test_exception_in_a_handler_is_the_reason_that_the_parent_gets(actor_system, place):
    player = Alone(actor_system, "player", Player, place)
    assert actor_system.ask(player.address, Do("raise"), TIMEOUT_S).reason == "ValueError: bad topic"


@pytest.mark.parametrize("place", PLACES)
def test_wakeup_comes_in_each_place(actor_system, place):
    player = Alone(actor_system, "player", Player, place)
    assert actor_system.ask(player.address, Do("wake"), TIMEOUT_S) == Say("woken")


def test_thespians_messages_to_a_hosted_actor_reach_only_that_one(actor_system):
    parent = started(actor_system, Parent)
    order = Create(f"{Player.__module__}.Player", {"role": "player", "isolation": "host:one"})
    first, second = (ActorAddress(actor_system.ask(parent, order, TIMEOUT_S).child) for _ in range(2))
    assert isinstance(actor_system.ask(second, Start("player", "n1", 1, NO_SETTINGS), TIMEOUT_S), Started)
    assert actor_system.ask(second, Thespian_StatusReq(), TIMEOUT_S).actorAddress == second

    assert actor_system.ask(first, ActorExitRequest(), TIMEOUT_S) == SawExit(first.actorAddressString, "stopped")
    actor_system.tell(first, ActorExitRequest())
    assert isinstance(actor_system.ask(second, Ping(1), TIMEOUT_S), Pong)


def test_tell_returns_only_when_a_large_message_has_left(actor_system):
    player = Alone(actor_system, "player", Player, "own process")
    actor_system.ask(player.address, Do("expect", player.test_address, 1), TIMEOUT_S)
    with actor_system.private() as other:
        other.tell(player.address, Parcel(0, bytes(5_000_000)))
    assert actor_system.listen(TIMEOUT_S) == Say("counted")


def test_ask_of_a_dead_actor_returns_none_without_waiting_and_sends_no_pickle_of_the_message(actor_system, monkeypatch):
    player = Alone(actor_system, "player", Player, "own process")
    player.assert_parent_sees_its_kill()
    monkeypatch.delattr("pickle.dumps")
    assert actor_system.ask(player.address, Do("greet"), 100 * TIMEOUT_S) is None


@pytest.mark.parametrize("place", PLACES)
def test_exit_request_does_not_overtake_the_messages_that_wait_for_a_start(actor_system, place):
    parent_class, isolation, _ = PLACES[place]
    parent = started(actor_system, parent_class)
    order = Create(f"{Player.__module__}.Player", {"isolation": isolation})
    player = ActorAddress(actor_system.ask(parent, order, TIMEOUT_S).child)
    for message in (Start("slow", "n1", 1, NO_SETTINGS), Do("greet"), ActorExitRequest()):
        actor_system.tell(player, message)
    heard = {type(actor_system.listen(TIMEOUT_S)) for _ in range(3)}
    assert heard == {Started, Say, SawExit}


def test_plain_parent_learns_why_a_child_did_not_come_up_although_a_message_waits_for_it(actor_system):
    parent = started(actor_system, PlainParent)
    assert actor_system.ask(parent, Create(f"{Unborn.__module__}.Unborn", {}), TIMEOUT_S).reason == "ValueError: cannot be made"


def test_root_that_does_not_come_up_is_refused_with_its_reason(actor_system):
    with pytest.raises(ActorSystemFailure, match="Unborn: did not come up: ValueError: cannot be made"):
        actor_system.createActor(Unborn)


def test_root_cannot_have_a_global_name(actor_system):
    with pytest.raises(ValueError, match="neither a global name"):
        actor_system.createActor(Player, globalName="player")


class Relay(Actor):
    def receiveMessage(self, message, sender):
        if isinstance(message, Do):
            self.test = sender
            self.send(self.myAddress, Say("relayed"))
        else:
            self.send(self.test, message)


def test_plain_actor_can_send_itself_a_typed_message(actor_system):
    relay = actor_system.createActor(Relay)
    assert actor_system.ask(relay, Do("relay"), TIMEOUT_S) == Say("relayed")


@pytest.mark.parametrize("requirements", [{"isolation": "host:one"}, {"rol": "router"}])
def test_admin_refuses_requirements_that_it_cannot_meet(actor_system, requirements):
    with pytest.raises(NoCompatibleSystemForActor, match="cannot meet the requirements"):
        actor_system.createActor(Player, requirements)


@pytest.mark.parametrize(("number", "words"), [(signal.SIGKILL, "before its admin died"), (signal.SIGSTOP, "within 3 s")])
def test_create_actor_does_not_wait_50_s_for_a_lost_admin(actor_system, number, words):
    os.kill(actor_system.admin.pid, number)
    with pytest.raises(ActorSystemFailure, match=f"Player did not come up {words}"):
        actor_system.createActor(Player, {"role": "player", "isolation": "process"})


# Strict mypy reports an `ignore` that is not needed, so each of these lines must have its error.
TYPED_ACTOR = """
from thespian.actors import ActorAddress, ChildActorExited

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.reference import ChildEnded
from majula.messages.supervision import Ping


class Typed(MajulaActor):
    def receiveMessage(self, message: Ping | ChildEnded, sender: ActorAddress) -> None:
        if isinstance(message, ChildActorExited):
            print(message.reason, message.childAddress)
            print(message.reasn)  # type: ignore[attr-defined]
        else:
            print(message.sequenc)  # type: ignore[attr-defined]
        self.send(self.myAddress, Ping(1))
        self.send(sender, "text")  # type: ignore[arg-type]
        self.send_frames(sender, b"")  # type: ignore[arg-type]
        self.wakeupAftr(1)  # type: ignore[attr-defined]
        self.handleDeadLetters()  # type: ignore[attr-defined]
        self.createActor(Typed).name  # type: ignore[attr-defined]
"""


def test_mypy_checks_the_messages_and_attributes_of_an_actor(tmp_path):
    pytest.importorskip("mypy", reason="mypy belongs to the extra `dev`")
    (program := tmp_path / "typed.py").write_text(TYPED_ACTOR)
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", f"--cache-dir={tmp_path}", program]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
