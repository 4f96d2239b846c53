"""A store takes back the messages of a fetch whose answer has not reached its worker."""

import asyncio

import pytest

from majula.actors.store.fetches import Fetches
from majula.errors import Cancelled, Draining
from majula.store.operations import FetchAnswer, FetchedMessage, FetchRequest

REQUEST = FetchRequest("workers", worker="ann")


class Functions:
    """Each fetch takes the next message. With `is_slow`, it does so only when it is ended."""

    def __init__(self, *, is_slow=False):
        self.has_begun, self.may_end = asyncio.Event(), asyncio.Event()
        self.taken, self.returned = 0, asyncio.Queue()
        if not is_slow:
            self.may_end.set()

    async def fetch(self, request, worker):
        self.taken = number = self.taken + 1
        self.has_begun.set()
        await self.may_end.wait()
        return FetchAnswer([FetchedMessage(number, 1, f"r{number}", "job")], 30)

    def end_fetch(self, worker):
        self.may_end.set()

    async def settle(self, request):
        self.returned.put_nowait((request.how, request.receipts))


async def test_only_what_the_worker_has_not_got_is_taken_back():
    functions = Functions()
    fetches = Fetches(functions)
    for header in ("1 0", "2 1", "4 1", "5 4", "", "five"):
        await fetches.fetch(REQUEST, header)
    with pytest.raises(Cancelled):  # it was overtaken, and says nothing of the later ones
        await fetches.fetch(REQUEST, "3 1")
    assert functions.returned.get_nowait() == ("postpone", ["r2"])
    assert functions.returned.empty()


async def test_worker_that_has_not_fetched_for_longest_is_forgotten():
    functions = Functions()
    fetches = Fetches(functions)
    for number in range(1_025):
        await fetches.fetch(FetchRequest("workers", worker=f"w{number}"), "1 0")
    for worker in ("w1", "w0"):
        await fetches.fetch(FetchRequest("workers", worker=worker), "2 0")
    assert functions.returned.get_nowait() == ("postpone", ["r2"])
    assert functions.returned.empty()


@pytest.mark.parametrize("end", ["cancelled", "repeated", "store stops"])
async def test_open_fetch_leaves_no_message_to_its_lease(end):
    functions = Functions(is_slow=True)
    fetches = Fetches(functions)
    fetching = asyncio.ensure_future(fetches.fetch(REQUEST, "1 0"))
    await functions.has_begun.wait()
    if end == "store stops":
        await fetches.finish()
        assert len((await fetching).messages) == 1
        with pytest.raises(Draining):
            await fetches.fetch(REQUEST, "2 1")
        return
    if end == "cancelled":
        fetching.cancel()
    else:
        await fetches.fetch(REQUEST, "2 0")
        assert (await fetching).messages == []
    assert await functions.returned.get() == ("postpone", ["r1"])
