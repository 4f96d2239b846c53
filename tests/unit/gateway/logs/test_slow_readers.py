"""Readers that fall behind take little memory, and are told of what the log loses meanwhile."""

from random import Random

import pytest

from majula.store import scans
from majula.topics.names import matches


def test_a_shared_page_fills_an_outbox_only_as_far_as_it_has_room(chat):
    tab = chat.follow("b", reads=False)
    tab.news()
    chat.post("a", data=bytes(100_000))
    for slot in range(20):
        tab.ask("stores.follow", topic="a", after=tab.cursor, slot=slot)
    news = []
    for _ in range(20):
        chat.serve()
        assert tab.client.session.outbox.bytes < 200_000
        news += tab.news()
        chat.advance(0.1)
    assert news == [1] * 20


@pytest.mark.parametrize("seed", range(6))
def test_each_hole_has_a_gap_in_any_order_of_events(chat, monkeypatch, seed):
    monkeypatch.setattr(scans, "MAX_SCAN_ROWS", 4)
    monkeypatch.setattr("majula.gateway.chores._TURN_STEPS", 5)
    random = Random(seed)
    patterns = ["a", "a", "b", "*"]
    tabs = [chat.follow(pattern, reads=False) for pattern in patterns]
    got = [[] for _ in tabs]
    visitor = chat.follow()
    visits = [("follow", {"last": 5}), ("follow", {}), ("unfollow", {}), ("history", {})]
    weights = {"post": 8, "scan": 20, "answer": 20, "read": 5, "visit": 5, "purge": 1, "time": 8, "fail": 1, "turn": 20}
    topics, under_way = [], []

    chat.settle_all = chat.turn
    for event in random.choices(list(weights), list(weights.values()), k=800):
        if event == "post":
            topics += (new := random.choices("ab", k=3))
            chat.log.post(*new, data=bytes(random.choice([1, 40_000])))
        elif event == "scan" and chat.calls():
            under_way += filter(None, [chat.read(random.choice(list(chat.calls())))])
        elif event == "answer" and under_way:
            chat.store.send_bytes(under_way.pop(random.randrange(len(under_way))))
        elif event == "read":
            at = random.randrange(len(tabs))
            got[at] += tabs[at].news()
        elif event == "visit":
            verb, fields = random.choice(visits)
            visitor.ask(f"stores.{verb}", topic=random.choice(patterns), **fields)
        elif event == "purge":
            chat.log.purge()
        elif event == "time":
            chat.now += 0.3
            chat.switch.on_timer(chat.now)
        elif event == "fail" and chat.calls():
            chat.fail("unavailable")
        chat.turn()

    chat.settle_all = None
    chat.store.send_bytes(b"".join(under_way))
    topics += "ab"
    chat.post("a", "b")
    for _ in range(60):
        chat.advance(0.1)
        chat.serve()
        for news, tab in zip(got, tabs, strict=True):
            news.extend(tab.news())
    for news, pattern in zip(got, patterns, strict=True):
        check_holes(news, [at for at, topic in enumerate(topics, 1) if matches(pattern, topic)])


def check_holes(news, wanted):
    has_gap = False
    for item in news:
        if item == "gap":
            has_gap = True
        elif item not in ("away", "back"):
            skipped = wanted.index(item)
            assert has_gap or not skipped
            wanted = wanted[skipped + 1 :]
            has_gap = False
    assert wanted == []


def test_a_slow_follower_gets_no_kept_page_from_before_a_gap(chat):
    slow = chat.follow(reads=False)
    chat.post("a", data=bytes(100_000))
    chat.post("a")
    chat.log.post("a")
    chat.log.purge()
    chat.post("a")
    assert slow.news() == [1]
    chat.advance(0.1)
    chat.serve()
    assert slow.news() == ["gap", 4]
