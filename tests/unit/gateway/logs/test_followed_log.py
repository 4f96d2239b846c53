"""Followers get each message once and in order, and the store sends a new one once."""

from math import inf
from random import Random

import pytest

from majula.gateway.logs.followed_log import MAX_READS, PROGRESS_S, RETRY_S
from majula.store import scans
from majula.topics.names import matches
from majula.wire.headers import MSGPACK, Result, Subscribe
from tests.unit.store.rig import backup


def is_tail(request):
    return bool(request.wait_s)


def test_a_follower_begins_with_new_messages_the_last_ones_or_after_a_cursor(chat):
    early = chat.follow()
    chat.post("a", "b")
    assert early.news() == [1]
    chat.post("a", "a", "b")
    tabs = [chat.follow(), chat.follow(last=1), chat.follow(last=99), chat.follow(after=early.cursor, last=1), chat.follow("*")]
    chat.post("b", "a")
    assert [tab.news() for tab in tabs] == [[7], [4, 7], [1, 3, 4, 7], [3, 4, 7], [6, 7]]


@pytest.mark.parametrize("last", [3, 4, 99])
def test_the_search_for_the_last_messages_may_take_several_pages(chat, monkeypatch, last):
    monkeypatch.setattr(scans, "MAX_SCAN_ROWS", 4)
    chat.post(*["b"] * 9, "a", "a", *["b"] * 9, "a", "a", *["b"] * 9)
    tab = chat.follow(last=last)
    assert (tab.news(), tab.reply) == ([10, 11, 21, 22][-last:], {"cursor": ""})
    empty = chat.follow("c", last=last)
    assert (empty.news(), empty.cursor) == ([], tab.cursor)


def test_a_crowd_shares_one_read_and_one_frame_and_is_served_over_several_turns(chat):
    chat.post("a")
    tabs = [chat.ask(last=5) for _ in range(700)]
    chat.serve()
    assert len(chat.scans) < 3 * MAX_READS and len(chat.calls()) == 1
    assert all(tab.news() == [1] for tab in tabs)
    chat.sent_messages = 0
    chat.settle_all = lambda: (chat.turn(), chat.turn())
    chat.post("a", "a")
    assert tabs[0].client.raw and not tabs[-1].client.raw
    tabs.pop().client.leave()
    assert len({id(tab.client.raw[0]) for tab in tabs}) == 1
    assert chat.sent_messages == 2


def test_late_followers_take_turns_and_hold_up_no_live_one(chat):
    live = chat.follow()
    late = [chat.ask(f"room{number}", last=1) for number in range(3 * MAX_READS)]
    assert len(chat.calls()) == 1 + MAX_READS
    chat.log.post("a")
    chat.serve(is_tail)
    assert live.news() == [1]
    for tab in late[MAX_READS:-1]:
        tab.client.leave()
    chat.scans.clear()
    chat.serve()
    assert [scan.topic for scan in chat.scans] == [f"room{len(late) - 1}"]


@pytest.mark.parametrize(("pages", "size", "reads"), [(3, 1, 1), (70, 1, 2), (12, 200_000, 2)])
def test_kept_pages_lead_to_the_present_within_their_bounds(chat, pages, size, reads):
    live = chat.follow()
    live.news()
    chat.post("a")
    late = chat.ask(after=live.cursor)
    for _ in range(pages):
        chat.log.post("b", data=bytes(size))
        chat.serve(is_tail)
    chat.log.post("a")
    chat.serve(is_tail)
    chat.serve()
    assert late.news() == [1, pages + 2]
    assert sum(scan.topic == "a" for scan in chat.scans) == reads


def test_a_follower_that_is_ahead_of_its_gateway_waits_for_it(chat):
    chat.follow()
    chat.log.post("a")
    ahead = chat.ask()
    chat.serve(lambda request: not is_tail(request))
    chat.post("a")
    assert ahead.news() == [2]


def test_a_slow_follower_loses_nothing_and_leaves_room_for_publications(chat):
    slow, quick = chat.follow(reads=False), chat.follow()
    for _ in range(60):
        chat.post("a", data=bytes(50_000))
    chat.advance(1)
    slow.client.send(Subscribe(0, "news"))
    quick.client.publish("news", b"1")
    assert slow.client.session.outbox.bytes < 150_000 and slow.client.session.outbox.messages == 1
    news = []
    for _ in range(60):
        news += slow.news()
        chat.advance(0.1)
        chat.serve()
    assert news == quick.news() == list(range(1, 61))


def test_a_quiet_topic_advances_so_that_other_topics_cause_no_gap(chat):
    quiet = chat.follow()
    chat.post(*["b"] * 100)
    chat.advance(0)
    quiet.news()
    chat.post("b")
    chat.advance(PROGRESS_S - 1)
    assert not quiet.client.raw
    chat.advance(1)
    assert quiet.news() == []
    chat.log.purge()
    assert chat.follow(after=quiet.cursor).news() == []

    chat.post(*["b"] * 10)  # Now its cursor is about to leave the log.
    chat.advance(0.2)
    assert len(quiet.client.frames()) == 1
    chat.advance(2 * PROGRESS_S)
    assert not quiet.client.raw


def test_purged_messages_are_a_gap_although_the_gateway_has_them(chat):
    live = chat.follow()
    live.news()
    chat.post("a")
    chat.log.purge()
    assert chat.follow(after=live.cursor).news() == ["gap"]
    assert live.news() == [1]


def test_a_new_follower_gets_no_erased_message_although_the_gateway_has_it(chat):
    live = chat.follow()
    for _ in range(3):
        chat.post("a")
    chat.log.erase(2)
    assert chat.follow(last=9).news() == [1, 3]
    chat.post("a")
    assert live.news() == [1, 2, 3, 4]


def test_a_page_from_before_an_erasure_does_not_reach_a_follower_that_has_overtaken_it(chat):
    live = chat.follow()
    chat.log.post("a", "a")
    (tail,) = chat.calls()
    late_page = chat.read(tail)
    chat.log.erase(1)
    live.news()
    newcomer = chat.follow(after=live.cursor)
    chat.store.send_bytes(late_page)
    chat.serve()
    assert newcomer.news() == live.news() == [2]


def test_followers_go_on_after_a_restore_to_a_time_before_an_erasure(chat):
    chat.post("a")
    content = backup(chat.log)
    chat.log.erase(1)
    live = chat.follow()
    chat.log.restore(content)
    chat.post("a")
    assert live.news() == ["gap", 2]


def test_all_followers_are_told_of_a_restore(chat):
    tabs = [chat.follow(), chat.follow("quiet")]
    chat.post("a")
    content = backup(chat.log)
    chat.post("a", "a")
    chat.log.restore(content)
    chat.post("a", "b", "a")
    assert [tab.news() for tab in tabs] == [[1, 2, 3, "gap", 2, 4], ["gap"]]


def test_followers_outlast_an_outage_and_a_newcomer_is_refused(chat):
    tab = chat.follow()
    chat.post("b")
    chat.store.leave()
    chat.log.post("a")
    newcomer = chat.ask()
    chat.advance(60)
    assert (tab.news(), newcomer.news()) == (["away", "away"], ["no_provider"])  # The reason has changed once.
    assert chat.switch.statistics()["unreachable_logs"] == 1
    chat.start_store()
    assert not chat.calls()
    chat.advance(RETRY_S)
    chat.serve()
    assert tab.news() == ["back", 2]
    chat.fail("overloaded")
    chat.advance(RETRY_S)
    chat.serve()
    assert tab.news() == ["away", "back"]


@pytest.mark.parametrize("code", ["permission_denied", "invalid_request"])
def test_a_final_refusal_of_the_store_ends_the_followers(chat, code):
    tab = chat.follow()
    chat.fail(code)
    chat.advance(60)
    assert (tab.news(), chat.calls()) == ([code], {})


def test_an_answer_that_is_not_a_page_is_an_error(chat):
    tab = chat.ask()
    chat.store.send(Result(min(chat.calls()), MSGPACK), b"\x90")
    assert tab.news() == ["invalid_request"]


def test_the_last_follower_takes_the_waiting_read_with_it(chat):
    first, second = chat.follow(), chat.follow()
    first.ask("stores.unfollow", topic="a")
    chat.post("a")
    assert (first.news(), second.news()) == ([], [1])
    second.client.leave()
    assert (chat.calls(), chat.switch.follows.next_deadline(), chat.switch.statistics()["log_readers"]) == ({}, inf, 0)


def test_a_history_is_read_in_pages_without_a_waiting_read(chat):
    chat.post("a", "b", "a", "a")
    before = ""
    for wanted, has_more in (([3, 4], True), ([1], False)):
        tab = chat.follow(operation="stores.history", limit=2, before=before)
        tab.news()
        assert ([entry["sequence"] for entry in tab.reply["messages"]], tab.reply["has_more"]) == (wanted, has_more)
        before = tab.cursor
    assert len(chat.scans) == 2 and chat.switch.statistics()["log_readers"] == 0


@pytest.mark.parametrize("last", [0, 2])
def test_the_history_before_the_start_of_a_follow_has_all_its_other_messages(chat, last):
    chat.post(*["a"] * 5)
    tab = chat.follow(last=last)
    followed = tab.news()
    again = chat.follow(after=tab.reply["cursor"])
    assert (again.news(), again.cursor) == (followed, tab.cursor)
    earlier = chat.follow(operation="stores.history", before=tab.reply["cursor"])
    earlier.news()
    assert [entry["sequence"] for entry in earlier.reply["messages"]] + followed == [1, 2, 3, 4, 5]


def test_the_history_before_the_cursor_of_a_batch_or_a_reply_includes_the_last_message(chat):
    live = chat.follow()
    chat.post("a", "a")
    live.news()
    newest = chat.follow(operation="stores.history")
    newest.news()
    resumed = chat.follow(after=newest.reply["messages"][-1]["cursor"])
    resumed.news()
    for cursor in (live.cursor, resumed.reply["cursor"]):
        earlier = chat.follow(operation="stores.history", before=cursor)
        earlier.news()
        assert [entry["sequence"] for entry in earlier.reply["messages"]] == [1, 2]


def test_the_follows_of_a_slow_session_take_turns_and_few_pages_are_read_in_vain(chat):
    tab = chat.follow("quiet", reads=False)
    tab.news()
    topics = [f"t{number}" for number in range(10)]
    for topic in topics * 4:
        chat.post(topic, data=bytes(200_000))
    chat.sent_messages = 0
    for topic in topics:
        tab.ask("stores.follow", topic=topic, after=tab.cursor)
    news = []
    for _ in range(60):
        chat.serve()
        news += tab.news()
        chat.advance(0.1)
    assert sorted(news) == list(range(1, 41))
    assert max(news[:10]) <= 20  # No follow has got its third page before the others have begun.
    assert chat.sent_messages <= 40 + len(topics)


def test_the_blocked_follows_of_a_session_that_reads_again_need_only_one_pause(chat):
    tab = chat.follow("large", reads=False)
    topics = [f"t{number}" for number in range(10)]
    for topic in topics:
        tab.ask("stores.follow", topic=topic)
    chat.serve()
    chat.post("large", data=bytes(200_000))
    chat.post(*topics)
    for _ in range(70):  # The gateway no longer has their page.
        chat.post("other")
    assert tab.news() == [1]
    chat.advance(0.1)
    chat.serve()
    assert tab.news() == list(range(2, 12))


def test_a_follow_that_ends_during_its_turn_does_not_keep_the_others_of_its_session_blocked(chat):
    tab = chat.follow("large", reads=False)
    tab.ask("stores.follow", topic="a")
    tab.ask("stores.follow", topic="b")
    chat.serve()
    chat.post("large", data=bytes(200_000))
    chat.post("a", "b")
    for _ in range(70):  # The gateway no longer has their page.
        chat.post("other")
    assert tab.news() == [1]
    chat.advance(0.1)
    tab.ask("stores.unfollow", topic="a")
    chat.advance(0.1)
    chat.serve()
    assert tab.news() == [3]


def test_a_session_with_many_follows_has_no_more_turns_than_another(chat):
    greedy = chat.follow()
    for number in range(100):
        greedy.ask("stores.follow", topic=f"me.{number}.*", last=1)
    chat.ask("newcomer", last=1)
    chat.calls()
    chat.scans.clear()
    chat.serve()
    assert chat.scans[1].topic == "newcomer"


def test_a_new_page_is_not_searched_for_each_pattern(chat, monkeypatch):
    tabs = [chat.follow(f"u.{number}.>") for number in range(2)]
    monkeypatch.delattr("majula.gateway.logs.readers.matches")
    chat.post("u.0.a", "u.1.a", "u.0.b", "u.0.a")
    assert [tab.news() for tab in tabs] == [[1, 3, 4], [2]]


def test_blocked_followers_do_not_pile_up_work_before_new_messages(chat, monkeypatch):
    live, slow = chat.follow("b"), chat.follow(reads=False)
    for slot in range(100):
        slow.ask("stores.follow", topic="a", slot=slot)
    chat.serve()
    chat.post("a", data=bytes(100_000))
    monkeypatch.setattr("majula.gateway.chores._TURN_STEPS", 20)
    chat.settle_all = chat.turn
    for turn in range(220):
        chat.now += 0.1
        chat.switch.on_timer(chat.now)
        chat.turn()
        if turn == 200:
            chat.post("b")
    assert live.news() == [2]


def test_a_quiet_follower_without_room_gets_the_cursor_later(chat):
    tab = chat.follow(reads=False)
    chat.post("a", data=bytes(100_000))
    chat.post("b")
    chat.advance(PROGRESS_S)
    tab.news()
    chat.advance(PROGRESS_S)
    tab.news()
    chat.log.purge()
    assert chat.follow(after=tab.cursor).news() == []


def test_the_cursor_that_was_due_during_an_outage_comes_after_it(chat):
    quiet = chat.follow()
    chat.post(*["b"] * 100)
    chat.advance(0)
    chat.post("b")
    chat.store.leave()
    chat.advance(2 * PROGRESS_S)
    chat.start_store()
    chat.advance(RETRY_S)
    chat.serve()
    chat.advance(0)
    quiet.news()
    chat.log.purge()
    assert chat.follow(after=quiet.cursor).news() == []


def test_a_quiet_follower_gets_a_cursor_once_although_another_has_no_room_for_it(chat):
    quiet = chat.follow("quiet")
    chat.follow(reads=False)
    chat.post("a", data=bytes(100_000))
    chat.post("b")
    chat.advance(PROGRESS_S)
    quiet.news()
    chat.advance(2 * PROGRESS_S)
    assert quiet.client.frames() == []


def test_a_follower_that_has_caught_up_gets_no_frame_for_a_page_of_other_topics(chat):
    busy = chat.follow("b")
    chat.post(*["b"] * 100)
    chat.advance(0)
    busy.news()
    quiet = chat.follow(after=busy.cursor)
    quiet.news()
    chat.post("b")
    assert quiet.client.frames() == []


def test_a_tail_without_followers_begins_anew(chat):
    tab = chat.follow()
    chat.ask(operation="stores.history")
    tab.client.leave()
    chat.log.post("b")
    chat.serve(is_tail)
    chat.advance(PROGRESS_S)
    chat.log.post(*["b"] * 50)
    chat.follow()
    assert chat.sent_messages == 1


@pytest.mark.parametrize("seed", range(12))
def test_each_message_comes_once_in_any_order_of_events(chat, monkeypatch, seed):
    monkeypatch.setattr(scans, "MAX_SCAN_ROWS", 8)
    monkeypatch.setattr("majula.gateway.chores._TURN_STEPS", 8)
    random = Random(seed)
    patterns = ["a", "a", "a", "b", "*", "c"]
    tabs = [chat.follow(pattern, reads=False) for pattern in patterns]
    got = [tab.news() for tab in tabs]
    topics, under_way = [], []

    def reconnect(at):
        tabs[at].client.leave()
        cursor = tabs[at].cursor
        tabs[at] = chat.ask(patterns[at], after=cursor, reads=False)
        tabs[at].cursor = cursor

    def read(at):
        got[at] += [one for one in tabs[at].news() if isinstance(one, int) or one == "gap"]
        if tabs[at].error:
            reconnect(at)

    chat.settle_all = chat.turn
    for _ in range(800):
        (event,) = random.choices(["post", "scan", "answer", "read", "cut", "time", "fail", "turn"], [8, 20, 20, 9, 2, 8, 1, 20])
        if event == "post":
            topics += (new := random.choices("abc", [9, 9, 1], k=random.randint(1, 4)))
            chat.log.post(*new, data=bytes(random.choice([1, 1, 40_000])))
        elif event == "scan" and chat.calls():
            under_way += filter(None, [chat.read(random.choice(list(chat.calls())))])
        elif event == "answer" and under_way:
            chat.store.send_bytes(under_way.pop(random.randrange(len(under_way))))
        elif event in ("read", "cut"):
            if event == "read":
                read(random.randrange(len(tabs)))
            else:
                reconnect(random.randrange(len(tabs)))
        elif event == "time":
            chat.now += 0.3
            chat.switch.on_timer(chat.now)
        elif event == "fail" and chat.calls():
            chat.fail("unavailable")
        chat.turn()

    chat.settle_all = None
    chat.store.send_bytes(b"".join(under_way))
    for _ in range(60):
        chat.advance(0.1)
        chat.serve()
        for at in range(len(tabs)):
            read(at)
    assert got == [[at for at, topic in enumerate(topics, 1) if matches(pattern, topic)] for pattern in patterns]
