"""Only a recent report of its present start makes a node healthy."""

from __future__ import annotations

import pytest

from majula.routing import listing
from majula.routing.health import health_of
from majula.routing.last_seen import Sighting
from majula.routing.link_state import Load
from tests.simulation.mesh import World

from .routers import busy, core, lines, world


def report(made: World, problem: str | None, *, node: str = "n2", seconds: int = 2) -> None:
    for _ in range(seconds):
        busy(made, node, Load(0.0, problem=problem))
        made.run(made.now + 1.0)


@pytest.mark.parametrize(
    ("problem", "health", "reason"),
    [("", "healthy", ""), ("disk full", "degraded", "disk full"), (None, "unknown", "its version reports no health")],
)
def test_report_reaches_a_node_behind_another(problem: str | None, health: str, reason: str) -> None:
    made = world((0, 1), (1, 2))
    report(made, problem, seconds=20)
    found = lines(made)
    assert (found["n2"].health, found["n2"].reason, found["n2"].way) == (health, reason, "relayed")
    assert (found["n1"].health, found["n1"].way) == ("unknown", "direct")


def test_links_that_no_route_uses_are_listed_too_but_not_in_a_large_mesh(monkeypatch: pytest.MonkeyPatch) -> None:
    made = world((0, 1), (0, 2), (1, 2))
    report(made, "")
    assert [line.neighbours for line in lines(made).values()] == [("n1", "n2"), ("n0", "n2"), ("n0", "n1")]
    monkeypatch.setattr(listing, "MAX_WITH_NEIGHBOURS", 2)
    assert not any(line.neighbours for line in lines(made).values())


def test_node_whose_reports_stop_is_silent() -> None:
    made = world((0, 1), (1, 2))
    report(made, "")
    made.run(made.now + 10.0)
    assert lines(made)["n2"].health == "silent"


def test_node_that_has_not_reported_since_its_start_is_silent_once_it_misses_a_ping() -> None:
    made = world((0, 1))
    own = core(made.nodes["n0"])
    assert health_of(own, "n1", made.now, has_missed_ping=True)[0] == "unknown"
    made.run(made.now + 10.0)
    assert [health_of(own, "n1", made.now, has_missed_ping=missed)[0] for missed in (False, True)] == ["unknown", "silent"]


def test_old_report_in_the_database_of_a_new_neighbour_does_not_count() -> None:
    made = world((1, 2))
    report(made, "")
    made.run(made.now + 3.0)
    made.join("n0", "n1", 0.001)
    made.run(made.now + 2.0)
    assert lines(made)["n2"].health == "unknown"
    report(made, "", seconds=4)
    assert lines(made)["n2"].health == "healthy"


def test_node_with_an_expired_certificate_is_degraded() -> None:
    made = world()
    report(made, "", node="n0")
    assert [lines(made, n0=Sighting(b"", expires_wall_s=end))["n0"].health for end in (100, 98)] == ["healthy", "degraded"]


def test_absent_member_is_listed_as_it_was_last_seen() -> None:
    found = lines(world(), gone=Sighting(b"", 60, "1.0"), new=Sighting(b""))
    assert (found["gone"].health, found["gone"].last_seen, found["gone"].version) == (
        "unreachable",
        "1970-01-01T00:01:00Z",
        "1.0",
    )
    assert found["new"].last_seen == ""
