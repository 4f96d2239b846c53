"""The audit has every change, and names what was changed."""

from __future__ import annotations

import asyncio
import shutil
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
import pytest
import pytest_asyncio

import majula
from majula.auth.operations import AuditEntry
from majula.errors import NoSuchNode
from majula.operations import all_operations
from majula.testing import Node
from majula.testing.processes import free_ports
from tests.cluster.rigs.pair import linked
from tests.cluster.rigs.terminal import run_majula
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.asyncio(loop_scope="module")

OPERATIONS = {operation.name: operation for operation in all_operations()}
TRAFFIC = (
    "topics.",
    "rpc.",
    "calls.",
    "messages.",
    "sessions.",
    "raft.put",
    "raft.delete",
    "raft.write",
    "stores.append",
    "stores.fetch",
    "stores.settle",
    "stores.unfollow",
    "tunnels.check",
    "elections.pass",
)
"""Operations that change nothing of the node: the data of programs, and a probe."""
NEED_OTHER_NODES = {
    *("cluster.invite", "cluster.revoke_invite", "cluster.join", "cluster.renew", "cluster.confirm", "cluster.remove"),
    *("cluster.announce", "links.connect", "raft.confirm", "servers.add", "servers.remove"),
}
"""Their handlers write entries, but only at an authority, with a signaling server, or after `majula restore`."""


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def nodes() -> AsyncIterator[dict[str, Node]]:
    nodes = {
        "n1": Node(extra=f"proxy: {{http: '127.0.0.1:{free_ports(1)[0]}'}}\nstores: [{{name: jobs}}, {{name: chat, kind: log}}]"),
        "n2": Node(node_id="n2", module="tests.cluster.rigs.bad_disk_node"),
    }
    async with linked(*nodes.values()):
        for name, node in nodes.items():
            (node.folder / "share" / "report").write_text(name)
        # The router reports a node before the transfer actor has the path to it.
        other = await nodes["n2"].connect()
        await until(lambda: other.list_files("n1"), ignoring=NoSuchNode)
        yield nodes


async def ask(client: majula.Client, operation: str, /, **fields: Any) -> Any:
    return await client.ask(OPERATIONS[operation], msgspec.convert(fields, OPERATIONS[operation].request))


async def entries(client: majula.Client, what: str, at_least: int = 1) -> list[AuditEntry]:
    """Waits for them, because the answer of a role may overtake its entry. Returns fewer if they do not come."""
    found: list[AuditEntry] = []
    with suppress(TimeoutError):
        async with asyncio.timeout(TIMEOUT_S):
            while len(found) < at_least:
                found = [entry for entry in await client.audit() if entry.what == what]
    return found


async def test_files_that_another_node_reads_or_replaces_have_one_entry_a_transfer(nodes: dict[str, Node]) -> None:
    owner, other = await nodes["n1"].connect(), await nodes["n2"].connect()
    await other.upload("n1", "report", "report", overwrite=True)
    await other.download("n1", "report", "report", overwrite=True)
    for what in ("files.write", "files.read"):
        (entry,) = await entries(owner, what)
        assert (entry.who, entry.detail["path"]) == ("node:n2", str(nodes["n1"].folder / "share" / "report"))


async def test_entry_outlives_a_config_actor_that_hangs_and_the_actor_that_made_the_change(nodes: dict[str, Node]) -> None:
    node, client = nodes["n2"], await nodes["n2"].connect()
    await node.pause("config")
    await ask(client, "elections.join", group="meanwhile")
    await node.kill("election_group")
    await node.kill("config")
    await node.wait_ready()
    found = await entries(client, "elections.join")
    assert [entry.detail["group"] for entry in found] == ["meanwhile"]


@pytest.mark.skipif(shutil.which("nginx") is None, reason="needs nginx")
async def test_each_declared_change_gets_one_entry_that_names_it(nodes: dict[str, Node]) -> None:
    node, client = nodes["n1"], await nodes["n1"].connect()
    service, listen, brief, channel = map(str, free_ports(4))
    url = f"http://127.0.0.1:{service}"
    untried = {name for name, one in OPERATIONS.items() if one.method != "GET" and not name.startswith(TRAFFIC)}
    expected: Counter[str] = Counter()  # not read before each request: the node may reload its file by itself

    async def change(operation: str, named: str, /, **fields: Any) -> Any:
        expected[operation] += 1
        answer = await ask(client, operation, **fields)
        found = await entries(client, operation, expected[operation])
        assert len(found) == expected[operation], operation
        assert named in str(found[0].detail)
        untried.discard(operation)
        return answer

    made = await change("tokens.create", "publish:a", scopes=["publish:a"])
    await change("tokens.revoke", made.token.id, token=made.token.id)
    await change("config.change", "drain_s", change={"drain_s": 3})
    await change("config.rollback", "drain_s")
    await change("config.accept_loss", "proxies.json", file="proxies.json")
    with open((await ask(client, "config.show")).file, "a") as file:
        file.write("\ntransfer: {give_up_s: 99}\n")
    await change("config.reload", "give_up_s")
    await change("channels.add", "east", type="server", address=f"127.0.0.1:{channel}", name="east")
    await change("channels.change", "east", name="east", change={"weight": 2})
    await change("channels.remove", "east", name="east")
    await change("config.share", "shared folder", path=str(Path(__file__).parent))
    await change("config.allow", "policy for nodes n9", to="n9", scopes=["tunnel:n9"])
    await change("config.deny", "policy for nodes n9", to="n9", scopes=["register:*"])
    await change("tunnels.expose", service, target=service)
    await change("tunnels.add", "lasting", listen=listen, target=f"n2:{service}", name="lasting")
    await change("tunnels.remove", "lasting", name="lasting")
    await change("tunnels.open", "brief", to="n1", target=service, listen=brief, name="brief", for_s=None, starts=False)
    await change("tunnels.start", "brief", name="brief")
    await change("tunnels.remove", "brief", name="brief")
    await change("raft.join", "orders", group="orders", peers=["n2"])
    await change("raft.leave", "orders", group="orders")
    await change("raft.configure", "stock", group="stock", peers=["n1"])
    await client.raft("stock").create(["n1"])
    await change("raft.add_member", "n1", group="stock", member="n1")
    await change("raft.remove_member", "n2", group="stock", member="n2")
    await change("raft.lead", "n1", group="stock", member="n1")
    await change("raft.destroy", "stock", group="stock")
    for verb in ("join", "giveup", "leave"):
        await change(f"elections.{verb}", "jobs", group="jobs")
    for verb in ("start", "stop"):
        await change(f"mappings.{verb}", "/shop", path="/shop", to="n1", url=url)
    await change("proxies.set", "shop", name="shop", hosts=["localhost"], targets=[{"url": url}])
    await change("proxies.remove", "shop", name="shop")
    await change("sites.set", "localhost", host="localhost", url=url)
    await change("sites.remove", "localhost", host="localhost")
    (nodes["n2"].folder / "share" / "copy.hangs").touch()
    job = await change(
        "transfers.start", "copy", direction="upload", peer="n2", local_path="report", remote_path="copy", wait_s=0
    )
    await change("transfers.cancel", "copy", id=job.id)
    (nodes["n2"].folder / "share" / "copy.hangs").unlink()
    await change("stores.accept_loss", "jobs", name="jobs")
    for verb in ("retry", "purge", "backup"):
        await change(f"stores.{verb}", "jobs", name="jobs")
    job = await (await node.connect()).store("jobs").append("t", 1)
    await change("stores.delete", "jobs", name="jobs", sequence=job)
    await (await node.connect()).store("chat").append("room.7", 1)
    await change("stores.erase", "room.7", name="chat", topic="room.7")
    await change("stores.remove", "jobs", name="jobs")
    await change("log.level", "router", role="router", level="info")
    await change("debug.tap", "router", role="router", for_s=0.01)
    await change("debug.flight", "")
    await node.connect(client_id="ann")
    await change("clients.disconnect", "ann", client="ann")
    await change("links.disconnect", "n2", peer="n2")
    await change("cluster.forget", "n2", node_id="n2")
    assert untried == NEED_OTHER_NODES


async def test_changes_of_the_members_of_a_cluster_name_the_member(tmp_path: Path) -> None:
    authority, member = Node(node_id="vps", extra="mesh: {auth: authority}"), tmp_path / "home.yaml"
    member.write_text(f"node_id: home\ndata_dir: {tmp_path / 'home'}")
    assert (await run_majula("cluster", "init", str(authority.config)))[0] == 0
    async with authority:
        client = await authority.connect()
        invite = await ask(client, "cluster.invite", node_id="home")
        address = authority.url().removeprefix("http://")
        code, _, error = await run_majula("node", "join", address, str(member), "--token", "-", given=f"{invite.secret}\n")
        assert code == 0, error
        await ask(client, "cluster.revoke_invite", invite=invite.invite)
        await ask(client, "cluster.confirm", nodes=["home"])
        await ask(client, "cluster.remove", node_id="home")
        for what in ("cluster.invite", "cluster.revoke_invite", "cluster.join", "cluster.confirm", "cluster.remove"):
            (entry,) = await entries(client, what)
            assert "home" in entry.detail.values()
