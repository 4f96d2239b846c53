"""Every way to a Raft group leads to the same keys: the Python client, the REST API, and the three ways of the Go API.

The programs are at a node without a member, so that each request crosses to the leader's node.
"""

from __future__ import annotations

import asyncio
import json
import os
import threading
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
from click.testing import CliRunner, Result

import majula.sync
from majula.api.cli.main import main
from majula.election.operations import LEAVE, ElectionEndRequest
from majula.errors import Conflict, DeadlineExceeded, NotFound, PermissionDenied, Unavailable
from majula.wire.backup import START
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.conformance.seed_client import SeedClient
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

VOTERS = ("a", "b", "c")
DIALS = (("b", "a"), ("c", "a"), ("c", "b"), ("d", "a"), ("d", "b"))


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    folder = tmp_path_factory.mktemp("raft")
    # No test here is about a leader that fails, but a busy machine may hold one up.
    start = f"{PATIENT}\nraft: [{{group: orders, peers: [{', '.join(VOTERS)}], election_s: 5, dbpath: '{folder}/"
    more = {name: f"{start}{name}/orders'}}]" for name in VOTERS}
    async with MeshRig(folder, DIALS, more=more | {"d": PATIENT}) as found:
        client = await found.client("d")
        async with asyncio.timeout(TIMEOUT_S):
            while not any(line.leader for line in (await client.raft_groups()).groups):
                await asyncio.sleep(POLL_S)
            with pytest.raises(NotFound):  # the node waits for a moment before it calls a group unknown
                while True:
                    with suppress(Unavailable):
                        await client.raft("order").get("k")
                    await asyncio.sleep(0.1)
        yield found


@pytest_asyncio.fixture(loop_scope="module")
async def group(mesh: MeshRig) -> majula.RaftGroup:
    return (await mesh.client("d")).raft("orders")


@pytest_asyncio.fixture(loop_scope="module")
async def web(mesh: MeshRig) -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(mesh.nodes["d"].url()) as session:
        yield session


@pytest_asyncio.fixture(loop_scope="module")
async def program(mesh: MeshRig) -> AsyncIterator[SeedClient]:
    client = await SeedClient.connect(mesh.nodes["d"].ports[0], "program")
    yield client
    assert client.dropped == []
    await client.close()


@pytest.mark.parametrize("value", [None, 1, "text", "1", {"a": [1.5, True]}, b"\xff\x00", "ä" * 1_000])
async def test_value_is_read_as_it_was_written(group: majula.RaftGroup, value: object) -> None:
    written = await group.put("k", value)
    assert written.durable in {"2/3", "3/3"}
    for local in (False, True):
        while (found := await group.get("k", local=local)).revision != written.revision:
            assert local  # the nearest member may be behind
        assert found.value == value


async def test_missing_key_has_revision_zero(group: majula.RaftGroup) -> None:
    found = await group.get("nothing")
    assert (found.value, found.revision) == (None, 0)


async def test_only_one_of_two_writers_creates_a_key(group: majula.RaftGroup) -> None:
    results = await asyncio.gather(*(group.put("lock", n, expected=0) for n in range(2)), return_exceptions=True)
    (written,) = (one for one in results if not isinstance(one, BaseException))
    (refused,) = (one for one in results if isinstance(one, Conflict))
    assert refused.detail["revision"] == written.revision
    await group.delete("lock", expected=written.revision)
    assert not (await group.get("lock")).revision


async def test_several_changes_are_all_made_or_none(group: majula.RaftGroup) -> None:
    await group.write({"x/1": 1, "x/2": 2, "x/3": 3})
    with pytest.raises(Conflict) as refusal:
        await group.write({"x/1": 10}, delete=["x/3"], expected={"x/3": 1})
    assert refusal.value.detail["key"] == "x/3"
    assert [(line.key, line.value) async for line in group.scan("x/")] == [("x/1", 1), ("x/2", 2), ("x/3", 3)]
    await group.write({"x/1": 10}, delete=["x/3"])
    assert [(line.key, line.value) async for line in group.scan("x/")] == [("x/1", 10), ("x/2", 2)]
    with pytest.raises(Conflict, match="'x/2' has revision"):
        await group.write({"x/1": 1}, expected={"x/2": 1})


async def test_keys_to_delete_may_come_from_a_generator(group: majula.RaftGroup) -> None:
    await group.put("g/old", 1)
    await group.write({"g/new": 1}, delete=iter(["g/old"]))
    assert [line.key async for line in group.scan("g/")] == ["g/new"]


async def test_watch_begins_with_the_present_values_and_goes_on_with_changes(group: majula.RaftGroup) -> None:
    await group.write({"w/1": 1, "w/2": 2})
    async with asyncio.timeout(TIMEOUT_S):
        changes = group.watch("w/")
        assert [(await anext(changes)).value for _ in range(2)] == [1, 2]
        await group.put("other", 0)
        await group.put("w/2", 3)
        await group.delete("w/1")
        found = [await anext(changes) for _ in range(2)]
    assert [(one.key, one.value, one.deleted) for one in found] == [("w/2", 3, False), ("w/1", None, True)]


async def test_client_without_an_event_loop_has_the_same_methods(mesh: MeshRig) -> None:
    found: list[object] = []

    def use() -> None:
        with majula.sync.connect(mesh.nodes["d"].address()) as client:
            group = client.raft("orders")
            group.put("sync/1", 1)
            found.extend(
                [group.get("sync/1").value, [line.key for line in group.scan("sync/")], next(group.watch("sync/")).value]
            )

    thread = threading.Thread(target=use)
    thread.start()
    await asyncio.to_thread(thread.join)
    assert found == [1, ["sync/1"], 1]


async def test_unknown_group_is_refused(mesh: MeshRig) -> None:
    client = await mesh.client("d")
    with pytest.raises(NotFound, match="the groups are orders"):
        await client.raft("order").get("k")


@pytest.mark.parametrize(
    ("key", "value", "code"),
    [
        ("", 1, "invalid_request"),
        ("k" * 1_025, 1, "too_large"),
        ("ä" * 513, 1, "too_large"),
        ("k", "x" * (1 << 20), "too_large"),
        ("k", 1 << 64, "invalid_request"),
        ("k", {1, 2}, ""),
        ("ä" * 512, 1, ""),
        ("a b/\n\0", 1, ""),
    ],
)
async def test_bad_input_is_refused_with_its_cause(group: majula.RaftGroup, key: str, value: object, code: str) -> None:
    try:
        await group.put(key, value)
        found = ""
    except majula.MajulaError as error:
        found = error.code
    assert found == code


async def test_rest_api_writes_and_reads_keys(web: aiohttp.ClientSession) -> None:
    path = "/majula/v1/raft/orders/keys/rest%2F1"
    async with web.put(path, json={"value": {"a": 1}}) as response:
        written = await response.json()
        assert (response.status, written["durable"][-2:]) == (200, "/3")
    async with web.get(path) as response:
        found = await response.json()
        assert (found["value"], found["revision"]) == ({"a": 1}, written["revision"])
    async with web.put(path, json={"value": 2, "expected": 0}) as response:
        assert (response.status, (await response.json())["code"]) == (409, "conflict")
    async with web.get("/majula/v1/raft/orders/keys", params={"prefix": "rest/"}) as response:
        assert [line["key"] for line in (await response.json())["keys"]] == ["rest/1"]
    async with web.delete(path) as response:
        assert response.status == 200
    async with web.get("/majula/v1/raft/orders/changes", params={"after": written["revision"], "prefix": "rest/"}) as response:
        assert [line["deleted"] for line in (await response.json())["changes"]] == [True]


@pytest.mark.parametrize(("group", "is_success"), [("orders", True), ("order", False)])
async def test_call_by_http_succeeds_for_a_missing_key_but_not_for_a_missing_group(
    web: aiohttp.ClientSession, group: str, is_success: bool
) -> None:
    params = {"fun": "get", "target_node": "d", "provider": "raft", "group": group, "key": "never"}
    async with web.get("/majula/rpc/me", params=params) as response:
        answer = await response.json()
    assert (response.status, answer["success"], "error" not in answer) == (200, is_success, is_success)
    assert answer["result"]["error"]


async def test_http_paths_of_the_go_api(web: aiohttp.ClientSession) -> None:
    async with web.get("/majula/raft/put/me", params={"group": "orders", "key": "go", "value": "12"}) as response:
        answer = await response.json()
        assert answer["result"].pop("message").startswith("revision ")
        assert answer == {"status": "ok", "result": {"success": True}, "group": "orders", "key": "go"}
    async with web.post("/majula/raft/get", json={"group": "orders", "key": "go"}) as response:
        assert (await response.json())["result"] == {"success": True, "value": "12"}
    async with web.post("/majula/raft/delete", data={"group": "orders", "key": "go"}) as response:
        assert (await response.json())["result"]["success"]
    async with web.get("/majula/raft/get", params={"group": "orders", "key": "go"}) as response:
        assert (await response.json())["result"] == {"success": False, "value": None, "error": "key not found"}
    async with web.get("/majula/raft/put", params={"group": "orders", "key": "go"}) as response:
        assert (response.status, (await response.json())["code"]) == (400, "invalid_request")
    async with web.get("/majula/raft/get", params={"group": "order", "key": "go"}) as response:
        assert (response.status, (await response.json())["code"]) == (404, "not_found")


@pytest.mark.parametrize("path", ["join_raft_learner", "leave_raft_learner"])
@pytest.mark.parametrize("name", ["orders\n", "o" * 129], ids=["line end", "long"])
async def test_invalid_group_of_a_learner_is_the_fault_of_the_client(web: aiohttp.ClientSession, path: str, name: str) -> None:
    async with web.get(f"/majula/{path}", params={"group": name, "dbpath": "copy"}) as response:
        assert (response.status, (await response.json())["code"]) == (400, "invalid_request")


async def command(mesh: MeshRig, *words: str, given: bytes = b"") -> Result:
    """`majula raft` with these words."""
    line = ["raft", *words, "--address", mesh.nodes["d"].address()]
    return await asyncio.to_thread(CliRunner().invoke, main, line, input=given, catch_exceptions=False)


@pytest.mark.parametrize("data", [bytes(range(256)), b"\xef\xbb\xbfline\r\n", b""], ids=["binary", "text", "empty"])
async def test_command_returns_the_bytes_of_a_file(mesh: MeshRig, data: bytes) -> None:
    await command(mesh, "put", "orders", "file", "-", "--raw", given=data)
    found = await command(mesh, "get", "orders", "file", "--raw")
    assert (found.exit_code, found.stdout_bytes) == (0, data)


async def test_commands_read_the_nearest_copy(mesh: MeshRig, group: majula.RaftGroup) -> None:
    await group.put("near", 1)
    async with asyncio.timeout(TIMEOUT_S):
        for name in VOTERS:
            copy = (await mesh.client(name)).raft("orders")
            while not (await copy.get("near", local=True)).revision:
                await asyncio.sleep(0.05)
    assert (await command(mesh, "scan", "orders", "near", "--local")).stdout == "near  1\n"
    assert "age_s" in json.loads((await command(mesh, "get", "orders", "near", "--local", "--json")).stdout)


async def test_status_of_a_follower_leaves_out_what_only_the_leader_knows(mesh: MeshRig, group: majula.RaftGroup) -> None:
    follower = min(set(VOTERS) - {(await group.status()).leader})
    found = await command(mesh, "status", "orders", "--node", follower)
    assert [follower, "follower"] in [line.split() for line in found.stdout.splitlines()]


async def test_backup_replaces_only_regular_files(mesh: MeshRig, tmp_path: Path) -> None:
    pipe, link = tmp_path / "pipe", tmp_path / "latest"
    os.mkfifo(pipe)
    link.symlink_to("monday")
    for file, text in (("-", "not a regular file"), (pipe, "not a regular file"), (pipe / "below", "Not a directory")):
        assert text in (await command(mesh, "backup", "orders", str(file))).stderr
    await command(mesh, "backup", "orders", str(link))
    assert pipe.is_fifo() and link.is_symlink()
    assert link.read_bytes().startswith(START)


async def test_packages_of_the_go_api(program: SeedClient) -> None:
    args = {"group": "orders", "key": "packages"}
    program.send("PUT_IN_GROUP", args=args | {"value": {"a": None}}, invokeid=1 << 62)
    assert (await program.expect("PUT_IN_GROUP_RESPONSE", invokeid=1 << 62))["result"]["success"]
    program.send("GET_FROM_GROUP", args=args, invokeid=2)
    assert (await program.expect("GET_FROM_GROUP_RESPONSE", invokeid=2))["result"] == {"success": True, "value": {"a": None}}
    program.send("DELETE_FROM_GROUP", args=args, invokeid=3)
    assert (await program.expect("DELETE_FROM_GROUP_RESPONSE", invokeid=3))["result"]["success"]
    program.send("GET_FROM_GROUP", args=args | {"group": "order"}, invokeid=4)
    result = (await program.expect("GET_FROM_GROUP_RESPONSE", invokeid=4))["result"]
    assert (result["success"], result["code"]) == (False, "not_found")
    program.send("PUT_IN_GROUP", args=args, invokeid=5)
    assert (await program.expect("PUT_IN_GROUP_RESPONSE", invokeid=5))["result"][
        "message"
    ] == "args.value is missing; the write was not applied"


async def test_refused_write_states_its_outcome_by_every_transport(
    mesh: MeshRig, web: aiohttp.ClientSession, program: SeedClient
) -> None:
    args = {"group": "order", "key": "k", "value": 1}
    for method, path, body in (
        ("PUT", "v1/raft/order/keys/k", {"value": 1}),
        ("PUT", "v1/raft/orders/keys/k", {}),
        ("POST", "raft/put", args),
    ):
        async with web.request(method, f"/majula/{path}", json=body) as response:
            assert (await response.json())["detail"]["outcome"] == "not_applied"
    program.send("PUT_IN_GROUP", args=args, invokeid=1)
    assert (await program.expect("PUT_IN_GROUP_RESPONSE", invokeid=1))["result"]["outcome"] == "not_applied"
    assert (await command(mesh, "put", "order", "k", "1")).stderr.count("the write was not applied") == 1


async def test_functions_of_the_provider_raft(program: SeedClient) -> None:
    assert [one["name"] for one in await program.call("allrpcs", "init", "", rpc_provider="raft")] == ["delete", "get", "put"]
    assert (await program.call("put", "raft", "", group="orders", key="rpc", value=5))["success"]
    assert await program.call("get", "raft", "", group="orders", key="rpc") == {"success": True, "value": 5}


async def test_watch_from_a_revision_sees_keys_expire(mesh: MeshRig, group: majula.RaftGroup, web: aiohttp.ClientSession) -> None:
    kept = await group.put("ttl/kept", 1, ttl_s=3_600)
    await group.put("ttl/sdk", 1, ttl_s=0.1)
    await command(mesh, "put", "orders", "ttl/cli", "1", "--ttl", "0.1")
    await web.put("/majula/v1/raft/orders/keys/ttl%2Fhttp", json={"value": 1, "ttl_s": 0.1}, raise_for_status=True)
    changes = group.watch("ttl/", after=kept.revision)
    async with asyncio.timeout(TIMEOUT_S):
        seen = [await anext(changes) for _ in range(6)]
    assert {change.key for change in seen if change.deleted} == {"ttl/sdk", "ttl/cli", "ttl/http"}
    assert (await command(mesh, "renew", "orders", "ttl/kept", "--expected", str(kept.revision))).exit_code == 0
    shown = json.loads((await command(mesh, "get", "orders", "ttl/kept", "--json")).stdout)
    assert 0 < shown["left_s"] <= shown["ttl_s"] == 3_600
    with pytest.raises(Conflict, match="has expired"):
        await group.renew("ttl/sdk")


async def test_scan_keeps_its_revision_while_a_command_deletes_the_prefix(mesh: MeshRig, group: majula.RaftGroup) -> None:
    for page in range(6):
        await group.write({f"many/{page}/{number}": 1 for number in range(1_000)})
    lines = group.scan("many/")
    await anext(lines)
    assert (await command(mesh, "delete", "orders", "many/", "--prefix", "--if", "many/0/0", "0")).exit_code
    assert json.loads((await command(mesh, "delete", "orders", "many/", "--prefix", "--json")).stdout)["deleted"] == 6_000
    assert len([line async for line in lines]) == 5_999
    assert [line async for line in group.scan("many/")] == []


@pytest.mark.parametrize("wait_s", [None, 0, 1_000])
async def test_lock_of_an_unknown_group_is_refused(mesh: MeshRig, wait_s: float | None) -> None:
    with pytest.raises(NotFound):
        async with asyncio.timeout(TIMEOUT_S), (await mesh.client("d")).raft("order").lock("door", wait_s=wait_s):
            pass
    assert "no Raft group 'order'" in (await command(mesh, "lock", "order", "door", "true")).stderr


async def test_lock_passes_to_the_next_holder_and_fences_off_the_former(mesh: MeshRig, group: majula.RaftGroup) -> None:
    def follow() -> str:
        with (
            majula.sync.connect(mesh.nodes["a"].address()) as client,
            client.raft("orders").lock("door", base_overtime_ms=600_000) as second,
        ):
            with pytest.raises(Conflict, match="does not record this duty"):
                client.raft("orders").put("door", "late", duty=first)
            client.raft("orders").put("door", "second", duty=second)
            return second.token

    async with asyncio.timeout(TIMEOUT_S):
        async with group.lock("door", base_overtime_ms=600_000) as first:
            following = asyncio.create_task(asyncio.to_thread(follow))
            assert (await command(mesh, "put", "orders", "door", "first", "--duty", first.group, first.token)).exit_code == 0
        assert await following > first.token
    assert (await group.get("door")).value == "second"


HOUR = {"base_overtime_ms": 3_600_000}
"""A lock that has to expire is not had in a test's time."""


async def test_try_fails_exactly_while_the_lock_is_held(mesh: MeshRig) -> None:
    groups = [(await mesh.client(name)).raft("orders") for name in "ad"]
    async with asyncio.timeout(TIMEOUT_S):
        for holding, trying in [groups, groups[::-1]] * 3:
            async with holding.lock("try", wait_s=0, **HOUR) as lock:
                with pytest.raises(DeadlineExceeded, match=f"held by {lock.token.partition('-')[2]}"):
                    await trying.lock("try", wait_s=0, **HOUR).__aenter__()


@pytest.mark.parametrize("wait", ["0", "50ms"])
async def test_command_does_not_run_while_the_lock_is_held_beyond_its_wait(
    mesh: MeshRig, group: majula.RaftGroup, tmp_path: Path, wait: str
) -> None:
    words = ("lock", "orders", "job", "--wait", wait, "mkdir", str(tmp_path / "ran"))
    async with group.lock("job"):
        refused = await command(mesh, *words)
    assert (refused.exit_code, "is held by d/" in refused.stderr, "has not run" in refused.stderr) == (7, True, True)
    assert (await command(mesh, *words)).exit_code == 0 and (tmp_path / "ran").exists()


async def test_bounded_wait_gets_a_lock_that_is_released_meanwhile(mesh: MeshRig, group: majula.RaftGroup) -> None:
    client = await mesh.client("a")
    async with asyncio.timeout(TIMEOUT_S):
        async with group.lock("soon", **HOUR) as first:
            waiting = client.raft("orders").lock("soon", wait_s=1_000, **HOUR)
            getting = asyncio.create_task(waiting.__aenter__())
            while sum(line.group == first.group for line in (await client.elections()).candidates) < 2:
                await asyncio.sleep(POLL_S)
        assert (await getting).token > first.token
        await waiting.__aexit__(None, None, None)


async def test_try_waits_out_a_dead_holder_only_if_its_key_cannot_expire(group: majula.RaftGroup) -> None:
    key, dead = "elect/orders.lock.left", {"holder": "z/dead", "counter": 0}
    await group.put(key, dead | {"overtime_ms": 200})
    async with group.lock("left", wait_s=0):
        assert (await group.get(key)).ttl_s == 3
    await group.put(key, dead | {"overtime_ms": 3_600_000}, ttl_s=3_600)
    with pytest.raises(DeadlineExceeded, match="z/dead"):
        await group.lock("left", wait_s=0).__aenter__()


async def test_waiter_that_is_cancelled_at_any_moment_leaves_the_lock_free(group: majula.RaftGroup) -> None:
    async def take(within_s: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s) as limit, group.lock("cancelled", **HOUR):
                limit.reschedule(None)
                return True
        return False

    within_s = 0.002
    for _ in range(25):
        within_s *= 0.7 if await take(within_s) else 1.4  # so it ends about when the lock comes
        assert await take(TIMEOUT_S)


async def test_audit_has_the_first_request_of_a_connection_for_a_lock_and_each_removal_by_another(mesh: MeshRig) -> None:
    client = await mesh.client("a")
    for _ in range(2):
        async with client.raft("orders").lock("audited"):
            pass
    async with client.raft("orders").lock("audited") as lock, majula.connect(mesh.nodes["a"].address()) as other:
        await other.ask(LEAVE, ElectionEndRequest(lock.group, lock.token.partition("/")[2]))
    entries = [entry.what for entry in await client.audit() if entry.detail.get("group") == lock.group]
    assert sorted(entries) == ["elections.join", "elections.leave"]


async def test_waiters_at_all_nodes_take_turns_and_never_overlap(mesh: MeshRig) -> None:
    tokens: list[str] = []

    async def take_turns(name: str) -> None:
        group = (await mesh.client(name)).raft("orders")
        for _ in range(4):
            async with group.lock("turns", **HOUR) as lock:
                tokens.append(lock.token)
                await group.put("turn", name, duty=lock)
                tokens.append(lock.token)

    await asyncio.wait_for(asyncio.gather(*map(take_turns, "abcdabcd")), TIMEOUT_S)
    assert len(tokens) == 64 and tokens == sorted(tokens)


async def test_node_joins_as_a_learner_and_leaves_again(
    mesh: MeshRig, web: aiohttp.ClientSession, program: SeedClient, group: majula.RaftGroup
) -> None:
    written = await group.put("learned", 1)
    async with web.get("/majula/join_raft_learner_with_fast_sync", params={"group": "orders", "dbpath": "copy"}) as response:
        assert await response.json() == {"status": "ok", "group": "orders", "dbpath": "copy", "method": "fast_sync"}
    client = await mesh.client("d")
    async with asyncio.timeout(TIMEOUT_S):
        while (await client.raft_groups()).groups[0].learners != ("d",):
            await asyncio.sleep(POLL_S)
        while (await group.status(node="d")).at < written.revision:
            await asyncio.sleep(POLL_S)
    assert (await group.status(node="d")).state == "learner"
    assert (await group.get("learned", local=True)).value == 1
    program.send("LEAVE_RAFT_LEARNER", args={"group": "orders"}, id=9)
    await program.expect("ACK", id=9)
    async with asyncio.timeout(TIMEOUT_S):
        while (await client.raft_groups()).groups[0].learners:
            await asyncio.sleep(POLL_S)
    assert (await group.get("learned")).value == 1


async def test_node_gets_no_copy_that_the_policy_of_the_members_forbids(mesh: MeshRig, group: majula.RaftGroup) -> None:
    rule = {"mesh": {"remote_policy": [{"nodes": ["*"], "allow": ["publish:*"]}]}}
    for name in VOTERS:
        await (await mesh.client(name)).change_config(change=rule)
    with pytest.raises(PermissionDenied, match="raft:orders to clients of node 'd'"):
        await group.get("k")
    await (await mesh.client("a")).raft("orders").put("k", "from a member")
    with pytest.raises(Unavailable, match="allows it raft:orders"):
        await group.join(timeout_s=2)
    leader = (await (await mesh.client("a")).raft_groups()).groups[0].leader
    assert (await mesh.nodes[leader].until_said("raft.stranger"))["id"] == "d"
    assert not (await group.status(node="d")).at
