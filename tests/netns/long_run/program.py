"""`python -m tests.netns.long_run.program MACHINE`: uses the features of that machine, each about once a second.

It outlasts all faults with one client. At the first line on its standard input it stops using them, and only answers the others.
At each further line it does one round of work, always the same. After either it reports that it is `Idle`.
"""

from __future__ import annotations

import asyncio
import itertools
import sys
import time
from collections import defaultdict

import majula
from majula.errors import InternalError, ProtocolError
from tests.netns.long_run.features import ATTEMPT_S, USES, Failed, Features, answer_at_home, answer_at_vps
from tests.netns.long_run.records import Attempt, Broken, Idle, report

USES_OF_A_ROUND = defaultdict(lambda: 210, election=30, files=3)
"""Multiples of the numbers after which `Features` does the same again."""

_PAUSE_S = 1.0
_OVERDUE_S = ATTEMPT_S + 0.2  # the error of an operation with a timeout says more


class Program:
    def __init__(self, client, machine):
        self._machine = machine
        self._since = {}
        self._numbers = defaultdict(lambda: itertools.count(1))
        self.features = Features(client, machine, self._report)

    def _report(self, feature, error=""):
        report(Attempt(self._machine, feature, self._since[feature], error))
        self._since[feature] = time.monotonic()

    async def repeat(self, feature, stop):
        while not stop.is_set():
            await self._use(feature)
            await asyncio.sleep(_PAUSE_S)

    async def do_round(self, feature):
        for _ in range(USES_OF_A_ROUND[feature]):
            while not await self._use(feature):
                await asyncio.sleep(_PAUSE_S)

    async def _use(self, feature):
        """Whether it has worked. An operation that waits is not cancelled: that it goes on after a fault is part of the test."""
        self._since[feature] = time.monotonic()
        use = asyncio.create_task(getattr(self.features, feature)(next(self._numbers[feature])))
        while not use.done():
            await asyncio.wait([use], timeout=self._since[feature] + _OVERDUE_S - time.monotonic())
            if not use.done() and time.monotonic() >= self._since[feature] + _OVERDUE_S:
                self._report(feature, "it waits")
        try:
            use.result()
        except (majula.MajulaError, OSError, Failed) as error:
            self._report(feature, f"{type(error).__name__}: {error}")
            if isinstance(error, InternalError | ProtocolError):  # no fault excuses these
                report(Broken(f"{feature} at {self._machine}: {error!r}"))
            return False
        self._report(feature)
        return True


async def main(machine):
    orders = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    async with majula.connect(client_id=machine) as client:
        program, stop = Program(client, machine), asyncio.Event()
        await program.features.subscribe()
        if answer := {"home": answer_at_home, "vps": answer_at_vps}.get(machine):
            await answer(client)
        async with asyncio.TaskGroup() as uses:
            for feature in USES[machine]:
                uses.create_task(program.repeat(feature, stop))
            await orders.readline()
            stop.set()
        report(Idle(machine))
        program.features.is_hurried = True
        while await orders.readline():
            await asyncio.gather(*map(program.do_round, USES[machine]))
            report(Idle(machine))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
