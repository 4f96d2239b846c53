"""Plan the tree of a node from its configuration: supervisors, actors with their settings, and listening sockets.

    supervisor:root (one_for_one)
    ├── config
    ├── telemetry
    ├── supervisor:control (one_for_one)   router, topic_manager, rpc_broker; identity, if the node has channels
    └── supervisor:data (one_for_one)      one gateway for each `majula_servers` entry; then one link for each channel,
                                       and `tunnel` if that is configured

With `processes: compact` the tree is the same, and the actors below each supervisor share a host process. So do the two
lower supervisors. With `single` all share the runner's process.

`majula.config.derive` makes the settings of each actor. Links, identity and the tunnel actor start and stop while
the node runs, with the configured channels and tunnels: see `Plan.changed`.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress

import msgspec

from majula import __version__, roles
from majula.api import folders
from majula.config import Gateway, LoadedConfig, NodeConfig
from majula.config.actor import ConfigActorSettings, config_settings
from majula.config.children import (
    LINKS_HOST,
    VARYING,
    busy_s,
    children_of,
    isolation_of,
    isolation_of_first_gateway,
    listening_of,
)
from majula.config.derive import gateway_role, settings_of
from majula.messages.base import Role
from majula.messages.config import Listening, Settings
from majula.messages.supervision import Children, ChildSpec
from majula.runner.listeners import Listener
from majula.supervision import PingSettings, SupervisorSettings, shutdown_s, with_settings
from majula.supervision.drain import DrainStage

SUPERVISOR = "majula.actors.supervisor.SupervisorActor"
_HEADING_OF_UP = b"# The node of `majula up`."

# The transports of gateways. They are named here, because actors must not import them.
TRANSPORTS = ("majula.api.native:NativeTransport", "majula.api.http:HttpTransport")

GATEWAY = "majula.actors.gateway.actor.GatewayActor"
CONTROL: Mapping[Role, str] = {
    roles.ROUTER: "majula.actors.router.RouterActor",
    roles.TOPIC_MANAGER: "majula.actors.topic_manager.TopicManagerActor",
    roles.RPC_BROKER: "majula.actors.rpc_broker.RpcBrokerActor",
    roles.ELECTION_GROUP: "majula.actors.election_group.ElectionGroupActor",
}

KEEPING: Mapping[Role, str] = {roles.CONFIG: "majula.actors.config.actor.ConfigActor"}
"""Starts first, and is vital: without it nobody could revoke a token or change the configuration."""

OBSERVING: Mapping[Role, str] = {roles.TELEMETRY: "majula.actors.telemetry.TelemetryActor"}
"""Starts before the actors that it observes. The node works without it."""

DATA_DRAIN = (
    # Visitors and calls from NATS. The programs that serve them may need all the rest.
    DrainStage(0.0, drains=(roles.PROXY_MANAGER,), quiesces=(roles.TUNNEL, roles.NATS)),
    # These are clients of a gateway. While that serves, the bridge withdraws its function, and stores answer their last fetches.
    DrainStage(0.45, drains=(roles.NATS,), quiesces=(roles.kind_of(roles.STORES),)),
    # Candidates stay on duty while clients can publish, because exports and captures are duties. Gateways wait for their leave.
    DrainStage(0.5, drains=(roles.kind_of(roles.GATEWAYS),), notifies=(roles.ELECTION_GROUP,)),
    DrainStage(0.75, drains=(roles.kind_of(roles.RAFT_GROUPS),)),
    # Running calls and requests of mapped paths may use a tunnel.
    DrainStage(0.92, drains=(roles.TUNNEL, roles.TRANSFER)),
)
"""A node drains from the outside in. The stores and the links come last."""

_ROOT_DRAIN = (DrainStage(0.0, 1.0, drains=(roles.DATA_SUPERVISOR,)),)

# A host answers for many actors, and on a small machine, so it gets 3 s. One that hangs is killed within 5 s.
_COMPACT_PINGS = PingSettings(interval_s=1.0, misses=3, is_aligned=True)

# Not with `config` and `telemetry`: these have threads, and supervisors fork.
_SUPERVISORS_HOST = "host:supervisors"

_NOTHING = b"\x80"
"""An empty map in MessagePack: the settings of an actor that has none."""


class Plan(msgspec.Struct, frozen=True):
    """What the main process starts."""

    root: SupervisorSettings
    """Of the root supervisor, including the settings of the whole tree."""
    listeners: tuple[Listener, ...]
    """Sockets to bind before the first fork."""
    modules: tuple[str, ...]
    """To import before the first fork, so that children need not."""

    @property
    def roles(self) -> tuple[Role, ...]:
        """All roles that must run before the node is ready."""
        return (roles.ROOT_SUPERVISOR, *_roles(self.root.children))

    def changed(self, new: Settings) -> Plan:
        """The plan for the next tree, after the settings of a role have changed."""
        children = with_settings(self.root.children, new.role, new.settings)
        return msgspec.structs.replace(self, root=msgspec.structs.replace(self.root, children=children))

    def listening(self, wanted: Iterable[Listening]) -> Plan:
        """The plan with these sockets of channels and tunnels instead of the present ones."""
        varying = {kind for kinds in VARYING.values() for kind in kinds}
        stays = tuple(listener for listener in self.listeners if roles.kind_of(listener.role) not in varying)
        return msgspec.structs.replace(self, listeners=(*stays, *map(listener_of, wanted)))


def make_plan(
    config: NodeConfig,
    *,
    keeping: Mapping[Role, str] = KEEPING,
    observing: Mapping[Role, str] = OBSERVING,
    control: Mapping[Role, str] = CONTROL,
    gateway: str = GATEWAY,
    transports: tuple[str, ...] = TRANSPORTS,
    loaded: LoadedConfig | None = None,
    boot_epoch: int = 0,
) -> Plan:
    """The tree of `config`.

    Args:
        keeping, observing, control: class path of each actor, by role; see the constants.
        gateway: class path of the gateways.
        transports: of the gateways, `module:Class`.
        loaded: the source of `config`; the configuration of a running node can only change with it.
        boot_epoch: the number of this start of the node.
    """
    gateways = tuple(gateway_role(entry) for entry in config.majula_servers)
    listeners = _all_listeners(config)
    own_paths = () if loaded is None else loaded.own_paths
    typed = settings_of(config, transports=transports, version=__version__, boot_epoch=boot_epoch, own_paths=own_paths)
    varying = children_of(typed, config)
    settings = {role: msgspec.msgpack.encode(of_role) for role, of_role in typed.items()}
    if loaded is None:
        keeper = ConfigActorSettings(data_dir=config.data_dir)
    else:
        keeper = config_settings(
            loaded, transports=transports, version=__version__, boot_epoch=boot_epoch, is_managed_node=is_managed_node(loaded)
        )
    versions = varying[roles.CONTROL_SUPERVISOR].versions

    def child(role: Role, actor: str, supervisor: Role) -> ChildSpec:
        isolation = isolation_of(config, supervisor)
        return ChildSpec(
            role=role, actor=actor, config=settings.get(role, _NOTHING), isolation=isolation, version=versions.get(role, "")
        )

    kept = tuple(
        msgspec.structs.replace(child(role, actor, roles.ROOT_SUPERVISOR), config=msgspec.msgpack.encode(keeper), vital=True)
        for role, actor in keeping.items()
    )
    looking_on = tuple(child(role, actor, roles.ROOT_SUPERVISOR) for role, actor in observing.items())
    decided = tuple(child(role, actor, roles.CONTROL_SUPERVISOR) for role, actor in control.items())
    served = [_gateway(child(role, gateway, roles.DATA_SUPERVISOR), listeners) for role in gateways]
    served[0] = msgspec.structs.replace(served[0], isolation=isolation_of_first_gateway(config))
    is_compact = config.processes != "separate"
    pings = _pings(config, is_compact=is_compact)
    host = _SUPERVISORS_HOST if is_compact else "process"
    supervisors = (
        _supervisor(roles.CONTROL_SUPERVISOR, decided, varying, pings, host),
        _supervisor(roles.DATA_SUPERVISOR, tuple(served), varying, pings, host),
    )
    fixed_actors = [SUPERVISOR, *keeping.values(), *observing.values(), *control.values(), gateway]
    return Plan(
        root=SupervisorSettings(children=(*kept, *looking_on, *supervisors), is_root=True, pings=pings, drain_stages=_ROOT_DRAIN),
        listeners=listeners,
        modules=_modules(fixed_actors, varying, transports),
    )


def _all_listeners(config: NodeConfig) -> tuple[Listener, ...]:
    listeners: list[Listener] = []
    for entry in config.majula_servers:
        listeners += _listeners(entry)
    listeners += map(listener_of, listening_of(config))
    return tuple(listeners)


def _pings(config: NodeConfig, *, is_compact: bool) -> PingSettings:
    usual = _COMPACT_PINGS if is_compact else PingSettings()
    missed_while_busy = int(busy_s(config) / usual.interval_s)
    return msgspec.structs.replace(usual, misses=usual.misses + missed_while_busy)


def _modules(fixed_actors: list[str], varying: Mapping[Role, Children], transports: tuple[str, ...]) -> tuple[str, ...]:
    """The modules of all actors and transports. An actor is named `module.Class`, a transport `module:Class`."""
    varying_actors = dict.fromkeys(child.actor for of_supervisor in varying.values() for child in of_supervisor.children)
    of_actors = [actor.rpartition(".")[0] for actor in (*fixed_actors, *varying_actors)]
    of_transports = [transport.partition(":")[0] for transport in transports]
    return (*of_actors, *of_transports)


def is_managed_node(loaded: LoadedConfig) -> bool:
    """Whether this is the file of `majula up` or `join`. A unit may lack the XDG_CONFIG_HOME or HOME with which it was written,
    so its name and first line count too."""
    if loaded.path is None:
        return False
    own = folders.node_file()
    with suppress(OSError):  # this user has no such file
        if os.path.samefile(loaded.path, own):
            return True
    path = loaded.path.resolve()  # the file may be gone
    return path == own.resolve() or (path.parts[-2:] == own.parts[-2:] and loaded.text.startswith(_HEADING_OF_UP))


def imported_at_start(config: NodeConfig, plan: Plan) -> tuple[str, ...]:
    """The modules without which this node does not start."""
    return "majula.runner.single_node" if config.processes == "single" else "majula.runner.forked_node", *plan.modules


def listener_of(found: Listening) -> Listener:
    """The listener of a channel or a tunnel."""
    return Listener(
        name=found.name, role=found.role, host=found.host, port=found.port, has_tls=found.has_tls, is_udp=found.protocol == "udp"
    )


def _supervisor(
    role: Role, stays: tuple[ChildSpec, ...], varying: Mapping[Role, Children], pings: PingSettings, isolation: str
) -> ChildSpec:
    """Children that depend on the channels start last, so that clients do not wait for links, and stop first."""
    children = (*stays, *varying[role].children)
    stages = DATA_DRAIN if role == roles.DATA_SUPERVISOR else ()
    settings = SupervisorSettings(children, varying=VARYING[role], drain_stages=stages, pings=pings, optional_host=LINKS_HOST)
    return ChildSpec(
        role=role,
        actor=SUPERVISOR,
        config=msgspec.msgpack.encode(settings),
        isolation=isolation,
        vital=True,
        shutdown_s=shutdown_s(children),
    )


def _roles(children: tuple[ChildSpec, ...]) -> list[Role]:
    found = []
    for child in children:
        found.append(child.role)
        if child.actor == SUPERVISOR:
            found += _roles(msgspec.msgpack.decode(child.config, type=SupervisorSettings).children)
    return found


def _gateway(spec: ChildSpec, listeners: tuple[Listener, ...]) -> ChildSpec:
    names = tuple(listener.name for listener in listeners if listener.role == spec.role)
    return msgspec.structs.replace(spec, vital_group="gateways", sockets=names)


def _listeners(entry: Gateway) -> list[Listener]:
    role = gateway_role(entry)
    has_tls = entry.tls is not None
    found = [Listener(name=f"http-{entry.port}", role=role, host=entry.bind, port=entry.port, has_tls=has_tls)]
    if (path := entry.native.unix_path) is not None:
        found.append(Listener(name=f"native-unix-{entry.port}", role=role, path=path))
    if (address := entry.native.tcp_address) is not None:
        name = f"native-tcp-{entry.port}"
        found.append(Listener(name=name, role=role, host=address[0], port=address[1], has_tls=has_tls))
    return found
