"""Which provider gets a call: the named one, otherwise the nearest, unless it is so busy that a farther one answers sooner.

*Outstanding* calls are those that this gateway has sent to a provider without an answer yet. Each gateway counts its own.
The counts of others would be old on arrival, and with several callers the own count is a fair sample.

Distance and load are expressed as calls that wait in front of the new one. The smallest sum wins; equals take turns:

    at this gateway             outstanding
    at another gateway here     outstanding + 1
    at another node             outstanding + (8 + milliseconds to it) * (1 + its load)

So an idle provider at this gateway is always chosen, and calls stay on their node while it keeps up. The path to another
gateway costs about 20 us, less than most handlers take, so one waiting call outweighs it. The path to another node costs
four passes of a link, and traffic on it. That pays off if calls queue up, not if two happen to meet: with up to 8
outstanding calls, a near provider counts as keeping up. Each millisecond of the path counts as one more call. A busy node
counts as farther, because calls queue there too.

All sums are rounded to whole calls. Nodes announce their load once a second at most, and with finer values all gateways of
the mesh would turn to the same node at the same moment. Their own counts, which change with each call, turn them away again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from majula.messages.base import Role
from majula.rpc.services import Providers, Service, provider_key

# Providers of one function that are compared. 64 take 4 us. If there are more, the next 64 in turn are compared, and as many of
# other nodes.
COMPARED = 64
TURNS_LIMIT = 4_096

NODE_CALLS = 8
"""Outstanding calls that outweigh the path to another node, without its milliseconds."""


class Distance:
    """The distance of another node: `cost` of its path in milliseconds, and `load` from 0 (idle) to 1 and more."""

    __slots__ = ("cost", "load")

    def __init__(self, cost: float, load: float) -> None:
        self.cost = cost
        self.load = load


class Choice:
    """Counts outstanding calls by provider, and remembers whose turn it is for 4,096 functions.

    Args:
        role: this gateway's role.
        node_id: this node's id, so that callers can name it.
        distance: returns the distance of another node; None: it is unreachable.
    """

    def __init__(
        self, role: Role = "", *, node_id: str = "", distance: Callable[[str], Distance | None] = lambda node: None
    ) -> None:
        self._role = role
        self._node_id = node_id
        self._distance = distance
        self._outstanding: dict[str, int] = {}
        self._turns: dict[str, int] = {}

    def pick(
        self,
        providers: Providers,
        *,
        provider: str = "",
        node: str = "",
        is_usable: Callable[[Service], bool] | None = None,
    ) -> Service | None:
        """The provider for a call; None: there is none. Call `started` when the call was sent.

        Args:
            providers: the function's providers (`Services.providers`).
            provider: the wanted one; empty: any. If several nodes have a provider of this name, one of them is chosen.
            node: where the provider has to be; empty: anywhere.
            is_usable: returns whether a provider may be chosen; None: all can.
        """
        if not (provider or node):
            if len(providers) == 1:
                (only,) = providers.values()
                return only if is_usable is None or is_usable(only) else None
            near, far, least_possible = providers.near_and_far()
        elif not provider and node == self._node_id:
            near, _, least_possible = providers.near_and_far()
            far = ()
        elif not provider:
            near = ()
            far = providers.at_other_node(node)
            least_possible = 0
        elif not node and provider not in providers.far:
            named = providers.get(provider)
            return named if named is not None and (is_usable is None or is_usable(named)) else None
        else:
            wanted = providers.named(provider)
            if node:
                at = "" if node == self._node_id else node
                wanted = [service for service in wanted if service.node == at]
            near = [service for service in wanted if not service.node]
            far = [service for service in wanted if service.node]
            least_possible = 0
        best = least = None
        if near:
            best, least = self._nearest(near, least_possible, is_usable)
        if far and (least is None or least > NODE_CALLS):
            other, calls = self._least_far(far, is_usable)
            if best is None or least is None or (calls is not None and calls < least):
                return other
        return best

    def started(self, key: str) -> None:
        """A call was sent to the provider with this `provider_key`."""
        self._outstanding[key] = self._outstanding.get(key, 0) + 1

    def ended(self, key: str) -> None:
        """A call to this provider has its answer, or will not get one. Call it once for each `started`."""
        calls = self._outstanding.get(key, 0) - 1
        if calls > 0:
            self._outstanding[key] = calls
        else:
            self._outstanding.pop(key, None)

    def outstanding(self, key: str) -> int:
        return self._outstanding.get(key, 0)

    # --- inside

    def _nearest(
        self, candidates: Sequence[Service], least_possible: int, is_usable: Callable[[Service], bool] | None
    ) -> tuple[Service | None, int | None]:
        """The best provider on this node, and its weight."""
        count = len(candidates)
        function = candidates[0].function
        at = first = self._first(function, count)
        outstanding = self._outstanding
        role = self._role
        best = None
        best_at = first
        least = -1
        for _ in range(min(count, COMPARED)):
            candidate = candidates[at]
            calls = outstanding.get(candidate.provider, 0)
            if candidate.gateway != role:
                calls += 1
            if (best is None or calls < least) and (is_usable is None or is_usable(candidate)):
                best = candidate
                best_at = at
                least = calls
                if calls <= least_possible:
                    break
            at = at + 1 if at + 1 < count else 0
        if best is None:
            return None, None
        if count > 1:  # A call that names its provider, as each pull of a stream does, must not reset the turn of the others.
            self._turn(function, best_at)
        return best, least

    def _least_far(
        self, candidates: Sequence[Service], is_usable: Callable[[Service], bool] | None
    ) -> tuple[Service | None, int | None]:
        """The best provider on other nodes, and its weight."""
        count = len(candidates)
        turn = f"{candidates[0].function}\n"  # names have no line feed, so this cannot be the name of a function
        at = first = self._first(turn, count)
        best: Service | None = None
        best_at = first
        least = -1
        for _ in range(min(count, COMPARED)):
            candidate = candidates[at]
            key = provider_key(candidate.provider, candidate.node)
            distance = self._distance(candidate.node)
            if distance is not None:
                calls = self._outstanding.get(key, 0) + int((NODE_CALLS + distance.cost) * (1.0 + distance.load))
                if (best is None or calls < least) and (is_usable is None or is_usable(candidate)):
                    best = candidate
                    best_at = at
                    least = calls
            at = at + 1 if at + 1 < count else 0
        if best is None:
            return None, None
        if count > 1:
            self._turn(turn, best_at)
        return best, least

    def _first(self, turn: str, count: int) -> int:
        first = self._turns.get(turn, -1) + 1
        return first if first < count else 0

    def _turn(self, turn: str, at: int) -> None:
        if turn not in self._turns and len(self._turns) >= TURNS_LIMIT:
            del self._turns[next(iter(self._turns))]
        self._turns[turn] = at
