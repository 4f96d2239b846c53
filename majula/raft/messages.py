"""Entries of the log, and the messages between members of a group: msgpack arrays `[type, group, member, term, ...]`.

Fields are added at the end, with a default value; earlier versions ignore them.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from majula.errors import ProtocolError
from majula.messages.base import DECODE_ERRORS

VERSION: Final = 2
"""What this member understands. Nodes of 0.1.0 have 1; 2 adds changes of members, `Hashes`, leases and conditions."""

# Kinds of entries.
COMMAND: Final = 0
MEMBERS: Final = 1
NOOP: Final = 2

# Of one message. What a client may write at once is bounded by the gateway's limit of a message.
MAX_ENTRIES: Final = 1_024
MAX_MEMBERS: Final = 64
MAX_PREDECESSORS: Final = 16

# SQLite stores 63 bits. The rest is room for additions.
Count = Annotated[int, Meta(ge=0, le=1 << 62)]
Name = Annotated[str, Meta(min_length=1, max_length=128)]


class Entry(Struct, frozen=True, array_like=True, gc=False):
    """One entry of the log. data: an encoded command, or encoded `Members`."""

    index: Count
    term: Count
    kind: Count
    data: bytes


class Members(Struct, frozen=True, array_like=True):
    """The content of an entry of kind MEMBERS.

    group: random number of this founding. Two groups of the same name, founded one after the other, do not mix.
    ids: voting node -> the id of its file. A member with another id has lost what it knew, and does not count.
    version: all members have been of this `VERSION`.
    predecessors: the foundings from whose backups this one was restored, the latest first.
    unverified: the predecessor that may live on, because only `majula restore` has left it; 0: none. See `successors`.
    restored_at: the first revision after that restore, which grows with its time.
    """

    group: Count = 0
    ids: Annotated[dict[Name, Count], Meta(max_length=MAX_MEMBERS)] = {}
    version: Count = 1
    predecessors: Annotated[tuple[Count, ...], Meta(max_length=MAX_PREDECESSORS)] = ()
    unverified: Count = 0
    restored_at: Count = 0


class Message(Struct, frozen=True, array_like=True, gc=False):
    """The header of each message.

    group: the group's identity, as in `Members`; 0: the sender belongs to none yet.
    member: the id of the sender's file.
    term: the sender's term.
    """

    group: Count
    member: Count
    term: Count


class Hello(Message, frozen=True, array_like=True, gc=False, tag=1):
    """The greeting of a member without a leader. It is answered with `HelloAnswer`."""

    is_learner: bool = False


class HelloAnswer(Message, frozen=True, array_like=True, gc=False, tag=2):
    """The answer to a `Hello`. The sender's `group` tells whether it is founded.

    to: the id of the member that asked. A member that has lost its disk since must not count the answer.
    restored: the last entry of the state that the sender has from a backup; 0: it has none.
    peers: the nodes that vote, by the sender's log, or by its file before the founding.
    last_index, last_term: the last entry of its log.
    """

    to: Count
    restored: Count = 0
    version: Count = 1
    peers: Annotated[tuple[Name, ...], Meta(max_length=MAX_MEMBERS)] = ()
    last_index: Count = 0
    last_term: Count = 0


class VoteRequest(Message, frozen=True, array_like=True, gc=False, tag=3):
    """RequestVote. `term` is the one that the candidate wants to lead.

    last_index, last_term: the last entry of the candidate's log.
    is_pre_vote: a pre-vote: nobody changes its term or stores a vote.
    is_handed_over: the leader asked for this election, so its followers vote although they hear from it.
    """

    last_index: Count
    last_term: Count
    is_pre_vote: bool = False
    is_handed_over: bool = False


class Vote(Message, frozen=True, array_like=True, gc=False, tag=4):
    """The answer to a `VoteRequest`. `of_term`: the term of that request."""

    of_term: Count
    is_granted: bool
    is_pre_vote: bool = False


class Append(Message, frozen=True, array_like=True, gc=False, tag=5):
    """AppendEntries; without entries a heartbeat.

    previous_index, previous_term: the entry before `entries`.
    commit: all entries up to this one are committed.
    round: number of the last round of heartbeats; the answer confirms that the sender still leads (ReadIndex).
    """

    previous_index: Count
    previous_term: Count
    commit: Count
    round: Count
    entries: Annotated[tuple[Entry, ...], Meta(max_length=MAX_ENTRIES)] = ()


class AppendAnswer(Message, frozen=True, array_like=True, gc=False, tag=6):
    """The answer to an `Append`.

    match: the sender has all entries up to this one on disk, as the leader has them.
    round: the round of the `Append`.
    rejected: `previous_index` of an `Append` that does not fit the sender's log; None: it fits.
    last: if rejected: no entry after this one can fit.
    sync_ms: the longest of its last writes to disk.
    is_stalled: its disk does not answer.
    """

    match: Count
    round: Count
    rejected: Count | None = None
    last: Count = 0
    version: Count = 1
    sync_ms: Count = 0
    is_stalled: bool = False


class Campaign(Message, frozen=True, array_like=True, gc=False, tag=7):
    """TimeoutNow: the leader asks the receiver to take over."""


class SnapshotHeader(Message, frozen=True, array_like=True, gc=False, tag=8):
    """InstallSnapshot: the header of the leader's snapshot, for a member that the log no longer reaches. Not for `receive`.

    index, index_term: the last entry that the snapshot contains.
    members: the list of members as of that entry.
    """

    index: Count
    index_term: Count
    members: Members


class Hashes(Message, frozen=True, array_like=True, gc=False, tag=9):
    """Revisions with the hash of the sender's state at each; see `comparison`. Not for `receive`, and not for version 1."""

    hashes: Annotated[tuple[tuple[Count, Count], ...], Meta(max_length=8)]


AnyMessage = Hello | HelloAnswer | VoteRequest | Vote | Append | AppendAnswer | Campaign | SnapshotHeader | Hashes

encode_message = msgspec.msgpack.Encoder().encode
encode_members = msgspec.msgpack.Encoder().encode
_messages: msgspec.msgpack.Decoder[AnyMessage] = msgspec.msgpack.Decoder(AnyMessage)
_members = msgspec.msgpack.Decoder(Members)


def decode_message(body: bytes) -> AnyMessage:
    """Decode what another node sent.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _messages.decode(body)
    except DECODE_ERRORS as error:
        raise ProtocolError("malformed message of a Raft group's member") from error


def decode_members(data: bytes) -> Members | None:
    """Decode the content of an entry of kind MEMBERS. None: it is malformed."""
    try:
        return _members.decode(data)
    except DECODE_ERRORS:
        return None
