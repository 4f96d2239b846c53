"""Count the messages that JetStream has deleted before their first delivery. The servers do not report them.

Each delivery raises a consumer's own sequence by one. If its place in the stream has moved further, it has skipped messages.
Repeated deliveries can hide some of those, so the count is a lower bound.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from typing import Any, NamedTuple

from majula.store.settings import StoreSettings


class _Place(NamedTuple):
    """How far a consumer has come."""

    passed: int
    """No message up to this sequence waits for its first delivery."""
    deliveries: int
    """The consumer's own sequence."""


class UnreadCount:
    """Compares each look at a stream with the one before."""

    def __init__(self, settings: StoreSettings) -> None:
        self._is_queue = settings.kind == "queue"
        self._deletes = not self._is_queue or bool(settings.max_age_s)
        self._places: dict[tuple[str, str], _Place] = {}
        self.total = 0
        """Messages that were deleted unread since the first look."""
        self.last_at = -inf
        """When `total` has risen; -inf: never."""

    def created(self, consumer: Mapping[str, Any]) -> None:
        """This node has created a consumer, and the next look comes up to a second later."""
        if self._is_queue:
            self._places.clear()  # it may finish messages and be forgotten before that look
        else:
            self._places.setdefault(_key(consumer), _place_of(consumer))

    def purged(self) -> None:
        """This node has deleted messages on purpose, so the next look is compared with none."""
        self._places.clear()

    def look(self, stream: Mapping[str, Any], consumers: Sequence[Mapping[str, Any]], now: float) -> None:
        """Note the answers to `STREAM.INFO`, and to a later `CONSUMER.LIST`."""
        if not self._deletes:
            return
        state = stream["state"]
        gone = max(state["first_seq"] - 1, 0)
        readers = self._readers(stream, consumers)
        before = self._places
        self._places = {}
        lost = 0
        for key, (place, waiting) in readers.items():
            passed = max(place.passed, gone)
            former = before.get(key, _Place(passed, place.deliveries))
            delivered = max(place.deliveries - former.deliveries, 0)
            skipped = passed - former.passed - delivered
            deleted_ahead = gone - max(former.passed, place.passed)
            lost = max(lost, skipped, deleted_ahead)
            if self._is_queue or state.get("num_deleted"):  # gaps: a former consumer has finished messages, or they were deleted
                passed = max(passed, state["last_seq"] - waiting)
            self._places[key] = _Place(max(passed, former.passed), max(place.deliveries, former.deliveries))
        if lost:
            self.total += lost
            self.last_at = now

    def _readers(
        self, stream: Mapping[str, Any], consumers: Sequence[Mapping[str, Any]]
    ) -> dict[tuple[str, str], tuple[_Place, int]]:
        """For each consumer that should get all messages: its place, and how many wait for their first delivery."""
        if self._is_queue and not consumers:  # its messages wait for whoever comes
            return {("", stream["created"]): (_Place(0, 0), stream["state"]["messages"])}
        return {_key(consumer): (_place_of(consumer), consumer["num_pending"]) for consumer in consumers if _reads_all(consumer)}


def _key(consumer: Mapping[str, Any]) -> tuple[str, str]:
    return consumer["name"], consumer["created"]


def _place_of(consumer: Mapping[str, Any]) -> _Place:
    return _Place(consumer["delivered"]["stream_seq"], consumer["delivered"]["consumer_seq"])


def _reads_all(consumer: Mapping[str, Any]) -> bool:
    """Whether a consumer should get all messages. Consumers of other NATS clients may skip messages on purpose."""
    config = consumer["config"]
    is_filtered = config.get("filter_subject") or config.get("filter_subjects") or config["deliver_policy"] == "last_per_subject"
    return bool(config.get("durable_name")) and not is_filtered
