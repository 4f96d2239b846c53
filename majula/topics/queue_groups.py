"""Which gateway, and which member there, gets a message of a queue group.

The publisher's gateway (the *origin*) picks a gateway, possibly itself, by the number of members at each. It uses smooth
weighted round robin: with 2 members here and 1 there, the order is here, there, here. The picked gateway picks the member:
the least loaded of those whose turn comes next.

All gateways of this node count as equally near, so they share the messages by their numbers of members. Gateways of other
nodes get a message only if no gateway here can take it. Then the nearest node, and nodes that are hardly farther, share it
in the same way. So messages stay on the publisher's node, and go to a neighbour only if the members here are gone, or the
queues to their gateways are full. If no member can be reached, the messages are kept for one of their nodes
(`majula.gateway.mesh.topic_egress`).

The origin does not know whether a member reads. A stuck member keeps its gateway's share, unless that gateway has other members.
Even then, it gets messages until its socket's buffers are full. No message moves on from it to another member.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence

from majula.messages.base import Role
from majula.tables.mesh import split_far_role
from majula.topics.interest import Group

# Groups whose turn is remembered. Beyond that the oldest is dropped and begins with its first member again, which does no harm.
TURNS_LIMIT = 4_096
# Members that are compared by load. Two random ones already avoid the worst (the "power of two choices"). Eight in turn cost 1
# us.
COMPARED = 8


# A node is hardly farther than the nearest one if its cost is at most a quarter and a millisecond higher. Measurements vary by
# less than that, and would otherwise move all messages of a group back and forth.
_HARDLY_FARTHER = 1.25
_HARDLY_FARTHER_MS = 1.0


class QueueGroups[S: Hashable]:
    """Whose turn it is, for the queue groups of one gateway.

    Args:
        role: this gateway's role.
        cost: returns the cost of the path to another node in milliseconds; None: it is unreachable.
    """

    def __init__(self, role: Role, cost: Callable[[str], float | None] = lambda node: None) -> None:
        self._role = role
        self._cost = cost
        self._turns: dict[str, int] = {}
        self._weights: dict[str, dict[Role, int]] = {}
        self._far_weights: dict[str, dict[Role, int]] = {}

    def pick_gateway(self, group: Group[S], is_usable: Callable[[Role], bool]) -> Role | None:
        """The gateway whose turn it is. This gateway takes part if the group has members here. None: no gateway is usable.

        Args:
            group: the queue group, from `Route.groups`.
            is_usable: returns whether another gateway, of this node or another, is running and accepts messages.
        """
        if not group.remote:
            if group.members:
                return self._role
            return self._pick_far(group, is_usable) if group.far else None
        weights = self._turns_of(self._weights, group.name, {})
        total = 0
        best: Role | None = None
        counts = ((self._role, len(group.members)), *group.remote) if group.members else group.remote
        for gateway, members in counts:
            if gateway != self._role and not is_usable(gateway):
                continue
            total += members
            weight = weights[gateway] = weights.get(gateway, 0) + members
            if best is None or weight > weights[best]:
                best = gateway
        if best is None:
            return self._pick_far(group, is_usable) if group.far else None
        weights[best] -= total
        if len(weights) > len(counts):
            _forget_others(weights, counts)
        return best

    def _pick_far(self, group: Group[S], is_usable: Callable[[Role], bool]) -> Role | None:
        costs: list[tuple[float, Role, int]] = []
        for gateway, members in group.far:
            cost = self._cost(split_far_role(gateway)[0])
            if cost is not None and is_usable(gateway):
                costs.append((cost, gateway, members))
        if not costs:
            return None
        limit = min(costs)[0] * _HARDLY_FARTHER + _HARDLY_FARTHER_MS
        weights = self._turns_of(self._far_weights, group.name, {})
        total = 0
        best: Role | None = None
        for cost, gateway, members in costs:
            if cost <= limit:
                total += members
                weights[gateway] = weights.get(gateway, 0) + members
                if best is None or weights[gateway] > weights[best]:
                    best = gateway
        if best is not None:
            weights[best] -= total
        if len(weights) > len(group.far):
            _forget_others(weights, group.far)
        return best

    def pick_member(self, name: str, members: Sequence[S], load: Callable[[S], int] | None = None) -> S | None:
        """The member whose turn it is. None: there are none.

        Args:
            name: the group's name.
            members: `Group.members`.
            load: returns what waits for a member, in any unit. The least loaded of the next eight is picked, the first one
                among equals. None: strict turns.
        """
        count = len(members)
        if count <= 1:
            return members[0] if count else None
        first = self._turns_of(self._turns, name, -1) + 1
        if first >= count:
            first = 0
        best = first
        if load is not None:
            least = load(members[first])
            at = first
            for _ in range(min(count, COMPARED) - 1):
                if least == 0:
                    break
                at = at + 1 if at + 1 < count else 0
                here = load(members[at])
                if here < least:
                    best = at
                    least = here
        self._turns[name] = best
        return members[best]

    @staticmethod
    def _turns_of[V](turns: dict[str, V], name: str, first: V) -> V:
        found = turns.get(name)
        if found is None:
            if len(turns) >= TURNS_LIMIT:
                del turns[next(iter(turns))]
            found = turns[name] = first
        return found


def _forget_others(weights: dict[Role, int], counts: Sequence[tuple[Role, int]]) -> None:
    """Drop the weights of gateways that are gone."""
    for gateway in weights.keys() - {gateway for gateway, _ in counts}:
        del weights[gateway]
