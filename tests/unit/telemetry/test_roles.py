"""The roles, as their supervisors see them."""

from __future__ import annotations

from msgspec.structs import replace

from majula import findings
from majula.messages.supervision import ChildStatus, Death, Status
from majula.telemetry.roles import RoleStates, role_line


def status(supervisor: str, *roles: str) -> Status:
    children = tuple(
        ChildStatus(
            role=role,
            state="running",
            pid=7,
            address="a7",
            incarnation=3,
            restarts=2,
            deaths=(Death(ago_s=1.0, reason="killed by SIGKILL", incarnation=2),),
            retry_in_s=-1.0,
            up_s=5.0,
            silent_s=0.1,
            statistics={"clients": 1},
            queues={"a9": 100},
        )
        for role in roles
    )
    return Status(number=1, supervisor=supervisor, pid=1, children=children)


def test_roles_stand_below_their_supervisors_the_root_first() -> None:
    states = RoleStates(fresh_s=3.0)
    states.update(status("supervisor:data", "gateway:1"), 0.0)
    states.update(status("supervisor:root", "telemetry", "supervisor:data"), 0.0)
    assert [line.role for line in states.lines({}, 0.0)] == ["supervisor:root", "telemetry", "supervisor:data", "gateway:1"]


def test_root_was_started_with_each_tree() -> None:
    states = RoleStates(fresh_s=3.0)
    states.update(status("supervisor:root"), 0.0)
    (line,) = states.lines({}, 0.0, trees=3)
    assert (line.role, line.pid, line.restarts, line.supervisor) == ("supervisor:root", 1, 2, "runner")


def test_line_says_why_the_role_ended_and_names_its_queues_by_role() -> None:
    states = RoleStates(fresh_s=3.0)
    states.update(status("supervisor:root", "router"), 0.0)
    _, line = states.lines({"a9": "gateway:1"}, 0.0)
    assert (line.last_exit, line.restarts, line.queues) == ("killed by SIGKILL", 2, {"gateway:1": 100})


def test_word_of_a_supervisor_that_is_silent_is_marked() -> None:
    states = RoleStates(fresh_s=3.0)
    states.update(status("supervisor:root", "router"), 0.0)
    assert [states.lines({}, now)[0].is_fresh for now in (3.0, 3.1)] == [True, False]


def test_reports_are_complete_when_each_supervisor_has_answered() -> None:
    states, running = RoleStates(fresh_s=3.0), ["router", "supervisor:root", "supervisor:data"]
    states.update(status("supervisor:root", "router"), 0.0)
    assert not states.has_all(running, 1)
    states.update(status("supervisor:data", "gateway:1"), 0.0)
    assert states.has_all(running, 1) and not states.has_all(running, 2)


def test_programs_of_earlier_versions_find_the_findings_of_a_role_among_its_figures() -> None:
    found = (findings.PROXY_DOWN("shop"), findings.PROXY_DOWN("blog"), findings.RESTART_NEEDED("soon"))
    child = replace(status("supervisor:data", "x").children[0], statistics={"tasks": 1}, findings=found)
    line = role_line(child, supervisor="supervisor:data", names={}, is_fresh=True)
    assert line.statistics == {"tasks": 1, "problem": "shop; blog", "warning": "soon"}
