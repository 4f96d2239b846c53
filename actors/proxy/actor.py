"""The proxy manager stores proxies and mapped paths, and keeps nginx, the tunnel actor and the gateways in step with them.

This module answers the operations of clients. It checks a change, tries it with `nginx -t`, stores it, and waits until
`reconciler` has made nginx serve it. The rules are in `majula.proxy`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Iterator
from itertools import islice
from pathlib import Path

from msgspec.structs import replace
from thespian.actors import ActorAddress

from majula import roles
from majula.actors.io.access_file import AccessFile
from majula.actors.proxy.challenges import Challenges
from majula.actors.proxy.direct_dials import Withdrawal
from majula.actors.proxy.mapped_paths import MappedPaths
from majula.actors.proxy.reconciler import NginxReconciler
from majula.actors.proxy.sites import SiteClaim, Sites
from majula.actors.proxy.store import EntryStore
from majula.actors.proxy.targets import Targets
from majula.actors.proxy.trial_visit import try_as_visitor
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.auth.withdrawal import Withdrawals
from majula.errors import InvalidRequest, NotFound, PermissionDenied, Unavailable
from majula.findings import PROXY_WITHOUT_HTTPS, Finding
from majula.messages.base import Address, Message, Role
from majula.messages.link import ServersChanged
from majula.messages.operations import Caller, SessionEnded, SessionRenewed
from majula.messages.proxy import DialFailed, NodeChanged, Outcome, ProxyStops
from majula.operations import rfc3339
from majula.proxy import operations
from majula.proxy.certificates import covering
from majula.proxy.entries import Entries, checked_mapping, checked_proxy, target_socket
from majula.proxy.health import Health, outages
from majula.proxy.installation import find_obstacle
from majula.proxy.nginx import needs_https, origin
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

_LOG_INTERVAL_S = 1.0
# The series of metrics are limited because they travel with each answer to the supervisor.
_MAX_SERIES = 2_000


def _problem_of_new(outcome: Outcome) -> str:
    """Return the problem of a new target, or an empty string.

    Raises:
        InvalidRequest: this node may not reach the service. A service that is merely down is accepted.
    """
    if outcome.code == PermissionDenied.code:
        raise InvalidRequest(outcome.problem, parameter="targets")
    return outcome.problem


class ProxyManagerActor(MajulaActor):
    """The actor of the role `proxy_manager`."""

    config_type = ProxySettings
    ends_its_host = True

    async def on_start(self, config: ProxySettings) -> None:
        self._settings = config
        self._store = EntryStore(self, Path(config.data_dir), on_saved=self._on_entries_changed)
        await self._store.load()

        self._targets = Targets(self, config, reload=self._reload)
        self._reconciler = NginxReconciler(
            self, settings=lambda: self._settings, store=self._store, targets=self._targets, on_served=self._on_served
        )
        self._mapped_paths = MappedPaths(self, self._store, self._targets, try_target=self._try_service)
        self._sites = Sites(self, self._store, set_proxy=self._set_proxy, until_removed=self._reconciler.until_removed)
        self._on_entries_changed()

        # The reconciler drives these parts. The actor reports their state, and stops them.
        self._nginx = self._reconciler.nginx
        self._ports = self._reconciler.ports
        self._certificates = self._reconciler.certificates

        self._other_servers: tuple[str, ...] = ()
        self._challenges = Challenges(self, self._nginx.folder, settings=lambda: self._settings)
        self.serve(self._challenges)

        # A task reads the access log of nginx into the counters of each proxy, and into the log of visitors.
        self._log_task: asyncio.Task[None] | None = None
        self._traffic: dict[str, ProxyTraffic] = {}
        self._visitor_log = AccessFile(self, "sites.log", config.access_log)

        # This task carries out the last change of the settings that concerns nginx.
        self._reroute_task: asyncio.Task[None] | None = None

        if config.sockets:
            await self._reconciler.start()
            self._log_task = self.spawn(self._follow_access_log(), name="proxy.log")

    # --- settings and rights

    def on_settings(self, config: ProxySettings) -> None:
        # The settings of tunnels are left out here, because they concern nginx only if they change a route.
        has_new_options = config != replace(self._settings, tunnel=config.tunnel)
        self._settings = config
        self._reconciler.request_round()
        self._visitor_log.apply_settings(config.access_log)
        has_new_routes, withdrawal = self._targets.apply_settings(config)
        if has_new_options or has_new_routes:
            self._reroute_task = self.spawn(self._reroute(withdrawal), name="proxy.reroute")

    def settings_in_force(self) -> Awaitable[None] | None:
        return self._reroute_task

    async def _reroute(self, withdrawal: Withdrawal | None) -> None:
        """Reload nginx, and then reset its direct connections to the services that have been withdrawn."""
        await self._reload()
        if withdrawal is not None:
            await withdrawal.carry_out(self._nginx.master_pids)

    async def on_withdrawal(self, withdrawals: Withdrawals) -> None:
        await asyncio.gather(self._mapped_paths.withdraw(withdrawals), self._sites.withdraw(withdrawals))

    # --- events from other actors

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        if role == roles.TUNNEL:
            if address is not None:
                self._targets.send_sockets()
            self._reconciler.request_round()  # A change may have failed because the tunnel actor was down.
        self._mapped_paths.role_changed(role, address, incarnation)

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        if isinstance(message, DialFailed):
            self._targets.suspect(message)
        elif isinstance(message, NodeChanged):
            self._targets.node_changed(message.node)
        elif isinstance(message, SessionEnded):
            self._mapped_paths.session_ended(message.session)
        elif isinstance(message, SessionRenewed):
            self.spawn(self._mapped_paths.session_renewed(message), name="proxy.session_renewed")
        elif isinstance(message, ServersChanged):
            self._use_servers(message)
        else:
            self._mapped_paths.receive(message, sender.actorAddressString)

    def _use_servers(self, message: ServersChanged) -> None:
        self._other_servers = ()
        if self.node_id in message.servers:  # Every member gets the list, but only servers prove hosts for each other.
            self._other_servers = tuple(node for node in message.servers if node != self.node_id)
        self._challenges.use_servers(self._other_servers)
        self._certificates.use_servers(self._other_servers)

    def on_writable(self, target: Address) -> None:
        self._mapped_paths.writable(target)

    def on_timer(self, now: float) -> None:
        self._mapped_paths.on_timer(now)

    # --- callbacks of the parts

    def _on_entries_changed(self) -> None:
        # nginx needs the targets of the served entries until it has taken the stored ones.
        self._targets.use(self._reconciler.served, self._store.entries)
        self._mapped_paths.publish()

    def _on_served(self, entries: Entries) -> None:
        """Keep counters for exactly the proxies that nginx serves."""
        self._traffic = {name: self._traffic.get(name, ProxyTraffic()) for name in entries.proxies}

    async def _reload(self) -> None:
        """Return when nginx has taken or refused the current configuration."""
        await self._reconciler.until_applied()

    # --- changing proxies

    @serves(operations.SET, bound=_CHANGING)
    async def set_proxy(self, request: ProxySetRequest, caller: Caller) -> ProxyLine:
        return await self._set_proxy(request, caller, claim=None)

    async def _set_proxy(self, request: ProxySetRequest, caller: Caller, claim: SiteClaim | None) -> ProxyLine:
        """Add or replace a proxy. If the proxy is a site, `claim` amends the new entries or refuses them."""
        proxy = checked_proxy(request, self.node_id)
        password_hash = ""
        if request.password:
            salt = os.urandom(6)
            password_hash = await asyncio.to_thread(hash_password, request.password, salt)
        self._require_addresses()
        outcomes = await asyncio.gather(*(self._targets.connect_target(proxy, target) for target in proxy.targets))
        target_errors = [_problem_of_new(outcome) for outcome in outcomes]

        async with self._store.changing:
            entries = self._store.entries.with_proxy(proxy, password_hash)
            operation = operations.SET
            if claim is not None:
                entries = claim(self._store.entries, entries)
                operation = operations.SERVE
            await self._reconciler.validate(entries, changed=proxy)
            if not request.dry_run:
                await self._store.save(entries)
                for target in proxy.targets:
                    self._targets.check_now(target_socket(proxy, target))
                self.audit(caller.who, operation.name, {"name": proxy.name, "hosts": proxy.hosts, "by": caller.client_id})

        if not request.dry_run:
            self._certificates.hurry(proxy.hosts)
            await self._until_served(proxy)
        targets = [Health(proxy, target, error) for target, error in zip(proxy.targets, target_errors, strict=True)]
        return self._describe(proxy, targets)

    @serves(operations.REMOVE, bound=_CHANGING)
    async def remove_proxy(self, request: ProxyRemoveRequest, caller: Caller) -> None:
        async with self._store.changing:
            if request.name in self._store.entries.proxies:
                await self._store.save(self._store.entries.without(proxy=request.name))
                self.audit(caller.who, operations.REMOVE.name, {"name": request.name, "by": caller.client_id})
            elif not self._reconciler.may_serve(request.name):  # A removal that nginx has not taken can be repeated.
                raise NotFound(f"there is no proxy {request.name!r}: `majula proxies list` shows them", name=request.name)
        await self._reconciler.until_removed({request.name})

    def _require_addresses(self) -> None:
        if not self._settings.sockets:
            raise NotFound("this node has no address for proxies: run `majula proxies enable` there")

    async def _try_service(self, name: str, node: str, url: str) -> str:
        """Connect to the service of a new mapped path. Returns and raises as `_problem_of_new`."""
        return _problem_of_new(await self._targets.connect(name, node, url))

    async def _until_served(self, proxy: Proxy) -> None:
        problem = await self._reconciler.until_applied()
        if not problem:
            problem = self._why_closed(proxy)
        if problem:
            raise Unavailable(f"the proxy is stored, but not served yet: {problem}", retry_after_s=1.0)

    # --- showing proxies

    @serves(operations.LIST)
    def list_proxies(self, request: ProxiesRequest, caller: Caller) -> ProxiesAnswer:
        rows = []
        for proxy in self._store.entries.proxies.values():
            targets = [self._targets.health[target_socket(proxy, target)] for target in proxy.targets]
            rows.append(self._describe(proxy, targets))

        if rows and not self._settings.sockets:
            problem = "the ports for visitors are closed: `majula proxies enable` opens them"
        elif self._reconciler.problem:
            problem = self._reconciler.problem
        else:
            problem = "; ".join(self._ports.closed.values())
        return ProxiesAnswer(tuple(rows), problem)

    @serves(operations.CONFIG)
    def show_configuration(self, request: ProxiesRequest, caller: Caller) -> NginxAnswer:
        self._require_addresses()
        if not self._nginx.text:
            raise Unavailable(self._reconciler.problem or "nginx is starting", retry_after_s=1.0)
        return NginxAnswer(self._nginx.text)

    @serves(operations.CERTIFICATES)
    async def list_certificates(self, request: ProxiesRequest, caller: Caller) -> CertificatesAnswer:
        obstacle = ""
        if self._settings.acme:
            obstacle = await asyncio.to_thread(find_obstacle)
        return CertificatesAnswer(self._certificates.lines(), obstacle)

    def _describe(self, proxy: Proxy, targets: list[Health]) -> ProxyLine:
        schemes = self._schemes(proxy)
        return ProxyLine(
            name=proxy.name,
            urls=self._urls(proxy, schemes),
            targets=tuple(health.line() for health in targets),
            traffic=self._traffic.get(proxy.name, ProxyTraffic()),
            certificate_expires=rfc3339(self._earliest_expiry(schemes)),
            entry=proxy,
            warning=self._lack_of_https(proxy),
        )

    def _lack_of_https(self, proxy: Proxy) -> str:
        """Return a warning if the proxy leads to a gateway that refuses its visitors for coming by plain HTTP."""
        gateways = filter(None, map(self._targets.gateway_of, proxy.targets))
        if not any(gateway.needs_https for gateway in gateways):
            return ""
        if self._settings.trusted_networks:  # A server in front may have ended TLS.
            return ""
        certificates = self._certificates.usable.values()
        for host in proxy.hosts:
            if not (self._settings.https and covering(host, certificates)):
                return f"until {host} has a certificate, the gateway refuses its visitors from other machines"
        return ""

    def _schemes(self, proxy: Proxy) -> dict[str, str]:
        """Return the scheme by which each host is served. A host that waits for its certificate is left out."""
        settings = self._settings
        schemes = {}
        for host in proxy.hosts:
            if settings.https and covering(host, self._certificates.served.values()):
                schemes[host] = "https"
            elif settings.http and not needs_https(proxy, host, settings):
                schemes[host] = "http"
        return schemes

    def _urls(self, proxy: Proxy, schemes: dict[str, str]) -> tuple[str, ...]:
        """Return the URLs of a proxy whose ports are open."""
        urls = []
        for host, scheme in schemes.items():
            if not self._ports.why_closed(scheme):
                urls.append(origin(scheme, host, self._settings) + proxy.path)
        return tuple(urls)

    def _earliest_expiry(self, schemes: dict[str, str]) -> float:
        """Return when the first certificate of these hosts expires, or 0 if they use none."""
        expiries = []
        for host, scheme in schemes.items():
            if scheme != "https":
                continue
            certificate = covering(host, self._certificates.served.values())
            if certificate is not None:
                expiries.append(certificate.expires_at)
        return min(expiries, default=0.0)

    def _why_closed(self, proxy: Proxy) -> str:
        """Return why a port that the proxy's visitors need is closed, or an empty string."""
        schemes = set(self._schemes(proxy).values())
        reasons = [self._ports.why_closed(scheme) for scheme in sorted(schemes)]
        return "; ".join(reason for reason in reasons if reason)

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
        service_error = await self._check_site_service(proxy)
        certificate_state, certificate_error = self._certificate_status(request.host)
        urls = self._urls(proxy, self._schemes(proxy))
        return SiteLine(
            url=urls[0] if urls else "",
            user=proxy.user,
            service_error=service_error,
            certificate=certificate_state,
            certificate_error=certificate_error or self._lack_of_https(proxy),
            problem=self._why_unserved(proxy),
            other_servers=self._other_servers,
        )

    @serves(operations.CHECK_SITE, bound=_CHECKING)
    async def check_site(self, request: SiteRequest, caller: Caller) -> SiteCheck:
        self._require_addresses()
        proxy = own_site(self._store.entries, request.host, caller.who)
        if self._targets.gateway_of(proxy.targets[0]) is not None:
            return SiteCheck()  # A gateway accepts every host that its proxy serves.
        endpoint = self._targets.endpoint(target_socket(proxy, proxy.targets[0]))
        scheme = self._schemes(proxy).get(request.host, "https")
        return await try_as_visitor(endpoint, proxy, origin(scheme, request.host, self._settings))

    async def _check_site_service(self, proxy: Proxy) -> str:
        """Connect to the service of a site, and return its problem or an empty string."""
        target = proxy.targets[0]
        socket_name = target_socket(proxy, target)
        health = self._targets.health[socket_name]
        outcome = await self._targets.connect_target(proxy, target)
        self._targets.check_now(socket_name)  # This makes the status agree with the answer.
        if outcome.problem:
            return outcome.problem
        if not health.is_up and health.speaks_in_checks:
            return health.line().error  # The health check speaks TLS or HTTP, so it finds more than a bare connection does.
        return ""

    def _certificate_status(self, host: str) -> tuple[str, str]:
        """Return the state and the error of a host's certificate. Both are empty if it has none."""
        for certificate in self._certificates.lines():
            if host in certificate.hosts:
                return certificate.state, certificate.error
        return "", ""

    def _why_unserved(self, proxy: Proxy) -> str:
        if self._reconciler.problem:
            return self._reconciler.problem
        if reason := self._why_closed(proxy):
            return reason
        if not self._nginx.text or proxy.name not in self._reconciler.served.proxies:
            return "nginx is starting"
        return ""

    # --- mapped paths

    @serves(operations.MAPPINGS)
    def list_mappings(self, request: ProxiesRequest, caller: Caller) -> MappingsAnswer:
        entries = [mapping.entry for mapping in self._store.entries.mappings.values()]
        entries.sort(key=lambda entry: entry.path)
        return MappingsAnswer(tuple(entries))

    @serves(operations.MAP, bound=_CHANGING)
    async def map_path(self, request: MappedPath, caller: Caller) -> operations.MappingAnswer:
        entry = checked_mapping(request, self.node_id)
        if not self._settings.has_open_gateway:
            raise InvalidRequest("only gateways with auth: none serve mapped paths, and this node has none: use proxies.set")
        problem = await self._mapped_paths.add(entry, caller)
        return operations.MappingAnswer(path=entry.path, to=entry.to, url=entry.url, args=entry.args, warning=problem)

    @serves(operations.UNMAP, bound=_CHANGING)
    async def unmap_path(self, request: MappedPath, caller: Caller) -> None:
        await self._mapped_paths.remove(request, caller)

    # --- metrics and findings

    def statistics(self) -> dict[str, int | float | str]:
        down = [health for health in self._targets.health.values() if not health.is_up]
        is_nginx_running = bool(self._nginx.text)
        return {
            "proxies": len(self._store.entries.proxies),
            "targets_down": len(down),
            "nginx_runs": int(is_nginx_running),
            **self._mapped_paths.statistics(),
            **self._labelled_metrics(),
        }

    def _labelled_metrics(self) -> dict[str, float]:
        """Return the metrics that have labels. In a key, the values of the labels follow the name, each after a `|`."""
        metrics: dict[str, float] = {}
        for file, certificate in self._certificates.usable.items():
            metrics[f"certificate_expiry_seconds|{file}"] = certificate.expires_at
        for name, traffic in self._traffic.items():
            metrics.update(series(traffic, name))
        for health in self._targets.health.values():
            labels = f"{health.proxy.name}|{health.target.node}|{health.target.url}"
            metrics[f"target_healthy|{labels}"] = int(health.is_up)
            metrics.update(series(health.traffic, labels, "target_"))

        reported = dict(islice(metrics.items(), _MAX_SERIES))
        reported["series_left_out"] = max(0, len(metrics) - _MAX_SERIES)
        return reported

    def findings(self) -> Iterator[Finding]:
        yield from self._reconciler.findings()
        yield from self._visitor_log.findings()
        if self._settings.sockets:  # Without ports no visitor comes, so an outage harms nobody.
            yield from outages(self._targets.health)
        # The first order of a certificate takes only seconds, and its failure has a finding of its own.
        if self._nginx.text and self._settings.acme is None:
            for proxy in self._store.entries.proxies.values():
                if warning := self._lack_of_https(proxy):
                    yield PROXY_WITHOUT_HTTPS(warning, subject=proxy.name)

    async def _follow_access_log(self) -> None:
        while True:
            await asyncio.sleep(_LOG_INTERVAL_S)
            await self._read_access_log()

    async def _read_access_log(self) -> None:
        with contextlib.suppress(OSError):  # The next call tries again.
            lines = await asyncio.to_thread(self._nginx.read_log)
            traffic_lines, visitor_lines = split_log(lines)
            self._targets.count(traffic_lines, self._traffic)
            self._visitor_log.add(visitor_lines)

    # --- stopping

    async def on_drain(self, deadline: float) -> None:
        """Let nginx finish its requests. The tunnel actor ends the WebSockets that it carries."""
        self._cancel_tasks()
        self._certificates.stop()
        self.send_role(roles.TUNNEL, ProxyStops())
        # A connection that the tunnel actor cannot follow may be a WebSocket, which never ends. It gets half of the time.
        halfway_at = (self.loop.time() + deadline) / 2
        await self._nginx.finish(self._targets.followed_endpoints(), others_until=halfway_at)

    async def on_stop(self) -> None:
        self._cancel_tasks()
        self._targets.close()
        await self._read_access_log()
        await self._nginx.close()
        await self._visitor_log.flush()

    def _cancel_tasks(self) -> None:
        self._reconciler.stop()  # Otherwise it would start nginx again.
        if self._log_task is not None:
            self._log_task.cancel()
