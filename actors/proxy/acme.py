"""Obtain and renew certificates, one order at a time. Part of the proxy manager; the rules are in `majula.proxy.acme`."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
import time
from collections.abc import Container, Iterable
from functools import partial
from hashlib import blake2s
from pathlib import Path

import msgspec
from msgspec.structs import replace

from majula.actorsystem.actor import MajulaActor
from majula.datadir import decode_stored, load_file, store_file
from majula.errors import ConfigError
from majula.operations import rfc3339
from majula.proxy.acme import CHALLENGE_PATH, CHALLENGE_ROOT, Order, OrderHistory, OrderResult, renewal_at, why_unobtainable
from majula.proxy.certificates import Certificate, read_certificate, read_chain
from majula.proxy.installation import find_obstacle
from majula.proxy.settings import AcmeSettings
from majula.storage import write_file

_ORDER_S = 180.0  # the library waits 90 s for the authority's verdict
_ERROR_CHARACTERS = 600


class AcmeAccount:
    """The orders at one authority. Each has its own folder, so certificates of a staging directory are not kept for good.

    Args:
        has_ended: is set after each order.
    """

    def __init__(self, actor: MajulaActor, settings: AcmeSettings, data_dir: str, nginx_folder: Path, has_ended: asyncio.Event):
        self.settings = settings
        self._actor = actor
        self._has_ended = has_ended
        self._folder = Path(data_dir, "acme", _digest(settings.directory))
        self._challenges = f"{nginx_folder}/{CHALLENGE_ROOT}{CHALLENGE_PATH}"
        self._history = OrderHistory()
        self._hurried: set[str] = set()
        self._task: asyncio.Task[None] | None = None
        self._ordering = ""
        self._obstacle = ""

    async def load(self) -> None:
        """Read the history. Without it the authority still enforces its limits, so a damaged one stops nothing."""
        with contextlib.suppress(ConfigError, OSError):
            self._history = await asyncio.to_thread(_load_history, self._folder)

    def file(self, host: str) -> str:
        """Chain and key are one file, so that they are replaced together."""
        return str(self._folder / f"{host if len(host) <= 200 else _digest(host)}.pem")

    def error(self, host: str) -> str:
        """Why it gets no certificate, or the last order has failed. A user who has asked again waits for the new answer."""
        is_retried = host in self._hurried and self.next_order_at(host, None) <= time.time()
        last = "" if is_retried else self._history.of(host).error
        return why_unobtainable(host, self.settings.directory) or self._obstacle or last

    def next_order_at(self, host: str, certificate: Certificate | None) -> float:
        return max(renewal_at(certificate), self._history.allowed_at(host, is_hurried=host in self._hurried))

    def hurry(self, hosts: Iterable[str]) -> None:
        """End the back-off of these hosts, as far as the limits allow. Their user may have removed the cause."""
        self._hurried.update(host for host in hosts if self._history.of(host).failures and host != self._ordering)

    async def order_next(self, hosts: dict[str, Certificate | None]) -> None:
        """Begin the order that has been due longest. Call it only while nginx serves the challenges."""
        self._obstacle = await asyncio.to_thread(find_obstacle)
        if self._obstacle or self._ordering:
            return
        now = time.time()
        self._history = self._history.not_after(now)
        self._hurried &= hosts.keys()
        possible = (host for host in hosts if not why_unobtainable(host, self.settings.directory))
        due_at, host = min(((self.next_order_at(host, hosts[host]), host) for host in possible), default=(now, ""))
        if host and due_at <= now:
            self._ordering = host
            self._task = self._actor.spawn(self._order(host), name="proxy.order")

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def is_ordering(self) -> bool:
        return bool(self._ordering)

    async def _order(self, host: str) -> None:
        settings, account_file = self.settings, f"{self._folder}/account.key"
        order = Order(host, settings.email, settings.directory, settings.ca_file, account_file, self._challenges, self.file(host))
        self._history = self._history.begun(host, time.time())
        result = OrderResult()
        try:
            await self._save(self._history)  # a disk that cannot take this could not take the certificate either
            result = await _run(order)
            if result.pem:
                await asyncio.to_thread(_store, Path(self.file(host)), result.pem.encode(), host)
        except OSError as error:
            result = replace(result, error=f"the order cannot be made or stored in {self._folder}: {error.strerror}")
        except ValueError as error:
            result = replace(result, error=f"the authority's certificate cannot be used: {error}")
        result = replace(result, error=result.error[:_ERROR_CHARACTERS])
        history = self._history.ended(host, result, time.time())
        with contextlib.suppress(OSError):  # the stored order counts as failed, which only delays the next one
            await self._save(history)
        self._history = history  # only now: `hurry` ignores a user who sees the failure while the order lasts
        self._hurried.discard(host)
        if result.error:
            retry = rfc3339(self._history.allowed_at(host))
            self._actor.event("proxy.order_failed", host=host, reason=result.error, retry=retry)
        else:
            self._actor.event("proxy.certificate_obtained", host=host)
        self._ordering = ""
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


def _store(file: Path, pem: bytes, host: str) -> None:
    if host not in read_certificate(pem, pem)[0].names:
        raise ValueError("it is for another host")
    write_file(file, pem)


async def _run(order: Order) -> OrderResult:
    command = (sys.executable, "-P", "-m", "majula.actors.proxy.acme_order")
    pipe = subprocess.PIPE
    process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe)  # noqa: S603, ASYNC220 - as in `Nginx._start`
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
