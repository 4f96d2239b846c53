"""Why no provider takes a call, and which provider would."""

from __future__ import annotations

from collections.abc import Callable, Sized
from itertools import islice
from typing import Final

from majula.auth import Grants
from majula.auth.remote_policy import RemotePolicy
from majula.errors import MajulaError, NoProvider, Overloaded, Unavailable
from majula.gateway.permissions import refused_offer
from majula.gateway.raft.requests import GroupRequests
from majula.gateway.rpc.builtin import PROVIDER, Builtins
from majula.rpc.operations import SERVICES
from majula.rpc.services import Service, Services
from majula.wire.headers import Call
from majula.wire.reserved import is_reserved

RETRY_AFTER_S: Final = 0.25
"""A provider that reads has taken some of its queue by then."""

# Each client of a crowd may offer the function, so the hint compares only this many with the wanted provider.
_MAX_COMPARED = 64


class Unavailability:
    """Makes the error for a call that no provider takes.

    Args:
        builtins, groups: the node's own providers, `init` and `raft`.
        is_reachable: whether the session or the gateway of a provider exists.
        peers: the other gateways, at this node and in the mesh.
    """

    def __init__(
        self,
        node_id: str,
        services: Services,
        builtins: Builtins,
        groups: GroupRequests,
        is_reachable: Callable[[Service], bool],
        *,
        peers: Sized,
    ) -> None:
        self.policy = RemotePolicy()
        """Decides which other nodes may provide functions."""
        self._node_id = node_id
        self._services = services
        self._builtins = builtins
        self._groups = groups
        self._is_reachable = is_reachable
        self._peers = peers

    def error(self, header: Call, grants: Grants, *, is_away: bool) -> MajulaError:
        """The error, which says why, and whether to try again.

        Args:
            grants: the rights of the caller, who may call the function.
            is_away: the provider has gone with its gateway, and is expected back.
        """
        providers = self._services.providers(header.function)
        name = header.provider
        wanted = providers.named(name) if name else [*providers.values()]
        if header.node:
            wanted = [service for service in wanted if self._node_of(service) == header.node]
        what = f"{header.function!r} at node {header.node!r}" if header.node else repr(header.function)
        if not wanted:
            if refused := self._services.refused(header.function, node=header.node, provider=name):
                return refused_offer(self.policy, refused, header.function, own_node=self._node_id)
            text = f"{name!r} does not offer {what}" if name else f"nobody offers {what}"
            if not is_away:
                hint = self._other_provider(header, grants) or self._pending_registration(header)
                if hint:
                    text = f"{text}; {hint}"
            return NoProvider(text, function=header.function, is_away=is_away)
        if not any(map(self._is_reachable, wanted)):
            text = f"the provider of {what} cannot be reached at the moment; try again"
            return Unavailable(text, retry_after_s=RETRY_AFTER_S, is_away=True)
        return Overloaded(f"the queue of every provider of {what} is full", retry_after_s=RETRY_AFTER_S)

    def _other_provider(self, header: Call, grants: Grants) -> str:
        """Words about the provider that differs least from the one that the call names; empty: the function has none."""

        def difference(service: Service) -> tuple[bool, bool]:
            return service.provider != header.provider, self._node_of(service) != (header.node or self._node_id)

        providers = self._services.providers(header.function)
        compared = [*providers.named(header.provider), *islice(providers.values(), _MAX_COMPARED)]
        others = [service for service in compared if self._is_reachable(service)]
        listed = [service for service in others if grants.allows(SERVICES.scope, service.provider)]
        if listed:
            nearest = min(listed, key=difference)
            return f"the provider {nearest.provider!r} at node {self._node_of(nearest)!r} does"
        if others:
            return "another provider does: name neither provider nor node"
        if header.function in self._builtins:
            return f"for the node's own function of this name, name the provider {PROVIDER!r}"
        for own in self._groups.services():
            if own.name == header.function and grants.allows(SERVICES.scope, own.provider):
                return f"for the keys of Raft groups, name the provider {own.provider!r}"
        return ""

    def _pending_registration(self, header: Call) -> str:
        """Return words about a registration that may not have arrived yet, or an empty string if none can be under way."""
        # A lone gateway knows each registration at once, and no program registers the functions of stores or of the bridge.
        if not self._peers or is_reserved(header.function):
            return ""
        return "if it was registered a moment ago, register it with `sync=True`"

    def _node_of(self, service: Service) -> str:
        return service.node or self._node_id
