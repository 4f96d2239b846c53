"""A resolver whose answers the test controls, and a machine that remembers the addresses of a server's name."""

import asyncio
import socket
import threading
from types import SimpleNamespace

import pytest

from majula.actors.io import resolving
from majula.actors.io.resolving import ServerName
from majula.signaling import approaches
from tests.waiting import TIMEOUT_S, until

NAME = "vps.test"
OLD, NEW = "127.0.0.2", "127.0.0.3"


class Resolver:
    """Each name has `addresses`; without any, it fails. It answers only while `is_answering` is set."""

    def __init__(self):
        self.addresses, self.asked, self.is_answering = [OLD], [], threading.Event()
        self.is_answering.set()

    def getaddrinfo(self, name, *_, **__):
        self.asked.append(name)
        self.is_answering.wait()
        if not self.addresses:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, 0)) for address in self.addresses]

    def release(self):
        """Let the lookups that hang end."""
        self.is_answering.set()
        for thread in threading.enumerate():
            if thread.name == "resolve":
                thread.join()


@pytest.fixture(autouse=True)
def dns(monkeypatch):
    resolver = Resolver()
    monkeypatch.setattr(socket, "getaddrinfo", resolver.getaddrinfo)
    monkeypatch.setattr(resolving, "TIMEOUT_S", TIMEOUT_S)
    monkeypatch.setattr(resolving, "LOOKUP_S", TIMEOUT_S)
    monkeypatch.setattr(approaches, "is_this_machine", lambda _: True)  # port 443 is not the test's
    yield resolver
    resolver.release()


class Machine:
    """Starts the `ServerName` of a channel, and counts its writes."""

    def __init__(self, folder, monkeypatch):
        self.folder, self.tasks, self.writes = folder, [], 0
        store = resolving.store_file

        def count(*arguments):
            store(*arguments)
            self.writes += 1

        monkeypatch.setattr(resolving, "store_file", count)

    def actor(self):
        return SimpleNamespace(loop=asyncio.get_running_loop(), spawn=self._spawn)

    async def start(self, host=NAME):
        return await ServerName.load(self.actor(), self.folder, "signaling", host)

    async def restarted(self, address=OLD):
        """After its server has proved itself at this address."""
        (await self.start()).proved(address)
        await until(lambda: self.writes, poll_s=0.005)
        return await self.start()

    def _spawn(self, coroutine, *, name):
        self.tasks.append(asyncio.create_task(coroutine, name=name))
        return self.tasks[-1]


@pytest.fixture
async def machine(tmp_path, monkeypatch):
    made = Machine(tmp_path, monkeypatch)
    yield made
    for task in made.tasks:
        task.cancel()
    ends = await asyncio.gather(*made.tasks, return_exceptions=True)
    assert all(isinstance(end, asyncio.CancelledError) for end in ends), ends
