"""The channel layer at one node. Each layer has a connection of its own, so two of them stand for two processes."""

import asyncio
import os
import secrets
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from asgiref.sync import async_to_sync
from channels.exceptions import ChannelFull, InvalidChannelLayerError, MessageTooLarge
from channels.worker import Worker
from django.utils.safestring import mark_safe

import majula
from majula.channels import ChannelLayer
from majula.errors import InvalidRequest, LimitReached, NoProvider, PermissionDenied, Unauthorized
from tests.cluster.rigs.node_rig import REPOSITORY
from tests.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.compact, pytest.mark.timeout(2 * TIMEOUT_S)]


@pytest.fixture
def prefix():
    return "t" + secrets.token_hex(4)


@pytest.fixture
async def make(node, prefix):
    layers = []

    def make(**config):
        layers.append(ChannelLayer(**{"address": node.address(), "prefix": prefix} | config))
        return layers[-1]

    yield make
    for layer in layers:
        await layer.close()


@pytest.fixture
async def client(node):
    async with majula.connect(node.address()) as client:
        yield client


async def joined(layer, *groups):
    channel = await layer.new_channel()
    await asyncio.gather(*(layer.group_add(group, channel) for group in groups))
    return channel


async def received(layer, channel, count):
    return [(await layer.receive(channel))["n"] for _ in range(count)]


async def subscribed(client, prefix):
    return {line.topic for line in (await client.topics()).topics if line.subscribers and line.topic.startswith(prefix)}


def logged(caplog, event):
    return [line for line in caplog.messages if line.startswith(event)]


# --- settings


@pytest.mark.parametrize("key", ["hosts", "symmetric_encryption_keys"])
def test_setting_of_redis_is_refused_by_its_name_without_its_value(key):
    with pytest.raises(InvalidChannelLayerError, match=key) as refusal:
        ChannelLayer(**{key: ["redis://:hunter2@cache"]})
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize("config", [{"prefix": "a.b"}, {"prefix": ""}, {"capacity": 0}, {"expiry": "60"}])
def test_invalid_setting_is_refused_by_its_name(config):
    with pytest.raises(InvalidChannelLayerError, match=next(iter(config))):
        ChannelLayer(**config)


async def test_wrong_token_is_refused_at_the_first_use_and_never_shown(make, node, caplog):
    layer = make(address=node.url(), token="hunter2" * 8)
    with pytest.raises(Unauthorized) as refusal:
        await layer.new_channel()
    assert "hunter2" not in f"{layer!r} {vars(layer)} {refusal.value!r} {caplog.text}"


async def test_documented_scopes_suffice_and_a_sender_cannot_read(make, node, client, prefix):
    async def scoped(*verbs):
        return make(address=node.url(), token=(await client.create_token([f"{verb}:{prefix}.>" for verb in verbs])).secret)

    server, sender = await scoped("publish", "call", "subscribe", "register"), await scoped("publish", "call")
    channel = await server.new_channel()
    await sender.group_add("room", channel)
    await sender.send(channel, {"n": 1})
    await sender.group_send("room", {"n": 2})
    assert await received(server, channel, 2) == [1, 2]
    with pytest.raises(PermissionDenied):
        await sender.new_channel()


async def test_revoked_token_ends_a_waiting_receive_with_an_error(make, node, client):
    token = await client.create_token(["register:*"])
    layer = make(address=node.url(), token=token.secret)
    receiving = asyncio.create_task(layer.receive(await layer.new_channel()))
    await client.revoke_token(token.token.id)
    with pytest.raises(Unauthorized):
        await receiving


async def test_prefix_keeps_applications_apart(make):
    ours, theirs = make(), make(prefix="theirs")
    channel = await joined(ours, "room")
    await theirs.group_send("room", {"n": 1})
    await ours.group_send("room", {"n": 2})
    assert await received(ours, channel, 1) == [2]


# --- channels


async def test_invalid_names_and_messages_are_refused(make):
    layer = make()
    calls = [layer.send("a b", {}), layer.receive("a*"), layer.group_add("a!", "b"), layer.group_discard("a", ">")]
    calls += [layer.group_send("a" * 100, {}), layer.new_channel("a b"), layer.send("a", []), layer.send("a", {"a": object()})]
    for call in calls:
        with pytest.raises(TypeError):
            await call
    with pytest.raises(InvalidRequest, match="another process"):
        await layer.receive(await make().new_channel())


async def test_values_keep_their_types_and_each_receiver_has_its_own_copy(make):
    layer = make()
    first, second = await joined(layer, "room"), await joined(layer, "room")
    message = {"bytes": b"\xff", "text": "é", "html": mark_safe("<p>"), "list": [None, True, 1.5, -(2**63)]}
    await make().send(first, message)
    assert await layer.receive(first) == message
    await make().group_send("room", message)
    (await layer.receive(first))["list"].clear()
    assert await layer.receive(second) == message


async def test_megabyte_arrives_and_more_is_too_large(make):
    layer = make()
    channel = await joined(layer, "room")
    for send, name in ((layer.send, channel), (layer.group_send, "room")):
        await send(name, {"n": "x" * 1_000_000})
        assert await received(layer, channel, 1) == ["x" * 1_000_000]
        with pytest.raises(MessageTooLarge):
            await send(name, {"n": "x" * 1_100_000})


async def test_full_channel_refuses_the_sender_in_another_process(make):
    reader, sender = make(capacity=3, channel_capacity={"tiny.*": 1}), make()
    for channel, capacity in ((await reader.new_channel(), 3), (await reader.new_channel("tiny"), 1)):
        for number in range(capacity):
            await sender.send(channel, {"n": number})
        with pytest.raises(ChannelFull):
            await sender.send(channel, {"n": capacity})
        assert await received(reader, channel, capacity) == list(range(capacity))


async def test_messages_wait_in_order_for_the_first_reader_and_that_is_logged(make, caplog):
    sender = make(capacity=3)
    for number in range(3):
        await sender.send("jobs", {"n": number})
    with pytest.raises(ChannelFull):
        await sender.send("jobs", {"n": 3})
    assert logged(caplog, "channel.no_reader name=jobs")
    assert await received(make(), "jobs", 3) == [0, 1, 2]


@pytest.fixture
async def offered(make, client, prefix):
    """A sender with a capacity of 1, whose waiting message is being offered to a reader; and the event at which that takes it."""
    is_asked, may_answer = asyncio.Event(), asyncio.Event()

    async def slow_reader(channel, data):
        is_asked.set()
        await may_answer.wait()
        return True

    sender = make(capacity=1)
    await sender.send("jobs", {"n": 0})
    await client.register(f"{prefix}.channel.jobs", slow_reader)
    await is_asked.wait()
    yield sender, may_answer
    may_answer.set()


async def test_message_that_is_being_offered_to_a_reader_counts_towards_the_capacity(offered):
    sender, may_answer = offered
    with pytest.raises(ChannelFull):
        await sender.send("jobs", {"n": 1})
    may_answer.set()
    await until(lambda: sender.send("jobs", {"n": 1}), lambda _: True, ignoring=ChannelFull)


async def test_flush_frees_the_place_of_a_message_that_is_being_offered(client, prefix, offered):
    sender, _ = offered
    await sender.flush()
    await client.unregister(f"{prefix}.channel.jobs")
    await sender.send("jobs", {"n": 1})
    assert await received(sender, "jobs", 1) == [1]


async def test_workers_share_a_channel_and_each_message_goes_to_one(make, client, prefix):
    handled = []

    async def application(scope, receive, send):
        while True:
            handled.append(((await receive())["n"], asyncio.current_task()))

    async def readers():
        return [service for service in await client.services() if service.name == f"{prefix}.channel.jobs"]

    workers = [asyncio.create_task(Worker(application, ["jobs"], make()).listener("jobs")) for _ in range(2)]
    await until(readers, lambda found: len(found) == 2)
    sender = make()
    for number in range(60):
        await sender.send("jobs", {"type": "job", "n": number})
    await until(lambda: len(handled) >= 60)
    instances = {instance for _, instance in handled}
    for task in (*workers, *instances):
        task.cancel()
    assert (sorted(number for number, _ in handled), len(instances)) == (list(range(60)), 2)


async def test_cancelled_receives_lose_nothing(make):
    reader, sender = make(capacity=300), make()
    channel = await joined(reader, "room")

    async def send():
        for number in range(300):
            await sender.group_send("room", {"n": number})

    sending, numbers = asyncio.create_task(send()), []
    while 299 not in numbers:
        with suppress(TimeoutError):
            async with asyncio.timeout(len(numbers) % 3 / 10_000):
                numbers += await received(reader, channel, 1)
    await sending
    assert numbers == list(range(300))


async def test_unread_messages_expire_and_a_busy_consumer_keeps_its_group(make, caplog):
    layer = make(expiry=0.2)
    channel = await joined(layer, "room")
    await layer.group_send("room", {"n": "old"})
    await make(expiry=0.2).send("nobody", {})
    await until(lambda: logged(caplog, f"message.expired name={channel}") and logged(caplog, "message.expired name=nobody"))
    receiving = asyncio.create_task(layer.receive(channel))
    await until(lambda: receiving.done() or layer.group_send("room", {"n": "new"}))
    assert await receiving == {"n": "new"}


async def test_process_that_stops_reading_a_channel_leaves_it_to_the_others(make, client, prefix):
    async def is_offered():
        return any(service.name == f"{prefix}.channel.jobs" for service in await client.services())

    layer = make(expiry=0.1)
    await layer.group_add("room", "jobs")
    receiving = asyncio.create_task(layer.receive("jobs"))
    await until(is_offered)
    receiving.cancel()
    await until(is_offered, lambda answer: not answer)


async def test_flush_forgets_messages_and_memberships(make):
    layer = make()
    channel = await joined(layer, "room")
    await layer.send(channel, {"n": 1})
    await layer.send("jobs", {"n": 1})
    await layer.flush()
    await layer.group_send("room", {"n": 2})
    for name in (channel, "jobs"):
        await layer.send(name, {"n": 3})
        assert await received(layer, name, 1) == [3]


# --- groups


async def test_slow_member_loses_only_its_own_messages_and_that_is_logged_sparingly(make, caplog):
    layer = make(capacity=2)
    slow, quick = await joined(layer, "room"), await joined(layer, "room")
    for number in range(50):
        await layer.group_send("room", {"n": number})
        assert await received(layer, quick, 1) == [number]
    assert await received(layer, slow, 2) == [0, 1]
    assert 0 < len(logged(caplog, f"message.over_capacity name={slow}")) < 48


async def test_normal_channel_can_be_a_member(make):
    layer = make()
    await layer.group_add("room", "jobs")
    await make().group_send("room", {"n": 1})
    assert await received(make(), "jobs", 1) == [1]


async def test_channel_whose_group_add_has_failed_is_no_member_after_another_has_joined(make, monkeypatch):
    async def refuse(*arguments, **options):
        raise LimitReached("too many subscriptions")

    layer = make()
    refused = await layer.new_channel()
    with monkeypatch.context() as patch, pytest.raises(LimitReached):
        patch.setattr(majula.Client, "subscribe", refuse)
        await layer.group_add("room", refused)
    member = await joined(layer, "room")
    await layer.group_send("room", {"n": 1})
    assert await received(layer, member, 1) == [1]
    await layer.send(refused, {"n": 2})
    assert await received(layer, refused, 1) == [2]


async def test_channel_of_an_ended_process_cannot_join(make):
    ended, layer = make(), make()
    channel = await ended.new_channel()
    await ended.close()
    await until(lambda: layer.group_discard("room", channel), lambda _: True, ignoring=majula.MajulaError)
    with pytest.raises(NoProvider, match="has ended"):
        await layer.group_add("room", channel)


async def test_ended_consumer_leaves_its_groups_without_group_discard(make, client, prefix):
    layer, is_reading = make(expiry=0.1), asyncio.Event()

    async def consume():
        channel = await joined(layer, "room")
        is_reading.set()
        await layer.receive(channel)

    consumer = asyncio.create_task(consume())
    await is_reading.wait()
    await until(lambda: subscribed(client, prefix))
    consumer.cancel()
    await until(lambda: subscribed(client, prefix), lambda topics: not topics)


async def test_flush_ends_the_subscriptions(make, client, prefix):
    layer = make(expiry=0.1)
    await joined(layer, "room")
    await until(lambda: subscribed(client, prefix))
    await layer.flush()
    await until(lambda: subscribed(client, prefix), lambda topics: not topics)


async def test_membership_expires(make, client, prefix):
    layer = make(group_expiry=0.1)
    channel = await joined(layer, "room")
    await until(lambda: subscribed(client, prefix), lambda topics: not topics)
    await layer.group_send("room", {"n": 1})
    await layer.send(channel, {"n": 2})
    assert await received(layer, channel, 1) == [2]


async def test_process_has_more_groups_than_a_client_has_subscriptions(make):
    layer = make()
    channel = await joined(layer, *(f"g{number}" for number in range(10_100)), ".odd..name.")
    groups = ["g0", "g10099", ".odd..name.", "g1"]
    for group in ("foreign", *groups):
        await layer.group_send(group, {"n": group})
    assert await received(layer, channel, 4) == groups


# --- blocking code


async def test_threads_with_an_event_loop_for_each_call_share_one_connection(make, client):
    async def attached():
        return {line.client for line in (await client.clients()).clients}

    reader, sender = make(), make()
    channel = await joined(reader, "room")
    before = await attached()
    with ThreadPoolExecutor(8) as threads:
        sent = [threads.submit(async_to_sync(sender.group_send), "room", {"n": number}) for number in range(40)]
        await asyncio.gather(*map(asyncio.wrap_future, sent))
    assert sorted(await received(reader, channel, 40)) == list(range(40))
    assert len(await until(attached, lambda now: now - before) - before) == 1


async def run_script(node, name):
    """What the script has written to standard error."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-W", "ignore:This process", "-m", "tests.cluster.adapters.channels_script", name),  # of its fork
        cwd=REPOSITORY,
        env=os.environ | {"MAJULA_ADDRESS": node.address()},
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        _, errors = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    assert process.returncode == 0, errors.decode()
    return errors.decode()


@pytest.mark.parametrize(
    ("name", "texts"), [("short", ["short"]), ("fork", ["parent", "child"]), ("gevent", ["greenlet"] * 3 + ["published"])]
)
async def test_script_without_config_loses_nothing_and_prints_nothing(make, node, name, texts):
    layer = make(prefix="asgi")
    channel = await joined(layer, "script")
    assert await run_script(node, name) == ""
    assert [(await layer.receive(channel))["text"] for _ in texts] == texts


async def test_script_that_ends_with_an_unread_message_says_so(node):
    assert "message.unsent name=unread" in await run_script(node, "unread")
