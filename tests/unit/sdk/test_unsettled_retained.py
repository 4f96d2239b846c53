"""Retained values that are under way: when a connection ends, and in a large replay."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

import majula
from majula.api.sdk import outbox
from majula.errors import ConnectionLost, DeadlineExceeded, LimitReached
from majula.wire.frames import encode_run
from majula.wire.headers import RETAINED, Error, Hello, Ping, Pong, Publish, Reconnect
from tests.unit.sdk.gateway import FakeGateway
from tests.waiting import TIMEOUT_S, until


@pytest.fixture
async def gateway(tmp_path):
    fake = await FakeGateway(tmp_path / "g.sock").start()
    yield fake
    await fake.stop()


async def publisher(gateway, **options):
    client = await majula.connect(gateway.address, **options)
    await client.publish("door", "open", retain=True)
    await gateway.until(lambda: gateway.of(Publish))
    return client


async def until_reconnected(gateway, client):
    await until(lambda: len(gateway.of(Hello)) == 2 and client.state.name == "connected")


async def test_flush_raises_once_after_a_connection_has_broken_with_a_new_value(gateway):
    client = await publisher(gateway)
    gateway.cut()
    await until_reconnected(gateway, client)
    with pytest.raises(ConnectionLost, match="may not be retained"):
        await client.flush()
    await client.close()


@pytest.mark.parametrize("way", ["flushed", "long ago", "asked to leave"])
async def test_value_that_is_settled_is_no_error_when_its_connection_ends(gateway, monkeypatch, way):
    if way == "long ago":
        an_hour_ago = outbox.time.monotonic() - 3_600
        monkeypatch.setattr(outbox, "time", SimpleNamespace(monotonic=lambda: an_hour_ago))
    client = await publisher(gateway)
    if way == "flushed":
        await client.flush()
    if way == "asked to leave":
        gateway.sessions[0].send(Reconnect())
    else:
        gateway.cut()
    await until_reconnected(gateway, client)
    await client.close()
    assert client.state.name == "closed"


async def test_close_raises_if_a_value_has_never_left_the_client(gateway):
    has_lost_it = asyncio.Event()
    client = await publisher(gateway, on_state=lambda state: state.name == "disconnected" and has_lost_it.set())
    await client.flush()
    await gateway.stop()
    await has_lost_it.wait()
    await client.publish("door", "shut", retain=True)
    with pytest.raises(ConnectionLost, match="may not be retained"):
        await client.close()


async def test_value_that_has_waited_long_for_a_connection_is_new_when_it_is_written(gateway, monkeypatch):
    client = await majula.connect(gateway.address)
    an_hour_ago = outbox.time.monotonic() - 3_600
    with monkeypatch.context() as patch:
        patch.setattr(outbox, "time", SimpleNamespace(monotonic=lambda: an_hour_ago))
        client.publish_nowait("door", "open", retain=True)
    await gateway.until(lambda: gateway.of(Publish))
    gateway.cut()
    await until_reconnected(gateway, client)
    with pytest.raises(ConnectionLost, match="may not be retained"):
        await client.close()


async def closing_at_a_gateway_that_stops(gateway):
    """Return the task of a `close` whose ping is open, after its client has been asked to leave."""
    client = await publisher(gateway)
    heard = await client.subscribe("news")
    gateway.answers[Ping] = lambda session, ping: []
    closing = asyncio.create_task(client.close())
    await gateway.until(lambda: gateway.of(Ping))
    gateway.sessions[0].send(Reconnect())
    gateway.sessions[0].send(Publish("news"), encode_run([b"after it"]))
    await heard.receive()
    return closing


async def test_close_raises_nothing_if_the_node_stops_in_order_before_it_has_answered(gateway):
    closing = await closing_at_a_gateway_that_stops(gateway)
    gateway.cut()
    assert await closing is None


async def test_close_stays_for_the_refusals_of_a_gateway_that_stops(gateway):
    closing = await closing_at_a_gateway_that_stops(gateway)
    assert gateway.sessions
    gateway.sessions[0].send(Error(0, "limit_reached", "full", {"not_retained": "door"}, "PUBLISH"))
    gateway.sessions[0].send(Pong(gateway.of(Ping)[0].number))
    with pytest.raises(LimitReached):
        await closing


@pytest.mark.slow
async def test_replay_of_more_values_than_a_usual_queue_holds_loses_none(gateway):
    async with majula.connect(gateway.address) as client:
        subscription = await client.subscribe("*", retained=True)
        for number in range(70_000):
            gateway.sessions[0].send(Publish(str(number), flags=RETAINED), encode_run([b"1"]))
        await client.flush(timeout_s=TIMEOUT_S)
        assert (subscription.received, subscription.dropped) == (70_000, 0)


@pytest.mark.parametrize(("age_s", "outcome"), [(0, pytest.raises(DeadlineExceeded)), (3_600, nullcontext())])
async def test_silent_gateway_is_an_error_of_close_only_for_a_recent_value(gateway, monkeypatch, age_s, outcome):
    published_at = outbox.time.monotonic() - age_s
    monkeypatch.setattr(outbox, "time", SimpleNamespace(monotonic=lambda: published_at))
    client = await publisher(gateway)
    gateway.mute = True
    ping = client._ping
    monkeypatch.setattr(client, "_ping", lambda timeout_s: ping(0.01))
    with outcome:
        await client.close()
    assert client.state.name == "closed"


async def test_value_does_not_grow_old_while_close_waits_for_it(gateway, monkeypatch):
    client = await publisher(gateway)

    async def time_out_beside_other_traffic(timeout_s):
        client._outbox.retained_at -= timeout_s + 1
        raise DeadlineExceeded("no answer")

    monkeypatch.setattr(client, "_ping", time_out_beside_other_traffic)
    with pytest.raises(DeadlineExceeded):
        await client.close()
