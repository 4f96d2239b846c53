"""Calls between JavaScript and Python, in both roles, and the other operations of a node."""

import asyncio

import pytest

import majula
from majula import errors
from tests.javascript.runtimes import everywhere

pytestmark = pytest.mark.asyncio(loop_scope="package")


class Endless:
    """A Python handler that runs until it is cancelled."""

    def __init__(self):
        self.began, self.cancelled = asyncio.Event(), asyncio.Event()

    async def handle(self):
        self.began.set()
        try:
            await asyncio.Future()
        finally:
            self.cancelled.set()


@everywhere
async def test_javascript_calls_python_at_another_node_with_headers_and_a_deadline(js, far, name):
    def quote(item: str, count: int):
        call = majula.current_call()
        return [item * count, call.headers, call.source, call.source_node, 300 < call.remaining_s <= 600]

    await far.register(name, quote, sync=True)
    client_id = await js.connect()
    script = "return client.call(name, { item: 'ü', count: 2 }, { headers: { trace: '1' }, timeoutMs: 600_000 })"
    assert await js.run(script) == ["üü", {"trace": "1"}, client_id, "near", True]


@everywhere
async def test_python_calls_javascript_at_another_node_with_headers_and_a_deadline(js, far, name):
    await js.connect()
    await js.run("""
        const handler = async ({ bytes }, call) => [bytes, call.headers, call.source, call.sourceNode, call.remainingMs];
        await client.register(name, handler, { sync: true });
    """)
    *told, remaining_ms = await far.call(name, {"bytes": b"\xff"}, headers={"trace": "1"}, timeout_s=600)
    assert told == [b"\xff", {"trace": "1"}, far.client_id, "far"]
    assert 300_000 < remaining_ms <= 600_000


async def test_a_function_needs_neither_arguments_nor_a_result(js, py, name):
    await py.register(f"{name}.py", lambda: None)
    await js.connect()
    await js.run("await client.register(name, () => {})")
    assert await py.call(name) is None
    assert await js.run("return await client.call(`${name}.py`) === null")


async def test_failures_of_a_python_function_have_the_classes_and_codes_of_python(js, py, name):
    def fail(how: str):
        if how == "large":
            return bytes(2 << 20)
        raise KeyError("lamp") if how == "raise" else majula.CallRefused("sold out", data={"left": 0})

    await py.register(name, fail)
    await js.connect()
    attempts = [
        [name, {"how": "raise"}, {}],
        [name, {"how": "refuse"}, {}],
        [name, {"how": "large"}, {}],
        [name, {"how": 7}, {}],
        [f"{name}.missing", None, {}],
        [name, None, {"node": "nowhere"}],
    ]
    found = await js.run("return Promise.all(attempts.map((attempt) => failure(client.call(...attempt))))", attempts=attempts)
    for (function, arguments, options), error in zip(attempts, found, strict=True):
        with pytest.raises(errors.MajulaError) as raised:
            await py.call(function, arguments, **options)
        assert isinstance(raised.value, getattr(errors, error["name"]))
        assert error["code"] == getattr(errors, error["name"]).code == raised.value.code
    assert found[0]["type"] == "KeyError"
    assert "lamp" in found[0]["message"]
    assert found[1]["data"] == {"left": 0}
    assert "sold out" in found[1]["message"]


async def test_failures_of_a_javascript_function_reach_python(js, py, name):
    await js.run("""
        const client = await connect(address, { token, onError: () => {} });
        const handlers = {
            plain: () => { throw new RangeError("too bright"); },
            async: async () => { throw new RangeError("too bright"); },
            nothing: () => { throw null; },
            refused: () => { throw new CallRefused("sold out", { left: 0 }); },
            nested: () => client.call(`${name}.missing`),
            large: () => new Uint8Array(2 << 20),
            unfit: () => () => {},
            wordy: () => { throw new Error("ü".repeat(100_000)); },
        };
        await client.register(name, (how) => handlers[how]());
    """)

    async def error_of(how, kind):
        with pytest.raises(kind) as raised:
            await py.call(name, how)
        return raised.value

    for how in ("plain", "async"):
        error = await error_of(how, errors.RemoteError)
        assert (error.type, "too bright" in error.message) == ("RangeError", True)
    for how in ("nothing", "nested", "unfit", "wordy"):
        await error_of(how, errors.RemoteError)
    assert (await error_of("refused", errors.InvalidRequest)).data == {"left": 0}
    await error_of("large", errors.TooLarge)


async def test_invalid_calls_are_refused_and_the_connection_stays(js):
    await js.connect()
    script = """
        const attempts = [
            ...["", 7, "f".repeat(129)].flatMap((bad) => [() => client.call(bad), () => client.register(bad, () => {})]),
            ...[0, -1, NaN, 3_600_001].map((timeoutMs) => () => client.call(name, null, { timeoutMs })),
            () => client.call(name, null, { headers: { count: 1 } }),
            () => client.call(name, null, { provider: 7 }),
            () => client.register(name, "no function"),
            () => client.call(name, new Uint8Array(2 << 20)),
            () => client.call(name, null, { timeoutMs: 30_000.5 }),
        ];
        const codes = [];
        for (const attempt of attempts) codes.push((await failure(attempt)).code);
        return [codes, states.items.map((state) => state.name)];
    """
    assert await js.run(script) == [["invalid_request"] * 13 + ["too_large", "no_provider"], ["connecting", "connected"]]


async def test_a_call_fails_at_its_deadline(js, py, name):
    await py.register(name, Endless().handle)
    await js.connect()
    assert await js.run("return (await failure(client.call(name, null, { timeoutMs: 50 }))).name") == "DeadlineExceeded"


async def test_a_signal_fails_the_call_with_its_reason_and_cancels_the_python_handler(js, py, name):
    endless = Endless()
    await py.register(name, endless.handle)
    await js.connect()
    await js.run("""
        const controller = new AbortController();
        keep({ controller, failed: failure(client.call(name, null, { signal: controller.signal, timeoutMs: 3_600_000 })) });
    """)
    await endless.began.wait()
    assert await js.run("controller.abort(new Error('enough')); return (await failed).message") == "enough"
    await asyncio.wait_for(endless.cancelled.wait(), 30)


async def test_a_call_whose_signal_has_aborted_is_not_sent(js, py, name):
    called = []
    await py.register(name, lambda label: called.append(label))  # a builtin has no signature
    await js.connect()
    await js.run("await failure(client.call(name, 'aborted', { signal: AbortSignal.abort() })); await client.call(name, 'sent')")
    assert called == ["sent"]


async def test_the_signal_of_a_handler_aborts_when_python_cancels(js, py, name):
    await js.connect()
    await js.run("""
        const steps = new Mailbox();
        await client.register(name, (_, { signal }) => new Promise((resolve, reject) => {
            signal.addEventListener("abort", () => { steps.put("aborted"); reject(signal.reason); });
            steps.put("began");
        }));
        keep({ steps });
    """)
    calling = asyncio.create_task(py.call(name, timeout_s=3_600))
    assert await js.run("return steps.next()") == "began"
    calling.cancel()
    assert await js.run("return steps.next()") == "aborted"


async def test_a_call_beyond_the_concurrency_of_its_provider_is_refused_until_one_ends(js, py, name):
    await js.connect(concurrency=2)
    await js.run("""
        const [began, finish] = [new Mailbox(), gate()];
        await client.register(name, async (number) => { began.put(number); await finish; return number; });
        keep({ began, finish });
    """)
    running = asyncio.gather(py.call(name, 1), py.call(name, 2))
    await js.run("await began.take(2)")
    with pytest.raises(errors.Overloaded):
        await py.call(name, 3)
    await js.run("finish.open()")
    assert [*await running, await py.call(name, 4)] == [1, 2, 4]


async def test_more_calls_at_once_than_the_gateway_allows_all_get_their_own_result(js, py, name):
    await py.register(name, lambda number: -number)
    await js.connect()
    script = "return Promise.all(Array.from({ length: 10_000 }, (_, number) => client.call(name, number, { timeoutMs: 30_000 })))"
    assert await js.run(script) == [-number for number in range(10_000)]


async def test_a_function_is_described_replaced_and_withdrawn(js, py, name):
    client_id = await js.connect()
    await js.run("await client.register(name, () => 1); await client.register(name, () => 2, { note: 'two', idempotent: true })")
    assert [(one.name, one.note, one.idempotent) for one in await py.services(provider=client_id)] == [(name, "two", True)]
    assert await py.call(name) == 2
    await js.run("await client.unregister(name)")
    with pytest.raises(errors.NoProvider):
        await py.call(name)


async def test_a_call_goes_to_the_provider_that_it_names(js, py, far, name):
    await py.register(name, lambda: "near")
    await far.register(name, lambda: "far", sync=True)
    await js.connect()
    script = "return Promise.all([{ node: 'far' }, { provider }].map((options) => client.call(name, null, options)))"
    assert await js.run(script, provider=py.client_id) == ["far", "near"]


async def test_ask_performs_an_operation_here_or_at_another_node_and_reports_its_error(js, far, name):
    await js.connect()
    script = """
        const here = await client.ask("clients.list", { client: client.clientId });
        const there = await client.ask("clients.list", { client: farId }, { node: "far" });
        const errors = [client.ask("tokens.revoke", { token: name }), client.ask("clients.list", { client: 7 })].map(failure);
        return [here.clients.length, there.clients.length, ...(await Promise.all(errors)).map((error) => error.name)];
    """
    assert await js.run(script, farId=far.client_id) == [1, 1, "NotFound", "InvalidRequest"]
