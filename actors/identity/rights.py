"""Asks the roles of this node what they hold for a name, when a machine chooses one. Part of the identity actor."""

from __future__ import annotations

import asyncio

from majula.actors.io.node_requests import NodeRequests
from majula.config import operations as config
from majula.config.named_rights import configured_rights, reserving_right
from majula.errors import MajulaError, Unavailable
from majula.identity.decisions import NamedRight
from majula.identity.operations import invite_command
from majula.proxy import operations as proxy
from majula.raft import operations as raft
from majula.transfer import operations as transfer
from majula.tunnel import operations as tunnel


class NamedRights:
    """The rights that go by names. Nothing is cached: a right that was given a moment ago counts."""

    def __init__(self, requests: NodeRequests) -> None:
        self._requests = requests
        self._turn = asyncio.Lock()  # a gateway takes only so many requests at once, and a fleet joins together

    async def find(self, node_id: str, choice: str) -> NamedRight | None:
        """A right of this id that other names of the pattern `choice` lack.

        Raises:
            Unavailable: a role does not answer, so the id may have such a right.
        """
        try:
            async with self._turn:
                shown: config.ConfigDocument = await self._requests.ask("", config.SHOW, config.ConfigShowRequest())
                rights = [*configured_rights(shown.document, node_id, choice), *await self._stored()]
        except MajulaError as error:
            raise Unavailable(
                f"it cannot be checked whether the name {node_id} is reserved ({error.message}): try again, or get an invite"
                f" from `{invite_command(node_id)}`",
                retry_after_s=1.0,
            ) from error
        return reserving_right(rights, node_id, choice)

    async def _stored(self) -> list[NamedRight]:
        """The rights that are not in the configuration."""
        ask = self._requests.ask
        tunnels: tunnel.TunnelsAnswer = await ask("", tunnel.LIST, tunnel.TunnelsRequest())
        proxies: proxy.ProxiesAnswer = await ask("", proxy.LIST, proxy.ProxiesRequest())
        mappings: proxy.MappingsAnswer = await ask("", proxy.MAPPINGS, proxy.ProxiesRequest())
        groups: raft.GroupsAnswer = await ask("", raft.LIST, raft.GroupsRequest())
        transfers: transfer.TransfersAnswer = await ask("", transfer.LIST, transfer.TransfersRequest())
        rights = [NamedRight(line.node, "a tunnel") for line in tunnels.tunnels]
        rights += [NamedRight(line.to, "a mapped path") for line in mappings.mappings]
        rights += [NamedRight(line.peer, "a transfer") for line in transfers.transfers if line.state not in transfer.FINAL]
        for site in proxies.proxies:
            rights += [NamedRight(target.node, "a site or proxy") for target in site.entry.targets]
        for group in groups.groups:
            rights += [NamedRight(node, "a Raft group") for node in (*group.members, *group.learners)]
        return rights
