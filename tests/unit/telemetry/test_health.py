"""The findings of a whole node, their events and their metrics."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from majula import findings
from majula.findings import sentence
from majula.telemetry.health import STARTING, OpenFindings, lacking, node_findings
from majula.telemetry.operations import RoleLine
from majula.telemetry.prometheus import NodeStatistics, expose

RUNNING = RoleLine(role="x", state="running", pid=1, restarts=0, supervisor="supervisor:root")
SHOP = findings.PROXY_DOWN("shop: refused", subject="shop", role="x")
BLOG = findings.PROXY_DOWN("blog: refused", subject="blog", role="x")
FULL = findings.DISK_FULL("the disk is full", role="runner")
RESTART = findings.RESTART_NEEDED("log", role="config")


@pytest.mark.parametrize(
    ("state", "changes", "expected"),
    [
        ("serving", {}, []),
        ("draining", {}, ["the node is draining"]),
        ("recovering", {"state": "waiting"}, ["x is waiting"]),
        ("degraded", {"state": "quarantined"}, ["x is quarantined"]),
        ("serving", {"silent_s": 3.0}, ["x does not answer"]),
        ("serving", {"is_fresh": False}, ["supervisor:root does not answer"]),
        ("serving", {"supervisor": "supervisor:data"}, ["supervisor:root does not answer"]),
        ("serving", {"findings": (SHOP, BLOG)}, ["x: shop: refused", "x: blog: refused"]),
        ("serving", {"findings": (SHOP,), "silent_s": 3.0}, ["x does not answer", "x: shop: refused"]),
    ],
)
def test_node_is_healthy_only_while_every_role_works(state, changes, expected):
    assert [sentence(one) for one in node_findings(state, [replace(RUNNING, **changes)])] == expected


def test_causes_are_named_before_what_follows_from_them():
    lines = [replace(RUNNING, findings=(RESTART, SHOP)), replace(RUNNING, role="link:in", state="quarantined")]
    codes = [one.code for one in node_findings("degraded", lines, [FULL])]
    assert codes == ["role_quarantined", "disk_full", "proxy_down", "restart_needed"]


def test_each_subject_starts_and_ends_once_whatever_its_text_says():
    watched, changed = OpenFindings(), replace(SHOP, text="shop: timed out")
    assert watched.update([SHOP], [RUNNING]) == ([SHOP], [])
    assert watched.update([changed, BLOG], [RUNNING]) == ([BLOG], [])
    assert watched.update([BLOG], [RUNNING]) == ([], [changed])
    assert watched.update([BLOG], [RUNNING]) == ([], [])


def test_finding_does_not_end_because_its_role_is_down():
    watched, down = OpenFindings(), findings.ROLE_DOWN("x is waiting", role="x")
    watched.update([SHOP, BLOG], [RUNNING])
    assert watched.update([down], [replace(RUNNING, state="waiting")]) == ([down], [])
    assert watched.update([], [replace(RUNNING, up_s=0.1)]) == ([], [down])
    assert watched.update([SHOP], [replace(RUNNING, up_s=2.0)]) == ([], [BLOG])


def test_state_that_lags_behind_the_reports_of_a_restart_is_no_event():
    assert OpenFindings().update(node_findings("recovering", [RUNNING]), [RUNNING]) == ([], [])


def test_what_a_role_lacks_only_in_its_first_moments_is_no_event():
    watched = OpenFindings()
    assert watched.update([SHOP, BLOG, FULL], [replace(RUNNING, up_s=0.1)]) == ([FULL], [])
    assert watched.update([BLOG, FULL], [replace(RUNNING, up_s=2.0)]) == ([BLOG], [])


@pytest.mark.parametrize(
    ("found", "samples"),
    [
        ([], ["majula_node_degraded 0"]),
        ([RESTART], ['majula_finding{role="config",code="restart_needed",level="warning"} 1', "majula_node_degraded 0"]),
        ([SHOP, BLOG], ['majula_finding{role="x",code="proxy_down",level="problem"} 1', "majula_node_degraded 1"]),
    ],
)
def test_metrics_have_one_series_for_each_code_of_a_role(found, samples):
    page = expose([], {}, NodeStatistics("1", 1.0, "serving", 0, 1, {}, findings=found))
    assert [line for line in page.splitlines() if line.startswith(("majula_finding", "majula_node_degraded"))] == samples


LINKED = replace(RUNNING, role="router", statistics={"nodes_reached": 1})
ALONE = replace(LINKED, statistics={"nodes_reached": 0})
GROUP = replace(RUNNING, role="raft_group:main", statistics={"is_caught_up": 1})


@pytest.mark.parametrize(
    ("state", "lines", "dialed", "expected"),
    [
        ("serving", [LINKED, GROUP], 1, []),
        ("serving", [ALONE], 0, []),
        ("serving", [ALONE, GROUP], 1, ["a link to another node"]),
        ("serving", [LINKED, replace(GROUP, statistics={})], 1, ["a current copy of the Raft group main"]),
        ("serving", [replace(ALONE, statistics={"channels_alone": 1})], 1, []),
        ("serving", [replace(ALONE, statistics={"channels_alone": 1})], 2, ["a link to another node"]),
        ("starting", [LINKED], 1, [STARTING]),
        ("degraded", [replace(RUNNING, state="quarantined")], 0, ["the role x"]),
        ("serving", [], 0, [STARTING]),
        ("serving", [replace(RUNNING, role="supervisor:data")], 0, [STARTING]),  # its groups are not reported yet
    ],
)
def test_node_is_ready_with_its_roles_a_link_and_current_groups(state, lines, dialed, expected):
    assert list(lacking(state, lines, dialed=dialed)) == expected


def filled_memory(*, used_mib=300, held_mib=0, raft_mib=0, keys=0, retained_mib=0, topics=0):
    """Return the texts of `memory_filled` for a node with two gateways and a mark of 375 MiB."""
    measured = {"node_memory_bytes": used_mib << 20, "memory_mark_bytes": 375 << 20}
    figures = {
        "tunnel": measured | {"held_bytes": held_mib << 20},
        "gateway:1": measured | {"retained": topics},
        "gateway:2": measured | {"retained": topics},
        "raft_group:main": {"bytes": raft_mib << 20, "keys": keys},
        "topic_manager": {"retained_bytes": retained_mib << 20},
    }
    lines = [replace(RUNNING, role=role, statistics=statistics) for role, statistics in figures.items()]
    return [finding.text for finding in node_findings("serving", lines) if finding.code == findings.MEMORY_FILLED.name]


@pytest.mark.parametrize(
    ("node", "data_mib"),
    [
        pytest.param({"raft_mib": 100}, (100, 0), id="a third of the memory"),
        pytest.param({"raft_mib": 99}, None, id="the memory is elsewhere"),
        pytest.param({"raft_mib": 100, "used_mib": 299}, None, id="far from the mark"),
        pytest.param({"raft_mib": 100, "held_mib": 1}, None, id="ending connections would help"),
        pytest.param({"raft_mib": 40, "retained_mib": 20}, (40, 60), id="each gateway has the retained values"),
        pytest.param({"keys": 228_000, "topics": 1 << 15}, (50, 50), id="small entries"),
    ],
)
def test_data_that_keeps_the_node_near_its_mark_is_named(node, data_mib):
    text = "the node uses 300 MiB, and its mark is 375 MiB: Raft groups take about {} MiB and retained values {} MiB"
    assert filled_memory(**node) == ([text.format(*data_mib)] if data_mib else [])
