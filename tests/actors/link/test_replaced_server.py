"""Which connections have their name watched. The rules are in `tests/unit/link/test_name_watch.py`. Nothing is dialed."""

import socket
from collections import Counter
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from majula.actors.io import resolving
from majula.actors.link import replicas
from majula.actors.link.connector import Connector
from majula.actors.signaling.dialer import ServerDialer
from majula.link import name_watch
from majula.link.settings import SignalingClientSettings
from tests.actors.link.rig import settings
from tests.actors.resolver_rig import NAME, NEW, OLD, dns, machine
from tests.waiting import TIMEOUT_S, until

__all__ = ["dns", "machine"]  # fixtures

ADDRESS = f"{NAME}:1"


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch, dns):
    monkeypatch.setattr(name_watch, "PAUSES_S", (0.0,))
    monkeypatch.setattr(name_watch, "CONFIRM_S", 0.0)
    dns.addresses = [NEW]


@pytest.fixture
def connect(machine, tmp_path):
    """Makes the connector of a channel, which has a connection to OLD. Returns it with the name of that server."""

    async def make(*, expects="", address=ADDRESS, **keys):
        channel = replace(settings("a", tmp_path), **{"type": "client", "address": ADDRESS, **keys})
        connector = Connector(machine.actor(), channel, owner=None, socket_kind=socket.SOCK_STREAM, counts=Counter())
        if channel.type == "client":
            await connector.load_server_name(lambda _: None)
        else:
            connector.set_server(expects, ADDRESS)
        name = connector.name_of(expects)
        connector.proved(SimpleNamespace(address=address, expects=expects, slot=0, unproven_ip=OLD), name)
        return connector, name

    return make


async def until_warns(name):
    await until(lambda: [one.code for one in name.findings()] == ["server_replaced"], poll_s=0.001)


async def outlast_a_watch(machine, beside=lambda: None):
    """Wait until another name has noticed its move, twice."""
    for _ in range(2):
        other = await machine.start("other.test")
        other.proved(OLD)
        await until(lambda other=other: beside() or list(other.findings()), poll_s=0.001)


@pytest.mark.parametrize(
    "channel",
    [
        {"name": "public"},
        {"name": "authority", "own_hosts": ("127.0.0.4",)},
        {"name": "up", "peer_id": "vps", "expects": "vps"},
        {"name": "auto", "type": "auto", "expects": "vps2"},
    ],
)
async def test_link_to_a_server_is_watched(connect, channel):
    _, name = await connect(**channel)
    await until_warns(name)


@pytest.mark.parametrize(
    "channel",
    [
        {"name": "balanced"},
        {"name": "public", "own_hosts": ("127.0.0.4",)},  # replicas
        {"name": "auto", "type": "auto", "expects": "vps2", "address": f"{OLD}:1"},  # by `mesh.peers`
        {"name": "public", "is_metered": True},  # not yet
        {"name": "auto", "type": "auto", "expects": "vps2", "is_metered": True},
    ],
)
async def test_other_link_causes_no_lookup(connect, machine, dns, monkeypatch, channel):
    monkeypatch.setattr(replicas, "FIRST_PAUSES_S", (TIMEOUT_S,))
    _, name = await connect(**channel)
    await outlast_a_watch(machine, beside=lambda: list(name.findings()))
    assert NAME not in dns.asked


async def test_metered_signaling_client_makes_no_early_lookup(machine, dns, tmp_path):
    client = SignalingClientSettings(url=f"ws://{ADDRESS}/ws", udp_port=1, data_dir=str(tmp_path), is_metered=True)
    dialer = ServerDialer(machine.actor(), client, tries_443=False)
    name = dialer.name_of(dialer.choice.first)
    name.proved(OLD)
    await outlast_a_watch(machine, beside=lambda: list(name.findings()))
    assert NAME not in dns.asked


async def test_watch_outlasts_a_further_connection_and_a_restart_of_the_router(connect):
    connector, name = await connect(name="auto", type="auto", expects="vps2")
    connector.proved(SimpleNamespace(address=ADDRESS, expects="vps2", slot=1, unproven_ip=NEW), name)
    connector.set_server("vps2", ADDRESS)
    await until_warns(connector.name_of("vps2"))


async def test_new_connection_ends_the_warning(machine):
    name = await machine.start()
    name.proved(OLD)
    await until_warns(name)
    name.proved(NEW)
    assert list(name.findings()) == []


async def test_name_without_a_connection_is_not_looked_up(machine, dns):
    (await machine.start()).proved(OLD)
    await outlast_a_watch(machine)
    assert NAME not in dns.asked


async def test_failing_lookups_of_a_watch_warn_of_nothing(machine, dns, monkeypatch):
    monkeypatch.setattr(resolving, "RECHECK_S", 0.0)
    dns.addresses = []
    name = await machine.start()
    name.proved(OLD)
    await until(lambda: list(name.findings()) or len(dns.asked) > 2 * name_watch.ANSWERS, poll_s=0.001)
    assert list(name.findings()) == []
