"""Which machine uses each feature, and where its items must arrive."""

from __future__ import annotations

from typing import NamedTuple

from tests.netns.long_run.services import POST_S

MACHINES = ("vps", "home", "laptop")
MAJULA, SSH, NATS = "Majula", "ssh", "NATS"
"""The carriers of the load."""
PACE_S = 0.2
"""The time between two uses of a feature at a machine."""


class Feature(NamedTuple):
    """A row of the tables.

    users: the machines that repeat the method of `Load` with the feature's name.
    receivers: the machines at which each confirmed item must be found once.
    is_serial: a use waits for the one before it. Other uses begin on time, as those of independent users do.
    work_s: how long an undisturbed use takes.
    """

    title: str
    users: tuple[str, ...] = MACHINES
    receivers: tuple[str, ...] = ()
    is_serial: bool = False
    work_s: float = 0.0


FEATURES = {
    "retried": Feature("calls with Retry"),
    "calls": Feature("plain calls"),
    "streams": Feature("streams", work_s=1.0),
    "jobs": Feature("jobs", receivers=("laptop",)),
    "messages": Feature("private messages", users=("vps", "laptop"), receivers=("home",)),
    "publications": Feature("publications", receivers=MACHINES, is_serial=True),
    "retain": Feature("retained, publisher", is_serial=True),
    "display": Feature("retained, display", users=(), receivers=MACHINES),
    "keys": Feature("keys", is_serial=True),
    "watches": Feature("watches", users=(), receivers=MACHINES),
    "lock": Feature("lock", is_serial=True),
    "proxy": Feature("site, GET", users=("vps",)),
    "post": Feature("site, slow POST", users=("vps",), receivers=("home",), work_s=POST_S),
    "tcp": Feature("tunnel", users=("laptop",), is_serial=True),
    "websocket": Feature("site, WebSocket", users=("vps",), is_serial=True),
    "login": Feature("idle login", users=("laptop",), is_serial=True),
}
VISITS = ("proxy", "post", "tcp", "websocket", "login")
"""The features that `ssh -R` can carry too."""
BY_NATS = ("publications",)
"""The features that a leaf node of NATS carries too."""
ON_LOOPBACK = tuple(name for name in FEATURES if name not in ("websocket", "login"))
"""The features of the mesh without a home line."""
