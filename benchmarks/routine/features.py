"""Which machine uses each feature, and where its items must arrive."""

from __future__ import annotations

from typing import NamedTuple

from tests.netns.long_run.services import POST_S

MACHINES = ("vps", "home", "laptop")
MAJULA = "Majula"
SSH = "ssh"
NATS = "NATS"
"""The carriers of the load."""
PACE_S = 0.2
"""The usual time between two uses of a feature at a machine."""
WITH_A_COPY = ("vps", "laptop")
"""The machines with a copy of the function `where`. The caller at `home` has none, so its calls cross the home line."""


class Feature(NamedTuple):
    """A row of the tables.

    users: the machines that repeat the method of `Load` with the feature's name.
    receivers: the machines at which each confirmed item must be found once.
    is_serial: a use waits for the one before it. Other uses begin on time, as those of independent users do.
    work_s: how long an undisturbed use takes.
    pace_s: the time between two uses at a machine.
    """

    title: str
    users: tuple[str, ...] = MACHINES
    receivers: tuple[str, ...] = ()
    is_serial: bool = False
    work_s: float = 0.0
    pace_s: float = PACE_S


FEATURES = {
    "retried": Feature("calls with Retry"),
    "calls": Feature("plain calls"),
    "copies": Feature("two copies, calls"),
    "status": Feature("two copies, status", is_serial=True, pace_s=0.5),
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
OF_COPIES = ("copies", "status")
"""The features that fail while a copy is held back."""
OTHER_COPY = "other_copy"
"""The code of a call that has passed over the copy at its own machine."""
HELD_BACK = "held_back"
"""The code of a status or a list of services that names a provider as held back."""
VISITS = ("proxy", "post", "tcp", "websocket", "login")
"""The features that `ssh -R` can carry too."""
BY_NATS = ("publications",)
"""The features that a leaf node of NATS carries too."""
ON_LOOPBACK = tuple(name for name in FEATURES if name not in ("websocket", "login"))
"""The features of the mesh without a home line."""
