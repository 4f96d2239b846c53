"""`client.store` of the JavaScript client, with Python at the other end."""

import asyncio

import pytest

from majula.config import operations as config
from tests.javascript.conftest import per_test, shared, until_linked
from tests.javascript.runtimes import CONNECT_BY_LINE, COUNT_TIMERS, runs_in
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="package")


@shared
async def brief(nodes):
    """The name of a log whose leases are short."""
    client = await nodes.near.connect()
    now = await client.ask(config.SHOW, config.ConfigShowRequest(defaults=False))
    stores = [*now.document["stores"], {"name": "brief", "kind": "log", "ack_s": 0.5}]
    await client.ask(config.CHANGE, config.ConfigChangeRequest(change={"stores": stores}, revision=now.revision))
    await client.close()
    return "brief"


@per_test
async def jobs(py):
    """The shared queue, which the test leaves empty. Its consumer is `workers`."""
    yield py.store("jobs")
    await py.store("jobs").forget("workers")
    await py.purge_store("jobs")
    await py.purge_store("jobs-dead")


async def until_stored(store):
    async with asyncio.timeout(TIMEOUT_S):
        while not (messages := await store.peek()):
            await asyncio.sleep(POLL_S)
    return messages


async def test_payloads_travel_between_both_languages(js, jobs):
    await js.connect()
    first = await js.run("""
        const jobs = client.store("jobs");
        const first = await jobs.append("a.value", { photo: 7, raw: Uint8Array.of(1) }, { id: name, headers: { k: "v" } });
        await jobs.append("a.bytes", Uint8Array.of(0, 255));
        await jobs.append("a.empty", new Uint8Array(0));
        await jobs.append("a.nothing");
        await jobs.append("a.later", 1, { delayMs: 60_000 });
        return [first, await jobs.append("a.again", 0, { id: name })];
    """)
    *stored, later = await jobs.peek()
    assert first == [stored[0].sequence] * 2
    assert [one.payload for one in stored] == [{"photo": 7, "raw": b"\x01"}, b"\x00\xff", b"", None]
    assert later.due_at - later.stored_at == pytest.approx(60)

    await jobs.append("b.bytes", b"\x07")
    seen = await js.run("""
        const box = new Mailbox();
        const worker = await client.store("jobs").consume("workers", box.put);
        const messages = await box.take(5);
        await worker.drain();
        const show = (value) => (value instanceof Uint8Array ? `bytes ${value}` : value);
        return { first: { ...messages[0], payload: show(messages[0].payload.raw), storedAt: +messages[0].storedAt },
                 rest: messages.slice(1).map((message) => show(message.payload)) };
    """)
    assert seen["rest"] == ["bytes 0,255", "bytes ", None, "bytes 7"]
    assert seen["first"] == {
        **{"topic": "a.value", "payload": "bytes 1", "headers": {"k": "v"}, "sequence": first[0], "attempt": 1, "alone": False},
        **{"id": stored[0].id, "storedAt": pytest.approx(stored[0].stored_at * 1000, abs=1000)},
        **{"failures": 0, "isLastAttempt": False, "sourceNode": "near", "sourceStoredAt": None},
    }
    assert [one.topic for one in await jobs.peek()] == ["a.later"]


async def test_an_append_whose_answer_is_lost_is_stored_once(js, jobs):
    await js.run(CONNECT_BY_LINE)
    await js.run("""
        line.isDeaf = true;
        keep({ appended: client.store("jobs").append("once", 1) });
    """)
    (stored,) = await until_stored(jobs)
    assert await js.run("await line.cut(); line.mended.open(); return appended") == stored.sequence
    assert len(await jobs.peek()) == 1


async def test_a_failed_append_says_whether_it_may_be_stored(js, jobs):
    await js.run(CONNECT_BY_LINE)
    await js.run("""
        line.isDeaf = true;
        keep({ lost: failure(client.store("jobs").append("lost", 1)) });
    """)
    (stored,) = await until_stored(jobs)
    lost, unsent = await js.run("""
        await line.cut();
        const unsent = await failure(client.store("jobs").append("unsent", 1, { id: "mine", timeoutMs: 20 }));
        await client.close();
        return [await lost, unsent];
    """)
    assert (lost["code"], lost["detail"]) == ("connection_lost", {"outcome": "unknown", "ids": [stored.id]})
    assert (unsent["code"], unsent["detail"]) == ("deadline_exceeded", {"is_sent": False, "ids": ["mine"]})


async def test_bad_requests_are_refused_with_the_codes_of_python(js, jobs):
    await jobs.fetch("workers")
    await js.connect()
    codes = await js.run("""
        const jobs = client.store("jobs");
        const attempts = [
            () => client.store("a.b"),
            () => jobs.append("a", 1, { delay: 5 }),
            () => jobs.append("a", 1, { timeoutMs: 121_000 }),
            () => jobs.append("a.*", 1),
            () => jobs.consume("workers"),
            () => jobs.consume("workers", () => {}, { concurrency: 1001 }),
            () => jobs.consume("others", () => {}),
            () => client.store("absent").append("a", 1, { timeoutMs: 250 }),
        ];
        return (await Promise.all(attempts.map(failure))).map((error) => error.code);
    """)
    assert codes == [*["invalid_request"] * 6, "conflict", "no_provider"]


async def test_a_job_that_throws_or_hangs_comes_again_and_becomes_a_dead_letter(js, py, jobs):
    await jobs.append("throws", 1)
    await jobs.append("hangs", 2)
    seen = await js.run("""
        const errors = new Mailbox();
        const client = await connect(address, { token, onError: errors.put });
        const seen = [];
        const handler = ({ topic, attempt }, { signal }) => {
            seen.push(`${topic} ${attempt}`);
            if (topic === "throws") throw new RangeError("no such mailbox");
            return new Promise((resolve) => signal.addEventListener("abort", resolve));
        };
        await client.store("jobs").consume("workers", handler, { backoffMs: 0, handlerTimeoutMs: 10 });
        await errors.take(4);
        await client.drain();
        return seen.sort();
    """)
    assert seen == ["hangs 1", "hangs 2", "throws 1", "throws 2"]
    assert {one.topic: one.headers["Majula-Error"].partition(" at ")[0] for one in await py.store("jobs-dead").peek()} == {
        "throws": "RangeError: no such mailbox",
        "hangs": "DeadlineExceeded: the handler has not returned within its handlerTimeoutMs of 10",
    }


async def test_a_drain_settles_the_running_jobs_and_leaves_the_others_untouched(js, jobs):
    for number in range(5):
        await jobs.append("job", number)
    await js.connect()
    begun = await js.run("""
        const box = new Mailbox();
        const release = gate();
        const handler = ({ payload }) => (box.put(payload), release);
        const worker = await client.store("jobs").consume("workers", handler, { concurrency: 3 });
        await box.take(3);
        const late = await failure(worker.drain({ timeoutMs: 1 }));
        const drained = client.drain();
        await nextTask();
        release.open();
        await Promise.all([drained, worker.wait()]);
        return [box.items, late.code];
    """)
    assert begun == [[0, 1, 2], "deadline_exceeded"]
    assert [one.payload for one in await jobs.peek()] == [3, 4]
    assert [one.attempt for one in await jobs.fetch("workers", limit=5)] == [1, 1]


async def test_a_drain_handles_a_job_that_is_on_its_way(js, jobs):
    await js.run(CONNECT_BY_LINE)
    handled = await js.run("""
        const box = new Mailbox();
        const worker = await client.store("jobs").consume("workers", box.put);
        const other = await connect(address, { token });
        const { onmessage } = line.socket;
        const answered = gate();
        line.socket.onmessage = (event) => {
            if (new TextDecoder().decode(event.data).includes("underway")) answered.open(event);
            else onmessage(event);
        };
        await other.store("jobs").append("underway", 1);
        const answer = await answered;
        const drained = worker.drain();
        onmessage(answer);
        await drained;
        return box.items.map((message) => message.topic);
    """)
    assert (handled, await jobs.peek()) == (["underway"], [])


async def test_a_lease_lasts_as_long_as_its_handler_and_a_job_runs_alone_after_its_second_silence(js, py, brief, name):
    log = py.store(brief)
    start = await log.append("slow", 1)
    await js.connect()
    await js.run(
        """
        const begun = gate();
        const stopping = new AbortController();
        const handler = (_, { signal }) => (begun.open(signal), new Promise((resolve) => (signal.onabort = resolve)));
        const worker = await client.store("brief").consume(name, handler, { start, signal: stopping.signal });
        keep({ worker, stopping, ofHandler: await begun });
        """,
        start=start,
    )
    assert await log.fetch(name, wait_s=0.8) == []
    await js.run('stopping.abort("enough"); await worker.wait()')
    for _ in range(2):
        assert [one.alone for one in await log.fetch(name, wait_s=60)] == [False]
    seen = await js.run("""
        const log = client.store("brief");
        const order = new Mailbox();
        await log.consume(name, async ({ topic, attempt, alone }) => {
            order.put(`${topic} ${attempt} ${alone}`);
            if (!alone) return;
            await log.append("next", 2);
            await client.call("@store.brief.fetch", { peek: true }); // a fetch of the worker would be answered before this
            order.put("returns");
        }, { concurrency: 2 });
        return [ofHandler.reason, ...await order.take(3)];
    """)
    assert seen == ["enough", "slow 4 true", "returns", "next 1 false"]


async def test_closing_the_client_ends_its_workers_and_leaves_no_timer(js, jobs):
    await jobs.append("job", 1)
    ends = await js.run(f"""
        {COUNT_TIMERS}
        try {{
            const client = await connect(address, {{ token }});
            const begun = gate();
            const handler = (_, {{ signal }}) => new Promise((_, reject) => {{
                signal.addEventListener("abort", () => reject(signal.reason));
                begun.open(signal);
            }});
            const worker = await client.store("jobs").consume("workers", handler, {{ concurrency: 2, handlerTimeoutMs: 60_000 }});
            const signal = await begun;
            const absent = failure(client.store("absent").append("a", 1));
            await failure(client.call("@store.absent.append"));
            await client.close();
            await worker.wait();
            return [signal.reason.code, (await absent).code, timers.size];
        }} finally {{
            stopCounting();
        }}
    """)
    assert ends == ["connection_lost", "connection_lost", 0]


@runs_in("node")
async def test_a_worker_whose_token_is_revoked_ends_with_the_cause(js, py, jobs):
    made = await py.create_token(["call:@store.jobs.*"])
    await js.run(
        """
        const client = await connect(address, { token: own, onError: () => {} });
        keep({ worker: await client.store("jobs").consume("workers", () => {}) });
        """,
        own=made.secret,
    )
    await py.revoke_token(made.token.id)
    ended = await js.run("return failure(worker.wait())")
    assert (ended["code"], ended["detail"]) == ("connection_lost", {"cause": "unauthorized"})


async def test_a_worker_and_appends_outlive_a_killed_gateway_and_store(js, nodes, py, name):
    start = await py.store("events").append("before", 0)
    await js.run(
        """
        const client = await connect(address, { token });
        const box = new Mailbox();
        await client.store("events").consume(name, box.put, { start: start + 1 });
        keep({ client, box });
        """,
        start=start,
    )
    roles = await nodes.near.roles()
    for role in {roles[role]["pid"]: role for role in (f"gateway:{nodes.near.ports[0]}", "store:events")}.values():
        await nodes.near.kill(role)
    seen = await js.run("""
        const sequence = await client.store("events").append("after", 1);
        const { topic } = await box.next();
        await client.drain();
        return [sequence, topic];
    """)
    await nodes.near.wait_ready()
    await until_linked(nodes.near, nodes.far)  # the link ran in the gateway's process
    assert seen == [start + 1, "after"]


async def test_a_message_and_a_topic_of_a_log_are_erased(js, brief):
    await js.connect()
    found = await js.run("""
        const log = client.store("brief");
        const sequence = await log.append(`${name}.a`, 1);
        await log.append(`${name}.b`, 2);
        const refusals = await Promise.all([undefined, {}, { topic: ">" }, { sequence }].map(
            (what) => log.erase(what).catch((error) => error.code),
        ));
        const other = await log.erase(sequence, { id: "other" });
        return [...refusals, other, await log.erase(sequence), await log.erase({ topic: `${name}.>` })];
    """)
    assert found == [*["invalid_request"] * 4, 0, 1, 1]


async def test_one_job_is_deleted_and_a_queue_that_does_not_exist_is_named(js, jobs):
    await js.connect()
    found = await js.run("""
        const jobs = client.store("jobs");
        await jobs.append("remind", "kept");
        const sequence = await jobs.append("remind", "cancelled", { id: name, delayMs: 60_000 });
        const refusals = await Promise.all([client.store("nowhere").delete(1), jobs.delete(`${sequence}`)].map(
            (deleting) => deleting.catch((error) => error.code),
        ));
        const other = await jobs.delete(sequence, { id: "other" });
        return [...refusals, other, await jobs.delete(sequence, { id: name }), await jobs.delete(sequence)];
    """)
    assert found == ["not_found", "invalid_request", False, True, False]
    assert [one.payload for one in await jobs.peek()] == ["kept"]
