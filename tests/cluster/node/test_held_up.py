"""The runner and the watchdog outlast a process that imports code or waits for a processor."""

import pytest

from majula.testing import Node
from tests.cluster.rigs.faulty_node import MODULE, order_fault
from tests.waiting import until


@pytest.mark.parametrize(("layout", "faults"), [("separate", ["import", "starve"]), ("single", ["import"])])
async def test_root_supervisor_that_is_held_up_is_not_killed(layout, faults):
    async with Node(extra=f"processes: {layout}", module=MODULE, environment={"HUNG_S": "3"}) as node:
        for fault in (*faults, "nothing"):  # the root takes an order only after the one before it
            order = order_fault(node.run_dir, "supervisor:root", fault)
            await until(order.exists, lambda exists: not exists)
        assert node.said("tree.died") == node.said("child.hung") == []
