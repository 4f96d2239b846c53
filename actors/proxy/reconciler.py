"""This part of the proxy manager makes nginx serve the stored entries.

One task works in rounds. Each round renders the configuration, and starts or reloads nginx if it does not run with that text.
So changes that come together share a reload, and the same task restarts an nginx that has ended or was updated.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable, Iterator, Set
from hashlib import blake2s
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from majula import findings
from majula.actors.io.waiting import until_set
from majula.actors.proxy.authorities import Authorities, needs_authorities
from majula.actors.proxy.certificates import Certificates
from majula.actors.proxy.nginx import Nginx
from majula.actors.proxy.passwords import write_password_files
from majula.actors.proxy.ports import Ports
from majula.actors.proxy.store import EntryStore
from majula.actors.proxy.targets import Targets, checking_context
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.sockets import RETRY_S
from majula.errors import InvalidRequest, Unavailable
from majula.findings import Finding
from majula.proxy.directives import Machine
from majula.proxy.entries import Entries
from majula.proxy.installation import NO_NGINX, find_nginx
from majula.proxy.nginx import configuration
from majula.proxy.operations import Proxy
from majula.proxy.settings import ProxySettings

# Two rounds, and so two reloads, begin at least this far apart.
_MIN_INTERVAL_S = 0.2
# Without any change, a round runs after this time, to read the certificates and to look for a missing or updated nginx.
_IDLE_INTERVAL_S = 5.0


class _Rendered(NamedTuple):
    """A configuration of nginx, with the inputs from which it was made."""

    inputs: object
    text: str
    revision: str


class NginxReconciler:
    """The reconciler runs nginx, and provides the ports and files that it needs.

    Args:
        on_served: gets the entries each time nginx has taken a new configuration.
    """

    def __init__(
        self,
        actor: MajulaActor,
        *,
        settings: Callable[[], ProxySettings],
        store: EntryStore,
        targets: Targets,
        on_served: Callable[[Entries], None],
    ) -> None:
        self._actor = actor
        self._settings = settings
        self._store = store
        self._targets = targets
        self._on_served = on_served

        # The task runs the rounds. It stays None on a node that has no address for proxies.
        self._task: asyncio.Task[None] | None = None
        self._is_due = asyncio.Event()
        # This future gets the problem of the next round to begin.
        self._next_result: asyncio.Future[str] = actor.loop.create_future()

        self.ports = Ports(actor.run_dir, settings())
        self.nginx = Nginx(Path(actor.run_dir), self.ports.sockets, has_ended=self._is_due)
        self.certificates = Certificates(actor, self.nginx.folder, settings(), has_changed=self._is_due)
        self._authorities = Authorities(self.nginx.folder)

        self._machine = Machine(actor.run_dir, is_root=os.geteuid() == 0, ca_file="")
        # Threads share this cache, so it is replaced as a whole.
        self._last_rendered = _Rendered(inputs=None, text="", revision="")
        # These are the proxies of all configurations with which nginx may be running.
        self._maybe_served: set[str] = set()

        self.served = store.entries
        """The entries that nginx has taken last. Until it has taken any, they are those with which the actor has started."""
        self.problem = ""
        """Why the last round has failed. It is empty after a success."""

    async def start(self) -> None:
        """Take the ports, end the nginx of an earlier start of the actor, and begin the rounds."""
        if await asyncio.to_thread(find_nginx):
            await self.ports.take()
        else:
            await self.ports.take(obstacle=NO_NGINX)
        await asyncio.to_thread(self.nginx.end_predecessor)
        self._task = self._actor.spawn(self._run_rounds(), name="proxy.apply")

    def stop(self) -> None:
        """End the rounds. nginx keeps running, but is not started again."""
        if self._task is not None:
            self._task.cancel()

    def request_round(self) -> None:
        self._is_due.set()

    async def until_applied(self) -> str:
        """Wait for a new round. Return why nginx has not taken the stored entries, or an empty string if it has."""
        if self._task is None:
            return ""
        self.request_round()
        return await asyncio.shield(self._next_result)  # Other callers wait for the same future.

    async def until_removed(self, names: Set[str]) -> None:
        """Wait until nginx has dropped these removed proxies. Raise Unavailable if it may still serve one."""
        problem = await self.until_applied()
        if problem and any(self.may_serve(name) for name in names):
            raise Unavailable(f"it is removed, but nginx still serves it: {problem}", retry_after_s=1.0)

    def may_serve(self, name: str) -> bool:
        """Return whether nginx may be running with a configuration that has this proxy."""
        return name in self._maybe_served

    async def validate(self, entries: Entries, changed: Proxy) -> None:
        """Try entries with `nginx -t` before they are stored. The caller must hold the store's lock `changing`.

        Raises:
            InvalidRequest: nginx refuses them, or the changed proxy needs certificate authorities that cannot be used.
            Unavailable: the test could not be run.
        """
        if _any_needs_authorities(entries):
            await self._read_authorities()
        if needs_authorities(changed) and self._authorities.problem:
            raise InvalidRequest(f"nothing was changed: {self._authorities.problem}")
        rendered = await asyncio.to_thread(self._render, entries, self._machine)
        if problem := await self.nginx.test(rendered.text):
            raise InvalidRequest(f"nothing was changed: {problem}")

    def findings(self) -> Iterator[Finding]:
        if self.problem:
            yield findings.NGINX_FAILING(self.problem)
        if problem := self.nginx.update_problem:
            yield findings.NGINX_OUTDATED(
                f"the former nginx serves on after an update, and a restart would end the sites: {problem}"
            )
        if self.nginx.is_running and self._machine.is_root:
            yield findings.NGINX_AS_ROOT("the workers of nginx run as root, so a fault in nginx gives a visitor the machine")
        if self._authorities.problem and _any_needs_authorities(self._store.entries):
            yield findings.PROXY_AUTHORITIES_UNUSABLE(self._authorities.problem)
        yield from self.certificates.findings()

    # --- rounds

    async def _run_rounds(self) -> None:
        loop = self._actor.loop
        while True:
            began_at = loop.time()
            await self._run_round()
            await asyncio.sleep(began_at + _MIN_INTERVAL_S - loop.time())
            if self.ports.closed and not self.problem:
                await until_set(self._is_due, RETRY_S)
            else:
                await until_set(self._is_due, _IDLE_INTERVAL_S)

    async def _run_round(self) -> None:
        self._is_due.clear()
        result = self._next_result
        self._next_result = self._actor.loop.create_future()  # Later changes wait for the next round.

        problem = ""
        try:
            await self._apply(self._store.entries)
            await self.certificates.taken(self._store.changing, has_http=not self.ports.why_closed("http"))
        except Unavailable as error:
            problem = error.message

        await asyncio.to_thread(self.nginx.keep_pid_file)
        if not self.nginx.is_running:
            self._maybe_served.clear()
        if problem and problem != self.problem:
            self._actor.event("proxy.failed", reason=problem)
        self.problem = problem
        result.set_result(problem)

    async def _apply(self, entries: Entries) -> None:
        """Make nginx serve these entries, or raise Unavailable."""
        await self._prepare_files(entries)
        await self._choose_program(entries)
        await self._open_ports(entries)

        machine = self._machine  # `validate` may replace it during the awaits below.
        rendered = await asyncio.to_thread(self._render, entries, machine)
        await self._targets.issue_permit()
        if rendered.text == self.nginx.text and not self.nginx.is_in_doubt and not self.nginx.is_update_due:
            self._maybe_served = set(entries.proxies)
            return

        await self._start_or_reload(entries, rendered)
        if machine.ca_file:
            async with self._store.changing:
                await asyncio.to_thread(self._authorities.remove_old_copies, machine.ca_file)

    async def _choose_program(self, entries: Entries) -> None:
        """Render for the installed nginx if none runs, or if it is an update that takes these entries."""
        is_outdated = await self.nginx.look_for_update()
        if self.nginx.text and not is_outdated:
            return
        version = await asyncio.to_thread(self.nginx.installed_version)
        if is_outdated:
            rendered = await asyncio.to_thread(self._render, entries, replace(self._machine, nginx_version=version))
            await self.nginx.try_update(rendered.text)
        if not self.nginx.update_problem:
            self._machine = replace(self._machine, nginx_version=version)

    async def _start_or_reload(self, entries: Entries, rendered: _Rendered) -> None:
        is_reload = bool(self.nginx.text) and not self.nginx.is_update_due

        # The sockets of new targets must be open before nginx uses them.
        await self._targets.open()
        # If the reload fails, nginx may be running with either configuration.
        self._maybe_served.update(entries.proxies)
        async with self._closing_ports_on_failure():
            await self.nginx.apply(rendered.text, rendered.revision)
        self._maybe_served = set(entries.proxies)

        if is_reload:
            self._actor.event("proxy.reloaded", revision=rendered.revision)
        else:
            self._actor.event("proxy.started", revision=rendered.revision)
        self.served = entries
        self._on_served(entries)

        # The sockets of old targets may close only after nginx has stopped using them.
        self._targets.use(entries, self._store.entries)
        await self._targets.open()

    # --- ports

    async def _open_ports(self, entries: Entries) -> None:
        """Take the sockets that have become free. If a failure of nginx has closed them, it must pass its test first."""
        if self.nginx.update_problem:  # Only a new master could serve them.
            return
        if self.ports.closed and self.ports.obstacle:
            rendered = await asyncio.to_thread(self._render, entries, self._machine)
            async with self._closing_ports_on_failure():
                if problem := await self.nginx.test(rendered.text):
                    raise Unavailable(problem)
        with contextlib.suppress(OSError):  # The main process is stalled. The next round asks again.
            await self.ports.take()

    @contextlib.asynccontextmanager
    async def _closing_ports_on_failure(self) -> AsyncIterator[None]:
        """If the block fails, close the ports that nginx does not serve, where visitors would wait in vain."""
        try:
            yield
        except Unavailable as error:
            await self.ports.close_except(self.nginx.served, error.message)
            raise

    # --- files

    async def _prepare_files(self, entries: Entries) -> None:
        """Provide the certificates, authorities and passwords that the configuration will name."""
        await self.certificates.read(self._settings(), entries)
        if _any_needs_authorities(entries):
            async with self._store.changing:
                await self._read_authorities()
        await asyncio.to_thread(write_password_files, self.nginx.folder, self.served, entries)

    async def _read_authorities(self) -> None:
        """Read the certificate authorities for nginx and the health checks. The caller must hold the store's lock `changing`."""
        authorities = self._authorities
        try:
            await asyncio.to_thread(authorities.read, self._settings().ca_file)
            if authorities.file != self._machine.ca_file:
                self._targets.verifying = await asyncio.to_thread(checking_context, authorities.whole)
        except OSError as error:
            raise Unavailable(f"the authorities cannot be copied to run_dir: {error.strerror}") from None
        self._machine = replace(self._machine, ca_file=authorities.file, ca_folder=authorities.folder)

    def _render(self, entries: Entries, machine: Machine) -> _Rendered:
        """Render the configuration of nginx. This blocks, so it runs in a thread."""
        import crossplane  # noqa: PLC0415  # A node without proxies does not load it.

        machine = self._targets.routed(machine)
        machine = replace(machine, closed=tuple(self.ports.closed))
        proxies = list(entries.proxies.values())
        certificates = list(self.certificates.usable.values())
        inputs = (proxies, certificates, self._settings(), machine)
        cached = self._last_rendered
        if cached.inputs == inputs:
            return cached

        # The configuration contains its own revision, so the hash is taken with an empty one.
        encoded = msgspec.msgpack.encode(configuration(*inputs, revision=""))
        revision = blake2s(encoded, digest_size=8).hexdigest()
        text = crossplane.build(configuration(*inputs, revision=revision)) + "\n"
        rendered = _Rendered(inputs, text, revision)
        self._last_rendered = rendered
        return rendered


def _any_needs_authorities(entries: Entries) -> bool:
    return any(needs_authorities(proxy) for proxy in entries.proxies.values())
