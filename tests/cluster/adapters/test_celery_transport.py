"""The transport below Celery and kombu in this process, at one node."""

import gc
import hashlib
import os
import ssl
import uuid
import weakref
from datetime import UTC, datetime, timedelta

import psutil
import pytest
import trustme
from celery import Celery
from celery.contrib.migrate import migrate_tasks
from kombu import Consumer, Exchange, Producer, Queue
from kombu.common import Broadcast
from kombu.exceptions import ChannelError, OperationalError

from majula.celery import broker, intake, mailboxes
from majula.errors import DeadlineExceeded, InvalidRequest, MajulaError, PermissionDenied, TooLarge
from majula.testing import SyncNode, free_ports
from tests.cluster.adapters.celery_rig import Application
from tests.waiting import TIMEOUT_S, block_until

pytestmark = pytest.mark.compact


@pytest.fixture
def application(tmp_path):
    broker.warn_once.cache_clear()
    with Application(tmp_path) as made:
        made.prefix = "shop"
        yield made


@pytest.fixture
def app(application, node, client):
    """Its stores exist once for all tests, and are empty."""
    for name in ("shop-celery", "shop-other"):
        client.create_store(name, ack_s=300)
        client.purge_store(name)
        client.purge_store(f"{name}-dead")
    return application.sender(node)


class Reader:
    """Consumes queues on a connection of its own."""

    def __init__(self, app, *queues, prefetch=0, no_ack=False):
        self.connection = app.connection()
        self.messages = []
        queues = [Queue(queue) if isinstance(queue, str) else queue for queue in queues]
        self.consumer = Consumer(self.connection, queues, on_message=self.messages.append, no_ack=no_ack)
        self.consumer.qos(prefetch_count=prefetch)

    def __enter__(self):
        self.consumer.consume()
        return self

    def __exit__(self, *_):
        self.connection.close()

    def next(self):
        if not self.messages:
            self.connection.drain_events(timeout=TIMEOUT_S)
        return self.messages.pop(0)


def send(app, *numbers, **options):
    for number in numbers:
        app.send_task("add", [number], **options)


def number_of(message):
    return message.decode()[0][0]


def states(client, *names):
    return [job.state for name in names for job in client.store(f"shop-{name}").peek()]


def until_states(client, name, wanted):
    block_until(lambda: states(client, name) == wanted, what=f"the states {wanted}", poll_s=0.05)


def test_a_lone_node_gets_the_store_of_a_queue_at_its_first_task_with_a_lease_of_five_minutes(app, client):
    send(app, 1, queue="mail.out")
    fetched = client.store("shop-mail--out").fetch("celery")
    assert ([job.topic for job in fetched], fetched.ack_s) == (["add"], 300)


def test_a_task_that_the_first_version_has_stored_is_delivered(app, client):
    kombu = (
        '{"content-encoding": "utf-8", "content-type": "application/json", "headers": {"task": "add", "id": "7"}, "properties":'
        ' {"delivery_mode": 2, "delivery_info": {"exchange": "", "routing_key": "celery"}, "priority": 0, "majula_id": "0f"}}'
    )
    client.store("shop-celery").append("add", {"body": "[[7], {}, {}]", "kombu": kombu})
    with Reader(app, "celery") as reader:
        message = reader.next()
        assert (message.headers, number_of(message)) == ({"task": "add", "id": "7"}, 7)


def test_bytes_fill_almost_a_mebibyte_and_more_are_refused(app):
    body, moment = os.urandom(1_040_000), datetime.now(UTC)
    with Reader(app, "celery") as reader:
        producer = Producer(reader.connection, routing_key="celery")
        producer.publish(body, content_type="application/data", content_encoding="binary", headers={"at": moment})
        message = reader.next()
        assert (message.body, message.headers) == (body, {"at": moment})
    with pytest.raises(TooLarge):
        send(app, "x" * 1_050_000)


def test_a_delay_waits_in_the_store_and_one_beyond_its_limit_too(app, client):
    send(app, 1, countdown=3_600)
    send(app, 2, eta=datetime.now(UTC) + timedelta(days=400))
    send(app, 3, eta=datetime.now(UTC) - timedelta(days=1))
    send(app, 4, eta=datetime.now(UTC).replace(tzinfo=None) + timedelta(hours=2))
    jobs = client.store("shop-celery").peek()
    assert [job.state for job in jobs] == ["delayed", "delayed", "waiting", "delayed"]
    assert [round((job.due_at - job.stored_at) / 3_600) for job in jobs if job.due_at] == [1, 366 * 24, 2]


def test_a_store_without_delays_takes_a_delayed_task_with_one_warning(app, client, caplog):
    client.create_store("shop-history", kind="log")
    send(app, 1, 2, queue="history", countdown=3_600)
    assert len(states(client, "history")) == 2
    assert caplog.text.count("delay.unsupported") == 1


def test_what_is_not_supported_is_warned_of_once(application, node, app, caplog):
    application.settings = {"broker_transport_options": {"visibility_timeout": 9}, "task_queue_max_priority": 9}
    send(app, 1, 2)
    assert not caplog.records
    send(application.sender(node), 3, 4, priority=5)
    assert sorted(record.message.partition(":")[0] for record in caplog.records) == [
        "option.unsupported name=visibility_timeout",
        "option.unsupported name=x-max-priority",
        "priority.unsupported",
    ]


def test_a_task_that_kombu_sends_again_is_stored_once(app, client, monkeypatch):
    append, failures = broker.Broker.append, [DeadlineExceeded("the answer is lost")]

    def append_and_fail_once(*arguments):
        append(*arguments)
        if failures:
            raise failures.pop()

    monkeypatch.setattr(broker.Broker, "append", append_and_fail_once)
    send(app, 1)
    assert not failures and states(client, "celery") == ["waiting"]


def test_a_sender_without_a_node_gets_the_error_that_celery_programs_catch(application, node, monkeypatch, tmp_path):
    monkeypatch.delenv("MAJULA_ADDRESS", raising=False)
    monkeypatch.setattr("majula.api.sdk.address.run_roots", lambda *_, **__: [tmp_path])
    with pytest.raises(OperationalError, match="no node of this user runs here"):
        application.sender(node, address="").connection().ensure_connection(max_retries=0)


def test_the_queues_of_a_worker_share_its_prefetch_and_take_turns(app, client):
    queues = ("celery", "other")

    def take():
        message = reader.next()
        block_until(lambda: states(client, *queues).count("running") == 1, poll_s=0.02)
        number = number_of(message)
        send(app, number, queue=queues[number])  # so neither queue runs empty
        message.ack()
        return number

    send(app, 0, 0)
    send(app, 1, 1, queue="other")
    with Reader(app, *queues, prefetch=1) as reader:
        first = take()
        block_until(lambda: take() != first, poll_s=0)  # a queue joins the turns when its first fetch is answered
        numbers = [take() for _ in range(8)]
    assert min(numbers.count(0), numbers.count(1)) >= 3, numbers


def test_a_busy_worker_leaves_the_task_of_its_other_queue_to_an_idle_one(app):
    with Reader(app, "celery", "other", prefetch=1) as busy:
        send(app, 1)
        assert number_of(busy.next()) == 1
        send(app, 2, queue="other")
        with Reader(app, "other") as idle:
            assert number_of(idle.next()) == 2


def test_a_higher_prefetch_brings_more_tasks(app, client):
    send(app, 1, 2, 3)
    with Reader(app, "celery", prefetch=1) as reader:
        until_states(client, "celery", ["running", "waiting", "waiting"])
        reader.consumer.qos(prefetch_count=2)
        until_states(client, "celery", ["running", "running", "waiting"])


def test_a_cancelled_consumer_hands_back_what_it_has_not_seen_and_a_closed_one_the_rest(app, client):
    send(app, 1, 2, 3)
    with Reader(app, "celery") as reader:
        first, _ = reader.next(), reader.next()
        reader.consumer.cancel()
        until_states(client, "celery", ["running", "running", "waiting"])
        first.ack()
    assert states(client, "celery") == ["waiting", "waiting"]
    with Reader(app, "celery", no_ack=True) as reader:
        messages = [reader.next(), reader.next()]
    assert [(number_of(message), message.delivery_info["redelivered"]) for message in messages] == [(2, True), (3, True)]
    assert states(client, "celery") == []


def test_a_cancelled_consumer_takes_no_further_task(app, client):
    with Reader(app, "celery") as reader:
        send(app, 1)
        reader.next().ack()
        until_states(client, "celery", [])
        reader.consumer.cancel()
        send(app, 2)
        assert [job.attempt for job in client.store("shop-celery").fetch("celery", wait_s=60)] == [1]


def test_a_store_that_has_answered_once_is_not_created_again(app, client):
    send(app, 1, queue="removed")
    client.remove_store("shop-removed", delete=True, force=True)
    with pytest.raises(OperationalError, match="majula store create shop-removed"):
        send(app, 2, queue="removed", retry=False, timeout=2)


def test_a_connection_that_is_dropped_while_it_reads_replies_closes_its_sockets(app):
    """`rpc://` does that for each thread that has waited for a result."""
    gc.collect()
    reader = Reader(app, Queue(str(uuid.uuid4()), auto_delete=True), no_ack=True).__enter__()
    descriptors, transport = psutil.Process().num_fds(), weakref.ref(reader.connection.transport)
    del reader
    gc.collect()
    assert transport() is None and psutil.Process().num_fds() <= descriptors - 2


def test_a_forked_child_that_closes_the_connection_leaves_the_tasks_to_its_parent_and_can_send(app, client):
    send(app, 1)
    with Reader(app, "celery", prefetch=1) as reader:
        reader.next()
        if (child := os.fork()) == 0:
            try:
                reader.connection.collect()
                send(app, 2)
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert states(client, "celery") == ["running", "waiting"]


def test_a_message_of_another_program_becomes_a_dead_letter(app, client):
    undecodable = '{"__type__": "decimal", "__value__": "abc"}'
    for payload in (b"text", {"body": "", "kombu": undecodable}, {"body": "", "kombu": "{}"}):
        client.store("shop-celery").append("job", payload)
    send(app, 1)
    with Reader(app, "celery") as reader:
        assert number_of(reader.next()) == 1
        until_states(client, "celery-dead", ["waiting"] * 3)
    assert client.store("shop-celery-dead").peek()[0].headers["Majula-Error"] == "it is no message of Celery"


def test_a_program_counts_gets_and_purges_tasks(app):
    send(app, 1, 2, 3)
    with app.connection() as connection:
        channel = connection.default_channel
        assert channel.queue_declare("celery", passive=True).message_count == 3
        assert number_of(channel.basic_get("celery", no_ack=True)) == 1
        assert channel.basic_get("other") is None
        with pytest.raises(ChannelError, match="NOT_FOUND"):
            channel.queue_declare("absent", passive=True)
    assert app.control.purge() == 2


def test_tasks_that_celery_migrates_from_another_broker_are_readable(app):
    with Celery(broker="memory://", set_as_current=False) as old, old.connection() as source, app.connection() as target:
        send(old, 1, 2)
        source.transport.polling_interval = 0.01
        migrate_tasks(source, target, app=app, ack_messages=True, limit=2)
    with Reader(app, "celery") as reader:
        assert [number_of(reader.next()), number_of(reader.next())] == [1, 2]


def test_a_message_for_a_queue_that_its_sender_has_not_declared_is_stored(app, client):
    with app.connection() as connection:
        Producer(connection).publish("request", routing_key="other", correlation_id="7")
    assert states(client, "other") == ["waiting"]


@pytest.mark.parametrize("protocol", [1, 2])
def test_a_task_goes_to_every_configured_queue_that_its_key_matches_and_is_refused_without_one(
    application, node, app, client, protocol
):
    news = Exchange("news", type="topic")
    queues = [Queue("celery", news, "eu.#"), Queue("other", news, "*.sport")]
    application.settings = {"task_queues": queues, "task_protocol": protocol}
    app = application.sender(node)
    send(app, 1, exchange="news", routing_key="eu.sport")
    send(app, 2, exchange="news", routing_key="us.sport")
    assert (len(states(client, "celery")), len(states(client, "other"))) == (1, 2)
    with pytest.raises(InvalidRequest, match=r"exchange 'news' with the key 'us\.art'"):
        send(app, 3, exchange="news", routing_key="us.art")


def test_a_broadcast_task_reaches_every_reader_and_makes_no_store(application, node, client):
    application.settings = {"task_queues": [Broadcast("all")]}
    app = application.sender(node)
    with Reader(app, Broadcast("all")) as first, Reader(app, Broadcast("all")) as second:
        send(app, 1, queue="all")
        assert number_of(first.next()) == number_of(second.next()) == 1
    assert not [store.name for store in client.stores().stores if "bcast" in store.name or "all" in store.name]


def test_a_mailbox_gets_only_the_keys_that_it_is_bound_to_and_only_those_of_its_prefix(application, node, app):
    events = Exchange("events", type="topic")
    with Reader(app, Queue("mine", events, "worker.up", exclusive=True)) as reader:
        with application.sender(node, prefix="blog").connection() as stranger:
            Producer(stranger, events).publish("blog", routing_key="worker.up")
            stranger.transport.broker.client.flush()
        for key in ("task.sent", "worker.down", "worker.up"):
            Producer(reader.connection, events).publish(key, routing_key=key)
        message = reader.next()
        message.requeue()
        assert message.decode() == reader.next().decode() == "worker.up"


def test_replies_leave_no_subscription_and_no_store_even_with_durable_control_queues(application, node, client):
    application.settings = {"control_queue_durable": True, "control_queue_exclusive": False}
    stores = client.stores().stores
    assert application.sender(node).control.ping(timeout=0.01) == []
    block_until(lambda: not [line for line in client.topics().topics if "kombu" in line.topic and line.subscribers])
    assert len(client.stores().stores) == len(stores)


def test_mailboxes_and_their_messages_are_bounded(app, monkeypatch, caplog):
    monkeypatch.setattr(mailboxes, "_MAX_MAILBOXES", 2)
    monkeypatch.setattr(mailboxes, "_MAX_MESSAGES", 2)
    read, oldest, newest = (Queue(str(uuid.uuid4()), auto_delete=True) for _ in range(3))
    with Reader(app, read) as reader:
        for queue in (oldest, newest):
            queue(reader.connection).declare()
        assert list(reader.connection.transport.broker.mailboxes) == [read.name, newest.name]
        for number in range(3):
            Producer(reader.connection).publish(number, routing_key=read.name)
        block_until(lambda: "mailbox.full" in caplog.text)
        assert [reader.next().decode(), reader.next().decode()] == [1, 2]


def test_a_reader_whose_token_may_not_create_a_queue_waits_for_it_and_logs_the_command(application, node, client, caplog):
    token = client.create_token(["call:@store.>"]).secret
    with Reader(application.sender(node, address=node.url(), token=token), "scoped") as reader:
        block_until(lambda: "run `majula store create shop-scoped --ack 300s`" in caplog.text)
        send(application.sender(node), 1, queue="scoped")
        assert number_of(reader.next()) == 1


def test_a_reader_whose_token_may_not_fetch_gets_the_refusal(application, node, app, client):
    token = client.create_token(["call:@store.shop-celery.append"]).secret
    sender = application.sender(node, address=node.url(), token=token)
    send(sender, 1)
    with Reader(sender, "celery") as reader, pytest.raises(PermissionDenied):
        reader.next()


def test_a_sender_verifies_a_native_port_with_tls_by_the_authority_or_the_pin_in_its_url(application, tmp_path):
    authority, (port,) = trustme.CA(), free_ports(1)
    certificate = authority.issue_cert("127.0.0.1")
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    certificate.cert_chain_pems[0].write_to_path(tmp_path / "cert.pem")
    certificate.private_key_pem.write_to_path(tmp_path / "key.pem")
    (tmp_path / "key.pem").chmod(0o600)
    pin = hashlib.sha256(ssl.PEM_cert_to_DER_cert((tmp_path / "cert.pem").read_text())).hexdigest()
    entry = f"tls: {{cert_file: {tmp_path}/cert.pem, key_file: {tmp_path}/key.pem}}, native: {{tcp: '127.0.0.1:{port}'}}"
    with SyncNode(entry=entry) as node:

        def sender(option):
            app = application.sender(node)
            app.conf.broker_url = f"majulas://127.0.0.1:{port}?{option}"
            return app

        send(sender(f"ca_file={tmp_path}/ca.pem"), 1)
        send(sender(f"pin={pin}"), 2)
        with pytest.raises(MajulaError, match="certificate"):
            sender(f"pin={'0' * 64}").connection().transport.establish_connection()
        assert len(node.connect().store("celery").peek()) == 2


def test_an_acknowledgement_of_several_messages_is_refused_and_settles_none(app, client):
    send(app, 1)
    with Reader(app, "celery") as reader, pytest.raises(NotImplementedError, match="each message by itself"):
        reader.next().ack(multiple=True)
    assert states(client, "celery") == ["waiting"]


def test_leases_of_more_tasks_than_fit_one_call_are_all_renewed(app, monkeypatch):
    renewed = set()
    monkeypatch.setattr(intake, "_MAX_SETTLED", 2)
    monkeypatch.setattr(intake, "_RENEWAL_S", 0.05)
    monkeypatch.setattr(intake.Leases, "_send", lambda _, __, jobs: renewed.update(job.sequence for job in jobs))
    send(app, 1, 2, 3)
    with Reader(app, "celery", prefetch=3):
        block_until(lambda: len(renewed) == 3)
        monkeypatch.undo()
