"""What the operator of a store does: peek, retry, purge and backup, by commands, clients and HTTP."""

from __future__ import annotations

import asyncio
import base64
import json
import shutil
import stat
from contextlib import suppress
from functools import reduce

import aiohttp
import msgspec
import pytest
import pytest_asyncio

import majula.sync
from majula import NewMessage
from majula.errors import InvalidRequest, LimitReached, MajulaError, NotFound, PermissionDenied, TooLarge
from majula.testing import Node
from tests.cluster.rigs.pair import linked
from tests.cluster.rigs.store_rig import ENGINES, command, contents, fail, post, take
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

MESSAGE_BYTES = 16_384
ON_BOTH = {"jobs": {}, "full": {"max_bytes": 20_000}, "log": {"kind": "log"}}
ESCAPES = "\x1b[2J\nsecond line"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    """n1 has the stores, and lets n2 administer them. n2 asks for tokens."""
    stores = [
        {"name": f"{name}-{engine}", "engine": engine, "replicas": 1, "max_bytes": 1 << 24, "attempts": 1} | settings
        for name, settings in ON_BOTH.items()
        for engine in ENGINES
    ]
    stores += [{"name": f"full-{engine}-dead", "max_bytes": 1 << 24} for engine in ENGINES]
    both = f"processes: compact\nlimits: {{message_bytes: {MESSAGE_BYTES}}}\n"
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True) as servers:
        own = f"nats: {{servers: {servers.urls}, site: test}}\nstores: {json.dumps(stores)}"
        pair = Node(extra=both + own), Node(node_id="n2", extra=both, entry="auth: token")
        async with linked(*pair):
            assert (await command(pair[0], "allow", "n2", "admin:stores")).exit_code == 0
            yield pair


@pytest_asyncio.fixture(loop_scope="module")
async def client(nodes):
    async with majula.connect(nodes[0].address()) as connected:
        yield connected
        for line in (await connected.stores()).stores:
            if line.messages:
                await connected.purge_store(line.name)


@pytest.fixture(params=ENGINES)
def engine(request):
    return request.param


async def put_letters(client, name, payloads, at_once=10):
    """Dead letters as release 0.2.0 wrote them. Returns their sequences."""
    headers = {"Majula-Consumer": "c", "Majula-Sequence": "1", "Majula-Attempts": "1"}
    letters = [NewMessage("t", payload, headers=headers) for payload in payloads]
    dead, sequences = client.store(f"{name}-dead"), []
    for at in range(0, len(letters), at_once):
        sequences += await dead.append_many(letters[at : at + at_once])
    return sequences


# --- retry


async def test_failed_job_is_seen_with_its_error_and_goes_back_as_it_was_appended_each_time_it_fails(nodes, client, engine):
    name = f"jobs-{engine}"
    await client.store(name).append("mail", {"to": ESCAPES}, id=f"id{ESCAPES}", headers={"trace": "7"})
    for given in (name, f"{name}-dead"):
        (letter,) = await fail(client, name, 1, error=f"OSError: {ESCAPES}")
        head, row = (await command(nodes[1], "store", "peek", f"{name}-dead")).stdout.splitlines()
        assert head.split() == ["sequence", "stored", "from", "topic", "id", "consumer", "attempts", "worker", "error", "payload"]
        assert row.startswith(f"{letter.sequence} ")
        worker = f"{client.client_id} at {client.node_id}"
        assert rf"mail   id\x1b[2J\nsecond line  c         1         {worker}  OSError: \x1b[2J\nsecond line" in row
        done = await command(nodes[1], "store", "retry", given, "--node", "n1")
        assert (done.exit_code, done.stdout) == (0, f"moved 1 dead letter back to {name}\n")
        assert await contents(client.store(f"{name}-dead")) == []
    (job,) = await take(client.store(name), 1)
    assert (job.topic, job.payload, job.id, job.headers, job.attempt) == (
        "mail",
        {"to": ESCAPES},
        f"id{ESCAPES}",
        {"trace": "7"},
        1,
    )


async def test_retry_names_missing_sequences_and_letters_that_cannot_go_back_and_moves_the_others(nodes, client, engine):
    name = f"jobs-{engine}"
    first, unnamed, third = await put_letters(client, name, "abc")
    stranger = await client.store(f"{name}-dead").append("t", "x" * (MESSAGE_BYTES + 3_400))
    (last,) = await put_letters(client, name, "d")
    done = await command(nodes[0], "store", "retry", name, third, first, first, last + 1, "--json")
    assert (done.exit_code, json.loads(done.stdout)) == (5, {"moved": 2, "refused": [], "missing": [last + 1]})
    assert f"no letter with the sequence {last + 1}" in done.stderr
    assert (await client.retry_dead_letters(name, [first, third])).missing == [first, third]
    assert (await client.retry_dead_letters(name, [])).moved == 0
    done = await command(nodes[0], "store", "retry", name)
    assert (done.exit_code, done.stdout) == (1, f"moved 2 dead letters back to {name}\n")
    assert f"{stranger} stays: " in done.stderr
    assert [one.payload for one in await contents(client.store(name))] == list("acbd")
    assert [one.sequence for one in await contents(client.store(f"{name}-dead"))] == [stranger] != [unnamed]


async def test_largest_job_goes_back(client, engine):
    store = client.store(f"jobs-{engine}")
    fits, too_large = MESSAGE_BYTES, 2 * MESSAGE_BYTES
    while too_large - fits > 1:
        size = (fits + too_large) // 2
        try:
            await store.append("t", bytes(size), id=f"{size:0128}")
            fits = size
        except TooLarge:
            too_large = size
    jobs = await contents(store)
    await fail(client, store.name, len(jobs), error="ä" * 1_000)
    assert (await client.retry_dead_letters(store.name)).moved == len(jobs)
    assert [(one.id, one.payload) for one in await contents(store)] == [(one.id, one.payload) for one in jobs]


async def test_full_queue_stops_a_retry_which_says_how_many_were_moved(nodes, client, engine):
    name = f"full-{engine}"
    payloads = [f"{at:0{3_000 if at % 3 == 0 else 20}}" for at in range(30)]
    await put_letters(client, name, payloads, at_once=5)
    done = await command(nodes[1], "store", "retry", name, "--node", "n1")
    back, dead = await contents(client.store(name)), await contents(client.store(f"{name}-dead"))
    assert (done.exit_code, done.stdout) == (1, f"moved {len(back)} dead letters back to {name}\n")
    assert "is full" in done.stderr
    assert back
    assert sorted(one.payload for one in back + dead) == sorted(payloads)
    with pytest.raises(LimitReached) as raised:
        await client.retry_dead_letters(name, [dead[0].sequence])
    assert raised.value.detail["moved"] == 0


async def test_retried_message_of_a_log_reaches_only_the_consumer_that_failed(client, engine):
    log = client.store(f"log-{engine}")
    await log.append("t", "again")
    await log.settle("other", await take(log, 1, "other"))
    await fail(client, log.name, 1)
    await client.retry_dead_letters(log.name)
    await log.append("t", "next")
    assert [one.payload for one in await take(log, 2)] == ["again", "next"]
    assert [one.payload for one in await take(log, 1, "other")] == ["next"]


async def test_retry_leaves_letters_that_came_after_its_start(nodes, client):
    (first,) = await put_letters(client, "jobs-sqlite", "a")
    assert (await post(nodes[0], "stores/retry", name="jobs-sqlite-dead"))["last"] == first
    await put_letters(client, "jobs-sqlite", "b")
    assert (await post(nodes[0], "stores/retry", name="jobs-sqlite", last=first))["moved"] == 0


@pytest.mark.parametrize("count", [3_000, pytest.param(100_000, marks=pytest.mark.long)])
async def test_retry_loses_and_doubles_nothing_when_its_command_store_or_node_is_killed(count):
    async with Node(extra=f"processes: compact\nlimits: {{message_bytes: {MESSAGE_BYTES}}}\nstores: [{{name: jobs}}]") as node:
        client = await node.connect()
        await put_letters(client, "jobs", range(count), at_once=100)

        async def kill_node():
            node.process.kill()
            await node.ended()
            await node.start()

        async def retry():
            async with majula.connect(node.address()) as own:
                await own.retry_dead_letters("jobs")

        for fault in (lambda: node.kill("store:jobs"), kill_node, None):
            await client.store("jobs-dead").peek(limit=1)  # both are offered again
            newest = max([0, *(one.sequence for one in await contents(client.store("jobs")))])
            running = asyncio.create_task(retry())
            async with asyncio.timeout(TIMEOUT_S):
                while not running.done() and not await client.store("jobs").peek(start=newest + 1, limit=1):
                    pass
            await fault() if fault else running.cancel()
            with suppress(MajulaError, asyncio.CancelledError):
                await running
        await retry()
        assert sorted(one.payload for one in await contents(client.store("jobs"))) == list(range(count))
        assert await contents(client.store("jobs-dead")) == []


# --- peek and purge


async def test_peek_shows_a_screenful_takes_nothing_and_says_where_to_go_on(nodes, client, engine):
    store = client.store(f"jobs-{engine}")
    assert "has no messages" in (await command(nodes[0], "store", "peek", store.name)).stdout
    sequences = [await store.append("t", "x" * 3_000) for _ in range(11)]
    shown = await command(nodes[0], "store", "peek", store.name)
    assert (len(shown.stdout.splitlines()), len(shown.stdout) < 3_500) == (11, True)
    assert f"--start {sequences[10]}" in shown.stderr
    shown = await command(nodes[0], "store", "peek", store.name, "--start", sequences[9], "--count", 2, "--json")
    lines = [json.loads(line) for line in shown.stdout.splitlines()]
    assert ([one["sequence"] for one in lines], lines[0]["payload"], shown.stderr) == (sequences[9:], "x" * 3_000, "")
    consumed = json.loads((await command(nodes[0], "store", "consume", store.name, "c", "--count", 1, "--json")).stdout)
    assert (consumed["sequence"], consumed["attempt"]) == (sequences[0], 1)
    assert 1e9 < consumed["stored_at"] <= lines[0]["stored_at"]


async def test_delayed_message_is_listed_counted_and_shown_with_its_time(nodes, client):
    assert "delayed" not in (await command(nodes[0], "store", "list")).stdout
    assert (await command(nodes[0], "store", "append", "jobs-sqlite", "t", "1", "--delay", "10m")).exit_code == 0
    line = json.loads((await command(nodes[0], "store", "peek", "jobs-sqlite", "--json")).stdout)
    assert line["due_at"] - line["stored_at"] == pytest.approx(600, abs=1)
    assert "due" in (await command(nodes[0], "store", "peek", "jobs-sqlite")).stdout
    listed = (await command(nodes[0], "store", "list")).stdout.splitlines()
    assert [one.split()[-1] for one in listed if one.startswith(("store  ", "jobs-sqlite "))][:2] == ["delayed", "1"]


async def test_purge_needs_yes_without_a_terminal_and_keeps_the_dead_letters(nodes, client, engine):
    name = f"jobs-{engine}"
    await client.store(name).append_many([NewMessage("t", 1), NewMessage("t", 2)])
    await put_letters(client, name, "a")
    refused = await command(nodes[0], "store", "purge", name)
    assert (refused.exit_code, f"{name} has 2 messages" in refused.stderr) == (2, True)
    assert (await command(nodes[1], "store", "purge", name, "--yes", "--node", "n1")).stdout == f"deleted 2 messages of {name}\n"
    assert [len(await contents(client.store(one))) for one in (name, f"{name}-dead")] == [0, 1]


async def test_peek_needs_the_right_to_fetch_and_the_others_admin(nodes, tmp_path):
    client = await nodes[1].connect()
    reader = await client.create_token(["call:@store.jobs-sqlite.fetch"])
    admin = await client.create_token(["admin:stores"])

    def act(token):
        with majula.sync.connect(nodes[1].url(), token=token.secret) as own:
            for step in (
                lambda: own.store("jobs-sqlite").peek(),
                lambda: own.retry_dead_letters("jobs-sqlite", node="n1"),
                lambda: own.purge_store("jobs-sqlite", node="n1"),
                lambda: own.backup_store("jobs-sqlite", tmp_path / "copy", node="n1"),
            ):
                try:
                    step()
                    yield True
                except PermissionDenied:
                    yield False

    assert await asyncio.to_thread(list, act(reader)) == [True, False, False, False]
    assert await asyncio.to_thread(list, act(admin)) == [False, True, True, True]


# --- backup


async def test_backup_of_another_node_is_private_audited_once_and_can_be_restored(nodes, client, tmp_path):
    payloads = [bytes([at]) * 15_000 for at in range(50)]
    for payload in payloads:
        await client.store("jobs-sqlite").append("t", payload)
    before = sum(entry.what == "stores.backup" for entry in await client.audit())
    file = tmp_path / "copy"
    file.write_text("older")
    done = await command(nodes[1], "store", "backup", "jobs-sqlite", file, "--node", "n1", "--json")
    assert json.loads(done.stdout) == {"file": str(file), "bytes": file.stat().st_size, "messages": 50}
    assert (stat.S_IMODE(file.stat().st_mode), list(tmp_path.iterdir())) == (0o600, [file])
    assert sum(entry.what == "stores.backup" for entry in await client.audit()) == before + 1

    read, part = b"", {"copy": 0, "size": 1}
    while len(read) < part["size"]:
        part = await post(nodes[1], "stores/backup", name="jobs-sqlite", node="n1", copy=part["copy"], position=len(read))
        read += base64.b64decode(part["part"])
    assert (read[:15], len(read)) == (b"SQLite format 3", file.stat().st_size)

    restored = Node(tmp_path / "node", extra="processes: compact\nstores: [{name: jobs-sqlite}]")
    (restored.data_dir / "stores").mkdir(parents=True)
    restored.data_dir.chmod(0o700)
    shutil.copy(file, restored.data_dir / "stores" / "jobs-sqlite.sqlite3")
    async with restored:
        assert [one.payload for one in await take((await restored.connect()).store("jobs-sqlite"), 50)] == payloads


async def test_backup_that_fails_leaves_the_former_file_and_no_other(client, tmp_path):
    file = tmp_path / "copy"
    file.write_text("older")
    for name, error in (("jobs-nats", InvalidRequest), ("absent", NotFound)):
        with pytest.raises(error):
            await client.backup_store(name, file)
    assert (file.read_text(), list(tmp_path.iterdir())) == ("older", [file])


async def test_backup_refuses_the_files_of_running_stores_and_what_is_no_file(nodes, client, tmp_path):
    folder = nodes[0].data_dir / "stores"
    (tmp_path / "link").symlink_to(folder / "jobs-sqlite.sqlite3")
    for file in ("jobs-sqlite.sqlite3", "jobs-sqlite.sqlite3-wal", "jobs-sqlite-dead.sqlite3", tmp_path / "link"):
        with pytest.raises(InvalidRequest, match="in use"):
            await client.backup_store("jobs-sqlite", folder / file)
    for file in (tmp_path, tmp_path / "absent" / "copy"):
        with pytest.raises(InvalidRequest, match=r"regular file|cannot be written"):
            await client.backup_store("jobs-sqlite", file)


# --- payloads that JSON cannot carry


async def test_job_without_a_json_form_hides_no_other_from_any_worker(nodes, client):
    odd = [{True: 1, (1, 2): None}, {1: "a", "1": "b"}, msgspec.msgpack.Ext(3, b"x"), reduce(lambda one, _: [one], range(200), 1)]
    payloads = ["first", *odd, "last"]
    await client.store("jobs-sqlite").append_many(NewMessage("t", one) for one in payloads)
    as_json = ["first", *({"msgpack": base64.b64encode(msgspec.msgpack.encode(one)).decode()} for one in odd), "last"]
    function, arguments = "@store.jobs-sqlite.fetch", {"peek": True, "limit": 10}
    url = nodes[0].url()

    results = [(await post(nodes[0], "calls", function=function, arguments=arguments))["result"]]
    results.append((await post(nodes[1], "calls", function=function, arguments=arguments))["result"])
    started = await post(nodes[0], "calls", function=function, arguments=arguments, wait=False)
    async with aiohttp.ClientSession() as session:
        async with session.get(f"{url}/majula/v1/calls/{started['call']}?wait_s=30") as response:
            results.append((await response.json())["result"])
        async with session.ws_connect(f"{url}/majula/ws/worker", protocols=["majula.v1.json"]) as socket:
            await socket.send_json({"method": "RPC", "fun": function, "invokeid": 1, "args": arguments})
            results.append((await socket.receive_json())["result"])
    assert [[one["payload"] for one in result["messages"]] for result in results] == [as_json] * 4

    for address in (url, url.replace("http", "ws")):
        async with majula.connect(address, codec="json") as other:
            assert [one.payload for one in await contents(other.store("jobs-sqlite"))] == payloads
    assert len((await command(nodes[0], "store", "peek", "jobs-sqlite")).stdout.splitlines()) == 7
    consumed = await command(nodes[0], "store", "consume", "jobs-sqlite", "c", "--count", 6, "--json")
    assert [json.loads(line)["payload"] for line in consumed.stdout.splitlines()] == as_json
