"""What this node announces, and when: its links, its load, and its tables `node.X`.

    links come, stall, go  -> LINKS at once; at most twice a second for a link that flaps
    costs of links change  -> LINKS, if a cost has fallen, or risen by a fifth
    load changes           -> LOAD; seldom if nothing changes. Both wait for `report_pause_s`
    tables change          -> STATE; acknowledged when every reachable node has acknowledged it

*Restarts.* After a crash, the new router announces nothing until it knows the links that its predecessor knew. If the mesh
holds announcements of an earlier start with a higher epoch, this router continues above them. Announcements with this
node's id and another key raise an alarm.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable
from math import inf
from typing import Final

from msgspec.structs import replace

from majula import roles
from majula.messages.base import Role
from majula.rates import Bucket
from majula.routing.announcements import LINKS, LOAD, STATE, Announcement, Position, announce, is_signed
from majula.routing.anti_entropy import COALESCE_S
from majula.routing.effects import ReportEvent, SetAcknowledged
from majula.routing.flooding import Flooding
from majula.routing.link_state import (
    METERED_REPEAT_S,
    MISSED_REPORTS,
    LinkState,
    Load,
    decode_links,
    encode_links,
    encode_load,
    idle_repeat_s,
    is_news,
    load_pause_s,
    load_recent_s,
    report_pause_s,
)
from majula.routing.neighbours import Neighbours
from majula.routing.origins import Origins, Verify
from majula.routing.replicas import REPLICATED, UNANNOUNCED, Acknowledgements, StateLog
from majula.routing.settings import RouterSettings
from majula.tables.effects import CompleteVersion
from majula.wire.mesh import LIFE_BITS

# Links that come or go are announced at once, but at most twice a second if they flap.
TELL_BURST = 10.0
TELL_PER_S = 2.0
# A restarted router raises its epoch above its predecessor's. If that is needed again and again, another node has our key.
RAISES = 3
RAISES_S = 60.0
# Of two such nodes, the one with the lower boot epoch has probably run for longer. It may raise more often, and so prevails.
EARLIER_RAISES: Final = RAISES + 2
ALARM_S: Final = 60.0
# A newcomer trusts only reports that are younger than its path. It gets one that was made at least so long after its arrival.
WELCOME_S: Final = 3.0


class Announcer:
    """The announcements of this node.

    Args:
        settings, epoch, introduction, key, sign, verify: as in `RouterCore`.
        origins: the database of announcements, including those of this node.
        flooding: sends new announcements.
        neighbours: the connections of this node.
        is_silent: announce nothing before `start_announcing`.
        now: monotonic seconds.
    """

    def __init__(
        self,
        settings: RouterSettings,
        *,
        epoch: int,
        introduction: bytes,
        key: bytes,
        sign: Callable[[bytes], bytes],
        verify: Verify,
        origins: Origins,
        flooding: Flooding,
        neighbours: Neighbours,
        is_silent: bool,
        now: float,
    ) -> None:
        self._settings = settings
        self._node_id = settings.node_id
        origins.own_epoch = epoch
        self._introduction = introduction
        self._key = key
        self._sign = sign
        self._verify = verify
        self._origins = origins
        self._flooding = flooding
        self._neighbours = neighbours
        self.is_silent = is_silent
        self.gateways: dict[Role, int] = {}
        self._streams: dict[Role, int] = {}
        self.load: Load | None = None
        self.load_measured_at = now
        self._sequences = {LINKS: 0, LOAD: 0}
        self._links_at = now
        self._links_told_at = -inf
        self._tell_budget = Bucket(TELL_PER_S, TELL_BURST)
        self._load_at = self._state_at = inf
        self._load_told: Load | None = None
        self._load_told_at = self._load_crossed_at = self._welcome_until = -inf
        self._log = StateLog()
        # A node without channels has no identity actor, so its table never comes.
        self._heard = {table for table, role in REPLICATED.items() if role == roles.IDENTITY and settings.identity is None}
        self._acknowledgements = Acknowledgements()
        self._raised: deque[float] = deque(maxlen=EARLIER_RAISES)
        self._alarmed_at = -inf
        self.overtaken_at = -inf
        """When another machine with this node's key has last continued above its announcements again and again."""

    @property
    def epoch(self) -> int:
        """The epoch of this router's announcements."""
        return self._origins.own_epoch

    # --- what happens

    def configure(self, settings: RouterSettings, now: float) -> None:
        """Apply changed settings."""
        self._settings = settings
        self.links_changed(now)

    def introduce(self, introduction: bytes, now: float) -> None:
        """Announce this proof of identity from now on. It changes with the node's certificate."""
        if introduction != self._introduction:
            self._introduction = introduction
            self.links_changed(now)

    def gateway_changed(self, role: Role, incarnation: int, now: float, *, is_here: bool) -> None:
        """A gateway of this node has started (again), or is away."""
        if is_here:
            self.gateways[role] = incarnation
        else:
            self.gateways.pop(role, None)
        self._announce_gateways(now)

    def streams_changed(self, role: Role, incarnation: int, now: float) -> None:
        """A role with streams has started; 0: it has ended."""
        if incarnation:
            self._streams[role] = incarnation
        else:
            self._streams.pop(role, None)
        if roles.is_instance(role):
            self.links_changed(now)  # a hundred of them can start together: one announcement tells of many
        else:
            self._announce_gateways(now)

    def links_changed(self, now: float) -> None:
        """The content of LINKS has changed."""
        wait_s = COALESCE_S if self._tell_budget.tokens(now) >= 1.0 else self._tell_budget.wait_s(now)
        self._links_at = min(self._links_at, now + wait_s)

    def costs_changed(self, now: float, *, nodes: int) -> None:
        """Schedule LINKS after a change of only the costs of links. nodes: number of other nodes in the mesh."""
        self._links_at = min(self._links_at, max(now, self._links_told_at + report_pause_s(self._load_told, nodes=nodes)))

    def load_changed(self, load: Load, now: float, *, nodes: int) -> None:
        """The load of this node was measured."""
        self.load = load
        self.load_measured_at = now
        repeat_s = load_recent_s(nodes=nodes) if self._is_load_awaited else idle_repeat_s(nodes=nodes)
        if is_news(self._load_told, load) or now >= self._load_told_at + repeat_s:
            self._schedule_load(load, now, nodes=nodes)

    def check_load(self, now: float, *, nodes: int) -> None:
        """If the measurements have stopped, announce that: other nodes would miss the reports only much later."""
        load = self.load
        if load is not None and not load.is_overdue and now - self.load_measured_at > MISSED_REPORTS * load_recent_s(nodes=nodes):
            self.load = replace(load, is_overdue=True, problem="it has stopped reporting")
            self._schedule_load(self.load, now, nodes=nodes)

    def welcome(self, now: float) -> None:
        """A node has become reachable, or its router has restarted."""
        self._welcome_until = now + WELCOME_S

    def table_changed(self, table: str, entries: Iterable[tuple[str, bytes]], removed: Iterable[str], now: float) -> None:
        """A table `node.X` of this node has changed."""
        what = table.removeprefix("node.")
        for key, value in entries:
            self._log.put(what, key, value)
        for key in removed:
            self._log.put(what, key, None)
        if self._log.is_pending:
            self._state_at = min(self._state_at, now + COALESCE_S)
        else:  # the changes since the last part may have cancelled each other
            self._acknowledgements.announced((self.epoch, self._log.sequence))

    def table_complete(self, complete: CompleteVersion, now: float) -> None:
        """The copy of a table `node.X` is complete at this version."""
        self._heard.add(complete.table.removeprefix("node."))
        self.complete_state(now)
        self._acknowledgements.add(complete, UNANNOUNCED if self._log.is_pending else (self.epoch, self._log.sequence))

    def complete_state(self, now: float, *, is_late: bool = False) -> None:
        """Once all tables are here, announce that STATE is complete, so that entries of earlier starts are void. is_late: do
        not wait for missing tables any longer."""
        if (is_late or len(self._heard) == len(REPLICATED)) and not self._log.is_complete and not self.is_silent:
            self._log.is_complete = True
            # This part has a floor, which makes the entries of earlier starts void.
            self._announce_state((), now, is_forced=True)

    @property
    def is_complete(self) -> bool:
        """Whether this router has announced all tables."""
        return self._log.is_complete

    def start_announcing(self, now: float) -> None:
        """This router knows the links that its predecessor knew."""
        self.is_silent = False
        self._announce_gateways(now)

    def acknowledged(self, node: str, table: str, position: Position) -> None:
        """A node has acknowledged a table of this node."""
        if table in REPLICATED and position[0] == self.epoch:
            self._acknowledgements.received(node, table, position)

    def gone(self, node: str) -> None:
        """A node is unreachable or has restarted, so its acknowledgements are void."""
        self._acknowledgements.gone(node)

    # --- earlier starts, and other nodes with this id

    def has_signed(self, blob: bytes) -> bool:
        """Whether this node has signed exactly this announcement, now or before a restart."""
        return is_signed(blob, self._key, self._verify)

    def own_id_heard(self, announcement: Announcement, now: float, *, is_ours: bool) -> list[ReportEvent]:
        """A neighbour has an announcement with this node's id. is_ours: this machine or its predecessor has signed it."""
        if not is_ours:
            state = decode_links(announcement.payload) if announcement.stream == LINKS else None
            return self._alarm(state.addresses if state is not None else (), "has another key", now)
        return self._overtake(announcement.stream, announcement.position, now)

    def _overtake(self, stream: int, position: Position, now: float) -> list[ReportEvent]:
        """Continue above the announcements of an earlier start of this router."""
        if position <= self._origins.position((self._node_id, stream)) and position[0] <= self.epoch:
            return []
        if position[0] < self.epoch:
            return []  # the announcement of the present epoch is on its way
        alarms: list[ReportEvent] = []
        allowed = EARLIER_RAISES if self._settings.boot_epoch < position[0] >> LIFE_BITS else RAISES
        if sum(1 for at in self._raised if now - at < RAISES_S) >= allowed:
            self.overtaken_at = now
            alarms = self._alarm((), "has the same key: a copy of the data directory", now)
            if now - self._raised[-1] < RAISES_S / RAISES:
                return alarms  # two nodes that overtake each other must not keep the mesh busy
        self._raised.append(now)
        self._origins.own_epoch = position[0] + 1
        self._sequences = {LINKS: 0, LOAD: 0}
        self._log.begin_anew()
        self._acknowledgements.clear()
        self._load_told = None
        self._links_at = self._state_at = now
        return alarms

    def _alarm(self, addresses: tuple[str, ...], how: str, now: float) -> list[ReportEvent]:
        if now < self._alarmed_at + ALARM_S:
            return []
        self._alarmed_at = now
        fields: dict[str, int | float | str] = {
            "id": self._node_id,
            "address": ", ".join(self._settings.advertise),
            "other": ", ".join(addresses),
            "reason": how,
        }
        return [ReportEvent("node.duplicate_id", fields)]

    # --- what is due

    def next_deadline(self, *, is_alone: bool) -> float:
        """When the next announcement is due. is_alone: no other node is reachable."""
        if self.is_silent:
            return inf
        return min(
            self._links_at,
            self._load_at,
            self._state_at if len(self._neighbours) else inf,
            inf if is_alone else self._acknowledgements.next_deadline(),
        )

    def announce_links(self, now: float) -> bool:
        """Announce LINKS if it is due. Returns whether it was."""
        if now < self._links_at or self.is_silent:
            return False
        self._links_at = inf
        self._tell_budget.take(1, now)
        self._links_told_at = now
        self._neighbours.costs_announced()
        settings = self._settings
        adjacencies = self._neighbours.adjacencies()
        stalled = {peer: adjacencies.pop(peer) for peer in self._neighbours.stalled()}
        relayed = self._neighbours.announced_relayed() if settings.relay else ()
        registered_at = self._neighbours.registered_at
        relay = registered_at if registered_at in self._neighbours.further_servers else settings.relay
        standby = self._neighbours.servers if settings.has_signaling else ()
        state = LinkState(
            self._introduction,
            adjacencies,
            dict(sorted(self.gateways.items())),
            settings.advertise,
            settings.version,
            stalled=stalled,
            is_metered=settings.is_metered,
            relayed=relayed,
            relay=relay if relayed else "",
            queue_groups_catch_up=True,
            standby=tuple(server for server in standby if server not in adjacencies),
        ).with_streams(self._streams)
        self._announce_next(LINKS, encode_links(state), now)
        return True

    def announce_load(self, now: float) -> None:
        """Announce LOAD if it is due."""
        if now < self._load_at or self.is_silent:
            return
        self._load_at = inf
        if self.load is not None:
            self._load_told = self.load
            self._load_told_at = now
            self._announce_next(LOAD, encode_load(self.load), now)

    def announce_state(self, nodes: Collection[str], now: float, *, is_mesh_known: bool) -> list[SetAcknowledged]:
        """Announce STATE if it is due or somebody waits for an acknowledgement. Returns what all of `nodes`, the reachable
        ones, have acknowledged. is_mesh_known: the list is complete."""
        found, asks = self._confirm(nodes, now, is_mesh_known=is_mesh_known)
        if asks or (now >= self._state_at and len(self._neighbours) and not self.is_silent):
            self._announce_state(asks, now)
            found += self._confirm(nodes, now, is_mesh_known=is_mesh_known)[0]
        return found

    def statistics(self) -> dict[str, int]:
        return self._log.statistics()

    # --- inside

    @property
    def _is_load_awaited(self) -> bool:
        return self._load_told_at < self._welcome_until

    def _schedule_load(self, load: Load, now: float, *, nodes: int) -> None:
        if len(self._neighbours):
            pause_s = load_pause_s(self._load_told, load, nodes=nodes, is_awaited=self._is_load_awaited)
            self._load_at = min(self._load_at, max(now, self._load_told_at + pause_s))

    def _announce_gateways(self, now: float) -> None:
        """Announce LINKS at once, so that no STATE names a client of a gateway that other nodes do not know yet."""
        self._links_at = now

    def _confirm(
        self, nodes: Collection[str], now: float, *, is_mesh_known: bool
    ) -> tuple[list[SetAcknowledged], tuple[str, ...]]:
        found = (
            [SetAcknowledged(complete) for complete in self._acknowledgements.take_acknowledged(nodes)] if is_mesh_known else []
        )
        return found, tuple(self._acknowledgements.take_asks(now)) if nodes and not self.is_silent else ()

    def _announce_state(self, asks: tuple[str, ...], now: float, *, is_forced: bool = False) -> None:
        self._state_at = inf
        parts = self._log.take_parts(is_forced=is_forced or bool(asks))
        for part in parts:
            # Only the last part asks: a node that has it has all before it.
            self._announce(STATE, part.sequence, part.payload, floor=part.floor, asks=asks if part is parts[-1] else ())
        if parts:
            self._acknowledgements.announced((self.epoch, self._log.sequence))
            self._flooding.stored((self._node_id, STATE), now, is_urgent=bool(asks))

    def _announce_next(self, stream: int, payload: bytes, now: float) -> None:
        self._sequences[stream] += 1
        is_routine = self._announce(stream, self._sequences[stream], payload)
        if stream == LOAD and self._settings.is_metered and now >= self._load_crossed_at + METERED_REPEAT_S:
            self._load_crossed_at = now
            is_routine = False
        self._flooding.stored((self._node_id, stream), now, is_routine=is_routine)

    def _announce(self, stream: int, sequence: int, payload: bytes, *, floor: int = 0, asks: tuple[str, ...] = ()) -> bool:
        announcement = Announcement(self._node_id, self.epoch, stream, sequence, payload, floor, asks)
        return self._origins.put_own(announcement, announce(announcement, self._sign))
