"""Keeps the peers' last direct addresses on disk, and looks for the peers there while this node is not registered at its
signaling server. Part of `link:signaling`; the rules are in `majula.nat.remembered` and `majula.nat.locating`."""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final

import msgspec

from majula import roles
from majula.actors.io.dialing import joined
from majula.actors.io.late_write import WRITE_TIMEOUT_S
from majula.actors.io.waiting import until_set
from majula.actors.signaling.client import SignalingClient
from majula.actorsystem.actor import MajulaActor
from majula.datadir import FORMAT, decode_stored, load_file, store_file
from majula.errors import ConfigError
from majula.identity.keys import is_node_id
from majula.identity.trust import Trust
from majula.messages import link
from majula.nat.locating import OPENER_TTL, Locator
from majula.nat.netcheck import Endpoint
from majula.nat.remembered import Remembered, still_valid, with_ways
from majula.system.sockets import with_ttl

_log = logging.getLogger(__name__)

FILE: Final = "peer_addresses.json"

_WRITE_PAUSE_S = 60.0
_REVIEW_S = 3_600.0  # addresses age, and those in use are noted again
# At the start. A server that drops packets lets the first attempt to register last 5 s or more.
_REGISTERING_S = 2.0
# Peers notice the loss of the server within this time of each other. Then their NATs are open.
_NOTICED_S = 6.0
_LOCATE_S = _REGISTERING_S + 1.5  # a dial waits so long for an answer
_NAMED = 8


class _Content(msgspec.Struct, frozen=True):
    version: int
    peers: Remembered


class AddressFile:
    """The file of the peers' last addresses.

    The constructor reads the file, and blocks. A file that cannot be read or written is only logged: links do not need it.
    """

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / FILE
        self._is_changed = asyncio.Event()
        self._storing: asyncio.Task[None] | None = None
        self._is_failing = False
        self.peers: Remembered = {}
        try:
            content = load_file(self._path, lambda data: decode_stored(data, _Content))
        except (ConfigError, OSError) as error:
            _log.warning("signaling.addresses_not_kept", extra={"reason": str(error)})
        else:
            self.peers = {node: peer for node, peer in content.peers.items() if is_node_id(node)} if content else {}
        self._stored = self.peers

    def replace(self, peers: Remembered) -> None:
        self.peers = peers
        if peers != self._stored:
            self._is_changed.set()

    async def keep_writing(self) -> None:
        while True:
            await self._is_changed.wait()
            self._is_changed.clear()
            await self.write()
            await asyncio.sleep(_WRITE_PAUSE_S)
            self.replace(self.peers)  # the write may have failed

    async def write(self) -> None:
        """Store the changes, if there are some."""
        if await self._is_disk_free() and self.peers != self._stored:
            self._storing = asyncio.create_task(self._store(self.peers))
            await self._is_disk_free()

    async def _is_disk_free(self) -> bool:
        """Wait for the last write, but not for long: a disk that stalls must not hold up a stop."""
        if self._storing is not None:
            await asyncio.wait([self._storing], timeout=WRITE_TIMEOUT_S)
        return self._storing is None or self._storing.done()

    async def _store(self, peers: Remembered) -> None:
        try:
            await asyncio.to_thread(store_file, self._path, msgspec.json.encode(_Content(FORMAT, peers)))
        except OSError as error:
            if not self._is_failing:
                _log.warning("signaling.addresses_not_kept", extra={"reason": str(error)})
            self._is_failing = True
        else:
            self._stored = peers
            self._is_failing = False


class RememberedPeers:
    """Tells the router which peers can be reached without the server. The router decides whether to dial them.

    Args:
        links: returns the linked peers, each with its key and its direct address, or None.
        on_change: called with the peers that have just been found, also if only `describe` has changed.
    """

    def __init__(
        self,
        actor: MajulaActor,
        file: AddressFile,
        client: SignalingClient,
        trust: Trust,
        *,
        allows_loopback: bool,
        links: Callable[[], Mapping[str, tuple[bytes, Endpoint | None]]],
        on_change: Callable[[set[str]], None],
    ) -> None:
        self._actor = actor
        self._file = file
        self._client = client
        self._trust = trust
        self._allows_loopback = allows_loopback
        self._links = links
        self._on_change = on_change
        self._locator = Locator(secrets.token_bytes)
        self._is_due = asyncio.Event()
        self._has_stepped = asyncio.Event()
        self._registering_until = time.monotonic() + _REGISTERING_S
        self._was_registered = False
        self._found: set[str] = set()
        self._reported: set[str] = set()
        actor.spawn(self._keep_stepping(), name="link.remembered")
        actor.spawn(file.keep_writing(), name="link.addresses")

    def update(self) -> None:
        """A link, its way, the registration or the trust has changed."""
        self._is_due.set()

    def router_started(self) -> None:
        self._reported = set()
        self.update()

    def hurry(self, node: str) -> None:
        """The router wants a link to this node."""
        self._locator.hurry(node, time.monotonic())
        self.update()

    def woke(self) -> None:
        """The machine has slept, and may be in another network now."""
        for node in self._locator.silent:
            self.hurry(node)

    def receive(self, datagram: bytes, sender: Endpoint) -> None:
        """Take a LOCATED."""
        if self._locator.receive(datagram, sender, time.monotonic()):
            self.update()

    async def locate(self, node: str) -> tuple[bytes, Endpoint] | None:
        """The key of a peer, and where it has just answered. None: only the server can lead to it."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_LOCATE_S):
                while self._client.problem and node in self._file.peers:
                    if endpoint := self._locator.found.get(node):
                        return self._file.peers[node].key, endpoint
                    await self._has_stepped.wait()
        return None

    def endpoints(self, node: str) -> list[Endpoint]:
        """The last direct addresses of a peer."""
        peer = self._file.peers.get(node)
        return [] if peer is None else [address.endpoint for address in peer.addresses]

    def describe(self, node: str = "") -> str:
        """Who does not answer, as the end of a sentence about the server. node: only this one."""
        silent = [name for name in self._locator.silent if node in ("", name)]
        named = [f"{name} ({joined(self._file.peers[name].addresses[0].endpoint)})" for name in silent[:_NAMED]]
        more = f" and {len(silent) - _NAMED} more" if len(silent) > _NAMED else ""
        return f"; no answer at the last direct address of {', '.join(named)}{more}" if named else ""

    async def _keep_stepping(self) -> None:
        while True:
            self._is_due.clear()
            now = time.monotonic()
            self._step(now)
            starts_at = self._registering_until if now < self._registering_until else inf
            await until_set(self._is_due, min(self._locator.next_deadline(), starts_at, now + _REVIEW_S) - now)

    def _step(self, now: float) -> None:
        client = self._client
        links = self._links()
        ways = {node: (key, endpoint) for node, (key, endpoint) in links.items() if endpoint is not None}
        peers = with_ways(self._file.peers, ways, time.time())
        peers = still_valid(peers, time.time(), is_refused=self._trust.refusal, allows_loopback=self._allows_loopback)
        self._file.replace(peers)

        is_away = bool(client.problem) and (client.has_tried.is_set() or now >= self._registering_until)
        unlinked = {node: peer for node, peer in peers.items() if is_away and node not in links}
        self._locator.seek(unlinked, now, not_before=now + _NOTICED_S if self._was_registered else now)
        self._was_registered = not client.problem
        for target, datagram, is_opener in self._locator.take_requests(now):
            client.send(target, [datagram], with_ttl(target[0], OPENER_TTL) if is_opener else None)

        before = self._found
        self._found = set(self._locator.found)
        reachable = self._found | links.keys() if is_away else set()
        if reachable != self._reported and self._actor.send_role(roles.ROUTER, link.Located(tuple(sorted(reachable)))):
            self._reported = reachable
        self._has_stepped.set()
        self._has_stepped.clear()
        self._on_change(self._found - before)
