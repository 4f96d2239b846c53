"""Answers of a control socket, for tests without a node."""

from typing import Any

import majula
from majula.api.node_status import NodeStatus


def node_status(**fields: Any) -> NodeStatus:
    plain = {"node_id": "n1", "version": majula.__version__, "state": "serving", "up_s": 60.0, "pid": 1}
    return NodeStatus(**plain | {"data_dir": "/d", "run_dir": "/r"} | fields)
