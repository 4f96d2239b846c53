"""The roles of a node: their names, the table `KINDS` that says how each runs, and the properties that lower layers ask for.

A name in the plural ends with a colon: it is the prefix of roles with several instances, as `gateway:` is of `gateway:18080`. The
names are in logs, metrics and frames between nodes, so they never change.
"""

from __future__ import annotations

from functools import partial
from typing import Final, NamedTuple

from majula.system import HAS_NGINX, needs_linux

RUNNER: Final = "runner"
"""The main process. It is no actor, but has settings, events and lines in the log."""

SUPERVISORS: Final = "supervisor:"
ROOT_SUPERVISOR: Final = "supervisor:root"
CONTROL_SUPERVISOR: Final = "supervisor:control"
DATA_SUPERVISOR: Final = "supervisor:data"

CONFIG: Final = "config"
TELEMETRY: Final = "telemetry"

ROUTER: Final = "router"
TOPIC_MANAGER: Final = "topic_manager"
RPC_BROKER: Final = "rpc_broker"
ELECTION_GROUP: Final = "election_group"
IDENTITY: Final = "identity"

GATEWAYS: Final = "gateway:"
LINKS: Final = "link:"
AUTO_LINK: Final = "link:auto"
SIGNALING_LINK: Final = "link:signaling"
SIGNALING: Final = "signaling"
TUNNEL: Final = "tunnel"
TRANSFER: Final = "transfer"
PROXY_MANAGER: Final = "proxy_manager"
RAFT_GROUPS: Final = "raft_group:"
STORES: Final = "store:"
STORE_CATALOG: Final = "stores"
NATS: Final = "nats"

LINKS_HOST: Final = "host:links"
"""The process of the links and the tunnels, unless `mesh.links_in` says otherwise."""


class Kind(NamedTuple):
    """How a role runs, or all roles with one prefix. Code is named by text, so that a node imports only its own actors."""

    actor: str
    """The path of the actor's class."""
    settings: str = ""
    """The function of `majula.config.role_settings` that yields its instances; empty: there is one, without settings."""
    supervisor: str = DATA_SUPERVISOR
    is_optional: bool = False
    """Whether its instances start and stop with changes of the configuration. The root supervisor has no such children."""
    isolation: str = "process"
    """Where it runs by default: in its own `process`, or with others in `host:NAME`."""
    shutdown_s: float | None = None
    """How long it may take to stop; None: the default of `ChildSpec`."""
    is_vital: bool = False
    """Whether the node ends if no instance can be kept alive."""
    metrics: str = ""
    """The word after `majula_` in the names of its metrics; empty: the kind itself."""
    hint: str = ""
    """The end of the error "this node has no ROLE", which says how to get it."""


# A node that stops waits for its roles one after the other, and may have many of these. A link needs the time to tell its peers.
_optional = partial(Kind, is_optional=True, shutdown_s=2.0)
_PROXY_HINT = "; `majula proxies enable` starts it for proxies, and `majula expose` for mapped paths"

KINDS: Final = {
    # Without it nobody could revoke a token or change the configuration. Its settings are the file itself, from the runner.
    CONFIG: Kind("majula.actors.config.actor.ConfigActor", supervisor=ROOT_SUPERVISOR, is_vital=True),
    TELEMETRY: Kind("majula.actors.telemetry.actor.TelemetryActor", "telemetry", ROOT_SUPERVISOR),
    ROUTER: Kind("majula.actors.router.RouterActor", "router", CONTROL_SUPERVISOR, metrics="routing"),
    TOPIC_MANAGER: Kind("majula.actors.topic_manager.TopicManagerActor", "topic_manager", CONTROL_SUPERVISOR, metrics="topics"),
    RPC_BROKER: Kind("majula.actors.rpc_broker.RpcBrokerActor", supervisor=CONTROL_SUPERVISOR, metrics="rpc"),
    ELECTION_GROUP: Kind("majula.actors.election_group.ElectionGroupActor", "elections", CONTROL_SUPERVISOR, metrics="election"),
    IDENTITY: _optional(
        "majula.actors.identity.actor.IdentityActor",
        "identity",
        CONTROL_SUPERVISOR,
        shutdown_s=None,
        hint="; only a node with channels has it",
    ),
    GATEWAYS: Kind("majula.actors.gateway.actor.GatewayActor", "gateways", is_vital=True),
    TUNNEL: _optional("majula.actors.tunnel.actor.TunnelActor", "tunnel", isolation=LINKS_HOST),
    PROXY_MANAGER: _optional(
        "majula.actors.proxy.actor.ProxyManagerActor",
        "proxy_manager",
        metrics="proxy",
        hint=_PROXY_HINT if HAS_NGINX else f": {needs_linux('a proxy or a mapped path')}",
    ),
    RAFT_GROUPS: _optional("majula.actors.raft.actor.RaftGroupActor", "raft_groups", isolation="host:groups", metrics="raft"),
    STORES: _optional("majula.actors.store.actor.StoreActor", "stores", shutdown_s=None, isolation="host:stores"),
    STORE_CATALOG: _optional("majula.actors.stores.StoreCatalogActor", "store_catalog", isolation="host:stores", metrics="store"),
    NATS: _optional("majula.actors.nats.actor.NatsActor", "nats"),
    SIGNALING: _optional(
        "majula.actors.signaling.server.SignalingActor",
        "signaling",
        shutdown_s=None,
        hint="; ask a public node, or a signaling server at its Unix socket (`majula signaling nodes` on its machine) or at its"
        " monitoring.metrics_port (GET /majula/v1/signaling/nodes)",
    ),
    TRANSFER: _optional("majula.actors.transfer.actor.TransferActor", "transfer", hint="; only a node with channels has it"),
    LINKS: _optional("majula.actors.link.actor.LinkActor", "links", isolation=LINKS_HOST),
    SIGNALING_LINK: _optional(
        "majula.actors.signaling.link.SignalingLinkActor",
        "signaling_link",
        isolation=LINKS_HOST,
        hint="; signaling_server.enabled starts it",
    ),
    AUTO_LINK: _optional("majula.actors.link.actor.LinkActor", "auto_link", isolation=LINKS_HOST),
}
"""Every role but the supervisors, by its name or prefix. CONTRIBUTING.md shows how to add one.

The children of a supervisor start in this order, and stop in reverse. Optional ones are last, so clients do not wait for links.
"""

MAX_RAFT_GROUPS: Final = 100
"""Raft groups of one node. The registry of all roles goes to each actor at each change, so the costs grow with their square."""

WITH_STREAMS: Final = (TUNNEL, TRANSFER, RAFT_GROUPS)
"""The names and prefixes of the roles for which `has_streams` holds."""

WITH_TRAFFIC: Final = (GATEWAYS, *WITH_STREAMS)
"""The names and prefixes of the roles for which `has_traffic` holds."""


def kind_of(role: str) -> str:
    """The kind of a role, `link` for `link:east`."""
    return role.partition(":")[0]


def is_instance(role: str) -> bool:
    """Whether a node can have several roles of this kind."""
    return ":" in role


def is_gateway(role: str) -> bool:
    """Whether `role` can be a gateway. What another node calls its gateway is checked by this, or frames could be sent to any
    role."""
    return role.startswith(GATEWAYS) and "/" not in role


def has_streams(role: str) -> bool:
    """Whether the role exchanges byte streams with the same role of other nodes. The router announces each start of it."""
    return _without_instance(role) in WITH_STREAMS


def has_traffic(role: str) -> bool:
    """Whether links carry the data of programs for this role, and so tell it when a neighbour is congested."""
    return _without_instance(role) in WITH_TRAFFIC


def _without_instance(role: str) -> str:
    kind, colon, _ = role.partition(":")
    return kind + colon
