"""A client whose gateway dies or stops, whose connection breaks or falls silent, or whose tab is frozen."""

import asyncio
import signal

import pytest
import pytest_asyncio

import majula
from majula import errors
from majula.testing import Node
from tests.cluster.rigs.relay import Relay
from tests.javascript.runtimes import everywhere, payloads, runs_in

pytestmark = pytest.mark.asyncio(loop_scope="package")

PING_MS = 1_000
"""For a connection that must stay: a busy machine still answers within it."""


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def mortal(entry):
    """Scripts use its first gateway, which is killed; Python uses the second."""
    async with Node(entry=entry, gateways=2) as node:
        yield node


@pytest_asyncio.fixture(loop_scope="package")
async def relay(nodes):
    """Tests name it before `js`, so that it outlives their clients."""
    async with Relay(nodes.near.ports[0]) as started:
        yield started


def through(relay):
    return f"ws://127.0.0.1:{relay.port}"


async def connect_through(js, relay, **options):
    """Later waits for a state see only those that follow this connection."""
    await js.connect(through(relay), **options)
    await js.until_state("connected")


async def cut(js, relay):
    relay.cut()
    await js.until_state("disconnected")


async def mend(js, relay):
    relay.mend()
    await js.until_state("connected")


@everywhere
async def test_a_client_survives_the_death_of_its_gateway(js, mortal, name):
    async def endless():
        yield 1
        await asyncio.Future()

    async def silent():
        await asyncio.Future()

    async with majula.connect(mortal.address(1)) as py:
        tokens = [await py.create_token(["*:*"]) for _ in range(2)]
        await py.register(f"{name}.silent", silent, sync=True)
        await py.register(f"{name}.endless", endless, sync=True)
        heard = await py.subscribe(f"{name}.out", sync=True)
        before = """
            const [states, fresh] = [new Mailbox(), gate()];
            const tokens = [first];
            const client = await connect(target, { token: () => tokens.pop() ?? fresh, onState: states.put });
            await client.subscribe(`${name}.in.*`, ({ payload }) => client.publish(`${name}.out`, payload), { sync: true });
            await client.register(name, (number) => -number, { sync: true });
            const items = client.stream(`${name}.endless`);
            await items.next();
            const open = [client.call(`${name}.silent`, null, { timeoutMs: 60_000 }), items.next()].map(failure);
            await client.flush();
            keep({ client, states, fresh, open });
            return client.clientId;
        """
        client_id = await js.run(before, target=mortal.url(0), first=tokens[0].secret)

        await mortal.kill(f"gateway:{mortal.ports[0]}")
        assert [error["code"] for error in await js.run("return Promise.all(open)")] == ["connection_lost"] * 2
        await js.run("for (let number = 0; number < 100; number++) await client.publish(`${name}.out`, number)")
        await mortal.wait_ready()
        await py.revoke_token(tokens[0].token.id)
        await js.until_state("disconnected")
        await js.run("fresh.open(second)", second=tokens[1].secret)
        await js.until_state("connected")

        assert await payloads(heard, 100) == list(range(100))
        assert await js.run("return client.clientId") == client_id
        # After these, the other gateway knows what was restored before them.
        await js.run("await client.subscribe(name, { sync: true }); await client.register('later', () => {}, { sync: true })")
        await py.publish(f"{name}.in.a", "back")
        assert await payloads(heard, 1) == ["back"]
        assert await py.call(name, 7, provider=client_id) == -7


async def test_a_node_that_stops_lets_open_calls_finish_and_gets_its_client_back(js, mortal, name):
    async with majula.connect(mortal.address(0)) as py:
        await js.connect(mortal.url(0), token=(await py.create_token(["*:*"])).secret)
        await js.until_state("connected")
        await js.run("""
            const [began, finish] = [gate(), gate()];
            await client.register(name, () => { began.open(); return finish; });
            keep({ finish, result: client.call(name, null, { timeoutMs: 60_000 }) });
            await began;
        """)
        mortal.process.send_signal(signal.SIGTERM)
        # The gateway has told all its clients to reconnect when it refuses a call.
        await js.run("while ((await failure(client.call(`${name}.missing`, null, { timeoutMs: 200 }))).code === 'no_provider');")
        assert await js.run("finish.open('finished'); return result") == "finished"
    assert await mortal.ended() == 0
    await mortal.start()
    await mortal.wait_ready()
    await js.until_state("connected")
    assert await js.run("return client.call(name)") == "finished"


async def test_a_client_moves_to_the_next_address_and_keeps_its_id(relay, js, nodes):
    client_id = await js.connect([through(relay), nodes.near.url()])
    await js.until_state("connected")
    relay.cut()
    await js.until_state("connected")
    assert await js.run("await client.flush(); return client.clientId") == client_id


@everywhere
async def test_a_silent_connection_is_noticed_and_replaced_while_the_gateway_still_holds_it(relay, js, nodes, name):
    await js.connect([through(relay), nodes.near.url()], pingMs=100, clientId=name)
    relay.freeze()
    assert "pings" in (await js.until_state("disconnected"))["reason"]
    async with asyncio.timeout(45):  # after `silent_s`, 60 s, the gateway frees the id anyway
        await js.until_state("connected")


async def test_a_frozen_runtime_reconnects_if_its_connection_has_died_meanwhile(relay, js, py, name):
    await connect_through(js, relay)
    await js.run("await client.register(name, () => 'awake')")
    async with js.frozen():
        relay.kill()
    await js.until_state("connected")
    assert await py.call(name) == "awake"


@runs_in("node")
async def test_a_runtime_that_freezes_between_ping_and_pong_keeps_its_connection(relay, js, py, name):
    """Chromium itself closes the WebSockets of a tab that freezes."""
    await connect_through(js, relay, pingMs=PING_MS)
    await js.run("keep({ heard: await client.subscribe(name) })")
    relay.freeze("back")
    sent = relay.passed["there"]
    await relay.until(lambda: relay.passed["there"] > sent)
    async with js.frozen():
        relay.flow()
        await py.publish(name, "meanwhile", ack=True)
        await asyncio.sleep(1.1 * PING_MS / 1_000)  # the time for the pong must pass
    script = "const { payload } = await heard.receive(); await client.flush(); return [payload, states.items.length]"
    assert await js.run(script) == ["meanwhile", 2]


async def test_what_changes_during_an_outage_holds_after_it(relay, js, py, name):
    await connect_through(js, relay, clientId=name)
    await js.run("keep({ old: await client.subscribe(name, { queue: name }) }); await client.register(name, () => {})")
    await py.register(f"{name}.py", lambda: "answered")
    await cut(js, relay)
    await js.run("""
        await old.unsubscribe();
        await client.unregister(name);
        await failure(client.subscribe(name, { queue: name, timeoutMs: 1 }));
        await failure(client.register(`${name}.late`, () => {}, { timeoutMs: 1 }));
        const patient = { timeoutMs: 60_000 };
        const waiting = [
            client.call(`${name}.py`, null, patient),
            client.subscribe(`${name}.new`, patient),
            client.register(`${name}.new`, () => {}, patient),
        ];
        keep({ waiting });
    """)
    await mend(js, relay)
    assert await js.run("return (await Promise.all(waiting))[0]") == "answered"
    only_member = await py.subscribe(name, queue=name)
    for number in range(4):
        await py.publish(name, number, ack=True)
    assert await payloads(only_member, 4) == [0, 1, 2, 3]
    assert [one.name for one in await py.services(provider=name)] == [f"{name}.new"]


async def test_a_call_that_has_failed_during_an_outage_is_not_sent_after_it(relay, js, py, name):
    called = []
    await py.register(name, lambda label: called.append(label))
    await connect_through(js, relay)
    await cut(js, relay)
    script = """
        const controller = new AbortController();
        const calls = [{ timeoutMs: 1 }, { signal: controller.signal }].map((how) => failure(client.call(name, "stale", how)));
        controller.abort();
        return (await Promise.all(calls)).map((error) => error.name);
    """
    assert await js.run(script) == ["DeadlineExceeded", "AbortError"]
    await mend(js, relay)
    await js.run("await client.call(name, 'fresh')")
    assert called == ["fresh"]


async def test_the_retained_value_comes_again_after_a_reconnection(relay, js, py, name):
    await connect_through(js, relay)
    await js.run("keep({ heard: await client.subscribe(name, { retained: true }) })")
    await cut(js, relay)
    await py.publish(name, "missed", retain=True, ack=True)
    await mend(js, relay)
    assert await js.run("return (await heard.receive()).payload") == "missed"


async def test_a_reconnection_brings_only_the_removals_of_held_values(relay, js, py, name):
    await py.publish(f"{name}.earlier", "on", retain=True, ack=True)
    await py.publish(f"{name}.earlier", retain=True, ack=True)
    await py.publish(f"{name}.held", "on", retain=True, ack=True)
    await connect_through(js, relay)
    await js.run("keep({ heard: await client.subscribe(`${name}.*`, { retained: true }) })")
    await js.run("await heard.receive()")
    await cut(js, relay)
    await py.publish(f"{name}.held", retain=True, ack=True)
    await mend(js, relay)
    assert await js.run("return (await heard.receive()).payload.length") == 0
    assert b".held" in relay.recorded["back"] and b".earlier" not in relay.recorded["back"]


async def test_each_subscription_gets_a_retained_value_once_and_its_removal_after_a_reconnection(relay, js, py, name):
    for topic in ("same", "cleared"):
        await py.publish(f"{name}.{topic}", "on", retain=True, ack=True)
    await connect_through(js, relay)
    await js.run("""
        const all = [];
        for (const last of "**>") {
          all.push(await client.subscribe(`${name}.${last}`, { retained: true }));
          await all.at(-1).receive();
          await all.at(-1).receive();
        }
        keep({ all });
    """)
    await cut(js, relay)
    await py.publish(f"{name}.cleared", retain=True, ack=True)
    await mend(js, relay)
    lengths = "return Promise.all(all.map(async (one) => (await one.receive()).payload.length))"
    assert await js.run(lengths) == [0, 0, 0]
    await py.publish(f"{name}.end", "end")
    assert await js.run(lengths) == [3, 3, 3]


async def test_a_handler_is_cancelled_with_its_connection_and_its_late_result_answers_no_other_call(relay, js, py, name):
    await connect_through(js, relay)
    await js.run("""
        const calls = new Mailbox();
        await client.register(name, (_, { signal }) => new Promise((resolve) => calls.put({ signal, resolve })));
        keep({ calls });
    """)
    first = asyncio.create_task(py.call(name, timeout_s=60))
    await js.run("keep({ first: await calls.next() })")
    await cut(js, relay)
    with pytest.raises(errors.ProviderLost):
        await first
    await mend(js, relay)
    second = asyncio.create_task(py.call(name))
    script = "const second = await calls.next(); first.resolve('late'); await nextTask(); second.resolve('own')"
    await js.run(script)
    assert (await second, await js.run("return first.signal.aborted")) == ("own", True)


async def test_the_buffer_of_an_outage_is_bounded_and_what_it_took_arrives(relay, js, py, name):
    heard = await py.subscribe(name)
    await connect_through(js, relay, bufferBytes=100_000)
    await cut(js, relay)
    script = """
        let taken = 0;
        const payload = new Uint8Array(1_000);
        const error = await failure(async () => { for (; taken < 1_000; taken++) await client.publish(name, payload); });
        return [taken, error.name];
    """
    taken, error = await js.run(script)
    assert (80 < taken <= 100, error) == (True, "Overloaded")
    await mend(js, relay)
    await js.run("await client.flush(); await client.publish(name, 'end')")
    assert await payloads(heard, taken + 1) == [*[bytes(1_000)] * taken, "end"]


async def test_a_loop_that_awaits_publish_goes_at_the_speed_of_the_gateway(relay, js):
    await connect_through(js, relay, bufferBytes=1 << 20)
    relay.freeze("there")
    script = """
        const progress = { published: 0 };
        const loop = async () => { for (; progress.published < 200; progress.published++) await client.publish(name, payload); };
        const payload = new Uint8Array(20_000);
        keep({ progress, done: loop() });
        await nextTask();
        return progress.published;
    """
    assert await js.run(script) * 20_000 <= 1 << 20
    relay.flow()
    assert await js.run("await done; await client.flush(); return progress.published") == 200


async def test_publications_that_the_gateway_may_not_have_read_are_counted(relay, js):
    script = """
        const [states, errors] = [new Mailbox(), new Mailbox()];
        keep({ states, errors, client: await connect(target, { token, onState: states.put, onError: errors.put }) });
    """
    await js.run(script, target=through(relay))
    await js.run("client.publish(name, 'read'); await client.flush()")
    relay.freeze("there")
    await js.run("for (const number of [1, 2, 3]) client.publish(name, number); await nextTask()")
    relay.cut()
    assert (await js.until_state("disconnected"))["dropped"] == 3
    await js.run("client.publish(name, 4); client.publish(name, 5); await client.close()")
    assert (await js.until_state("closed"))["dropped"] == 2
    assert "2 of its publications" in await js.run("return (await errors.next()).message")


async def test_messages_that_the_gateway_drops_for_a_slow_client_are_reported(relay, js, py, name):
    await connect_through(js, relay)
    await js.run("const heard = { count: 0 }; await client.subscribe(name, () => heard.count++); keep({ heard })")
    relay.freeze("back")
    for _ in range(100):
        await py.publish(name, bytes(200_000), ack=True)
    relay.flow()
    script = """
        await client.flush();
        let dropped = 0;
        do dropped += (await states.next((state) => state.name === "slow" && state.topic === "")).dropped;
        while (dropped + heard.count < 100);
        return dropped + heard.count;
    """
    assert await js.run(script) == 100


async def test_a_token_that_is_no_longer_valid_is_replaced_by_a_fresh_one(js, py):
    tokens = [await py.create_token(["*:*"]) for _ in range(2)]
    script = """
        const states = new Mailbox();
        const client = await connect(address, { token: async () => secrets.shift(), onState: states.put });
        keep({ client, states, heard: await client.subscribe(name) });
    """
    await js.run(script, secrets=[token.secret for token in tokens])
    await py.revoke_token(tokens[0].token.id)
    assert (await js.until_state("disconnected"))["code"] == "unauthorized"
    await js.until_state("connected")
    assert await js.run("await client.publish(name, 'back'); return (await heard.receive()).payload") == "back"


async def test_a_subscription_that_the_fresh_token_does_not_allow_ends_and_the_others_stay(relay, js, py, nodes, name):
    narrow = await py.create_token([f"subscribe:{name}.kept"])
    script = """
        const states = new Mailbox();
        const client = await connect(target, { token: () => secrets.shift(), onState: states.put, onError: () => {} });
        const denied = failure(collect(await client.subscribe(`${name}.denied`)));
        keep({ client, states, denied, kept: await client.subscribe(`${name}.kept`) });
    """
    await js.run(script, target=through(relay), secrets=[nodes.token, narrow.secret])
    await js.until_state("connected")
    relay.kill()
    await js.until_state("connected")
    await py.publish(f"{name}.kept", "heard")
    assert await js.run("return [(await denied).name, (await kept.receive()).payload]") == ["PermissionDenied", "heard"]


async def test_callbacks_that_throw_do_not_stop_the_reconnection(relay, js):
    script = """
        const states = new Mailbox();
        const errors = [];
        let asked = 0;
        const client = await connect(target, {
            token: async () => { if (++asked === 2) throw new Error("token"); return token; },
            onState: (state) => { states.put(state); throw new Error("onState"); },
            onError: (error) => errors.push(error.message),
        });
        keep({ client, states, errors });
    """
    await js.run(script, target=through(relay))
    await js.until_state("connected")
    relay.kill()
    await js.until_state("connected")
    assert "onState" in await js.run("await client.flush(); return errors")


async def test_a_client_never_gives_up_and_its_pauses_grow_to_a_limit(relay, js):
    await connect_through(js, relay)
    await js.run("""
        // Pauses pass at once; the limit of an attempt is longer.
        const realTimeout = setTimeout;
        globalThis.setTimeout = (run, ms) => realTimeout(run, ms <= 5_000 ? 0 : ms);
        keep({ restore: () => (globalThis.setTimeout = realTimeout) });
    """)
    try:
        relay.cut()
        pauses = await js.run("""
            const pauses = [];
            while (pauses.length < 70) pauses.push((await states.next((state) => state.name === "disconnected")).retryInMs);
            return pauses;
        """)
    finally:
        await js.run("restore()")
    assert pauses[0] <= 50
    assert all(500 <= pause <= 1_000 for pause in pauses[10:])  # `session.test.js` goes on beyond 100 attempts
