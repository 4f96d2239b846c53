"""Obtain and renew certificates, one order at a time. Part of the proxy manager; the rules are in `majula.proxy.acme`."""

from __future__ import annotations

import asyncio
import contextlib
import math
import ssl
import subprocess
import sys
import time
from collections.abc import Container, Iterable
from functools import partial
from hashlib import blake2s
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from majula.actors.io.proxy_file import environment_for
from majula.actorsystem.actor import MajulaActor
from majula.datadir import decode_stored, load_file, store_file
from majula.errors import ConfigError
from majula.operations import rfc3339
from majula.proxy.acme import (
    CHALLENGE_PATH,
    CHALLENGE_ROOT,
    ORDER_TIMEOUT_S,
    NextOrder,
    Order,
    OrderHistory,
    OrderResult,
    limits_of,
    order_timeout_s,
    usual_spelling,
    why_unobtainable,
    why_unusable,
)
from majula.proxy.certificates import Certificate, read_certificate, read_chain, with_obtained_at
from majula.proxy.installation import find_obstacle
from majula.proxy.settings import AcmeSettings
from majula.storage import sync_directory, write_beside

_ORDER_S = 2 * ORDER_TIMEOUT_S
_ERROR_CHARACTERS = 600


class Held(NamedTuple):
    """What a host has."""

    certificate: Certificate | None = None
    """The certificate that visitors get."""
    is_lost: bool = False
    """Whether the file of the certificate is gone or damaged."""


class AcmeAccount:
    """The orders at one authority. Each has its own folder, so certificates of a staging directory are not kept for good.

    Args:
        has_ended: is set after each order.
    """

    def __init__(self, actor: MajulaActor, settings: AcmeSettings, data_dir: str, nginx_folder: Path, has_ended: asyncio.Event):
        self.settings = settings
        self._actor = actor
        self._has_ended = has_ended
        self._folder = Path(data_dir, "acme", _digest(usual_spelling(settings.directory)))
        self._limits = limits_of(settings.directory)
        self._challenges = f"{nginx_folder}/{CHALLENGE_ROOT}{CHALLENGE_PATH}"
        self._history = OrderHistory()
        self._hurried: set[str] = set()
        self._task: asyncio.Task[None] | None = None
        self._ordering = ""
        self.obstacle = ""
        """Why this installation can order nothing."""
        self.other_servers: tuple[str, ...] = ()
        """As in `Order`."""

    async def load(self) -> None:
        """Read the history. Without it the authority still enforces its limits, so a damaged one stops nothing."""
        with contextlib.suppress(ConfigError, OSError):
            as_written = self._folder.with_name(_digest(self.settings.directory))
            if await asyncio.to_thread(as_written.exists):  # 0.2.0 has a folder for each spelling
                self._folder = as_written
            self._history = await asyncio.to_thread(_load_history, self._folder)

    def file(self, host: str) -> str:
        """The path of a host's certificate. Chain and key are one file, so that they are replaced together."""
        return str(self._folder / f"{host if len(host) <= 200 else _digest(host)}.pem")

    def error(self, host: str) -> str:
        """Why a host gets no certificate, or the last order has failed. A user who has asked again waits for the new answer."""
        is_retried = host in self._hurried and self.next_order(host, Held()).at <= time.time()
        last = "" if is_retried else self._history.of(host).error
        return why_unobtainable(host, self.settings.directory) or self.obstacle or last

    def next_order(self, host: str, held: Held) -> NextOrder:
        if host == self._ordering:
            return NextOrder(0.0, "the order is under way")
        is_hurried = host in self._hurried
        return self._history.next_order(host, self._limits, held.certificate, is_lost=held.is_lost, is_hurried=is_hurried)

    def hurry(self, hosts: Iterable[str]) -> None:
        """End the back-off of these hosts, as far as the limits allow. Their user may have removed the cause."""
        self._hurried.update(host for host in hosts if self._history.of(host).failures and host != self._ordering)

    async def order_next(self, hosts: dict[str, Held]) -> None:
        """Begin the most urgent order that is due. Call it only while nginx serves the challenges."""
        self.obstacle = await asyncio.to_thread(find_obstacle)
        if self.obstacle or self._ordering:
            return
        now = time.time()
        self._history = self._history.not_after(now)
        self._hurried &= hosts.keys()
        due = []
        for host, held in hosts.items():
            due_at = self.next_order(host, held).at
            if due_at <= now and not why_unobtainable(host, self.settings.directory):
                # First the certificate that ends next, then the host that has waited longest.
                ends_at = held.certificate.expires_at if held.certificate else 0.0
                due.append((ends_at if ends_at > now else math.inf, due_at, host))
        if due:
            _, _, host = min(due)
            self._ordering = host
            timeout_s = order_timeout_s((held.certificate for held in hosts.values()), now)
            self._task = self._actor.spawn(self._order(host, hosts[host], timeout_s), name="proxy.order")

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def is_ordering(self) -> bool:
        return bool(self._ordering)

    async def _order(self, host: str, held: Held, timeout_s: float) -> None:
        settings = self.settings
        account_file = f"{self._folder}/account.key"
        order = Order(host, settings.email, settings.directory, settings.ca_file, account_file, self._challenges, self.file(host))
        order = replace(
            order, unfinished=self._history.of(host).unfinished, timeout_s=timeout_s, other_servers=self.other_servers
        )
        self._history = self._history.begun(host, self._limits, time.time())
        result = OrderResult()
        try:
            await self._save(self._history)  # a disk that cannot take this could not take the certificate either
            result = await _run(order)
            if result.pem:
                stored = await asyncio.to_thread(_store, Path(self.file(host)), result.pem.encode(), host)
                result = replace(result, life_s=stored.life_s)
        except OSError as error:
            result = replace(result, error=f"the order cannot be made or stored in {self._folder}: {error.strerror}")
        except ValueError as error:
            result = replace(result, error=f"the authority's certificate cannot be used: {error}")
        result = replace(result, error=result.error[:_ERROR_CHARACTERS])
        history = self._history.ended(host, result, held.certificate, time.time())
        with contextlib.suppress(OSError):  # the stored order counts as failed, which only delays the next one
            await self._save(history)
        self._history = history  # only now: `hurry` ignores a user who sees the failure while the order lasts
        self._hurried.discard(host)
        self._ordering = ""
        if reason := history.of(host).error:
            retry = rfc3339(max(self.next_order(host, held).at, time.time()))
            self._actor.event("proxy.order_failed", host=host, reason=reason, retry=retry)
        elif result.pem:
            self._actor.event("proxy.certificate_obtained", host=host)
        self._has_ended.set()

    async def _save(self, history: OrderHistory) -> None:
        await asyncio.to_thread(_store_history, self._folder, history)


def _digest(text: str) -> str:
    return blake2s(text.encode(), digest_size=8).hexdigest()


def remove_expired(data_dir: str, used: Container[str], now: float) -> None:
    """Delete the expired certificates of all authorities, except the files in `used`. It blocks.

    A valid one stays: its host may return, and a new order would count against the authority's limits.
    """
    for file in Path(data_dir, "acme").glob("*/*.pem"):
        with contextlib.suppress(OSError, ValueError):  # it only takes room
            if str(file) not in used and read_chain(file.read_bytes())[0].not_valid_after_utc.timestamp() < now:
                file.unlink()


def _load_history(folder: Path) -> OrderHistory:
    stored = load_file(folder / "orders.json", partial(decode_stored, kind=OrderHistory))
    return stored or OrderHistory()


def _store_history(folder: Path, history: OrderHistory) -> None:
    folder.parent.mkdir(mode=0o700, exist_ok=True)
    store_file(folder / "orders.json", msgspec.json.encode(history))


def _store(file: Path, pem: bytes, host: str) -> Certificate:
    """Store a new certificate with its key.

    Raises ValueError for a certificate that cannot be served: once stored, it would be ordered again without a pause.
    """
    now = time.time()
    certificate, content = read_certificate(pem, pem)
    if reason := why_unusable(certificate, host, now):
        raise ValueError(reason)
    write_if_accepted(file, with_obtained_at(content, now))
    sync_directory(file.parent)
    return replace(certificate, obtained_at=now)


def write_if_accepted(file: Path, content: bytes) -> None:
    """Replace the file by a chain with its key. It blocks, and raises ValueError if OpenSSL refuses them."""
    tried = write_beside(file, content)
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(tried, password="")
        tried.replace(file)
    except ssl.SSLError as error:
        raise ValueError(f"OpenSSL refuses it: {error.reason or error}") from None
    finally:
        tried.unlink(missing_ok=True)


async def _run(order: Order) -> OrderResult:
    command = (sys.executable, "-P", "-m", "majula.actors.proxy.acme_order")
    pipe = subprocess.PIPE
    data_dir = Path(order.account_file).parents[2]  # DATA_DIR/acme/AUTHORITY/account.key
    env = await asyncio.to_thread(environment_for, order.directory, data_dir)
    process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, env=env)  # noqa: S603, ASYNC220 - as for nginx
    try:
        output, errors = await asyncio.to_thread(_communicate, process, msgspec.json.encode(order))
    finally:
        process.kill()
    if process.returncode:
        said = errors.decode(errors="replace").strip().rpartition("\n")[2]
        return OrderResult(error=f"the order has ended early: {said or f'it was killed, or took more than {_ORDER_S:.0f} s'}")
    return msgspec.json.decode(output, type=OrderResult)


def _communicate(process: subprocess.Popen[bytes], given: bytes) -> tuple[bytes, bytes]:
    try:
        return process.communicate(given, _ORDER_S)
    except subprocess.TimeoutExpired:
        process.kill()
        return process.communicate()
