"""Actors that share a process: same messages, own state, own end."""

from __future__ import annotations

import asyncio
import os
import signal

import pytest

from majula.messages.supervision import Started, StartFailed, Stop
from tests.actors.actorsystem.conftest import Rig
from tests.actors.actorsystem.players import Exited, Kill, Made, Say
from tests.actors.processes import ended

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOSTED = 50


async def hosted(rig: Rig, count: int) -> list[Made]:
    """So many players in one host."""
    made = [await rig.create(f"p{number}", "host:h") for number in range(count)]
    for _ in range(count):
        await rig.expect(Started)
    return made


async def test_hosted_actors_share_one_process_and_no_state(rig: Rig) -> None:
    one, two = await hosted(rig, 2)
    assert one.pid == two.pid != os.getpid()
    await rig.say(one.address, "greet")
    assert (await rig.say(one.address, "greet")).number == 2
    assert (await rig.say(two.address, "greet")).text == "good morning from p1"


async def test_hosted_actor_that_raises_ends_alone_and_the_others_keep_their_state(rig: Rig) -> None:
    players = await hosted(rig, HOSTED)
    await asyncio.gather(*(rig.say(player.address, "greet") for player in players))
    rig.tell(players[5].address, "raise")
    assert await rig.exit_of(players[5].address) == "ValueError: bad topic"
    replacement = await rig.make("p5", "host:h")
    assert (await rig.say(replacement.address, "greet")).number == 1
    answers = await asyncio.gather(*(rig.say(p.address, "greet") for p in players if p is not players[5]))
    assert {answer.number for answer in answers} == {2} and len(answers) == HOSTED - 1


async def test_exception_in_a_task_of_a_hosted_actor_ends_it_alone(rig: Rig) -> None:
    one, two = await hosted(rig, 2)
    rig.tell(one.address, "raise_in_task")
    assert await rig.exit_of(one.address) == "KeyError: 'in a task'"
    assert (await rig.say(two.address, "greet")).number == 1


async def test_hosted_actor_whose_start_fails_is_reported_like_a_process(rig: Rig) -> None:
    made = await rig.create("failing", "host:h")
    assert (await rig.expect(StartFailed)).reason == "ValueError: cannot be"
    assert await rig.exit_of(made.address) == "ValueError: cannot be"


async def test_crash_of_an_actor_that_holds_sockets_ends_its_host_and_is_named(rig: Rig) -> None:
    (other,) = await hosted(rig, 1)
    holding = await rig.make("holding", "host:h")
    rig.tell(holding.address, "raise")
    bystander = Exited(other.address, "its host h ended: holding: ValueError: bad topic", is_bystander=True)
    assert await rig.report_of_exit(other.address) == bystander
    assert await rig.report_of_exit(holding.address) == Exited(holding.address, "ValueError: bad topic", is_bystander=False)


async def test_failed_start_or_stop_of_such_an_actor_leaves_its_host(rig: Rig) -> None:
    (other,) = await hosted(rig, 1)
    holding = await rig.make("holding", "host:h")
    rig.outside.send(holding.address, Stop())
    assert await rig.exit_of(holding.address) == "stopped"
    failing = await rig.create("failing", "host:h")
    assert await rig.exit_of(failing.address) == "ValueError: cannot be"
    assert (await rig.say(other.address, "greet")).number == 1


async def test_end_of_a_host_ends_all_in_it_with_its_reason(rig: Rig) -> None:
    players = await hosted(rig, 3)
    os.kill(players[0].pid, signal.SIGKILL)
    reasons = {await rig.exit_of(player.address) for player in players}
    assert reasons == {"its host h ended: killed by SIGKILL"}


async def test_host_that_ended_is_started_again_with_the_next_child(rig: Rig) -> None:
    (one,) = await hosted(rig, 1)
    os.kill(one.pid, signal.SIGKILL)
    await rig.exit_of(one.address)
    again = await rig.make("p0", "host:h")
    assert again.pid != one.pid
    assert (await rig.say(again.address, "greet")).number == 1


async def test_stopped_hosted_actor_cleans_up_and_leaves_its_neighbour(rig: Rig) -> None:
    one, two = await hosted(rig, 2)
    rig.tell(one.address, "remember")
    await rig.say(one.address, "greet")
    rig.outside.send(one.address, Stop())
    assert (await rig.expect(Say)).text == "cleaned up"
    assert await rig.exit_of(one.address) == "stopped"
    assert (await rig.say(two.address, "greet")).number == 1


async def test_hosted_actor_that_is_killed_leaves_its_neighbour(rig: Rig) -> None:
    one, two = await hosted(rig, 2)
    rig.outside.send(rig.root, Kill(one.address, signal.SIGKILL))
    assert await rig.exit_of(one.address) == "killed"
    assert (await rig.say(two.address, "greet")).number == 1


async def test_killing_a_hosted_actor_that_hangs_kills_the_host(rig: Rig) -> None:
    one, two = await hosted(rig, 2)
    await rig.say(one.address, "spin")
    rig.outside.send(rig.root, Kill(one.address, signal.SIGKILL))
    assert await rig.exit_of(two.address) == "its host h ended: killed by SIGKILL"


async def test_message_to_a_hosted_actor_that_is_gone_comes_back(rig: Rig) -> None:
    one, two = await hosted(rig, 2)
    other = await rig.make()
    rig.outside.send(rig.root, Kill(one.address, signal.SIGKILL))
    await rig.exit_of(one.address)
    for sender in (two, other):
        rig.tell(sender.address, "pass_on", one.address)
        while (await rig.say(sender.address, "undelivered")).text != f"Say to {one.address}":
            continue


async def test_hosted_actors_flood_each_other_in_order(rig: Rig) -> None:
    one, two = await hosted(rig, 2)
    await rig.say(two.address, "expect", rig.outside.address, 10_000)
    rig.tell(one.address, "flood", two.address, 10_000)
    assert (await rig.expect(Say)).number == 0


async def test_end_of_a_hosted_actor_ends_the_processes_that_it_has_created(rig: Rig) -> None:
    one, two = await hosted(rig, 2)
    grandchild = await rig.say(one.address, "make")
    rig.tell(one.address, "raise")
    await rig.exit_of(one.address)
    await ended([grandchild.number])
    assert (await rig.say(two.address, "greet")).number == 1
