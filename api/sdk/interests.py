"""Finds the subscriptions of a received run of messages.

A gateway sends a message once to a client, however many of its subscriptions match, and once for each membership in a queue
group. The client finds its subscriptions itself. The result is cached by the bytes of the frame's header, so a stream of messages
on one topic is matched once.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from functools import lru_cache
from itertools import count
from typing import Protocol

from majula.api.sdk.last_values import LastValues
from majula.api.sdk.message import Message
from majula.topics.names import levels_match
from majula.wire.headers import OUTDATED, RETAIN, RETAINED, Publish

_log = logging.getLogger("majula.sdk")

_MAX_ROUTES = 4_096

HeldBySubscription = dict[tuple[str, bool, str], set[str]]
"""Topics, by the `topic`, `pattern` and `queue` of a subscription."""


class Wanted(Protocol):
    """The parts of a subscription that matter here."""

    @property
    def topic(self) -> str: ...
    @property
    def pattern(self) -> bool: ...
    @property
    def queue(self) -> str: ...
    @property
    def wants_retained(self) -> bool: ...
    @property
    def dropped(self) -> int: ...
    def take(self, messages: list[Message]) -> None: ...


def is_pattern(topic: str) -> bool:
    """Whether `topic` contains a wildcard. A misplaced one counts, too, so that the gateway refuses it. As a literal topic it
    would wait forever."""
    return "*" in topic or ">" in topic


_MQTT = {"+": "*", "#": ">"}


def pattern_meant_by(topic: str) -> str:
    """The pattern for a topic with the wildcards of MQTT or AMQP, such as `home/#`; empty: it has none."""
    levels = topic.replace("/", ".").split(".")
    return ".".join(_MQTT.get(level, level) for level in levels) if not _MQTT.keys().isdisjoint(levels) else ""


@lru_cache(maxsize=1_024)  # one line for a topic, however often it is used
def warn_subscriber(topic: str) -> None:
    """Log that a subscription to a literal topic looks like one to a pattern."""
    if meant := pattern_meant_by(topic):
        _log.warning("topic.literal topic=%s: this is one topic and no pattern; the pattern is %s", topic, meant)


@lru_cache(maxsize=1_024)
def warn_publisher(topic: str) -> None:
    """Log that a topic of a publication looks like a pattern."""
    if {"*", ">", *_MQTT} & {*topic.replace("/", ".").split(".")}:
        _log.warning("topic.literal topic=%s: a message goes to one topic, here the one with this very name", topic)


class NewsFilter:
    """Gives the retained values with one header to a subscription, unless it has them or later ones."""

    __slots__ = ("_header", "_last_values", "_wanted")

    def __init__(self, wanted: Wanted, last_values: LastValues, header: Publish) -> None:
        self._wanted = wanted
        self._last_values = last_values
        self._header = header

    def take(self, messages: list[Message]) -> None:
        if not messages or self._header.flags & OUTDATED or not self._last_values.admit(self._header, messages[-1].data):
            return
        dropped = self._wanted.dropped
        self._wanted.take(messages)
        if self._wanted.dropped > dropped:
            self._last_values.lost(self._header.topic)


class Route[W: Wanted]:
    """The subscriptions for runs with one header.

    everyone: subscriptions that get every run. groups: queue groups; the members of each take turns.
    """

    __slots__ = ("_turn", "everyone", "groups", "header", "retained")

    def __init__(
        self, header: Publish, everyone: tuple[W | NewsFilter, ...], groups: tuple[tuple[W | NewsFilter, ...], ...]
    ) -> None:
        self.header = header
        self.retained = bool(header.flags & RETAINED)
        self.everyone = everyone
        self.groups = groups
        self._turn: Iterator[int] = count()

    def targets(self) -> tuple[W | NewsFilter, ...]:
        """The subscriptions that get the next run."""
        if not self.groups:
            return self.everyone
        turn = next(self._turn)
        return self.everyone + tuple(members[turn % len(members)] for members in self.groups)


class Interests[W: Wanted]:
    """The subscriptions of one client, and the routes that were found for them."""

    def __init__(self) -> None:
        self._literal: dict[str, list[W]] = {}
        self._patterns: list[tuple[list[str], W]] = []
        self.routes: dict[bytes, Route[W]] = {}
        self._matches: dict[str, list[W]] = {}  # by topic, for headers that do not repeat
        self._last_values: dict[W, LastValues] = {}

    def __iter__(self) -> Iterator[W]:
        for wanted in self._literal.values():
            yield from wanted
        for _, one in self._patterns:
            yield one

    def is_empty(self) -> bool:
        return not self._literal and not self._patterns

    def add(self, wanted: W) -> None:
        self.routes.clear()
        self._matches.clear()
        if wanted.wants_retained:
            self._last_values[wanted] = LastValues()
        if wanted.pattern:
            self._patterns.append((wanted.topic.split("."), wanted))
        else:
            self._literal.setdefault(wanted.topic, []).append(wanted)

    def remove(self, wanted: W) -> None:
        """Remove a subscription, if it is there."""
        self.routes.clear()
        self._matches.clear()
        self._last_values.pop(wanted, None)
        if wanted.pattern:
            self._patterns = [entry for entry in self._patterns if entry[1] is not wanted]
            return
        left = [one for one in self._literal.get(wanted.topic, ()) if one is not wanted]
        if left:
            self._literal[wanted.topic] = left
        else:
            self._literal.pop(wanted.topic, None)

    def same(self, topic: str, pattern: bool, queue: str) -> list[W]:
        """The subscriptions that the gateway treats as one."""
        found = self._literal.get(topic, []) if not pattern else [one for _, one in self._patterns if one.topic == topic]
        return [one for one in found if one.queue == queue]

    def held_topics(self) -> HeldBySubscription:
        """The topics of the retained values that the subscriptions hold. Those that are one to the gateway share an entry."""
        held: HeldBySubscription = {}
        for wanted, last_values in self._last_values.items():
            held.setdefault((wanted.topic, wanted.pattern, wanted.queue), set()).update(last_values.held_topics())
        return held

    def route(self, head: bytes, header: Publish) -> Route[W]:
        """Find and cache the route of frames whose header is `head`."""
        found = self._matching(header.topic, is_kept=bool(header.version))
        if header.flags & RETAINED:
            if header.version:  # a gateway without versions does not name the queue group
                found = [one for one in found if one.queue == header.queue]
            else:
                self.routes.clear()  # so that the topic's next plain message is noted
            return Route(header, tuple(self._target(one, header) for one in found if one.wants_retained), ())
        targets = tuple(self._target(one, header) if one.wants_retained else one for one in found if one.queue == header.queue)
        route: Route[W] = Route(header, (), (targets,)) if header.queue and targets else Route(header, targets, ())
        if not header.version:
            if len(self.routes) >= _MAX_ROUTES:
                self.routes.clear()
            self.routes[head] = route
        return route

    def _matching(self, topic: str, *, is_kept: bool) -> list[W]:
        found = self._matches.get(topic)
        if found is None:
            levels = topic.split(".")
            found = list(self._literal.get(topic, ()))
            found += [one for pattern, one in self._patterns if levels_match(pattern, levels)]
            if is_kept:
                if len(self._matches) >= _MAX_ROUTES:
                    self._matches.clear()
                self._matches[topic] = found
        return found

    def _target(self, wanted: W, header: Publish) -> W | NewsFilter:
        """What takes the runs with this header for a subscription with `retained`."""
        last_values = self._last_values[wanted]
        if header.flags & (RETAIN | RETAINED):
            return NewsFilter(wanted, last_values, header)
        last_values.note_plain(header.topic)
        return wanted
