"""The targets of proxies: their routes, their sockets at the tunnel actor, and their checks. Part of the proxy manager."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from majula import roles
from majula.actors.io.loopback import Endpoint, reserve
from majula.actors.proxy.direct_dials import DirectDials, Withdrawal
from majula.actorsystem.actor import MajulaActor
from majula.api.tls import verifying_context
from majula.errors import DeadlineExceeded, PermissionDenied, Unavailable
from majula.messages.base import Message
from majula.messages.proxy import CheckService, DialFailed, OpenSockets, Outcome, ProxySocket
from majula.proxy.directives import Machine, Route
from majula.proxy.entries import MAX_TARGETS, Entries, Mapping, service_of, target_socket
from majula.proxy.gateways import OwnGateway, find_gateway, why_refused
from majula.proxy.health import (
    Health,
    check_request,
    check_socket,
    first_check_s,
    has_name,
    open_sockets,
    problem_of_answer,
    tried_targets,
)
from majula.proxy.operations import MAP, Proxy, ProxyTarget, ProxyTraffic
from majula.proxy.settings import ProxySettings
from majula.proxy.traffic import count_requests
from majula.proxy.upstreams import is_opaque
from majula.tunnel.failures import NODE_AWAY
from majula.wire.addresses import join_address

_RETIRED_S = 60.0  # an old worker of nginx waits so long for the request of a connection that it has accepted
_CONNECT_S = 2.0  # for the service of a new entry
_ANSWER_S = 2.0  # for the tunnel actor, beyond the time of its work


class Targets:
    """All targets.

    Args:
        reload: returns when nginx has got the present routes, or has refused them.
    """

    def __init__(self, actor: MajulaActor, settings: ProxySettings, reload: Callable[[], Awaitable[object]]) -> None:
        self._actor = actor
        self._reload = reload
        self.health: dict[str, Health] = {}
        """The health of each target, by the name of its socket."""
        self.verifying: ssl.SSLContext | None = None
        """The authorities of `https` targets; None: there are none yet."""
        self._trusting = _like_nginx(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        self._trusting.verify_mode = ssl.CERT_NONE
        self._direct = DirectDials(Path(actor.run_dir), settings.tunnel)
        self._gateways = settings.gateways
        self._routing: tuple[dict[str, Route], str] = {}, ""  # with the permit; replaced as a whole, because a thread reads it
        self._reserved: dict[str, socket.socket] = {}
        self._mapped: dict[str, Mapping] = {}
        self._retired: dict[str, tuple[Health, asyncio.Task[None]]] = {}
        self._checking: dict[str, asyncio.Task[None]] = {}
        self._suspected: dict[str, asyncio.Event] = {}  # set: the target is to be checked at once

    def routed(self, machine: Machine) -> Machine:
        """A copy of `machine` with the present routes, for the configuration of nginx."""
        routes, permit = self._routing
        return replace(machine, routes=routes, permit=permit)

    def count(self, lines: bytes, proxies: dict[str, ProxyTraffic]) -> None:
        """Add lines of the access log. Only they tell of the requests that have not reached a target which nginx dials itself.

        A target that is down and has served a request is checked at once.
        """
        names = {(self.health[name].proxy.name, route.address): name for name, route in self._routing[0].items()}
        served_before = {name: one.served for name, one in self.health.items() if not one.is_up}
        for unreached in count_requests(lines, proxies, {key: self.health[name].traffic for key, name in names.items()}):
            self.suspect(DialFailed(names[unreached]))
        for name, served in served_before.items():
            if self.health[name].served > served:
                self.check_now(name)

    def endpoint(self, name: str) -> Endpoint:
        """The address of a socket."""
        if name not in self._reserved:
            self._reserved[name] = reserve(f"{self._actor.run_dir}/{name}")
        host, port = self._reserved[name].getsockname()
        return host, port

    def followed_endpoints(self) -> set[Endpoint]:
        """The addresses at which the tunnel actor can tell a running request from a WebSocket."""
        targets = {name: one for name, (one, _) in self._retired.items()} | self.health
        return {self.endpoint(name) for name in targets.keys() & self._reserved.keys() if not is_opaque(targets[name].proxy)}

    def apply_settings(self, settings: ProxySettings) -> tuple[bool, Withdrawal | None]:
        """Returns whether nginx needs a reload, and what must end after it."""
        before = self._routing
        withdrawal = self._direct.apply(settings.tunnel)
        self._gateways = settings.gateways
        self._route()
        return self._routing != before, withdrawal

    def close(self) -> None:
        while self._reserved:
            self._reserved.popitem()[1].close()

    def send_sockets(self) -> None:
        """Tell the tunnel actor, if it runs, where to listen. Unlike `open`, do not wait for it."""
        self._actor.send_role(roles.TUNNEL, self._sockets(0))

    def suspect(self, failed: DialFailed) -> None:
        """Check at once. While the socket of a dead service is open, nginx takes a POST for sent, and tries no other target."""
        if (one := self.health.get(failed.socket)) is not None and one.is_up:
            self._suspected[failed.socket].set()

    def check_now(self, name: str) -> None:
        """Do not wait for the next regular check of this target, if it still is one."""
        if name in self._suspected:
            self._suspected[name].set()

    def node_changed(self, node: str) -> None:
        """Check the targets there at once."""
        for name, one in self.health.items():
            if one.target.node == node:
                self.check_now(name)

    def use(self, *versions: Entries) -> None:
        """Keep the targets of all these versions, with the settings of the last. `open` tells the tunnel actor."""
        wanted = {}
        for entries in versions:
            for proxy in entries.proxies.values():
                wanted.update({target_socket(proxy, target): (proxy, target) for target in proxy.targets})
        for name in self.health.keys() - wanted:
            old = self.health.pop(name)
            if old.is_up and len(self._retired) < MAX_TARGETS:
                self._retired[name] = old, self._actor.spawn(self._close_later(name), name="proxy.retire")
            self._checking.pop(name).cancel()
            del self._suspected[name]
        for name, (proxy, target) in wanted.items():
            if name in self._retired:
                _, closing = self._retired.pop(name)
                closing.cancel()
            health = self.health.setdefault(name, Health(proxy, target))
            health.apply(proxy, target)
            if name not in self._checking:
                self._suspected[name] = asyncio.Event()
                self._checking[name] = self._actor.spawn(self._keep_checking(name, health), name="proxy.check")
        self._mapped = dict(versions[-1].mappings)
        self._route()

    async def issue_permit(self) -> None:
        """Create the file that the present routes need, also if somebody has removed it. Raises Unavailable."""
        try:
            await asyncio.to_thread(self._direct.issue_permit)
        except OSError as error:
            raise Unavailable(f"the run directory takes no file: {error.strerror}") from None

    async def open(self) -> None:
        """Returns when the tunnel actor listens. Raises Unavailable."""
        if problem := (await self._ask(self._sockets, _CONNECT_S)).problem:
            raise Unavailable(problem)

    async def connect(self, name: str, node: str, url: str, within_s: float = _CONNECT_S) -> Outcome:
        """Connect to a service once. Raises Unavailable if the tunnel actor does not answer."""
        check = partial(CheckService, name=name, node=node, target=service_of(url).address, within_s=within_s)
        return await self._ask(check, within_s)

    async def connect_target(self, proxy: Proxy, target: ProxyTarget, within_s: float = _CONNECT_S) -> Outcome:
        """Connect once to the target of a proxy. Unlike the service of a mapped path, it may be a gateway."""
        gateway = self.gateway_of(target)
        if gateway is None:
            return await self.connect(proxy.name, target.node, target.url, within_s)
        if refusal := why_refused(gateway, proxy):
            return Outcome(0, refusal, PermissionDenied.code)
        try:
            _, writer = await asyncio.open_unix_connection(gateway.socket)
        except OSError as error:
            return Outcome(0, f"the gateway's socket for visitors is closed: {error.strerror}")
        writer.close()
        return Outcome(0, "")

    def gateway_of(self, target: ProxyTarget) -> OwnGateway | None:
        """Return the gateway of this node that a target names, if it names one."""
        if target.node != self._actor.node_id:
            return None
        return find_gateway(self._gateways, target)

    def _visitor_socket(self, health: Health) -> str:
        """Return the socket by which a target's visitors reach a gateway. It is empty for any other target."""
        gateway = self.gateway_of(health.target)
        if gateway is None or why_refused(gateway, health.proxy):
            return ""
        return gateway.socket

    def _route(self) -> None:
        tried = tried_targets(self.health)
        routes = {name: Route(self._address_for_nginx(name, health), name in tried) for name, health in self.health.items()}
        self._routing = routes, self._direct.permit

    def _address_for_nginx(self, name: str, health: Health) -> str:
        if path := self._visitor_socket(health):
            return f"unix:{path}"
        # A refused gateway is left to the tunnel actor, which reaches no port of the node.
        endpoint = None
        if health.target.node == self._actor.node_id:
            endpoint = self._direct.address_for_nginx(service_of(health.target.url))
        return join_address(*(endpoint or self.endpoint(name)))

    async def _close_later(self, name: str) -> None:
        await asyncio.sleep(_RETIRED_S)
        del self._retired[name]
        self.send_sockets()

    def _sockets(self, number: int) -> OpenSockets:
        """The message with all wanted sockets.

        It also gives up the addresses that nobody dials any more. number: 0 if nobody waits for the outcome.
        """
        services = {name: one.service for name, (one, _) in self._retired.items()} | open_sockets(self.health)
        sockets = {name: ProxySocket(*self.endpoint(name), *service) for name, service in services.items()}
        for name in sockets.keys() & self.health.keys():
            sockets[name] = replace(sockets[name], group=self.health[name].group, is_up=self.health[name].is_up)
        for name, mapping in self._mapped.items():
            entry = mapping.entry
            rights = tuple((mapping.who, *needed) for needed in MAP.permissions(entry))
            sockets[name] = ProxySocket(*self.endpoint(name), entry.path, entry.to, service_of(entry.url).address, rights, name)
        for name in self._reserved.keys() - sockets.keys() - self.health.keys():
            self._reserved.pop(name).close()
        return OpenSockets(number, sockets)

    async def _ask(self, message: Callable[[int], Message], work_s: float) -> Outcome:
        try:
            return await self._actor.ask(roles.TUNNEL, message, Outcome, work_s + _ANSWER_S, across_restarts=True)
        except DeadlineExceeded:
            raise Unavailable("the tunnel actor does not answer", retry_after_s=1.0) from None

    # --- checks

    async def _keep_checking(self, name: str, one: Health) -> None:
        loop = self._actor.loop
        is_suspect = self._suspected[name]
        due = loop.time() + first_check_s(name, one.proxy)
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(due):
                    await asyncio.sleep(one.pause_s)
                    await is_suspect.wait()
            is_suspect.clear()
            began_at = loop.time()
            try:
                problem, code = await self._check(name, one)
            except Unavailable:  # that says nothing about the target
                due = began_at + one.proxy.check_interval_s
                continue
            has_changed = one.record_check(problem, is_late=code == DeadlineExceeded.code, is_away=code == NODE_AWAY)
            due = one.next_check_at(began_at, own_node=self._actor.node_id)
            if has_changed or one.is_up != one.is_listed_up:
                await self._take_effect(one)

    async def _take_effect(self, one: Health) -> None:
        before = self._routing
        self._route()
        self.send_sockets()
        if self._routing != before:
            await self._reload()
        if one.is_listed_up == one.is_up:
            return
        one.is_listed_up = one.is_up
        named = {"proxy": one.proxy.name, "node": one.target.node, "url": one.target.url}
        if one.is_up:
            self._actor.event("proxy.target_up", **named)
        else:
            self._actor.event("proxy.target_down", **named, reason=one.error)

    async def _check(self, name: str, one: Health) -> tuple[str, str]:
        """The problem, empty if there is none, and its code as in `Outcome`."""
        within_s = one.proxy.check_timeout_s
        problem = ""
        connect = partial(self.connect_target, one.proxy, one.target, within_s)
        if one.speaks_in_checks:
            # If the node returned between a failed request and the search for its cause, the service would be blamed.
            if one.is_away and (outcome := await connect()).problem:
                return outcome.problem, outcome.code
            try:
                async with asyncio.timeout(within_s):
                    return await self._request(name, one), ""
            except TimeoutError:
                return f"no answer within {within_s:g} s", DeadlineExceeded.code
            except ConnectionRefusedError:
                raise Unavailable("the tunnel actor does not listen") from None
            except ssl.SSLCertVerificationError as error:
                return f"its certificate is refused: {error.verify_message}", ""
            except OSError, ValueError, EOFError, asyncio.LimitOverrunError:
                problem = f"it does not speak {service_of(one.target.url).scheme}"  # unless it cannot be reached
        outcome = await connect()
        return outcome.problem or problem, outcome.code

    async def _request(self, name: str, health: Health) -> str:
        proxy = health.proxy
        service = service_of(health.target.url)
        context = tls_name = None
        if service.scheme != "http":
            context = self.verifying if proxy.verify and self.verifying else self._trusting
            tls_name = proxy.tls_name or service.host.strip("[]")
        if path := self._visitor_socket(health):
            connecting = asyncio.open_unix_connection(path)
        else:
            connecting = asyncio.open_connection(*self.endpoint(check_socket(name)), ssl=context, server_hostname=tls_name)
        reader, writer = await connecting
        with contextlib.closing(writer):
            if tls_name and context is not self._trusting and not has_name(writer.get_extra_info("peercert"), tls_name):
                return f"its certificate is refused: it has no host name {tls_name}"
            if not proxy.check:
                return ""
            writer.write(check_request(proxy))
            return problem_of_answer(proxy, await reader.readuntil(b"\n"))


def checking_context(ca_file: str | None) -> ssl.SSLContext:
    """A TLS context for `Targets.verifying`. It blocks, and raises OSError."""
    return _like_nginx(verifying_context(ca_file))


def _like_nginx(context: ssl.SSLContext) -> ssl.SSLContext:
    """Make a context accept the same as nginx. Python has fewer ciphers, and takes partial chains."""
    context.check_hostname = False  # see `has_name`
    context.verify_flags &= ~ssl.VERIFY_X509_PARTIAL_CHAIN
    context.set_ciphers("DEFAULT")
    return context
