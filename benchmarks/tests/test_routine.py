"""The counts of `python -m benchmarks routine`. The events of a mesh meet it one after the other.

`measure` waits until both copies of a function are in use again and no node reports one as held back. If it waits in vain, the
outcome has the forbidden error `never_resumed`.
"""

import shutil
from collections.abc import Iterator
from contextlib import closing

import pytest

from benchmarks.routine.command import forbidden_errors, measure, render_event
from benchmarks.routine.events import EVENTS, LINE_MESHES
from benchmarks.routine.features import MACHINES
from benchmarks.routine.line import LineMesh
from benchmarks.routine.mesh import Mesh
from benchmarks.scope import Scope
from tests.crashes import unwatch_log, watch_log

pytestmark = [pytest.mark.timeout(300), pytest.mark.skipif(shutil.which("nginx") is None, reason="needs nginx")]


@pytest.fixture(scope="module")
def mesh(request: pytest.FixtureRequest) -> Iterator[Mesh]:
    """The parameter is its class. So one mesh ends before the next begins."""
    if reason := request.param.missing():
        pytest.skip(reason)
    with Scope() as scope, closing(request.param(scope)) as mesh:
        mesh.set_up(timeout_s=30)  # on a busy machine, a restart can outlast the default of 10 s
        for machine in MACHINES:
            watch_log(mesh.log(machine))
        yield mesh
        for machine in MACHINES:
            unwatch_log(mesh.log(machine))


@pytest.mark.parametrize("event", [name for name, event in EVENTS.items() if Mesh in event.meshes])
@pytest.mark.parametrize("mesh", [Mesh], indirect=True)
def test_programs_see_no_error_beyond_the_known_costs_of_an_event(mesh: Mesh, event: str) -> None:
    outcome = measure(mesh, event, after_s=2.0)
    assert not forbidden_errors(event, outcome), render_event(event, outcome)


@pytest.mark.parametrize("event", [name for name, event in EVENTS.items() if event.only_delays])
@pytest.mark.parametrize("mesh", LINE_MESHES, indirect=True)
def test_a_weak_line_loses_no_publication_and_fails_no_call_before_its_deadline(mesh: LineMesh, event: str) -> None:
    outcome = measure(mesh, event, after_s=2.0)
    assert not any(figures.errors for figures in outcome.ssh.values()), render_event(event, outcome)  # they would excuse ours
    assert not outcome.nats["publications"].errors, render_event(event, outcome)  # plain TCP survives the event
    assert not forbidden_errors(event, outcome), render_event(event, outcome)
