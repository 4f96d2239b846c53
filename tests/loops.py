"""Runs the tests with the mark `both_loops` on the loop of asyncio and on uvloop. A folder's `conftest.py` imports the hook."""

import asyncio
from importlib import import_module
from importlib.util import find_spec


def pytest_asyncio_loop_factories(item):
    """Each loop has transports and a TLS layer of its own, and a node runs on either."""
    factories = {"asyncio": asyncio.new_event_loop}
    if item.get_closest_marker("both_loops") and find_spec("uvloop"):
        factories["uvloop"] = import_module("uvloop").new_event_loop
    return factories
