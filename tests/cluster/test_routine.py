"""The counts of `python -m benchmarks routine`. All events meet one mesh, one after the other."""

import shutil
from collections.abc import Iterator

import pytest

from benchmarks.routine.command import forbidden_errors, measure, render_event
from benchmarks.routine.events import EVENTS
from benchmarks.routine.features import MACHINES
from benchmarks.routine.mesh import Mesh
from benchmarks.scope import Scope
from tests.crashes import unwatch_log, watch_log

pytestmark = [pytest.mark.timeout(300), pytest.mark.skipif(shutil.which("nginx") is None, reason="needs nginx")]


@pytest.fixture(scope="module")
def mesh() -> Iterator[Mesh]:
    with Scope() as scope:
        mesh = Mesh(scope)
        mesh.set_up(timeout_s=30)  # on a busy machine, a restart can outlast the default of 10 s
        for machine in MACHINES:
            watch_log(mesh.log(machine))
        yield mesh
        for machine in MACHINES:
            unwatch_log(mesh.log(machine))


@pytest.mark.parametrize("event", EVENTS)
def test_programs_see_no_error_beyond_the_known_costs_of_an_event(mesh: Mesh, event: str) -> None:
    outcome = measure(mesh, event, after_s=2.0)
    assert not forbidden_errors(event, outcome), render_event(event, outcome)
