"""`follow` and `history` of both clients and of the command line, at a gateway whose every answer the test gives."""

import asyncio
import json
import threading

import pytest
from click.testing import CliRunner
from msgspec.msgpack import encode

import majula
from majula import errors
from majula.api.cli.main import main
from majula.api.sdk import feeds
from majula.store.log_pages import FollowedBatch, FollowError, HistoryAnswer, LogEntry
from majula.store.operations import MAX_FOLLOWS
from majula.wire.frames import encode_frame
from majula.wire.headers import MSGPACK, Ack, Error, Followed, Reply
from tests.unit.sdk.gateway import revoke_old
from tests.waiting import until

WITHDRAWN = FollowError("permission_denied", "withdrawn")


def entry(number, data=None):
    return LogEntry("room", number, f"c{number}", 1.5, data=data or encode(number), encoding=MSGPACK)


def batch(*messages, slot=0, **fields):
    entries = [entry(message) if isinstance(message, int) else message for message in messages]
    return encode_frame(Followed("chat", "room", slot), encode(FollowedBatch(entries, **fields)))


class Script:
    """Answers the next request, and returns its fields except `name` and `topic`."""

    def __init__(self, gateway):
        self.gateway = gateway
        gateway.requests = asyncio.Queue()

    async def next(self, verb):
        header, fields = await self.gateway.requests.get()
        assert (header.operation, fields.pop("name"), fields.pop("topic")) == (f"stores.{verb}", "chat", "room")
        return header.request, fields

    def write(self, *frames):
        self.gateway.sessions[-1].transport.write(b"".join(frames))

    async def accept(self, *frames, cursor="c0", earlier=b""):
        number, fields = await self.next("follow")
        self.write(earlier, encode_frame(Reply(number), encode({"cursor": cursor})), *frames)
        return fields

    async def refuse(self, code, verb="follow", **detail):
        number, _ = await self.next(verb)
        self.write(encode_frame(Error(number, code, f"it is {code}", detail)))

    async def unfollowed(self):
        number, fields = await self.next("unfollow")
        self.write(encode_frame(Ack(number)))
        return fields

    async def page(self, *numbers, cursor="", has_more=True, gap=False):
        number, fields = await self.next("history")
        self.write(encode_frame(Reply(number), encode(HistoryAnswer(list(map(entry, numbers)), cursor, has_more, gap))))
        return fields


@pytest.fixture
def script(gateway):
    return Script(gateway)


@pytest.fixture
async def client(clients, script):
    return await clients.connect(token="mjl_old")


@pytest.fixture
def store(client):
    return client.store("chat")


async def take(follower, count):
    return [(await anext(follower)).payload for _ in range(count)]


async def test_frames_count_from_the_reply_on_also_within_one_read(store, script):
    follower = store.follow("room", last=2)
    assert await script.accept(batch(1, 2), earlier=batch(9)) == {"last": 2}
    assert await follower.receive() == majula.LogMessage("room", {}, "", 1, 1.5, "c1", b"\x01", MSGPACK)


async def test_cursor_is_never_ahead_of_the_program_and_advances_in_a_quiet_room(client, store, script):
    follower = store.follow("room")
    await script.accept(batch(cursor="c3"), batch(4, 5, cursor="c6"), batch(cursor="c7"), batch())
    await client.flush()
    assert follower.cursor == "c3"
    assert (await take(follower, 1), follower.cursor) == ([4], "c4")
    assert (await take(follower, 1), follower.cursor) == ([5], "c7")


@pytest.mark.parametrize(
    ("options", "cursor", "frame", "repeated"),
    [
        ({"last": 5}, "c0", batch(1, cursor="c2"), {"after": "c2"}),
        ({}, "c0", b"", {"after": "c0"}),
        ({"last": 5}, "", b"", {"last": 5}),
        ({"after": "old"}, "beyond a gap", b"", {"after": "old"}),
    ],
    ids=["batch", "reply", "search", "untold gap"],
)
async def test_lost_connection_resumes_at_the_last_received_place(client, script, *, options, cursor, frame, repeated):
    follower = client.store("chat").follow("room", **options)
    await script.accept(frame, cursor=cursor)
    await client.flush()
    script.gateway.cut()
    await until(lambda: "connection" in follower.problem)
    assert await script.accept() == repeated
    await client.flush()
    assert follower.problem == ""


async def test_new_session_does_not_wait_for_the_pause(store, script, monkeypatch):
    monkeypatch.setattr(feeds, "repetition_pause_s", lambda *_: 3_000)
    follower = store.follow("room")
    await script.next("follow")
    script.gateway.cut()
    await script.accept(batch(1))
    assert await take(follower, 1) == [1]


async def test_gap_is_raised_at_its_place_and_the_iteration_goes_on(store, script):
    follower = store.follow("room")
    await script.accept(batch(1), batch(gap=True, cursor="c5"))
    assert (await take(follower, 1), follower.cursor) == ([1], "c1")
    with pytest.raises(errors.Compacted):
        await take(follower, 1)
    assert follower.cursor == "c5"
    script.write(batch(6))
    assert await take(follower, 1) == [6]


@pytest.mark.parametrize("put", ["put", "put_nowait"])
async def test_plain_or_async_on_gap_runs_between_the_messages(store, script, put):
    seen = asyncio.Queue()
    follower = store.follow("room", on_gap=lambda: getattr(seen, put)("gap"))
    await script.accept(batch(1), batch(5, gap=True))
    assert (await take(follower, 1), seen.qsize()) == ([1], 0)
    assert (await take(follower, 1), seen.qsize()) == ([5], 1)


async def test_problem_lasts_until_the_next_batch(client, store, script):
    follower = store.follow("room")
    await script.accept(batch(problem="the store is away"))
    await client.flush()
    with pytest.raises(errors.DeadlineExceeded, match="the store is away"):
        await follower.receive(timeout_s=0)
    script.write(batch(1))
    assert (await take(follower, 1), follower.problem) == ([1], "")


@pytest.mark.parametrize(("bound", "value"), [("MAX_BUFFERED", 2), ("MAX_BUFFERED_BYTES", 120)])
async def test_full_buffer_unfollows_until_it_is_empty(client, script, monkeypatch, bound, value):
    monkeypatch.setattr(feeds, bound, value)
    follower = client.store("chat").follow("room")
    await script.accept(batch(1), batch(2), batch(3))
    await script.unfollowed()
    script.gateway.cut()
    await until(lambda: client.statistics().reconnects and client.state.name == "connected")
    await client.flush()
    assert script.gateway.requests.empty()
    assert await asyncio.gather(take(follower, 3), script.accept(batch(3))) == [[1, 2, 3], {"after": "c2"}]
    await client.flush()
    assert script.gateway.requests.empty()


@pytest.mark.parametrize("verb", ["follow", "history"])
@pytest.mark.parametrize("code", ["invalid_request", "permission_denied", "limit_reached"])
async def test_final_refusal_is_raised(store, script, verb, code):
    with pytest.raises(errors.MajulaError, match=f"it is {code}"):
        await asyncio.gather(getattr(store, verb)("room"), script.refuse(code, verb))


@pytest.mark.parametrize("code", ["no_provider", "not_found", "conflict", "deadline_exceeded", "limit_reached"])
async def test_passing_refusal_and_rate_limit_are_repeated(store, script, code):
    follower = store.follow("room")
    await script.refuse(code, retry_after_s=0.01)
    await script.accept(batch(1))
    assert await take(follower, 1) == [1]


async def test_second_refusal_has_a_longer_pause_than_the_first(client, store, script, monkeypatch):
    monkeypatch.setattr(feeds, "repetition_pause_s", lambda attempt, *_: 0 if attempt < 2 else 3_000)
    follower = store.follow("room")
    await script.refuse("no_provider")
    await script.refuse("overloaded")
    await until(lambda: "overloaded" in follower.problem)
    await client.flush()
    await follower.close()
    await script.unfollowed()  # No third request has come before it.


@pytest.mark.slow
async def test_timeout_raises_the_last_refusal_and_concerns_only_the_beginning(store, script):
    begun = store.follow("room", timeout_s=1)
    await script.accept()
    with pytest.raises(errors.NoProvider):
        await asyncio.gather(store.follow("room", timeout_s=1.1), script.refuse("no_provider"))
    script.write(batch(1))
    assert await take(begun, 1) == [1]


@pytest.mark.slow
async def test_follow_is_in_place_only_when_the_search_for_last_has_ended_however_late(store, script):
    follower = store.follow("room", last=2, timeout_s=1)
    begun = asyncio.ensure_future(follower)
    await script.accept(cursor="")
    with pytest.raises(errors.DeadlineExceeded, match="no message"):
        await follower.receive(timeout_s=1.1)
    assert not begun.done()
    script.write(batch(cursor="c3"))
    assert (await begun).cursor == "c3"


@pytest.mark.slow
async def test_outage_during_the_search_for_last_is_limited_by_the_timeout(store, script):
    follower = store.follow("room", last=2, timeout_s=1)
    await script.accept(batch(problem="the store is away"), cursor="")
    with pytest.raises(errors.Unavailable, match="the store is away"):
        await follower


async def test_unanswered_follow_is_withdrawn_and_its_late_reply_ignored(client, store, script):
    follower = store.follow("room", timeout_s=0.01)
    with pytest.raises(errors.DeadlineExceeded):
        await follower
    await script.accept(batch(1))
    await script.unfollowed()
    await client.flush()
    with pytest.raises(errors.DeadlineExceeded):
        await anext(follower)


@pytest.mark.parametrize(
    ("frame", "error"),
    [(batch(error=WITHDRAWN), errors.PermissionDenied), (encode_frame(Followed("chat", "room"), b"\xc1"), errors.ProtocolError)],
    ids=["withdrawn", "malformed"],
)
async def test_error_comes_after_the_earlier_messages(store, script, frame, error):
    follower = store.follow("room")
    await script.accept(batch(1), frame, batch(2))
    assert await take(await follower, 1) == [1]
    with pytest.raises(error):
        await anext(follower)


async def test_malformed_reply_ends_the_follow(store, script):
    with pytest.raises(errors.ProtocolError):
        await asyncio.gather(store.follow("room"), script.accept(cursor=7))


async def test_followers_of_one_topic_take_the_lowest_free_slot(store, script):
    first, second = store.follow("room"), store.follow("room")
    assert [await script.accept(batch(1)), await script.accept(batch(2, slot=1))] == [{}, {"slot": 1}]
    assert await take(first, 1) + await take(second, 1) == [1, 2]
    await first.close()
    assert await script.unfollowed() == {}
    assert (await asyncio.gather(store.follow("room"), script.accept()))[1] == {}
    followers = []
    with pytest.raises(errors.LimitReached):
        followers.extend(store.follow("room") for _ in range(MAX_FOLLOWS))


async def test_break_unfollows(store, script):
    accepting = asyncio.create_task(script.accept(batch(1)))
    async for _ in store.follow("room"):
        break
    await accepting
    await script.unfollowed()


async def test_end_of_the_block_drops_what_waits_and_keeps_the_cursor_before_it(store, script):
    follower = store.follow("room")
    await script.accept(batch(1, 2))
    async with follower:
        await take(follower, 1)
    await script.unfollowed()
    assert ([message async for message in follower], follower.cursor) == ([], "c1")


async def test_closed_client_ends_the_iteration_after_what_waits(client, store, script):
    follower = store.follow("room")
    await script.accept(batch(1))
    await client.flush()
    await client.close()
    assert [message.payload async for message in follower] == [1]
    for use in (follower.receive, lambda: store.follow("room"), lambda: store.history("room", timeout_s=3_000)):
        with pytest.raises(errors.ConnectionLost, match="closed"):
            await use()


async def test_handler_is_told_that_its_follower_was_cut_off(clients, client, store, script):
    follower = store.follow("room")
    await client.close()

    async def relay():
        return [message async for message in follower]

    provider = await clients.connect()
    await provider.register("relay", relay)
    with pytest.raises(errors.MajulaError, match="client is closed"):
        await provider.call("relay")


async def test_refused_client_ends_the_iteration_with_the_refusal(store, script):
    follower, _ = await asyncio.gather(store.follow("room"), script.accept())
    revoke_old(script.gateway)
    with pytest.raises(errors.Unauthorized):
        await anext(follower)


async def test_malformed_payload_fails_only_when_it_is_read(store, script):
    follower = store.follow("room")
    await script.accept(batch(entry(1, b"\xc1"), 2))
    message = await anext(follower)
    with pytest.raises(errors.InvalidRequest):
        _ = message.payload
    assert await take(follower, 1) == [2]


async def test_message_that_does_not_fit_the_type_is_reported_and_left_out(store, script, caplog):
    unfit = []
    for slot, on_error in enumerate([None, lambda message, _: unfit.append(message.payload)]):
        follower = store.follow("room", type=set[int], on_error=on_error)
        await script.accept(batch(1, entry(2, encode([2])), slot=slot))
        assert await take(follower, 1) == [{2}]
    assert (caplog.text.count("message.unfit topic=room sequence=1"), unfit) == (1, [1])


@pytest.mark.parametrize(
    ("verb", "options"),
    [
        *(
            (verb, options)
            for verb in ("follow", "history")
            for options in ({"topic": ""}, {"topic": "\udcff"}, {"timeout_s": 0})
        ),
        *(("follow", options) for options in ({"last": -1}, {"after": 0}, {"on_gap": 1}, {"on_error": 1}, {"on_error": take})),
        *(("history", options) for options in ({"limit": 0}, {"limit": "5"}, {"before": 0})),
    ],
)
async def test_invalid_argument_is_refused_without_the_node(store, verb, options):
    with pytest.raises(errors.InvalidRequest):
        await getattr(store, verb)(**{"topic": "room"} | options)


async def test_history_asks_through_short_pages_and_outages_until_it_has_enough(store, script):
    reading = asyncio.create_task(store.history("room", before="c9", limit=3, type=float))
    assert await script.page(7, 8, cursor="c7") == {"before": "c9", "limit": 3}
    await script.refuse("no_provider", "history")
    await script.page(cursor="c4")
    assert await script.page(2, cursor="c2") == {"before": "c4", "limit": 1}
    history = await reading
    assert [repr(message.payload) for message in history] == ["2.0", "7.0", "8.0"]
    assert (history.cursor, history.has_more, history.gap) == ("c2", True, False)


@pytest.mark.parametrize("is_gap", [False, True])
async def test_history_ends_at_the_beginning_or_at_a_gap(store, script, is_gap):
    history, asked = await asyncio.gather(store.history("room", limit=999), script.page(1, has_more=is_gap, gap=is_gap))
    assert (len(history), history.has_more, history.gap, asked) == (1, is_gap, is_gap, {"limit": 256})


async def test_history_waits_for_a_slow_page_without_asking_again(store, script):
    reading = asyncio.create_task(store.history("room"))
    number, _ = await script.next("history")
    with pytest.raises(errors.DeadlineExceeded):
        await store.follow("room", timeout_s=0.05)
    script.write(encode_frame(Reply(number), encode(HistoryAnswer([entry(1)], "c1", has_more=False, gap=False))))
    assert [message.payload for message in await reading] == [1]


async def test_history_gives_up_when_a_repetition_would_be_too_late(store, script):
    with pytest.raises(errors.Overloaded):
        await asyncio.gather(store.history("room"), script.refuse("overloaded", "history", retry_after_s=3_000))


# --- the synchronous client


@pytest.fixture
async def blocking(script):
    client = await asyncio.to_thread(majula.sync.connect, script.gateway.address)
    yield client
    await asyncio.to_thread(client.close)


async def test_blocking_follower_tells_gaps_in_the_reading_thread_and_unfollows_when_dropped(blocking, script):
    def read():
        with pytest.raises(errors.InvalidRequest, match="plain"):
            blocking.store("chat").follow("room", on_gap=take)
        seen = []
        follower = blocking.store("chat").follow("room", on_gap=lambda: seen.append(threading.get_ident()))
        assert (next(follower).payload, follower.cursor, seen) == (1, "c1", [])
        assert (next(follower).payload, follower.cursor, seen) == (5, "c5", [threading.get_ident()])

    await asyncio.gather(asyncio.to_thread(read), script.accept(batch(1), batch(5, 6, gap=True)))
    await script.unfollowed()


@pytest.mark.parametrize("closed", ["follower", "client"])
async def test_another_thread_ends_a_blocking_iteration(blocking, script, closed):
    store = await asyncio.to_thread(blocking.store, "chat")
    follower, _ = await asyncio.gather(asyncio.to_thread(store.follow, "room"), script.accept(batch(1)))
    reading = asyncio.create_task(asyncio.to_thread(list, follower))
    await until(lambda: follower.cursor == "c1")
    await asyncio.to_thread(follower.close if closed == "follower" else blocking.close)
    assert len(await reading) == 1
    await asyncio.to_thread(follower.close)


# --- the commands


def command(script, verb, *options):
    words = ["store", verb, "chat", "room", *options, "--address", script.gateway.address]
    return asyncio.to_thread(CliRunner().invoke, main, words)


async def test_command_tells_of_gaps_and_malformed_payloads_and_where_to_go_on(script):
    frames = batch(entry(1, b"\xc1")), batch(5, 6, gap=True)
    result, asked = await asyncio.gather(command(script, "follow", "--after", "c0", "--count", "2"), script.accept(*frames))
    assert (result.exit_code, result.stdout, asked) == (0, "1  room  (1 bytes) c1\n5  room  5\n", {"after": "c0"})
    malformed, gap, end = result.stderr.splitlines()
    assert "shown as bytes" in malformed and "may be missing" in gap and end == "go on with --after c5"


@pytest.mark.parametrize(("options", "code"), [((), 0), (("--count", "1"), 7)])
async def test_command_that_ends_by_time_fails_only_if_messages_were_due(script, options, code):
    result, _ = await asyncio.gather(command(script, "follow", "--for", "0.01s", *options), script.accept())
    assert (result.exit_code, result.stderr.splitlines()[0]) == (code, "go on with --after c0")


async def test_history_command_prints_cursors_and_tells_of_a_gap(script):
    running = command(script, "history", "--before", "c9", "--count", "2", "--json")
    result, asked = await asyncio.gather(running, script.page(7, 8, cursor="c7", gap=True))
    assert asked == {"before": "c9", "limit": 2}
    assert [json.loads(line)["cursor"] for line in result.stdout.splitlines()] == ["c7", "c8"]
    assert "may be missing" in result.stderr and "--before c7" in result.stderr


async def test_history_command_says_that_there_is_nothing(script):
    result, _ = await asyncio.gather(command(script, "history"), script.page(has_more=False))
    assert result.output == "chat has no messages of room\n"
