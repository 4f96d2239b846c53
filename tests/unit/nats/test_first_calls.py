"""Calls from NATS that reach a bridge before its node's links and workers are back."""

import asyncio
from types import SimpleNamespace

import pytest

from majula.actors.nats import calls
from majula.actors.nats.counts import Counts
from majula.api.sdk.calls import SETTLING_S
from majula.errors import NoProvider
from majula.wire.headers import JSON
from majula.wire.values import Encoded


class Site:
    """An actor, its client and its NATS server. Each call takes a second, and the first two find no provider."""

    is_connected = True
    max_payload = 1 << 20

    def __init__(self):
        self.now = 0.0
        self.calls = 0
        self.loop = SimpleNamespace(time=lambda: self.now)
        self.retired = asyncio.Event()
        self.replies = asyncio.Queue()

    def spawn(self, coroutine, name):
        return asyncio.create_task(coroutine)

    async def call(self, function, arguments, **options):
        self.now += 1
        self.calls += 1
        if self.calls <= 2:
            raise NoProvider("nobody offers it")
        return Encoded(JSON, b'"open"')

    async def subscribe(self, subject, queue, callback):
        self.take = callback

    async def finish(self, subscriptions):
        pass

    async def publish(self, subject, data, headers):
        self.replies.put_nowait(data)


@pytest.mark.parametrize(("age_s", "answer"), [(0.0, b'"open"'), (SETTLING_S, b"no_provider")])
async def test_only_a_bridge_that_has_just_started_waits_for_a_provider(monkeypatch, age_s, answer):
    monkeypatch.setattr(calls, "SWEEP_S", 0.0)
    site, is_ending = Site(), asyncio.Event()
    settings = SimpleNamespace(connection=SimpleNamespace(site="a"), functions=["door.*"])
    incoming = calls.IncomingCalls(site, settings, site, site, Counts(site), is_ending=is_ending)
    await incoming.subscribe(site)
    site.now = age_s
    await site.take(SimpleNamespace(subject="call.a.door.open", reply="_INBOX.1", data=b"", headers=None))
    assert answer in await site.replies.get()
    is_ending.set()
    await incoming.until_answered()
