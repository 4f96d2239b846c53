"""At which signaling server a node registers, if its mesh has several.

Nodes find each other only at the same server, and servers do not talk to each other. So all nodes prefer them in the same order.
A node takes the next one when its server fails, and returns as soon as the mesh reaches an earlier one again. Nodes at different
servers get no new direct link meanwhile, but reach each other through the mesh.

A node also checks now and then that it would reach the later servers, because a spare that it cannot use is none.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from math import inf
from typing import Final

from msgspec.structs import replace

from majula import findings
from majula.findings import Finding
from majula.link.settings import KnownServer, SignalingClientSettings
from majula.wire.addresses import signaling_keys

CHECK_S: Final = 3_600.0
"""The pause between two checks of a spare that answers."""
FIRST_PAUSE_S = 2.0
MAX_PAUSE_S = 300.0
"""The pauses between attempts at a server that runs, but does not answer this node. They double."""
METERED_FACTOR: Final = 5
LASTING_FAILURES: Final = 3
"""A server that has just started may fail fewer attempts."""


class SignalingServer:
    """One server, with the results of this node's attempts there."""

    def __init__(self, node: str, settings: SignalingClientSettings) -> None:
        self.node = node
        self.settings = settings
        self.is_reached = False
        """Whether the mesh has a working path to it."""
        self.problem = ""
        """Why the last attempt has failed; empty: it has not."""
        self.unanswered = ""
        """The same without next steps, if nothing has answered at all; else empty."""
        self.failures = 0
        self.check_at = -inf

    def failed(self, problem: str, now: float, *, unanswered: str = "") -> None:
        self.problem = problem
        self.unanswered = unanswered
        pause_s = min(FIRST_PAUSE_S * 2.0 ** min(self.failures, 16), MAX_PAUSE_S)
        self.failures += 1
        self.check_at = now + pause_s * (METERED_FACTOR if self.settings.is_metered else 1)

    def answered(self, now: float) -> None:
        self.problem = self.unanswered = ""
        self.failures = 0
        self.check_at = now + CHECK_S


class ServerChoice:
    """The servers of one node. The first one is that of its file."""

    def __init__(self, settings: SignalingClientSettings) -> None:
        self.first = SignalingServer(settings.server.node_id, settings)
        self.servers = [self.first]
        self.current = self.first
        """The server at which the node is registered, or has tried that last."""
        self._is_current_avoided = False

    def update(self, listed: Mapping[str, str], reached: Collection[str]) -> None:
        """Take the router's news, as in `link.ServersReached`."""
        known = {(server.node, server.settings.url): server for server in self.servers}
        self.servers = [self.first]
        for position, (node, address) in enumerate(listed.items()):
            if position == 0:
                self.first.node = node
                continue
            settings = self._settings_for(node, address)
            self.servers.append(known.get((node, settings.url)) or SignalingServer(node, settings))
        for server in self.servers:
            if server.node in reached and not server.is_reached:
                server.failures = 0  # they were of its absence
                server.check_at = -inf
            server.is_reached = server.node in reached

    def _settings_for(self, node: str, address: str) -> SignalingClientSettings:
        first = self.first.settings
        return replace(first, **signaling_keys(address), ca_file="", server=KnownServer(node, pins=first.server.pins))

    def order(self) -> list[SignalingServer]:
        """The servers in the order in which to dial them."""
        if self._is_current_avoided and self.current in self.servers:
            after = self.servers.index(self.current) + 1
            return self.servers[after:] + self.servers[:after]
        return self.servers

    def registered(self, now: float) -> None:
        """The current server has admitted this node."""
        self.current.answered(now)
        self._is_current_avoided = False
        for server in self.servers:
            if self.is_preferred(server) and not server.failures:
                server.check_at = now + FIRST_PAUSE_S  # it may only have been slower

    def avoid_current(self) -> None:
        """The current server has opened a connection, but not admitted this node. It would win the next race again."""
        self._is_current_avoided = True

    def is_preferred(self, server: SignalingServer) -> bool:
        """Whether the node would leave the current server for this one."""
        return self.current not in self.servers or self.servers.index(server) < self.servers.index(self.current)

    def others(self) -> list[SignalingServer]:
        """The other servers that are worth an attempt when their `check_at` has come. A metered node checks no spare."""
        running = [server for server in self.servers if server.is_reached and server is not self.current]
        return [server for server in running if self.is_preferred(server) or not server.settings.is_metered]

    def problem(self, *, is_network_known: bool) -> str:
        """Why the node is not registered. is_network_known: it has been registered from this network before."""
        problems = {server.node: _problem(server, is_network_known=is_network_known) for server in self.servers if server.problem}
        if len(self.servers) == 1:
            return "".join(problems.values()) or "its server is no longer on the list"
        return "; ".join(f"at {node}: {problem}" for node, problem in problems.items()) or "its server is no longer on the list"

    def findings(self, *, is_confined: bool) -> Iterator[Finding]:
        """The warnings of a registered node. is_confined: it has needed port 443 or a proxy."""
        for server in self.others():
            if server.failures >= LASTING_FAILURES:
                problem = server.problem
                if server.unanswered and not is_confined:
                    problem = f"{server.unanswered}; open its ports, and see `majula status` there"
                text = f"the server {server.node} runs, but this node cannot register there: {problem}"
                yield findings.SERVER_UNREACHABLE(text, subject=server.node)


def _problem(server: SignalingServer, *, is_network_known: bool) -> str:
    if not server.unanswered:
        return server.problem
    if is_network_known:
        return f"{server.unanswered}; this network has passed before, so see whether the server is running"
    return f"the server is down, or this network blocks it: {server.problem}"
