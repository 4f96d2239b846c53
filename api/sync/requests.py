"""`Requests` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/requests.py: change that one.

from __future__ import annotations

from typing import Any

import msgspec

from majula.api.sdk.requests import ASK_S
from majula.api.sync.session import Session
from majula.auth.operations import AuditEntry
from majula.config.operations import ChannelLine, Revision
from majula.operations import Operation
from majula.routing.operations import LinkLine, NodeLine, RouteLine
from majula.rpc.operations import Service
from majula.telemetry.operations import EventLine, TapAnswer
from majula.tunnel.operations import TunnelLine


class Requests(Session):
    """Any operation by `ask`, and a method for each of the common ones, which raises what `ask` raises.

    `node` names the node of the mesh that answers; empty: this client's.
    """

    def ask(self, operation: Operation, request: msgspec.Struct, *, node: str = "", timeout_s: float = ASK_S) -> Any:
        """Perform any declared operation. The other methods for operations call this one.

        Args:
            operation: An operation from `majula.<package>.operations` that travels as a REQUEST.
            request: An instance of the operation's `request` type.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            An instance of the operation's `answer` type, or None where it has none.
        Raises:
            ConnectionLost: there is no connection, or it broke.
            DeadlineExceeded: no answer came in `timeout_s`; whether the operation was performed is unknown.
            Unavailable: the role that answers is not running just now.
            NoSuchNode: `node` is unknown or cannot be reached.
            PermissionDenied: the token lacks the scope that `scope` names, or `node` refuses clients of other nodes.
            MajulaError: the node has refused the request for another reason.
        """
        return self._thread.wait(self._async.ask(operation, request, node=node, timeout_s=timeout_s))

    def services(
        self, provider: str = "", function: str = "", *, node: str = "", offset: int = 0, limit: int = 0, timeout_s: float = ASK_S
    ) -> tuple[Service, ...]:
        """List the functions that can be called now, on any node, by provider and name. Empty arguments match everything.

        A node lists functions of the provider `init` only for itself. `offset` is the number of functions to skip. `limit` is the
        maximum number of functions, and by default all are listed.
        """
        return self._thread.wait(
            self._async.services(provider, function, node=node, offset=offset, limit=limit, timeout_s=timeout_s)
        )

    def events(
        self, name: str = "", *, after: int = 0, limit: int = 256, node: str = "", timeout_s: float = ASK_S
    ) -> tuple[EventLine, ...]:
        """List the last events of the node, the newest last. To follow new ones, subscribe to `$SYS.>`.

        Args:
            name: A name such as `client.connected`, or a pattern such as `client.*`. By default, all events are listed.
            after: List the first events that have a higher number. By default, the newest events are listed.
            limit: The maximum number of events.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        return self._thread.wait(self._async.events(name, after=after, limit=limit, node=node, timeout_s=timeout_s))

    def metrics(self, *, node: str = "", timeout_s: float = ASK_S) -> str:
        """The metrics of the node in the Prometheus text format."""
        return self._thread.wait(self._async.metrics(node=node, timeout_s=timeout_s))

    def debug_tap(
        self, role: str, *, for_s: float = 5.0, limit: int = 256, node: str = "", timeout_s: float = ASK_S
    ) -> TapAnswer:
        """Record the messages between a role and the others. Payloads are never shown.

        Args:
            role: The name of the role.
            for_s: The seconds to listen, at most 60.
            limit: The maximum number of lines, at most 1,024.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer, in addition to `for_s`.
        """
        return self._thread.wait(self._async.debug_tap(role, for_s=for_s, limit=limit, node=node, timeout_s=timeout_s))

    def nodes(
        self, *, all: bool = False, measure: bool = False, node: str = "", timeout_s: float = ASK_S
    ) -> tuple[NodeLine, ...]:
        """List the nodes of the mesh by id, with their health, reachability, cost and load.

        Args:
            all: Also list absent members, with `last_seen`.
            measure: Ping up to 64 nodes that are behind others or idle, for `rtt_ms` and health. This takes up to a second.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        return self._thread.wait(self._async.nodes(all=all, measure=measure, node=node, timeout_s=timeout_s))

    def links(self, peer: str = "", *, node: str = "", timeout_s: float = ASK_S) -> tuple[LinkLine, ...]:
        """List the links of a node with their state, round trip, loss, queue and rates, and the channels without a link.

        Args:
            peer: List only the links to this node. By default, all are listed.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        return self._thread.wait(self._async.links(peer, node=node, timeout_s=timeout_s))

    def routes(self, destination: str = "", *, node: str = "", timeout_s: float = ASK_S) -> tuple[RouteLine, ...]:
        """List the routes of a node to the others, with next hop, cost and whole path.

        Args:
            destination: List only the route to this node. By default, all are listed.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        return self._thread.wait(self._async.routes(destination, node=node, timeout_s=timeout_s))

    def audit(self, *, before: int = 0, limit: int = 100, timeout_s: float = ASK_S) -> tuple[AuditEntry, ...]:
        """List the entries of the audit log, the newest first.

        Args:
            before: List only entries with a lower number. By default, the list begins with the newest entry.
            limit: The maximum number of entries, at most 1,024.
            timeout_s: The seconds to wait for the answer.
        """
        return self._thread.wait(self._async.audit(before=before, limit=limit, timeout_s=timeout_s))

    def config_revisions(self, *, timeout_s: float = ASK_S) -> tuple[Revision, ...]:
        """List the stored revisions of the configuration, the newest first."""
        return self._thread.wait(self._async.config_revisions(timeout_s=timeout_s))

    def channels(self, *, node: str = "", timeout_s: float = ASK_S) -> tuple[ChannelLine, ...]:
        """List the configured channels in the order of the file. `links` shows their state.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        return self._thread.wait(self._async.channels(node=node, timeout_s=timeout_s))

    def tunnels(self, *, node: str = "", timeout_s: float = ASK_S) -> tuple[TunnelLine, ...]:
        """List the tunnels of a node, with their connections and last errors.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        return self._thread.wait(self._async.tunnels(node=node, timeout_s=timeout_s))

    def check_tunnel(self, name: str, *, node: str = "", timeout_s: float = ASK_S) -> str:
        """Connect to the service of a tunnel once.

        Args:
            name: The name of the tunnel.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The reason why the service cannot be reached. It is empty if the service can be reached.
        Raises:
            NotFound: there is no such tunnel.
        """
        return self._thread.wait(self._async.check_tunnel(name, node=node, timeout_s=timeout_s))
