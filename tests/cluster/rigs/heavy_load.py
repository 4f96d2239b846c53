"""Every feature from one node of a mesh to another, each as fast as it goes. A use may fail, but never give a wrong result."""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
import time
from collections import Counter, defaultdict
from contextlib import closing

from majula import MajulaError, NewMessage
from majula.proxy.operations import ProxyTarget
from majula.testing import free_ports
from tests.cluster.rigs.raft_load import GROUP
from tests.netns.long_run.records import Confirmed, Duty, Found

FEATURES = ("topics", "calls", "tcp", "short_tcp", "udp", "files", "election", "store", "proxy")

_ATTEMPT_S = 3.0
_BATCH = 20
_BULK = os.urandom(4 << 20)
_PAUSE_S = 0.05  # after an error, which may come at once


class HeavyLoad:
    """The uses from `near` to `far`. Each gets a rising number.

    Args:
        ledger: gets what is confirmed, found and held.
        echo_port, web_port: of `tests.netns.long_run.services`.

    Attributes:
        done: by feature, when the last use that has worked began.
        errors: by feature, how often each has occurred.
    """

    def __init__(self, mesh, near, far, ledger, *, echo_port, web_port):
        self._mesh, self.near, self.far, self._ledger = mesh, near, far, ledger
        self._echo_port, self._web_port = echo_port, web_port
        self._inbox, self._store = mesh.nodes[far].folder / "inbox", f"from-{near}"
        self._last_published = -1
        self._has_publication = asyncio.Event()
        self._is_over = False
        self._out_of_order = []
        self.done = dict.fromkeys(FEATURES, 0.0)
        self.rounds = Counter()
        self.errors = defaultdict(Counter)

    async def prepare(self):
        near = self._client = await self._mesh.client(self.near)
        far = self._other = await self._mesh.client(self.far)
        self._inbox.mkdir()
        self._tunnel_port, self._proxy_port = free_ports(2)
        rule = {"listen": f"127.0.0.1:{self._tunnel_port}", "node": self.far, "target": f"127.0.0.1:{self._echo_port}"}
        rules = [{**rule, "name": protocol, "protocol": protocol} for protocol in ("tcp", "udp")]
        await near.change_config({"proxy": {"http": f"127.0.0.1:{self._proxy_port}"}, "tunnel": {"rules": rules}})
        store = {"name": self._store, "kind": "queue", "engine": "sqlite"}
        await far.change_config({"files": [{"path": str(self._inbox), "write": True}], "stores": [store]})
        for port in (self._echo_port, self._web_port):
            await far.expose(str(port))
        await far.register(f"echo_{self.far}", lambda data: data, sync=True)
        await far.subscribe(f"to.{self.far}", self._published, sync=True)
        await near.set_proxy("site", "localhost", ProxyTarget(f"http://127.0.0.1:{self._web_port}", self.far))

    async def run(self):
        """Until `end`. A use that has begun is finished, and each stored message is fetched."""
        async with asyncio.TaskGroup() as uses:
            for feature in FEATURES:
                uses.create_task(self._repeat(feature))
        while any(item.startswith(f"{self.near}/") for item in self._ledger.missing("store")):
            await self._work(wait_s=1)  # if a fetch got no answer, its messages come again when their lease ends
        assert self._out_of_order == []

    def end(self):
        self._is_over = True

    async def _repeat(self, feature):
        for number in itertools.count():
            if self._is_over:
                return
            began_at = time.monotonic()
            try:
                await getattr(self, feature)(number)
            except (MajulaError, OSError) as error:  # TimeoutError is one
                self.errors[feature][getattr(error, "code", type(error).__name__)] += 1
                await asyncio.sleep(_PAUSE_S)
            else:
                self.done[feature] = began_at
                self.rounds[feature] += 1

    def _published(self, message):
        number = int.from_bytes(message.payload[:8])
        if number <= self._last_published:
            self._out_of_order.append((self._last_published, number))
        self._last_published = number
        self._has_publication.set()

    async def topics(self, number):
        numbers = range(number * _BATCH, (number + 1) * _BATCH)
        async with asyncio.timeout(_ATTEMPT_S):
            for one in numbers:
                await self._client.publish(f"to.{self.far}", one.to_bytes(8) + _BULK[: 2_000 if one % 10 else 100_000])
            while self._last_published < numbers[-1]:
                self._has_publication.clear()
                await self._has_publication.wait()

    async def calls(self, number):
        sent = [_BULK[at : 4_000 * at] for at in range(_BATCH)]
        calls = [self._client.call(f"echo_{self.far}", data, timeout_s=_ATTEMPT_S) for data in sent]
        for data, answer in zip(sent, await asyncio.gather(*calls, return_exceptions=True), strict=True):
            if isinstance(answer, Exception):
                raise answer
            assert answer == data

    async def tcp(self, number, sent=_BULK):
        """It waits while there is no path. It may be reset, but never end early."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self._tunnel_port)
        with closing(writer):
            writer.write(sent)
            writer.write_eof()
            is_whole = await reader.read() == sent
        assert is_whole

    async def short_tcp(self, number):
        """Beside it, a connection that is given up as soon as it stands."""
        _, writer = await asyncio.open_connection("127.0.0.1", self._tunnel_port)
        writer.write(b"never mind")
        writer.transport.abort()
        await self.tcp(number, _BULK[:100])

    async def udp(self, number):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
            sock.connect(("127.0.0.1", self._tunnel_port))
            for _ in range(_BATCH):
                sock.send(_BULK[:1_000])
            async with asyncio.timeout(_ATTEMPT_S / 3):
                assert await asyncio.get_running_loop().sock_recv(sock, 65_536) == _BULK[:1_000]
        await asyncio.sleep(_PAUSE_S)  # each socket is a client, which the node remembers

    async def files(self, number):
        source, content = self._mesh.nodes[self.near].folder / "source", number.to_bytes(8) + os.urandom(1 << 20)
        source.write_bytes(content)
        await self._client.upload(self.far, source, f"{self._inbox}/{number}")
        is_whole = (self._inbox / str(number)).read_bytes() == content
        assert is_whole
        (self._inbox / str(number)).unlink()

    async def election(self, number):
        async with self._client.election("duty", backed_by=GROUP) as duty:
            began_at = time.monotonic()
            await asyncio.sleep(_PAUSE_S)
            self._ledger.add(Duty(duty.token, began_at, min(time.monotonic(), duty.valid_until)))

    async def store(self, number):
        items = [f"{self.near}/{number}/{at}" for at in range(_BATCH)]
        await self._client.store(self._store).append_many([NewMessage("job", item) for item in items], timeout_s=_ATTEMPT_S)
        for item in items:
            self._ledger.add(Confirmed("store", item))
        await self._work()

    async def _work(self, wait_s=0):
        store = self._other.store(self._store)
        found = await store.fetch("workers", limit=5 * _BATCH, wait_s=wait_s)
        for message in found:
            self._ledger.add(Found("store", message.payload))
        if found:
            await store.settle("workers", found)

    async def proxy(self, number):
        async with asyncio.timeout(_ATTEMPT_S):
            reader, writer = await asyncio.open_connection("127.0.0.1", self._proxy_port)
            with closing(writer):
                writer.write(f"GET /{number} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
                head, _, body = (await reader.read()).partition(b"\r\n\r\n")
        if not head.startswith(b"HTTP/1.1 200"):
            raise ConnectionError(head)
        assert body == f"/{number}".encode()
