"""Notices that the name of a server has left the address at which this node is connected to it.

A server that was replaced may boot again while DNS caches still have its address. Members then connect to it, and nothing ends
these connections: it has the right key, and a restored backup may even have the same epoch. Only the name tells the two apart.

So the name is looked up again: soon after a connection is made, when a cached answer expires, and seldom later. The result is
only a warning, as one machine may have both addresses.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from ipaddress import ip_address
from itertools import chain, repeat
from typing import Final

from majula import findings, roles

PAUSES_S: Final = (20.0, 80.0, 300.0)
"""Before each lookup; the last one repeats. A lookup takes about 350 bytes, and a member watches up to four names."""
METERED_PAUSES_S: Final = (600.0, 2_400.0, 10_800.0)
"""In the long run, two names add 0.6 % to the 3,200 bytes that an idle metered member sends in 300 s."""
CONFIRM_S: Final = 4.0
"""The pause between the lookups that confirm a move."""
ANSWERS: Final = 6
"""So many equal answers in a row confirm a move."""
CHANGING_ANSWERS: Final = 12
"""So many are needed, at the usual pauses, once the name has taken turns with its addresses."""


class NameWatch:
    """The answers of DNS during one connection.

    Args:
        address: the IP address of the connection.
        dialed: the answer by which it was dialed; empty: DNS has failed.

    Attributes:
        pause_s: the time until the next lookup.
    """

    def __init__(self, host: str, address: str, dialed: Collection[str], *, is_metered: bool) -> None:
        self._host = host
        self._address = address
        self._dialed = dialed
        pauses_s = METERED_PAUSES_S if is_metered else PAUSES_S
        self._pauses_s = chain(pauses_s, repeat(pauses_s[-1]))
        self._elsewhere: list[str] = []  # where the last answer leads instead
        self._answers = 0  # in a row that lead there
        self._is_changing = False
        self.pause_s = next(self._pauses_s)

    def answered(self, found: Collection[str]) -> None:
        """Take an answer of DNS."""
        elsewhere = self._leads_elsewhere(found)
        if self._elsewhere and elsewhere != self._elsewhere:
            self._is_changing = True
            self._answers = 0
        self._elsewhere = elsewhere
        if elsewhere:
            self._answers += 1
        # Confirming each turn of a round robin would cost much, and a cache would repeat its answer.
        is_confirming = 0 < self._answers < ANSWERS and not self._is_changing
        self.pause_s = CONFIRM_S if is_confirming else next(self._pauses_s)

    def failed(self) -> None:
        """A lookup has failed. That says nothing about the server."""
        self.pause_s = next(self._pauses_s)

    def findings(self) -> Iterator[findings.Finding]:
        if self._answers >= (CHANGING_ANSWERS if self._is_changing else ANSWERS):
            text = (
                f"the node is connected to {self._host} at {self._address}, but that name now leads to "
                f"{', '.join(self._elsewhere)}. If the server was replaced, run `majula down --disable` on the former machine; "
                "otherwise `majula restart` here"
            )
            # The link and the signaling client both notice it, and the status shows it once.
            yield findings.SERVER_REPLACED(text, subject=self._host, role=roles.RUNNER)

    def _leads_elsewhere(self, found: Collection[str]) -> list[str]:
        """The addresses that have taken the place of the connection's. Empty: the answer shows no move."""
        known: Collection[str] = (self._address,)
        if _kind(self._address) not in map(_kind, found):
            known = self._dialed  # the name or this machine may have lost only one family
        if any(ip in known for ip in found):
            return []
        kinds = set(map(_kind, known))
        return sorted(ip for ip in found if _kind(ip) in kinds)


def _kind(ip: str) -> tuple[int, bool]:
    """Only addresses of one kind replace each other. With split DNS, a server has a private address beside its public one."""
    address = ip_address(ip)
    return address.version, address.is_global
