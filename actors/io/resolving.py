"""Resolves the names that a node dials, and does without DNS for a server that has proved itself before."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from threading import Thread
from typing import Final

import msgspec

from majula import findings
from majula.actors.io.dialing import describe
from majula.actors.io.late_write import LateWrite
from majula.actors.io.waiting import until_set
from majula.actorsystem.actor import MajulaActor
from majula.datadir import FORMAT, decode_stored, load_file, store_file
from majula.errors import ConfigError
from majula.link.name_watch import NameWatch
from majula.link.settings import SIGNALING
from majula.signaling.forward_proxy import is_this_machine
from majula.storage import not_stored

_log = logging.getLogger(__name__)

LOOKUP_S = 11.0
"""Timeout of a lookup. glibc waits up to 5 s for each name server that is dead, and knows three."""
TIMEOUT_S = 1.0
"""A dial waits so long for DNS if it has another address to try."""
RECHECK_S = 10.0
"""The pause between the lookups of a name that DNS does not resolve. They end the finding."""
MOVE_CHECK_S = 1.0
"""The pause between the lookups of a name whose address does not answer."""
MAX_ADDRESSES: Final = 4
"""The most addresses of one name that are tried or remembered."""
MAX_LOOKUPS: Final = 32
"""The most lookups that run at a time in one process. Other nodes choose the names that they advertise."""

_BLOCKED: Final = ("0.0.0.0", "::")  # noqa: S104 - what filters such as Pi-hole answer

CHECK_DNS: Final = "check the name, and the name servers of this machine"

Addresses = tuple[str, ...]
Resolve = Callable[[str], Awaitable[Addresses]]
"""Returns the IP addresses of a host, at least one, or raises `NotResolved`."""

_lookups: dict[str, Future[Addresses]] = {}


class NotResolved(OSError):
    """A name has no address. The text names DNS and the cause."""

    def __init__(self, name: str, cause: str) -> None:
        super().__init__(f"DNS does not resolve {name} ({cause})")


async def look_up(host: str) -> Addresses:
    """A `Resolve` that asks the system's resolver."""
    if _is_address(host):
        return (host,)
    try:
        async with asyncio.timeout(LOOKUP_S):
            return await asyncio.wrap_future(_lookup_of(host))
    except TimeoutError:
        raise NotResolved(host, f"no answer within {LOOKUP_S:g} s") from None


async def until_moved(name: str, address: str) -> Addresses:
    """Wait until a name has other addresses in place of this one, and return them."""
    while True:
        await asyncio.sleep(MOVE_CHECK_S)
        with suppress(NotResolved):
            if address not in (found := await look_up(name)):
                return found


def _lookup_of(name: str) -> Future[Addresses]:
    """The running lookup of a name, or a new one.

    Nothing interrupts `getaddrinfo`. So callers share the lookup that is under way, and its thread is not of a pool: it would
    keep other work waiting there, and the process from ending.
    """
    for ended in [one for one, lookup in _lookups.items() if lookup.done()]:
        del _lookups[ended]
    if name not in _lookups:
        if len(_lookups) >= MAX_LOOKUPS:
            raise NotResolved(name, f"{MAX_LOOKUPS} other lookups wait for an answer")
        lookup: Future[Addresses] = Future()
        lookup.set_running_or_notify_cancel()  # a caller that gives up cannot cancel it
        Thread(target=_ask_resolver, args=(name, lookup), name="resolve", daemon=True).start()
        _lookups[name] = lookup
    return _lookups[name]


def _ask_resolver(name: str, lookup: Future[Addresses]) -> None:
    flags = 0 if is_this_machine(name) else socket.AI_ADDRCONFIG  # which does not count loopback
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM, flags=flags)
    except OSError as error:
        lookup.set_exception(NotResolved(name, (error.strerror or describe(error)).lower()))
    except ValueError:  # IDNA refuses it
        lookup.set_exception(NotResolved(name, "it is no valid host name"))
    else:
        scoped = (f"{where[0]}%{where[3]}" if len(where) == 4 and where[3] else str(where[0]) for *_, where in found)
        if addresses := tuple(one for one in dict.fromkeys(scoped) if one not in _BLOCKED):
            lookup.set_result(addresses)
        else:
            lookup.set_exception(NotResolved(name, "the name server blocks it"))


def _is_address(host: str) -> bool:
    with suppress(ValueError):
        return ip_address(host) is not None
    return False


# --- the server of a channel


class _Content(msgspec.Struct, frozen=True):
    version: int
    name: str
    addresses: Addresses


class ServerName:
    """The host that a channel dials, with the addresses at which its server has proved itself.

    An answer of DNS wins over these addresses. One that comes too late for its dial serves the next one.
    While a connection uses the name, it is watched for a move: see `majula.link.name_watch`.
    """

    def __init__(self, actor: MajulaActor, data_dir: Path, channel: str, host: str, *, is_metered: bool = False) -> None:
        self._actor = actor
        self._is_metered = is_metered
        self._file = _file_of(data_dir, channel)
        self.host = host
        self._proven: Addresses = ()  # the last one first
        self._is_loaded = asyncio.Event()
        self._answer: Addresses = ()  # of the last lookup that has ended
        self._failure: NotResolved | None = None
        self._failures = 0  # in a row
        self._is_wanted = asyncio.Event()
        self._has_ended = asyncio.Event()
        self._disk = LateWrite(actor, self._store, name="link.server_address")
        self._looking_up = actor.spawn(self._keep_looking_up(), name="link.resolve")
        self._watch: NameWatch | None = None
        self._watching: asyncio.Task[None] | None = None
        self._is_in_use = asyncio.Event()

    @classmethod
    async def load(cls, actor: MajulaActor, data_dir: Path, channel: str, host: str, *, is_metered: bool = False) -> ServerName:
        """Make one, and wait until it has read its file."""
        name = cls(actor, data_dir, channel, host, is_metered=is_metered)
        await name._is_loaded.wait()
        return name

    def close(self) -> None:
        """End the lookups and the writes: the server is no longer dialed at this host."""
        self._looking_up.cancel()
        self.watch("")
        self._disk.close()
        self._failure = NotResolved(self.host, "it is no longer a server's name")
        self._is_loaded.set()
        self._has_ended.set()  # for the dials that are under way

    async def resolve(self, host: str) -> Addresses:
        """The IP addresses of a host; see `Resolve`."""
        if host != self.host or not needs_dns(host):
            return await look_up(host)
        await self._is_loaded.wait()
        self._is_wanted.set()
        await until_set(self._has_ended, TIMEOUT_S if self._answer or self._proven else None)
        if addresses := self._answer or self._proven:
            return addresses
        assert self._failure is not None
        raise self._failure.with_traceback(None)

    @property
    def has_answer(self) -> bool:
        """Whether the last lookup that has ended has found addresses."""
        return bool(self._answer)

    def proved(self, address: str) -> None:
        """The server has proved itself at this IP address, and the node now uses that connection."""
        self.remember(address)
        self.watch(address)

    def watch(self, address: str) -> None:
        """Watch whether the name leaves this IP address, in place of the former one; empty: watch none."""
        if self._watching is not None:
            self._watching.cancel()
        self._watch = None
        if needs_dns(self.host) and _is_address(address):
            self._watch = NameWatch(self.host, address, self._answer, is_metered=self._is_metered)
            self._watching = self._actor.spawn(self._keep_watching(self._watch), name="link.watch_name")

    def remember(self, address: str) -> None:
        """The server has proved itself at this IP address. Former addresses stay while DNS has them, or says nothing."""
        if not needs_dns(self.host) or not _is_address(address):
            return
        former = self._proven
        others = [one for one in former if one != address and (one in self._answer or not self._answer)]
        self._proven = (address, *others)[:MAX_ADDRESSES]
        if set(self._proven) != set(former):
            self._disk.begin()

    def explain(self, reason: str) -> str:
        """Why a dial has failed, with the part that DNS has in it."""
        if self._answer or not self._proven:
            return reason
        failure = self._failure or NotResolved(self.host, "no answer yet")
        return f"{failure}: {CHECK_DNS}; at its last address, {self._proven[0]}: {reason}"

    def findings(self) -> Iterator[findings.Finding]:
        """The warnings that DNS fails, or leads elsewhere.

        Ask only while the channel reaches its server. The watch makes no lookups while nobody asks.
        """
        self._is_in_use.set()
        if self._watch is not None:
            yield from self._watch.findings()
        if self._failures > 1 and self._proven:
            text = f"{self._failure}, so the node uses its last address, {self._proven[0]}, and would not follow a move"
            yield findings.NAME_NOT_RESOLVED(f"{text}: {CHECK_DNS}", subject=self.host)

    async def _keep_looking_up(self) -> None:
        if needs_dns(self.host):
            self._proven = await asyncio.to_thread(_read, self._file, self.host)
        self._is_loaded.set()
        while True:
            await until_set(self._is_wanted, RECHECK_S if self._failures and self._proven else None)
            try:
                self._answer = await look_up(self.host)
            except NotResolved as error:
                self._answer = ()
                self._failure = error
                self._failures += 1
            else:
                self._failure = None
                self._failures = 0
            self._is_wanted.clear()
            self._has_ended.set()
            self._has_ended.clear()

    async def _keep_watching(self, watch: NameWatch) -> None:
        # These lookups leave `_failures` alone: a failure would begin those of `RECHECK_S`, also at a metered node.
        while True:
            await asyncio.sleep(watch.pause_s)
            self._is_in_use.clear()
            await self._is_in_use.wait()
            try:
                watch.answered(await look_up(self.host))
            except NotResolved:
                watch.failed()

    async def _store(self) -> None:
        try:
            await asyncio.to_thread(store_file, self._file, msgspec.json.encode(_Content(FORMAT, self.host, self._proven)))
        except OSError as error:
            if not self._disk.has_failed:
                _log.warning("link.address_not_kept", extra={"reason": str(error)})
            raise not_stored(error) from error


async def look_up_or_recall(data_dir: Path, host: str) -> Addresses:
    """A `Resolve` for single requests to the signaling server: if DNS fails, the addresses that `link:signaling` remembers."""
    try:
        return await look_up(host)
    except NotResolved:
        if proven := await asyncio.to_thread(_read, _file_of(data_dir, SIGNALING), host):
            return proven
        raise


def needs_dns(host: str) -> bool:
    """Whether a host is a name, and not one of loopback."""
    return not _is_address(host) and not is_this_machine(host)


def _file_of(data_dir: Path, channel: str) -> Path:
    """The file of a server's addresses. Each channel has its own, as links may run in different processes."""
    return data_dir / f"server_address.{channel}.json"


def _read(file: Path, name: str) -> Addresses:
    """The stored addresses of a name. It blocks. A file that cannot be read is only logged, and replaced at the next proof."""
    try:
        content = load_file(file, lambda data: decode_stored(data, _Content))
    except (ConfigError, OSError) as error:
        _log.warning("link.address_not_kept", extra={"reason": str(error)})
        return ()
    if content is None or content.name != name:
        return ()
    return tuple(filter(_is_address, content.addresses))[:MAX_ADDRESSES]
