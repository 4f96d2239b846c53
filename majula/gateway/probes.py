"""The gateway's answer to a probe of a client whose connection is silent; see `majula.wire.probes`."""

from __future__ import annotations

from hmac import compare_digest

from majula.errors import Draining
from majula.gateway.switch import Switch
from majula.wire.probes import Probe, SessionStatus

ACTIVE_S = 6.0
"""A session is active for so long after a byte of its client. The client pings up to 1.5 s before it dials, and on a slow line
its probe can take 4 s more and still count."""


def session_status(switch: Switch, probe: Probe, now: float) -> SessionStatus:
    """Return what this gateway knows of the session. The transport has authenticated the client.

    Raises:
        Draining, Overloaded: it admits no client now, so this one must not give up its connection for it.
    """
    session = switch.session_of(probe.client_id)
    # Without the secret, a client learns nothing about the session of another.
    if session is None or not session.secret or not compare_digest(session.secret.encode(), probe.secret.encode()):
        if switch.is_draining:
            raise Draining("this gateway is stopping")
        switch.load.check()
        return "absent"
    is_heard = session.askable is not None and now - session.askable.heard_at < ACTIVE_S
    return "active" if is_heard or session.is_held else "idle"
