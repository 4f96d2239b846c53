"""`MajulaActor.ask` between real actors of one process. The tests play the supervisor."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from itertools import count
from typing import Any, ClassVar

import pytest
from thespian.actors import ActorAddress

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.asker import Asker
from majula.actorsystem.local import LocalDelivery
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.actorsystem.single import SingleSystem
from majula.errors import DeadlineExceeded, Unavailable
from majula.messages.base import Message
from majula.messages.supervision import RoleEntry, Roles, Start
from tests.waiting import TIMEOUT_S

QUEUE_LIMIT = 16


class Question(Message, frozen=True, array_like=True, tag="tests.ask.Question"):
    number: int


class DroppableQuestion(Message, frozen=True, array_like=True, tag="tests.ask.DroppableQuestion"):
    droppable: ClassVar[bool] = True

    number: int


class Answer(Message, frozen=True, array_like=True, tag="tests.ask.Answer"):
    number: int
    text: str = ""


class OtherAnswer(Message, frozen=True, array_like=True, tag="tests.ask.OtherAnswer"):
    number: int


class Recorder(MajulaActor):
    async def on_start(self, config: object) -> None:
        self.inbox: asyncio.Queue[Any] = asyncio.Queue()

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        self.inbox.put_nowait(message)

    async def next_number(self) -> int:
        async with asyncio.timeout(TIMEOUT_S):
            return (await self.inbox.get()).number


class Scene:
    """`client` asks the role `server`. `other` may become its successor."""

    async def start(self) -> None:
        loop = asyncio.get_running_loop()
        self._endpoint = LocalEndpoint(loop, "", "x1")
        self._endpoint.local = LocalDelivery(loop, "x1", self._endpoint.mailboxes, lambda: False, items_limit=QUEUE_LIMIT)
        self._supervisor = Asker()
        self._supervisor.attach(self._endpoint)
        self._system = SingleSystem(self._endpoint, on_fatal_crash=lambda role, reason: False, quarantine_reason=lambda role: "")
        self._versions = count(1)
        self.client, self.server, self.other = [await self._create(role) for role in ("client", "server", "other")]
        self.register(server=self.server)
        await self.delivered()

    async def _create(self, role: str) -> Recorder:
        address = self._system.create(Recorder, self._supervisor.address, role)
        await self._supervisor.ask(address, Start(role, "n1", 1, b"\x80"), TIMEOUT_S)
        return self._endpoint.mailboxes[int(address.partition("#")[2])].actor

    def register(self, **actors: Recorder) -> None:
        entries = {role: RoleEntry(actor.myAddress.actorAddressString, 1, 0) for role, actor in actors.items()}
        self._supervisor.send(self.client.myAddress.actorAddressString, Roles(next(self._versions), entries))

    async def delivered(self) -> None:
        """Wait until the client has got all that was sent. None of it may have reached `receiveMessage`."""
        self._supervisor.send(self.client.myAddress.actorAddressString, Question(-1))
        assert await self.client.next_number() == -1

    def ask(self, reply: type[Message] = Answer, timeout_s: float = TIMEOUT_S, **options: Any) -> asyncio.Task[Any]:
        return asyncio.create_task(self.client.ask("server", Question, reply, timeout_s, **options))

    async def answer(self, actor: Recorder, text: str) -> None:
        actor.send(self.client.myAddress, Answer(await actor.next_number(), text))


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    scene = Scene()
    await scene.start()
    yield scene
    assert scene.client.pending_asks() == 0


async def test_each_request_gets_its_own_reply_in_any_order(scene: Scene) -> None:
    first, second = scene.ask(), scene.ask()
    number = await scene.server.next_number()
    await scene.answer(scene.server, "second")
    assert (await second).text == "second" and not first.done()
    scene.server.send(scene.client.myAddress, Answer(number, "first"))
    assert (await first).text == "first"


async def test_role_that_is_down_fails_at_once(scene: Scene) -> None:
    scene.register()
    await scene.delivered()
    with pytest.raises(Unavailable, match="server is down"):
        await scene.ask()


@pytest.mark.parametrize("successor", ["other", "server"], ids=["ends", "is replaced"])
async def test_end_of_the_asked_actor_fails_at_once_and_repeats_nothing(scene: Scene, successor: str) -> None:
    asked = scene.ask()
    await scene.server.next_number()
    scene.register(**{successor: scene.other})
    with pytest.raises(Unavailable):
        await asked
    await scene.delivered()
    assert scene.other.inbox.empty()


@pytest.mark.parametrize("across_restarts", [False, True])
async def test_start_of_another_role_changes_nothing(scene: Scene, across_restarts: bool) -> None:
    asked = scene.ask(across_restarts=across_restarts)
    number = await scene.server.next_number()
    scene.register(server=scene.server, other=scene.other)
    await scene.delivered()
    scene.server.send(scene.client.myAddress, Answer(number))
    assert await asked == Answer(number) and scene.server.inbox.empty()


async def test_request_that_comes_back_fails_at_once(scene: Scene) -> None:
    asked = scene.ask()
    scene.client.loop.call_soon(scene.server.crash, RuntimeError("ends while the request is queued"))
    with pytest.raises(Unavailable):
        await asked


@pytest.mark.parametrize("question", [Question, DroppableQuestion])
async def test_full_queue_fails_only_the_request_that_it_refuses(scene: Scene, question: Callable[[int], Message]) -> None:
    earlier = scene.ask()
    number = await scene.server.next_number()
    for _ in range(QUEUE_LIMIT):
        scene.client.send(scene.other.myAddress, Question(0))
    with pytest.raises(Unavailable):
        await scene.client.ask("server", question, Answer, TIMEOUT_S)
    await scene.other.next_number()
    await scene.delivered()
    scene.server.send(scene.client.myAddress, Answer(number))
    assert await earlier == Answer(number)


@pytest.mark.parametrize("across_restarts", [False, True])
async def test_silence_ends_at_the_timeout_and_the_late_reply_is_dropped(scene: Scene, across_restarts: bool) -> None:
    with pytest.raises(DeadlineExceeded, match="server does not answer"):
        await scene.ask(timeout_s=0.0, across_restarts=across_restarts)
    asked = scene.ask()
    await scene.answer(scene.server, "late")
    await scene.delivered()
    await scene.answer(scene.server, "in time")
    assert (await asked).text == "in time"


async def test_cancelled_request_leaves_nothing_behind(scene: Scene) -> None:
    asked = scene.ask()
    number = await scene.server.next_number()
    assert scene.client.pending_asks() == 1
    scene.server.send(scene.client.myAddress, Answer(number))
    scene.client.loop.call_soon(asked.cancel)  # in the same turn as the reply, which must not swallow it
    await asyncio.wait([asked])
    assert asked.cancelled() and scene.client.pending_asks() == 0


async def test_reply_of_another_actor_or_type_is_ignored(scene: Scene) -> None:
    asked, of_other_type = scene.ask(), scene.ask(OtherAnswer)
    number = await scene.server.next_number()
    scene.other.send(scene.client.myAddress, Answer(number, "stranger"))
    scene.server.send(scene.client.myAddress, OtherAnswer(number))
    await scene.delivered()
    of_other_type.cancel()
    scene.server.send(scene.client.myAddress, Answer(number, "server"))
    assert await asked == Answer(number, "server")


async def test_last_reply_counts_if_it_comes_together_with_the_news_of_the_end(scene: Scene) -> None:
    asked = scene.ask()
    number = await scene.server.next_number()
    scene.register()
    scene.server.send(scene.client.myAddress, Answer(number))
    assert await asked == Answer(number)


async def test_across_restarts_waits_for_the_role_and_takes_the_reply_of_its_successor(scene: Scene) -> None:
    scene.register()
    asked = scene.ask(across_restarts=True)
    await scene.delivered()
    scene.register(server=scene.server)
    number = await scene.server.next_number()
    scene.register(server=scene.other)
    scene.server.send(scene.client.myAddress, Answer(number, "predecessor"))
    await scene.delivered()
    await scene.answer(scene.other, "successor")
    assert (await asked).text == "successor"


async def test_across_restarts_outlasts_an_undeliverable_request(scene: Scene) -> None:
    scene.server.crash(RuntimeError("ends before the registry says so"))
    asked = scene.ask(across_restarts=True)
    await scene.delivered()
    scene.register(server=scene.other)
    await scene.answer(scene.other, "successor")
    assert (await asked).text == "successor"


async def test_given_address_does_not_depend_on_the_registry(scene: Scene) -> None:
    asked = scene.ask(address=scene.other.myAddress.actorAddressString)
    scene.register()
    await scene.delivered()
    await scene.answer(scene.other, "unlisted")
    assert (await asked).text == "unlisted"
