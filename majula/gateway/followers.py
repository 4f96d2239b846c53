"""Subscriptions with `retained`: they get the stored values, and then every change that did not reach them live.

A gateway compares the two ways of a value by its version (`topics.versions`):

- A change of the table goes to the followers of its topic, unless they got that value or a later one live.
- While a topic has live values, its changes in the table wait. They could overtake live values, which would then be skipped.
- A live value that is not later than what the followers have is marked OUTDATED. It is still sent, because the client may have
  subscriptions without `retained`. The present value follows it, for clients that do not know the mark.

Live values of an older node have no version. When their topic is quiet, the payload of the last one is compared with the table.

A gateway remembers only the topics that had live values just now. Clients know what each of their subscriptions has got, also
on earlier connections, and drop the rest of a replay.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from math import inf

from msgspec.structs import replace

from majula.errors import TooLarge
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress
from majula.gateway.session import Session, SubscriptionKey
from majula.topics.matcher import Matcher
from majula.topics.retained import REMOVAL, RetainedCopy, place_of
from majula.topics.versions import VersionClock, version_of
from majula.wire.frames import encode_frame, encode_run, last_of_run, split_frame
from majula.wire.headers import OUTDATED, RETAINED, UNKNOWN_VERSION, Publish, Subscribe

QUIET_S = 0.5
"""How long changes of the table wait after a live value. With a `tick` in each second they are at most 1.5 s late."""

# A live value that is not in the table after this time was refused, or its node has gone.
_UNSTORED_S = 60.0
# Members of a queue group share the live values, so they follow the table only until the values under way at their start are in.
_MEMBER_S = 5.0
# Topics in each of the two tables of recent events. Beyond it a value may be sent twice, or a removal only live.
_RECENT_TOPICS = 65_536
# Retained values that wait for one client. Further ones are reported by SLOW. Each is a reference to a topic that exists anyway.
_BACKLOG = 1 << 18
# Topics looked up in one turn of the loop; they take 1 ms.
_LOOKUP_STEPS = 2_048
# Lists of changes that wait for one subscription. Beyond it all its topics are looked up again.
_LOOKUPS = 1_024


class _Follower:
    """A subscription with `retained`."""

    __slots__ = ("client", "key", "lookups", "number", "queue", "until", "wants_removals")

    def __init__(self, client: _Client, key: SubscriptionKey) -> None:
        self.client = client
        self.key = key
        self.queue = key[2]
        self.number = 0  # of its last SUBSCRIBE among all at this gateway
        self.until = inf
        self.wants_removals = False
        self.lookups: deque[Iterator[str | None]] = deque()


class _Client:
    """A session that has followers."""

    __slots__ = ("busy", "due", "followers", "session")

    def __init__(self, session: Session) -> None:
        self.session = session
        self.followers: dict[SubscriptionKey, _Follower] = {}
        self.busy: dict[_Follower, None] = {}  # those with lookups
        self.due: set[tuple[str, str]] = set()  # topic and queue group of the values in the outbox's backlog


class _Live:
    """The last live value of a topic that went to its followers."""

    __slots__ = ("at", "behind", "digest", "number", "sent_version", "stored_version", "version")

    def __init__(self, version: str, number: int, now: float) -> None:
        self.version = version
        self.digest: int | None = None  # of its payload, if it has no version; `version` is then that of an earlier value
        self.number = number  # followers with a higher one came later
        self.at = now
        self.stored_version = version
        self.sent_version = version  # the latest that any follower may have got from the table
        self.behind: set[int] = set()  # numbers of the sessions that lost it, or got an outdated value after it

    def has_reached(self, follower: _Follower) -> bool:
        return follower.number <= self.number and not follower.queue


_Changes = dict[tuple[_Follower, ...], list[str]]
"""Changed topics, by the followers that get them."""


class Followers:
    """The retained values of a gateway, and the subscriptions that follow them."""

    def __init__(self, *, egress: Egress, chores: Chores, clock: VersionClock) -> None:
        self.values = RetainedCopy()
        self._removals = RetainedCopy()
        self._egress = egress
        self._chores = chores
        self._clock = clock
        self._matcher: Matcher[_Follower] = Matcher()
        self._clients: dict[Session, _Client] = {}
        self._busy: dict[_Client, None] = {}
        self._live: dict[str, _Live] = {}
        self._vanished: dict[str, float] = {}  # when followed values left the table; their removals may be in a later part of it
        self._last_number = 0

    # --- subscriptions

    def add(self, session: Session, header: Subscribe, now: float) -> None:
        """Send the matching values, and follow them. If the subscription exists, they are sent again."""
        key = (header.topic, header.pattern, header.queue)
        client = self._clients.setdefault(session, _Client(session))
        follower = client.followers.get(key)
        if follower is None:
            follower = client.followers[key] = _Follower(client, key)
            self._matcher.add(header.topic, header.pattern, follower)
        self._last_number += 1
        follower.number = self._last_number
        follower.until = now + _MEMBER_S if header.queue else inf
        follower.wants_removals |= header.removals
        self._look_up_later(follower, self._topics_of(follower, with_removals=header.removals))

    def remove(self, session: Session, key: SubscriptionKey) -> None:
        """A subscription has ended, with or without `retained`."""
        client = self._clients.get(session)
        if client is None or key not in client.followers:
            return
        follower = client.followers.pop(key)
        self._matcher.remove(key[0], key[1], follower)
        client.busy.pop(follower, None)
        if not client.followers:
            client.due.clear()
            del self._clients[session]

    # --- live values

    def deliver(self, sessions: Sequence[Session], frame: bytes, count: int, now: float) -> None:
        """Send a publication with RETAIN to these subscribers.

        All get its version, because a client may have a subscription with `retained` whose SUBSCRIBE is still under way.
        """
        header, run = _split(frame)
        if not self._clock.accept(header.version):
            header = replace(header, version=UNKNOWN_VERSION)
            frame = _reframed(header, run, frame)
        clients = {one.client.session: one.client for one in self._followers_of(header.topic) if not one.queue}
        if clients:
            self._deliver_to_followers(clients.values(), header, run, frame, count, now)
        for session in sessions:
            if session not in clients:
                self._egress.publish(session, frame, count, now)

    def _deliver_to_followers(  # noqa: PLR0917 - the parts of one frame
        self, clients: Iterable[_Client], header: Publish, run: bytes, frame: bytes, count: int, now: float
    ) -> None:
        topic, version = header.topic, header.version
        live = self._live.get(topic)
        if live is None:
            # Number 0: no follower has got a live value yet, so replays go on.
            live = _Live(self._stored_version(topic), 0, now)
            if len(self._live) < _RECENT_TOPICS:
                self._live[topic] = live
        if version != UNKNOWN_VERSION and (version < live.version or version <= live.sent_version):
            frame = _reframed(replace(header, flags=header.flags | OUTDATED), run, frame)
            for client in clients:
                self._egress.publish(client.session, frame, count, now)
                if version < max(live.version, live.sent_version):
                    live.behind.add(client.session.number)
            return
        live.at = now
        live.number = self._last_number
        live.behind.clear()
        if version == UNKNOWN_VERSION:
            live.digest = hash(last_of_run(run))
        else:
            live.version, live.digest = version, None
        for client in clients:
            if self._egress.publish(client.session, frame, count, now):
                client.due.discard((topic, ""))
            else:
                live.behind.add(client.session.number)

    def tick(self, now: float) -> None:
        """Send what the followers of quiet topics have missed. Call it once a second."""
        changes: _Changes = {}
        for topic, live in [entry for entry in self._live.items() if now >= entry[1].at + QUIET_S]:
            if missing := self._settle(topic, live, now):
                changes.setdefault(missing, []).append(topic)
        self._announce(changes, now)
        self._vanished = {topic: at for topic, at in self._vanished.items() if now < at + _UNSTORED_S}

    def _settle(self, topic: str, live: _Live, now: float) -> tuple[_Follower, ...]:
        """Forget a live value once the table has caught up with it. Returns the followers that lack the stored value."""
        has_changed = live.stored_version > live.version
        has_caught_up = has_changed or (live.digest is None and live.stored_version == live.version)
        if has_caught_up or now >= live.at + _UNSTORED_S:
            del self._live[topic]
        if not has_caught_up:
            return ()
        if has_changed and (live.digest is None or live.digest != self._stored_digest(topic)):
            return tuple(
                one for one in self._followers_of(topic) if live.has_reached(one) or one.client.session.number in live.behind
            )
        if not live.behind:
            return ()
        return tuple(one for one in self._followers_of(topic) if one.client.session.number in live.behind)

    # --- the table

    def table_changed(self, entries: Mapping[str, bytes], removed: Iterable[str], now: float) -> None:
        """The table `retained` has changed."""
        for key in removed:
            if key.startswith(REMOVAL):
                self._removals.apply({}, [key.removeprefix(REMOVAL)])
            elif key in self.values:
                self.values.apply({}, [key])
                if self._followers_of(key) and len(self._vanished) < _RECENT_TOPICS:
                    self._vanished[key] = now
        changes: _Changes = {}
        for key, value in entries.items():
            sequence, node = place_of(value)
            self._clock.observe(sequence)
            topic = key.removeprefix(REMOVAL)
            if followers := self._followers_of(topic):
                followers = self._lacking(followers, topic, version_of(sequence, node), is_removal=topic != key)
            if followers:
                changes.setdefault(followers, []).append(topic)
            if live := self._live.get(topic):
                live.stored_version = version_of(sequence, node)
        self.values.apply(entries, ())
        self._removals.apply({key.removeprefix(REMOVAL): value for key, value in entries.items() if key.startswith(REMOVAL)}, ())
        self._announce(changes, now)

    def _lacking(self, followers: tuple[_Follower, ...], topic: str, version: str, *, is_removal: bool) -> tuple[_Follower, ...]:
        """The followers of a topic that get its next record at once."""
        if version == self._stored_version(topic):
            return ()
        had_value = self._vanished.pop(topic, None) is not None or topic in self.values
        if is_removal and not had_value:
            followers = tuple(one for one in followers if one.wants_removals)
        live = self._live.get(topic)
        return followers if live is None else tuple(one for one in followers if not live.has_reached(one))

    def _announce(self, changes: _Changes, now: float) -> None:
        for followers, topics in changes.items():
            for follower in followers:
                if now < follower.until:
                    self._look_up_later(follower, iter(topics))

    def _followers_of(self, topic: str) -> tuple[_Follower, ...]:
        return self._matcher.match(topic) if self._clients else ()

    def _stored_version(self, topic: str) -> str:
        """The version of a topic's value or removal; empty: it has neither."""
        return self.values.version(topic) or self._removals.version(topic)

    def _stored_digest(self, topic: str) -> int:
        frame = self.values.get(topic)
        return hash(b"" if frame is None else last_of_run(_split(frame)[1]))

    # --- lookups

    def has_lookups(self) -> bool:
        """Whether `look_up` has something to do."""
        return bool(self._busy)

    def look_up(self) -> None:
        """Find the values to send: some steps in each turn of the loop, one session after the other, so that no client delays the
        others."""
        left = _LOOKUP_STEPS
        while self._busy and left > 0:
            client = next(iter(self._busy))
            del self._busy[client]
            while client.busy and left > 0:
                follower = next(iter(client.busy))
                steps = list(islice(follower.lookups[0], left))
                if len(steps) < left:
                    follower.lookups.popleft()
                if not follower.lookups:
                    del client.busy[follower]
                left -= len(steps) + 1
                self._send_later(follower, filter(None, steps))
            if client.busy:
                self._busy[client] = None

    def _topics_of(self, follower: _Follower, *, with_removals: bool) -> Iterator[str | None]:
        subject, pattern, _ = follower.key
        topics = self.values.matching(subject, pattern=pattern)
        return chain(topics, self._removals.matching(subject, pattern=pattern)) if with_removals else topics

    def _look_up_later(self, follower: _Follower, topics: Iterator[str | None]) -> None:
        if len(follower.lookups) < _LOOKUPS:
            follower.lookups.append(topics)
        else:
            follower.lookups = deque([follower.lookups[0], self._topics_of(follower, with_removals=True)])
        follower.client.busy[follower] = None
        self._busy[follower.client] = None
        self._chores.are_due = True

    def _send_later(self, follower: _Follower, topics: Iterable[str]) -> None:
        client, session = follower.client, follower.client.session
        found = [
            (topic, follower.queue)
            for topic in topics
            if (topic, follower.queue) not in client.due and not (topic in self._live and self._live[topic].has_reached(follower))
        ]
        if not found:
            return
        if session.outbox.backlog + len(found) <= _BACKLOG:
            client.due.update(found)
            session.outbox.put_later(self._frames(client.due, found), len(found))
        else:
            session.outbox.count_dropped(len(found))
        if not session.is_dirty:
            self._egress.mark(session)

    def _frames(self, due: set[tuple[str, str]], found: list[tuple[str, str]]) -> Iterator[bytes]:
        """The values that are still due. Each is looked up when it is sent, so the client gets the newest."""
        for topic, queue in found:
            if (topic, queue) not in due:
                continue
            due.remove((topic, queue))
            version = self._stored_version(topic)
            if not version:
                continue
            if not queue and (live := self._live.get(topic)):
                live.sent_version = version
            frame = self.values.get(topic) or encode_frame(Publish(topic, flags=RETAINED), encode_run([b""]))
            header, run = _split(frame)
            yield _reframed(replace(header, queue=queue, version=version), run, frame)


def _split(frame: bytes) -> tuple[Publish, bytes]:
    header, run = split_frame(frame)
    assert isinstance(header, Publish)
    return header, run


def _reframed(header: Publish, run: bytes, frame: bytes) -> bytes:
    """The frame with another header. It stays as it is if the publisher's headers leave no room for that."""
    try:
        return encode_frame(header, run)
    except TooLarge:
        return frame
