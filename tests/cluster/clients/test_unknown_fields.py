"""A misspelt option changes nothing, at any entrance. Node `a` is of today, and `b` of 0.4.0; each leads a Raft group."""

import asyncio
import os
import sys

import aiohttp
import pytest
import pytest_asyncio

import majula
from majula.auth import operations as auth
from majula.errors import InvalidRequest
from majula.raft import operations as raft
from majula.store import operations as stores
from tests.cluster.rigs.mesh_rig import MeshRig
from tests.releases import RELEASES, release_tree
from tests.waiting import until

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

RELEASED_PROGRAM = """
import asyncio, os, sys, majula

async def main():
    assert majula.__file__.startswith(os.environ["PYTHONPATH"])
    for address in sys.argv[1:]:
        client = await majula.connect(address)
        await client.create_token(["publish:a"])
        await client.broadcast(1, wait_s=0)
        if hasattr(client, "raft"):
            written = await client.raft("a").put("released", 1)
            await client.raft("a").delete("released", expected=written.revision)
            await client.expose("127.0.0.1:9", dry_run=True)
        await client.close()

asyncio.run(main())
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory):
    folder = tmp_path_factory.mktemp("fields")
    more = {"*": "mesh: {dead_after_s: 20, remote_policy: [{nodes: ['*'], allow: ['*:*']}]}"}
    for name in "ab":
        more[name] = f"stores: [{{name: {name}}}]\nraft: [{{group: {name}, peers: [{name}], dbpath: '{folder}/db-{name}'}}]"
    places = {"b": (("env", f"PYTHONPATH={release_tree('0.4.0')}"), "127.0.0.1")}
    async with MeshRig(folder / "mesh", more=more, places=places) as found:
        for name in "ab":
            client = await found.client(name)

            async def knows_leaders(client=client):
                answer = await client.ask(raft.LIST, raft.GroupsRequest())
                return {group.leader for group in answer.groups} == {"a", "b"}

            await until(knows_leaders)
            await client.store(name).append("mail", 1)
        yield found


def addresses(node):
    return [node.address(), f"ws://127.0.0.1:{node.ports[0]}", f"http://127.0.0.1:{node.ports[0]}"]


async def by_http(node, method, path, body=None):
    async with aiohttp.request(method, f"http://127.0.0.1:{node.ports[0]}/majula{path}", json=body) as response:
        return response.status, await response.json()


@pytest.mark.parametrize("transport", range(3), ids=["native", "websocket", "http"])
@pytest.mark.parametrize(("gateway", "node"), ["aa", "ab", "ba"])
async def test_misspelt_option_is_refused_if_one_of_the_nodes_is_of_today(mesh, gateway, node, transport):
    async with majula.connect(addresses(mesh.nodes[gateway])[transport]) as client:
        with pytest.raises(InvalidRequest, match=r"'dryRun' \(did you mean dry_run"):
            await client.ask(stores.PURGE, {"name": node, "dryRun": True}, node=node)
        with pytest.raises(InvalidRequest, match="did you mean expires_in_s"):
            await client.ask(auth.CREATE, {"scopes": ["publish:a"], "expires_in": 60}, node=node)
        with pytest.raises(InvalidRequest, match=r"did you mean expected.*was not applied"):
            await client.ask(raft.PUT, {"group": node, "key": "k", "value": 1, "expect": 0})
        await client.ask(stores.PURGE, stores.PurgeRequest(node, dry_run=True), node=node)
        assert len(await client.store(node).peek()) == 1
        assert (await client.raft(node).get("k")).revision == 0


async def test_nested_field_is_refused_with_the_nearest_one(mesh):
    client = await mesh.client("a")
    write = {"changes": [{"key": "k", "expect": 0}]}
    with pytest.raises(InvalidRequest, match=r"did you mean expected.*was not applied"):
        await client.ask(raft.WRITE, {"group": "a", **write})
    status, answer = await by_http(mesh.nodes["a"], "POST", "/v1" + raft.WRITE.path.format(group="a"), write)
    assert status == 400 and "did you mean expected" in answer["error"]
    append = {"messages": [{"topic": "mail", "delay": 0}]}
    with pytest.raises(InvalidRequest, match=r"unknown field `delay`.*did you mean delay_s"):
        await client.call("@store.a.append", append)
    _, answer = await by_http(mesh.nodes["a"], "POST", "/v1/calls", {"function": "@store.a.append", "arguments": append})
    assert "did you mean delay_s" in answer["error"]


@pytest.mark.parametrize("path", ["/raft/put?", "/rpc?fun=put&target_node=&provider=raft&"])
async def test_go_api_writes_with_a_cache_buster_but_not_with_an_unknown_condition(mesh, path):
    group = (await mesh.client("a")).raft("a")
    await group.delete("go")
    await by_http(mesh.nodes["a"], "GET", f"{path}group=a&key=go&value=first&_=17")
    _, answer = await by_http(mesh.nodes["a"], "GET", f"{path}group=a&key=go&value=second&expect=3")
    assert "'expect'" in answer["error"] and "was not applied" in answer["error"]
    assert (await group.get("go")).value == "first"


@pytest.mark.parametrize(("gateway", "node"), ["ab", "ba"])
async def test_rest_api_forwards_changes_between_the_releases(mesh, gateway, node):
    key_path = raft.PUT.path.format(group=node, key="rest")
    for method, path, body in [
        ("POST", f"/stores/purge?node={node}", {"name": node, "dry_run": True}),
        ("PUT", key_path, {"value": None, "expected": 0}),
        ("PUT", key_path, {"value": 1, "ttl_s": 60}),
        ("DELETE", key_path, None),
    ]:
        status, answer = await by_http(mesh.nodes[gateway], method, f"/v1{path}", body)
        assert status == 200, answer


@pytest.mark.parametrize("version", RELEASES)
async def test_released_client_makes_changes_by_each_transport(mesh, version):
    environment = {**os.environ, "PYTHONPATH": str(release_tree(version))}
    command = [sys.executable, "-P", "-c", RELEASED_PROGRAM, *addresses(mesh.nodes["a"])]
    program = await asyncio.create_subprocess_exec(*command, env=environment)
    assert await program.wait() == 0
