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
    """passed: no message up to this sequence waits for its first delivery. deliveries: the consumer's own sequence."""

    passed: int
    deliveries: int


class UnreadCount:
    """Compares each look at a stream with the one before.

    Attributes:
        total: since the first look. last_at: when it has risen; -inf: never.
    """

    def __init__(self, settings: StoreSettings) -> None:
        self._is_queue = settings.kind == "queue"
        self._deletes = not self._is_queue or bool(settings.max_age_s)
        self._places: dict[tuple[str, str], _Place] = {}
        self.total = 0
        self.last_at = -inf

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
        readers = {_key(one): (_place_of(one), one["num_pending"]) for one in consumers if _reads_all(one)}
        if self._is_queue and not consumers:  # its messages wait for whoever comes
            readers = {("", stream["created"]): (_Place(0, 0), state["messages"])}
        before, self._places = self._places, {}
        lost = 0
        for key, (place, waiting) in readers.items():
            passed = max(place.passed, gone)
            former = before.get(key, _Place(passed, place.deliveries))
            skipped = passed - former.passed - max(place.deliveries - former.deliveries, 0)
            lost = max(lost, skipped, gone - max(former.passed, place.passed))
            if self._is_queue or state.get("num_deleted"):  # gaps: a former consumer has finished messages, or they were deleted
                passed = max(passed, state["last_seq"] - waiting)
            self._places[key] = _Place(max(passed, former.passed), max(place.deliveries, former.deliveries))
        if lost:
            self.total += lost
            self.last_at = now


def _key(consumer: Mapping[str, Any]) -> tuple[str, str]:
    return consumer["name"], consumer["created"]


def _place_of(consumer: Mapping[str, Any]) -> _Place:
    return _Place(consumer["delivered"]["stream_seq"], consumer["delivered"]["consumer_seq"])


def _reads_all(consumer: Mapping[str, Any]) -> bool:
    """Consumers of other NATS clients may skip messages on purpose."""
    config = consumer["config"]
    is_filtered = config.get("filter_subject") or config.get("filter_subjects") or config["deliver_policy"] == "last_per_subject"
    return bool(config.get("durable_name")) and not is_filtered
