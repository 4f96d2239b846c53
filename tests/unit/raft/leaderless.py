"""A member without a leader, in each state of its file, and the answers to its `Hello`. Node names are single letters."""

from majula.raft.effects import Stored
from majula.raft.member import Member
from majula.raft.messages import MEMBERS, NOOP, VERSION, Entry, HelloAnswer, Members, encode_members
from majula.raft.syncs import Syncs

GROUP = 7
OTHER_GROUP = 8
NEW_FILE = 1
"""The id of a file that no log lists. The listed id of a node is the code of its letter."""


def members(peers):
    return Members(GROUP, {node: ord(node) for node in peers})


def opened(stored, peers, *, me="a", file=None, is_returning=False):
    member = Member(me=me, id=file or ord(me), peers=tuple(peers), stored=stored, syncs=Syncs(1.0), now=0.0)
    member.is_returning = is_returning
    return member


def empty(peers="abc", *, term=0, **more):
    return opened(Stored(term=term), peers, **more)


def restored(peers="abc", *, last=50, lineage=None, **more):
    """A member whose state is from a backup."""
    return opened(Stored(term=1, applied=last, members=lineage or Members(), before_index=last, before_term=1), peers, **more)


def uncommitted(peers="abc", *, last, **more):
    """A member that has the first entries of the group, and knows of no commit. With only one, it names no group yet."""
    later = (Entry(index, 1, NOOP, b"") for index in range(2, last + 1))
    return opened(Stored(term=1, entries=(Entry(1, 1, MEMBERS, encode_members(members(peers))), *later)), peers, **more)


def bound(peers="abc", *, last=5, **more):
    """A member that has applied entries of the group."""
    return opened(Stored(term=1, applied=last, members=members(peers), before_index=last, before_term=1), peers, **more)


def with_copy(nodes, peers="abc", *, group=GROUP, last=5, term=1, file=None):
    """The answers of members that have entries of a group."""
    return {node: HelloAnswer(group, file or ord(node), term, ord("a"), 0, VERSION, tuple(peers), last, term) for node in nodes}


def without_group(nodes, peers="abc", *, restored=0, last=0, term=0, version=VERSION, file=NEW_FILE, to="a"):
    """The answers of members that belong to no group."""
    return {node: HelloAnswer(0, file, term, ord(to), restored, version, tuple(peers), last or restored, term) for node in nodes}
