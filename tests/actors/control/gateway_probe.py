"""Who is beside a control actor: gateways without clients, and the router."""

from __future__ import annotations

from typing import ClassVar

from thespian.actors import ActorAddress

from majula.auth.book import TOKENS
from majula.election.rows import CANDIDATES
from majula.messages.base import Message, Role
from majula.messages.telemetry import AwaitRoutes, ClientFigure, ClientFigures, PublishEvents, ReadyForEvents, ReportClients
from majula.routing.presence import PRESENCE
from majula.routing.readers import READERS, READING
from majula.routing.replicas import REPLICATED
from majula.routing.sessions import CLIENTS, SESSIONS
from majula.rpc.services import REGISTRATIONS, SERVICES
from majula.topics.interest import INTEREST, SUBSCRIPTIONS
from majula.topics.retained import RETAINED
from tests.actors.probe import Probe


class GatewayProbe(Probe):
    """Publishes what a gateway serves, and holds what all gateways do."""

    published: ClassVar[dict[str, Role]] = {
        SUBSCRIPTIONS: "topic_manager",
        REGISTRATIONS: "rpc_broker",
        SESSIONS: "router",
        READING: "router",
    }
    tables: ClassVar[dict[str, Role]] = {
        INTEREST: "topic_manager",
        SERVICES: "rpc_broker",
        CLIENTS: "router",
        READERS: "router",
        TOKENS: "config",
    }
    copies: ClassVar[dict[str, Role]] = {RETAINED: "topic_manager", PRESENCE: "router", CANDIDATES: "election_group"}


class ReportingGatewayProbe(GatewayProbe):
    """Also answers telemetry. It has the clients of the last ClientFigures that the test has sent it."""

    _clients: tuple[ClientFigure, ...] = ()

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        match message:
            case ClientFigures(changed=changed):
                self._clients = changed
            case ReportClients(number=number):
                self.send(sender, ClientFigures(number, self._clients))
            case AwaitRoutes(number=number) | PublishEvents(number=number):
                self.send(sender, ReadyForEvents(number))
        super().receiveMessage(message, sender)

    def statistics(self) -> dict[str, int]:
        return {"slow_clients": sum(client.is_slow for client in self._clients)}


class RouterProbe(Probe):
    """A router without links: it holds what this node has for others, and what others have is the test's."""

    published: ClassVar[dict[str, Role]] = {f"mesh.{what}": role for what, role in REPLICATED.items()}
    tables: ClassVar[dict[str, Role]] = {f"node.{what}": role for what, role in REPLICATED.items()}
