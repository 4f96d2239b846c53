"""The queue of events that wait for a gateway."""

from majula.messages.telemetry import EventBatch
from majula.telemetry.event_queue import MAX_BATCH_EVENTS, EventQueue


def test_departure_and_return_of_a_full_gateway_leave_in_order_and_in_bounded_batches() -> None:
    queue = EventQueue()
    events = [("t", b"%400d" % number) for number in range(20_000)]
    for event in events:
        queue.put(*event)
    batches = []
    while queue.has_batch:
        batches.append(queue.take())
    assert [event for batch in batches for event in batch.events] == events
    assert max(len(batch.events) for batch in batches) == MAX_BATCH_EVENTS


def test_full_queue_drops_the_oldest_events_and_reports_the_gap_once() -> None:
    queue = EventQueue(limit_bytes=2)
    for topic in "aabcd":
        queue.put(topic, b"x")
    assert queue.take() == EventBatch({"a": 2, "b": 1}, (("c", b"x"), ("d", b"x")))
    assert (queue.lost, queue.has_batch) == (3, False)


def test_unconfirmed_batch_repeats_its_gaps_but_not_its_events() -> None:
    queue = EventQueue()
    queue.count_lost("a", 2)
    queue.put("b", b"x")
    queue.unconfirmed(queue.take())
    assert (queue.take(), queue.lost) == (EventBatch({"a": 2, "b": 1}, ()), 3)


def test_suspected_gap_is_reported_without_a_later_event_and_is_not_counted() -> None:
    queue = EventQueue()
    queue.suspect_gap("a")
    assert queue.has_batch
    assert (queue.take().gaps, queue.lost) == ({"a": 1}, 0)
