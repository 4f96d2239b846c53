"""Nodes for the tests of a program: `async with majula.testing.Node() as node`, or `Mesh(3)` for several linked ones.

Read in this order: `node` runs a node as a separate process; `mesh` links several; `processes` finds processes and free ports;
`blocking` has the same node for tests without an event loop; `plugin` has the pytest fixtures `majula_node` and
`majula_node_sync`. The faults of processes need Linux.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from majula.testing.blocking import SyncNode
    from majula.testing.mesh import Mesh
    from majula.testing.node import Node
    from majula.testing.processes import free_ports

__all__ = ["Mesh", "Node", "SyncNode", "free_ports"]

_MODULES = {"Mesh": "mesh", "Node": "node", "SyncNode": "blocking", "free_ports": "processes"}


def __getattr__(name: str) -> Any:
    """Import at first use: pytest loads this package for `plugin` in every project and on every system."""
    if name not in _MODULES:
        raise AttributeError(f"module 'majula.testing' has no attribute {name!r}")
    return getattr(import_module(f"majula.testing.{_MODULES[name]}"), name)
