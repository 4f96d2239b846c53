"""Calls under the lower limit of a signed token. With a real node: tests/cluster/access/test_sdk_renewal.py."""

import asyncio

import pytest

from majula.api.sdk import calls
from majula.errors import LimitReached

USUAL = 16


@pytest.fixture
async def user(clients, monkeypatch):
    monkeypatch.setattr(calls, "USUAL_CALLS", USUAL)
    clients.gateway.limits["pending_calls"] = 4
    return await clients.connect(token="eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4ifQ.c2VjcmV0")


async def test_a_user_awaits_as_many_calls_as_usual(user):
    await user.register("f", lambda: 1)
    *results, last = await asyncio.gather(*(user.call("f") for _ in range(5 * USUAL + 1)), return_exceptions=True)
    assert (set(results), type(last)) == ({1}, LimitReached)


async def test_a_user_starts_as_many_calls_as_usual_and_they_keep_their_order(user):
    served = []
    await user.register("f", lambda number: served.append(number))
    *started, cancelled = [user.start_call("f", {"number": number}) for number in range(USUAL)]
    with pytest.raises(LimitReached):
        user.start_call("f")
    cancelled.cancel()
    await started[0]
    await asyncio.gather(*started, user.start_call("f", {"number": 99}))
    assert served == [*range(USUAL - 1), 99]


async def test_an_open_stream_passes_a_full_queue_of_calls(user):
    async def numbers():
        for number in range(40):
            yield number

    await user.register("f", lambda: 1)
    await user.register("numbers", numbers)
    stream = user.stream("numbers")
    first = asyncio.ensure_future(anext(stream))
    burst = [asyncio.create_task(user.call("f")) for _ in range(5 * USUAL - 1)]
    assert [await first] + [number async for number in stream] == list(range(40))
    assert not burst[-1].done()
    await asyncio.gather(*burst)
