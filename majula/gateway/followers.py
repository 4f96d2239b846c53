"""Subscriptions with `retained`: they get the stored values, and then every change that did not reach them live.

A gateway compares the two ways of a value by its version (`topics.versions`):

- A change of the table goes to the followers of its topic, unless they got that value or a later one live.
- While a topic has live values, its changes in the table wait. They could overtake live values, which would then be skipped.
- A live value that is not later than what the followers have is marked OUTDATED. It is still sent, because the client may have
  subscriptions without `retained`. The present value follows it, for clients that do not know the mark.

Live values of an older node have no version. When their topic is quiet, the payload of the last one is compared with the table.

A gateway remembers only the topics that had live values just now. Clients know what each of their subscriptions has got, also
on earlier connections, and drop the rest of a replay.

A removal goes to the followers that may have the value. If the gateway had no value, these are the reconnected clients that
hold the topic (`held_topics`), or have not said what they hold.

Stored values wait outside a client's queue, as one bit for each topic (`due_topics`). A frame is made when the client reads.

Work that grows with the followers is done by *jobs*: generators that yield the steps which they have taken. `look_up` runs them
for a bounded number of steps in each turn of the loop. So followers come and go while a job waits. Each SUBSCRIBE has a number,
by which the job knows who was there at the time of its event.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from math import inf
from typing import NamedTuple

from majula.gateway.bit_sets import Roster
from majula.gateway.chores import Chores, Job, Jobs
from majula.gateway.due_topics import DueTopics, TopicNumbers
from majula.gateway.egress import Egress
from majula.gateway.fanout import Audiences, Delivery
from majula.gateway.held_topics import HeldTopics
from majula.gateway.retained_frames import LiveFrame, StoredFrames
from majula.gateway.session import Session, SubscriptionKey
from majula.topics.matcher import Matcher
from majula.topics.names import TOPIC_BYTES, levels_match
from majula.topics.retained import REMOVAL, RetainedCopy, place_of
from majula.topics.versions import VersionClock, version_of
from majula.wire.headers import MAX_HELD_TOPICS, UNKNOWN_VERSION, Subscribe

QUIET_S = 0.5
"""How long changes of the table wait after a live value. With a `tick` in each second they are at most 1.5 s late."""

MAX_HELD_BY_CLIENT = 4 * MAX_HELD_TOPICS
"""The topics of one client in `HeldTopics`. Its further subscriptions get all removals."""

# A live value that is not in the table after this time was refused, or its node has gone.
_UNSTORED_S = 60.0
# Members of a queue group share the live values, so they follow the table only until the values under way at their start are in.
_MEMBER_S = 5.0
# Topics in each of the two tables of recent events. Beyond it a value may be sent twice, or a removal only live.
_RECENT_TOPICS = 65_536
# Retained values that wait for one client. Further ones are reported by SLOW.
_BACKLOG = 1 << 18
# The topics that a job looks up before it yields, and what such a portion costs beside them.
_PORTION_TOPICS = 120
_PORTION_STEPS = 8


class _Follower:
    """A subscription with `retained`."""

    __slots__ = ("due", "first_number", "has_ended", "has_named", "key", "number", "queue", "session", "until", "wants_removals")

    def __init__(self, session: Session, key: SubscriptionKey, number: int, due: DueTopics) -> None:
        self.session = session
        self.key = key
        self.queue = key[2]
        self.first_number = number  # of its first SUBSCRIBE among all at this gateway
        self.number = number  # of its last one
        self.due = due  # the topics in the outbox's backlog
        self.until = inf
        self.wants_removals = False  # all of them
        self.has_named = False  # the topics whose removals it wants
        self.has_ended = False


class _Client:
    """A session that has followers."""

    __slots__ = ("due", "followers", "held_count", "replays")

    def __init__(self, due: DueTopics) -> None:
        self.followers: dict[SubscriptionKey, _Follower] = {}
        self.replays: dict[_Follower, Job] = {}
        self.due = due  # its followers outside queue groups share it, as one frame serves them all
        self.held_count = 0


class _Recipients(NamedTuple):
    """The followers that get a change, by the numbers of their SUBSCRIBE."""

    after: int
    """Followers up to this number wait until the topic is quiet."""
    until: int
    """Later followers find the change in their replay."""
    is_for_holders: bool = False
    """The change removes a value that this gateway did not have."""

    def includes(self, follower: _Follower) -> bool:
        return follower.first_number <= self.until and (follower.number > self.after or bool(follower.queue))

    def merged(self, later: _Recipients) -> _Recipients:
        """The recipients of two changes of one topic."""
        return _Recipients(later.after, max(self.until, later.until), self.is_for_holders and later.is_for_holders)


class _Subject:
    """The followers of one topic or pattern, and the changes that wait for them."""

    __slots__ = ("changed_at", "changes", "followers", "members", "untracked_number")

    def __init__(self) -> None:
        self.followers: dict[int, _Follower] = {}  # by the number of the session
        self.members: dict[_Follower, None] = {}  # of queue groups
        self.changes: dict[str, _Recipients] = {}
        self.changed_at = 0.0  # the time of the oldest of `changes`
        self.untracked_number = 0  # followers up to it may have got a value of which the gateway has no record


class _Live:
    """The last live value of a topic that went to its followers."""

    __slots__ = (
        "at",
        "behind",
        "digest",
        "fanout_sequence",
        "number",
        "outdated_number",
        "roster",
        "sent_version",
        "stored_version",
        "values",
        "version",
    )

    def __init__(self, version: str, roster: Roster, now: float) -> None:
        self.version = version
        self.digest: int | None = None  # of its payload, if it has no version; `version` is then that of an earlier value
        self.number = 0  # followers with a higher one came later, and follow the table
        self.outdated_number = 0  # followers up to it got an outdated value afterwards
        self.at = now
        self.stored_version = version
        self.sent_version = version  # the latest that any follower may have got from the table
        self.behind = 0  # the sessions that lost it, as bits of `roster`
        self.roster = roster
        self.values = 0  # how often `advance` was called
        self.fanout_sequence = 0  # of the topic's last frame for a crowd

    def advance(self, value: LiveFrame, number: int, roster: Roster, now: float) -> None:
        """A later value goes to the followers up to this number."""
        self.at = now
        self.values += 1
        self.number = number
        self.outdated_number = 0
        self.behind = 0
        self.roster = roster
        if value.header.version == UNKNOWN_VERSION:
            self.digest = value.digest()
        else:
            self.version = value.header.version
            self.digest = None


class Followers:
    """The retained values of a gateway, and the subscriptions that follow them."""

    def __init__(self, *, egress: Egress, chores: Chores, clock: VersionClock) -> None:
        self.values = RetainedCopy()
        self._removals = RetainedCopy()
        self._stored = StoredFrames(self.values, self._removals)
        self._held = HeldTopics()
        self._numbers = TopicNumbers(self._is_stored)
        self._roster = Roster()
        self._egress = egress
        self._clock = clock
        self._matcher: Matcher[_Subject] = Matcher()
        self._subjects: dict[tuple[str, bool], _Subject] = {}
        self._clients: dict[Session, _Client] = {}
        self._live: dict[str, _Live] = {}
        self._vanished: dict[str, float] = {}  # when followed values left the table; their removals may be in a later part of it
        self._last_number = 0
        # Each kind has its own steps, so that a crowd of newcomers and a flood of changes do not hold each other up.
        self._replays = Jobs(chores)
        self._announcements = Jobs(chores)
        self._sweeps = Jobs(chores)

    def has_lookups(self) -> bool:
        """Whether `look_up` has something to do."""
        return bool(self._replays.waiting or self._announcements.waiting or self._sweeps.waiting)

    def look_up(self) -> None:
        """Find some of the values to send. Call it in each turn of the loop."""
        if self.has_lookups():
            self._sweeps.run()
            self._replays.run()
            self._announcements.run()

    # --- subscriptions

    def add(self, session: Session, header: Subscribe, now: float) -> None:
        """Send the matching values, and follow them. If the subscription exists, they are sent again."""
        self._last_number += 1
        key = (header.topic, header.pattern, header.queue)
        client = self._clients.get(session)
        if client is None:
            client = self._clients[session] = _Client(DueTopics(self._numbers))
        follower = client.followers.get(key) or self._add_follower(client, session, key)
        follower.number = self._last_number
        follower.until = now + _MEMBER_S if header.queue else inf
        if header.removals:
            if self._note_held(client, follower, header.held):
                follower.has_named = True
            else:
                follower.wants_removals = True
        topics = self.values.matching(header.topic, pattern=header.pattern)
        if header.removals or follower in client.replays:  # the replay that this one replaces may still owe removals
            topics = chain(topics, self._removals_for(follower))
        client.replays[follower] = self._send(follower, topics)
        self._replays.start(client, _replay(client))

    def remove(self, session: Session, key: SubscriptionKey) -> None:
        """A subscription has ended, with or without `retained`."""
        client = self._clients.get(session)
        if client is None or key not in client.followers:
            return
        follower = client.followers.pop(key)
        follower.has_ended = True
        client.replays.pop(follower, None)
        client.held_count -= self._held.remove_holder(follower)
        if not client.followers:
            client.due.clear()
            del self._clients[session]
            self._replays.waiting.pop(client, None)
        topic, pattern, queue = key
        subject = self._subjects[topic, pattern]
        if queue:
            follower.due.clear()
            del subject.members[follower]
        else:
            del subject.followers[session.number]
        if not subject.followers and not subject.members:
            del self._subjects[topic, pattern]
            self._matcher.remove(topic, pattern, subject)
            self._announcements.waiting.pop(subject, None)

    def _add_follower(self, client: _Client, session: Session, key: SubscriptionKey) -> _Follower:
        topic, pattern, queue = key
        due = DueTopics(self._numbers) if queue else client.due
        follower = client.followers[key] = _Follower(session, key, self._last_number, due)
        subject = self._subjects.get((topic, pattern))
        if subject is None:
            subject = self._subjects[topic, pattern] = _Subject()
            self._matcher.add(topic, pattern, subject)
        if queue:
            subject.members[follower] = None
        else:
            subject.followers[session.number] = follower
        return follower

    def _note_held(self, client: _Client, follower: _Follower, held: Sequence[str] | None) -> bool:
        """Remember the topics that a follower holds. False: it does not name them, or they are beyond a bound."""
        if held is None or len(held) > MAX_HELD_TOPICS:
            return False
        # A longer name is no topic, and would only take memory.
        absent = [topic for topic in held if topic not in self.values and len(topic) <= TOPIC_BYTES]
        if client.held_count + len(absent) > MAX_HELD_BY_CLIENT:
            return False
        added = self._held.add(follower, absent)
        if added is None:
            return False
        client.held_count += added
        return True

    def _removals_for(self, follower: _Follower) -> Iterator[str | None]:
        """The removed topics of a replay. Yields None for each step that found nothing."""
        subject, pattern, _ = follower.key
        if follower.wants_removals:
            yield from self._removals.matching(subject, pattern=pattern)
            return
        levels = subject.split(".")
        for topic in self._held.topics_of(follower):
            if topic not in self._removals:
                yield None
                continue
            # The client's rights were checked only for the subject, and it can name any topic.
            is_matching = levels_match(levels, topic.split(".")) if pattern else topic == subject
            yield topic if is_matching else None

    def _subjects_of(self, topic: str) -> tuple[_Subject, ...]:
        return self._matcher.match(topic) if self._subjects else ()

    def _is_stored(self, topic: str) -> bool:
        return topic in self.values or topic in self._removals

    # --- live values

    def deliver(self, sessions: Sequence[Session], frame: bytes, count: int, now: float) -> None:
        """Send a publication with RETAIN to these subscribers.

        All get its version, because a client may have a subscription with `retained` whose SUBSCRIBE is still under way.
        """
        value = LiveFrame(frame, self._clock)
        delivery = self._judge(value, count, now)
        for session in sessions:
            if delivery is None:
                self._egress.publish(session, value.frame, count, now)
            else:
                delivery.deliver(session, value.frame, now)

    def deliver_to_crowd(self, audiences: Audiences, frame: bytes, count: int, now: float) -> None:
        """Like `deliver`, but the sessions get the publication from `fanout`."""
        fanout = self._egress.fanout
        value = LiveFrame(frame, self._clock)
        # A value that the round drops leaves no record here, so its followers get it from the table.
        delivery = self._judge(value, count, now) if fanout.has_room() else None
        fanout.publish(audiences, value.frame, count, delivery)
        if live := self._live.get(value.header.topic):
            live.fanout_sequence = fanout.last_sequence

    def _judge(self, value: LiveFrame, count: int, now: float) -> Delivery | None:
        """Compare a live value with what the followers have, and record it. None: its topic has no followers."""
        version = value.header.version
        live = self._live_of(value.header.topic, now)
        if live is None:
            return None
        if version != UNKNOWN_VERSION and (version < live.version or version <= live.sent_version):
            if version < max(live.version, live.sent_version, live.stored_version):
                live.outdated_number = self._last_number
            return Delivery(partial(self._deliver_outdated, value, count))
        live.advance(value, self._last_number, self._roster, now)
        topic = value.header.topic
        place = live.values

        def deliver_new(session: Session, frame: bytes, now: float) -> None:
            if self._egress.publish(session, frame, count, now):
                if session.outbox.backlog and session in self._clients:
                    self._clients[session].due.discard(topic)
            elif place == live.values:  # Otherwise a later value is on its way.
                live.behind |= live.roster.bit_of(session.number)

        return Delivery(deliver_new, is_uniform=True)

    def _deliver_outdated(self, value: LiveFrame, count: int, session: Session, frame: bytes, now: float) -> None:
        if any(session.number in subject.followers for subject in self._subjects_of(value.header.topic)):
            frame = value.outdated
        self._egress.publish(session, frame, count, now)

    def _live_of(self, topic: str, now: float) -> _Live | None:
        """Find or make the record of a topic's live values. None: the topic has no followers."""
        if not any(subject.followers for subject in self._subjects_of(topic)):
            return None
        live = self._live.get(topic)
        if live is None:
            live = _Live(self._stored.version(topic), self._roster, now)
            if len(self._live) < _RECENT_TOPICS:
                self._live[topic] = live
            else:
                self._lose_track(topic)
        return live

    def tick(self, now: float) -> None:
        """Begin to send what the followers of quiet topics have missed. Call it once a second."""
        self._stored.clear_cache()
        self._roster = Roster()  # A roster never forgets a session, so it serves only the values of one second.
        if self._live or self._vanished or self._numbers.topics:
            self._sweeps.start(self, self._sweep(now))

    def _sweep(self, now: float) -> Job:
        for topic in list(self._live):
            live = self._live[topic]
            # While the value waits in a round, it is not known which followers will lose it.
            if now >= live.at + QUIET_S and self._egress.fanout.is_delivered(live.fanout_sequence):
                yield from self._settle(topic, live, now)
            yield _PORTION_STEPS
        for topic in list(self._vanished):
            if now >= self._vanished.get(topic, inf) + _UNSTORED_S:
                del self._vanished[topic]
                self._lose_track(topic)
            yield _PORTION_STEPS
        yield from self._numbers.sweep()

    def _settle(self, topic: str, live: _Live, now: float) -> Job:
        """Forget a live value once the table has caught up with it, and send the stored value to the followers that lack it."""
        has_changed = live.stored_version > live.version
        has_caught_up = has_changed or (live.digest is None and live.stored_version == live.version)
        if not has_caught_up:
            if now >= live.at + _UNSTORED_S:
                del self._live[topic]
                self._lose_track(topic)
            return
        del self._live[topic]
        lacking_until = live.outdated_number
        if has_changed and (live.digest is None or live.digest != self._stored.digest(topic)):
            lacking_until = max(lacking_until, live.number)
        if lacking_until:
            self._announce(topic, _Recipients(0, lacking_until), now)
        for subject in self._subjects_of(topic):
            for follower in map(subject.followers.get, live.roster.sessions_in(live.behind)):
                if follower is not None and follower.first_number > lacking_until:
                    yield from self._send(follower, iter([topic]))
                yield 1

    def _lose_track(self, topic: str) -> None:
        """The followers of this topic may have a value that the gateway forgets, and that they could not name."""
        if topic not in self.values:
            for subject in self._subjects_of(topic):
                subject.untracked_number = self._last_number

    # --- the table

    def table_changed(self, entries: Mapping[str, bytes], removed: Iterable[str], now: float) -> None:
        """The table `retained` has changed. The work does not depend on the number of followers."""
        for key in removed:
            topic = key.removeprefix(REMOVAL)
            self._stored.invalidate(topic)
            self._numbers.note_left(topic)
            if topic != key:
                self._removals.apply({}, [topic])
            elif topic in self.values:
                self.values.apply({}, [topic])
                if len(self._vanished) >= _RECENT_TOPICS:
                    self._lose_track(topic)
                elif self._subjects_of(topic):
                    self._vanished[topic] = now
        for key, value in entries.items():
            sequence, node = place_of(value)
            self._clock.observe(sequence)
            topic = key.removeprefix(REMOVAL)
            self._stored.invalidate(topic)
            if topic == key:
                self._held.remove_topic(topic)
            live = self._live.get(topic)
            if live is not None:
                live.stored_version = version_of(sequence, node)
            if self._subjects_of(topic) and version_of(sequence, node) != self._stored.version(topic):
                had_value = self._vanished.pop(topic, None) is not None or topic in self.values
                is_for_holders = topic != key and not had_value
                if is_for_holders and topic in self._removals:
                    self._lose_track(topic)  # A client may hold a value from between the two removals.
                self._announce(topic, _Recipients(live.number if live else 0, self._last_number, is_for_holders), now)
        self.values.apply(entries, ())
        self._removals.apply({key.removeprefix(REMOVAL): value for key, value in entries.items() if key.startswith(REMOVAL)}, ())

    def _announce(self, topic: str, recipients: _Recipients, now: float) -> None:
        """Note a change for the followers of its topic. It merges with an earlier change that still waits."""
        for subject in self._subjects_of(topic):
            if not subject.changes:
                subject.changed_at = now
                self._announcements.start(subject, self._send_changes(subject))
            earlier = subject.changes.get(topic)
            subject.changes[topic] = recipients if earlier is None else earlier.merged(recipients)

    def _send_changes(self, subject: _Subject) -> Job:
        """Go round the followers of a subject with all changes that wait. Those that come meanwhile make the next round."""
        while subject.changes:
            changes = subject.changes
            changed_at = subject.changed_at
            subject.changes = {}
            topics: dict[_Recipients, list[str]] = {}
            held: dict[_Recipients, list[str]] = {}
            for topic, recipients in changes.items():
                topics.setdefault(recipients, []).append(topic)
                if topic in self._held:
                    held.setdefault(recipients, []).append(topic)
                yield 1
            for follower in [*subject.followers.values(), *subject.members]:
                is_untracked = follower.has_named and follower.first_number <= subject.untracked_number
                for recipients, changed in topics.items():
                    yield 1
                    if changed_at >= follower.until or not recipients.includes(follower):
                        continue
                    if not recipients.is_for_holders or follower.wants_removals or is_untracked:
                        yield from self._send(follower, iter(changed))
                    elif follower.has_named and recipients in held:
                        yield from self._send(follower, self._held.select(follower, held[recipients]))

    # --- sending stored values

    def _send(self, follower: _Follower, topics: Iterator[str | None]) -> Job:
        """Put these topics into the backlog of a follower's outbox. None stands for a step that found nothing."""
        while not follower.has_ended and (portion := list(islice(topics, _PORTION_TOPICS))):
            found = list(filter(None, portion))
            if self._live and not follower.queue:
                found = [topic for topic in found if topic not in self._live or follower.number > self._live[topic].number]
            if found:
                self._put_later(follower, found)
            yield _PORTION_STEPS + len(portion)

    def _put_later(self, follower: _Follower, topics: list[str]) -> None:
        session = follower.session
        outbox = session.outbox
        due = follower.due
        if outbox.backlog + len(topics) > _BACKLOG:
            outbox.count_dropped(sum(1 for topic in topics if topic not in due))
        elif due.is_in_use:
            outbox.backlog += due.add(topics)  # The outbox has an iterator of `due` already, which finds these too.
        else:
            outbox.put_later(self._frames(due, follower.queue), due.add(topics))
        if not session.is_dirty:
            self._egress.mark(session)

    def _frames(self, due: DueTopics, queue: str) -> Iterator[bytes]:
        """The values that are still due. Each is looked up when it is sent, so the client gets the newest."""
        for topic in due.take():
            stored = self._stored.find(topic, queue)
            if stored is None:
                continue
            version, frame = stored
            if not queue and (live := self._live.get(topic)):
                live.sent_version = version
            yield frame
        due.clear()


def _replay(client: _Client) -> Job:
    """The replays of one client, one after the other. They are one job, so that a client with many delays no other client."""
    while client.replays:
        follower, replay = next(iter(client.replays.items()))
        steps = next(replay, None)
        if steps is None:
            del client.replays[follower]
        yield steps or _PORTION_STEPS
