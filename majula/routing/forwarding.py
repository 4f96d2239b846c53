"""The forwarding table: how each node is reached. The router makes it; gateways and links hold copies and forward by them."""

from __future__ import annotations

import msgspec

from majula.messages.base import Role

FORWARDING = "forwarding"
"""Table from the router to `gateway:`."""

FORWARDING_LINKS = "forwarding.links"
"""Table with the content of `FORWARDING`, from the router to `link:` and the roles with streams."""


class Hop(msgspec.Struct, frozen=True, array_like=True):
    """How one node is reached. A node without an entry is unreachable.

    Args:
        peer: node id of the next hop; for a neighbour, the node itself.
        link: role of the link to this peer.
        cost: the cost of the whole path, from round trips and weights; smaller is nearer.
        hops: links on the path.
        key, sealing_key: the node's ed25519 and X25519 public keys.
        boot_epoch: which start of the node.
        gateways: its running gateways, and which start of each.
        losses: grows each time that the path loses one of its links. Messages that were under way then may be lost.
        load: the node's load, 0 (idle) to 1 and more.
        streams: its running roles with streams, and which start of each.
        expires_at: end of its certificate, seconds since 1970; 0: it has none.
        is_stalled: every path to the node has a stalled link. Frames for it wait there.
        moves: grows each time that the path takes other links or connections, and when the router restarts. Frames on the
            former path may come late, or never.
        resends: the node's gateways repair that together with ours (`majula.gateway.mesh.resending`).
        is_syncing: the node has just become reachable, and the gateways here may not have all of its subscriptions yet.
        queue_groups_catch_up: the node takes the messages for queue groups among the other publications.
    """

    peer: str
    link: Role
    cost: float
    hops: int
    key: bytes
    sealing_key: bytes
    boot_epoch: int
    gateways: dict[Role, int] = {}
    losses: int = 0
    load: float = 0.0
    streams: dict[Role, int] = {}
    expires_at: float = 0.0
    is_stalled: bool = False
    moves: int = 0
    resends: bool = False
    is_syncing: bool = False
    queue_groups_catch_up: bool = False

    def incarnation(self, role: Role) -> int:
        """Which start of a role with streams; 0: it does not run."""
        return self.streams.get(role, 0)


encode_hop = msgspec.msgpack.Encoder().encode
decode_hop = msgspec.msgpack.Decoder(Hop).decode
