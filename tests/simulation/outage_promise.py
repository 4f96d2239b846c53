"""What `outages` demands for each subscriber that has stayed connected through an episode of faults.

1. No publication arrives twice, or after a later one of the same session.
2. A publication arrives, or a notice comes after it was published. The counts add up to the losses.
   A count may be unknown only after the crash of a gateway or a restart of its own node, or `COUNTED_S` beyond `catch_up_s`.
3. Nothing is lost if the faults last no longer than `catch_up_s`, and no gateway restarts at either end. Nor is anything told.
4. A gateway that has just started loses nothing if the faults end within `START_S`.

`Episode.may_vanish` has the only exceptions to 2.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf

from majula.gateway.mesh.outages import COUNTED_S
from majula.link.dialing import MAX_PAUSE_S

from .outage_clients import Publication, Subscriber
from .outage_nodes import Gateway, Node

# A starting gateway keeps its publications for 30 s. Dialing and routing need the rest of that time.
START_S = 18.0
# On a working path, a publication and the MARK that counts it arrive within this time.
IN_FLIGHT_S = 1.5


@dataclass(frozen=True)
class Crash:
    """The end of a gateway whose node goes on. `linked` has the nodes to which a path worked at that moment."""

    gateway: Gateway
    at: float
    linked: set[str]

    def is_on_path(self, publication: Publication, subscriber: Subscriber) -> bool:
        """Return whether this was the publisher's gateway, or the ingress gateway in front of the subscriber's."""
        if self.gateway.node is publication.gateway.node:
            return self.gateway is publication.gateway
        return self.gateway.node is subscriber.gateway.node and self.gateway.role < subscriber.gateway.role


@dataclass
class Episode:
    """Some faults between two calm times.

    Attributes:
        log: all publications of the run.
        began_at: the end of the last calm time.
        first_fault_at, mended_at: the beginning of the first fault, and the end of the last.
        halts: the nodes that have stopped, each with the time.
    """

    log: list[Publication]
    catch_up_s: float
    began_at: float
    first_fault_at: float = inf
    mended_at: float = 0.0
    crashes: list[Crash] = field(default_factory=list)
    halts: list[tuple[Node, float]] = field(default_factory=list)

    def problems(self, subscriber: Subscriber) -> Iterator[str]:
        yield from self._disorder(subscriber)
        if not subscriber.gateway.is_alive:
            return
        received = set(subscriber.received)
        missing = [sent for sent in self.log if sent.topic in subscriber.topics and sent.number not in received]
        lost = [sent for sent in missing if sent.at >= self.began_at and not self.may_vanish(sent, subscriber)]
        yield from self._untold(subscriber, lost)
        for publication in lost:
            if self.must_arrive(publication, subscriber):
                yield f"needless loss: {subscriber} lacks {publication}"
        yield from self._untrue_notices(subscriber, missing)

    def may_vanish(self, publication: Publication, subscriber: Subscriber) -> bool:
        """Return whether the promise allows this publication to be lost without a notice."""
        source = publication.gateway.node
        target = subscriber.gateway.node
        # The subscription was not confirmed yet, or was made while the publisher's node was unreachable.
        if publication.at <= subscriber.active_at.get(source.name, inf):
            return True
        for node, halted_at in self.halts:
            if node is source:
                # The publisher's node restarts, and forgets what it has kept.
                if self.first_fault_at - IN_FLIGHT_S <= publication.at <= halted_at:
                    return True
                # It also forgets the subscribers, and learns of them too late.
                if halted_at < publication.at and self._precedes_late_link(publication, subscriber):
                    return True
        for crash in self.crashes:
            # A gateway at either end crashes with the publication in flight, while the path works.
            is_in_flight = crash.is_on_path(publication, subscriber) and abs(publication.at - crash.at) <= IN_FLIGHT_S
            if is_in_flight and {source.name, target.name} <= crash.linked:
                return True
        return False

    def must_arrive(self, publication: Publication, subscriber: Subscriber) -> bool:
        """Return whether a notice is no substitute for this publication."""
        gateway = publication.gateway
        target = subscriber.gateway.node
        if gateway.node is target or publication.at < self.first_fault_at - IN_FLIGHT_S:
            return True
        if (
            not self.catch_up_s
            or not gateway.is_alive
            or any(crash.is_on_path(publication, subscriber) for crash in self.crashes)
        ):
            return False
        if gateway.started_at > self.began_at:
            return self.mended_at <= gateway.started_at + START_S
        return self.mended_at <= self.first_fault_at + self.catch_up_s

    def _precedes_late_link(self, publication: Publication, subscriber: Subscriber) -> bool:
        """Return whether it was published before a first contact that came too late for the early publications."""
        gateway = publication.gateway
        if gateway.node is subscriber.gateway.node:
            return False
        if gateway.is_alive and self.mended_at <= gateway.started_at + START_S:
            return False
        return publication.at <= gateway.met_at.get(subscriber.gateway.node.name, inf)

    def _disorder(self, subscriber: Subscriber) -> Iterator[str]:
        newest: dict[Gateway, int] = {}
        for number in subscriber.received:
            publication = self.log[number]
            if publication.topic not in subscriber.topics:
                yield f"stray: {subscriber} has got {publication}"
            if number <= newest.get(publication.gateway, -1):
                kind = "duplicate" if subscriber.received.count(number) > 1 else "reordering"
                yield f"{kind}: {subscriber} has got {publication} after #{newest[publication.gateway]}"
            newest[publication.gateway] = number

    def _untold(self, subscriber: Subscriber, lost: list[Publication]) -> Iterator[str]:
        for count, publication in enumerate(reversed(lost), 1):
            later = [notice for at, notice in subscriber.notices if at >= publication.at]
            if any(notice.count_unknown for notice in later):
                return
            told = sum(notice.dropped_messages for notice in later)
            if told < count:
                yield f"silent loss: {subscriber} lacks {count} from {publication} on, and was told of {told}"
                return

    def _untrue_notices(self, subscriber: Subscriber, missing: list[Publication]) -> Iterator[str]:
        notices = [notice for at, notice in subscriber.notices if at >= self.began_at]
        if not all(notice.between_nodes for notice in notices):
            yield f"wrong cause: {subscriber} was told that it reads too slowly"
        longest_absence_s = self.mended_at - self.first_fault_at + MAX_PAUSE_S
        has_restarted = any(node is subscriber.gateway.node for node, _ in self.halts)
        is_countable = not self.crashes and not has_restarted and longest_absence_s < self.catch_up_s + COUNTED_S
        if is_countable and any(notice.count_unknown for notice in notices):
            yield f"vague notice: {subscriber} was told of an unknown number after a short outage"
        told = sum(notice.dropped_messages for notice in notices if not notice.count_unknown)
        lacked = sum(publication.at >= self.began_at for publication in missing)
        if told > lacked:
            yield f"false notice: {subscriber} was told of {told}, but lacks {lacked}"
