"""The real node, which reports the sizes of its tables. Its caches and histories are so small, and it forgets so soon, that they
level off within a test."""

import gc
import json
from functools import partial
from importlib import import_module

from msgspec.structs import force_setattr

from majula.actors.telemetry import actor as telemetry
from majula.actorsystem import inspector
from majula.config.schema import signaling_server
from majula.runner import plan
from majula.runner.__main__ import main
from majula.runner.control import ControlSocket
from majula.signaling.settings import SignalingSettings
from majula.supervision import PingSettings
from majula.tables import publisher
from majula.telemetry.flight import EventRing, StatisticsHistory
from majula.telemetry.lines import LineLimit
from majula.telemetry.operations import StacksAnswer
from majula.topics.matcher import Matcher
from tests.cluster.rigs.findings_node import replace
from tests.sizes import sizes_of_process
from tests.waiting import TIMEOUT_S

SOON_S = 0.5

LOWERED = {
    "nat.remembered": {"PEERS": 2},
    "actors.config.tokens": {"_RECENT_ENTRIES": 4, "SWEEP_S": SOON_S},
    "actors.io.clock_reports": {"_PEERS": 2},
    "actors.io.streams": {"_ORIGINS": 1},
    "actors.proxy.targets": {"_RETIRED_S": SOON_S},
    "actors.store.fetches": {"_WORKERS": 1},
    "actors.transfer.actor": {"_FINISHED": 2},
    "actors.tunnel.udp": {"_IDLE_CHECK_S": SOON_S},
    "actorsystem.forked.endpoint": {"_ROUTES_LIMIT": 1},
    "api.http.connection": {"_KNOWN_HEADS": 1},
    "api.packages.publications": {"_CACHED": 1},
    "api.packages.recent": {"_KEPT_BYTES": 1},
    "api.sdk.interests": {"_MAX_ROUTES": 1},
    "api.sdk.last_values": {"_REMOVALS": 1},
    "auth.grants": {"_REMEMBERED": 1},
    "auth.registry": {"KEPT_S": SOON_S},
    "auth.remote_policy": {"_NODES": 1},
    "gateway.rpc.abandoned_streams": {"_CANCELLED_OPENINGS": 1},
    "gateway.rpc.plans": {"PLANS_LIMIT": 1, "_PEER_PLANS": 1},
    "gateway.rpc.ranking": {"_MAX_SHORTAGES": 1},
    "gateway.private.client_search": {"_CLIENTS": 1},
    "gateway.followers": {"_UNSTORED_S": SOON_S},
    "gateway.mesh.ingress": {"_MAX_HEADERS": 1, "_MAX_SENDERS": 4},
    "gateway.mesh.early": {"LINKING_S": SOON_S},
    "gateway.mesh.kept": {"KEPT_S": SOON_S},
    "gateway.mesh.outages": {"MAX_ABSENT_NODES": 1},
    "gateway.mesh.topic_egress": {"_MAX_ROUTES": 1},
    "gateway.routes": {"CACHE_LIMIT": 1},
    "identity.clocks": {"_PEERS": 2},
    "identity.seal": {"CACHED": 1},
    "link.admission": {"ADDRESSES": 1},
    "link.connection": {"LASTING_S": SOON_S},
    "link.heartbeat": {"LASTING_S": SOON_S},
    "nats.order": {"REMEMBERED": 1},
    "raft.view": {"_FORGOTTEN": 1},
    "raft.forgotten": {"BATCHES": 1, "BATCH_BYTES": 1, "RANGES": 1},
    "raft.log": {"KEEP_ENTRIES": 1},
    "raft.state": {"IDS_KEPT": 4, "CHANGES_KEPT": 4},
    "routing.neighbours": {"CHANNELS": 4},
    "routing.origins": {"EXPIRED": 1},
    "routing.reach": {"AWAY_S": SOON_S},
    "routing.replicas": {"WAITING": 2, "SLACK_BYTES": 0},
    "rpc.absences": {"_ENTRIES": 1, "_PROVIDERS": 1},
    "rpc.choice": {"TURNS_LIMIT": 1},
    "signaling.registry": {"_AWAITED": 1},
    "stream.peers": {"FINISHED_S": SOON_S},
    "tables.gathering": {"RELAYED": 2},
    "telemetry.links": {"PEERS": 2},
    "topics.interest": {"ROUTES_LIMIT": 1},
    "topics.queue_groups": {"TURNS_LIMIT": 1},
    "topics.retained_order": {"REMOVAL_S": SOON_S, "_SWEEP_S": SOON_S},
    "tunnel.udp_flows": {"IDLE_S": 2 * SOON_S},
}


def sizes_as_stacks(role, pid):
    return StacksAnswer(role=role, pid=pid, threads=(json.dumps(sizes_of_process()),))


async def sizes_or_answer(control, line, answer=ControlSocket._answer):
    return {"ok": True, "sizes": sizes_of_process()} if b'"sizes"' in line else await answer(control, line)


def forgetful_signaling(**values):
    return SignalingSettings(**values | {"offline_timeout_s": SOON_S, "cleanup_interval_s": SOON_S})


def lower_defaults(owner, **values):
    assert values.keys() <= owner.__init__.__kwdefaults__.keys(), f"{owner.__name__} has other arguments now"
    owner.__init__.__kwdefaults__.update(values)


if __name__ == "__main__":
    for module, values in LOWERED.items():
        replace(import_module(f"majula.{module}"), **values)
    lower_defaults(EventRing, each=1)
    lower_defaults(StatisticsHistory, seconds=1)
    lower_defaults(Matcher, cache_limit=1)
    force_setattr(publisher.LIMITS, "tombstones", 1)
    replace(signaling_server, SignalingSettings=forgetful_signaling)
    replace(LineLimit, KEYS=1)
    patient = partial(PingSettings, misses=120)
    replace(plan, PingSettings=patient, _COMPACT_PINGS=patient())
    replace(inspector, stacks=sizes_as_stacks)
    replace(telemetry, INSPECTION_S=TIMEOUT_S)  # a walk through a heap takes far longer than a look at the stacks
    replace(ControlSocket, _answer=sizes_or_answer)
    gc.freeze()
    replace(gc, freeze=lambda: None)  # it would hide the objects of the roles from the measure
    main()
