"""`Requests`: operations of the node, by the frames REQUEST and REPLY.

`operations` has most methods, written by `make docs` from the declarations. Those here differ from their declaration, as by
returning only a part of the answer.
"""

from __future__ import annotations

import asyncio
from math import ceil
from typing import Any, Protocol

import msgspec

from majula import roles
from majula.api.sdk import events
from majula.api.sdk.calls import check_timeout
from majula.api.sdk.session import Session
from majula.auth import operations as auth
from majula.auth.operations import AuditEntry
from majula.config import operations as config
from majula.config.operations import ChannelLine, Revision
from majula.election.operations import ElectionStatusRequest
from majula.errors import ConnectionLost, InvalidRequest, MajulaError, ProtocolError
from majula.flow.operations import BroadcastRequest
from majula.operations import Operation
from majula.raft.operations import WRITES, ChangesRequest
from majula.routing import operations as routing
from majula.routing.operations import LinkLine, NodeLine, RouteLine
from majula.rpc import operations as rpc
from majula.rpc.operations import Service
from majula.telemetry import operations as telemetry
from majula.telemetry.operations import EventLine, TapAnswer
from majula.tunnel import operations as tunnel
from majula.tunnel.operations import TunnelLine
from majula.wire.headers import JSON, MSGPACK, Encoding, Request, check_name
from majula.wire.models import encodable, plain
from majula.wire.options import without_defaults
from majula.wire.outcomes import NOT_APPLIED, UNKNOWN, outcome_of, with_outcome
from majula.wire.values import Encoded

ASK_S = 10.0
"""The default timeout of a request. A role that was killed is back within 4 s, and a gateway gives up after 10 s."""
_MARGIN_S = 0.1  # `_ask_again` passes on slightly less than the default, which is not worth sending.


class Ask(Protocol):
    """`Client.ask`, or a form of it that repeats the request when the connection is back."""

    async def __call__(self, operation: Operation, request: msgspec.Struct, *, node: str = "", timeout_s: float) -> Any: ...


class Requests(Session):
    """Any operation by `ask`, and a method for each of the common ones, which raises what `ask` raises.

    `node` names the node of the mesh that answers; empty: this client's.
    """

    async def ask(self, operation: Operation, request: msgspec.Struct, *, node: str = "", timeout_s: float = ASK_S) -> Any:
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
        is_sent = False
        try:
            check_name(node, what="node", may_be_empty=True)
            deadline = self._running_loop().time() + check_timeout(timeout_s)
            encoding, body = _encode(operation, request)
            self._outbox.check_size(body)
            header = Request(0, operation.name, encoding, node=node, timeout_ms=_timeout_ms(operation, request, node, timeout_s))
            is_sent = self._core.can_request
            reply = await self._request(lambda ticket: events.SendRequest(header, ticket, deadline, body, _is_long_poll(request)))
            return _decode(operation, reply)
        except MajulaError as error:
            if operation.name not in WRITES or outcome_of(error):
                raise
            raise with_outcome(error, UNKNOWN if is_sent else NOT_APPLIED) from None

    async def _ask_again(self, operation: Operation, request: msgspec.Struct, *, node: str = "", timeout_s: float) -> Any:
        """`ask` for a request that does no harm when it is repeated: it waits for the next connection if there is none, or if the
        connection breaks."""
        outcome = NOT_APPLIED  # of the attempts whose connection broke
        try:
            loop = self._running_loop()
            deadline = loop.time() + check_timeout(timeout_s)
            while True:
                try:
                    return await self.ask(operation, request, node=node, timeout_s=max(deadline - loop.time(), 1e-3))
                except ConnectionLost as error:
                    if outcome_of(error) == UNKNOWN:
                        outcome = UNKNOWN
                    try:
                        async with asyncio.timeout_at(deadline):
                            await self._until_connected()
                    except TimeoutError:
                        raise error from None
        except MajulaError as error:
            if operation.name not in WRITES or outcome_of(error) == UNKNOWN:
                raise
            raise with_outcome(error, outcome) from None

    async def _until_connected(self) -> None:
        """Wait until the session is open. Raises ConnectionLost if the client is closed."""
        self._check_not_closed()
        while not self._writer.is_open:
            await self._writer.wait_for_room()
            self._check_not_closed()

    async def services(
        self,
        provider: str = "",
        function: str = "",
        *,
        node: str = "",
        offset: int = 0,
        limit: int = 0,
        timeout_s: float = ASK_S,
    ) -> tuple[Service, ...]:
        """List the functions that can be called now, on any node, by provider and name. Empty arguments match everything.

        A node lists functions of the provider `init` only for itself. `offset` is the number of functions to skip. `limit` is the
        maximum number of functions, and by default all are listed.
        """
        answer: rpc.ServicesAnswer = await self.ask(
            rpc.SERVICES, rpc.ServicesRequest(provider, node, function, offset, limit), node=node, timeout_s=timeout_s
        )
        return answer.services

    async def events(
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
        request = telemetry.EventsRequest(name, after, limit)
        found: telemetry.EventsAnswer = await self.ask(telemetry.EVENTS, request, node=node, timeout_s=timeout_s)
        return found.events

    async def metrics(self, *, node: str = "", timeout_s: float = ASK_S) -> str:
        """The metrics of the node in the Prometheus text format."""
        found: telemetry.MetricsAnswer = await self.ask(
            telemetry.METRICS, telemetry.MetricsRequest(), node=node, timeout_s=timeout_s
        )
        return found.text

    async def debug_tap(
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
        request = telemetry.TapRequest(role, for_s, limit)
        found: TapAnswer = await self.ask(telemetry.TAP, request, node=node, timeout_s=for_s + timeout_s)
        return found

    async def nodes(
        self, *, all: bool = False, measure: bool = False, node: str = "", timeout_s: float = ASK_S
    ) -> tuple[NodeLine, ...]:
        """List the nodes of the mesh by id, with their health, reachability, cost and load.

        Args:
            all: Also list absent members, with `last_seen`.
            measure: Ping up to 64 nodes that are behind others or idle, for `rtt_ms` and health. This takes up to a second.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        request = routing.NodesRequest(all, measure)
        found: routing.NodesAnswer = await self.ask(routing.NODES, request, node=node, timeout_s=timeout_s)
        return found.nodes

    async def links(self, peer: str = "", *, node: str = "", timeout_s: float = ASK_S) -> tuple[LinkLine, ...]:
        """List the links of a node with their state, round trip, loss, queue and rates, and the channels without a link.

        Args:
            peer: List only the links to this node. By default, all are listed.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        request = routing.LinksRequest(peer)
        found: routing.LinksAnswer = await self.ask(routing.LINKS, request, node=node, timeout_s=timeout_s)
        return found.links

    async def routes(self, destination: str = "", *, node: str = "", timeout_s: float = ASK_S) -> tuple[RouteLine, ...]:
        """List the routes of a node to the others, with next hop, cost and whole path.

        Args:
            destination: List only the route to this node. By default, all are listed.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        request = routing.RoutesRequest(destination)
        found: routing.RoutesAnswer = await self.ask(routing.ROUTES, request, node=node, timeout_s=timeout_s)
        return found.routes

    async def audit(self, *, before: int = 0, limit: int = 100, timeout_s: float = ASK_S) -> tuple[AuditEntry, ...]:
        """List the entries of the audit log, the newest first.

        Args:
            before: List only entries with a lower number. By default, the list begins with the newest entry.
            limit: The maximum number of entries, at most 1,024.
            timeout_s: The seconds to wait for the answer.
        """
        found: auth.AuditAnswer = await self.ask(auth.AUDIT, auth.AuditRequest(before, limit), timeout_s=timeout_s)
        return found.entries

    async def config_revisions(self, *, timeout_s: float = ASK_S) -> tuple[Revision, ...]:
        """List the stored revisions of the configuration, the newest first."""
        found: config.RevisionsAnswer = await self.ask(config.REVISIONS, config.RevisionsRequest(), timeout_s=timeout_s)
        return found.revisions

    async def channels(self, *, node: str = "", timeout_s: float = ASK_S) -> tuple[ChannelLine, ...]:
        """List the configured channels in the order of the file. `links` shows their state.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        found: config.ChannelsAnswer = await self.ask(config.CHANNELS, config.ChannelsRequest(), node=node, timeout_s=timeout_s)
        return found.channels

    async def tunnels(self, *, node: str = "", timeout_s: float = ASK_S) -> tuple[TunnelLine, ...]:
        """List the tunnels of a node, with their connections and last errors.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        found: tunnel.TunnelsAnswer = await self.ask(tunnel.LIST, tunnel.TunnelsRequest(), node=node, timeout_s=timeout_s)
        return found.tunnels

    async def check_tunnel(self, name: str, *, node: str = "", timeout_s: float = ASK_S) -> str:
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
        found: tunnel.TunnelCheckAnswer = await self.ask(
            tunnel.CHECK, tunnel.TunnelCheckRequest(name), node=node, timeout_s=timeout_s
        )
        return found.error


def _timeout_ms(operation: Operation, request: msgspec.Struct, node: str, timeout_s: float) -> int:
    """The `timeout_ms` of a REQUEST. Only a change that may go to another node has one, if the gateway would wait longer."""
    wait_s = getattr(request, operation.wait_field, None)
    limit_s = ASK_S + wait_s if isinstance(wait_s, (int, float)) else ASK_S  # The gateway refuses any other value.
    if timeout_s > limit_s - _MARGIN_S or operation.method == "GET":
        return 0
    may_travel = bool(node) or operation.role.startswith(roles.RAFT_GROUPS)
    return ceil(timeout_s * 1000) if may_travel else 0


def _is_long_poll(request: msgspec.Struct) -> bool:
    """Whether a watch or a standby waits for news. A holder's heartbeat does not count: its duty would end with the session."""
    if isinstance(request, ElectionStatusRequest):
        return request.wait_s > 0 and not request.token
    return isinstance(request, ChangesRequest) and request.wait_s > 0


def _encode(operation: Operation, request: msgspec.Struct) -> tuple[Encoding, bytes]:
    # A broadcast has the encoding of its request, so JSON text needs a request in JSON.
    if isinstance(request, BroadcastRequest) and isinstance(request.message, Encoded) and request.message.encoding == JSON:
        with_text = msgspec.structs.replace(request, message=msgspec.Raw(request.message.data))
        return JSON, msgspec.json.encode(without_defaults(with_text))
    try:
        return MSGPACK, msgspec.msgpack.encode(encodable(without_defaults(request)), enc_hook=plain)
    except (TypeError, OverflowError, ValueError, RecursionError, BufferError) as error:
        raise InvalidRequest(f"{operation.name}: the request cannot be sent: {error}") from None


def _decode(operation: Operation, reply: events.Settle) -> Any:
    if operation.answer is None:
        return None
    try:
        if reply.encoding == JSON:
            return msgspec.json.decode(reply.body, type=operation.answer, strict=False)
        return msgspec.msgpack.decode(reply.body, type=operation.answer, strict=False)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"the answer to {operation.name} cannot be read: {error}") from None
