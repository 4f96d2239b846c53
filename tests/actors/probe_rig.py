"""An actor and probes for its peers under one supervisor."""

from __future__ import annotations

from collections.abc import Callable, Collection
from pathlib import Path

from majula.messages.base import Address, Message, Role, decode, encode
from majula.messages.supervision import ChildSpec, Roles
from tests.actors.probe import Confirmation, Heard, Holds, Listen, Pass, Put, Show
from tests.actors.supervision.rig import SupervisorRig
from tests.waiting import TIMEOUT_S


class ProbeRig(SupervisorRig):
    """Use it as an async context manager. probes: the roles that are heard by the test."""

    def __init__(self, run_dir: Path, *children: ChildSpec, probes: Collection[Role]) -> None:
        super().__init__(run_dir, *children)
        self.holds: dict[tuple[Role, str], Holds] = {}
        self._probes = frozenset(probes)
        self._listened: set[Address] = set()
        self._heard: list[tuple[Role, Message]] = []
        self._confirmed: dict[int, bool] = {}
        self._tokens = 0

    def _take(self, message: Message, sender: Address) -> None:
        match message:
            case Holds():
                self.holds[(message.by, message.table)] = message
            case Heard():
                self._heard.append((message.by, decode(message.message)))
            case Confirmation():
                self._confirmed[message.token] = message.is_in_force
            case Roles():
                for role, entry in message.entries.items():
                    if role in self._probes and entry.address not in self._listened:
                        self._listened.add(entry.address)
                        self.holds = {key: held for key, held in self.holds.items() if key[0] != role}  # of its former life
                        self.outside.send(entry.address, Listen())
        super()._take(message, sender)

    def put(self, probe: Role, table: str, key: str, value: bytes | None) -> None:
        """A table of the probe changes."""
        self.act(probe, Put(table, key, value))

    async def confirmed(self, probe: Role, table: str, key: str, value: bytes | None) -> bool:
        """A table of the probe changes; whether it came into force everywhere."""
        self._tokens += 1
        token = self._tokens
        self.act(probe, Put(table, key, value, token))
        await self.until(lambda: token in self._confirmed)
        return self._confirmed[token]

    async def held(self, probe: Role, table: str) -> dict[str, bytes]:
        """What the probe holds of a table now. What it has reported may be older: a confirmation comes another way and sooner."""
        found = await self.outside.ask(self.roles[probe].address, Show(table), TIMEOUT_S)
        assert isinstance(found, Holds)
        return found.entries

    async def until_held(self, probe: Role, table: str, condition: Callable[[dict[str, bytes]], bool]) -> dict[str, bytes]:
        """Waits until the probe has reported a table of which the condition is true."""
        await self.until(lambda: (probe, table) in self.holds and condition(self.holds[probe, table].entries))
        return self.holds[probe, table].entries

    def say(self, probe: Role, role: Role, message: Message) -> None:
        """The probe sends this to a role."""
        self.act(probe, Pass(self.roles[role].address, encode(message)))

    async def hears[M: Message](self, probe: Role, kind: type[M], where: Callable[[M], bool] = lambda _: True) -> M:
        """The next message of this kind that the probe gets."""
        found: list[M] = []

        def has_come() -> bool:
            for at, (by, message) in enumerate(self._heard):
                if by == probe and isinstance(message, kind) and where(message):
                    del self._heard[at]
                    found.append(message)
                    return True
            return False

        await self.until(has_come)
        return found[0]
