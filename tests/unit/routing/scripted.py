"""One router, whose links and neighbours the test plays."""

from __future__ import annotations

from functools import partial
from random import Random

import msgspec
from msgspec.structs import replace

from majula.messages import link
from majula.routing.anti_entropy import Batch, Greet
from majula.routing.effects import SendToRole
from majula.routing.node import RouterCore
from majula.routing.settings import RouterSettings
from majula.wire.mesh import life
from tests.clocks import Progress

from .nodes import EAST, introduce, key, links, recognise, sign, up, verify

SESSION = 7
"""The number that each neighbour gives its session."""


def messages(effects, kind):
    """Return the messages of this class that the effects send to roles."""
    return [effect.message for effect in effects if isinstance(effect, SendToRole) and isinstance(effect.message, kind)]


class Router:
    """The router `m`, with the link `EAST`. Each method returns the effects that it has caused."""

    def __init__(self, *, is_restarted=False, recognise=recognise, **settings):
        self.now = 100.0
        self.core = RouterCore(
            RouterSettings(node_id="m", boot_epoch=1, **settings),
            epoch=life(1, 2 if is_restarted else 1),
            introduction=introduce("m"),
            key=key("m"),
            sign=partial(sign, key("m")),
            verify=verify,
            recognise=recognise,
            random=Random(1),
            now=self.now,
            is_restarted=is_restarted,
        )
        self._sessions = {}
        self._batches = 0
        self.start(EAST)

    def take(self):
        return self.core.take_effects(self.now)

    def start(self, role, incarnation=1):
        self.core.role_changed(role, incarnation, self.now, is_here=True)
        return self.take()

    def tell(self, message, role=EAST):
        self.core.link_message(role, message, self.now)
        return self.take()

    def wait(self, seconds):
        """Move the clock, and serve each deadline on the way."""
        until = self.now + seconds
        progress = Progress()
        effects = []
        while (deadline := self.core.next_deadline()) <= until:
            self.now = max(self.now, deadline)
            progress.check(self.now)
            self.core.timer(self.now)
            effects += self.take()
        self.now = until
        return effects

    def connect(self, peer, role=EAST, **fields):
        """Open a connection to a neighbour, and begin the session with its router."""
        effects = self.tell(replace(up(peer), **{"key": key(peer), **fields}), role)
        effects += self.wait(0.02)
        for transmit in messages(effects, link.Transmit):
            if transmit.peer == peer:
                self._sessions[peer] = msgspec.msgpack.decode(transmit.body, type=Greet | Batch).of
        return effects + self._receive(peer, Greet(SESSION, self._sessions[peer]))

    def announce(self, peer, *blobs, offers=()):
        """Let a neighbour bring these announcements, and wait until the paths are computed."""
        self._batches += 1
        batch = Batch(SESSION, self._sessions[peer], self._batches, offers=offers, blobs=blobs)
        return self._receive(peer, batch) + self.wait(0.05)

    def meet(self, peer, role=EAST, **fields):
        """Make a node a reachable neighbour."""
        return self.connect(peer, role, **fields) + self.announce(peer, links(peer, 1, {"m": 3_000}))

    def _receive(self, peer, message):
        return self.tell(link.Received(peer, 1, msgspec.msgpack.encode(message)))
