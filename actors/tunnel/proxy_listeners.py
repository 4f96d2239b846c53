"""This part of the tunnel actor opens the loopback ports through which nginx and the gateways reach services.

The proxy manager reserves the addresses, and sends the complete list after each change.
"""

from __future__ import annotations

import asyncio

from thespian.actors import ActorAddress

from majula.actors.io.loopback import listening
from majula.actors.tunnel.acceptor import Acceptor
from majula.actors.tunnel.tcp import ActiveTunnel, describe
from majula.actorsystem.actor import MajulaActor
from majula.messages.proxy import OpenSockets, Outcome, ProxySocket
from majula.tunnel.request import split_target
from majula.tunnel.settings import Rule

# nginx connects for a whole burst of requests at once. Beyond the backlog, the kernel lets it wait a second.
_BACKLOG = 4_096


class ProxyListeners:
    """The listening sockets of proxy targets and mapped paths.

    Args:
        lock: is held while ports are being opened.
    """

    def __init__(self, actor: MajulaActor, *, acceptor: Acceptor, lock: asyncio.Lock) -> None:
        self._actor = actor
        self._acceptor = acceptor
        self._lock = lock

        # Each open port has a tunnel, under the name that the proxy manager has given to its socket.
        self._tunnels: dict[str, ActiveTunnel] = {}

    async def open_sockets(self, request: OpenSockets, sender: ActorAddress) -> None:
        """Listen on exactly the requested sockets, and send the outcome. If several fail, it names the last one."""
        problem = ""
        async with self._lock:
            rules = {name: _rule_of(wanted) for name, wanted in request.sockets.items()}
            self._apply_rules(rules)
            for name in rules.keys() - self._tunnels:
                try:
                    await self._open_port(name, rules[name])
                except OSError as error:
                    problem = f"the socket for {rules[name].target} cannot be opened: {describe(error)}"

            for name, tunnel in self._tunnels.items():
                tunnel.group = request.sockets[name].group
                tunnel.is_up = request.sockets[name].is_up
            self._acceptor.visitors.use(self._tunnels.values())
        self._actor.send(sender, Outcome(request.number, problem))

    def close(self) -> None:
        """Close all ports. Their connections stay open."""
        for tunnel in self._tunnels.values():
            tunnel.close()

    def _apply_rules(self, rules: dict[str, Rule]) -> None:
        """Update the ports that keep their address, and close the others."""
        for name, tunnel in list(self._tunnels.items()):
            rule = rules.get(name)
            if rule is not None and rule.listen == tunnel.rule.listen:
                tunnel.rule = rule  # Another caller, with other rights, may have mapped the same path.
            else:
                del self._tunnels[name]
                tunnel.close()

    async def _open_port(self, name: str, rule: Rule) -> None:
        tunnel = ActiveTunnel(rule, proxy_socket=name)
        factory = self._acceptor.visitor_socket_factory(tunnel)
        sock = listening(split_target(rule.listen))
        tunnel.port = await self._actor.loop.create_server(factory, sock=sock, backlog=_BACKLOG)
        self._tunnels[name] = tunnel


def _rule_of(wanted: ProxySocket) -> Rule:
    return Rule(
        name=wanted.name[:128],
        listen=f"{wanted.host}:{wanted.port}",
        node=wanted.node,
        target=wanted.target,
        rights=wanted.rights,
    )
