"""Jobs and webhooks by plain HTTP, for the stores of another node."""

import asyncio
import base64
import gzip
import hashlib
import itertools

import aiohttp
import pytest
import pytest_asyncio

from majula.testing import Mesh
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.local_gateway import exchange, request, status_of
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

NUMBERS = itertools.count()
BODIES = {
    "application/json": b'\xef\xbb\xbf{ "b": 1.10,\r\n "b": "\\u00e9" }\n',
    "application/cloudevents+json": b'{"base64":"AA=="}',
    "application/x-www-form-urlencoded": b"topic=other&raw=false&text=%E9",
    "multipart/form-data; boundary=b": b'--b\r\nContent-Disposition: form-data; name="topic"\r\n\r\nx\r\n--b--\r\n',
    "text/xml; charset=utf-16": "<a>é</a>".encode("utf-16"),
    "nonsense": bytes(range(256)) * 4096,
    "text/plain": b"",
}


class Routes:
    """A new queue at `n1`, and its routes at `n2`."""

    def __init__(self, mesh, client, web, store):
        self.mesh, self.client, self.web, self.store = mesh, client, web, store
        self.path = f"/majula/v1/stores/{store.name}"
        self.token = ""

    async def use_scopes(self, *scopes):
        self.token = (await self.client.create_token([scope.replace("NAME", self.store.name) for scope in scopes])).secret

    async def send(self, verb, *, headers=(), **options):
        method = "GET" if verb.startswith("peek") else "POST"
        headers = {"Authorization": f"Bearer {self.token}", **dict(headers)}
        async with self.web.request(method, f"{self.path}/{verb}", headers=headers, **options) as response:
            return response.status, await response.json(content_type=None)

    async def fetch(self, **fields):
        _, answer = await self.send("fetch", json={"consumer": "w", "wait_s": 30} | fields)
        return answer["messages"]

    async def settle(self, job, **fields):
        assert await self.send("settle", json={"consumer": "w", "receipts": [job["receipt"]]} | fields) == (204, None)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    async with Mesh(2, extra=PATIENT, entry="auth: token") as mesh:
        yield mesh


@pytest_asyncio.fixture(loop_scope="module")
async def routes(mesh):
    name = f"jobs{next(NUMBERS)}"
    await (await mesh.connect("n1")).create_store(name, max_bytes=3 << 19)
    client = await mesh.connect("n2")
    await client.store(name).forget("nobody", timeout_s=60)  # This function is the last that a store offers.
    async with aiohttp.ClientSession(f"http://127.0.0.1:{mesh.nodes['n2'].ports[0]}") as web:
        routes = Routes(mesh, client, web, client.store(name))
        await routes.use_scopes("call:@store.>")
        yield routes


async def test_jobs_are_appended_shown_fetched_and_settled(routes):
    messages = [{"topic": "a", "payload": {"n": 1 << 60}, "headers": {"h": "é"}, "id": "1"}, {"topic": "b", "data": "AP8="}]
    assert await routes.send("append", json={"messages": messages}) == (200, {"sequences": [1, 2]})
    assert [one.payload for one in await routes.store.peek()] == [{"n": 1 << 60}, b"\x00\xff"]
    for query, topics in {"": ["a", "b"], "limit=1": ["a"], "start=2&node=n1": ["b"]}.items():
        _, shown = await routes.send(f"peek?{query}")
        assert [one["topic"] for one in shown["messages"]] == topics

    first, second = await routes.fetch(limit=2)
    assert messages[0].items() <= first.items() and second["data"] == "AP8="
    await routes.settle(first)
    await routes.settle(second, how="retry")
    (again,) = await routes.fetch()
    assert (again["sequence"], again["failures"]) == (2, 1)
    await routes.settle(again, how="give_up", error="no such photo")
    (letter,) = await routes.client.store(f"{routes.store.name}-dead").fetch("r", wait_s=30)
    assert letter.headers["Majula-Error"] == "no such photo"


async def test_each_route_needs_the_right_to_call_its_function(routes):
    bodies = {
        "append": {"messages": [{"topic": "a"}]},
        "fetch": {"consumer": "w"},
        "settle": {"consumer": "w", "receipts": []},
        "peek": None,
    }
    for scopes, allowed in {
        ("call:@store.NAME.append",): {"append"},
        ("call:@store.NAME.fetch",): {"fetch", "peek"},
        ("call:@store.NAME.settle",): {"settle"},
        ("admin:stores", "observe:*", "call:@store.other.>"): set(),
        ("*:*", "-call:@store.NAME.>"): set(),
    }.items():
        await routes.use_scopes(*scopes)
        for verb, body in [*bodies.items(), ("append?raw=true", {})]:
            status, _ = await routes.send(verb, json=body)
            assert status in ((200, 204) if verb.partition("?")[0] in allowed else (403,)), (scopes, verb)


async def test_a_misspelt_option_stores_nothing(routes):
    for verb, body, named in (
        ("append", {"messages": [{"topic": "a", "delay": 0}]}, "did you mean delay_s?"),
        ("append", {"alerts": []}, "?raw=true"),
        ("append?raw=true&headers=x-a", {}, "did you mean header?"),
        ("append?raw=yes", {}, "raw must be true or false"),
        ("append?raw=true&topic=a+b", {}, "no blank"),
    ):
        status, answer = await routes.send(verb, json=body)
        assert status == 400 and named in answer["error"]
    assert await routes.store.peek() == []


async def test_a_raw_append_keeps_the_exact_bytes_of_any_media_type(routes):
    cases = [({"Content-Type": kind}, body) for kind, body in BODIES.items()]
    ids = set()
    for headers, body in [*cases, ({"Content-Encoding": "gzip"}, gzip.compress(b"{}"))]:
        status, _ = await routes.send("append?raw=True", data=body, headers=headers)
        assert status == 200
        (job,) = await routes.fetch()
        assert (job["topic"], base64.b64decode(job["data"]), job["headers"]) == ("webhook", body, None)
        ids.add(job["id"])
        await routes.settle(job)
    assert len(ids) == len(cases) + 1


async def test_a_raw_append_keeps_only_the_named_headers(routes):
    path = f"{routes.path}/append?raw=1&topic=push&delay_s=60&header=X-TWICE,+x-old&header=x-new&header=x-absent"
    lines = ("X-Twice: 1", "x-twice: 2", "X-Old: OLD", "X-New: NEW", "X-Other: 3", f"Authorization: Bearer {routes.token}")
    sent = request("POST", path, *lines, body=b"x").replace(b": OLD", b": \xe9").replace(b": NEW", ": é".encode())
    assert status_of(await exchange(routes.mesh.nodes["n2"].ports[0], sent)) == 200
    (job,) = await routes.store.peek()
    assert (job.topic, job.headers) == ("push", {"x-twice": "1, 2", "x-old": "é", "x-new": "é"})
    assert job.due_at


async def test_the_header_with_the_id_suppresses_a_repetition(routes):
    verb = "append?raw=true&id_header=X-Delivery"
    for given, sequence in (("a" * 128, 1), ("a" * 129, 2), ("a" * 128, 1), ("a" * 129, 2)):
        assert await routes.send(verb, headers={"x-delivery": given}) == (200, {"sequences": [sequence]})
    assert [job.id for job in await routes.store.peek()] == ["a" * 128, hashlib.sha256(b"a" * 129).hexdigest()]
    for sequence in (3, 4):
        _, answer = await routes.send(verb)
        assert answer["sequences"] == [sequence] and "no header x-delivery" in answer["warning"]


async def test_a_webhook_that_may_be_stored_later_gets_a_status_that_senders_repeat(routes):
    assert (await routes.send("append?raw=true", data=bytes(1 << 20)))[0] == 200
    status, answer = await routes.send("append?raw=true", data=bytes(1 << 20))
    assert (status, answer["detail"]["cause"]) == (503, "limit_reached")
    assert (await routes.send("append?raw=true&node=n2"))[0] == 503
    status, answer = await routes.send("peek?node=n2")
    assert status == 404 and "GET /majula/v1/stores" in answer["error"]


async def test_each_confirmed_webhook_of_a_burst_outlives_a_kill_of_the_store(routes):
    confirmed = []
    statuses = set()
    has_restarted = asyncio.Event()

    async def sender(name):
        for number in itertools.count():
            body = f"{name}.{number}".encode()
            status, _ = await routes.send("append?raw=true", data=body)
            statuses.add(status // 100)
            if status == 200:
                confirmed.append(body)
                if has_restarted.is_set():
                    return

    async with asyncio.TaskGroup() as senders:
        for name in range(8):
            senders.create_task(sender(name))
        await until(lambda: len(confirmed) > 50)
        await routes.mesh.nodes["n1"].kill(f"store:{routes.store.name}")
        has_restarted.set()
    stored = []
    while page := await routes.store.peek(stored[-1].sequence + 1 if stored else 1, limit=256):
        stored += page
    assert set(confirmed) <= {job.payload for job in stored} and statuses <= {2, 5}


@pytest.mark.parametrize(
    ("query", "body", "left"),
    [
        ("", b'{"retain": true, "message": { "base64": "" }}', []),
        ("raw=true&retain=true", b"", []),
        ("", b'{"message": {"base64": ""}}', ["on"]),
        ("", b'{"retain": true, "message": {"base64": "", "a": 1}}', [{"base64": "", "a": 1}]),
    ],
)
async def test_retaining_zero_bytes_by_http_removes_the_value(routes, query, body, left):
    topic = routes.store.name
    await routes.client.publish(topic, "on", retain=True, ack=True)
    await routes.use_scopes("publish:NAME")
    routes.path = f"/majula/v1/topics/{topic}"
    assert (await routes.send(f"messages?{query}", data=body, headers={"Content-Type": "application/json"}))[0] == 200
    kept = [line for line in (await routes.client.topics(pattern=topic)).topics if line.retained_bytes]
    values = await routes.client.subscribe(topic, retained=True)
    assert [(await anext(values)).payload for _ in kept] == left
