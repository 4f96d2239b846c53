"""What the core of a group is given at its start, and what it asks its actor to do."""

from __future__ import annotations

from msgspec import Struct

from majula.raft.messages import AnyMessage, Entry, Members


class Timing(Struct, frozen=True):
    """The timing of a group. election_s: an election begins after between one and two times this without a leader."""

    heartbeat_s: float = 0.3
    election_s: float = 1.0


class Stored(Struct, frozen=True):
    """What a member has on disk.

    term, vote: the last ones written. vote: a node, or "".
    applied: the stored state is as of this entry.
    members: the list of members as of this entry.
    before_index, before_term: the entry before `entries`; at most `applied`.
    entries: at least all after `applied`.
    """

    term: int = 0
    vote: str = ""
    applied: int = 0
    members: Members = Members()
    before_index: int = 0
    before_term: int = 0
    entries: tuple[Entry, ...] = ()


class Write(Struct, frozen=True):
    """A write to be synced to disk in one transaction. Then call `RaftCore.written(number)`.

    entries: they replace all stored entries from the first one's index on.
    """

    number: int
    term: int
    vote: str
    entries: tuple[Entry, ...]


class Ready(Struct, frozen=True):
    """What is to be done, in the order of these fields.

    send: messages by node, to be sent at once. Messages that must wait for the disk come in a later one.
    write: None while the one before is not written.
    committed: apply them to the state, in order.
    readable: tokens of `read`: answer from the state, now that `committed` is applied.
    lost: tokens of `read` that this member cannot answer, because it does not lead any more.
    superseded: indexes of proposals that were open when it ceased to lead. They may be committed later, or other entries may
        take their place. `committed` has either in a later one.
    snapshot_for: members that need a snapshot. They are named again until they have it.
    """

    send: tuple[tuple[str, AnyMessage], ...] = ()
    write: Write | None = None
    committed: tuple[Entry, ...] = ()
    readable: tuple[object, ...] = ()
    lost: tuple[object, ...] = ()
    superseded: tuple[int, ...] = ()
    snapshot_for: tuple[str, ...] = ()
