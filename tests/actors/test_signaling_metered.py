"""What a metered node and its signaling server spare each other. The actors' methods run on mocks."""

from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from majula.actors.signaling import client
from majula.actors.signaling.client import SignalingClient
from majula.actors.signaling.link import SignalingLinkActor
from majula.actors.signaling.server import SignalingActor
from majula.actors.signaling.websocket import HandshakeRefused, SignalingSocket
from majula.identity.settings import IdentitySettings
from majula.link.settings import SignalingClientSettings
from majula.signaling.protocol import begin_handshake, continue_handshake
from majula.signaling.settings import SignalingSettings
from majula.wire.frames import PREFIX_BYTES
from majula.wire.mesh import decode_link_header
from tests.unit.link.pair import WALL_S, trust

SERVER = {"identity": IdentitySettings(node_id="s", data_dir="/nonexistent", mode="token"), "http_port": 1, "udp_port": 1}


class EnoughError(Exception):
    """Ends a loop."""


def node(is_metered):
    made = MagicMock(problem="", _sock=None, _welcome=AsyncMock(), check=AsyncMock())
    made._settings = SignalingClientSettings(url="ws://127.0.0.1:9/ws", udp_port=9, is_metered=is_metered)
    return made


@pytest.mark.parametrize(
    ("is_metered", "times", "ping_s"),
    [(False, {}, 30), (True, {}, 50), (True, {"ping_interval_s": 10, "read_timeout_s": 20}, 20)],
)
async def test_server_pings_a_metered_node_seldom_but_before_it_would_give_it_up(is_metered, times, ping_s):
    dialer = begin_handshake(trust("n"), b"1" * 32, 0.0, is_node=True, is_metered=is_metered)
    server = begin_handshake(trust("s"), b"2" * 32, 0.0, is_node=False)
    continue_handshake(server, dialer.to_send.pop(0), 0.0, WALL_S)
    sock = MagicMock(peer=server.peer, run=AsyncMock())
    await SignalingActor._relay(MagicMock(_settings=SignalingSettings(**SERVER, **times)), sock, None)
    assert sock.run.call_args.kwargs["ping_s"] == ping_s


async def test_server_tells_its_clock_in_its_hello():
    dialer = begin_handshake(trust("n"), b"1" * 32, 0.0, is_node=True)
    websocket = MagicMock(send_bytes=AsyncMock())
    sock = SignalingSocket(websocket)
    sock.receive = AsyncMock(side_effect=[dialer.to_send.pop(0), EnoughError])
    with suppress(EnoughError):
        await sock.handshake(trust("s"), is_node=False)
    assert decode_link_header(websocket.send_bytes.call_args_list[0].args[0][PREFIX_BYTES:]).clock_ms > 0


@pytest.mark.parametrize(("is_metered", "ping_s"), [(False, 5), (True, 60)])
async def test_node_says_that_it_is_metered_and_leaves_the_pings_to_the_server(monkeypatch, is_metered, ping_s):
    sock = MagicMock(handshake=AsyncMock(), run=AsyncMock())
    monkeypatch.setattr(client, "SignalingSocket", lambda websocket: sock)
    made = node(is_metered)
    await SignalingClient._register(made, MagicMock(server=MagicMock(settings=made._settings)))
    assert sock.handshake.call_args.kwargs["is_metered"] == sock.run.call_args.kwargs["is_metered"] == is_metered
    assert sock.run.call_args.kwargs["ping_s"] == ping_s


@pytest.mark.parametrize(
    ("is_metered", "local", "is_due", "checks"),
    [(False, (), False, 3), (True, (), False, 1), (True, (), True, 3), (True, (1,), False, 3)],
)
async def test_metered_node_checks_its_public_address_only_for_a_reason(monkeypatch, is_metered, local, is_due, checks):
    made = node(is_metered)
    made._is_check_due.is_set.return_value = is_due
    made._local_addresses.return_value, made.reachability.local = local, ()
    made._dialer.read_variables.return_value, made._port = (made._variables, ""), 9
    monkeypatch.setattr(client, "until_set", AsyncMock(side_effect=[None, None, EnoughError]))
    with suppress(EnoughError):
        await SignalingClient._keep_checking(made, "")
    assert made.check.await_count == checks


@pytest.mark.parametrize("refusal", [HandshakeRefused("certificate_expired", "it has expired"), None], ids=["refused", "silence"])
@pytest.mark.parametrize(("is_metered", "pause_s"), [(False, 5), (True, 300)])
async def test_metered_node_that_fails_for_hours_tries_every_five_minutes(monkeypatch, refusal, is_metered, pause_s):
    made, pause = node(is_metered), AsyncMock(side_effect=EnoughError)
    made._actor.loop.time.side_effect = [0.0] + [7_200.0] * 9
    made._backoff.failed.return_value = 5
    made._connect = AsyncMock(return_value=refusal)
    made._report_failure = made._may_be_back.wait = AsyncMock()
    made._metered_pause_s = partial(SignalingClient._metered_pause_s, made)
    monkeypatch.setattr(client, "until_set", pause)
    with suppress(EnoughError):
        await SignalingClient._stay_registered(made)
    assert pause.call_args.args[1] == pause_s


def test_searches_for_a_direct_way_learn_that_the_link_is_metered():
    path = MagicMock()
    path.connection.protocol.heartbeat = SimpleNamespace(agreed=(0.33, 1.0), is_metered=True, is_quiet=True)
    SignalingLinkActor._follow_heartbeat(MagicMock(), path)
    assert path.ways.is_metered is True
