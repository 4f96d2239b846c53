"""Nodes for tests: keys that cost nothing, and announcements made by hand."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

import msgspec

from majula import roles
from majula.identity.trust import Introduction, Rejected
from majula.messages import link
from majula.routing.announcements import LINKS, LOAD, STATE, Announcement, announce
from majula.routing.link_state import Adjacency, LinkState, Load, encode_links, encode_load
from majula.routing.neighbours import Neighbours
from majula.routing.origins import Origins, Recognise
from majula.routing.partners import CandidateNodes, Partners
from majula.routing.replicas import Entry
from majula.routing.settings import AutoConnect

STRANGER = "stranger"
"""A node that is not recognised."""
EAST, WEST = "link:east", "link:west"


def key(node: str, secret: str = "") -> bytes:
    return hashlib.blake2b(f"{node}{secret}".encode(), digest_size=32).digest()


def sign(public: bytes, data: bytes) -> bytes:
    return hashlib.blake2b(data, key=public, digest_size=64).digest()


def verify(public: bytes, data: bytes, signature: bytes) -> bool:
    return sign(public, data) == signature


def introduce(node: str, boot_epoch: int = 1, secret: str = "") -> bytes:
    return msgspec.msgpack.encode((node, boot_epoch, secret))


def recognise(block: bytes) -> Introduction | Rejected:
    found = recognise_all(block)
    return Rejected("wrong_token", "set the same token") if found.node_id == STRANGER else found


def recognise_all(block: bytes) -> Introduction:
    """As one would who has been taken in."""
    node, boot_epoch, secret = msgspec.msgpack.decode(block, type=tuple[str, int, str])
    return Introduction(node, key(node, secret), bytes(32), boot_epoch, False)


def origins(
    node: str = "me",
    *,
    max_nodes: int = 100,
    origin_bytes: int = 1 << 20,
    total_bytes: int = 1 << 30,
    recognise: Recognise = recognise,
) -> Origins:
    return Origins(
        node, recognise=recognise, verify=verify, max_nodes=max_nodes, origin_bytes=origin_bytes, total_bytes=total_bytes
    )


def blob(announcement: Announcement, secret: str = "") -> bytes:
    public = key(announcement.origin, secret)
    return announce(announcement, lambda data: sign(public, data))


def links(
    node: str,
    sequence: int,
    peers: Mapping[str, int] | None = None,
    *,
    epoch: int = 1 << 20 | 1,
    boot_epoch: int = 1,
    secret: str = "",
    introduced_as: str = "",
) -> bytes:
    adjacencies = {peer: Adjacency(cost, 1) for peer, cost in (peers or {}).items()}
    state = LinkState(introduce(introduced_as or node, boot_epoch, secret), adjacencies, {"gateway:1": 1}, (f"{node}:1",), "1")
    return blob(Announcement(node, epoch, LINKS, sequence, encode_links(state)), secret)


def load(node: str, sequence: int, value: float, *, epoch: int = 1 << 20 | 1) -> bytes:
    return blob(Announcement(node, epoch, LOAD, sequence, encode_load(Load(value))))


def part(
    node: str,
    sequence: int,
    entries: list[Entry] | None = None,
    *,
    floor: int = 1,
    epoch: int = 1 << 20 | 1,
    asks: tuple[str, ...] = (),
    secret: str = "",
) -> bytes:
    payload = msgspec.msgpack.encode(entries or [])
    return blob(Announcement(node, epoch, STATE, sequence, payload, min(floor, sequence), asks), secret)


def neighbours(
    node: str = "m", *, auto: AutoConnect = "none", most: int = 64, listed: dict[str, tuple[str, ...]] | None = None
) -> Neighbours:
    made = Neighbours(node, auto_connect=auto, max_links=most, listed=listed or {}, draw=lambda: 0.5)
    made.role_changed(EAST, 1, is_here=True)
    made.role_changed(WEST, 1, is_here=True)
    return made


def dialed(mine: Neighbours, known: dict[str, tuple[str, ...]], until: float) -> dict[str, float]:
    """When it dials whom."""
    mine.role_changed(roles.AUTO_LINK, 1, is_here=True)
    found: dict[str, float] = {}
    now = 0.0
    while now <= until:
        for tell in mine.dialer.dial(known, now):
            if isinstance(tell.message, link.Dial):
                found[tell.message.peer] = now
        now += 0.25
    return found


def up(peer: str, connection: int = 1, *, dialed: bool = True, boot: int = 1, weight: float = 1.0) -> link.Up:
    return link.Up(peer, connection, dialed, boot, bytes(32), bytes(32), f"{peer}:1", weight=weight)


def member(auto: AutoConnect = "traffic") -> Neighbours:
    """It has a channel to `vps`, and a signaling server."""
    made = neighbours(auto=auto, most=2)
    made.has_signaling = True
    made.role_changed(roles.SIGNALING_LINK, 1, is_here=True)
    made.up(EAST, up("vps"), 0.0)
    return made


def partners_of(*nodes: str) -> Partners:
    """Return the partners of the node `m`, which stands in one election with these nodes."""
    made = Partners("m")
    made.table_changed({"reports": msgspec.msgpack.encode(CandidateNodes(("m", *nodes)))}, ())
    return made


def orders(mine: Neighbours, now: float, known: tuple[str, ...] = ("vps", "x", "y", "z")) -> list[object]:
    return [tell.message for at in (now, now + 3) for tell in mine.dialer.dial(dict.fromkeys(known, ()), at)]
