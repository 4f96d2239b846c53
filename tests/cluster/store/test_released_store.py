"""A node of today, with a store at a node of an earlier release."""

import pytest

from majula import NewMessage
from majula.errors import InvalidRequest
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.store_rig import command, post
from tests.releases import release_tree

pytestmark = pytest.mark.compact


async def test_the_store_takes_the_defaults_that_generated_clients_send(tmp_path):
    places = {"b": (("env", f"PYTHONPATH={release_tree('0.2.0')}"), "127.0.0.1")}
    async with MeshRig(tmp_path, more={"*": PATIENT, "b": "stores: [{name: jobs}]"}, places=places) as mesh:
        node = mesh.nodes["a"]
        client = await mesh.client("a")
        await client.store("jobs").forget("nobody", timeout_s=60)  # This function is the last that a store offers.
        message = {"topic": "t", "id": "", "delay_s": 0.0, "repeat_key": "", "source_node": ""}
        assert await post(node, "stores/jobs/append", messages=[message]) == {"sequences": [1]}
        assert await post(node, "stores/jobs/append?raw=true&delay_s=0") == {"sequences": [2]}
        assert "delay_s" in (await post(node, "stores/jobs/append?raw=true&delay_s=1"))["error"]
        fetched = await post(node, "stores/jobs/fetch", consumer="w", limit=9, wait_s=0.0, start="first", worker="")
        assert [job["topic"] for job in fetched["messages"]] == ["t", "webhook"]


async def test_a_log_of_0_4_0_is_followed_after_the_upgrade_and_after_a_way_back(tmp_path):
    old = {"b": (("env", f"PYTHONPATH={release_tree('0.4.0')}"), "127.0.0.1")}
    more = {"*": PATIENT, "b": "stores: [{name: chat, kind: log}]"}
    topics = []
    for places in (old, {}, old, {}):
        async with MeshRig(tmp_path, more=more, places=places) as mesh:
            log = (await mesh.client("a")).store("chat")
            await log.forget("nobody", timeout_s=60)
            for topic in ("room.7", "room.8"):
                await log.append_many([NewMessage(topic, len(topics) + at) for at in range(200)])
                topics += [topic] * 200
            if places:
                with pytest.raises(InvalidRequest, match="the node of the store chat is too old for `follow`"):
                    await log.follow("room.7")
                continue
            for pattern in (">", "room.7"):
                wanted = [at for at, topic in enumerate(topics) if pattern in (">", topic)]
                async with log.follow(pattern, last=9_999) as follower:
                    assert [(await anext(follower)).payload for _ in wanted] == wanted


async def test_a_queue_of_0_4_0_refuses_a_deletion_and_keeps_its_jobs_through_the_upgrade_and_a_way_back(tmp_path):
    old = {"b": (("env", f"PYTHONPATH={release_tree('0.4.0')}"), "127.0.0.1")}
    more = {"*": PATIENT, "b": "stores: [{name: jobs}]"}
    async with MeshRig(tmp_path, more=more, places=old) as mesh:
        queue = (await mesh.client("a")).store("jobs")
        await queue.forget("nobody", timeout_s=60)
        await queue.append_many(NewMessage("t", at) for at in range(4))
        await queue.settle("c", await queue.fetch("c"), "retry", delay_s=600)
        assert (await command(mesh.nodes["b"], "allow", "a", "admin:stores")).exit_code == 0
        with pytest.raises(InvalidRequest, match="the node b is too old to erase messages"):
            await queue.erase(1)
        with pytest.raises(InvalidRequest, match="the node b is too old to delete one job"):
            await queue.delete(1)
        with pytest.raises(InvalidRequest, match="too old for `only`"):
            await queue.peek(only="failing")
        assert [job.state for job in await queue.peek()] == [""] * 4
    async with MeshRig(tmp_path, more=more) as mesh:
        queue = (await mesh.client("a")).store("jobs")
        await queue.forget("nobody", timeout_s=60)
        assert [(job.sequence, job.state, job.failures) for job in await queue.peek(only="failing")] == [(1, "delayed", 1)]
        await queue.settle("c", await queue.fetch("c"), "postpone")
        assert await (await mesh.client("b")).store("jobs").delete(3)
    async with MeshRig(tmp_path, more=more, places=old) as mesh:
        queue = (await mesh.client("a")).store("jobs")
        await queue.forget("nobody", timeout_s=60)
        assert [(job.sequence, job.attempt) for job in await queue.fetch("c", limit=9)] == [(2, 2), (4, 1)]
