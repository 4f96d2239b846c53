"""Work that few turns of a gateway have: requests to actors and nodes, retained values, messages of clients without flows.

To ask all these parts at the end of each turn would cost more than to forward a call. So they say when they have something.
"""

from __future__ import annotations


class Chores:
    """Whether any part of the switch has work due; the parts share one instance. A part sets `are_due` when it queues work for
    the end of the turn, or gets an earlier deadline. `Switch.chores_done` clears it."""

    def __init__(self) -> None:
        self.are_due = False
