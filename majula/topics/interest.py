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

from collections import OrderedDict
from collections.abc import Container, Hashable, Iterable, Mapping
from typing import NamedTuple

import msgspec

from majula import roles
from majula.errors import InvalidRequest
from majula.messages.base import DECODE_ERRORS, Role
from majula.tables.gathering import Changes, OwnedValues
from majula.tables.mesh import far_role, split_far_role, split_mesh_key
from majula.topics.matcher import Matcher
from majula.topics.names import check_subject, from_key, has_wildcard, subject_key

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


class FarSubscription(NamedTuple):
    """The subscription of another node to the subject with this key. `group` is empty for its plain subscribers."""

    node: str
    key: str
    group: str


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
        removed = list(removed)
        changes: Changes = {}
        for key, value in entries.items():
            try:
                wanted = _decode_gateway(value)
            except DECODE_ERRORS:
                # From another version of a gateway, or a bug there. It must not crash the topic manager again and again.
                self.unreadable += 1
                removed.append(key)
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
        removed = list(removed)
        changed: dict[str, None] = {}
        for mesh_key, value in entries.items():
            node, key = split_mesh_key(mesh_key)
            wanted = _checked(key, value)
            if wanted is None:
                self.unreadable += 1
                removed.append(mesh_key)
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


class Group[S: Hashable]:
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


class Audience[S: Hashable]:
    """The sessions of this gateway that have the same subscription. It changes in place as they come and go."""

    __slots__ = ("sessions",)

    def __init__(self) -> None:
        self.sessions: dict[S, None] = {}


class Subscribers[S: Hashable]:
    """Who gets a topic. A message from another node goes to sessions and gateways only, because the publisher's node has sent
    it to all other nodes.

    Attributes:
        audiences: this gateway's plain subscribers, by the subjects that match.
        gateways: other gateways of this node with plain subscribers, each once.
        groups: queue groups. One member of each gets the message (`queue_groups`). Groups with the same name are one group,
            whatever the subjects and nodes of their members.
        nodes: other nodes with plain subscribers, each once.
    """

    __slots__ = ("audiences", "gateways", "groups", "nodes")

    def __init__(
        self,
        audiences: tuple[Audience[S], ...],
        gateways: tuple[Role, ...],
        groups: tuple[Group[S], ...],
        nodes: tuple[str, ...] = (),
    ) -> None:
        self.audiences = audiences
        self.gateways = gateways
        self.groups = groups
        self.nodes = nodes

    @property
    def sessions(self) -> tuple[S, ...]:
        """The sessions of all audiences, each once."""
        return _sessions_of(self.audiences)

    def group(self, name: str) -> Group[S] | None:
        """The queue group of this name, for a message that another gateway has sent to a member here."""
        return next((group for group in self.groups if group.name == name), None)

    def at_nodes(self, nodes: Container[str]) -> Subscribers[S]:
        """These subscribers, without those at other nodes than this one and `nodes`."""
        groups = []
        for group in self.groups:
            far = tuple((role, members) for role, members in group.far if split_far_role(role)[0] in nodes)
            groups.append(Group(group.name, group.members, group.remote, far))
        return Subscribers(self.audiences, self.gateways, tuple(groups), tuple(node for node in self.nodes if node in nodes))

    def is_empty(self) -> bool:
        return not (self.audiences or self.gateways or self.groups or self.nodes)


def _sessions_of[S: Hashable](audiences: Iterable[Audience[S]]) -> tuple[S, ...]:
    sessions: dict[S, None] = {}
    for audience in audiences:
        sessions |= audience.sessions
    return tuple(sessions)


class _Recipient[S: Hashable]:
    """A value in the matcher: sessions, a gateway, or other nodes; as plain subscribers (`group` is empty) or as members of a
    group. There is one object for each pair, so identity is enough. `nodes`: those with plain subscribers; with a group,
    the one node of the gateway."""

    __slots__ = ("audience", "gateway", "group", "members", "nodes")

    def __init__(
        self,
        *,
        audience: Audience[S] | None = None,
        gateway: Role = "",
        nodes: tuple[str, ...] = (),
        group: str = "",
        members: int = 0,
    ) -> None:
        self.audience = audience
        self.gateway = gateway
        self.nodes = nodes
        self.group = group
        self.members = members


def _ended_subscriptions[S: Hashable](
    key: str, former: Iterable[_Recipient[S]], present: Iterable[_Recipient[S]]
) -> list[FarSubscription]:
    """Return the subscriptions of other nodes that only the former recipients of a subject have."""
    nodes_by_group: dict[str, set[str]] = {}
    for recipient in former:
        nodes_by_group.setdefault(recipient.group, set()).update(recipient.nodes)
    for recipient in present:
        if recipient.group in nodes_by_group:
            nodes_by_group[recipient.group].difference_update(recipient.nodes)
    return [FarSubscription(node, key, group) for group, nodes in nodes_by_group.items() for node in nodes]


def _local_value[S: Hashable](recipients: Mapping[str, _Recipient[S]]) -> bytes:
    """Return the entry in this gateway's local part for the recipients of one subject, which are given by queue group."""
    groups = {group: len(one.audience.sessions) for group, one in recipients.items() if group and one.audience is not None}
    return _encode(GatewayInterest(plain="" in recipients, groups=groups))


class Interests[S: Hashable]:
    """This gateway's own subscriptions, and those of the other gateways and nodes.

    Args:
        role: this gateway's role. Its own entries in `interest` are ignored, because they are older than its subscriptions.
    """

    def __init__(self, role: Role) -> None:
        self._role = role
        self._matcher: Matcher[_Recipient[S]] = Matcher(cache_limit=1)  # its results become `Subscribers`, which are cached here
        self._subscribers: OrderedDict[str, Subscribers[S]] = OrderedDict()
        self._own: dict[str, dict[str, _Recipient[S]]] = {}  # by subject and queue group
        self._remote: dict[str, list[_Recipient[S]]] = {}
        self._remembered: dict[str, dict[FarSubscription, _Recipient[S]]] = {}  # by node
        self.remembered_count = 0
        self._subscriptions = 0  # kept as a number: `statistics` is called twice a second, and there may be a million
        self.all_subscribers: Audience[S] = Audience()
        """The sessions that have any subscription."""
        self.audiences_of: dict[S, set[Audience[S]]] = {}
        """The audiences of each of those sessions, `all_subscribers` included."""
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
        own = self._own.setdefault(key, {})
        if queue not in own:
            own[queue] = _Recipient(audience=Audience(), group=queue)
            self._matcher.add(subject, pattern, own[queue])
        audience = own[queue].audience
        assert audience is not None
        if session in audience.sessions:
            return None
        self._join(session, audience)
        self._changed(subject, pattern)
        # The entry counts the members of groups, but says only whether there are plain subscribers.
        if queue or len(audience.sessions) == 1:
            return key, _local_value(own)
        return None

    def unsubscribe(self, session: S, subject: str, *, pattern: bool, queue: str = "") -> tuple[str, bytes | None] | None:
        """The subscription ends. Returns the changed entry of the local part; with the value None it is to be removed."""
        key = subject_key(subject, pattern=pattern)
        own = self._own.get(key, {})
        audience = own[queue].audience if queue in own else None
        if audience is None or session not in audience.sessions:
            return None
        self._leave(session, audience)
        self._changed(subject, pattern)
        if not audience.sessions:
            self._matcher.remove(subject, pattern, own.pop(queue))
        if not own:
            del self._own[key]
            return key, None
        if queue or not audience.sessions:
            return key, _local_value(own)
        return None

    def apply(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> list[FarSubscription]:
        """Apply a change of the table `interest`. Return the subscriptions of other nodes that it ends."""
        ended: list[FarSubscription] = []
        for key in removed:
            ended += _ended_subscriptions(key, self._forget(key), ())
        for key, value in entries.items():
            subject, pattern = from_key(key)
            interest = _decode_merged(value)
            former_recipients = self._forget(key)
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
            if former_recipients:
                ended += _ended_subscriptions(key, former_recipients, recipients)
            for recipient in recipients:
                self._matcher.add(subject, pattern, recipient)
            if recipients:
                self._remote[key] = recipients
                self._changed(subject, pattern)
        return ended

    def remember(self, subscription: FarSubscription) -> None:
        """Keep a subscription of another node, whatever the table says."""
        node, key, group = subscription
        remembered = self._remembered.setdefault(node, {})
        if subscription in remembered:
            return
        # No gateway has this role. So a remembered member gets messages only while no other member can be reached.
        recipient = _Recipient[S](gateway=far_role(node, ""), nodes=(node,), group=group, members=1)
        remembered[subscription] = recipient
        self.remembered_count += 1
        subject, pattern = from_key(key)
        self._matcher.add(subject, pattern, recipient)
        self._changed(subject, pattern)

    def forget_remembered(self, node: str) -> None:
        """Let the table alone decide again what a node subscribes to."""
        for subscription, recipient in self._remembered.pop(node, {}).items():
            subject, pattern = from_key(subscription.key)
            self.remembered_count -= 1
            self._matcher.remove(subject, pattern, recipient)
            self._changed(subject, pattern)

    def longest_remembered(self) -> str:
        """Return the node whose subscriptions have been remembered for the longest time."""
        return next(iter(self._remembered))

    def statistics(self) -> dict[str, int]:
        return {
            "subscriptions": self._subscriptions,
            "subjects": len(self._own),
            "remote_subjects": len(self._remote),
            "routes": len(self._subscribers),
        }

    def _join(self, session: S, audience: Audience[S]) -> None:
        self._subscriptions += 1
        audience.sessions[session] = None
        self.all_subscribers.sessions[session] = None
        self.audiences_of.setdefault(session, {self.all_subscribers}).add(audience)

    def _leave(self, session: S, audience: Audience[S]) -> None:
        self._subscriptions -= 1
        del audience.sessions[session]
        self.audiences_of[session].remove(audience)
        if self.audiences_of[session] == {self.all_subscribers}:
            del self.audiences_of[session]
            del self.all_subscribers.sessions[session]

    def _forget(self, key: str) -> list[_Recipient[S]]:
        """Remove an entry of the table, and return its recipients."""
        subject, pattern = from_key(key)
        recipients = self._remote.pop(key, [])
        for recipient in recipients:
            self._matcher.remove(subject, pattern, recipient)
            self._changed(subject, pattern)
        return recipients

    def _changed(self, subject: str, pattern: bool) -> None:
        self.version += 1
        if pattern and has_wildcard(subject):
            self._subscribers.clear()
        else:
            self._subscribers.pop(subject, None)

    def _make(self, topic: str) -> Subscribers[S]:
        audiences: list[Audience[S]] = []
        gateways: dict[Role, None] = {}
        nodes: dict[str, None] = {}
        members: dict[str, list[Audience[S]]] = {}
        remote: dict[str, dict[Role, int]] = {}
        far: dict[str, dict[Role, int]] = {}
        for recipient in self._matcher.match(topic):
            if recipient.group:
                counts = remote.setdefault(recipient.group, {})
                if recipient.audience is not None:
                    members.setdefault(recipient.group, []).append(recipient.audience)
                    continue
                if recipient.nodes:
                    counts = far.setdefault(recipient.group, {})
                counts[recipient.gateway] = counts.get(recipient.gateway, 0) + recipient.members
            elif recipient.audience is not None:
                audiences.append(recipient.audience)
            elif recipient.nodes:
                nodes |= dict.fromkeys(recipient.nodes)
            else:
                gateways[recipient.gateway] = None
        groups = tuple(
            Group(name, _sessions_of(members.get(name, ())), tuple(counts.items()), tuple(far.get(name, {}).items()))
            for name, counts in remote.items()
        )
        found = Subscribers(tuple(audiences), tuple(gateways), groups, tuple(nodes))
        if len(self._subscribers) >= ROUTES_LIMIT:
            self._subscribers.popitem(last=False)
        self._subscribers[topic] = found
        return found
