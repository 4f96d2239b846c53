"""A worker that drains keeps what its running work needs, and a call goes to a worker that has a free thread."""

import asyncio
import contextlib
import threading

import pytest
import pytest_asyncio

import majula
from majula.errors import ConnectionLost, DeadlineExceeded, NoProvider, ProviderLost, RemoteError
from majula.testing import Node
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node():
    async with Node(gateways=2) as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def worker(node):
    async with majula.connect(node.address()) as client:
        await client.register("alive", lambda: 1)
        yield client


@pytest_asyncio.fixture(loop_scope="module")
async def web(node):
    async with majula.connect(node.address()) as client:
        yield client


async def begin_drain(worker, web):
    """Returns the task of the drain when its first step is done."""
    draining = asyncio.ensure_future(worker.drain())
    while await web.services(function="alive"):
        await worker.flush()
    for _ in range(3):
        await worker.flush()
    return draining


async def three_of(messages):
    async for message in messages:
        yield message.payload
        if message.payload == 3:
            return


async def publish_pages(web):
    for page in (1, 2, 3):
        await web.publish("pages", page)


@pytest.mark.parametrize("later", ["fit", "unfit", "dropped"])
async def test_messages_that_came_before_a_drain_are_handled_whatever_comes_later(worker, web, later):
    go, heard = asyncio.Event(), []

    async def hear(message):
        heard.append(message.payload)
        while not subscription.is_draining:
            await web.flush()

    await worker.register("wait", go.wait)
    subscription = await worker.subscribe("pages", hear, type=int, max_queued=3 if later == "dropped" else 100)
    call = web.start_call("wait")
    await web.flush()
    await worker.flush()
    await publish_pages(worker)
    draining = await begin_drain(worker, web)
    for page in (4, 5, 6):
        await web.publish("pages", "text" if later == "unfit" else page)
    await web.flush()
    await worker.flush()
    go.set()
    await asyncio.gather(call, draining)
    assert heard == [1, 2, 3]


async def test_function_gets_messages_of_a_callback_that_is_at_work_when_the_drain_begins(worker, web):
    go, arrived = asyncio.Event(), asyncio.Queue()

    async def pass_on(message):
        await go.wait()
        arrived.put_nowait(message.payload)

    async def collect():
        return [await arrived.get(), await arrived.get()]

    await worker.subscribe("pages", pass_on)
    await worker.register("collect", collect)
    call = web.start_call("collect")
    await web.publish("pages", 1)
    await web.flush()
    await worker.flush()
    draining = await begin_drain(worker, web)
    go.set()
    await web.publish("pages", 2)
    assert await asyncio.gather(call, draining) == [[1, 2], None]


async def test_callback_that_begins_in_a_drain_gets_the_messages_of_an_idle_one(worker, web):
    prices, paid = asyncio.Queue(), []

    async def order(_):
        for _ in range(5):
            await worker.flush()
        await web.publish("price", 7)
        paid.append((await prices.get()).payload)

    await worker.subscribe("price", prices.put)
    await worker.subscribe("order", order)
    await worker.publish("order", 1)
    await worker.drain()
    assert paid == [7]


async def test_stream_keeps_a_queue_group_of_which_it_has_read_only_a_backlog(worker, web):
    shared, go = await worker.subscribe("pages", queue="readers"), asyncio.Event()
    await worker.publish("pages", 0)
    await worker.flush()

    async def follow():
        async for page in three_of(shared):
            yield page
            await go.wait()

    await worker.register("follow", follow)
    pages = web.stream("follow")
    await anext(pages)
    draining = await begin_drain(worker, web)
    go.set()
    await publish_pages(web)
    assert [page async for page in pages] == [1, 2, 3]
    await draining


async def test_function_that_reads_the_subscription_of_an_ending_client_in_a_task_fails(worker, web):
    news, has_begun = await worker.subscribe("pages"), asyncio.Event()

    async def collect():
        has_begun.set()
        return [message.payload async for message in news]

    async def report():
        return await asyncio.create_task(collect())

    await web.register("report", report)
    call = web.start_call("report")
    await has_begun.wait()
    await worker.drain()
    with pytest.raises(RemoteError, match="has ended with its client"):
        await call


@pytest.mark.parametrize("source", ["own", "own queue", "shared", "shared queue", "callback"])
async def test_stream_reads_its_subscription_during_a_drain(worker, web, source):
    queue, arrived = "readers" if "queue" in source else "", asyncio.Queue()
    if "own" not in source:
        shared = await worker.subscribe("pages", arrived.put_nowait if source == "callback" else None, queue=queue)

    async def from_callback():
        while True:
            yield await arrived.get()

    async def follow():
        news = await worker.subscribe("pages", queue=queue) if "own" in source else shared
        yield 0
        async for page in three_of(from_callback() if source == "callback" else news):
            yield page

    await worker.register("follow", follow)
    pages = web.stream("follow")
    await anext(pages)
    draining = await begin_drain(worker, web)
    await publish_pages(web)
    assert [page async for page in pages] == [1, 2, 3]
    await draining


@pytest.mark.parametrize("kind", ["function", "job", "callback"])
async def test_running_work_keeps_its_subscription_and_the_functions_of_its_client(worker, web, kind):
    has_begun, results = asyncio.Event(), []

    async def work(_):
        news = await worker.subscribe("pages")
        has_begun.set()
        results.extend([await worker.call("double", page) async for page in three_of(news)])
        results.append(await worker.start_call("alive"))
        results.append(sum([item async for item in worker.stream("hundred")]))
        with pytest.raises(NoProvider):
            await web.call("double", 1)
        results.append("refused")

    await worker.register("double", lambda number: 2 * number)
    await worker.register("hundred", lambda: iter([1] * 100))
    if kind == "job":
        store = await worker.create_store("jobs")
        await store.consume("workers", work)
        starting = store.append("job", 1)
    else:
        if kind == "function":
            await worker.register("work", work)
        else:
            await worker.subscribe("work", work)
        if kind == "function":
            starting = web.call("work", 1)
        else:
            starting = web.publish("work", 1)
    started = asyncio.ensure_future(starting)
    await has_begun.wait()
    draining = await begin_drain(worker, web)
    await publish_pages(web)
    await asyncio.gather(started, draining)
    assert results == [2, 4, 6, 1, 100, "refused"]


async def test_draining_worker_leaves_its_queue_groups_at_once(worker, web):
    go, heard = asyncio.Event(), []
    await worker.register("wait", go.wait)
    await worker.subscribe("pages", heard.append, queue="readers")
    old, new = await worker.subscribe("pages", queue="readers"), await web.subscribe("pages", queue="readers")
    call = web.start_call("wait")
    await web.flush()
    draining = await begin_drain(worker, web)
    await publish_pages(web)
    await web.flush()
    go.set()
    await asyncio.gather(call, draining)
    assert (new.queued, heard, [message async for message in old]) == (3, [], [])


async def test_program_that_keeps_calling_itself_does_not_prolong_its_drain(worker):
    previous = asyncio.Event()

    async def overlap():
        nonlocal previous
        previous.set()
        previous = mine = asyncio.Event()
        await mine.wait()

    async def lane():
        with contextlib.suppress(NoProvider, ConnectionLost):
            while True:
                await worker.call("overlap")
        previous.set()

    await worker.register("overlap", overlap)
    lanes = asyncio.gather(lane(), lane())
    await previous.wait()
    await worker.drain()
    await lanes


@pytest.mark.parametrize("source", ["topic", "private"])
@pytest.mark.parametrize("end", ["close", "drain"])
async def test_stream_that_is_cut_short_raises(worker, web, source, end):
    async def follow():
        news = await worker.subscribe("pages") if source == "topic" else worker.messages()
        yield 0
        async for message in news:
            yield message.payload

    async def busy(_):  # `close` waits for it, and meanwhile a stream could end
        has_begun.set()
        for _ in range(100):
            await web.flush()

    has_begun = asyncio.Event()
    await worker.register("follow", follow)
    await worker.subscribe("other", busy)
    pages = web.stream("follow")
    await anext(pages)
    await web.publish("other", 1)
    await has_begun.wait()
    with contextlib.suppress(DeadlineExceeded):
        await (worker.close() if end == "close" else worker.drain(timeout_s=0.001))
    with pytest.raises(ProviderLost):
        await anext(pages)


async def test_stream_raises_when_the_other_client_that_it_reads_ends(worker, web):
    news = await worker.subscribe("pages")
    await web.register("follow", lambda: three_of(news))
    await web.publish("pages", 1)
    pages = web.stream("follow")
    await anext(pages)
    await worker.drain()
    with pytest.raises(RemoteError, match="has ended with its client"):
        await anext(pages)


@pytest.mark.parametrize("source", ["topic", "private"])
@pytest.mark.parametrize("kind", ["stream", "job"])
async def test_task_of_a_handler_raises_then_too_but_not_after_that_handler(worker, web, kind, source):
    news, tasks = await worker.subscribe("pages"), asyncio.Queue()

    async def read():
        return [message async for message in (news if source == "topic" else worker.messages())]

    async def work(waits):
        tasks.put_nowait(task := asyncio.create_task(read()))
        if waits:
            await asyncio.wait([task])

    async def follow(waits):
        yield await work(waits)

    if kind == "job":
        store = await web.create_store(source)
        await store.consume("workers", lambda job: work(job.payload))
        await store.append("job", False)
        started = asyncio.ensure_future(store.append("job", True))
    else:
        await web.register("follow", follow)
        assert [item async for item in web.stream("follow", False)] == [None]
        started = asyncio.ensure_future(anext(web.stream("follow", True)))
    left_behind, awaited = await tasks.get(), await tasks.get()
    await worker.drain()
    await started
    assert await left_behind == []
    with pytest.raises(ConnectionLost):
        await awaited


async def test_synchronous_stream_raises_then_too(node):
    def program():
        with majula.sync.connect(node.address()) as source, majula.sync.connect(node.address()) as client:
            news = source.subscribe("pages")
            client.register("follow", lambda: (message.payload for message in news))
            client.publish("pages", 1)
            pages = client.stream("follow")
            next(pages)
            source.drain()
            with pytest.raises(RemoteError, match=r"ConnectionLost|closed|has ended"):
                next(pages)
            assert list(news) == []

    await asyncio.to_thread(program)


@pytest.mark.parametrize(
    "options", [{"threads": 1, "concurrency": 1}, {"threads": 1}, {"concurrency": 1}, {"threads": 1, "encoding": "json"}]
)
@pytest.mark.parametrize("is_cancelled", [True, False])
async def test_call_goes_to_the_synchronous_worker_with_a_free_thread(node, options, is_cancelled):
    has_begun, go = threading.Event(), threading.Event()
    address = node.url().replace("http", "ws") if "encoding" in options else node.address()

    def read(is_long: bool = False):
        if is_long:
            has_begun.set()
            go.wait(TIMEOUT_S)
        return "busy"

    def program():
        with contextlib.ExitStack() as stack:
            busy, idle = (stack.enter_context(majula.sync.connect(address, **options)) for _ in range(2))
            web, other = (stack.enter_context(majula.sync.connect(node.address(gateway))) for gateway in (0, 1))
            stack.callback(go.set)
            busy.register("read", read, sync=True)
            long = web.start_call("read", True, timeout_s=TIMEOUT_S)
            assert has_begun.wait(TIMEOUT_S)
            idle.register("read", lambda: "idle", sync=True)
            if is_cancelled:
                long.cancel()
            assert [caller.call("read") for caller in (web, other) for _ in range(5)] == ["idle"] * 10
            if "concurrency" not in options:
                idle.unregister("read")
                waiting = web.start_call("read")
                web.flush()
                busy.flush()
                go.set()
                assert waiting.result() == "busy"

    await asyncio.to_thread(program)


async def test_drain_does_not_wait_for_messages_that_came_while_a_handler_finished(worker, web):
    go, heard = asyncio.Event(), []

    async def slow(message):
        heard.append(message.payload)
        while not subscription.is_draining:
            await web.flush()

    await worker.register("wait", go.wait)
    subscription = await worker.subscribe("pages", slow)
    call = web.start_call("wait")
    await web.flush()
    await worker.flush()
    draining = await begin_drain(worker, web)
    await publish_pages(web)
    await web.flush()
    await worker.flush()
    go.set()
    await asyncio.gather(call, draining)
    assert heard == [1]
