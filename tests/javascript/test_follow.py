"""`follow` and `history` of the JavaScript client at real nodes. api/javascript/test/follow.test.js has the single rules."""

import pytest

from majula import NewMessage
from tests.javascript.conftest import per_test
from tests.javascript.runtimes import everywhere, runs_in

pytestmark = pytest.mark.asyncio(loop_scope="package")


@per_test
async def log(py, js):
    """A log of these tests, which the scripts have as `log` too."""
    created = await py.create_store("followed", kind="log")
    await js.connect()
    await js.run("keep({ log: client.store('followed') })")
    return created


@everywhere
async def test_a_pattern_gives_stored_and_new_messages_with_their_fields(js, log, name):
    await log.append(f"{name}.a", "too early")
    sequence = await log.append(f"{name}.a", {"text": "hello"}, id=name, headers={"k": "v"})
    await log.append(f"other.{name}", "of another topic")
    first, rest, new = await js.run("""
        const [all, fresh] = await Promise.all([log.follow(`${name}.*`, { last: 1 }), log.follow(`${name}.*`)]);
        for (const payload of [Uint8Array.of(0, 255), new Uint8Array(0), null, 0]) await log.append(`${name}.b`, payload);
        const [{ storedAt, cursor, ...first }] = await collect(all, 1);
        const shown = ({ payload }) => (payload instanceof Uint8Array ? [...payload] : payload);
        return [
            { ...first, isDated: storedAt > new Date("2020-01-01") },
            (await collect(log.follow(`${name}.*`, { after: cursor }), 4)).map(shown),
            (await collect(fresh, 4)).map(shown),
        ];
    """)
    appended = {"topic": f"{name}.a", "payload": {"text": "hello"}, "headers": {"k": "v"}, "id": name}
    assert first == appended | {"sequence": sequence, "isDated": True}
    assert rest == new == [[0, 255], [], None, 0]


async def test_the_history_before_a_followers_cursor_has_all_that_came_before(js, log, name):
    await log.append_many(NewMessage(f"{name}.a", number) for number in range(4))
    for _ in range(9):  # The search for `last` then takes two reads.
        await log.append_many([NewMessage("other")] * 250)
    assert await js.run("""
        const follower = await log.follow(`${name}.*`, { last: 2 });
        const earlier = () => log.history(`${name}.*`, { before: follower.cursor });
        const pages = [await earlier()];
        await follower[Symbol.asyncIterator]().next();
        pages.push(await earlier());
        follower.close();
        return pages.map(({ messages }) => messages.map(({ payload }) => payload));
    """) == [[0, 1], [0, 1, 2]]


async def test_a_follower_that_is_not_read_holds_up_no_other_and_misses_nothing(js, log, name):
    await js.run("keep({ slow: await log.follow(name), quick: collect(await log.follow(name), 6000) })")
    for first in range(0, 6000, 250):
        await log.append_many(NewMessage(name, number) for number in range(first, first + 250))
    for messages in ("await quick", "await collect(slow, 6000)", "(await log.history(name, { limit: 7000 })).messages"):
        assert await js.run(f"return ({messages}).map(({{ payload }}) => payload)") == list(range(6000))


@runs_in("node")
async def test_more_loops_can_be_left_than_a_session_may_follow(js, log, name):
    await log.append_many(NewMessage(f"{name}.{number}", number) for number in range(256))
    script = """
        for (let number = 0; number < 256; number++) await collect(log.follow(`${name}.${number}`, { last: 1 }), 1);
        return (await collect(log.follow(`${name}.*`, { last: 1 }), 1))[0].payload;
    """
    assert await js.run(script) == 255


@runs_in("node")
async def test_a_queue_and_a_malformed_cursor_or_pattern_are_refused(js, log):
    attempts = ["client.store('jobs').follow(name)", "log.follow(name, { after: '?' })", "log.follow('a.>.b')"]
    for attempt in [*attempts, "client.store('jobs').history(name)", "log.history(name, { before: '?' })"]:
        assert (await js.run(f"return failure({attempt})"))["code"] == "invalid_request", attempt
