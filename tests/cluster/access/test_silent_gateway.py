"""A revocation while a gateway does not answer, and is not replaced either."""

from majula.testing import Node


async def test_the_answer_names_the_gateway_that_still_has_the_token():
    async with Node(gateways=2, module="tests.cluster.rigs.patient_node") as node:
        owner = await node.connect()
        created = await owner.create_token(["publish:a"])
        silent = f"gateway:{node.ports[1]}"
        await node.pause(silent)
        answer = await owner.revoke_token(created.token.id)
        await node.kill(silent)
        assert answer.unconfirmed == (silent,)
