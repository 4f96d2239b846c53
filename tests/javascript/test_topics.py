"""Topics between JavaScript and Python."""

import pytest

import majula
from tests.javascript.runtimes import everywhere, payloads

pytestmark = pytest.mark.asyncio(loop_scope="package")


@everywhere
async def test_messages_cross_a_link_in_both_directions_in_order(js, far, name):
    await js.connect()
    answers = await far.subscribe(f"{name}.out", sync=True)
    await js.run("await client.subscribe(`${name}.in`, ({ payload }) => client.publish(`${name}.out`, -payload), { sync: true })")
    for number in range(2_000):
        await far.publish(f"{name}.in", number)
    assert await payloads(answers, 2_000) == [-number for number in range(2_000)]


async def test_each_subscription_gets_once_what_its_pattern_matches(js, py, name):
    await js.connect()
    await js.run("""
        const heard = {};
        const note = (label) => ({ topic }) => (heard[label] ??= []).push(topic.slice(name.length));
        for (const tail of [".a.b", ".a.*", ".*.b", ".>", ".*", ".a.>"]) await client.subscribe(name + tail, note(tail));
        await client.subscribe(`${name}.a.*`, note("literal"), { pattern: false });
        keep({ heard, end: await client.subscribe(name) });
    """)
    for tail in (".a", ".a.b", ".a.b.c", ".x.b", ".a.*", ""):
        await py.publish(name + tail, 1)
    assert await js.run("await end.receive(); return heard") == {
        ".a.b": [".a.b"],
        ".a.*": [".a.b", ".a.*"],
        ".*.b": [".a.b", ".x.b"],
        ".>": [".a", ".a.b", ".a.b.c", ".x.b", ".a.*"],
        ".*": [".a"],
        ".a.>": [".a.b", ".a.b.c", ".a.*"],
        "literal": [".a.*"],
    }


async def test_a_subscription_goes_on_when_another_one_to_its_topic_ends(js):
    await js.connect()
    script = """
        const ended = new Mailbox();
        const first = await client.subscribe(name, ended.put);
        const second = await client.subscribe(name);
        await first.unsubscribe();
        await first.unsubscribe();
        await client.publish(name, "after");
        return [(await second.receive()).payload, ended.items];
    """
    assert await js.run(script) == ["after", []]


async def test_a_subscription_that_follows_an_unawaited_unsubscribe_is_active(js):
    await js.connect()
    script = """
        (await client.subscribe(name)).unsubscribe();
        const again = await client.subscribe(name);
        await client.publish(name, "heard");
        return (await again.receive()).payload;
    """
    assert await js.run(script) == "heard"


@pytest.mark.parametrize("ending", ["subscription.unsubscribe()", "controller.abort()", "await collect(subscription, 1)"])
async def test_the_gateway_forgets_a_subscription_that_has_ended(js, py, name, ending):
    await js.connect()
    await js.run("""
        const controller = new AbortController();
        keep({ controller, subscription: await client.subscribe(name, { queue: name, signal: controller.signal }) });
        await client.publish(name, 1);
    """)
    assert await js.run(f"{ending}; await client.flush(); return collect(subscription)") == []
    only_member = await py.subscribe(name, queue=name)
    for number in range(4):
        await py.publish(name, number, ack=True)
    assert await payloads(only_member, 4) == [0, 1, 2, 3]


async def test_each_message_of_a_queue_group_goes_to_one_member(js, py, name):
    await js.connect()
    await js.run("""
        const [first, second, watcher] = [[], [], []];
        await client.subscribe(name, ({ payload }) => first.push(payload), { queue: name });
        await client.subscribe(name, ({ payload }) => second.push(payload), { queue: name });
        await client.subscribe(name, ({ payload }) => watcher.push(payload));
        keep({ first, second, watcher });
    """)
    third = []
    await py.subscribe(name)  # the gateway prefers the member for which less waits
    await py.subscribe(name, lambda message: third.append(message.payload), queue=name)
    for number in range(100):
        await py.publish(name, number, ack=True)
    await py.flush()
    first, second, watcher = await js.run("await client.flush(); return [first, second, watcher]")
    assert sorted(first + second + third) == watcher == list(range(100))
    assert all([first, second, third])


async def test_a_retained_value_comes_first_and_only_to_the_subscription_that_asks(js, py, name):
    await py.publish(f"{name}.door", "open", retain=True, ack=True)
    await js.connect()
    script = """
        const plain = await client.subscribe(`${name}.*`);
        const asking = await client.subscribe(`${name}.*`, { retained: true });
        await client.publish(`${name}.door`, "shut");
        const shown = (messages) => messages.map(({ payload, retained }) => [payload, retained]);
        return [shown(await collect(asking, 2)), shown(await collect(plain, 1))];
    """
    assert await js.run(script) == [[["open", True], ["shut", False]], [["shut", False]]]


async def test_a_value_is_retained_until_a_message_without_a_payload_removes_it(js, py, name):
    await js.connect()
    await js.run("""
        await client.publish(`${name}.gone`, 1, { retain: true });
        await client.publish(`${name}.kept`, null, { retain: true });
        await client.publish(`${name}.gone`, undefined, { retain: true, ack: true });
    """)
    heard = await py.subscribe(f"{name}.*", retained=True)
    await py.publish(f"{name}.end", "end")
    assert await payloads(heard, 2) == [None, "end"]


async def test_a_value_that_is_not_retained_is_an_error_of_the_next_flush_or_of_close(js, py):
    script = """
        const client = await connect(address, { token, onError: () => {} });
        const errors = [];
        for (const end of [() => client.flush(), () => client.close()]) {
            await client.publish(name, new Uint8Array(500_000), { retain: true });
            errors.push((await failure(end())).code);
        }
        await client.close();
        return [errors, client.state.name];
    """
    await py.change_config({"limits": {"retained_bytes": "400 KiB"}})
    try:
        assert await js.run(script) == [["limit_reached"] * 2, "closed"]
    finally:
        await py.change_config({"limits": {"retained_bytes": None}})


async def test_headers_stay_with_their_own_message(js, py, name):
    await js.connect()
    heard = await py.subscribe(f"{name}.out")
    await js.run("""
        keep({ heard: await client.subscribe(`${name}.in`) });
        const headers = { trace: "ä" };
        client.publish(`${name}.out`, 1, { headers });
        headers.trace = "b";
        client.publish(`${name}.out`, 2, { headers });
        client.publish(`${name}.out`, 3);
    """)
    assert [(await heard.receive()).headers for _ in range(3)] == [{"trace": "ä"}, {"trace": "b"}, None]
    await py.publish(f"{name}.in", 1, headers={"trace": "ü"})
    await py.publish(f"{name}.in", 2)
    assert await js.run("return (await collect(heard, 2)).map(({ headers }) => headers)") == [{"trace": "ü"}, {}]


async def test_a_refusal_reaches_the_promise_that_waits_for_it_or_else_on_error(js, py, name):
    script = """
        const errors = new Mailbox();
        const client = await connect(address, { token: narrow, onError: errors.put });
        await client.publish("forbidden", 1);
        await client.publish(name, 1, { ack: true });
        const awaited = [client.publish("forbidden", 1, { ack: true }), client.subscribe(name), client.register(name, () => {})];
        const refusals = await Promise.all(awaited.map(failure));
        await client.flush();
        return [refusals, errors.items].map((some) => some.map((error) => error.code));
    """
    narrow = (await py.create_token([f"publish:{name}"])).secret
    assert await js.run(script, narrow=narrow) == [["permission_denied"] * 3, ["permission_denied"]]


async def test_invalid_topics_and_headers_are_refused_and_the_connection_stays(js):
    await js.connect()
    script = """
        const attempts = [
            ...["", "a\\nb", "ä".repeat(129), 7, undefined].flatMap((topic) => [
                () => client.publish(topic, 1),
                () => client.subscribe(topic),
            ]),
            () => client.publish(name, 1, { headers: { count: 1 } }),
            () => client.subscribe(name, { queue: 7 }),
            () => client.subscribe(name, { maxQueued: 0 }),
            () => client.subscribe(name, { timeoutMs: NaN }),
        ];
        const codes = [];
        for (const attempt of attempts) codes.push((await failure(attempt)).code);
        await client.flush();
        return [codes, states.items.map((state) => state.name)];
    """
    assert await js.run(script) == [["invalid_request"] * 14, ["connecting", "connected"]]


async def test_presence_reports_clients_and_a_wildcard_does_not_match_it(js, nodes, name):
    await js.connect()
    await js.run("""
        const [events, everything] = [new Mailbox(), new Mailbox()];
        await client.subscribe(">", everything.put);
        await client.presence(({ payload }) => payload.fields.client_id === name && events.put(payload.name));
        keep({ events, everything });
    """)
    async with majula.connect(nodes.near.address(), client_id=name):
        assert await js.run("return (await events.next())") == "client.connected"
        assert await js.run("return (await client.clients(name)).clients.map((one) => one.client)") == [name]
    assert await js.run("return events.next()") == "client.disconnected"
    assert await js.run("return everything.items.filter(({ topic }) => topic.startsWith('$SYS'))") == []


async def test_an_async_callback_gets_one_message_after_the_other(js):
    await js.connect()
    script = """
        const steps = new Mailbox();
        await client.subscribe(name, async ({ payload }) => {
            steps.put(`begin ${payload}`);
            await client.flush();
            steps.put(`end ${payload}`);
        });
        client.publish(name, 1);
        client.publish(name, 2);
        return steps.take(4);
    """
    assert await js.run(script) == ["begin 1", "end 1", "begin 2", "end 2"]


async def test_a_callback_that_throws_is_reported_and_gets_the_next_message(js):
    script = """
        const errors = new Mailbox();
        const client = await connect(address, { token, onError: (error) => errors.put(error.message) });
        await client.subscribe(name, ({ payload }) => { throw new Error(`plain ${payload}`); });
        await client.subscribe(name, async ({ payload }) => { throw new Error(`async ${payload}`); });
        client.publish(name, 1);
        client.publish(name, 2);
        return (await errors.take(4)).sort();
    """
    assert await js.run(script) == ["async 1", "async 2", "plain 1", "plain 2"]


async def test_a_callback_that_unsubscribes_gets_no_further_message(js):
    await js.connect()
    script = """
        const heard = [];
        const once = await client.subscribe(name, ({ payload }) => { heard.push(payload); once.unsubscribe(); });
        const witness = await client.subscribe(name);
        for (const number of [1, 2, 3]) client.publish(name, number);
        await collect(witness, 3);
        return heard;
    """
    assert await js.run(script) == [1]


async def test_a_receive_that_gives_up_takes_no_message(js):
    await js.connect()
    script = """
        const subscription = await client.subscribe(name);
        const controller = new AbortController();
        const waits = [subscription.receive({ timeoutMs: 1 }), subscription.receive({ signal: controller.signal })].map(failure);
        controller.abort();
        const errors = await Promise.all(waits);
        await client.publish(name, "kept");
        return [...errors.map((error) => error.name), (await subscription.receive()).payload];
    """
    assert await js.run(script) == ["DeadlineExceeded", "AbortError", "kept"]


async def test_a_full_subscription_drops_the_newest_messages_and_reports_them(js):
    await js.connect()
    script = """
        const subscription = await client.subscribe(name, { maxQueued: 10 });
        for (let number = 0; number < 100; number++) client.publish(name, number);
        await client.flush();
        let reported = 0;
        while (reported < 90) reported += (await states.next((state) => state.name === "slow" && state.topic === name)).dropped;
        const kept = await collect(subscription, 10);
        return [reported, subscription.dropped, kept.map(({ payload }) => payload), client.state.name];
    """
    assert await js.run(script) == [90, 90, list(range(10)), "connected"]
