"""`close` and `drain`, and a process of Node.js that ends by itself afterwards."""

import asyncio
import os
import subprocess

import pytest

from majula import errors
from majula.testing import free_ports
from tests.cluster.rigs.relay import Relay
from tests.javascript.runtimes import PACKAGE, everywhere, node_js, payloads

pytestmark = pytest.mark.asyncio(loop_scope="package")


@everywhere
async def test_close_writes_what_was_published(js, py, name):
    heard = await py.subscribe(name)
    await js.connect()
    await js.run("for (let number = 0; number < 500; number++) client.publish(name, number); await client.close()")
    assert await payloads(heard, 500) == list(range(500))


async def test_close_ends_loops_fails_open_calls_and_cancels_handlers(js):
    await js.connect()
    script = """
        const began = gate();
        await client.register(name, (_, { signal }) => new Promise(() => began.open(signal)));
        const loop = collect(await client.subscribe(name));
        const open = [client.call(name), (await client.subscribe(name)).receive()].map(failure);
        const signal = await began;
        await Promise.all([client.close(), client.close()]);
        return {
            loop: await loop,
            codes: (await Promise.all(open)).map((error) => error.code),
            aborted: signal.aborted,
            closed: String(await client.closed),
            states: states.items.map((state) => state.name),
        };
    """
    assert await js.run(script) == {
        "loop": [],
        "codes": ["connection_lost"] * 2,
        "aborted": True,
        "closed": "undefined",
        "states": ["connecting", "connected", "closed"],
    }


async def test_a_closed_client_refuses_new_work(js):
    await js.connect()
    script = """
        await client.close();
        const attempts = [
            client.publish(name, 1), client.subscribe(name), client.call(name), client.stream(name).next(),
            client.register(name, () => {}), client.ask("clients.list"), client.flush(),
        ];
        return (await Promise.all(attempts.map(failure))).map((error) => error.code);
    """
    assert await js.run(script) == ["connection_lost"] * 7


async def test_a_client_id_is_free_after_close(js, name):
    for _ in range(2):
        await js.connect(clientId=name)
        await js.run("await client.close()")


async def test_drain_finishes_received_messages_calls_and_streams_and_takes_no_new_ones(js, py, name):
    done = await py.subscribe(f"{name}.done")
    await js.connect()
    await js.run("""
        const [began, finish] = [new Mailbox(), gate()];
        const work = async (value) => { began.put(); await finish; return value; };
        await client.subscribe(name, async ({ payload }) => client.publish(`${name}.done`, await work(payload)));
        await client.register(name, work);
        await client.register(`${name}.stream`, async function* () { yield 0; yield await work(1); yield* Array(50).fill(2); });
        keep({ began, finish });
    """)
    for number in range(3):
        await py.publish(name, number)
    calling = asyncio.create_task(py.call(name, "result"))
    items = py.stream(f"{name}.stream")
    await anext(items)
    await js.run("await began.take(3); keep({ drained: client.drain() }); await client.flush()")
    await py.publish(name, "late")
    with pytest.raises((errors.NoProvider, errors.Overloaded)):
        await py.call(name, "late")
    await js.run("finish.open()")
    assert [await calling, *[item async for item in items]] == ["result", 1, *[2] * 50]
    assert await js.run("await drained; return client.state.name") == "closed"
    await py.publish(f"{name}.done", "end")
    assert [(await done.receive()).payload for _ in range(4)] == [0, 1, 2, "end"]


async def test_drain_closes_and_fails_when_a_handler_does_not_finish(js):
    await js.connect()
    script = """
        const began = gate();
        await client.register(name, () => new Promise(() => began.open()));
        const failed = failure((await connect(address, { token })).call(name));
        await began;
        return [(await failure(client.drain({ timeoutMs: 50 }))).name, client.state.name, (await failed).name];
    """
    assert await js.run(script) == ["DeadlineExceeded", "closed", "ProviderLost"]


@pytest.mark.parametrize("closer", ["token", "onState", "abort"])
async def test_a_client_that_a_callback_closes_during_an_outage_stays_closed(js, nodes, closer):
    script = """
        const [states, began] = [new Mailbox(), gate()];
        let client;
        const closeIn = (place) => place === closer && client?.close();
        client = await connect(target, {
            token: () => { closeIn("token"); return token; },
            onState: (state) => { states.put(state.name); if (state.name === "disconnected") closeIn("onState"); },
        });
        await client.register(name, (_, { signal }) => new Promise(() => {
            signal.addEventListener("abort", () => closeIn("abort"));
            began.open();
        }));
        failure(client.call(name));
        await began;
        keep({ client, states });
    """
    async with Relay(nodes.near.ports[0]) as relay:
        await js.run(script, target=f"ws://127.0.0.1:{relay.port}", closer=closer)
        relay.kill()
        assert await js.run("await client.closed; await nextTask(); return states.items.at(-1)") == "closed"


PROGRAMS = {
    "after_work": """
        const client = await connect(address, { token });
        await client.register("f", function* () { for (;;) yield 1; });
        await client.subscribe("t", { maxQueued: 1 });
        for (const number of [1, 2, 3]) client.publish("t", number);
        await client.stream("f").next();
        await client.send(client.clientId, "hello");
        client.call("missing", null, { timeoutMs: 3_600_000 }).catch(() => {});
        await client.close();
    """,
    "after_drain": "await (await connect(address, { token })).drain({ timeoutMs: 3_600_000 });",
    "while_reconnecting": """
        let lost;
        const onState = ({ name }) => name === "disconnected" && lost();
        const client = await connect(address, { token, onState, onError: () => {} });
        await new Promise((resolve) => { lost = resolve; console.log("cut"); });
        client.publish("t", 1);
        await client.close();
    """,
    "after_a_refusal": "await connect(address, { timeoutMs: 3_600_000 }).catch(() => {});",
    "after_a_failed_connect": "await connect(nobody, { timeoutMs: 100 }).catch(() => {});",
}
_AROUND = """
    import {{ connect }} from "./src/index.js";
    const {{ address, nobody, token }} = process.env;
    {program}
    console.log("done");
"""


@pytest.mark.parametrize("program", PROGRAMS)
async def test_a_process_of_node_js_ends_by_itself(nodes, program):
    """A timer or socket that is left would keep it running; so would a further attempt to connect."""
    async with Relay(nodes.near.ports[0]) as relay:
        given = {"address": f"ws://127.0.0.1:{relay.port}", "nobody": f"ws://127.0.0.1:{free_ports(1)[0]}", "token": nodes.token}
        command = [node_js(), "--input-type=module", "--eval", _AROUND.format(program=PROGRAMS[program])]
        process = await asyncio.create_subprocess_exec(*command, cwd=PACKAGE, env=os.environ | given, stdout=subprocess.PIPE)
        try:
            async with asyncio.timeout(30):  # a timer of `HOLD_MS`, `ACK_MS` or `DRAIN_MS` that is left ends after that
                while (line := await process.stdout.readline()) == b"cut\n":
                    relay.cut()
                assert (line, await process.wait()) == (b"done\n", 0)
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()


async def test_drain_keeps_a_subscription_whose_callback_is_at_work_for_a_handler(js, py, name):
    await js.connect()
    script = """
        await client.register(name, () => new Promise((resolve) => client.subscribe(name, async ({ payload }) => {
            if (payload === 2) return resolve("complete");
            client.drain();
            for (let turn = 0; turn < 3; turn++) await client.flush();
            await client.publish(name, 2);
        }).then(() => client.publish(name, 1))), { sync: true });
    """
    await js.run(script)
    assert await py.call(name) == "complete"
    await js.run("await client.closed")


async def test_drain_keeps_the_subscriptions_and_functions_that_a_stream_needs(js, py, name):
    await js.connect()
    script = """
        await client.register(`${name}.double`, (number) => 2 * number);
        await client.register(name, async function* () {
            const news = await client.subscribe(name);
            client.drain();
            for (let turn = 0; turn < 3; turn++) await client.flush();
            yield 0;
            for await (const { payload } of news) {
                yield await client.call(`${name}.double`, payload);
                if (payload === 2) return;
            }
        }, { sync: true });
    """
    await js.run(script)
    pages = py.stream(name)
    await anext(pages)
    await py.publish(name, 1)
    assert await anext(pages) == 2
    with pytest.raises(errors.NoProvider):
        await py.call(f"{name}.double", 1)
    await py.publish(name, 2)
    assert [page async for page in pages] == [4]
    await js.run("await client.closed")
