"""This part of the tunnel actor holds the tunnels of the node, records their failures, and describes them for operators."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from majula import findings, roles
from majula.actors.tunnel.remote_listeners import RemoteListening
from majula.actors.tunnel.tcp import ActiveTunnel
from majula.actorsystem.actor import MajulaActor
from majula.findings import Finding
from majula.messages.proxy import DialFailed
from majula.rates import EventThrottle
from majula.tunnel.operations import TunnelLine
from majula.tunnel.request import TunnelRequest
from majula.tunnel.settings import Rule


class TunnelTable:
    """The table has one tunnel for each rule of the settings. The tunnels of proxies are in `ProxyListeners`."""

    def __init__(self, actor: MajulaActor, remote: RemoteListening) -> None:
        self._actor = actor
        self._remote = remote
        self._throttle = EventThrottle()

        self.by_socket: dict[str, ActiveTunnel] = {}
        """The tunnels, by `Rule.socket`. Only `apply_rules` adds and removes them."""

    def apply_rules(self, rules: Sequence[Rule]) -> set[str]:
        """Keep a tunnel for each rule. Close the ports of all other tunnels, and return the names of their sockets."""
        wanted = {rule.socket: rule for rule in rules}
        removed = self.by_socket.keys() - wanted.keys()
        for name in removed:
            self.by_socket.pop(name).close()
        for name, rule in wanted.items():
            tunnel = self.by_socket.setdefault(name, ActiveTunnel(rule))
            tunnel.set_rule(rule)
        self._remote.apply(rules)
        return removed

    def find_remote(self, node: str, request: TunnelRequest) -> ActiveTunnel | None:
        """Return the tunnel for which `node` listens and has sent this request, or None if the rule is not of this node."""
        rule = self._remote.core.rule_of(node, request.rule)
        if rule is None:
            return None
        return self.by_socket.get(rule.socket)

    def report_failure(self, request: TunnelRequest, node: str, reason: str, tunnel: ActiveTunnel | None) -> None:
        """Report that a connection could not be made, or has broken. `tunnel` may also be that of a proxy."""
        if tunnel is None:
            tunnel = self.find_remote(node, request)
        if tunnel is not None:
            tunnel.failed = reason
            tunnel.streak.add(self._actor.loop.time())
            if tunnel.proxy_socket:
                self._actor.send_role(roles.PROXY_MANAGER, DialFailed(tunnel.proxy_socket))
        self.log_failure(request, node, reason)

    def log_failure(self, request: TunnelRequest, node: str, reason: str) -> None:
        """Report the event of a failed connection, at most once a minute for each reason."""
        occurrences = self._throttle.occurred((request.rule, request.target, node, reason), self._actor.loop.time())
        if occurrences:
            self._actor.event(
                "tunnel.failed", rule=request.rule, target=request.target, node=node, reason=reason, repeated=occurrences - 1
            )

    def findings(self) -> Iterator[Finding]:
        """Yield a finding for each tunnel that fails. The tunnels of proxies have checks of their own."""
        now = self._actor.loop.time()
        for tunnel in self.by_socket.values():
            name = tunnel.rule.name
            remote = self._remote.core.get(tunnel.rule)
            if remote is not None and not remote.is_open and remote.error:
                yield findings.TUNNEL_FAILING(f"the tunnel {name} fails: {remote.error}", subject=name)
            elif tunnel.streak.is_problem(now):
                yield findings.TUNNEL_FAILING(f"the tunnel {name} fails: {tunnel.failed}", subject=name)

    def describe(self, rule: Rule, *, why_closed: str, why_away: str) -> TunnelLine:
        """Return the row of a tunnel in `tunnels.list`.

        Args:
            why_closed: why the tunnel's port at this node is closed, if it is.
            why_away: why the node of the service is unreachable, if it is.
        """
        tunnel = self.by_socket[rule.socket]
        sent_bytes = tunnel.sent_bytes + sum(connection.read_bytes for connection in tunnel.connections)
        received_bytes = tunnel.received_bytes + sum(connection.written_bytes for connection in tunnel.connections)
        if rule.at:
            # This node has the connections to the service, not those of the programs, so the directions are reversed.
            sent_bytes, received_bytes = received_bytes, sent_bytes

        remote = self._remote.core.get(rule)
        is_remote_closed = remote is not None and not remote.is_open
        if why_closed:
            error = why_closed
        elif remote is not None and remote.error:
            error = remote.error
        elif why_away:
            error = why_away
        else:
            error = tunnel.failed

        return TunnelLine(
            name=rule.name,
            listen=rule.listen,
            node=rule.node,
            target=rule.target,
            connections=len(tunnel.connections),
            opened=tunnel.opened,
            sent_bytes=sent_bytes,
            received_bytes=received_bytes,
            error=error,
            protocol=rule.protocol,
            at=rule.at,
            state="waiting" if why_closed or is_remote_closed else "listening",
        )
