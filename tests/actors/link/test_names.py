"""How a link follows names, with a resolver that the test controls. Only loopback is dialed."""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from majula.actors.io import resolving
from majula.actors.link import replicas, sockets
from majula.actors.link.replicas import ReplicaWatch
from tests.actors.resolver_rig import NAME, NEW, OLD, dns, machine
from tests.waiting import until

__all__ = ["dns", "machine"]  # fixtures

OWN = "127.0.0.4"


@pytest.fixture
async def watch(machine, monkeypatch):
    """Makes a watch, and returns it with the list of what it has asked to dial."""
    monkeypatch.setattr(replicas, "FIRST_PAUSES_S", (0.001,) * 3)
    monkeypatch.setattr(replicas, "LOOKUP_EVERY_S", 0.001)

    async def make(own_hosts):
        actor = SimpleNamespace(spawn=lambda work, name: tasks.append(asyncio.create_task(work)))
        asked = []
        return ReplicaWatch(actor, await machine.start(), lambda: own_hosts, asked.append), asked

    tasks = make.tasks = []
    yield make
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def test_name_that_gains_this_node_after_the_first_dial_is_followed_and_outlasts_a_failure(dns, watch):
    dns.addresses = [OLD, OWN]
    _, asked = await watch((OWN,))
    await until(lambda: asked, poll_s=0.005)
    dns.addresses, lookups = [], len(dns.asked)
    await until(lambda: len(dns.asked) > lookups + 2, poll_s=0.005)
    dns.addresses = [OWN, NEW]
    await until(lambda: asked[-1] == [NEW], poll_s=0.005)
    assert {ip for ips in asked for ip in ips} == {OLD, NEW}


@pytest.mark.parametrize(("own_hosts", "lookups"), [((), 0), ((OWN,), 3)])
async def test_ordinary_name_is_looked_up_only_at_first_and_only_beside_a_listener(dns, watch, own_hosts, lookups):
    dns.addresses = [OLD, NEW]
    made, asked = await watch(own_hosts)
    await asyncio.gather(*watch.tasks)
    assert len(dns.asked) == lookups
    assert (await made.resolve(NAME), asked) == ((OLD, NEW), [])


async def test_remembered_address_that_is_now_the_own_one_makes_no_lone_replica(dns, machine):
    name, asked = await machine.restarted(OWN), []
    dns.addresses = []
    made = ReplicaWatch(SimpleNamespace(spawn=lambda work, name: work.close()), name, lambda: (OWN,), asked.append)
    assert (await made.resolve(NAME), asked) == ((OWN,), [])


async def test_remembered_address_does_not_replace_the_replicas_while_dns_fails(dns, machine, monkeypatch):
    monkeypatch.setattr(replicas, "LOOKUP_EVERY_S", 0.001)
    name, asked = await machine.restarted(OLD), []
    actor = SimpleNamespace(spawn=lambda work, name: machine.tasks.append(asyncio.create_task(work)))
    dns.addresses = [OWN, NEW]
    await ReplicaWatch(actor, name, lambda: (OWN,), asked.append).resolve(NAME)
    dns.addresses, lookups = [], len(dns.asked)
    await until(lambda: len(dns.asked) > lookups + 2, poll_s=0.005)
    assert {ip for ips in asked for ip in ips} == {NEW}


async def test_dial_leaves_a_silent_address_when_the_name_has_another(dns, monkeypatch):
    monkeypatch.setattr(resolving, "MOVE_CHECK_S", 0.001)
    tried = []

    async def sock_connect(_, where):
        tried.append(where[0])
        if where[0] == OLD:
            dns.addresses, lookups = [], len(dns.asked)
            await until(lambda: len(dns.asked) > lookups + 1, poll_s=0.005)
            dns.addresses = [NEW]
            await asyncio.Event().wait()

    async def connect(_, connection: socket.socket, __):
        connection.close()

    owner = SimpleNamespace(loop=SimpleNamespace(sock_connect=sock_connect))
    sock = SimpleNamespace(connection=None)
    assert await sockets.dial(owner, sock, f"{NAME}:1", context=None, connect=connect, follows_name=True) == ""
    assert tried == [OLD, NEW]
