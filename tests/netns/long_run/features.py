"""One use of each feature, as a program on a machine makes it, and the other ends of these uses."""

from __future__ import annotations

import asyncio
import hashlib
import socket
import time
from collections import defaultdict, deque
from contextlib import closing
from pathlib import Path
from random import Random

from tests.netns.long_run.records import Broken, Confirmed, Duty, Found, report

ATTEMPT_S = 3.0
GROUP, SITE = "orders", "photos.example.org"
STORE, DELAYED_STORE = "jobs", "reminders"
TUNNEL_PORT, PROXY_PORT = 7001, 8080
BACKLOG_S = 20.0
"""How long a message stays in a store, so that each fault meets some that exist only there."""

_AT_HOME = ("topics", "calls", "streams", "messages", "tcp", "udp", "store", "delayed")
_AT_VPS = ("nats_topics", "nats_calls")
BY_MAJORITY = ("raft", "election")
_EVERYWHERE = (*BY_MAJORITY, *_AT_VPS)
USES = {"vps": (*_AT_HOME, *_EVERYWHERE, "proxy"), "home": _EVERYWHERE, "laptop": (*_AT_HOME, *_EVERYWHERE, "files")}
"""The methods of `Features` that each machine repeats."""
FAR_ENDS = (
    dict.fromkeys((*_AT_HOME, "proxy", "files"), ("home",)) | dict.fromkeys(_AT_VPS, ("vps",)) | dict.fromkeys(BY_MAJORITY, ())
)
"""By feature, the machines that it cannot do without."""

_ITEMS_OF_STREAM = 20
_EARLY_S = 0.1  # across a restart of its store, a delay counts by the wall clock
_ECHOES_OF_CONNECTION = 30
_FILE_BYTES = (30_000, 300_000, 1_200_000)  # the last has a journal
_FILE_BYTES_PER_S = 50_000


class Failed(Exception):
    """The feature has not worked this time."""


class Features:
    """Each method gets a rising number, and raises if the feature fails. on_progress: the named one is slow, but works."""

    attempt_s = ATTEMPT_S
    tunnel_port = TUNNEL_PORT
    proxy_port = PROXY_PORT

    def __init__(self, client, machine, on_progress):
        self._client, self._machine, self._on_progress = client, machine, on_progress
        self._echoes = defaultdict(lambda: -1)
        self._nats_echoes = deque(maxlen=100)  # the last numbers
        self._nats_echoed_at = 0.0
        self._has_echo = asyncio.Condition()
        self._connection = None
        self._revision = 0
        self.is_hurried = False  # no use waits for a fault to meet it

    async def subscribe(self):
        await self._client.subscribe(f"pong.{self._machine}", self._echoed)
        await self._client.subscribe(f"down.{self._machine}", self._echoed_by_nats)

    async def _echoed(self, message):
        if message.payload <= self._echoes[message.topic]:
            report(Broken(f"{message.topic}: {message.payload} came after {self._echoes[message.topic]}"))
        await self._note_echo(message.topic, message.payload)

    async def _echoed_by_nats(self, message):
        """A change of the path may reorder the messages to the bridge (P62). So only the way back must keep its order."""
        number, echoed_at = message.payload
        if number in self._nats_echoes:
            report(Broken(f"{message.topic}: {number} came twice"))
        if echoed_at < self._nats_echoed_at:
            report(Broken(f"{message.topic}: {number} came after {self._nats_echoes[-1]}, which NATS had sent later"))
        self._nats_echoes.append(number)
        self._nats_echoed_at = echoed_at
        await self._note_echo(message.topic, number)

    async def _note_echo(self, topic, number):
        async with self._has_echo:
            self._echoes[topic] = max(self._echoes[topic], number)
            self._has_echo.notify_all()

    async def _round_trip(self, there, back, number):
        async with asyncio.timeout(self.attempt_s):
            await self._client.publish(f"{there}.{self._machine}", number)
            async with self._has_echo:
                await self._has_echo.wait_for(lambda: self._echoes[f"{back}.{self._machine}"] == number)

    async def topics(self, number):
        await self._round_trip("ping", "pong", number)

    async def nats_topics(self, number):
        await self._round_trip("up", "down", number)

    async def calls(self, number):
        expect("calls", await self._client.call("double", {"number": number}, timeout_s=self.attempt_s), 2 * number)

    async def streams(self, number):
        """A stream may fail, but never end early, skip an item or repeat one."""
        expected, items = list(range(number, number + _ITEMS_OF_STREAM)), []
        arguments = {"first": number, "pause_s": 0 if self.is_hurried else 0.05}
        try:
            async for item in self._client.stream("count", arguments, timeout_s=self.attempt_s):
                items.append(item)  # noqa: PERF401 - those before a failure count too
        finally:
            expect("streams", items, expected[: len(items)])
        expect("streams", items, expected)

    async def nats_calls(self, number):
        expect("nats_calls", await self._client.call("@nats.echo", {"n": number}, timeout_s=self.attempt_s), {"n": number})

    async def messages(self, number):
        expect("messages", await self._client.send("home", number), "delivered")
        report(Confirmed("messages", f"{self._machine}/{number}"))

    async def store(self, number):
        """The worker keeps each job until it is due."""
        await self._append("store", STORE, number)

    async def delayed(self, number):
        """The store keeps each job until it is due."""
        await self._append("delayed", DELAYED_STORE, number, delay_s=self._backlog_s)

    @property
    def _backlog_s(self):
        return 0.5 if self.is_hurried else BACKLOG_S

    async def _append(self, feature, store, number, **options):
        item = f"{self._machine}/{number}"
        job = {"item": item, "due_at": time.monotonic() + self._backlog_s}
        await self._client.store(store).append("job", job, timeout_s=self.attempt_s, **options)
        report(Confirmed(feature, item, time.monotonic()))

    async def raft(self, number):
        key = f"writes/{self._machine}/{number}"
        written = await self._client.raft(GROUP).put(key, number, timeout_s=self.attempt_s)
        report(Confirmed("raft", f"{key}={number}@{written.revision}", written.revision))
        if written.revision <= self._revision:
            report(Broken(f"raft: revision {written.revision} came after {self._revision}"))
        self._revision = written.revision

    async def election(self, number):
        async with self._client.election("duty", backed_by=GROUP) as duty:
            began_at = time.monotonic()
            await asyncio.sleep(0.2)
            report(Duty(duty.token, began_at, min(time.monotonic(), duty.valid_until)))

    async def tcp(self, number):
        """A connection lasts for many uses, and waits while there is no path. It may be reset, but never end early."""
        reader, writer = self._connection = self._connection or await asyncio.open_connection("127.0.0.1", self.tunnel_port)
        sent, is_last = Random(number).randbytes(4_000), number % _ECHOES_OF_CONNECTION == 0
        try:
            await writer.drain()  # raises a reset since the last use, for which uvloop's `write` has only a RuntimeError
            writer.write(sent)
            if is_last:
                writer.write_eof()
            expect("tcp", _digest(await (reader.read() if is_last else reader.readexactly(len(sent)))), _digest(sent))
        except asyncio.IncompleteReadError as error:
            report(Broken(f"tcp: an orderly end at {self._machine} after {len(error.partial)} of {len(sent)} bytes"))
            is_last = True
        except OSError:
            is_last = True
            raise
        finally:
            if is_last:
                writer.close()
                self._connection = None

    async def udp(self, number):
        loop, sent = asyncio.get_running_loop(), Random(number).randbytes(500)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.setblocking(False)
            sock.bind(("127.0.0.1", 20_000 + number // 10 % 1_000))  # a new client now and then
            sock.connect(("127.0.0.1", self.tunnel_port))
            sock.send(sent)
            async with asyncio.timeout(self.attempt_s):
                while await loop.sock_recv(sock, 65_536) != sent:
                    pass  # a late answer to an earlier one

    async def proxy(self, number):
        expect("proxy", await self._visit("GET", number), f"/{number}")

    async def _visit(self, method, number):
        async with asyncio.timeout(self.attempt_s):
            reader, writer = await asyncio.open_connection("127.0.0.1", self.proxy_port)
            with closing(writer):
                writer.write(f"{method} /{number} HTTP/1.0\r\nHost: {SITE}\r\nContent-Length: 0\r\n\r\n".encode())
                head, _, body = (await reader.read()).partition(b"\r\n\r\n")
        if not head.startswith(b"HTTP/1.1 200"):
            raise Failed(head.partition(b"\r\n")[0].decode())
        return body.decode()

    async def files(self, number):
        """To `home`, and back through its slow uplink."""
        name = f"{number}.bin"
        content = Random(number).randbytes(_FILE_BYTES[number % len(_FILE_BYTES)])
        source, copy = Path.home() / name, Path.home() / f"{name}.back"
        source.write_bytes(content)
        await self._follow(self._client.upload("home", source, name))
        report(Confirmed("files", f"{_digest(content)}  {name}"))
        await self._follow(self._client.download("home", name, copy))
        expect("files", _digest(copy.read_bytes()), _digest(content))
        source.unlink()
        copy.unlink()
        if self.is_hurried:
            return
        for _ in range(len(content) // _FILE_BYTES_PER_S):  # leaves the uplink to others
            await asyncio.sleep(1)
            await self._client.list_files("home", name)
            self._on_progress("files")

    async def _follow(self, transfer):
        done_bytes = 0
        async for line in transfer:
            if line.bytes > done_bytes:
                done_bytes = line.bytes
                self._on_progress("files")


async def answer_at_home(client):
    receive_messages(client)
    await offer_functions(client)
    await client.subscribe("ping.*", lambda message: client.publish(message.topic.replace("ping", "pong"), message.payload))


def receive_messages(client):
    last = defaultdict(lambda: -1)

    def received(message):
        if message.payload <= last[message.source]:
            report(Broken(f"messages: {message.payload} of {message.source} came after {last[message.source]}"))
        last[message.source] = message.payload
        report(Found("messages", f"{message.source}/{message.payload}"))

    client.on_message(received)


async def offer_functions(client, **options):
    def double(number: int) -> int:
        return 2 * number

    async def count(first: int, pause_s: float):
        for number in range(first, first + _ITEMS_OF_STREAM):
            yield number
            await asyncio.sleep(pause_s)

    await client.register("count", count, **options)
    await client.register("double", double, **options)


async def answer_at_vps(client):
    """The workers of the stores, and a plain client of NATS."""
    import nats  # noqa: PLC0415 - an extra, which the checks' own tests do not need

    async def work(message):
        await asyncio.sleep(message.payload["due_at"] - time.monotonic())
        report(Found("store", message.payload["item"]))

    async def remind(message):
        if (early_s := message.payload["due_at"] - time.monotonic()) > _EARLY_S:
            report(Broken(f"delayed: {message.payload['item']} came {early_s:.1f} s before its time"))
        report(Found("delayed", message.payload["item"]))

    async def echo(message):
        if message.reply:
            await plain.publish(message.reply, message.data)
        else:
            await plain.publish(message.subject.replace("up", "down", 1), b"[%b,%f]" % (message.data, time.monotonic()))

    async def ignore(error):
        """It reconnects."""

    await client.store(STORE).consume("workers", work, concurrency=4)
    await client.store(DELAYED_STORE).consume("workers", remind, concurrency=4)
    plain = await nats.connect("nats://127.0.0.1:4222", max_reconnect_attempts=-1, reconnect_time_wait=0.5, error_cb=ignore)
    for subject in ("up.*", "echo"):
        await plain.subscribe(subject, cb=echo)


def _digest(content):
    return hashlib.sha256(content).hexdigest()


def expect(feature, found, expected):
    if found != expected:
        report(Broken(f"{feature}: got {found!r} instead of {expected!r}"))
