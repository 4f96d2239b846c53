"""The tree that `majula actors` draws."""

from majula.api.cli.actors import render
from majula.telemetry.operations import Ending, RoleLine
from tests.statuses import node_status

ENDS = {"deaths": (Ending(60, "bad\nvalue", 1),), "planned_stops": (Ending(20, "a setting changed", 2),)}
ROLES = (
    RoleLine("root", "running", 1, 0, supervisor="runner"),
    RoleLine("control", "running", 2, 0, supervisor="root"),
    RoleLine("data", "running", 3, 1, supervisor="root"),
    RoleLine("router", "running", 4, 2, supervisor="control", planned_restarts=1, **ENDS),
)


def test_each_actor_stands_below_its_supervisor_and_above_its_reasons() -> None:
    assert render(node_status(roles=ROLES)).splitlines() == [
        "actor               state    pid  up  restarts",
        "runner of node n1",
        "└── root            running  1    -   0",
        "    ├── control     running  2    -   0",
        "    │   └── router  running  4    -   2 (1 planned)",
        "    │         planned, 20 s ago: a setting changed",
        "    │         fault, 60 s ago: bad\\nvalue",
        "    └── data        running  3    -   1",
        "          this version of the node does not report the reason",
    ]


def test_actor_is_shown_although_its_supervisor_is_not_reported() -> None:
    assert "└── router" in render(node_status(roles=ROLES[3:]))
