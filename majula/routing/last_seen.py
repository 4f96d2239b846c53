"""When this node last had a path to each other node. The router forgets an unreachable node after a minute; this record stays."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from majula.datadir import FORMAT, decode_stored

FILE: Final = "last_seen.json"

_WallSecond = Annotated[float, msgspec.Meta(ge=0, le=253_402_300_799)]  # up to the year 9999


class Sighting(msgspec.Struct, frozen=True):
    """A node as it was last seen. seen_wall_s: 0: never. expires_wall_s: end of its certificate; 0: it has none."""

    key: bytes
    seen_wall_s: _WallSecond = 0.0
    version: str = ""
    expires_wall_s: _WallSecond = 0.0


class _File(msgspec.Struct, frozen=True):
    version: int
    nodes: dict[str, Sighting]


def encode_sightings(nodes: dict[str, Sighting]) -> bytes:
    return msgspec.json.encode(_File(FORMAT, nodes))


def decode_sightings(data: bytes) -> dict[str, Sighting]:
    """Decode the file of sightings. Raises ValueError if it is damaged."""
    return decode_stored(data, _File).nodes
