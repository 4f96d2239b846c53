"""What the router knows about the members of its mesh beyond their announcements: their keys, and when it has last seen them."""

from __future__ import annotations

import asyncio
import time
from collections import ChainMap
from collections.abc import Mapping
from typing import TYPE_CHECKING

from majula.actors.io.last_seen import LastSeenFile
from majula.identity.verdicts import Introduction, Rejected
from majula.routing.last_seen import Sighting

# The modules that need cryptography are imported where they are used, because a node without channels loads this module too.
if TYPE_CHECKING:
    from majula.identity.trust import Trust


class Members:
    """The nodes that this node trusts or has seen, with their keys."""

    def __init__(self, trust: Trust, last_seen: LastSeenFile) -> None:
        self.trust = trust
        self.last_seen = last_seen
        # The keys that the identity actor has published, and the new ones that it has not published yet, oldest first.
        self._known_keys: dict[str, bytes] = {}
        self._new_keys: dict[str, bytes] = {}

    def recognise(self, introduction: bytes, *, max_nodes: int) -> Introduction | Rejected:
        """Verify the introduction of another node, and remember its key if that is new."""
        keys = ChainMap(self._known_keys, self._new_keys)
        verdict = self.trust.recognise(introduction, keys, time.time())
        if isinstance(verdict, Introduction) and verdict.is_new:
            # New keys pile up if the identity actor is down, or accepts no more of them.
            if len(self._new_keys) >= max_nodes:
                oldest_node = next(iter(self._new_keys))
                del self._new_keys[oldest_node]
            self._new_keys[verdict.node_id] = verdict.key
        return verdict

    def set_known_keys(self, keys: Mapping[str, bytes]) -> None:
        self._known_keys = dict(keys)
        self._new_keys = {node: key for node, key in self._new_keys.items() if node not in keys}

    def forget(self, node: str) -> None:
        self._new_keys.pop(node, None)
        self._known_keys.pop(node, None)
        self.last_seen.forget(node)

    async def sightings(self, own_node: str, *, with_unseen: bool) -> dict[str, Sighting]:
        """Return this node and those that it has seen, except refused ones. `with_unseen` adds all nodes with a known key."""
        from majula.identity.certificate import validity  # noqa: PLC0415 - needs cryptography

        unseen: dict[str, Sighting] = {}
        if with_unseen:
            if self.trust.mode != "authority":
                unseen = {node: Sighting(key) for node, key in self._known_keys.items()}
            unseen |= await asyncio.to_thread(self.last_seen.certified)

        candidates = [*unseen.items(), *self.last_seen.nodes.items()]
        sightings = {node: sighting for node, sighting in candidates if not self.trust.refusal(node, sighting.key)}

        expires_wall_s = 0.0
        if self.trust.certificate:
            _, expires_wall_s = validity(self.trust.certificate)
        sightings[own_node] = Sighting(self.trust.keys.public, expires_wall_s=expires_wall_s)
        return sightings
