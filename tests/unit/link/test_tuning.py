"""The options of a link's socket."""

from __future__ import annotations

from unittest.mock import Mock

from majula.actors.link import sockets
from majula.link.heartbeat import Heartbeat
from majula.wire.mesh import Beat


def test_kernel_waits_as_long_as_the_most_patient_peer_can_ask_for(monkeypatch):
    heartbeat, limits_ms = Heartbeat(interval_s=0.33, dead_after_s=1.0, now=0.0), []
    heartbeat.receive(Beat(1, 1, 0, 0, 0, 0, 2**31, 2**31), 0.0, 0)
    monkeypatch.setattr(sockets, "limit_silence", lambda _, limit_ms: limits_ms.append(limit_ms))
    sockets.tune(Mock())
    assert limits_ms == [1e3 * sum(heartbeat.agreed)]
