"""How a program hears of lost messages: by `on_state`, or else by the log."""

from __future__ import annotations

import asyncio

import pytest

import majula.sync
from majula.api.sdk import Client, connect, state, subscription
from majula.wire.frames import encode_frame
from majula.wire.headers import Error, Hello, Reconnect, Slow
from tests.waiting import until

BETWEEN_NODES = "lost between nodes, on the subscribed topics or on others"
MISSED = "messages may have been missed, because the connection to the node ended: "
UNKNOWN = Slow(1, 0, between_nodes=True, count_unknown=True)


@pytest.fixture
def logged(caplog, monkeypatch):
    """Returns the reasons of the losses that were logged so far. No interval ends unless a test shortens it."""
    monkeypatch.setattr(state, "LOSS_REPORT_S", 3_600.0)
    monkeypatch.setattr(subscription, "LOSS_REPORT_S", 3_600.0)
    start = "messages.lost reason="
    return lambda: [line.removeprefix(start) for line in caplog.messages if line.startswith(start)]


def losses(clients):
    return [one for one in clients.told if one.name == "slow"]


async def notify(gateway, client, *notices):
    for notice in notices:
        gateway.sessions[0].send(notice)
    await client.flush()


async def publish(client, topic, count):
    for number in range(count):
        client.publish_nowait(topic, number)
    await client.flush()


async def test_on_state_gets_the_reason_of_each_loss_and_nothing_is_logged(gateway, clients, logged):
    await notify(gateway, await clients.connect(), Slow(1, 0, between_nodes=True), UNKNOWN, Slow(7))
    assert [one.reason for one in losses(clients)] == [
        f"1 message was {BETWEEN_NODES}",
        f"an unknown number of messages may have been {BETWEEN_NODES}",
        "7 messages were dropped, because this program or the path to it is too slow, or because a node or a link failed",
    ]
    assert logged() == []


async def test_a_full_queue_after_a_loss_between_nodes_is_the_fault_of_the_program(gateway, clients):
    client = await clients.connect()
    await client.subscribe("t", max_queued=1)
    await notify(gateway, client, UNKNOWN)
    await publish(client, "t", 3)
    reason = "2 messages were dropped, because this program reads t too slowly"
    assert losses(clients)[-1] == state.State("slow", reason, dropped=2, topic="t")


@pytest.mark.parametrize("method", ["report_slow", "tell_slow"])
async def test_an_override_with_two_parameters_sees_the_notice_and_the_flags_survive(gateway, clients, monkeypatch, method):
    seen = []
    inherited = getattr(Client, method)

    def override(client, topic, dropped):
        seen.append(dropped)
        inherited(client, topic, dropped)

    monkeypatch.setattr(Client, method, override)
    await notify(gateway, await clients.connect(), UNKNOWN)
    assert seen == [1]
    assert [(one.between_nodes, one.count_unknown) for one in losses(clients)] == [(True, True)]


async def test_the_first_loss_is_logged_at_once_and_the_sum_of_each_kind_at_the_close(gateway, logged):
    async with connect(gateway.address) as client:
        await notify(gateway, client, *[Slow(2, 0, between_nodes=True), UNKNOWN, Slow(3)] * 100)
        assert logged() == [f"2 messages were {BETWEEN_NODES}"]
    assert [reason.partition(",")[0] for reason in logged()[1:]] == [
        "an unknown number of messages may have been lost between nodes",
        "300 messages were dropped",
        "198 messages were lost between nodes",
    ]


async def test_the_last_loss_is_logged_although_no_other_follows(gateway, logged, monkeypatch):
    monkeypatch.setattr(state, "LOSS_REPORT_S", 0.01)
    async with connect(gateway.address) as client:
        for total in (9, 18):
            await notify(gateway, client, Slow(2), Slow(3), Slow(4))
            await until(lambda total=total: sum(int(reason.split()[0]) for reason in logged()) == total)


@pytest.mark.parametrize(("topics", "cause"), [("aaa", "this program reads a"), ("aab", "this program or the path")])
async def test_a_sum_names_a_subscription_only_if_no_other_has_a_part_in_it(gateway, logged, topics, cause):
    async with connect(gateway.address) as client:
        for topic in topics:
            client.report_slow(topic, 1)
    assert logged()[1].startswith(f"2 messages were dropped, because {cause}")


def test_a_report_outside_an_event_loop_is_logged(logged, tmp_path):
    connect(f"unix:{tmp_path}/g.sock").report_slow("t", 2)
    assert len(logged()) == 1


async def test_the_blocking_client_logs_a_loss(gateway, logged):
    client = await asyncio.to_thread(majula.sync.connect, gateway.address)
    gateway.sessions[0].send(UNKNOWN)
    await asyncio.to_thread(client.flush)
    await asyncio.to_thread(client.close)
    assert logged() == [f"an unknown number of messages may have been {BETWEEN_NODES}"]


async def test_a_program_that_never_catches_up_hears_of_all_its_losses(clients, monkeypatch):
    monkeypatch.setattr(subscription, "LOSS_REPORT_S", 0.01)
    client = await clients.connect()
    unread = await client.subscribe("t", max_queued=1)
    for _ in range(3):
        await publish(client, "t", 5)
        await until(lambda: sum(one.dropped for one in losses(clients)) == unread.dropped)
    assert unread.dropped == 14


async def test_a_subscription_reports_its_last_losses_when_it_ends_but_no_state_follows_closed(clients, logged):
    client = await clients.connect()
    first = await client.subscribe("a", max_queued=1)
    await client.subscribe("b", max_queued=1)
    for topic in "abab":
        await publish(client, topic, 5)
    await first.unsubscribe()
    await client.close()
    assert [(one.topic, one.dropped) for one in losses(clients)] == [("a", 4), ("b", 4), ("a", 5)]
    assert logged() == ["5 messages were dropped, because this program reads b too slowly"]


async def reconnect(gateway, client):
    """End the client's connection, and wait for the next one."""
    reconnects = client.statistics().reconnects
    gateway.cut()
    await until(lambda: client.statistics().reconnects > reconnects and client.statistics().phase == "open")


async def test_a_subscriber_that_is_cut_off_logs_the_reason_of_its_gateway(gateway, logged):
    async with connect(gateway.address) as client:
        await client.subscribe("t")
        await notify(gateway, client, Error(0, "overloaded", "the node lacks memory", {}, "CLOSE"))
        await reconnect(gateway, client)
        [reason] = logged()
    assert reason.startswith(MISSED)
    assert "the node lacks memory" in reason


async def test_a_subscriber_logs_a_planned_restart_too(gateway, logged):
    async with connect(gateway.address) as client:
        await client.subscribe("t.*")
        gateway.sessions[0].send(Reconnect())
        await until(logged)
    assert logged() == [f"{MISSED}the gateway asked to reconnect"]


async def test_failed_attempts_to_reconnect_are_not_logged(gateway, logged):
    async with connect(gateway.address) as client:
        await client.subscribe("t")
        gateway.answers[Hello] = lambda *_: [encode_frame(Error(0, "overloaded", "not now", {}, "HELLO"))]
        gateway.cut()
        await gateway.until(lambda: len(gateway.of(Hello)) >= 4)
    assert len(logged()) == 1


async def test_further_lost_connections_within_the_interval_share_a_line(gateway, logged):
    async with connect(gateway.address) as client:
        await client.subscribe("t")
        for _ in range(3):
            await reconnect(gateway, client)
        assert len(logged()) == 1
    assert len(logged()) == 2


async def test_a_lost_connection_is_not_logged_without_subscriptions(gateway, logged):
    async with connect(gateway.address) as client:
        ended = await client.subscribe("t")
        await ended.unsubscribe()
        await reconnect(gateway, client)
    assert logged() == []


async def test_a_lost_connection_is_not_logged_if_on_state_gets_it(gateway, clients, logged):
    client = await clients.connect()
    await client.subscribe("t")
    await reconnect(gateway, client)
    assert logged() == []


async def test_the_blocking_client_logs_a_lost_connection(gateway, logged):
    client = await asyncio.to_thread(majula.sync.connect, gateway.address)
    await asyncio.to_thread(client.subscribe, "t")
    gateway.cut()
    await until(logged)
    await asyncio.to_thread(client.close)
    assert logged()[0].startswith(MISSED)
