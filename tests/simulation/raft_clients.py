"""Clients of a simulated group. Each has one request open, and repeats it with the same id until it is answered."""

from __future__ import annotations

from typing import TYPE_CHECKING

from majula.raft.commands import Command, Delete, Put, PutLeased, Renew, Step, encode_command
from majula.raft.state import Outcome, Row
from tests.simulation.raft_member import Request

if TYPE_CHECKING:
    from tests.simulation.raft import World

KEYS = ("a", "b", "c", "d", "e")
ANSWER_S = 2.0
"""Without an answer, a client asks again after this time at most."""
TIMEOUT_S = 30.0
TTLS_MS = (100, 500, 2_000)


class Client:
    """One client. Every other one hardly writes, so that it still reads from a leader that can no longer commit.

    A request that it gives up may take effect later.
    """

    def __init__(self, world: World, number: int) -> None:
        self.world, self.number = world, number
        self.is_waiting = False
        self.answered = 0
        self._requests = 0
        self._attempt = 0
        self._node = world.nodes[0]
        self._known = dict.fromkeys(KEYS, 0)
        """The revision of each key, as far as this client has seen."""
        world.net.at(world.net.random.uniform(0.0, 5.0), self.begin)

    def begin(self) -> None:
        """Write or read something."""
        if self.world.is_resting:
            return
        random = self.world.net.random
        self._requests += 1
        self.is_waiting = True
        self.began_at, self._seen_before = self.world.net.now, self.world.history.seen
        self._key, self._id, self._data = random.choice(KEYS), b"", b""
        if random.random() < (0.1 if self.number % 2 else 0.8):
            keys = {self._key, random.choice(KEYS)} if random.random() < 0.3 else {self._key}
            changes = tuple(self._change(key) for key in sorted(keys))
            self._id = f"{self.number}.{self._requests}".encode()
            self._data = encode_command(Command(self._id, changes, 1 << 20))
        self.ask()

    def _change(self, key: str) -> Step:
        random = self.world.net.random
        expected = self._known[key] if random.random() < 0.4 else None
        if random.random() < 0.2:
            return Delete(key, expected)
        if random.random() < (0.6 if key in self.world.history.model.leases else 0.05):
            return Renew(key, expected)
        value = f"{key} of {self.number}.{self._requests}".encode()
        if random.random() < 0.3:
            return PutLeased(key, value, expected=expected, ttl_ms=random.choice(TTLS_MS))
        return Put(key, value, expected=expected)

    def ask(self) -> None:
        """Ask the member that answered last, or, if it does not, another one."""
        world, net = self.world, self.world.net
        self._attempt += 1
        attempt = self._attempt
        if not world.is_quiet and net.now > self.began_at + TIMEOUT_S:
            self.end()
            return

        number = self._requests

        def answer(result: Outcome | Row | None, index: int) -> None:
            net.at(net.now + net.random.uniform(0.0001, 0.01), lambda: self.take(number, result, index))

        def refuse() -> None:
            net.at(net.now + 0.1, lambda: self.ask_another(attempt))

        request = Request(answer, refuse, self._key, self._data)
        member = world.members.get(self._node)
        if member is None:
            refuse()
            return
        net.trace(f"        client {self.number} asks {member.title} to {self}")
        member.at(net.now + net.random.uniform(0.0001, 0.01), lambda: member.request(request))
        net.at(net.now + net.random.uniform(0.1, ANSWER_S), lambda: self.ask_another(attempt))

    def ask_another(self, attempt: int) -> None:
        if self.is_waiting and attempt == self._attempt:
            self._node = self.world.net.random.choice(self.world.voters)
            self.ask()

    def take(self, number: int, result: Outcome | Row | None, index: int) -> None:
        """An answer, perhaps to an earlier attempt."""
        if not self.is_waiting or number != self._requests:
            return
        history = self.world.history
        self.world.net.trace(f"        client {self.number} is answered {result}, as of entry {index}")
        if isinstance(result, Outcome):
            if result != history.model.outcomes.get(self._id):
                self.world.fail(
                    f"client {self.number} is told {result}, but the outcome was {history.model.outcomes.get(self._id)}"
                )
            index = result.revision
        else:
            found = (result.revision, result.value) if result is not None else (0, b"")
            if found != history.model.get(self._key, index):
                self.world.fail(
                    f"client {self.number} reads {found}, but at entry {index} it was {history.model.get(self._key, index)}"
                )
            self._known[self._key] = found[0]
        history.answered(f"the answer to client {self.number} ({self})", index, self._seen_before)
        self.answered += 1
        self.end()

    def end(self) -> None:
        self.is_waiting = False
        net = self.world.net
        net.at(net.now + net.random.expovariate(1 / (2.0 if self.world.is_quiet else 0.3)), self.begin)

    def __str__(self) -> str:
        return f"write {self._id.decode()}" if self._data else f"read {self._key}"
