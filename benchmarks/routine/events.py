"""What an operator does, and what a home line does. To add an event, write its function and list it in `EVENTS`."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from benchmarks.routine.features import FEATURES, MACHINES, OF_COPIES
from benchmarks.routine.line import LineMesh, OneLinkMesh
from benchmarks.routine.mesh import Mesh, Program
from majula.testing import free_ports
from tests.netns.long_run.features import GROUP


class Event(NamedTuple):
    """cause: does it to a mesh of a class in `meshes`, and returns the monotonic time at which it was over.

    costs: the features that may report errors. Each other one may have as many as it has through ssh, if that runs beside it.
    only_delays: a call may pass its deadline, and the voter at `home` may be cut off from its group.
    is_outage: the command judges how soon every feature works again, and whether subscribers are told of each loss.
    outlasts_leases: the worker cannot acknowledge a job in time, so the store hands it out again.
    """

    cause: Callable[[Any], float]
    costs: tuple[str, ...] = ()
    meshes: tuple[type[Mesh], ...] = (Mesh,)
    only_delays: bool = False
    is_outage: bool = False
    outlasts_leases: bool = False


def restart(machine: str, mesh: Mesh) -> float:
    """The node leads the Raft group, which is the harder case. The event is over when the node is ready and has a link.

    Most retained values change all the time, but two change only while the node is away.
    """
    mesh.run("vps", f"raft lead {GROUP} {machine}")
    began_at = time.monotonic()
    command = mesh.start(machine, "restart")
    stopped_at = mesh.wait_for_log(machine, "node.stopped", began_at)
    for user in mesh.users:
        if user.machine != machine:
            user.order("switch")
    mesh.finish(command)
    return max(mesh.wait_for_log(machine, event, stopped_at) for event in ("node.ready", "link.up"))


def replace_workers(mesh: Mesh) -> float:
    """Each old worker gets SIGTERM as soon as its successor is ready. The event is over when the old ones have ended."""
    for place, old in enumerate(mesh.workers):
        mesh.workers[place] = Program(mesh, old.kind, old.machine)
        mesh.workers[place].wait_until_idle()
        old.terminate()
    return time.monotonic()


def freeze_copy(mesh: Mesh) -> float:
    """A copy stands still for 5 s, as on a machine that swaps, and at least until it is held back."""
    copy = next(worker for worker in mesh.workers if worker.kind == "copy")
    with copy.frozen():
        time.sleep(5.0)
        mesh.wait_until_held_back()
    return time.monotonic()


def change_settings(mesh: Mesh) -> float:
    """A limit of each node, a right, and a neighbour for the store, the tunnel and the site."""
    service, tunnel = free_ports(2)
    for machine in MACHINES:
        mesh.run(machine, "config apply --set limits.connections=2000")
    mesh.run("home", "store create mails")
    mesh.run("home", f"expose {service} --to laptop")
    mesh.run("laptop", f"tunnels add {tunnel} home:{mesh.echo_port} --name second")
    mesh.run("vps", "allow home serve:wiki.example.org")
    mesh.run("home", f"serve {mesh.web_port} --at vps --host wiki.example.org")
    return time.monotonic()


def lose_all(seconds: float, mesh: LineMesh) -> float:
    """As Wi-Fi and LTE do for some seconds, and a router while it restarts."""
    with mesh.idle_logins():
        mesh.lose(1.0, seconds)
    return time.monotonic()


def reset_connections(mesh: LineMesh) -> float:
    """As a router does that reconnects to its provider."""
    with mesh.idle_logins():
        mesh.reset_after(5.0)
    return time.monotonic()


def lose_some(mesh: LineMesh) -> float:
    """As Wi-Fi does at the edge of its range."""
    with mesh.idle_logins():
        mesh.lose(0.02, 15.0)
    return time.monotonic()


def fill_queue(mesh: LineMesh) -> float:
    """All that `home` sends waits in the modem behind the uploads of other programs."""
    with mesh.idle_logins():
        mesh.upload(20.0)  # longer than a visitor waits for a node that is away
    return time.monotonic()


_OF_A_NEW_PATH = ("publications",)  # one that is overtaken is dropped, and on a busy machine paths change at any time
_OF_A_RESTART = (*_OF_A_NEW_PATH, *OF_COPIES, "calls", "streams", "retain", "lock")
_OF_A_CUT = tuple(name for name in FEATURES if name not in ("login", "publications"))
LINE_MESHES = (OneLinkMesh, LineMesh)
MESHES = {mesh.name: mesh for mesh in (Mesh, *LINE_MESHES)}
EVENTS = {
    "restart-home": Event(partial(restart, "home"), (*_OF_A_RESTART, "tcp")),
    "restart-laptop": Event(partial(restart, "laptop"), (*_OF_A_RESTART, "tcp")),
    "restart-vps": Event(partial(restart, "vps"), (*_OF_A_RESTART, "proxy", "post")),
    "workers": Event(replace_workers, _OF_A_NEW_PATH),
    "freeze": Event(freeze_copy, _OF_A_NEW_PATH),
    "settings": Event(change_settings, _OF_A_NEW_PATH),
    "stall": Event(partial(lose_all, 5.0), meshes=LINE_MESHES, only_delays=True),
    "queue": Event(fill_queue, meshes=LINE_MESHES, only_delays=True),
    "loss": Event(lose_some, meshes=LINE_MESHES, only_delays=True),
    "reset": Event(reset_connections, _OF_A_CUT, LINE_MESHES),
    "cut": Event(partial(lose_all, 45.0), _OF_A_CUT, LINE_MESHES, outlasts_leases=True),
    "outage": Event(partial(lose_all, 180.0), tuple(FEATURES), LINE_MESHES, is_outage=True, outlasts_leases=True),
}
