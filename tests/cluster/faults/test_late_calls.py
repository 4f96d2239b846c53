"""A call waits in a stalled link beyond its deadline."""

import re

import pytest

from majula.errors import DeadlineExceeded
from tests.cluster.rigs.mesh_rig import LINE, PATIENT, MeshRig
from tests.patience import until


async def test_call_that_has_failed_does_not_begin_when_the_line_returns(tmp_path):
    second_link = ("c", "b")
    async with MeshRig(tmp_path, LINE, relays=[second_link], more={"*": f"{PATIENT}\nprocesses: single"}) as mesh:
        caller, provider = await mesh.client("a"), await mesh.client("c")
        begun = []

        async def open_door(name):
            begun.append(name)

        await provider.register("open_door", open_door)
        await until(lambda: caller.services(function="open_door"))
        await caller.call("open_door", {"name": "before"})

        mesh.relays[second_link].freeze()
        with pytest.raises(DeadlineExceeded):
            await caller.call("open_door", {"name": "late"}, timeout_s=3)
        mesh.relays[second_link].flow()

        await caller.call("open_door", {"name": "after"})
        assert begun == ["before", "after"]
        await until(provider.metrics, re.compile(r"^majula_gateway_mesh_expired_calls_total\S* 1$", re.MULTILINE).search)
