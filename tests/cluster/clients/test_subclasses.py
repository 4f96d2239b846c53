"""A subclass of `str` travels as its characters, as a value and as a name."""

import asyncio
import itertools

import pytest
from django.utils.functional import lazy
from django.utils.safestring import SafeString
from markupsafe import Markup

import majula
from majula.testing import SyncNode
from tests.waiting import TIMEOUT_S


class Masked(str):
    __slots__ = ()

    def __str__(self):
        return "masked"


_numbers = itertools.count()


@pytest.fixture(scope="module")
def node():
    with SyncNode(extra="processes: single\nstores: [{name: mail}]\nraft: [{group: state, peers: [n1]}]") as started:
        yield started


@pytest.fixture(params=[SafeString, Markup, Masked])
def text(request):
    return request.param


@pytest.fixture(params=["native msgpack", "native json", "ws msgpack", "ws json", "http msgpack", "http json"])
async def client(request, node, text):
    transport, codec = request.param.split()
    address = {"native": node.address(), "ws": node.url().replace("http", "ws"), "http": node.url()}[transport]
    options = {"codec": codec, "encoding": codec if transport == "ws" else "msgpack", "agent": text("agent")}
    client_id = text(f"c{next(_numbers)}")
    async with asyncio.timeout(TIMEOUT_S), majula.connect(text(address), client_id=client_id, **options) as connected:
        assert connected.client_id == client_id
        yield connected


def value_of(text):
    return {text("<key>"): [text("<p>ä</p>")]}


VALUE = value_of(str)


async def test_publications_and_private_messages(client, text):
    headers = {text("<a>"): text("<b>")}
    subscription = await client.subscribe(text("page.>"), pattern=True, queue=text("<q>"))
    for options in ({}, {"ack": True}):
        await client.publish(text("page.a"), value_of(text), headers=headers, **options)
        message = await anext(aiter(subscription))
        assert (message.topic, message.payload, message.headers) == ("page.a", VALUE, headers)
    inbox = asyncio.Queue(1)
    client.on_message(inbox.put_nowait)
    await client.send(text(client.client_id), value_of(text), node=text("n1"), headers=headers)
    message = await inbox.get()
    assert (message.payload, message.headers) == (VALUE, headers)


async def test_calls_streams_and_errors(client, text):
    def echo(given):
        return [given, value_of(text)]

    async def items():
        yield value_of(text)

    def fail():
        raise ValueError(SafeString("<why>"))

    for function in (echo, items, fail):
        await client.register(text(f"<{function.__name__}>"), function, note=text("note"))
    to = {"provider": text(client.client_id), "headers": {text("a"): text("b")}}
    assert await client.call(text("<echo>"), {text("given"): value_of(text)}, **to) == [VALUE, VALUE]
    assert [item async for item in client.stream(text("<items>"), **to)] == [VALUE]
    with pytest.raises(majula.errors.RemoteError, match="<why>"):
        await client.call(text("<fail>"), **to)
    await client.unregister(text("<echo>"))


async def test_jobs(client, text):
    store, job_id, jobs = client.store(SafeString("mail")), f"<{client.client_id}>", asyncio.Queue(1)
    await store.append(text("send.a"), value_of(text), id=text(job_id), headers={text("a"): text("<b>")})
    worker = await store.consume(text("workers"), jobs.put_nowait)
    job = await jobs.get()
    await worker.drain()
    assert (job.topic, job.payload, job.id, job.headers) == ("send.a", VALUE, job_id, {"a": "<b>"})


async def test_keys_locks_and_elections(client, text):
    group = client.raft(text("state"))
    async with group.lock(text("<door>"), wait_s=TIMEOUT_S) as lock:
        assert lock.group == "state.lock.<door>"
        await group.put(text("<a>/b"), value_of(text), duty=lock)
    async with client.election(text("<leader>"), backed_by=text("state"), candidate=text("me")) as duty:
        await group.put(text("<a>/c"), text("<p>"), duty=duty)
    assert (await group.get(text("<a>/b"))).value == VALUE
    assert [(line.key, line.value) async for line in group.scan(text("<a>/"))] == [("<a>/b", VALUE), ("<a>/c", "<p>")]


def test_lazy_translation_is_refused_with_its_cure(node):
    with node.connect() as client, pytest.raises(majula.errors.InvalidRequest, match=r"gettext_lazy.*send `str\(\.\.\.\)`"):
        client.store("mail").append("send", {"subject": lazy(str.upper, str)("hello")})
