"""Who subscribes to what: from the sessions of one gateway to the subscribers of every topic in the mesh.

There are four tables by subject (`names.subject_key`):

    subscriptions   a local part for each gateway, of `GatewayInterest`: plain subscribers or not, and sizes of queue groups
    node.interest   made from all local parts, of `NodeInterest`: what this node subscribes to, for the other nodes
    mesh.interest   what the other nodes subscribe to, by `NODE\\nSUBJECT_KEY`
    interest        all merged by the topic manager, of `Interest`: which gateways and nodes subscribe

`InterestMerge` makes `node.interest` and `interest`. `Interests` is a gateway's view. It combines the gateway's own
subscriptions, which count at once and without the topic manager, with those of others from the table. Its `subscribers` returns
who gets a topic.

If 1,000 clients of a node subscribe to a subject, that is one entry for the others, which says only that somebody
subscribes. The node itself decides which clients get a message. Queue groups list their members for each gateway, because
the gateway of the publisher chooses the gateway whose member gets the message, wherever it is.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from typing import Generic, TypeVar

import msgspec

from majula import roles
from majula.errors import InvalidRequest
from majula.messages.base import DECODE_ERRORS, Role
from majula.tables.gathering import Changes, OwnedValues
from majula.tables.mesh import far_role, split_far_role, split_mesh_key
from majula.topics.matcher import Matcher
from majula.topics.names import check_subject, from_key, has_wildcard, subject_key

S = TypeVar("S", bound=Hashable)
"""Type of the gateway's sessions. They should be hashable by identity."""

SUBSCRIPTIONS = "subscriptions"
INTEREST = "interest"
NODE_INTEREST = "node.interest"
MESH_INTEREST = "mesh.interest"

# No gateway has more sessions. Queue groups add these numbers up.
_MEMBERS_LIMIT = 1 << 24
# Groups of one node and subject, and the length of their names, as clients may choose them. Each message carries the name, and
# goes to each group.
_GROUPS_LIMIT = 1_024
_GROUP_CHARACTERS = 128

# As many as the matcher caches results; see there.
ROUTES_LIMIT = 16_384


class GatewayInterest(msgspec.Struct, frozen=True, array_like=True):
    """Value of the table `subscriptions`: what one gateway subscribes to under a subject.

    Args:
        plain: it has subscribers outside queue groups.
        groups: queue group -> number of members at this gateway.
    """

    plain: bool
    groups: dict[str, int]


class NodeInterest(msgspec.Struct, frozen=True, array_like=True):
    """Value of the tables `node.interest` and `mesh.interest`: what one node subscribes to under a subject.

    Args:
        plain: it has subscribers outside queue groups.
        groups: queue group -> gateway, by its role on that node -> number of members.
    """

    plain: bool
    groups: dict[str, dict[Role, int]]


class Interest(msgspec.Struct, frozen=True, array_like=True):
    """Value of the table `interest`: the subscribers of a subject on this node and the others.

    Args:
        plain: gateways of this node with plain subscribers, ordered by name.
        groups: queue group -> gateway -> number of members. Gateways of other nodes are `NODE/gateway:PORT`.
        nodes: other nodes with plain subscribers, ordered by name.
    """

    plain: tuple[Role, ...]
    groups: dict[str, dict[Role, int]]
    nodes: tuple[str, ...] = ()


_encode = msgspec.msgpack.Encoder(order="deterministic").encode
_decode_gateway = msgspec.msgpack.Decoder(GatewayInterest).decode
_decode_node = msgspec.msgpack.Decoder(NodeInterest).decode
_decode_merged = msgspec.msgpack.Decoder(Interest).decode


class InterestMerge:
    """Merges the local parts `subscriptions` and the table `mesh.interest` into `interest` and `node.interest` (a
    `tables.MeshMerge`)."""

    def __init__(self) -> None:
        self._subjects: OwnedValues[GatewayInterest] = OwnedValues()
        self._mesh: OwnedValues[NodeInterest] = OwnedValues()  # by node
        self.unreadable = 0
        """Entries that are malformed or out of range. They are ignored."""

    def apply(self, owner: Role, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        changes: Changes = {}
        for key, value in entries.items():
            try:
                wanted = _decode_gateway(value)
            except DECODE_ERRORS:
                # From another version of a gateway, or a bug there. It must not crash the topic manager again and again.
                self.unreadable += 1
                removed = (*removed, key)
                continue
            self._subjects.put(key, owner, wanted)
            changes[key] = self._value(key)
        for key in removed:
            if self._subjects.drop(key, owner):
                changes[key] = self._value(key)
        return changes

    def owner_lost(self, owner: Role) -> Changes:
        return {key: self._value(key) for key in self._subjects.drop_owner(owner)}

    def apply_mesh(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        changed: dict[str, None] = {}
        for mesh_key, value in entries.items():
            node, key = split_mesh_key(mesh_key)
            wanted = _checked(key, value)
            if wanted is None:
                self.unreadable += 1
                removed = (*removed, mesh_key)
                continue
            self._mesh.put(key, node, wanted)
            changed[key] = None
        for mesh_key in removed:
            node, key = split_mesh_key(mesh_key)
            if self._mesh.drop(key, node):
                changed[key] = None
        return {key: self._value(key) for key in changed}

    def for_mesh(self, key: str) -> bytes | None:
        owners = self._subjects.get(key)
        if not owners:
            return None
        return _encode(NodeInterest(plain=any(wanted.plain for wanted in owners.values()), groups=_groups(owners)))

    def subjects(self) -> Iterable[str]:
        """The keys of all subjects with subscribers."""
        return self._subjects.keys() | self._mesh.keys() if self._mesh else self._subjects

    def is_wanted(self, key: str) -> bool:
        return key in self._subjects or key in self._mesh

    def wanted(self, key: str) -> tuple[tuple[Role, ...], tuple[str, ...], tuple[str, ...]]:
        """The subscribers of a subject: gateways of this node, queue groups, and other nodes."""
        owners = self._subjects.get(key, {})
        nodes = self._mesh.get(key, {})
        groups = {group for wanted in owners.values() for group in wanted.groups}
        groups.update(group for wanted in nodes.values() for group in wanted.groups)
        return tuple(sorted(owners)), tuple(sorted(groups)), tuple(sorted(nodes))

    def _value(self, key: str) -> bytes | None:
        owners = self._subjects.get(key, {})
        nodes = self._mesh.get(key)
        if not owners and not nodes:
            return None
        groups = _groups(owners)
        plain = tuple(owner for owner in sorted(owners) if owners[owner].plain)
        if not nodes:
            return _encode(Interest(plain=plain, groups=groups))
        for node in sorted(nodes):
            for group, gateways in nodes[node].groups.items():
                counts = groups.setdefault(group, {})
                for gateway in sorted(gateways):
                    counts[far_role(node, gateway)] = gateways[gateway]
        return _encode(Interest(plain=plain, groups=groups, nodes=tuple(node for node in sorted(nodes) if nodes[node].plain)))


def _groups(owners: Mapping[Role, GatewayInterest]) -> dict[str, dict[Role, int]]:
    groups: dict[str, dict[Role, int]] = {}
    for owner in sorted(owners):
        for group, members in owners[owner].groups.items():
            groups.setdefault(group, {})[owner] = members
    return groups


def _checked(key: str, value: bytes) -> NodeInterest | None:
    """What another node subscribes to under a key; None: it is malformed or out of range."""
    try:
        subject, is_pattern = from_key(key)
        if key != subject_key(check_subject(subject, pattern=is_pattern), pattern=is_pattern):
            return None
        wanted = _decode_node(value)
    except (*DECODE_ERRORS, InvalidRequest, IndexError):
        return None
    is_possible = len(wanted.groups) <= _GROUPS_LIMIT and all(
        0 < len(group) <= _GROUP_CHARACTERS and roles.is_gateway(gateway) and 0 < members < _MEMBERS_LIMIT
        for group, gateways in wanted.groups.items()
        for gateway, members in gateways.items()
    )
    return wanted if is_possible else None


class Group(Generic[S]):
    """A queue group that subscribes to a topic.

    Attributes:
        members: its members at this gateway.
        remote: other gateways of this node, with their numbers of members.
        far: gateways of other nodes (`NODE/gateway:PORT`), with their numbers of members.
    """

    __slots__ = ("far", "members", "name", "remote")

    def __init__(
        self,
        name: str,
        members: tuple[S, ...],
        remote: tuple[tuple[Role, int], ...],
        far: tuple[tuple[Role, int], ...] = (),
    ) -> None:
        self.name = name
        self.members = members
        self.remote = remote
        self.far = far


class Subscribers(Generic[S]):
    """Who gets a topic. A message from another node goes to sessions and gateways only, because the publisher's node has sent
    it to all other nodes.

    Attributes:
        sessions: the subscribed sessions of this gateway, each once.
        gateways: other gateways of this node with plain subscribers, each once.
        groups: queue groups. One member of each gets the message (`queue_groups`). Groups with the same name are one group,
            whatever the subjects and nodes of their members.
        nodes: other nodes with plain subscribers, each once.
    """

    __slots__ = ("gateways", "groups", "nodes", "sessions")

    def __init__(
        self,
        sessions: tuple[S, ...],
        gateways: tuple[Role, ...],
        groups: tuple[Group[S], ...],
        nodes: tuple[str, ...] = (),
    ) -> None:
        self.sessions = sessions
        self.gateways = gateways
        self.groups = groups
        self.nodes = nodes

    def group(self, name: str) -> Group[S] | None:
        """The queue group of this name, for a message that another gateway has sent to a member here."""
        return next((group for group in self.groups if group.name == name), None)

    def is_empty(self) -> bool:
        return not (self.sessions or self.gateways or self.groups or self.nodes)


class _Recipient(Generic[S]):
    """A value in the matcher: a session, a gateway, or other nodes; as plain subscribers (`group` is empty) or as members of a
    group. There is one object for each pair, so identity is enough. `nodes`: those with plain subscribers; with a group,
    the one node of the gateway."""

    __slots__ = ("gateway", "group", "members", "nodes", "session")

    def __init__(
        self,
        *,
        session: S | None = None,
        gateway: Role = "",
        nodes: tuple[str, ...] = (),
        group: str = "",
        members: int = 0,
    ) -> None:
        self.session = session
        self.gateway = gateway
        self.nodes = nodes
        self.group = group
        self.members = members


class _LocalSubject(Generic[S]):
    """This gateway's subscriptions to one subject. They are counted by kind, so that a change costs the same for any number."""

    __slots__ = ("groups", "plain", "recipients")

    def __init__(self) -> None:
        self.recipients: dict[tuple[S, str], _Recipient[S]] = {}
        self.plain = 0
        self.groups: dict[str, int] = {}

    def count(self, group: str, more: int) -> bool:
        """Add or remove one. True: the entry in the local part has changed."""
        if not group:
            self.plain += more
            return self.plain == (1 if more > 0 else 0)
        members = self.groups.get(group, 0) + more
        if members:
            self.groups[group] = members
        else:
            del self.groups[group]
        return True

    def value(self) -> bytes:
        return _encode(GatewayInterest(plain=self.plain > 0, groups=self.groups))


class Interests(Generic[S]):
    """This gateway's own subscriptions, and those of the other gateways and nodes.

    Args:
        role: this gateway's role. Its own entries in `interest` are ignored, because they are older than its subscriptions.
    """

    def __init__(self, role: Role) -> None:
        self._role = role
        self._matcher: Matcher[_Recipient[S]] = Matcher(cache_limit=1)  # its results become `Subscribers`, which are cached here
        self._subscribers: dict[str, Subscribers[S]] = {}
        self._own: dict[str, _LocalSubject[S]] = {}
        self._remote: dict[str, list[_Recipient[S]]] = {}
        self._subscriptions = 0  # kept as a number: `statistics` is called twice a second, and there may be a million
        self.version = 0
        """Grows with each change. Whatever was derived from older subscribers is void."""

    def subscribers(self, topic: str) -> Subscribers[S]:
        """Who gets `topic` now. One dict lookup if the topic is known."""
        found = self._subscribers.get(topic)
        return found if found is not None else self._make(topic)

    def subscribe(self, session: S, subject: str, *, pattern: bool, queue: str = "") -> tuple[str, bytes] | None:
        """A session subscribes to a subject; as a member of `queue`, if that is not empty.

        Returns:
            The changed entry of this gateway's local part; None: it has not changed. The subscription counts at this
                gateway in any case.
        """
        key = subject_key(subject, pattern=pattern)
        own = self._own.setdefault(key, _LocalSubject())
        if (session, queue) in own.recipients:
            return None
        recipient = own.recipients[(session, queue)] = _Recipient(session=session, group=queue)
        self._subscriptions += 1
        self._matcher.add(subject, pattern, recipient)
        self._changed(subject, pattern)
        return (key, own.value()) if own.count(queue, 1) else None

    def unsubscribe(self, session: S, subject: str, *, pattern: bool, queue: str = "") -> tuple[str, bytes | None] | None:
        """The subscription ends. Returns the changed entry of the local part; with the value None it is to be removed."""
        key = subject_key(subject, pattern=pattern)
        own = self._own.get(key)
        if own is None or (session, queue) not in own.recipients:
            return None
        self._matcher.remove(subject, pattern, own.recipients.pop((session, queue)))
        self._subscriptions -= 1
        self._changed(subject, pattern)
        is_changed = own.count(queue, -1)
        if not own.recipients:
            del self._own[key]
            return key, None
        return (key, own.value()) if is_changed else None

    def apply(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> None:
        """The table `interest` has changed."""
        for key in removed:
            self._forget(key)
        for key, value in entries.items():
            self._forget(key)
            subject, pattern = from_key(key)
            interest = _decode_merged(value)
            recipients = [_Recipient[S](gateway=gateway) for gateway in interest.plain if gateway != self._role]
            for group, gateways in interest.groups.items():
                recipients += [
                    _Recipient[S](gateway=at, nodes=(node,) if (node := split_far_role(at)[0]) else (), group=group, members=n)
                    for at, n in gateways.items()
                    if at != self._role
                ]
            if interest.nodes:
                # One value for all nodes: a subject with 1,000 subscribing nodes changes with each of them, and 1,000 values
                # would take 3 ms.
                recipients.append(_Recipient[S](nodes=interest.nodes))
            for recipient in recipients:
                self._matcher.add(subject, pattern, recipient)
            if recipients:
                self._remote[key] = recipients
                self._changed(subject, pattern)

    def statistics(self) -> dict[str, int]:
        return {
            "subscriptions": self._subscriptions,
            "subjects": len(self._own),
            "remote_subjects": len(self._remote),
            "routes": len(self._subscribers),
        }

    def _forget(self, key: str) -> None:
        subject, pattern = from_key(key)
        for recipient in self._remote.pop(key, ()):
            self._matcher.remove(subject, pattern, recipient)
            self._changed(subject, pattern)

    def _changed(self, subject: str, pattern: bool) -> None:
        self.version += 1
        if pattern and has_wildcard(subject):
            self._subscribers.clear()
        else:
            self._subscribers.pop(subject, None)

    def _make(self, topic: str) -> Subscribers[S]:
        sessions: dict[S, None] = {}
        gateways: dict[Role, None] = {}
        nodes: dict[str, None] = {}
        members: dict[str, dict[S, None]] = {}
        remote: dict[str, dict[Role, int]] = {}
        far: dict[str, dict[Role, int]] = {}
        for recipient in self._matcher.match(topic):
            if recipient.group:
                counts = remote.setdefault(recipient.group, {})
                if recipient.session is not None:
                    members.setdefault(recipient.group, {})[recipient.session] = None
                    continue
                if recipient.nodes:
                    counts = far.setdefault(recipient.group, {})
                counts[recipient.gateway] = counts.get(recipient.gateway, 0) + recipient.members
            elif recipient.session is not None:
                sessions[recipient.session] = None
            elif recipient.nodes:
                nodes |= dict.fromkeys(recipient.nodes)
            else:
                gateways[recipient.gateway] = None
        groups = tuple(
            Group(name, tuple(members.get(name, ())), tuple(counts.items()), tuple(far[name].items()) if name in far else ())
            for name, counts in remote.items()
        )
        found = Subscribers(tuple(sessions), tuple(gateways), groups, tuple(nodes))
        if len(self._subscribers) >= ROUTES_LIMIT:
            del self._subscribers[next(iter(self._subscribers))]
        self._subscribers[topic] = found
        return found
