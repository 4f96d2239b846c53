"""The client in the real Vue and React, with the hooks of the manual."""

import re

import pytest

from tests.documents.walking import section
from tests.javascript.runtimes import PACKAGE, runs_in

pytestmark = pytest.mark.asyncio(loop_scope="package")

MODULES = {
    "vue": "vue/dist/vue.runtime.global.js",
    "react": "react/cjs/react.development.js",
    "scheduler": "scheduler/cjs/scheduler.development.js",
    "react-dom": "react-dom/cjs/react-dom.development.js",
    "react-dom/client": "react-dom/cjs/react-dom-client.development.js",
}
LOAD = """
    const modules = { majula: { ...majula, connect } };
    for (const [key, source] of Object.entries(sources)) {
        const exports = {};
        const run = new Function("exports", "require", "process", `${source}\\nreturn ${key === "vue" ? "Vue" : "exports"}`);
        modules[key] = run(exports, (other) => modules[other], { env: {} });
    }
    const element = document.createElement("div");
    const texts = new Mailbox();
    const changes = { childList: true, characterData: true, subtree: true };
    new MutationObserver(() => texts.put(element.textContent)).observe(element, changes);
    keep({ modules, element, shows: (wanted) => texts.next((text) => text === wanted) });
"""
VUE_HOOKS, REACT_HOOKS = (
    re.sub(r"import (.*) from (.*);", r"const \1 = modules[\2];", block.text).replace("export ", "")
    for block in section("docs/reference/javascript.md", "Vue and React")
)


async def load(js, *names):
    """Keep the `modules`, an `element`, and `shows(text)`, which waits until the element has this text."""
    folder = PACKAGE / "node_modules"
    if not (folder / "vue").is_dir():
        pytest.skip("needs the tools of the client: run `make node`")
    await js.run(LOAD, sources={name: (folder / MODULES[name]).read_text(encoding="utf-8") for name in names})


@runs_in("chromium")
async def test_all_that_the_client_hands_out_works_in_the_state_of_vue(js):
    await load(js, "vue")
    script = """
        const held = (value) => modules.vue.ref(value).value;
        const client = held(await connect(held([address]), held({ token })));
        const value = held({ list: [1], map: new Map([[1, { a: 2 }]]), set: new Set([3]), bytes: Uint8Array.of(4) });
        const options = held({ headers: { h: "5" } });
        const got = [];

        const subscription = held(await client.subscribe(name, held({ signal: new AbortController().signal })));
        await client.publish(name, value, options);
        const message = held((await collect(subscription, 1))[0]);
        got.push(message.payload);

        await client.register(name, function* (args, call) {
            if (held(call).remainingMs && !held(call).signal.aborted) yield held(args);
        });
        got.push(...await collect(held(client.stream(name, value, options))));

        await client.send(client.clientId, value, options);
        got.push(held((await collect(held(client.messages()), 1))[0]).payload);

        const group = held(client.raft("settings"));
        await group.put(name, value);
        got.push(held(await group.get(name)).value);
        for (const keys of [group.scan(name), group.watch(name)]) got.push((await collect(held(keys), 1))[0].value);

        const store = held(client.store("events"));
        const job = gate();
        await store.append(name, value, options);
        const handle = (one, run) => one.topic === name && !held(run).signal.aborted && job.open(held(one).payload);
        const worker = held(await store.consume(name, handle, held({ concurrency: 2 })));
        got.push(await job);
        await worker.stop();

        await client.drain();
        const parts = got.map(({ list, map, set, bytes }) => [...list, map.get(1).a, ...set, ...bytes]);
        return [parts, message.headers.h, subscription.dropped, client.state.name];
    """
    assert await js.run(script) == [[[1, 2, 3, 4]] * 7, "5", 0, "closed"]


@runs_in("chromium")
async def test_the_composable_of_the_guide_follows_its_topic(js, py, name):
    await load(js, "vue")
    for room in "hall", "attic":
        await py.publish(f"{name}.{room}", room, retain=True, ack=True)
    script = """
        const [client, topic] = [ref(), ref(`${name}.hall`)];
        let value;
        const app = modules.vue.createApp({ setup: () => void (value = useTopic(client, topic)), render: () => value.value });
        app.mount(element);
        client.value = await connect(address, { token });
        await shows("hall");
        topic.value = `${name}.attic`;
        await shows("attic");
        app.unmount();
        const witness = await client.value.subscribe(topic.value);
        await client.value.publish(topic.value, "too late");
        await witness.receive();
        return value.value;
    """
    assert await js.run(VUE_HOOKS + script) == "attic"


@runs_in("chromium")
async def test_the_hooks_of_the_guide_work_in_the_strict_mode_of_react(js, py, name):
    await load(js, "react", "scheduler", "react-dom", "react-dom/client")
    await py.publish(name, "a", retain=True, ack=True)
    script = """
        const { StrictMode, createElement } = modules.react;
        let client, asked = 0;
        const fetchToken = () => ++asked && token;
        const Tile = () => useTopic(client, name);
        function App() {
            ({ client } = useClient(address, fetchToken));
            return client && [1, 2].map((key) => createElement(Tile, { key }));
        }
        const root = modules["react-dom/client"].createRoot(element);
        root.render(createElement(StrictMode, null, createElement(App)));
        await shows("aa");
        await client.publish(name, "b");
        await shows("bb");
        root.unmount();
        await client.closed;
        return asked;
    """
    assert await js.run(REACT_HOOKS + script) == 2


async def test_a_client_id_is_free_for_the_next_effect_whenever_the_cleanup_comes(js):
    script = """
        const options = { token, clientId: name, timeoutMs: 30_000 };
        const errors = [];
        for (const aborts of [false, true]) {
            for (const tasks of [0, 0, 1, 2, 3, 5, 8]) {
                const effect = new AbortController();
                const connecting = connect(address, { ...options, signal: effect.signal });
                connecting.catch((error) => error === effect.signal.reason || errors.push(error.message));
                for (let task = 0; task < tasks; task++) await nextTask();
                if (aborts) effect.abort();
                connecting.then((client) => client.close(), () => {});
                (await connect(address, options)).close();
            }
        }
        return errors;
    """
    assert await js.run(script) == []


@pytest.mark.parametrize("sync", [False, True])
async def test_only_the_second_of_two_effects_gets_messages_and_calls(js, py, name, sync):
    await py.publish(name, "stored", retain=True, ack=True)
    await js.connect()
    script = """
        const got = new Mailbox();
        function effect(run) {
            const ending = new AbortController();
            const options = { signal: ending.signal, sync };
            const note = ({ payload }) => got.put(`${run} ${payload}`);
            client.onMessage(note);
            const subscribed = client.subscribe(name, note, { retained: true, ...options });
            const active = [subscribed, client.register(name, () => run, options)];
            return { active, cleanup: () => [ending.abort(), client.unregister(name), client.onMessage(null)] };
        }
        effect(1).cleanup();
        await Promise.all(effect(2).active);
        await got.next();
        await client.publish(name, "live");
        await got.next();
        await client.send(client.clientId, "private");
        return [await client.call(name), got.items];
    """
    assert await js.run(script, sync=sync) == [2, ["2 stored", "2 live", "2 private"]]


async def test_a_loop_over_private_messages_that_was_ended_takes_none_from_the_next(js):
    await js.connect()
    script = """
        const [first, second] = [client.messages(), client.messages()];
        const stale = collect(first);
        first.return();
        for (const number of [1, 2]) client.send(client.clientId, number).catch(() => {});
        return [await stale, await collect(second, 1), await collect(second, 1)].map((got) => got.map((one) => one.payload));
    """
    assert await js.run(script) == [[], [1], [2]]


async def test_each_of_ten_tiles_gets_the_retained_value_once(js, py, name):
    await py.publish(name, "stored", retain=True, ack=True)
    await js.connect()
    script = """
        const tiles = await Promise.all(Array.from({ length: 10 }, () => client.subscribe(name, { retained: true })));
        const next = () => Promise.all(tiles.map(async (tile) => (await tile.receive()).payload));
        const first = await next();
        await client.publish(name, "live");
        return [first, await next()];
    """
    assert await js.run(script) == [["stored"] * 10, ["live"] * 10]
