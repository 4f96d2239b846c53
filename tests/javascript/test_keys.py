"""`client.raft` of the JavaScript client, with Python at the other end."""

import asyncio

import pytest

from majula.raft.member_operations import CONFIGURE, ConfigureRequest
from tests.javascript.conftest import per_test
from tests.javascript.runtimes import CONNECT_BY_LINE, COUNT_TIMERS
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="package")


@per_test
async def settings(py):
    return py.raft("settings")


async def test_values_travel_between_both_languages(js, settings, name):
    written = await settings.put(f"{name}/py", {"raw": b"\x00\xff", "list": [1.5, None]}, ttl_s=60)
    await js.connect()
    found, missing = await js.run("""
        const keys = client.raft("settings");
        const found = await keys.get(`${name}/py`);
        await keys.put(`${name}/copy`, found.value, { ttlMs: 30_000 });
        await keys.put(`${name}/bytes`, found.value.raw);
        await keys.delete(`${name}/py`, { expected: found.revision });
        return [{ ...found, value: found.value.raw instanceof Uint8Array }, await keys.get(`${name}/py`, { local: true })];
    """)
    assert (found["value"], found["revision"], found["ttlMs"]) == (True, written.revision, 60_000)
    assert (missing["value"], missing["revision"], missing["ttlMs"]) == (None, 0, None)
    copy = await settings.get(f"{name}/copy")
    assert (copy.value, copy.ttl_s) == ({"raw": b"\x00\xff", "list": [1.5, None]}, 30)
    assert (await settings.get(f"{name}/bytes")).value == b"\x00\xff"


async def test_a_scan_has_all_keys_of_one_revision(js, settings, name):
    keys = {f"{name}/{number:04}": number for number in range(1_002)}
    await settings.write(keys)
    await js.connect()
    found = await js.run("""
        const keys = client.raft("settings");
        const found = [];
        for await (const { key, value } of keys.scan(`${name}/`)) {
            if (found.push([key, value]) === 1) await keys.put(`${name}/1001`, "changed");
        }
        return found;
    """)
    assert found == [list(item) for item in keys.items()]


async def test_a_refused_write_says_that_it_was_not_applied(js, settings, name):
    written = await settings.put(name, 1)
    await js.connect()
    errors = await js.run("""
        const keys = client.raft("settings");
        const errors = await Promise.all([
            keys.put(name, 2, { expected: 0 }),
            keys.put(name, 2, { ttl: 5 }),
            keys.put(name, Promise.resolve()),
            keys.put(name, new Uint8Array(2 << 20)),
        ].map(failure));
        await client.close();
        return [...errors, await failure(keys.delete(name))];
    """)
    codes = ["conflict", "invalid_request", "invalid_request", "too_large", "connection_lost"]
    assert [(error["code"], error["detail"]["outcome"]) for error in errors] == [(code, "not_applied") for code in codes]
    assert all(error["message"].count("the write was not applied") == 1 for error in errors)
    assert errors[0]["detail"]["revision"] == written.revision


async def test_a_write_whose_answer_is_lost_is_applied_once(js, settings, name):
    await js.run(CONNECT_BY_LINE)
    await js.run("""
        line.isDeaf = true;
        keep({ written: client.raft("settings").put(name, 1, { expected: 0 }) });
    """)
    change = await anext(settings.watch(name))
    written = await js.run("await line.cut(); line.mended.open(); return written")
    assert written == {"revision": change.revision, "durable": "1/1"}


async def test_a_write_without_an_answer_is_unknown_only_if_it_was_sent(js, settings, name):
    await js.run(CONNECT_BY_LINE)
    await js.run("""
        line.isDeaf = true;
        keep({ lost: failure(client.raft("settings").put(name, 1)) });
    """)
    await anext(settings.watch(name))
    lost, unsent = await js.run("""
        await line.cut();
        const unsent = await failure(client.raft("settings").put(name, 2, { timeoutMs: 20 }));
        await client.close();
        return [await lost, unsent];
    """)
    assert (lost["code"], lost["detail"]) == ("connection_lost", {"outcome": "unknown"})
    assert (unsent["code"], unsent["detail"]) == ("deadline_exceeded", {"outcome": "not_applied", "is_sent": False})


async def test_a_watch_has_no_gap_and_no_repeat_across_a_lost_connection(js, settings, name):
    first = await settings.put(f"{name}/a", 1)
    await js.run(CONNECT_BY_LINE)
    await js.run("""
        const watch = client.raft("settings").watch(`${name}/`);
        keep({ watch, first: (await watch.next()).value, second: watch.next() });
        line.isDeaf = true;
    """)
    await settings.put(f"{name}/a", 2)
    await js.run("await line.cut()")
    await settings.delete(f"{name}/a")
    await settings.put(f"other/{name}", 0)
    await settings.put(f"{name}/b", 3)
    changes, replayed = await js.run("""
        line.mended.open();
        const changes = [first, (await second).value, ...await collect(watch, 2)];
        return [changes, await collect(client.raft("settings").watch(`${name}/`, { after: first.revision }), 3)];
    """)
    assert changes[0] == {"key": f"{name}/a", "value": 1, "revision": first.revision, "deleted": False}
    assert [(change["value"], change["deleted"]) for change in changes[1:]] == [(2, False), (None, True), (3, False)]
    assert replayed == changes[1:]


async def test_a_watch_without_the_present_values_begins_with_the_next_change(js, settings, name):
    await settings.put(f"{name}/old", 0)
    await js.connect()
    change = await js.run("""
        const keys = client.raft("settings");
        let found;
        const next = collect(keys.watch(`${name}/`, { present: false }), 1).then(([change]) => (found = change));
        while (!found) await keys.put(`${name}/new`, 1); // nothing tells when it has begun
        return next;
    """)
    assert change["key"] == f"{name}/new"


async def test_a_watch_after_a_revision_that_the_group_does_not_have_is_compacted(js):
    await js.connect()
    error = await js.run('return failure(client.raft("settings").watch(name, { after: 2 ** 40 }).next())')
    assert error["code"] == "compacted"


async def test_a_waiting_watch_ends_at_once_and_leaves_no_timer(js, settings, name):
    await settings.put(name, 1)
    ends = await js.run(f"""
        {COUNT_TIMERS}
        try {{
            const ends = [];
            const stopping = new AbortController();
            const ways = [
                (watch) => watch.return(),
                () => stopping.abort("enough"),
                (_, client) => client.close(),
                (_, client) => client.drain(),
            ];
            for (const end of ways) {{
                const client = await connect(address, {{ token }});
                const watch = client.raft("settings").watch(name, ends.length === 1 ? {{ signal: stopping.signal }} : {{}});
                await watch.next();
                const waiting = watch.next().catch((error) => error);
                await client.flush();
                await end(watch, client);
                ends.push(await waiting);
                await client.close();
            }}
            return [...ends, timers.size];
        }} finally {{
            stopCounting();
        }}
    """)
    assert ends == [{"done": True}, "enough", {"done": True}, {"done": True}, 0]


async def test_a_watch_outlives_a_new_leader_and_a_group_that_is_founded_anew(js, py, far, name):
    group = py.raft(name)
    for owner in (py, far):
        await owner.ask(CONFIGURE, ConfigureRequest(name, ("far", "near")))
    async with asyncio.timeout(TIMEOUT_S):
        while not any(line.group == name and line.leader and not line.missing for line in (await py.raft_groups()).groups):
            await asyncio.sleep(POLL_S)
    await group.write({"kept": 1, "gone": 1})
    await js.connect()
    await js.run("""
        const watch = client.raft(name).watch();
        const box = new Mailbox();
        (async () => {
            for await (const { key, value } of watch) box.put([key, value]);
        })();
        keep({ box });
        await box.take(2);
    """)
    await group.lead("far" if (await group.status()).leader == "near" else "near")
    await js.run("await client.raft(name).put('kept', 2)")
    assert await js.run("return box.next()") == ["kept", 2]
    await far.raft(name).destroy(node="far")
    await group.destroy(node="near")
    await group.create(["near"])
    await group.put("new", 3)
    assert sorted(await js.run("return box.take(3)")) == [["gone", None], ["kept", None], ["new", 3]]
    await group.destroy(node="near")
