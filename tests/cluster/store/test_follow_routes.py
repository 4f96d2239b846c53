"""Following the log of another node without a client library: by an event stream, and by a plain WebSocket."""

import asyncio
import itertools
import json
import shutil

import aiohttp
import pytest
import pytest_asyncio

from majula import NewMessage
from majula.testing import Mesh, free_ports
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.cluster.rigs.proxy_rig import web_server
from tests.event_source import EventSource
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

NUMBERS = itertools.count()


class Page:
    """A user at `n2` who may read the topic `room.7` of a new log at `n1`."""

    def __init__(self, owner, near, web, token, name):
        self.owner, self.near, self.web, self.token, self.name = owner, near, web, token, name
        self.log = near.store(name)

    def get(self, verb="follow", *, name="", last_id="", **query):
        headers = {"Last-Event-ID": last_id} if last_id else {}
        return self.web.get(f"/majula/v1/stores/{name or self.name}/{verb}", params={"topic": "room.7"} | query, headers=headers)

    async def history(self, **query):
        async with self.get("history", **query) as response:
            return await response.json()


async def next_event(response, *, skipping=("cursor",)):
    """The name, id and data of the next event; None: the stream has ended."""
    while block := (await response.content.readuntil(b"\n\n")).decode():
        fields = dict(line.split(": ", 1) for line in block.strip().split("\n"))
        if "data" in fields and fields.get("event") not in skipping:
            return fields.get("event", "message"), fields.get("id"), json.loads(fields["data"])
    return None


async def payloads(response, count):
    return [(await next_event(response, skipping=("cursor", "problem")))[2]["payload"] for _ in range(count)]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    async with Mesh(2, extra=PATIENT, entry="auth: token") as mesh:
        yield mesh


@pytest_asyncio.fixture(loop_scope="module")
async def page(mesh):
    name = f"chat{next(NUMBERS)}"
    owner, near = await mesh.connect("n1"), await mesh.connect("n2")
    await owner.create_store(name, kind="log")
    await near.store(name).forget("nobody", timeout_s=60)  # This function is the last that a store offers.
    token = await near.create_token(["call:@store.*.follow", "subscribe:room.7"])
    headers = {"Authorization": f"Bearer {token.secret}"}
    async with aiohttp.ClientSession(
        f"http://127.0.0.1:{mesh.nodes['n2'].ports[0]}", headers=headers, read_bufsize=4 << 20
    ) as web:
        yield Page(owner, near, web, token, name)


async def test_the_id_of_an_event_resumes_the_stream_and_a_purge_is_told(page):
    text = "two\n\nevent: gap\r\ndata: lines"
    await page.log.append_many([NewMessage("room.7", 0), NewMessage("room.7", text, None, {"h": "é"}, "id")])
    async with page.get(last=1) as stream:
        name, id, message = await next_event(stream)
    assert (name, id, message["payload"], message["headers"], message["id"]) == (
        "message",
        message["cursor"],
        text,
        {"h": "é"},
        "id",
    )
    await page.log.append_many([NewMessage("room.7", 3), NewMessage("room.8", 4), NewMessage("room.7", "x" * 1_000_000)])
    async with page.get(last=1, last_id=id) as stream:
        assert await payloads(stream, 2) == [3, "x" * 1_000_000]
    assert [one["payload"] for one in (await page.history(before=id))["messages"]] == [0]
    await page.owner.purge_store(page.name)
    async with page.get(after=id) as stream:
        assert await next_event(stream) == ("gap", None, {})
        _, later_id, _ = await next_event(stream, skipping=())
    async with page.get(after=id, last_id=later_id) as stream:
        await page.log.append("room.7", b"\x00\xff")
        assert (await next_event(stream))[2]["data"] == "AP8="


async def test_a_stream_without_messages_has_an_id_to_resume_from(page):
    async with page.get() as stream:
        _, id, _ = await next_event(stream, skipping=())
    await page.log.append("room.7", 1)
    async with page.get(last_id=id) as stream:
        assert await payloads(stream, 1) == [1]


async def test_a_refusal_is_a_status_but_an_outage_lets_a_browser_come_again(page):
    cursor = (await page.history())["cursor"]
    await page.near.store(f"{page.name}-dead").forget("nobody", timeout_s=60)
    for options, status, words in (
        ({"topic": "room.*"}, 403, "subscribe:room.*"),
        ({"topic": "room.8", "last_id": cursor}, 403, "subscribe:room.8"),
        ({"verb": "history", "topic": "room.8"}, 403, "subscribe:room.8"),
        ({"topic": ["room.8", "room.7"]}, 400, "more than once"),
        ({"last_id": "é"}, 400, "Last-Event-ID is not a cursor"),
        ({"last_id": "7"}, 400, "is not a cursor"),
        ({"name": f"{page.name}-dead"}, 400, "is a queue"),
        ({"name": "absent"}, 404, "the log absent cannot be reached"),
        ({"name": "absent", "last_id": cursor}, 200, "event: problem"),
    ):
        async with page.get(**options) as response:
            assert response.status == status and words in await response.text()


async def test_a_plain_websocket_follows_and_no_subscriber_sees_the_messages(page):
    spy = await page.near.subscribe("room.7", sync=True)
    async with page.web.ws_connect("/majula/ws", protocols=["majula.v1.json"]) as socket:
        await socket.send_json({"method": "REGISTER_CLIENT", "id": 1, "args": {}})
        await socket.send_json(
            {"method": "REQUEST", "operation": "stores.follow", "args": {"name": page.name, "topic": "room.7"}}
        )
        assert [(await socket.receive_json())["method"] for _ in range(2)] == ["ACK", "REPLY"]
        await page.log.append_many([NewMessage("room.8", "other"), NewMessage("room.7", {"text": "hello"})])
        package = await socket.receive_json()
    assert [one["payload"] for one in package.pop("args")["messages"]] == [{"text": "hello"}]
    assert package == {"method": "FOLLOWED", "name": page.name, "topic": "room.7", "slot": 0}
    await page.owner.publish("room.7", "published")
    assert (await anext(spy)).payload == "published"


async def test_the_first_read_builds_the_index(page):
    await page.log.append("room.7", "first")
    for _ in range(40):
        await page.log.append_many([NewMessage("room.8")] * 256)
    assert (await page.history())["messages"] == []
    assert (await until(page.history, lambda answer: not answer["has_more"]))["messages"][0]["payload"] == "first"


async def test_a_revoked_token_ends_the_stream(page):
    async with page.get() as stream:
        await page.near.revoke_token(page.token.token.id)
        await page.log.append("room.7", 1)
        name, _, error = await next_event(stream)
        assert (name, error["code"], await next_event(stream)) == ("error", "unauthorized", None)


async def test_a_node_that_loses_fetch_gets_no_further_message(page):
    async with page.get() as stream:
        rule = {"nodes": ["*"], "allow": ["*:*"], "deny": [f"call:@store.{page.name}.fetch"]}
        await page.owner.change_config({"mesh": {"remote_policy": [rule]}})
        await page.log.append("room.7", 1)
        name, _, error = await next_event(stream)
        assert (name, error["code"], await next_event(stream)) == ("error", "permission_denied", None)


async def test_a_stream_has_each_confirmed_message_once_across_a_kill_and_a_change_of_the_store(mesh, page):
    async with page.get() as stream:
        harms = {
            10: lambda: mesh.nodes["n1"].kill(f"store:{page.name}"),
            20: lambda: page.owner.change_config({"stores": {page.name: {"ack_s": 9}}}),
        }
        for number in range(30):
            await asyncio.gather(page.log.append("room.7", number, timeout_s=60), *([harms[number]()] if number in harms else []))
        assert await payloads(stream, 30) == list(range(30))


async def test_a_parser_by_the_standard_keeps_its_cursor_through_every_kind_of_answer(page):
    url = f"/majula/v1/stores/{page.name}/follow?topic=room.7"
    source = EventSource(page.web, url)
    await source.read(until="event: cursor")
    cursor = source.last_id

    await source.read(until=": ping")
    assert source.last_id == cursor

    absent = EventSource(page.web, url.replace(page.name, "absent"), cursor)
    assert [name for name, _ in await absent.read()] == ["problem"]
    assert (absent.last_id, absent.retry_ms) == (cursor, 1000)

    # A stream that begins at `after` can be resumed before its first message.
    begun = EventSource(page.web, f"{url}&after={cursor}")
    await begun.read(until=": ping")
    assert begun.last_id == cursor

    await page.log.append("room.7", "purged")
    await page.owner.purge_store(page.name)
    await source.read(until="event: gap")
    assert source.last_id == cursor


@pytest.mark.skipif(not shutil.which("caddy"), reason="needs caddy")
async def test_resumed_streams_are_not_held_back_by_a_caddy_that_compresses(page, mesh, tmp_path):
    await page.log.append_many(NewMessage("room.7", f"message {number}") for number in range(20))
    cursor = (await page.history())["messages"][0]["cursor"]
    (port,) = free_ports(1)
    site = f"bind 127.0.0.1\nencode gzip\nreverse_proxy 127.0.0.1:{mesh.nodes['n2'].ports[0]}"
    (tmp_path / "Caddyfile").write_text(f"{{\nadmin off\nauto_https off\n}}\nhttp://127.0.0.1:{port} {{\n{site}\n}}\n")
    url = f"/majula/v1/stores/{page.name}/follow?topic=room.7"
    async with (
        web_server([shutil.which("caddy"), "run"], tmp_path, port),
        aiohttp.ClientSession(f"http://127.0.0.1:{port}", headers=page.web.headers) as web,
    ):
        # Caddy compresses a stream only if its first read is long, so a single one could pass by luck.
        streams = [EventSource(web, url, cursor).read(until="message 19") for _ in range(40)]
        for events in await asyncio.gather(*streams):
            assert [name for name, _ in events].count("message") == 19
