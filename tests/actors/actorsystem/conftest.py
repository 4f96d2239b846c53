"""A running actor system with a nursery at its root, seen from outside."""

from __future__ import annotations

import signal
from collections import deque
from collections.abc import AsyncIterator, Iterator
from tempfile import TemporaryDirectory

import pytest
import pytest_asyncio

from majula.actorsystem.forked.client import ActorClient
from majula.actorsystem.thespian.base import System
from majula.messages.base import Address, Message
from majula.messages.supervision import Start, Started
from tests.actors.actorsystem.players import Do, Exited, Kill, Made, Make, Nursery, Say


class Rig:
    """What a test does with the system."""

    def __init__(self, system: System, root: Address, outside: ActorClient) -> None:
        self.system = system
        self.root = root
        self.outside = outside
        self._seen: deque[tuple[Message, Address]] = deque()
        self._made: list[Made] = []

    async def expect[M: Message](self, kind: type[M], sender: Address = "") -> M:
        """The next unsolicited message of this kind (of this sender); others are kept for a later call."""
        for kept in list(self._seen):
            if isinstance(kept[0], kind) and sender in ("", kept[1]):
                self._seen.remove(kept)
                return kept[0]
        while True:
            message, found = await self.outside.receive()
            if isinstance(message, kind) and sender in ("", found):
                return message
            self._seen.append((message, found))

    async def create(self, role: str, isolation: str = "process") -> Made:
        """A player that may not have started."""
        self._made.append(await self.ask(self.root, Make(role, isolation), Made))
        return self._made[-1]

    async def make(self, role: str = "player", isolation: str = "process") -> Made:
        """A player that has started."""
        made = await self.create(role, isolation)
        while (await self.expect(Started)).pid != made.pid:
            continue  # of a player that an earlier test did not wait for
        return made

    async def clear(self) -> None:
        """All players are killed, and what they have said is forgotten."""
        for made in self._made:
            self.outside.send(self.root, Kill(made.address, signal.SIGKILL))
        self._made.clear()
        self._seen.clear()

    async def ask[M: Message](self, target: Address, message: Message, kind: type[M]) -> M:
        """One question, one answer of this kind."""
        answer = await self.outside.ask(target, message, 30.0)
        assert isinstance(answer, kind), answer
        return answer

    async def say(self, target: Address, what: str, partner: Address = "", count: int = 0) -> Say:
        """Tell a player to do something, and hear what it says."""
        return await self.ask(target, Do(what, partner, count), Say)

    def tell(self, target: Address, what: str, partner: Address = "", count: int = 0) -> None:
        """Tell a player to do something; what it says later comes to `expect`."""
        assert self.outside.send(target, Do(what, partner, count))

    async def exit_of(self, address: Address) -> str:
        """Why this player ended; waits for it."""
        return (await self.report_of_exit(address)).reason

    async def report_of_exit(self, address: Address) -> Exited:
        """What the nursery has learnt of this player's end; waits for it."""
        while (exited := await self.expect(Exited)).address != address:
            continue
        return exited


@pytest.fixture(scope="module")
def system() -> Iterator[System]:
    """A running system; everything of it is gone afterwards."""
    with TemporaryDirectory(prefix="mj") as run_dir:  # not below that of pytest, which other users cannot enter
        started = System(run_dir)
        yield started
        started.kill()


@pytest.fixture(scope="module")
def root(system: System) -> Address:
    return system.createActor(Nursery).actorAddressString


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared(system: System, root: Address) -> AsyncIterator[Rig]:
    async with ActorClient(system.run_dir) as outside:
        rig = Rig(system, root, outside)
        outside.send(root, Start(role="nursery", node_id="n1", incarnation=1, config=b"\x80"))
        await rig.expect(Started)
        yield rig


@pytest_asyncio.fixture(loop_scope="module")
async def rig(shared: Rig) -> AsyncIterator[Rig]:
    """The system of the module, without the players of another test."""
    yield shared
    await shared.clear()
