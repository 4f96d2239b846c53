"""Which addresses a client channel dials if its name lists all replicas of a service, this node among them.

One link for each replica is not enough: a and b may dial each other, and so may c and d. So the addresses form a ring in their
numerical order, and each replica dials its next ones, up to half of the way round. Then each pair of up to nine replicas has a
link, and a larger ring holds together while up to seven of its addresses do not answer.

The name is looked up again and again. A replica that joins only once stays on its island, as bug reports of memberlist show.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from ipaddress import ip_address
from typing import Final

MAX_DIALED: Final = 4
"""A replica is dialed by as many, perhaps at once, and by default a server channel accepts 5 connections in a second."""
LOOKUP_EVERY_S: Final = 2.0
FIRST_PAUSES_S: Final = (1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0)
"""Between the lookups after a start, while the name lacks this node. The DNS of Kubernetes caches an answer for 30 s."""

_WILDCARDS: Final = {4: "0.0.0.0", 6: "::"}  # noqa: S104 - compared, not bound


class Replicas:
    """This node's place among the addresses of a name.

    Args:
        is_local: whether this machine has an IP address.
    """

    def __init__(self, is_local: Callable[[str], bool]) -> None:
        self._is_local = is_local
        self.own = ""
        """This node's address in the last answer that had one; empty: it is an ordinary name."""

    def to_dial(self, found: Collection[str], own_hosts: Collection[str]) -> list[str] | None:
        """The addresses to dial, by this answer of DNS. None: it is an ordinary name.

        Args:
            own_hosts: where this node listens on the port that the channel dials.
        """
        own = [ip for ip in found if ip in own_hosts or (_WILDCARDS[_family(ip)] in own_hosts and self._is_local(ip))]
        self.own = min(own, key=_place, default=self.own)
        if not self.own:
            return None
        family = _family(self.own)
        ring = sorted({*found} - {*own}, key=lambda ip: (_family(ip) != family, _place(ip) < _place(self.own), _place(ip)))
        if not own:  # nobody dials this node for the other half, and the name may be that of a single server by now
            return ring[:MAX_DIALED]
        ring = [ip for ip in ring if _family(ip) == family]  # a replica with an A and an AAAA record counts once
        return ring[: min((len(ring) + 1) // 2, MAX_DIALED)]


def _family(ip: str) -> int:
    return ip_address(ip).version


def _place(ip: str) -> tuple[int, int]:
    return _family(ip), int(ip_address(ip))
