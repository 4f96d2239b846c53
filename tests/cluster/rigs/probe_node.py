"""`python -m tests.cluster.rigs.probe_node CONFIG`: a node with the real runner and supervisors, and probes below them."""

from __future__ import annotations

import sys
from pathlib import Path

from majula import roles
from majula.config import load_node_config
from majula.runner.exits import NodeExit
from majula.runner.forked_node import ForkedNode
from majula.runner.plan import make_plan

ACTORS = "tests.cluster.rigs.probe_actors"
PROBES = dict.fromkeys(("router", "topic_manager", "rpc_broker"), "ProbeControl") | {roles.GATEWAYS: "ProbeGateway"}


def main() -> int:
    loaded = load_node_config(Path(sys.argv[1]))
    for name, kind in list(roles.KINDS.items()):
        if name in PROBES:
            roles.KINDS[name] = kind._replace(actor=f"{ACTORS}.{PROBES[name]}")
        elif not kind.is_optional and name not in (roles.CONFIG, roles.TELEMETRY):
            del roles.KINDS[name]
    plan = make_plan(loaded.config, transports=(), loaded=loaded)
    try:
        return ForkedNode(loaded, plan).run()
    except NodeExit as error:
        print(f"majula: {error.reason}", file=sys.stderr)
        return error.code


if __name__ == "__main__":
    sys.exit(main())
