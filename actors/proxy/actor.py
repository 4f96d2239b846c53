"""The proxy manager: it stores proxies and mapped paths, and keeps nginx, the tunnel actor and the gateways in step with them.

A change is checked, tried with `nginx -t` and stored. One task then applies whatever is stored, so changes that come together
share a reload, and the same task starts an nginx that has ended. The rules are in `majula.proxy`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Awaitable, Iterator, Set
from hashlib import blake2s
from itertools import islice
from pathlib import Path

import msgspec
from msgspec.structs import replace

from majula import findings, roles
from majula.actors.io.access_file import AccessFile
from majula.actors.io.waiting import until_set
from majula.actors.proxy.authorities import Authorities, needs_authorities
from majula.actors.proxy.certificates import Certificates
from majula.actors.proxy.direct_dials import Withdrawal
from majula.actors.proxy.mapped_paths import MappedPaths
from majula.actors.proxy.nginx import Nginx
from majula.actors.proxy.passwords import write_password_files
from majula.actors.proxy.ports import Ports
from majula.actors.proxy.sites import SiteClaim, Sites
from majula.actors.proxy.store import EntryStore
from majula.actors.proxy.targets import Targets, checking_context
from majula.actors.proxy.trial_visit import try_as_visitor
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.actorsystem.sockets import RETRY_S
from majula.auth.withdrawal import Withdrawals
from majula.errors import InvalidRequest, NotFound, PermissionDenied, Unavailable
from majula.findings import Finding
from majula.messages.base import Address, Message, Role
from majula.messages.operations import Caller, SessionEnded, SessionRenewed
from majula.messages.proxy import DialFailed, NodeChanged, ProxyStops
from majula.operations import rfc3339
from majula.proxy import operations
from majula.proxy.certificates import covering
from majula.proxy.directives import Machine
from majula.proxy.entries import Entries, checked_mapping, checked_proxy, target_socket
from majula.proxy.health import Health, outages
from majula.proxy.installation import NO_NGINX, find_nginx, find_obstacle
from majula.proxy.nginx import configuration, needs_https, origin
from majula.proxy.operations import (
    CertificatesAnswer,
    MappedPath,
    MappingsAnswer,
    NginxAnswer,
    ProxiesAnswer,
    ProxiesRequest,
    Proxy,
    ProxyLine,
    ProxyRemoveRequest,
    ProxySetRequest,
    ProxyTraffic,
    ServeRequest,
    SiteChange,
    SiteCheck,
    SiteLine,
    SiteRequest,
)
from majula.proxy.passwords import hash_password
from majula.proxy.settings import ProxySettings
from majula.proxy.sites import own_site
from majula.proxy.traffic import series
from majula.proxy.visitor_log import split_log

_CHANGING = Bound(64, "too many changes of proxies wait")
_CHECKING = Bound(64, "too many checks of sites are under way")
_RELOAD_S = 0.2  # between two reloads
_FILES_S = 5.0  # between two looks at the certificates, or for a missing nginx
_MOST_SERIES = 2_000  # they travel with each answer to the supervisor


class ProxyManagerActor(MajulaActor):
    """Role `proxy_manager`."""

    config_type = ProxySettings
    ends_its_host = True

    async def on_start(self, config: ProxySettings) -> None:
        self._settings = config
        self._store = EntryStore(self, Path(config.data_dir), self._entries_changed)
        await self._store.load()
        self._served = self._store.entries
        self._is_due = asyncio.Event()
        self._applied: asyncio.Future[str] = self.loop.create_future()
        self._problem = ""
        self._maybe_served: set[str] = set()  # the proxies of all configurations that nginx may be running with
        self._traffic: dict[str, ProxyTraffic] = {}
        self._machine = Machine(self.run_dir, os.geteuid() == 0, ca_file="")
        self._rendered: tuple[object, str, str] = (None, "", "")
        self._targets = Targets(self, config.tunnel, self._until_applied)
        self._rerouting: asyncio.Task[None] | None = None
        self._mapped = MappedPaths(self, self._store, self._targets, self._try_target)
        self._sites = Sites(self, self._store, self._set_proxy, self._until_removed)
        self._entries_changed()
        self._ports = Ports(self.run_dir, config)
        self._nginx = Nginx(Path(self.run_dir), self._ports.sockets, self._is_due)
        self._certificates = Certificates(self, self._nginx.folder, config, self._is_due)
        self._authorities = Authorities(self._nginx.folder)
        self._visitor_log = AccessFile(self, "sites.log", config.access_log)
        self._tasks: list[asyncio.Task[None]] = []
        if config.sockets:
            await self._ports.take("" if await asyncio.to_thread(find_nginx) else NO_NGINX)
            await asyncio.to_thread(self._nginx.end_predecessor)
            self._tasks = [self.spawn(self._keep_applying(), name="proxy.apply"), self.spawn(self._count(), name="proxy.log")]

    def on_settings(self, config: ProxySettings) -> None:
        has_new_options = config != replace(self._settings, tunnel=config.tunnel)
        self._settings = config
        self._is_due.set()
        self._visitor_log.apply_settings(config.access_log)
        has_new_routes, withdrawal = self._targets.apply_settings(config.tunnel)
        if has_new_options or has_new_routes:
            self._rerouting = self.spawn(self._reroute(withdrawal), name="proxy.reroute")

    def settings_in_force(self) -> Awaitable[None] | None:
        return self._rerouting

    async def _reroute(self, withdrawal: Withdrawal | None) -> None:
        await self._until_applied()
        if withdrawal is not None:
            await withdrawal.carry_out(self._nginx.master_pids)

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        if role == roles.TUNNEL:
            if address is not None:
                self._targets.send_sockets()
            self._is_due.set()  # a change may have failed for want of it
        self._mapped.role_changed(role, address, incarnation)

    def on_message(self, message: Message, sender: Address) -> None:
        if isinstance(message, DialFailed):
            self._targets.suspect(message)
        elif isinstance(message, NodeChanged):
            self._targets.node_changed(message.node)
        elif isinstance(message, SessionEnded):
            self._mapped.session_ended(message.session)
        elif isinstance(message, SessionRenewed):
            self.spawn(self._mapped.session_renewed(message), name="proxy.session_renewed")
        else:
            self._mapped.receive(message, sender)

    def on_writable(self, target: Address) -> None:
        self._mapped.writable(target)

    def on_deadline(self, deadline: float) -> None:
        self._mapped.on_timer(deadline)

    async def on_withdrawal(self, withdrawals: Withdrawals) -> None:
        await asyncio.gather(self._mapped.withdraw(withdrawals), self._sites.withdraw(withdrawals))

    async def on_drain(self, deadline: float) -> None:
        """Let nginx finish its requests. The tunnel actor ends the WebSockets that it carries."""
        for task in self._tasks:
            task.cancel()
        self._certificates.stop()
        self.send_role(roles.TUNNEL, ProxyStops())
        halfway_at = (self.loop.time() + deadline) / 2
        await self._nginx.finish(self._targets.followed_endpoints(), others_until=halfway_at)

    async def on_stop(self) -> None:
        for task in self._tasks:  # else they would start nginx again
            task.cancel()
        self._targets.close()
        await self._read_log()
        await self._nginx.close()
        await self._visitor_log.flush()

    def statistics(self) -> dict[str, int | float | str]:
        down = sum(not one.is_up for one in self._targets.health.values())
        found = {"proxies": len(self._store.entries.proxies), "targets_down": down, "nginx_runs": int(bool(self._nginx.text))}
        return {**found, **self._mapped.statistics(), **self._series()}

    def findings(self) -> Iterator[Finding]:
        if self._problem:
            yield findings.NGINX_FAILING(self._problem)
        if self._nginx.is_running and self._machine.is_root:
            yield findings.NGINX_AS_ROOT("the workers of nginx run as root, so a fault in nginx gives a visitor the machine")
        if self._authorities.problem and any(map(needs_authorities, self._store.entries.proxies.values())):
            yield findings.PROXY_AUTHORITIES_UNUSABLE(self._authorities.problem)
        yield from self._certificates.findings()
        yield from self._visitor_log.findings()
        if self._settings.sockets:  # else no visitor comes
            yield from outages(self._targets.health)

    def _series(self) -> dict[str, float]:
        """The metrics with labels."""
        found = {f"certificate_expiry_seconds|{file}": one.expires_at for file, one in self._certificates.usable.items()}
        for name, traffic in self._traffic.items():
            found |= series(traffic, name)
        for one in self._targets.health.values():
            labels = f"{one.proxy.name}|{one.target.node}|{one.target.url}"
            found |= {f"target_healthy|{labels}": int(one.is_up), **series(one.traffic, labels, "target_")}
        return dict(islice(found.items(), _MOST_SERIES), series_left_out=max(0, len(found) - _MOST_SERIES))

    # --- proxies

    @serves(operations.SET, bound=_CHANGING)
    async def set_proxy(self, request: ProxySetRequest, caller: Caller) -> ProxyLine:
        return await self._set_proxy(request, caller, None)

    async def _set_proxy(self, request: ProxySetRequest, caller: Caller, claim: SiteClaim | None) -> ProxyLine:
        proxy = checked_proxy(request, self.node_id)
        hashed = request.password and await asyncio.to_thread(hash_password, request.password, os.urandom(6))
        self._require_addresses()
        errors = await asyncio.gather(*(self._try_target(proxy.name, target.node, target.url) for target in proxy.targets))
        async with self._store.changing:
            entries = self._store.entries.with_proxy(proxy, hashed)
            if claim is not None:
                entries = claim(self._store.entries, entries)
            if any(map(needs_authorities, entries.proxies.values())):
                await self._read_authorities()
            if needs_authorities(proxy) and self._authorities.problem:
                raise InvalidRequest(f"nothing was changed: {self._authorities.problem}")
            if problem := await self._nginx.test((await asyncio.to_thread(self._render, entries, self._machine))[0]):
                raise InvalidRequest(f"nothing was changed: {problem}")
            if not request.dry_run:
                await self._store.save(entries)
                for target in proxy.targets:
                    self._targets.check_now(target_socket(proxy, target))
                detail = {"name": proxy.name, "hosts": proxy.hosts, "by": caller.client_id}
                self.audit(caller.who, (operations.SERVE if claim else operations.SET).name, detail)
        if not request.dry_run:
            self._certificates.hurry(proxy.hosts)
            if problem := await self._until_applied() or self._why_closed(proxy):
                raise Unavailable(f"the proxy is stored, but not served yet: {problem}", retry_after_s=1.0)
        return self._line(proxy, [Health(proxy, target, error) for target, error in zip(proxy.targets, errors, strict=True)])

    @serves(operations.REMOVE, bound=_CHANGING)
    async def remove_proxy(self, request: ProxyRemoveRequest, caller: Caller) -> None:
        async with self._store.changing:
            if request.name in self._store.entries.proxies:
                await self._store.save(self._store.entries.without(proxy=request.name))
                self.audit(caller.who, operations.REMOVE.name, {"name": request.name, "by": caller.client_id})
            elif request.name not in self._maybe_served:
                raise NotFound(f"there is no proxy {request.name!r}: `majula proxies list` shows them", name=request.name)
        await self._until_removed({request.name})

    @serves(operations.LIST)
    def list_proxies(self, request: ProxiesRequest, caller: Caller) -> ProxiesAnswer:
        lines = []
        for proxy in self._store.entries.proxies.values():
            health = [self._targets.health[target_socket(proxy, target)] for target in proxy.targets]
            lines.append(self._line(proxy, health))
        problem = self._problem or "; ".join(self._ports.closed.values())
        if lines and not self._settings.sockets:
            problem = "the ports for visitors are closed: `majula proxies enable` opens them"
        return ProxiesAnswer(tuple(lines), problem)

    @serves(operations.CONFIG)
    def show_configuration(self, request: ProxiesRequest, caller: Caller) -> NginxAnswer:
        self._require_addresses()
        if not self._nginx.text:
            raise Unavailable(self._problem or "nginx is starting", retry_after_s=1.0)
        return NginxAnswer(self._nginx.text)

    @serves(operations.CERTIFICATES)
    async def list_certificates(self, request: ProxiesRequest, caller: Caller) -> CertificatesAnswer:
        obstacle = await asyncio.to_thread(find_obstacle) if self._settings.acme else ""
        return CertificatesAnswer(self._certificates.lines(), obstacle)

    def _require_addresses(self) -> None:
        if not self._settings.sockets:
            raise NotFound("this node has no address for proxies: run `majula proxies enable` there")

    async def _try_target(self, name: str, node: str, url: str) -> str:
        """Connect to a new target, and return its problem. A service that is merely away is accepted."""
        outcome = await self._targets.connect(name, node, url)
        if outcome.code == PermissionDenied.code:
            raise InvalidRequest(outcome.problem, parameter="targets")
        return outcome.problem

    def _schemes(self, proxy: Proxy) -> dict[str, str]:
        """The scheme by which each host is served. A host that waits for its certificate is left out."""
        settings, found = self._settings, {}
        for host in proxy.hosts:
            if settings.https and covering(host, self._certificates.served.values()):
                found[host] = "https"
            elif settings.http and not needs_https(proxy, host, settings):
                found[host] = "http"
        return found

    def _why_closed(self, proxy: Proxy) -> str:
        """Why a port that its visitors need is closed; empty: none is."""
        return "; ".join(filter(None, map(self._ports.why_closed, sorted(set(self._schemes(proxy).values())))))

    def _line(self, proxy: Proxy, targets: list[Health]) -> ProxyLine:
        schemes = self._schemes(proxy)
        urls = (
            origin(one, host, self._settings) + proxy.path for host, one in schemes.items() if not self._ports.why_closed(one)
        )
        certificates = (covering(host, self._certificates.served.values()) for host, one in schemes.items() if one == "https")
        expires = rfc3339(min((one.expires_at for one in certificates if one), default=0.0))
        traffic = self._traffic.get(proxy.name) or ProxyTraffic()
        return ProxyLine(proxy.name, tuple(urls), tuple(one.line() for one in targets), traffic, expires, proxy)

    def _entries_changed(self) -> None:
        self._targets.use(self._served, self._store.entries)
        self._mapped.publish()

    # --- sites

    @serves(operations.SERVE, bound=_CHANGING)
    async def serve_site(self, request: ServeRequest, caller: Caller) -> SiteChange:
        return await self._sites.serve(request, caller)

    @serves(operations.UNSERVE, bound=_CHANGING)
    async def remove_site(self, request: SiteRequest, caller: Caller) -> SiteChange:
        return await self._sites.remove(request.host, caller)

    @serves(operations.SITE)
    async def show_site(self, request: SiteRequest, caller: Caller) -> SiteLine:
        self._require_addresses()
        proxy = own_site(self._store.entries, request.host, caller.who)
        target = proxy.targets[0]
        name = target_socket(proxy, target)
        health = self._targets.health[name]
        tried = await self._targets.connect(proxy.name, target.node, target.url)
        error = tried.problem
        self._targets.check_now(name)  # so that the status agrees with this answer
        if not error and not health.is_up and health.speaks_in_checks:
            error = health.line().error
        certificate = next((line for line in self._certificates.lines() if request.host in line.hosts), None)
        certificate_state = certificate.state if certificate else ""
        certificate_error = certificate.error if certificate else ""
        is_served = self._nginx.text and proxy.name in self._served.proxies
        problem = self._problem or self._why_closed(proxy)
        if not problem and not is_served:
            problem = "nginx is starting"
        url = next(iter(self._line(proxy, []).urls), "")
        return SiteLine(url, proxy.user, error, certificate_state, certificate_error, problem)

    @serves(operations.CHECK_SITE, bound=_CHECKING)
    async def check_site(self, request: SiteRequest, caller: Caller) -> SiteCheck:
        self._require_addresses()
        proxy = own_site(self._store.entries, request.host, caller.who)
        endpoint = self._targets.endpoint(target_socket(proxy, proxy.targets[0]))
        scheme = self._schemes(proxy).get(request.host, "https")
        return await try_as_visitor(endpoint, proxy, origin(scheme, request.host, self._settings))

    async def _until_removed(self, names: Set[str]) -> None:
        if (problem := await self._until_applied()) and not names.isdisjoint(self._maybe_served):
            raise Unavailable(f"it is removed, but nginx still serves it: {problem}", retry_after_s=1.0)

    # --- nginx

    def _render(self, entries: Entries, machine: Machine) -> tuple[str, str]:
        """The configuration of nginx, and its revision. It blocks."""
        import crossplane  # noqa: PLC0415  # a node without proxies does not load it

        machine = replace(self._targets.routed(machine), closed=tuple(self._ports.closed))
        parts = (list(entries.proxies.values()), list(self._certificates.usable.values()), self._settings, machine)
        rendered = self._rendered
        if rendered[0] != parts:
            revision = blake2s(msgspec.msgpack.encode(configuration(*parts, "")), digest_size=8).hexdigest()
            rendered = self._rendered = (parts, crossplane.build(configuration(*parts, revision)) + "\n", revision)
        return rendered[1:]

    async def _until_applied(self) -> str:
        """Why nginx has not taken what is stored; empty: it has."""
        if not self._tasks:
            return ""
        self._is_due.set()
        return await asyncio.shield(self._applied)

    async def _keep_applying(self) -> None:
        while True:
            began_at = self.loop.time()
            self._is_due.clear()
            applied = self._applied
            self._applied = self.loop.create_future()  # later changes wait for the next round
            problem = ""
            try:
                await self._apply(self._store.entries)
                await self._certificates.taken(self._store.changing, has_http=not self._ports.why_closed("http"))
            except Unavailable as error:
                problem = error.message
            if not self._nginx.is_running:
                self._maybe_served.clear()
            if problem not in ("", self._problem):
                self.event("proxy.failed", reason=problem)
            self._problem = problem
            applied.set_result(problem)
            await asyncio.sleep(began_at + _RELOAD_S - self.loop.time())
            await until_set(self._is_due, RETRY_S if self._ports.closed and not problem else _FILES_S)

    async def _apply(self, entries: Entries) -> None:
        """Let nginx serve these entries. New sockets open before nginx uses them, and old ones close after it has stopped to."""
        await self._certificates.read(self._settings, entries)
        if any(map(needs_authorities, entries.proxies.values())):
            async with self._store.changing:
                await self._read_authorities()
        await asyncio.to_thread(write_password_files, self._nginx.folder, self._served, entries)
        if not self._nginx.text:  # a running master stays at its version when the program is upgraded
            version = await asyncio.to_thread(self._nginx.installed_version)
            self._machine = replace(self._machine, nginx_version=version)
        await self._open_ports(entries)
        ca_file = self._machine.ca_file
        text, revision = await asyncio.to_thread(self._render, entries, self._machine)
        await self._targets.issue_permit()
        if text == self._nginx.text and not self._nginx.is_in_doubt:
            self._maybe_served = set(entries.proxies)
            return
        is_start = not self._nginx.text
        await self._targets.open()
        self._maybe_served.update(entries.proxies)
        async with self._closing_at_failure():
            await self._nginx.apply(text, revision)
        self._maybe_served = set(entries.proxies)
        self.event("proxy.started" if is_start else "proxy.reloaded", revision=revision)
        self._served = entries
        self._traffic = {name: self._traffic.get(name) or ProxyTraffic() for name in entries.proxies}
        self._targets.use(entries, self._store.entries)
        await self._targets.open()
        if ca_file:
            async with self._store.changing:
                await asyncio.to_thread(self._authorities.remove_old_copies, ca_file)

    async def _open_ports(self, entries: Entries) -> None:
        """Take the sockets that have become free. After a failure of nginx, only when it passes its test again."""
        if self._ports.closed and self._ports.obstacle:
            text, _ = await asyncio.to_thread(self._render, entries, self._machine)
            async with self._closing_at_failure():
                if problem := await self._nginx.test(text):
                    raise Unavailable(problem)
        with contextlib.suppress(OSError):  # the main process is stalled; the next round asks again
            await self._ports.take()

    @contextlib.asynccontextmanager
    async def _closing_at_failure(self) -> AsyncIterator[None]:
        try:
            yield
        except Unavailable as error:
            await self._ports.close_except(self._nginx.served, error.message)
            raise

    async def _read_authorities(self) -> None:
        """Read the certificate authorities, for nginx and the checks alike. The caller holds `changing`. Raises Unavailable."""
        authorities = self._authorities
        try:
            await asyncio.to_thread(authorities.read, self._settings.ca_file)
            if authorities.file != self._machine.ca_file:
                self._targets.verifying = await asyncio.to_thread(checking_context, authorities.whole)
        except OSError as error:
            raise Unavailable(f"the authorities cannot be copied to run_dir: {error.strerror}") from None
        self._machine = replace(self._machine, ca_file=authorities.file, ca_folder=authorities.folder)

    async def _count(self) -> None:
        while True:
            await asyncio.sleep(1.0)
            await self._read_log()

    async def _read_log(self) -> None:
        with contextlib.suppress(OSError):  # the next round tries again
            traffic, visitors = split_log(await asyncio.to_thread(self._nginx.read_log))
            self._targets.count(traffic, self._traffic)
            self._visitor_log.add(visitors)

    # --- mapped paths

    @serves(operations.MAPPINGS)
    def list_mappings(self, request: ProxiesRequest, caller: Caller) -> MappingsAnswer:
        return MappingsAnswer(
            tuple(sorted((one.entry for one in self._store.entries.mappings.values()), key=lambda one: one.path))
        )

    @serves(operations.MAP, bound=_CHANGING)
    async def map_path(self, request: MappedPath, caller: Caller) -> operations.MappingAnswer:
        entry = checked_mapping(request, self.node_id)
        if not self._settings.has_open_gateway:
            raise InvalidRequest("only gateways with auth: none serve mapped paths, and this node has none: use proxies.set")
        problem = await self._mapped.add(entry, caller)
        return operations.MappingAnswer(entry.path, entry.to, entry.url, entry.args, problem)

    @serves(operations.UNMAP, bound=_CHANGING)
    async def unmap_path(self, request: MappedPath, caller: Caller) -> None:
        await self._mapped.remove(request, caller)
