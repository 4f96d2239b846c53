"""The certificates of a node's proxies, and their copies for nginx. Part of the proxy manager."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import chain
from pathlib import Path
from typing import Literal, NamedTuple

from msgspec.structs import replace

from majula import findings
from majula.actors.proxy.acme import AcmeAccount, Held, remove_expired, write_if_accepted
from majula.actorsystem.actor import MajulaActor
from majula.findings import Finding
from majula.operations import rfc3339
from majula.proxy.acme import SLOW_S, why_unobtainable
from majula.proxy.certificates import Certificate, covering, is_address, read_certificate, without_name
from majula.proxy.entries import Entries
from majula.proxy.operations import CertificateLine
from majula.proxy.settings import ProxySettings
from majula.storage import read_file

_DAY_S = 86_400.0
_TIDY_S = 3_600.0
_CLOCK_S = 60.0  # by which an authority may be ahead
_NONE = Certificate("", (), 0.0)


class _Refusal(NamedTuple):
    """Why the files of a certificate are not used."""

    reason: str
    is_lost: bool = True
    """The file is gone or damaged. Else the fault is of the machine, and a new certificate would not help."""


class Certificates:
    """The entries of `proxy.certificates`, and with `proxy.acme` one more for each host that they do not cover.

    Args:
        has_changed: is set when the files should be read again.
    """

    def __init__(self, actor: MajulaActor, nginx_folder: Path, settings: ProxySettings, has_changed: asyncio.Event) -> None:
        self._actor = actor
        self._folder = nginx_folder
        self._settings = settings
        self._has_changed = has_changed
        self.usable: dict[str, Certificate] = {}
        """The last usable content of each file, by its path."""
        self.served: dict[str, Certificate] = {}
        """The certificates that nginx has taken."""
        self._refused: dict[str, _Refusal] = {}
        self._hosts: dict[str, list[str]] = {}  # by the file that they get
        self._account: AcmeAccount | None = None
        self._automatic: dict[str, str] = {}  # the file of each host
        self._was_ordering = False
        self._is_taken = True
        self._hindrance = ""  # why nginx serves no challenges
        self._warned_at: dict[tuple[str, float], float] = {}  # by file and expiry
        self._copies: set[str] | None = None
        self._tidy_at = 0.0
        self._other_servers: tuple[str, ...] | None = None  # None: not told yet

    async def read(self, settings: ProxySettings, entries: Entries) -> None:
        """Read all files again."""
        if not self._is_taken:
            self._hindrance = "nginx does not take its configuration"
        self._is_taken = False
        hosts = sorted({host for proxy in entries.proxies.values() for host in proxy.hosts})
        await self._use_account(settings, hosts)
        account = self._account
        self._was_ordering = account is not None and account.is_ordering()
        usable, refused = await asyncio.to_thread(self._read_files, dict(settings.certificates))
        automatic = {}
        if account is not None:
            uncovered = await asyncio.to_thread(_uncovered, hosts, usable)
            automatic = {host: account.file(host) for host in uncovered}
            files = {file: file for file in automatic.values()}
            obtained, damaged = await asyncio.to_thread(self._read_files, files, is_automatic=True)
            usable |= obtained
            refused |= damaged
        for file, refusal in refused.items() - self._refused.items():
            self._actor.event("proxy.certificate_refused", file=file, reason=refusal.reason)
        self._hosts = await asyncio.to_thread(_hosts_by_file, hosts if settings.https else [], usable)
        self._settings = settings
        self._automatic = automatic
        self.usable = usable
        self._refused = refused
        self._warn_of_expiry()
        if self._actor.loop.time() >= self._tidy_at:
            self._tidy_at = self._actor.loop.time() + _TIDY_S
            used = {*automatic.values(), *chain.from_iterable(settings.certificates)}
            await asyncio.to_thread(remove_expired, settings.data_dir, used, time.time())

    async def taken(self, changing: asyncio.Lock, *, has_http: bool) -> None:
        """Note that nginx runs with what was read last.

        Args:
            changing: is held while `nginx -t` tries a change, which may name old copies.
            has_http: the port for challenges is open. Without it an order would fail, and count against the authority's limits.
        """
        self.served = self.usable
        self._is_taken = True
        self._hindrance = "" if has_http else "the port of proxy.http is closed"
        if self._account is not None and has_http and not self._was_ordering:  # its certificate may be newer than the reading
            self._account.other_servers = self._other_servers or ()
            await self._account.order_next(self._obtained())
        copies = {one.copy for one in self.usable.values()}
        if copies != self._copies:
            async with changing:
                await asyncio.to_thread(_remove_other_copies, self._folder, copies)
            self._copies = copies

    def hurry(self, hosts: Iterable[str]) -> None:
        if self._account is not None:
            self._account.hurry(hosts)

    def use_servers(self, others: tuple[str, ...]) -> None:
        """Note which nodes pass challenges on. A new one may be what the failed orders have lacked."""
        former = self._other_servers
        self._other_servers = others
        if former is not None and set(others) - set(former):  # the first list is no news: a restart ends no pause
            self.hurry(self._automatic)
            self._has_changed.set()

    def stop(self) -> None:
        """End the order under way."""
        if self._account is not None:
            self._account.stop()

    def lines(self) -> tuple[CertificateLine, ...]:
        lines = [self._line(file) for file, _ in self._settings.certificates]
        if self._account is not None:
            lines += (self._automatic_line(self._account, host, file) for host, file in self._automatic.items())
        return tuple(lines)

    def findings(self) -> Iterator[Finding]:
        """The certificates that need their user."""
        for one in self.lines():
            if one.state == "unobtainable":
                continue
            name = f"certificate of {one.hosts[0] if one.hosts else one.file}"
            outlook = _outlook(one)
            is_missing = one.state == "pending" and one.file not in self.usable  # else nginx is about to take it
            if one.error:
                yield findings.PROXY_CERTIFICATE_FAILING(f"{name}: {one.error}{outlook}", subject=one.file)
            elif is_missing and one.next_order > rfc3339(time.time() + SLOW_S):
                yield findings.PROXY_CERTIFICATE_FAILING(f"{name}: there is none{outlook}", subject=one.file)
            if one.hosts and one.state in ("expiring", "expired"):
                end = f"it {'ended' if one.state == 'expired' else 'ends'} at {one.expires}"
                yield findings.PROXY_CERTIFICATE_EXPIRING(f"{name}: {end}{outlook}", subject=one.file)

    def _line(self, file: str) -> CertificateLine:
        certificate = self.served.get(file, _NONE)
        refused = self._refused[file].reason if file in self._refused else ""
        now = time.time()
        error = refused or self._why_useless(file, certificate, now)
        hosts = tuple(self._hosts.get(file, ()))
        state_if_missing: Literal["failed", "pending"] = "failed" if error else "pending"
        state = state_if_missing if certificate is _NONE else certificate.state(now)
        return CertificateLine(file, certificate.names, rfc3339(certificate.expires_at), refused, hosts, state, error)

    def _why_useless(self, file: str, one: Certificate, now: float) -> str:
        if now < one.begins_at - _CLOCK_S:
            return f"it is not valid before {rfc3339(one.begins_at)}: check this machine's clock"
        if one is not _NONE and not self._settings.https:
            return "the node has no address for HTTPS: set proxy.https"
        if addresses := [host for host in self._hosts.get(file, ()) if is_address(host)]:
            sent = without_name(chain.from_iterable(self._hosts.values()), self.served.values())
            if sent is not None and (missed := [host for host in addresses if host not in sent.names]):
                return f"visitors of {missed[0]} get the certificate of {sent.names[0]}: put all IP addresses into one"
        return ""

    def _automatic_line(self, account: AcmeAccount, host: str, file: str) -> CertificateLine:
        line = self._line(file)
        line = replace(line, hosts=(host,), error=account.error(host) or line.error)
        if why_unobtainable(host, account.settings.directory):
            return replace(line, state="unobtainable")
        if line.state == "pending" and line.error:
            line = replace(line, state="failed")
        held = self._held(file)
        if held is None or self._hindrance or account.obstacle:
            return replace(line, next_order_reason=self._hindrance or "the error must be removed first")
        at, reason = account.next_order(host, held)
        return replace(line, next_order=rfc3339(max(at, time.time())), next_order_reason=reason)

    def _held(self, file: str) -> Held | None:
        """What the node has of this certificate. None: the fault is of this machine, and an order would not help."""
        refusal = self._refused.get(file)
        if refusal is not None and not refusal.is_lost:
            return None
        return Held(self.usable.get(file), is_lost=refusal is not None)

    def _obtained(self) -> dict[str, Held]:
        """The hosts that an order can help."""
        return {host: held for host, file in self._automatic.items() if (held := self._held(file)) is not None}

    async def _use_account(self, settings: ProxySettings, hosts: list[str]) -> None:
        account = self._account
        wanted = settings.acme
        if account is not None and wanted is not None and account.settings.directory == wanted.directory:
            if account.settings != wanted:
                account.settings = wanted
                account.hurry(hosts)
            return
        self.stop()
        account = None
        if wanted is not None:
            account = AcmeAccount(self._actor, wanted, settings.data_dir, self._folder, self._has_changed)
            await account.load()
        self._account = account

    def _read_files(
        self, files: dict[str, str], *, is_automatic: bool = False
    ) -> tuple[dict[str, Certificate], dict[str, _Refusal]]:
        """The usable certificates, and the reasons of refusals. files: the key of each certificate. It blocks."""
        usable = {}
        refused = {}
        now = time.time()
        for file, key_file in files.items():
            one = self.usable.get(file)
            try:
                one = _copy_certificate(file, key_file, self._folder, is_automatic)
            except OSError as error:
                is_missing = isinstance(error, FileNotFoundError) and error.filename in (file, key_file)
                if one or not (is_automatic and is_missing):
                    refused[file] = _Refusal(f"{error.filename or self._folder}: {error.strerror}", is_missing)
            except ValueError as error:
                refused[file] = _Refusal(str(error))
            if one is not None:
                usable[file] = replace(one, is_current=one.begins_at - _CLOCK_S <= now <= one.expires_at)
        return usable, refused

    def _warn_of_expiry(self) -> None:
        now = self._actor.loop.time()
        self._warned_at = {key: at for key, at in self._warned_at.items() if now < at + _DAY_S}
        for file, one in self.usable.items():
            if one.state(time.time()) != "valid" and (file, one.expires_at) not in self._warned_at:
                self._warned_at[file, one.expires_at] = now
                self._actor.event("proxy.certificate_expiring", file=file, expires=rfc3339(one.expires_at))


def _outlook(line: CertificateLine) -> str:
    """The end of a finding's text. It stays the same while an order is due, although `next_order` moves with the clock."""
    if not line.next_order_reason:
        return ""
    if not line.next_order:
        return f"; no order is made: {line.next_order_reason}"
    if line.next_order <= rfc3339(time.time()):
        return "; the next order is due or under way"
    return f"; the next order is at {line.next_order}: {line.next_order_reason}"


def _uncovered(hosts: list[str], usable: dict[str, Certificate]) -> list[str]:
    current = [one for one in usable.values() if one.is_current]
    return [host for host in hosts if covering(host, current) is None]


def _hosts_by_file(hosts: list[str], usable: dict[str, Certificate]) -> dict[str, list[str]]:
    files = {one.copy: file for file, one in usable.items()}
    found: dict[str, list[str]] = {}
    for host in hosts:
        if one := covering(host, usable.values()):
            found.setdefault(files[one.copy], []).append(host)
    return found


_parsed = lru_cache(maxsize=1_024)(read_certificate)  # the files are read every few seconds, and seldom change


def _copy_certificate(file: str, key_file: str, folder: Path, is_automatic: bool) -> Certificate:
    found, content = _parsed(Path(file).read_bytes(), Path(key_file).read_bytes(), is_automatic)
    if read_file(folder / found.copy) != content:
        write_if_accepted(folder / found.copy, content)  # else nginx might refuse its whole configuration
    return found


def _remove_other_copies(folder: Path, used: set[str]) -> None:
    for copy in folder.glob("*.pem"):
        if copy.name not in used:
            copy.unlink(missing_ok=True)
