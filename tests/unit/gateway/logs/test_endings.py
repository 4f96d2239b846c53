"""A follow or a read that has ended leaves nothing behind."""

import gc
import tracemalloc

from majula.gateway.logs import follows
from majula.gateway.logs.followed_log import RETRY_S
from majula.wire.frames import encode_frame
from majula.wire.headers import Ack, Fault, Result


def test_unfollow_is_acknowledged_with_and_without_a_follow(chat):
    tab = chat.follow()
    tab.news()
    for _ in range(2):
        tab.ask("stores.unfollow", topic="a")
        assert tab.client.only() == (Ack(1), b"")
        assert not chat.switch.follows.has_reader(tab.client.session)


def test_a_page_that_arrives_behind_a_failure_is_read_again(chat):
    chat.post("a")
    late = chat.ask(last=1)
    chat.serve(lambda request: request.scan.how == "seek")
    tail, read = chat.calls()
    chat.store.send_bytes(encode_frame(Result(tail, 0, Fault("unavailable", "no"))) + chat.read(read))
    chat.advance(RETRY_S)
    chat.serve()
    assert late.news() == ["away", "back", 1]


def test_followers_that_were_live_and_then_blocked_leave_no_memory(chat):
    chat.follow("keeps.the.log")
    tracemalloc.start()
    try:
        tab = chat.follow(reads=False)
        for slot in range(1, 200):
            tab.ask("stores.follow", topic="a", slot=slot)
        chat.serve()
        chat.post("a", data=bytes(100_000))
        tab.client.leave()
        gc.collect()
        kept = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, follows.__file__)])
    finally:
        tracemalloc.stop()
    assert len(kept.traces) < 50
