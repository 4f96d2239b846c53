"""Streamed results between JavaScript and Python, in both roles."""

import asyncio
from contextlib import aclosing
from itertools import count

import pytest

import majula
from majula import errors
from tests.javascript.runtimes import everywhere

pytestmark = pytest.mark.asyncio(loop_scope="package")

SIZES = [1 << 20, 3, 200_000, 200_000, 700_000, 0, 1 << 20]
"""Items that travel alone, also as the first and the last, between items that fill a batch."""

BEFORE_HOLD_ENDS_S = 25  # after `HOLD_MS` or `HOLD_S`, a stream that nobody holds is closed anyway

OFFER_COUNTER = """
    const counter = { yielded: 0, closed: gate() };
    await client.register(name, function* () {
        try {
            for (;;) yield counter.yielded++;
        } finally {
            counter.closed.open();
        }
    });
    keep({ counter });
"""


class Counter:
    """An endless generator in Python."""

    def __init__(self):
        self.yielded, self.closed = 0, asyncio.Event()

    async def generate(self):
        try:
            for self.yielded in count():
                yield self.yielded
        finally:
            self.closed.set()

    async def until_closed(self):
        await asyncio.wait_for(self.closed.wait(), BEFORE_HOLD_ENDS_S)


@everywhere
async def test_javascript_reads_a_stream_of_another_node_in_order(js, far, name):
    async def generate(up_to: int):
        yield majula.current_call().headers
        for number in range(up_to):
            yield number

    await far.register(name, generate, sync=True)
    await js.connect()
    script = "return collect(client.stream(name, { up_to: 3_000 }, { headers: { trace: '1' } }))"
    assert await js.run(script) == [{"trace": "1"}, *range(3_000)]


@everywhere
async def test_python_reads_a_stream_of_another_node_in_order(js, far, name):
    await js.connect()
    await js.run("""
        await client.register(name, async function* ({ upTo }, call) {
            yield [call.headers, call.remainingMs > 60_000];
            for (let number = 0; number < upTo; number++) yield number;
        }, { sync: true });
    """)
    items = far.stream(name, {"upTo": 3_000}, headers={"trace": "1"}, first_timeout_s=30)
    assert [item async for item in items] == [[{"trace": "1"}, True], *range(3_000)]


async def test_each_kind_of_result_can_be_read_as_a_stream(js, py, name):
    await js.connect()
    await js.run("""
        const results = {
            empty: function* () {},
            holes: function* () { yield undefined; yield null; yield Uint8Array.of(1); },
            promised: async () => (function* () { yield 1; yield 2; })(),
            web: () => new ReadableStream({ start(stream) { stream.enqueue(1); stream.enqueue(2); stream.close(); } }),
            array: () => [1, 2],
            lookalike: () => ({ stream: "other", items: [1], more: false, provider: "p", node: "n" }),
        };
        await client.register(name, (kind) => results[kind]());
    """)
    lookalike = {"stream": "other", "items": [1], "more": False, "provider": "p", "node": "n"}
    expected = {"empty": [], "promised": [1, 2], "web": [1, 2], "array": [[1, 2]], "lookalike": [lookalike]}
    for kind, items in expected.items():
        assert [item async for item in py.stream(name, kind)] == items
        assert await js.run("return collect(client.stream(name, kind))", kind=kind) == items
    assert [item async for item in py.stream(name, "holes")] == [None, None, b"\1"]


async def test_an_item_arrives_while_the_generator_waits(js, py, name):
    await js.connect()
    await js.run("""
        const read = new Mailbox();
        await client.register(name, async function* () { for (const number of [1, 2, 3]) { yield number; await read.next(); } });
        keep({ read });
    """)
    items = []
    async for item in py.stream(name, timeout_s=30):
        items.append(item)
        await js.run("read.put()")
    assert items == [1, 2, 3]


async def test_the_error_of_a_python_generator_comes_after_its_items(js, py, name):
    def generate():
        yield from range(40)
        raise KeyError("lamp")

    await py.register(name, generate)
    await js.connect()
    script = """
        const items = [];
        const error = await failure(async () => { for await (const item of client.stream(name)) items.push(item); });
        return [items, error.name, error.type];
    """
    assert await js.run(script) == [list(range(40)), "RemoteError", "KeyError"]


@pytest.mark.parametrize(
    ("last", "kind"),
    [("throw new RangeError('lamp')", errors.RemoteError), ("yield new Uint8Array(2 << 20)", errors.TooLarge)],
    ids=["thrown", "too_large"],
)
async def test_the_error_of_a_javascript_generator_comes_after_its_items(js, py, name, last, kind):
    await js.run(f"""
        const client = await connect(address, {{ token, onError: () => {{}} }});
        await client.register(name, function* () {{ yield* Array(40).keys(); {last}; }});
    """)
    async with aclosing(py.stream(name)) as items:
        assert [await anext(items) for _ in range(40)] == list(range(40))
        with pytest.raises(kind):
            await anext(items)


async def test_leaving_the_loop_closes_a_python_generator_that_is_not_far_ahead(js, py, name):
    counter = Counter()
    await py.register(name, counter.generate)
    await js.connect()
    script = """
        for await (const item of client.stream(name)) {
            for (let turn = 0; turn < 20; turn++) await client.flush();
            if (item === 2) break;
        }
    """
    await js.run(script)
    await counter.until_closed()
    assert counter.yielded < 200


async def test_leaving_the_loop_closes_a_javascript_generator_that_is_not_far_ahead(js, py, name):
    await js.connect()
    await js.run(OFFER_COUNTER)
    async with aclosing(py.stream(name)) as items:
        assert [await anext(items) for _ in range(3)] == [0, 1, 2]
        await js.run("for (let turn = 0; turn < 20; turn++) await client.flush()")
    assert await asyncio.wait_for(js.run("await counter.closed; return counter.yielded"), BEFORE_HOLD_ENDS_S) < 200


async def test_a_signal_closes_the_generator_also_while_nobody_reads(js, py, name):
    counter = Counter()
    await py.register(name, counter.generate)
    await js.connect()
    await js.run("""
        const controller = new AbortController();
        const items = client.stream(name, null, { signal: controller.signal });
        await collect({ [Symbol.asyncIterator]: () => ({ next: () => items.next() }) }, 3);
        controller.abort(new Error("enough"));
        keep({ items });
    """)
    await counter.until_closed()
    assert await js.run("return (await failure(items.next())).message") == "enough"


async def test_a_stream_has_one_deadline_for_its_first_item_and_one_for_all(js, py, name):
    async def generate(items: int):
        for number in range(items):
            yield number
        await asyncio.Future()

    await py.register(name, generate)
    await js.connect()
    script = """
        const streams = [client.stream(name, 0, { firstTimeoutMs: 50 }), client.stream(name, 2, { timeoutMs: 200 })];
        return (await Promise.all(streams.map((items) => failure(collect(items))))).map((error) => error.name);
    """
    assert await js.run(script) == ["DeadlineExceeded"] * 2


async def test_the_signal_of_a_generator_that_waits_aborts_when_its_reader_leaves(js, py, name):
    await js.connect()
    await js.run("""
        const closed = gate();
        await client.register(name, async function* (_, { signal }) {
            try {
                yield 1;
                signal.throwIfAborted();
                await new Promise((resolve, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
            } finally {
                closed.open(signal.aborted);
            }
        });
        keep({ closed });
    """)
    async with aclosing(py.stream(name)) as items:
        await anext(items)
    assert await asyncio.wait_for(js.run("return closed"), BEFORE_HOLD_ENDS_S)


async def test_large_items_keep_their_place_in_both_directions(js, py, name):
    def generate():
        yield from map(bytes, SIZES)

    await py.register(f"{name}.py", generate)
    await js.connect()
    await js.run("await client.register(name, () => client.stream(`${name}.py`))")
    assert [item async for item in py.stream(name)] == [bytes(size) for size in SIZES]


async def test_a_stream_goes_on_after_its_function_is_unregistered(js, py, name):
    await js.connect()
    await js.run(OFFER_COUNTER)
    async with aclosing(py.stream(name)) as items:
        assert await anext(items) == 0
        await js.run("keep({ withdrawn: client.unregister(name) }); await client.flush()")
        assert [await anext(items) for _ in range(500)] == list(range(1, 501))
        with pytest.raises((errors.NoProvider, errors.Overloaded)):
            await anext(py.stream(name))
    await js.run("await withdrawn; await counter.closed; await client.flush()")
    assert not await py.services(function=name)


async def test_a_stream_breaks_when_its_provider_closes(js, py, name):
    await js.connect()
    await js.run(OFFER_COUNTER)
    async with aclosing(py.stream(name)) as items:
        await anext(items)
        await js.run("await client.close(); await counter.closed")
        with pytest.raises(errors.ProviderLost):
            _ = [item async for item in items]


async def test_a_plain_call_of_a_generator_is_answered_alike_by_both_languages(js, py, name):
    def generate():
        yield 1

    await py.register(f"{name}.py", generate)
    await js.connect()
    await js.run("await client.register(name, function* () { yield 1; })")
    script = "return Promise.all([`${name}.py`, name].map((one) => client.call(one).catch((error) => error.code)))"
    from_python, from_javascript = await js.run(script)
    assert from_javascript == from_python
