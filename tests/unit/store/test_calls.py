"""The calls of workers that have no fetch open."""

from majula.actors.store import functions
from majula.store.operations import FetchRequest, SettleRequest
from majula.store.settings import StoreSettings


class Engine:
    """It has no messages, and notes whether each fetch was told to end."""

    def __init__(self):
        self.called = []

    async def settle(self, *_):
        return []

    async def fetch(self, consumer, *, worker_calls, **_):
        self.called.append(worker_calls.is_set())
        return []


async def test_only_the_latest_calls_are_kept_and_each_ends_one_fetch(monkeypatch):
    monkeypatch.setattr(functions, "_EARLY_CALLS", 2)
    engine = Engine()
    store = functions.StoreFunctions(StoreSettings(name="jobs"), engine, message_bytes=1 << 20, bury=None)
    for worker in "abc":
        await store.settle(SettleRequest("c", [], worker=worker))
    for worker in "abcc":
        await store.fetch(FetchRequest("c", worker=worker))
    assert engine.called == [False, True, True, False]
