"""`client.create_store`, and `majula store create`, which shares its code. One pair of nodes for all."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
import pytest_asyncio

import majula.sync
from majula.errors import ConfigError, Conflict, InvalidRequest, PermissionDenied, Unavailable
from majula.testing import Node
from tests.cluster.rigs.pair import linked
from tests.cluster.rigs.store_rig import command
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

BY_HAND = """\
stores:
  - name: written  # by the operator
    max_bytes: 1 MiB
    max_age_s: 1h
    capture: [meters.*]
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    """n1 has a store and JetStream. n2 has neither, and asks for tokens."""
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True) as servers:
        first = Node(extra=f"processes: compact\nnats: {{servers: {servers.urls}, site: test}}\n{BY_HAND}")
        second = Node(node_id="n2", extra="processes: compact", entry="auth: token")
        async with linked(first, second):
            yield first, second


@pytest_asyncio.fixture(loop_scope="module")
async def client(nodes):
    async with majula.connect(nodes[0].address()) as connected:
        yield connected


async def append_once(client, name):
    """Unlike `store.append`, this does not wait for the store."""
    await client.call(f"@store.{name}.append", {"messages": [{"topic": "job"}]}, timeout_s=TIMEOUT_S)


@pytest.mark.parametrize("engine", ["sqlite", "nats"])
async def test_ten_workers_create_one_store_and_use_it_at_once(nodes, client, engine):
    async def start_worker():
        async with majula.connect(nodes[0].address()) as worker:
            store = await worker.create_store(engine, engine=engine, replicas=1, max_bytes=1 << 20)
            await append_once(worker, store.name)

    before = (await client.config()).revision
    await asyncio.gather(*(start_worker() for _ in range(10)))
    assert len(await client.store(engine).peek()) == 10
    assert (await client.config()).revision == before + 1


async def test_more_workers_than_the_node_queues_create_all_their_stores_and_keep_the_comments_of_its_file(nodes, client):
    async def start_worker(name):
        async with majula.connect(nodes[0].address()) as worker:
            await worker.create_store(name, attempts=0)

    names = ["0", "1", "2"]  # a change could take these for positions in the list
    await asyncio.gather(*map(start_worker, names * 30))
    assert {*names, "written"} <= {line.name for line in (await client.stores()).stores}
    assert BY_HAND in await asyncio.to_thread(Path((await client.config()).file).read_text)


async def test_same_settings_change_nothing_however_they_are_written(nodes, client):
    before = (await client.config()).revision
    await client.create_store("written", kind="queue", ack_s=30, max_bytes=1 << 20, max_age_s=3_600, capture=["meters.*"])
    options = ("--attempts=5", "--max-bytes=1024KiB", "--max-age=60m", "--capture=meters.*")
    done = await command(nodes[0], "store", "create", "written", *options)
    assert (done.exit_code, done.output) == (0, f"nothing changes\nrevision {before}\n")


async def test_other_settings_are_a_conflict_that_names_them(client):
    with pytest.raises(Conflict, match=r"\(kind is 'queue', not 'log'; max_age_s is 3600.0, not 0.0\)"):
        await client.create_store("written", kind="log", max_bytes=1 << 20, max_age_s=0)


async def test_settings_that_are_not_given_may_differ_but_the_kind_may_not(nodes, client):
    await client.create_store("history", kind="log", attempts=0, local=True, schedules=[])
    assert (await command(nodes[0], "store", "create", "history", "--kind=log")).exit_code == 0
    assert "schedules: []" not in await asyncio.to_thread(Path((await client.config()).file).read_text)
    before = (await client.config()).revision
    await client.create_store("written")
    assert (await command(nodes[0], "store", "create", "written")).exit_code == 0
    assert (await client.config()).revision == before
    with pytest.raises(Conflict, match=r"\(kind is 'log', not 'queue'\)"):
        await client.create_store("history")


async def test_schedules_that_differ_stay_and_the_warning_names_them_without_their_payload(client, caplog):
    schedule = {"name": "report", "cron": "@daily", "timezone": "europe/oslo", "topic": "report", "payload": {"days": [1, 2]}}
    for schedules in ([schedule], [schedule], ()):
        await client.create_store("timed", attempts=0, schedules=schedules)
    assert [one.name for line in (await client.stores()).stores for one in line.schedules] == ["report"]
    before = (await client.config()).revision
    changed = [schedule | {"cron": "@hourly", "payload": "private"}, schedule | {"name": "more"}]
    await client.create_store("timed", schedules=changed)
    assert [line for line in caplog.messages if "schedules" in line] == [
        "schedules.differ store=timed schedules=report (payload, cron), more (missing): "
        "the node keeps its own; give update_schedules=True to apply these, or use `majula config apply`"
    ]
    with pytest.raises(Conflict, match=r"\(attempts is 0, not 3\)"):
        await client.create_store("timed", attempts=3, schedules=changed, update_schedules=True)
    with pytest.raises(ConfigError, match="did you mean 'timezone'"):
        await client.create_store("timed", schedules=[schedule | {"time_zone": "UTC"}], update_schedules=True)
    assert (await client.config()).revision == before


async def test_local_store_is_found_without_its_settings_although_another_node_offers_that_name(nodes, client):
    far = await nodes[1].connect()
    await client.create_store("twice", attempts=0)
    await far.store("twice").peek()
    await far.create_store("twice", local=True, attempts=0)
    await (await far.create_store("twice")).append("job", 1)
    assert await client.store("twice").peek() == []
    with pytest.raises(Conflict, match="local is True, not False"):
        await far.create_store("twice", local=False)


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({"name": "a.b"}, InvalidRequest),
        ({"kind": "stack"}, InvalidRequest),
        ({"max_bytes": "1 MiB"}, InvalidRequest),
        ({"capture": "meters"}, InvalidRequest),
        ({"update_schedules": "false"}, InvalidRequest),
        ({"ack_s": -1}, ConfigError),
    ],
)
async def test_invalid_setting_is_refused_by_its_name(client, settings, error):
    with pytest.raises(error, match=next(iter(settings))):
        await client.create_store(**{"name": "invalid"} | settings)


async def test_store_that_cannot_work_is_not_returned(client):
    with pytest.raises(Unavailable, match="replicas"):
        await client.create_store("copied", engine="nats", replicas=3, attempts=0, max_bytes=1 << 20, timeout_s=3)


async def test_worker_at_another_node_makes_no_second_store_and_can_name_the_node_of_the_first(nodes, client):
    far = await nodes[1].connect()
    assert (await command(nodes[0], "allow", "n2", "admin:config")).exit_code == 0
    await far.create_store("single", attempts=0, node="n1")
    with pytest.raises(Conflict, match="node='n1'"):
        await far.create_store("single", attempts=0)
    assert "single" not in {line.name for line in (await far.stores()).stores}
    await append_once(far, "single")


async def test_blocking_client_needs_only_the_right_to_configure(nodes):
    def create_and_append(token):
        with majula.sync.connect(nodes[1].url(), token=token.secret) as blocking:
            return blocking.create_store("first", attempts=0).append("job", 1)

    owner = await nodes[1].connect()
    scopes = ["call:@store.first.append"]
    with pytest.raises(PermissionDenied, match="admin:config"):
        await asyncio.to_thread(create_and_append, await owner.create_token(scopes))
    assert await asyncio.to_thread(create_and_append, await owner.create_token([*scopes, "admin:config"])) == 1
