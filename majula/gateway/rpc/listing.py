"""The list of all functions that a gateway's clients can call: those of programs, of the Raft groups and of the node itself."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from majula.gateway.raft.requests import GroupRequests
from majula.gateway.rpc.builtin import PROVIDER, Builtins
from majula.gateway.session import Session
from majula.raft.groups import PROVIDER as RAFT
from majula.rpc.operations import Service, ServicesAnswer, ServicesRequest
from majula.rpc.services import Services


class Listing:
    """Lists the functions. It is also the `NodeView` of the node's own ones.

    Args:
        gateway_info: returns what this gateway adds to the function `node_info`.
        wall_clock, random: the clock and the random source for the functions of the node.
    """

    def __init__(
        self,
        node_id: str,
        services: Services,
        groups: GroupRequests,
        *,
        gateway_info: Callable[[], dict[str, object]],
        wall_clock: Callable[[], float],
        random: Random,
    ) -> None:
        self.node_id = node_id
        self.builtins = Builtins(self, wall_clock=wall_clock, random=random)
        self._services = services
        self._groups = groups
        self._gateway_info = gateway_info

    def list_services(self, *, provider: str = "", function: str = "") -> list[Service]:
        """Return the functions, ordered by provider and name. An empty argument matches all."""
        found: list[Service] = []
        if provider in ("", PROVIDER):
            found += self.builtins.services()
        if provider in ("", RAFT):
            found += self._groups.services()

        offered = list(self._services.list(provider))
        failing = {service.function for service in offered if service.failing}
        # If all providers of a function fail, none of them ranks lower.
        covered = set(filter(self._services.has_sound_provider, failing))
        found += [service.as_listed(self.node_id, has_sound_rival=service.function in covered) for service in offered]

        if function:
            found = [service for service in found if service.name == function]
        found.sort(key=lambda service: (service.provider, service.name))
        return found

    def answer_services(self, session: Session, request: ServicesRequest) -> ServicesAnswer:
        """Answer the operation `rpc.services`."""
        services = self.list_services(provider=request.provider, function=request.function)
        if request.node:
            services = [service for service in services if service.node == request.node]
        page_end = None
        if request.limit:
            page_end = request.offset + request.limit
        page = services[request.offset : page_end]
        return ServicesAnswer(tuple(page), len(services))

    def node_info(self) -> dict[str, Any]:
        """Return the answer of the node's function `node_info`."""
        return {"id": self.node_id, **self._gateway_info(), "functions": len(self._services)}
