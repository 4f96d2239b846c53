"""Senders and checks of the connection, while their node is stopped or frozen."""

import asyncio
import inspect
import threading
from asyncio import to_thread
from contextlib import asynccontextmanager
from math import inf
from types import SimpleNamespace

import pytest
from celery.utils.collections import LimitedSet
from celery.worker.consumer import Mingle
from kombu import Consumer, Producer, Queue
from kombu.exceptions import OperationalError

import majula
from majula.celery import broker, timeouts
from majula.celery.timeouts import Timeouts
from majula.errors import DeadlineExceeded, DiskFull, InvalidRequest
from majula.testing import Node
from tests.cluster.adapters.celery_rig import Application
from tests.waiting import TIMEOUT_S, until

THREE_SECONDS = {"max_retries": 2, "interval_start": 1, "interval_step": 5, "interval_max": 2}


class Clock:
    """The broker's module `time`. A pause only moves it, unless a test holds the sender there."""

    def __init__(self):
        self.now = 0.0
        self.has_paused = threading.Event()
        self.may_go_on = threading.Event()
        self.may_go_on.set()

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.has_paused.set()
        assert self.may_go_on.wait(TIMEOUT_S)
        self.now += seconds


@pytest.fixture
def application(tmp_path):
    broker.warn_once.cache_clear()
    with Application(tmp_path) as made:
        made.prefix = ""
        yield made


@pytest.fixture
async def own_node():
    async with Node(extra="processes: single\nstores: [{name: celery}]") as started:
        yield started


@pytest.fixture
def clock(monkeypatch):
    made = Clock()
    monkeypatch.setattr(broker, "time", made)
    monkeypatch.setattr(timeouts, "Timeouts", lambda *seconds: Timeouts(*seconds, began_at=made.now))
    return made


@pytest.fixture
def used(monkeypatch):
    """The timeouts of all sends, which are not carried out."""
    found = []

    def note(*arguments):
        send_timeouts = arguments[-1]
        found.append((send_timeouts.retry_s, send_timeouts.total_s))

    monkeypatch.setattr(broker.Broker, "send", note)
    monkeypatch.setattr(broker.Broker, "wait_for_node", note)
    return found


@pytest.fixture
def requested(monkeypatch):
    """The timeouts with which clients connect, ping and append."""
    found = []

    def spy_on(owner, name):
        original = getattr(owner, name)

        def spy(*arguments, **options):
            if not options.get("per_process"):
                found.append(options["timeout_s"])
            return original(*arguments, **options)

        monkeypatch.setattr(owner, name, spy)

    spy_on(majula.sync, "connect")
    spy_on(majula.sync.Client, "flush")
    spy_on(majula.sync.Store, "append")
    return found


def check(app):
    with app.connection() as connection:
        connection.ensure_connection(max_retries=0)


async def stop(node, app):
    client = app.connection().transport.broker.client
    await node.stop()
    await until(lambda: client.state.name != "connected")


async def start(node):
    await node.start()
    await node.wait_ready()


@asynccontextmanager
async def frozen(node):
    await node.pause("router")  # in the layout `single`, that is the whole node
    try:
        yield
    finally:
        await node.resume("router")


def forbid_requests_with_long_timeouts(monkeypatch):
    for name in ("subscribe", "publish", "identity"):
        monkeypatch.delattr(next(base for base in inspect.getmro(majula.sync.Client) if name in vars(base)), name)


async def stored(node):
    client = await node.connect()
    return len(await client.store("celery").peek())


@pytest.mark.parametrize(
    ("settings", "options", "retry_s", "total_s"),
    [
        ({}, {}, 30, 30),
        ({"result_backend": "rpc://"}, {}, 30, 30),
        ({}, {"retry": False}, 0, 4),
        ({"task_publish_retry": False, "result_backend": "rpc://"}, {}, 0, 4),
        ({"task_publish_retry": False}, {"retry": True}, 30, 30),
        ({}, {"retry_policy": THREE_SECONDS}, 3, 4),
        ({"task_publish_retry_policy": THREE_SECONDS}, {}, 3, 4),
        ({"task_publish_retry_policy": THREE_SECONDS}, {"retry_policy": {"max_retries": 26}}, 51, 51),
        ({}, {"retry_policy": {"max_retries": None}}, 120, 120),
        ({"task_publish_retry_policy": THREE_SECONDS, "broker_transport_options": {"max_retries": 0}}, {}, 3, 4),
        ({}, {"retry_policy": {"max_retries": 10**9}}, 120, 120),
        ({"broker_transport_options": {"max_retries": 0}}, {}, 0, 4),
        ({"broker_transport_options": {"socket_timeout": 2}}, {}, 2, 2),
        ({"broker_transport_options": {"socket_connect_timeout": 2, "socket_timeout": None}}, {}, 2, 2),
        ({"broker_transport_options": {"connect_retries_timeout": 2}}, {"timeout": 3}, 2, 2),
        ({"broker_transport_options": {"socket_timeout": 3600}}, {}, 30, 30),
        ({"broker_connection_timeout": 1}, {}, 1, 1),
        ({"broker_connection_timeout": None}, {}, 30, 30),
        ({"broker_connection_timeout": 10}, {"retry": False}, 0, 10),
        ({"broker_transport_options": {"max_retries": "0", "socket_timeout": "0", "socket_connect_timeout": "2"}}, {}, 0, 2),
        ({}, {"timeout": 2}, 2, 2),
        ({}, {"confirm_timeout": 2}, 2, 2),
    ],
)
def test_every_step_of_a_send_has_the_timeouts_of_its_settings(
    application, node, used, caplog, *, settings, options, retry_s, total_s
):
    application.settings = settings
    application.sender(node).send_task("add", **options)
    assert set(used) == {(retry_s, total_s)}
    assert "option.unsupported" not in caplog.text


def test_a_setting_that_is_no_number_is_named(application, node):
    application.settings = {"broker_transport_options": {"socket_timeout": "2s"}}
    with pytest.raises(InvalidRequest, match="`socket_timeout` must be a number, not '2s'"):
        application.sender(node).send_task("add")


def test_the_policy_of_one_send_does_not_reach_the_next(application, node, used):
    app = application.sender(node)
    app.send_task("add", retry_policy=THREE_SECONDS)
    app.send_task("add")
    assert used[-1] == (30, 30)


def test_a_producer_of_kombu_has_the_timeouts_of_its_arguments(application, node, used):
    with application.sender(node).connection() as connection:
        Producer(connection).publish(1, routing_key="celery")
        Producer(connection).publish(2, routing_key="celery", retry=True, retry_policy=THREE_SECONDS)
    assert used[-2:] == [(0, 4), (3, 4)]


def test_a_send_within_a_task_waits_whatever_is_set(application, node, used, monkeypatch):
    task = SimpleNamespace(request=SimpleNamespace(is_eager=False))
    monkeypatch.setattr(timeouts, "get_current_worker_task", lambda: task)
    application.settings = {"broker_connection_timeout": 1}
    application.sender(node).send_task("add", retry=False)
    assert set(used) == {(inf, inf)}


def test_a_question_has_its_own_timeout_but_the_greeting_of_a_starting_worker_waits(application, node, used):
    app = application.sender(node)
    with app.connection() as connection:
        consumer = SimpleNamespace(app=app, connection=connection, hostname="one@test")
        consumer.controller = SimpleNamespace(state=SimpleNamespace(revoked=LimitedSet()))
        Mingle(consumer).sync(consumer)
    assert set(used) == {(30, 30)}
    used.clear()
    app.control.ping(timeout=0.01)
    assert set(used) == {(0, 1)}
    used.clear()
    app.control.inspect(timeout=1.1).stats()
    assert set(used) == {(0, 1.1)}


@pytest.mark.parametrize(("options", "expected"), [({}, (0, 15)), ({"socket_timeout": 2}, (0, 2))])
def test_a_command_without_replies_is_not_repeated_but_outlasts_a_stall(application, node, used, options, expected):
    application.settings = {"broker_transport_options": options}
    application.sender(node).control.revoke("7")
    assert set(used) == {expected}


async def test_a_stopped_node_fails_checks_commands_and_sends_without_retries_before_any_wait(
    application, own_node, clock, monkeypatch
):
    app = application.sender(own_node)
    await to_thread(app.send_task, "add")
    await stop(own_node, app)
    monkeypatch.setattr(majula.sync.Store, "append", lambda *_, **__: None)  # it would wait for a connection
    for request in (lambda: app.send_task("add", retry=False), app.control.ping, app.control.inspect().stats, lambda: check(app)):
        with pytest.raises(OperationalError, match="no connection to"):
            await to_thread(request)
    assert not clock.has_paused.is_set()


async def test_the_defaults_wait_30_s_on_a_new_pooled_connection_and_not_again_in_kombu(application, own_node, clock):
    app = application.sender(own_node)
    await to_thread(check, app)
    await stop(own_node, app)
    with pytest.raises(OperationalError):
        await to_thread(app.send_task, "add")
    assert clock.now == 29.5  # too little is left for another attempt


def test_the_steps_of_a_send_share_one_deadline(application, node, clock, monkeypatch):
    waits_s = []
    app = application.sender(node)
    app.send_task("add")

    def connect_slowly(*_):
        clock.now += 2

    monkeypatch.setattr(broker.Broker, "wait_for_node", connect_slowly)
    monkeypatch.setattr(majula.sync.Store, "append", lambda *_, timeout_s, **__: waits_s.append(timeout_s))
    with app.connection() as connection:
        app.send_task("add", connection=connection, timeout=3)
    assert waits_s == [1]


async def test_a_channel_opens_during_an_outage_but_a_check_fails_even_within_a_task(application, own_node, monkeypatch):
    """A caller that waits for its result opens a channel, and must not fail although its task is stored."""
    app = application.sender(own_node)
    await to_thread(app.send_task, "add")
    await stop(own_node, app)
    with app.connection() as connection:
        assert await to_thread(connection.channel)
    task = SimpleNamespace(request=SimpleNamespace(is_eager=False))
    monkeypatch.setattr(timeouts, "get_current_worker_task", lambda: task)
    with pytest.raises(OperationalError, match="no connection to"):
        await to_thread(check, app)


async def test_a_process_that_has_never_reached_its_node_does_not_wait_30_s(application, own_node, clock):
    app = application.sender(own_node)
    await own_node.stop()
    with pytest.raises(OperationalError):
        await to_thread(app.send_task, "add")
    assert not clock.has_paused.is_set()


async def test_a_default_send_on_a_new_pooled_connection_outlasts_a_restart(application, own_node, clock):
    app = application.sender(own_node)
    await to_thread(check, app)
    await stop(own_node, app)
    clock.may_go_on.clear()
    sending = asyncio.create_task(to_thread(app.send_task, "add"))
    assert await to_thread(clock.has_paused.wait, TIMEOUT_S)
    await start(own_node)
    client = app.connection().transport.broker.client
    await until(lambda: client.state.name == "connected")
    clock.may_go_on.set()
    await sending
    assert await stored(own_node) == 1


async def test_an_open_connection_says_what_is_true_now_and_its_reader_keeps_its_channel(application, own_node):
    application.settings = {"broker_connection_timeout": TIMEOUT_S}
    app = application.sender(own_node)
    messages = []
    with app.connection() as connection:
        channel = await to_thread(lambda: connection.default_channel)
        await to_thread(Consumer(channel, [Queue("celery")], on_message=messages.append, no_ack=True).consume)
        assert await to_thread(lambda: connection.connected)
        await stop(own_node, app)
        assert not await to_thread(lambda: connection.connected)
        assert connection.default_channel is channel
        with pytest.raises(OperationalError):
            await to_thread(connection.ensure_connection, max_retries=0)
        await start(own_node)
        assert await to_thread(lambda: connection.connected)  # also if the client is still in its pause
        await to_thread(app.send_task, "add", retry=False)
        await to_thread(connection.drain_events, timeout=TIMEOUT_S)
        assert len(messages) == 1


@pytest.mark.parametrize("was_connected", [True, False])
async def test_a_frozen_node_gets_no_request_with_a_longer_timeout_than_is_set(
    application, own_node, requested, monkeypatch, was_connected
):
    app = application.sender(own_node)
    if was_connected:
        await to_thread(app.send_task, "add")
    application.settings = {"broker_transport_options": {"socket_timeout": 0.2}}
    app = application.sender(own_node)
    forbid_requests_with_long_timeouts(monkeypatch)
    requested.clear()
    async with frozen(own_node):
        for request in (lambda: app.send_task("add"), app.control.ping, lambda: app.control.revoke("7"), lambda: check(app)):
            with pytest.raises(OperationalError):
                await to_thread(request)
    assert requested == [0.2] * 4


async def test_an_open_connection_to_a_frozen_node_heeds_the_timeouts_too(application, own_node, requested, monkeypatch):
    app = application.sender(own_node)
    with app.connection() as connection:
        await to_thread(app.send_task, "add", connection=connection)
        connection.transport_options["socket_timeout"] = 0.2
        requests = [
            lambda: app.send_task("add", connection=connection),
            lambda: app.send_task("add", connection=connection, queue="new"),
            lambda: app.control.ping(connection=connection),
            lambda: app.control.revoke("7", connection=connection),
        ]
        await to_thread(app.control.revoke, "7")  # a command takes its producer from the pool
        app.amqp.producer_pool.connections.connection.transport_options["socket_timeout"] = 0.2
        forbid_requests_with_long_timeouts(monkeypatch)
        requested.clear()
        async with frozen(own_node):
            assert not await to_thread(lambda: connection.connected)
            for request in requests:
                with pytest.raises(OperationalError):
                    await to_thread(request)
    assert requested == [0.2] * 5


async def test_sends_and_checks_open_no_second_connection_to_a_node_that_runs(application, own_node, monkeypatch):
    connect = majula.sync.connect
    clients = []

    def connect_and_count(*arguments, **options):
        clients.append(connect(*arguments, **options))
        return clients[-1]

    monkeypatch.setattr(majula.sync, "connect", connect_and_count)
    application.settings = {"broker_connection_timeout": TIMEOUT_S}
    app = application.sender(own_node)
    await to_thread(app.send_task, "add")
    await to_thread(app.send_task, "add", retry=False)
    await to_thread(check, app)
    assert len(clients) == 1


async def test_the_first_send_to_a_queue_waits_only_a_second_before_it_may_create_the_store(application, own_node, monkeypatch):
    waits_s = []
    monkeypatch.setattr(majula.sync.Store, "append", lambda *_, timeout_s, **__: waits_s.append(timeout_s))
    app = application.sender(own_node)
    await to_thread(app.send_task, "add")
    await to_thread(app.send_task, "add")
    assert waits_s == [1, timeouts.ATTEMPT_S]


@pytest.mark.parametrize("repeater", ["majula", "celery"])
async def test_a_task_whose_confirmation_is_lost_is_repeated_under_its_id(application, own_node, monkeypatch, repeater):
    app = application.sender(own_node)
    append = majula.sync.Store.append
    ids = []

    def append_and_lose_the_first_answer(*arguments, **options):
        ids.append(options["id"])
        append(*arguments, **options | {"timeout_s": TIMEOUT_S})
        if len(ids) == 2:
            raise DeadlineExceeded("the answer is lost")

    monkeypatch.setattr(majula.sync.Store, "append", append_and_lose_the_first_answer)
    await to_thread(app.send_task, "add", task_id="7")
    if repeater == "celery":
        await to_thread(app.amqp._retry_publish, app.send_task, "add", task_id="7", retry_policy={"max_retries": 1})
    else:
        await to_thread(app.send_task, "add", task_id="7")
    assert ids[0] != ids[1] == ids[2]
    assert await stored(own_node) == 2


async def test_a_full_disk_fails_a_send_without_a_wait(application, own_node, clock, monkeypatch):
    def refuse(*_, **__):
        raise DiskFull("the disk is full")

    app = application.sender(own_node)
    await to_thread(app.send_task, "add")
    monkeypatch.setattr(majula.sync.Store, "append", refuse)
    with pytest.raises(OperationalError, match="disk is full"):
        await to_thread(app.send_task, "add")
    assert not clock.has_paused.is_set()


async def test_a_pooled_connection_replaces_a_client_that_has_closed(application, own_node):
    app = application.sender(own_node)
    await to_thread(app.send_task, "add")
    await to_thread(app.connection().transport.broker.client.close)
    await to_thread(app.send_task, "add")
    assert await stored(own_node) == 2
