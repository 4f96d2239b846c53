"""The real node, which looks and forgets sooner, so that findings come and go within seconds. Its processes may be stopped for
minutes before they count as hung, and a transfer can be held as in `bad_disk_node`."""

import os
import shutil
import sys
from functools import partial
from pathlib import Path

from msgspec.structs import force_setattr

from majula import findings, shedding
from majula.actors.identity import renewal
from majula.actors.io import retained_saver
from majula.actors.proxy import actor as proxy
from majula.actors.proxy import reconciler
from majula.actors.raft import member
from majula.actors.store import actor as store
from majula.actors.store import capture, functions, jetstream
from majula.actors.telemetry import actor as telemetry
from majula.actorsystem import sockets
from majula.auth.retained_readers import RetainedReaders
from majula.election import vacancy
from majula.gateway.mesh.ingress import MeshIngress
from majula.gateway.rpc import outliers
from majula.link import dialing, heartbeat
from majula.rates import FailureStreak
from majula.routing import duplicates, majorities
from majula.runner import machine_checks, machine_watch, next_start, plan
from majula.runner.__main__ import main
from majula.store import attendance, consumers, health
from majula.supervision import PingSettings, SupervisorSettings
from majula.system import memory
from majula.topics.retained_order import HERE
from majula.transfer import writing
from majula.wire.mesh import Beat
from tests.cluster.rigs.bad_disk_node import FileOnBadDisk
from tests.cluster.rigs.dns_node import use_records


def replace(owner, **values):
    for name, value in values.items():
        assert hasattr(owner, name), f"{owner.__name__} has no {name} any more"
        setattr(owner, name, value)


def without_root(found):
    """Whoever runs the tests may be root."""
    return lambda actor: (one for one in found(actor) if one.code != findings.NGINX_AS_ROOT.name)


def losing(receive, word):
    """Frames of other nodes that contain this word do not arrive."""

    def receive_others(ingress, chunk, spans, now):
        receive(ingress, chunk, [(start, body, end) for start, body, end in spans if word not in chunk[body:end]], now)

    return receive_others


if __name__ == "__main__":
    patient = partial(PingSettings, interval_s=0.25, misses=1_000)
    replace(plan, PingSettings=patient, _COMPACT_PINGS=patient())
    force_setattr(SupervisorSettings(children=()).budget, "retry_s", 2.0)  # all supervisors share this default
    replace(telemetry, TICK_S=0.25)
    replace(machine_watch, _TICK_S=0.25, _PAUSE_FACTOR=10, _FILES_PAUSE_S=0.0, _INSTALLATION_PAUSE_S=0.0, _STALLED_S=2.0)
    replace(retained_saver, SAVE_S=0.25)
    replace(shedding, _FINDING_S=1.0)
    if counter := os.environ.get("KILL_COUNTER"):  # a control group needs rights that the tests may lack
        replace(memory, kill_counter=lambda root: Path(counter))
        replace(machine_checks, _KILL_FINDING_S=1.0)
    replace(next_start, _SETTLED_S=0.5)
    replace(renewal, _CLOCK_S=0.5)
    replace(dialing, MAX_PAUSE_S=0.5)
    replace(duplicates, REMEMBERED_S=3.0)
    replace(reconciler, _IDLE_INTERVAL_S=0.5, RETRY_S=0.2)
    replace(sockets, RETRY_S=0.2)
    if folder := os.environ.get("ONLY_PROGRAMS_IN"):  # a machine without nginx and certbot's library
        replace(shutil, which=lambda name, path=None, which=shutil.which: which(name, path=folder))
        sys.modules["acme"] = None
    if "SHOWS_ROOT" not in os.environ:
        replace(proxy.ProxyManagerActor, findings=without_root(proxy.ProxyManagerActor.findings))
    if "CANNOT_OPEN" in os.environ:  # as a node before 0.3.0 announces itself
        replace(RetainedReaders, _tell_here=lambda readers: readers._told.update({HERE: b""}))
    if "CANNOT_METER" in os.environ:  # as a node before 0.4.0 beats
        replace(heartbeat, Beat=lambda *fields: Beat(*fields[:-1]))
    if word := os.environ.get("LOSES_FRAMES_WITH"):
        replace(MeshIngress, receive=losing(MeshIngress.receive, word.encode()))
    if "SEES_BOTTLENECKS" in os.environ:  # the links of other scenes need their time
        replace(majorities, LASTING_S=1.0)
    if "DNS_RECORDS" in os.environ:
        use_records()
    replace(member, _SAVE_ENTRIES=1)
    replace(outliers, _FINDING_AFTER_S=2.0)
    replace(vacancy, OVERDUE_S=2.0)
    replace(store, _LOOK_S=0.25)
    for module in (functions, consumers, jetstream):
        replace(module, BURY_AGAIN_S=0.5)
    replace(capture, _PROBLEM_S=2.0)
    replace(health, LOSS_SHOWN_S=2.0, _STALLED_S=1.0, _HELD_BACK_S=1.0)
    if "MISSES_WORKERS" in os.environ:  # the queues of other scenes have none either
        replace(attendance, UNATTENDED_S=2.0)
    replace(FailureStreak, LASTING_S=1.0)
    replace(FailureStreak.__init__, __defaults__=(600.0,))  # a cure must end the failures, and not their age
    replace(writing, PartialFile=FileOnBadDisk)
    main()
