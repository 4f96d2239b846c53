"""Scenes of the programs that are attached to a node. See `findings_rig`."""

from functools import partial

from majula import findings
from tests.cluster.rigs.findings_rig import Expected, scene


@scene(Expected(findings.PROVIDER_HELD_BACK, "gateway", "the provider 'sick' is held back for 'price'"))
async def provider_loses_its_database(stage):
    node = await stage.start(stage.node())
    database = {"price": 5}
    await (await node.connect(client_id="sick")).register("price", lambda: database["price"])
    await (await node.connect()).register("price", lambda: 5)
    stage.keep_doing(partial((await node.connect()).call, "price"))
    yield
    database.clear()
    yield
    database["price"] = 5
