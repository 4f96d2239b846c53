"""A client whose every answer the test gives, and answers of stores and elections for it."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

import pytest

from majula.api.sdk.callbacks import Tasks
from majula.api.sdk.state import State
from majula.api.sdk.store import Store
from majula.election.operations import CandidateAnswer
from majula.store.operations import FetchAnswer, FetchedMessage
from majula.wire.values import Encoded, encode_value


class Asked(NamedTuple):
    request: object
    answer: asyncio.Future


class Scripted:
    """Stands for the client. Each call waits in the queue of its verb."""

    def __init__(self):
        self.state = State("connected")
        self.tasks = Tasks()
        self.spawn = self.tasks.start
        self.asked = {verb: asyncio.Queue() for verb in ("append", "fetch", "settle")}
        self.store = Store("jobs", self, set())

    async def call(self, function, arguments, *, timeout_s, type, headers):
        answer = asyncio.get_running_loop().create_future()
        self.asked[function.removeprefix("@store.jobs.")].put_nowait(Asked(arguments, answer))
        return Encoded(*encode_value(await answer)) if type is Encoded else await answer

    async def answer(self, verb, answer=None):
        """Answer the next call of a verb, and return its request."""
        while (asked := await self.asked[verb].get()).answer.cancelled():
            pass
        if isinstance(answer, Exception):
            asked.answer.set_exception(answer)
        else:
            asked.answer.set_result(answer)
        return asked.request

    async def consume(self, handler, first, **more):
        starting = asyncio.create_task(self.store.consume("workers", handler, **more))
        self.first_fetch = await self.answer("fetch", first)
        return await starting

    async def verdict(self):
        """Answer heartbeats and the next other settle, and return that."""
        while (request := await self.answer("settle")).how == "working":
            pass
        return request


async def idle():
    """Let all tasks run that wait for neither an answer nor a timer."""
    for _ in range(20):
        await asyncio.sleep(0)


def fetched(*sequences, attempt=1, ack_s=3_000.0, alone=False):
    return FetchAnswer([FetchedMessage(one, attempt, f"r{one}", "t", one, alone=alone) for one in sequences], ack_s)


@pytest.fixture
async def client():
    made = Scripted()
    yield made
    made.tasks.cancel()
    await made.tasks.wait(timeout_s=30)


def candidate_answer(token="", *, valid_s=1_000.0, holder="", problem=""):
    return CandidateAnswer("g", "n/me", "on_duty" if token else "standby", token, valid_s, holder, 100, "", 0, 0, problem)
