"""The database of announcements: what this node holds of every node, itself included, and what it refuses.

Nothing is accepted without proof. The first accepted announcement of a node is one of LINKS. Its introduction proves the
node's key, and every announcement must be signed with that key. Of LINKS and LOAD the newest is held, of STATE the log from
its floor on, without gaps. A hostile node is bounded in the number of nodes that it can invent, in the bytes of one node
and of all, and in how often a node may change its links.

If the logs of all nodes exceed the limit, the longest one is evicted as a whole, because half a table would be wrong. An
attacker who invents nodes to fill the memory must therefore keep their logs shorter than the honest ones. An evicted log is
accepted again when there is room for all of it.

A node that has been unreachable for long *expires*. Its last LINKS are refused from then on, or routers would hand a dead node
to each other for ever. But a node that was only cut off may have nothing new to announce. So it is *revived* when a reachable
node announces a link to it.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Iterator, Mapping
from typing import Final, Literal

from msgspec import Struct

from majula.identity.verdicts import Introduction, Rejected
from majula.rates import Bucket
from majula.routing.announcements import LINKS, LOAD, NOWHERE, STATE, Announcement, Key, Position, is_signed, read
from majula.routing.link_state import LinkState, Load, decode_links, decode_load, is_same_but_costs, is_same_health

Recognise = Callable[[bytes], Introduction | Rejected]
Verify = Callable[[bytes, bytes, bytes], bool]

# Accepted changes of one node's links: a burst of 20, then 2 a second. Faster ones wait, and only the newest is accepted.
FLAP_BURST = 20.0
FLAP_PER_S = 2.0
# Expired nodes whose last position is remembered, so that old announcements elsewhere in the mesh do not bring them back.
EXPIRED: Final = 4_096
_NOT_EXPIRED: Final = (NOWHERE, NOWHERE)
# Memory for each entry of a log, in addition to its bytes.
BLOB_OVERHEAD: Final = 128
# LINKS up to this size are always accepted: about 40 neighbours. Longer ones share an eighth of `total_bytes`.
SHORT_BYTES: Final = 4_096
# A log may have a part for each client, and is read again for each batch. So many signed parts exceed both a batch and the
# `PUSH_BYTES` of `anti_entropy`, which therefore decides as it would by the whole log.
MAX_EXCERPT: Final = 256
NO_STARTS: Final[Mapping[str, int]] = {}

# No clock leads to a higher epoch. A predecessor that claims one must not push this node to the end of the range.
_PLAUSIBLE_EPOCHS: Final = 1 << 62


def never_revives(version: str) -> bool:
    """Whether a node of this version accepts an expired node only by new LINKS."""
    return version.startswith(("0.1.", "0.2.", "0.3."))


class Accepted(Struct, frozen=True):
    """The announcement is new, and is held now. is_routine: it changes only figures of load, or costs."""

    announcement: Announcement
    is_routine: bool = False


class NotAccepted(Struct, frozen=True):
    """The announcement is not held. `why`:

    - `old`: the held one is as new.
    - `own`: it bears this node's own id.
    - `gap`: announcements before it are missing.
    - `late`: it waits, because its node changes its links too often.
    - `refused`: it is wrong; `reason` says how.
    """

    why: Literal["old", "own", "gap", "late", "refused"]
    announcement: Announcement | None = None
    reason: str = ""


Verdict = Accepted | NotAccepted


class Origin:
    """What is held of one node. `log`: its STATE as (sequence, bytes), in order, all of `log_epoch`."""

    __slots__ = (
        "answered_at",
        "expired_state",
        "flaps",
        "introduction",
        "late",
        "latest",
        "links",
        "load",
        "load_at",
        "log",
        "log_bytes",
        "log_epoch",
        "log_floor",
        "log_top",
    )

    def __init__(self) -> None:
        self.introduction: Introduction | None = None
        self.links: LinkState | None = None
        self.load: Load | None = None
        self.load_at = 0.0
        self.answered_at = 0.0
        """When its router has last answered a ping."""
        self.latest: dict[int, tuple[Position, bytes]] = {}
        # A list, because thousands of nodes have one entry each, and even an empty deque takes 760 bytes.
        self.log: list[tuple[int, bytes]] = []
        self.log_epoch = self.log_top = self.log_floor = 0
        self.log_bytes = 0
        self.expired_state = NOWHERE
        """How far its log was held when the node expired."""
        self.flaps = Bucket(FLAP_PER_S, FLAP_BURST)
        self.late: tuple[Position, bytes] | None = None

    def position(self, stream: int) -> Position:
        if stream == STATE:
            return (self.log_epoch, self.log_top)
        found = self.latest.get(stream)
        return found[0] if found is not None else NOWHERE

    def put_links(self, position: Position, blob: bytes, links: LinkState) -> bool:
        """Hold new LINKS. Returns whether they are routine."""
        is_routine = self.links is not None and position[0] == self.position(LINKS)[0] and is_same_but_costs(self.links, links)
        self.latest[LINKS] = (position, blob)
        self.links = links
        return is_routine

    def put_load(self, position: Position, blob: bytes, load: Load) -> bool:
        """Hold a new LOAD. Returns whether it is routine."""
        is_routine = self.load is not None and position[0] == self.position(LOAD)[0] and is_same_health(self.load, load)
        self.latest[LOAD] = (position, blob)
        self.load = load
        return is_routine

    @property
    def lacks_beginning(self) -> bool:
        """Whether the log lacks announcements that are still needed, according to the floor of its newest one."""
        return bool(self.log) and self.log[0][0] > max(self.log_floor, 1)

    def restart(self) -> None:
        """Drop the log."""
        self.log.clear()
        self.log_epoch = self.log_top = self.log_floor = self.log_bytes = 0

    @property
    def links_bytes(self) -> int:
        """Size of LINKS, including one that waits."""
        latest = self.latest.get(LINKS)
        return (len(latest[1]) if latest is not None else 0) + (len(self.late[1]) if self.late is not None else 0)

    def append(self, announcement: Announcement, blob: bytes) -> None:
        """Continue the log. A later epoch replaces it."""
        if announcement.epoch != self.log_epoch:
            self.log.clear()
            self.log_bytes = 0
            self.log_epoch = announcement.epoch
        elif announcement.sequence != self.log_top + 1:
            self.log.clear()
            self.log_bytes = 0
        self.log_top = announcement.sequence
        self.log_floor = announcement.floor
        self.log.append((announcement.sequence, blob))
        self.log_bytes += len(blob) + BLOB_OVERHEAD
        # The sequences in the log are consecutive.
        over = self.log[: max(announcement.floor - self.log[0][0], 0)]
        del self.log[: len(over)]
        self.log_bytes -= sum(len(old) + BLOB_OVERHEAD for _, old in over)


class Origins:
    """The announcements of all nodes.

    Args:
        node_id: this node's id. Announcements with this id are not accepted from others.
        recognise: checks an introduction and returns the keys in it, or says what is wrong.
        verify: (key, data, signature) -> whether the signature is right.
        max_nodes, origin_bytes, total_bytes: limits of what is held: nodes, bytes of one log, bytes of the logs of all
            other nodes.
    """

    def __init__(
        self, node_id: str, *, recognise: Recognise, verify: Verify, max_nodes: int, origin_bytes: int, total_bytes: int
    ) -> None:
        self.node_id = node_id
        self.own_epoch = 0
        """The epoch of this router."""
        self._recognise = recognise
        self._verify = verify
        self.max_nodes = max_nodes
        self._origin_bytes = origin_bytes
        self._total_bytes = total_bytes
        self._log_bytes = self._links_bytes = 0  # of all others
        self._evicted_bytes: dict[str, int] = {}  # node whose log was evicted -> its size
        self._evicted: list[str] = []
        self._origins: dict[str, Origin] = {}
        # The last positions of LINKS and STATE. That of LINKS is NOWHERE once the node is revived.
        self._expired: OrderedDict[str, tuple[Position, Position]] = OrderedDict()
        self._late: dict[str, None] = {}
        self.refusals: Counter[str] = Counter()

    def __len__(self) -> int:
        return len(self._origins)

    def get(self, node: str) -> Origin | None:
        return self._origins.get(node)

    def items(self) -> Iterator[tuple[str, Origin]]:
        yield from self._origins.items()

    def is_metered(self, node: str) -> bool:
        """Whether a node announces that it pays for each byte."""
        origin = self._origins.get(node)
        return origin is not None and origin.links is not None and origin.links.is_metered

    def position(self, key: Key) -> Position:
        """The position up to which a stream is held."""
        origin = self._origins.get(key[0])
        return origin.position(key[1]) if origin is not None else NOWHERE

    def positions(self) -> Iterator[tuple[Key, Position]]:
        """The positions of all held streams. LINKS comes first for each node, because the others are not accepted without it."""
        for node, origin in self._origins.items():
            for stream in (LINKS, LOAD, STATE):
                position = origin.position(stream)
                if position[1]:
                    yield (node, stream), position

    def after(self, key: Key, position: Position) -> tuple[list[tuple[Position, bytes]], int]:
        """The next announcements of a stream that a holder at `position` lacks, at most `MAX_EXCERPT`. For STATE also the
        first sequence that is held."""
        origin = self._origins.get(key[0])
        if origin is None:
            return [], 0
        if key[1] != STATE:
            found = origin.latest.get(key[1])
            return ([found] if found is not None and found[0] > position else []), 0
        epoch = origin.log_epoch
        if position >= (epoch, origin.log_top) or not origin.log:
            return [], 0
        first = origin.log[0][0]
        begin = position[1] + 1 if position[0] == epoch else first
        start = max(begin - first, 0)
        return [((epoch, sequence), blob) for sequence, blob in origin.log[start : start + MAX_EXCERPT]], first

    def put_own(self, announcement: Announcement, blob: bytes) -> bool:
        """Store an announcement of this node. Returns whether it is routine."""
        own = self._origins.setdefault(self.node_id, Origin())
        if announcement.stream == STATE:
            own.append(announcement, blob)
        elif announcement.stream == LINKS and (links := decode_links(announcement.payload)):
            return own.put_links(announcement.position, blob, links)
        elif announcement.stream == LOAD and (load := decode_load(announcement.payload)):
            return own.put_load(announcement.position, blob, load)
        else:  # beyond the limits of its kind; the neighbours will say so
            own.latest[announcement.stream] = (announcement.position, blob)
        return False

    def take(self, blob: bytes, now: float, *, starts: Mapping[str, int] = NO_STARTS) -> Verdict:
        """Check and store an announcement from a neighbour. starts: for STATE, by node, the first sequence that the neighbour
        holds."""
        announcement = read(blob)
        if announcement is None:
            return self._refuse("malformed", None)
        if announcement.origin == self.node_id:
            return NotAccepted("own", announcement)
        origin = self._origins.get(announcement.origin)
        if origin is not None and announcement.position <= origin.position(announcement.stream):
            return NotAccepted("old", announcement)
        if announcement.stream == LINKS:
            return self._take_links(announcement, blob, origin, now)
        if origin is None or origin.introduction is None:
            return NotAccepted("gap", announcement, "unknown_node")
        if announcement.epoch > origin.position(LINKS)[0]:
            # LINKS must come first: it tells to which start of the node this epoch belongs.
            return NotAccepted("gap", announcement, "unknown_life")
        if announcement.stream == STATE:
            return self._take_state(announcement, blob, origin, starts.get(announcement.origin, 0))
        load = decode_load(announcement.payload)
        if load is None:
            return self._refuse("unsound", announcement)
        if not is_signed(blob, origin.introduction.key, self._verify):
            return self._refuse("wrong_signature", announcement)
        origin.load_at = now
        return Accepted(announcement, origin.put_load(announcement.position, blob, load))

    def is_of_predecessor(self, announcement: Announcement, blob: bytes) -> bool:
        """Whether these are the LINKS of a machine that was certified for this node's id before this one."""
        own = self._origins.get(self.node_id)
        state = decode_links(announcement.payload) if announcement.stream == LINKS else None
        if own is None or own.links is None or state is None or announcement.epoch >= _PLAUSIBLE_EPOCHS:
            return False
        ours = self._recognise(own.links.introduction)
        if isinstance(ours, Rejected) or not ours.issued_at:
            return False
        theirs = self._recognise(state.introduction)
        if isinstance(theirs, Rejected) or theirs.node_id != self.node_id:
            return False
        return theirs.issued_at < ours.issued_at and is_signed(blob, theirs.key, self._verify)

    def next_deadline(self) -> float:
        """When a delayed announcement may be accepted; inf: none waits."""
        return min((self._origins[node].flaps.ready_at for node in self._late), default=float("inf"))

    def take_delayed(self, now: float) -> list[bytes]:
        """The delayed announcements that have waited long enough. Pass them to `take` again."""
        due = [node for node in self._late if self._origins[node].flaps.ready_at <= now]
        found: list[bytes] = []
        for node in due:
            del self._late[node]
            late = self._origins[node].late
            self._origins[node].late = None
            if late is not None:
                self._links_bytes -= len(late[1])
                found.append(late[1])
        return found

    def lacks_beginning(self, node: str) -> bool:
        """Whether the beginning of a node's log is missing here."""
        origin = self._origins.get(node)
        return origin is not None and origin.lacks_beginning

    def restart(self, node: str) -> None:
        """Drop a node's log, to request it from its beginning."""
        origin = self._origins[node]
        self._log_bytes -= origin.log_bytes
        origin.restart()

    def has_room_for(self, node: str) -> bool:
        """Whether a node's log may be requested. An evicted log needs more room than its size, or it would be evicted and
        requested in turn."""
        size = self._evicted_bytes.get(node)
        return size is None or self._log_bytes + size + self._total_bytes // 8 <= self._total_bytes

    def take_evicted(self) -> list[str]:
        """Nodes whose logs were evicted since the last call. Their tables are unknown now."""
        found = self._evicted
        self._evicted = []
        return found

    def expire(self, node: str) -> None:
        """A node has been unreachable for long. Drop everything of it, and refuse what its last router has announced."""
        origin = self._drop(node)
        if origin is None:
            return
        self._expired[node] = (origin.position(LINKS), origin.position(STATE))
        while len(self._expired) > EXPIRED:
            self._expired.popitem(last=False)

    def has_expired(self, node: str, position: Position) -> bool:
        """Whether the LINKS at this position are refused, because their node has expired since."""
        last, _ = self._expired.get(node, _NOT_EXPIRED)
        # A lower epoch is accepted: the node may be restored, and nobody holds an announcement any more that it could overtake.
        return last != NOWHERE and position[0] == last[0] and position <= last

    def try_revive(self, node: str) -> bool:
        """Accept the last announcements of this node again. False: it had not expired."""
        links, state = self._expired.get(node, _NOT_EXPIRED)
        if links == NOWHERE:
            return False
        self._expired[node] = (NOWHERE, state)
        return True

    def forget(self, node: str) -> None:
        """An operator has removed the key of this node, so another node may use its id."""
        self._drop(node)
        self._expired.pop(node, None)

    def statistics(self) -> dict[str, int]:
        return {
            "nodes": len(self._origins),
            "state_bytes": sum(origin.log_bytes for origin in self._origins.values()),
            **{f"refused_{reason}": count for reason, count in self.refusals.items()},
        }

    # --- inside

    def _drop(self, node: str) -> Origin | None:
        self._late.pop(node, None)
        self._evicted_bytes.pop(node, None)
        origin = self._origins.pop(node, None)
        if origin is not None:
            self._log_bytes -= origin.log_bytes
            self._links_bytes -= origin.links_bytes
        return origin

    def _refuse(self, reason: str, announcement: Announcement | None) -> NotAccepted:
        self.refusals[reason] += 1
        return NotAccepted("refused", announcement, reason)

    def _take_links(self, announcement: Announcement, blob: bytes, origin: Origin | None, now: float) -> Verdict:
        state = decode_links(announcement.payload)
        if state is None:
            return self._refuse("unsound", announcement)
        if self.has_expired(announcement.origin, announcement.position):
            return NotAccepted("old", announcement)
        # These come before the signature, which takes 130 us to check: repeating a refused announcement costs the sender nothing.
        if origin is None and len(self._origins) >= self.max_nodes:
            return self._refuse("too_many_nodes", announcement)
        if origin is not None and origin.late is not None and announcement.position <= origin.late[0]:
            return NotAccepted("late", announcement)
        if len(blob) > SHORT_BYTES and self._links_bytes + len(blob) > self._total_bytes // 8:
            return self._refuse("no_room", announcement)
        introduction = origin.introduction if origin is not None else None
        if origin is None or introduction is None or origin.links is None or state.introduction != origin.links.introduction:
            found = self._recognise(state.introduction)
            if isinstance(found, Rejected):
                return self._refuse(found.code, announcement)
            if found.node_id != announcement.origin:
                return self._refuse("other_node", announcement)
            # Of two machines that were certified for one id, the later one has replaced the other.
            if introduction is not None and introduction.key != found.key and found.issued_at <= introduction.issued_at:
                return self._refuse("other_key", announcement)
            introduction = found
        if not is_signed(blob, introduction.key, self._verify):
            return self._refuse("wrong_signature", announcement)
        if origin is None or (origin.introduction is not None and origin.introduction.key != introduction.key):
            self._drop(announcement.origin)
            origin = self._origins[announcement.origin] = Origin()
            _, origin.expired_state = self._expired.pop(announcement.origin, _NOT_EXPIRED)
        if not origin.flaps.try_take(now):
            self._links_bytes -= origin.links_bytes
            origin.late = (announcement.position, blob)
            self._links_bytes += origin.links_bytes
            self._late[announcement.origin] = None
            return NotAccepted("late", announcement)
        origin.introduction = introduction
        self._links_bytes -= origin.links_bytes
        is_routine = origin.put_links(announcement.position, blob, state)
        self._links_bytes += origin.links_bytes
        return Accepted(announcement, is_routine)

    def _take_state(self, announcement: Announcement, blob: bytes, origin: Origin, starts: int) -> Verdict:
        held = origin.position(STATE)
        follows = (
            announcement.sequence == held[1] + 1 if announcement.epoch == held[0] else announcement.sequence == 1
        ) or announcement.sequence == starts
        if not follows:
            return NotAccepted("gap", announcement)
        if not self.has_room_for(announcement.origin):
            return self._refuse("no_room", announcement)
        if origin.log_bytes + len(blob) > self._origin_bytes and announcement.epoch == held[0]:
            return self._refuse("too_much", announcement)
        assert origin.introduction is not None
        if not is_signed(blob, origin.introduction.key, self._verify):
            return self._refuse("wrong_signature", announcement)
        self._evicted_bytes.pop(announcement.origin, None)
        self._log_bytes -= origin.log_bytes
        origin.append(announcement, blob)
        self._log_bytes += origin.log_bytes
        while self._log_bytes > self._total_bytes:
            self._evict_longest()
        return Accepted(announcement) if origin.log else NotAccepted("refused", announcement, "no_room")

    def _evict_longest(self) -> None:
        others = (node for node in self._origins if node != self.node_id)
        node = max(others, key=lambda node: self._origins[node].log_bytes)
        self._evicted_bytes[node] = self._origins[node].log_bytes
        self.restart(node)
        self._evicted.append(node)
        self.refusals["no_room"] += 1
