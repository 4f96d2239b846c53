"""Tunnels that clients open without a change of the file. They apply beside those of the file.

`tunnel.listen` of the file says where they may listen. A file in the run directory keeps them while the config actor restarts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from ipaddress import ip_address, ip_network
from math import inf

from msgspec import DecodeError, Struct, msgpack
from msgspec.structs import replace

from majula.auth.grants import grants_of
from majula.auth.withdrawal import Withdrawals, can_be_withdrawn
from majula.config.changes.tunnels import LOOPBACK, listen_address, local_address
from majula.config.schema.tunnel import Tunnel, TunnelRule
from majula.config.values import name as node_name
from majula.config.values import split_address, split_ports
from majula.errors import Conflict, InvalidRequest, LimitReached, NotFound
from majula.messages.operations import Caller, SessionRenewed
from majula.tunnel.operations import OPEN, TunnelOpenRequest, TunnelStartRequest, split_protocol
from majula.tunnel.settings import TunnelSettings
from majula.wire.addresses import join_address

MAX_TUNNELS = 256
"""Temporary tunnels of a node."""
_AFTER_RESTART_S = 30.0
"""Time for clients to repeat their requests."""
_FIRST_FREE = 32_768
"""Free ports are taken from here on, if allowed: below are those of services that may start later."""
_TRIED = 64
"""Ports that are tried until a free one is found."""

Sample = Callable[[Sequence[int], int], Sequence[int]]
"""A function that picks some of these numbers at random, as `random.sample` does."""


class TemporaryTunnel(Struct, frozen=True):
    """A tunnel, its owner, and when it ends."""

    rule: TunnelRule
    who: str
    """The caller that has opened it."""
    client_id: str
    """The client id of the caller that owns the tunnel. Empty for a tunnel that does not end, because it outlives its client."""
    ends_at: float
    """When the tunnel ends; inf: when it is removed or the node stops."""
    is_open: bool = True
    """Whether the tunnel's port is open. False: it is only registered."""
    started_by: str = ""
    """The caller that has opened the port of a registered tunnel."""
    session: str = ""
    """The session that holds it open; empty: none does."""


class TemporaryTunnels(Struct, frozen=True):
    """The temporary tunnels of a node, by name. Each change makes a new object."""

    held: Mapping[str, TemporaryTunnel] = {}

    @classmethod
    def restored(cls, data: bytes, now: float) -> TemporaryTunnels:
        """Read the tunnels from the result of `stored`. The clients of those that end have 30 s to repeat their requests."""
        try:
            held = msgpack.decode(data, type=dict[str, TemporaryTunnel]) if data else {}
        except DecodeError:
            held = {}  # damaged: the clients open them again
        shift_s = now + _AFTER_RESTART_S
        return cls({name: replace(tunnel, ends_at=tunnel.ends_at + shift_s) for name, tunnel in held.items()})

    def stored(self) -> bytes:
        """The content of the file in the run directory. It stays the same while clients repeat their requests."""
        timeless = {}
        for name, held in self.held.items():
            timeless[name] = held if held.ends_at == inf else replace(held, ends_at=0.0)
        return msgpack.encode(timeless)

    @property
    def rules(self) -> tuple[TunnelRule, ...]:
        """The rules of the tunnels whose ports are open."""
        return tuple(held.rule for held in self.held.values() if held.is_open)

    def next_end(self) -> float:
        """When the next one ends; inf: none does."""
        return min((held.ends_at for held in self.held.values()), default=inf)

    def at(self, now: float) -> TemporaryTunnels:
        """The tunnels that are still held open."""
        return TemporaryTunnels({name: held for name, held in self.held.items() if held.ends_at > now})

    def without(self, name: str) -> TemporaryTunnels:
        """All tunnels but the one with this name."""
        return TemporaryTunnels({other: held for other, held in self.held.items() if other != name})

    def permitted(self, withdrawals: Withdrawals) -> TemporaryTunnels:
        """The tunnels whose owner still has its right. If only the caller that started one has, it is registered again."""
        kept = {}
        for name, held in self.held.items():
            needed = [(OPEN.scope, held.rule.node)]
            if not withdrawals.reason(held.who, needed):
                kept[name] = replace(held, is_open=False, started_by="") if withdrawals.reason(held.started_by, needed) else held
        return TemporaryTunnels(kept)

    def after_renewal(self, renewed: SessionRenewed) -> TemporaryTunnels:
        """The tunnels that a session holds open belong to its new token, or end if that does not allow them."""
        kept = {}
        for name, held in self.held.items():
            if held.session != renewed.session:
                kept[name] = held
            elif grants_of(renewed.scopes).allows(OPEN.scope, held.rule.node):
                kept[name] = replace(held, who=renewed.who)
        return TemporaryTunnels(kept)

    def with_rights(self, settings: TunnelSettings) -> TunnelSettings:
        """The settings, in which the rule of each of these tunnels names the rights that have opened it."""
        rights = {
            name: tuple((who, OPEN.scope, held.rule.node) for who in (held.who, held.started_by) if can_be_withdrawn(who))
            for name, held in self.held.items()
        }
        return replace(settings, rules=tuple(replace(rule, rights=rights.get(rule.name, ())) for rule in settings.rules))

    def changes_since(self, before: TemporaryTunnels) -> Iterator[tuple[str, TemporaryTunnel]]:
        """Each tunnel that has changed, after the name of this change in the audit. A later end is no change."""
        for name, held in before.held.items():
            if name not in self.held:
                yield "tunnels.remove", held
        for name, held in self.held.items():
            former = before.held.get(name)
            if former is None or former.rule != held.rule or (former.ends_at == inf) != (held.ends_at == inf):
                yield "tunnels.open", held
            elif former.is_open != held.is_open:
                yield "tunnels.start" if held.is_open else "tunnels.stop", held

    def other_than(self, tunnels: TemporaryTunnels) -> tuple[TemporaryTunnel, ...]:
        """The open ones that `tunnels` lacks."""
        return tuple(held for held in self.held.values() if held.is_open and held.rule not in tunnels.rules)

    def beside(self, tunnel: Tunnel) -> TemporaryTunnels:
        """The tunnels that this section of the file leaves: it allows their address, and has no rule with their name or
        address."""
        taken = {rule.name for rule in tunnel.rules} | {rule.place for rule in tunnel.rules if not rule.at}
        return TemporaryTunnels(
            {
                name: held
                for name, held in self.held.items()
                if taken.isdisjoint((name, held.rule.place)) and _is_allowed(tunnel, *split_address(held.rule.listen))
            }
        )

    def addresses(self, request: TunnelOpenRequest, tunnel: Tunnel, sample: Sample) -> tuple[str, ...]:
        """Where the tunnel of this request may listen: at the first of these that is free.

        Raises:
            InvalidRequest: the address is malformed, or `tunnel.listen` does not allow it.
            Conflict: every port that it allows there has a tunnel.
        """
        former = self.held.get(request.name)
        if former is not None and not request.listen:
            return (former.rule.listen,)  # a repeated request
        listen = listen_address(request.listen or "0")
        wants_free = listen.endswith(":0")
        try:
            host, port = split_address(f"{listen[:-1]}1" if wants_free else listen)  # 0 is no port of an address
            ranges = _ports(tunnel, host)
        except ValueError as error:
            raise InvalidRequest(str(error)) from None
        if not ranges or not (wants_free or _is_allowed(tunnel, host, port)):
            places = ", ".join(f"{entry.address} (ports {', '.join(entry.ports)})" for entry in tunnel.listen) or "nothing"
            raise InvalidRequest(
                f"a temporary or reverse tunnel may not listen at {listen}: `tunnel.listen` of this node allows {places};"
                " add the address there, or run `majula tunnels add` at this node, without --at"
            )
        if not wants_free:
            return (join_address(host, port),)
        allowed = {port for first, last in ranges for port in range(first, last + 1)}
        free = allowed - self._taken_ports(tunnel, host)
        if not free:
            raise Conflict(f"every port that `tunnel.listen` of this node allows at {host} has a tunnel")
        usual = [port for port in free if port >= _FIRST_FREE] or list(free)
        return tuple(join_address(host, port) for port in sample(usual, min(_TRIED, len(usual))))

    def _taken_ports(self, tunnel: Tunnel, host: str) -> set[int]:
        """The ports that these tunnels and those of the file have at this address."""
        rules = [held.rule for held in self.held.values()]
        addresses = [split_address(rule.listen) for rule in (*rules, *tunnel.rules)]
        return {port for its_host, port in addresses if its_host == host}

    def changed(self, request: TunnelOpenRequest, listen: str, tunnel: Tunnel, *, caller: Caller, now: float) -> TemporaryTunnels:
        """These tunnels and the one of this request, for its time. listen: one of `addresses`.

        Raises:
            InvalidRequest: the target is malformed.
            Conflict: the name or the address belongs to another tunnel.
            LimitReached: there are too many.
        """
        rule = _requested_rule(request, listen)
        name = rule.name
        former = self.held.get(name)
        if not _may_change(former, rule, request, caller):
            raise Conflict(f"another client has a tunnel {name}", name=name)
        others = self.without(name)
        if request.for_s == 0:  # the client ends its tunnel
            return others
        if any(configured.name == name for configured in tunnel.rules):
            raise Conflict(f"the file of this node has a tunnel {name}", name=name)
        # Only a request with the name of a tunnel changes where it leads.
        redirects_unnamed = not request.name and _would_redirect(former, rule)
        if redirects_unnamed or others._is_place_taken(rule, tunnel):
            raise Conflict(f"another tunnel listens at {listen}")
        if len(others.held) >= MAX_TUNNELS:
            raise LimitReached(f"this node has {MAX_TUNNELS} temporary tunnels already", limit="temporary tunnels")
        requested = _requested_tunnel(rule, request, former, caller, now)
        return TemporaryTunnels({**others.held, name: requested})

    def _is_place_taken(self, rule: TunnelRule, tunnel: Tunnel) -> bool:
        """Whether one of these tunnels, or one of the file, listens where the rule would."""
        temporary = [held.rule for held in self.held.values()]
        configured = [other for other in tunnel.rules if not other.at]  # a rule with `at` listens at another node
        return any(other.place == rule.place for other in (*temporary, *configured))

    def started(self, request: TunnelStartRequest, caller: Caller) -> tuple[TunnelRule, TemporaryTunnels]:
        """A registered tunnel, and all tunnels with its port open.

        Raises:
            NotFound: none is registered with this name or address.
            PermissionDenied: the caller may have no tunnel to its node.
        """
        listen = listen_address(request.name)
        for name, held in self.held.items():
            if name == request.name or held.rule.listen == listen:
                if caller.scopes is not None:
                    grants_of(caller.scopes).require(OPEN.scope, held.rule.node)
                started = held if held.is_open else replace(held, is_open=True, started_by=caller.who)
                return held.rule, TemporaryTunnels({**self.held, name: started})
        raise NotFound(f"no tunnel {request.name} is registered", name=request.name)


def temporary_name(request: TunnelOpenRequest, listen: str) -> str:
    """The name of the tunnel, made from its port if the request has none."""
    is_udp = split_protocol(request.target, request.protocol)[1] == "udp"
    return request.name or f"temporary-{listen.removeprefix(f'{LOOPBACK}:')}{'-udp' if is_udp else ''}"


def _requested_rule(request: TunnelOpenRequest, listen: str) -> TunnelRule:
    """The rule that a request asks for.

    Raises InvalidRequest: the target or the name of its node is malformed, or the options contradict each other.
    """
    target, protocol = split_protocol(request.target, request.protocol)
    target = local_address(target.removeprefix(":"))
    try:
        split_address(target)
        node_name(request.to)
    except ValueError as error:
        raise InvalidRequest(str(error)) from None
    if request.proxy_protocol and protocol == "udp":
        raise InvalidRequest("'proxy_protocol' needs protocol: tcp")
    return TunnelRule(
        name=temporary_name(request, listen),
        listen=listen,
        node=request.to,
        target=target,
        protocol=protocol,
        proxy_protocol=request.proxy_protocol,
    )


def _requested_tunnel(
    rule: TunnelRule, request: TunnelOpenRequest, former: TemporaryTunnel | None, caller: Caller, now: float
) -> TemporaryTunnel:
    """The tunnel that takes the place of `former`."""
    if request.for_s is None:
        requested = TemporaryTunnel(rule, caller.who, client_id="", ends_at=inf)
    else:
        requested = TemporaryTunnel(
            rule, caller.who, client_id=caller.client_id, ends_at=now + request.for_s, session=caller.session
        )
    if request.starts:
        return requested
    # A program that starts again registers its tunnel again, which must not close its port.
    if former is not None and former.is_open and former.rule == rule:
        return replace(requested, started_by=former.started_by)
    return replace(requested, is_open=False)


def _would_redirect(former: TemporaryTunnel | None, rule: TunnelRule) -> bool:
    return former is not None and former.is_open and former.rule != rule


def _may_change(former: TemporaryTunnel | None, rule: TunnelRule, request: TunnelOpenRequest, caller: Caller) -> bool:
    if former is None:
        return True
    if caller.session and (former.session, former.client_id) == (caller.session, caller.client_id):
        return True  # whatever its token is by now
    if former.who != caller.who:
        return False
    if former.client_id in ("", caller.client_id):
        return True
    # A program that has restarted is another client, but may ask for the same tunnel again.
    return former.rule == rule and request.for_s != 0


def _is_allowed(tunnel: Tunnel, host: str, port: int) -> bool:
    return any(first <= port <= last for first, last in _ports(tunnel, host))


def _ports(tunnel: Tunnel, host: str) -> list[tuple[int, int]]:
    """The ranges of ports that `tunnel.listen` allows at this address. Raises ValueError: it is a name."""
    address = ip_address(host)
    entries = [entry for entry in tunnel.listen if address in ip_network(entry.address, strict=False)]
    return [split_ports(ports) for entry in entries for ports in entry.ports]
