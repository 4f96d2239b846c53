"""Who is beside a control actor: gateways without clients, and the router."""

from __future__ import annotations

from typing import ClassVar

from majula.auth.book import TOKENS
from majula.election.rows import CANDIDATES
from majula.messages.base import Role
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


class RouterProbe(Probe):
    """A router without links: it holds what this node has for others, and what others have is the test's."""

    published: ClassVar[dict[str, Role]] = {f"mesh.{what}": role for what, role in REPLICATED.items()}
    tables: ClassVar[dict[str, Role]] = {f"node.{what}": role for what, role in REPLICATED.items()}
