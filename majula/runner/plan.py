"""Plan the tree of a node from its configuration: supervisors, actors with their settings, and listening sockets.

The root supervisor has `supervisor:control` and `supervisor:data` below it; `roles.KINDS` says which of the three has a role.
With `processes: compact` the tree is the same, and the actors below each supervisor share a host process. So do the two
lower supervisors. With `single` all share the runner's process.

`majula.config.derive` makes the settings of each actor. Optional roles start and stop while the node runs: see `Plan.changed`.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress

import msgspec

from majula import __version__, roles
from majula.api import folders
from majula.config import Gateway, LoadedConfig, NodeConfig
from majula.config.actor import ConfigActorSettings, config_settings
from majula.config.derive import VARYING, child_spec, roles_of
from majula.config.role_settings import NodeStart, busy_s, gateway_role, listening_of, visitor_socket
from majula.messages.base import Role
from majula.messages.config import Listening, Settings
from majula.messages.supervision import ChildSpec
from majula.runner.listeners import Listener
from majula.supervision import PingSettings, SupervisorSettings, shutdown_s, with_settings
from majula.supervision.drain import DrainStage

SUPERVISOR = "majula.actors.supervisor.SupervisorActor"
# A service that 0.3.0 or earlier has installed has no marker until `up` or `restart` starts it. Its file begins with these bytes.
_RELEASED_HEADING = b"# The node of `majula up`."

# The transports of gateways. They are named here, because actors must not import them.
TRANSPORTS = ("majula.api.native:NativeTransport", "majula.api.http:HttpTransport")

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


class Plan(msgspec.Struct, frozen=True):
    """What the main process starts."""

    root: SupervisorSettings
    """The settings of the root supervisor, which contain those of the whole tree."""
    listeners: tuple[Listener, ...]
    """Sockets to bind before the first fork."""
    modules: tuple[str, ...]
    """Modules to import before the first fork, so that children need not."""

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
    config: NodeConfig, *, transports: tuple[str, ...] = TRANSPORTS, loaded: LoadedConfig | None = None, boot_epoch: int = 0
) -> Plan:
    """Plan the tree of a node.

    Args:
        transports: the transports of the gateways, as `module:Class`.
        loaded: the source of `config`; the configuration of a running node can only change with it.
        boot_epoch: the number of this start of the node.
    """
    if loaded is None:
        source = ConfigActorSettings(data_dir=config.data_dir)
    else:
        source = config_settings(
            loaded, transports=transports, version=__version__, boot_epoch=boot_epoch, is_managed_node=is_managed_node(loaded)
        )
    needed = roles_of(config, NodeStart(transports, __version__, boot_epoch, () if loaded is None else loaded.own_paths))
    below: dict[Role, list[ChildSpec]] = {supervisor: [] for supervisor in (roles.ROOT_SUPERVISOR, *VARYING)}
    for kind, instance in needed:
        if instance.role == roles.CONFIG:
            instance.settings = source
        below[kind.supervisor].append(child_spec(kind, instance, config))
    is_compact = config.processes != "separate"
    pings = _pings(config, is_compact=is_compact)
    host = _SUPERVISORS_HOST if is_compact else "process"
    children = (*below[roles.ROOT_SUPERVISOR], *(_supervisor(role, tuple(below[role]), pings, host) for role in VARYING))
    actors = dict.fromkeys((SUPERVISOR, *(kind.actor for kind, _ in needed)))
    return Plan(
        root=SupervisorSettings(children, is_root=True, pings=pings, drain_stages=_ROOT_DRAIN),
        listeners=_all_listeners(config),
        modules=(*(actor.rpartition(".")[0] for actor in actors), *(transport.partition(":")[0] for transport in transports)),
    )


def _all_listeners(config: NodeConfig) -> tuple[Listener, ...]:
    listeners: list[Listener] = []
    for entry in config.majula_servers:
        listeners += _listeners(entry, config.run_dir)
    listeners += map(listener_of, listening_of(config))
    return tuple(listeners)


def _pings(config: NodeConfig, *, is_compact: bool) -> PingSettings:
    usual = _COMPACT_PINGS if is_compact else PingSettings()
    missed_while_busy = int(busy_s(config) / usual.interval_s)
    return msgspec.structs.replace(usual, misses=usual.misses + missed_while_busy)


def is_managed_node(loaded: LoadedConfig) -> bool:
    """Whether this is the file of `majula up` or `join`. A unit may lack the XDG_CONFIG_HOME or HOME with which it was written,
    so a marker beside it counts too."""
    if loaded.path is None:
        return False
    if os.path.exists(folders.service_marker(loaded.path)):
        return True
    own = folders.node_file()
    with suppress(OSError):  # this user has no such file
        if os.path.samefile(loaded.path, own):
            return True
    path = loaded.path.resolve()  # the file may be gone
    return path == own.resolve() or (path.parts[-2:] == own.parts[-2:] and loaded.text.startswith(_RELEASED_HEADING))


def imported_at_start(config: NodeConfig, plan: Plan) -> tuple[str, ...]:
    """The modules without which this node does not start."""
    return "majula.runner.single_node" if config.processes == "single" else "majula.runner.forked_node", *plan.modules


def listener_of(found: Listening) -> Listener:
    """The listener of a channel or a tunnel."""
    return Listener(
        name=found.name, role=found.role, host=found.host, port=found.port, has_tls=found.has_tls, is_udp=found.protocol == "udp"
    )


def _supervisor(role: Role, children: tuple[ChildSpec, ...], pings: PingSettings, isolation: str) -> ChildSpec:
    stages = DATA_DRAIN if role == roles.DATA_SUPERVISOR else ()
    varying = tuple(sorted(VARYING[role]))
    settings = SupervisorSettings(children, varying=varying, drain_stages=stages, pings=pings, optional_host=roles.LINKS_HOST)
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


def _listeners(entry: Gateway, run_dir: str) -> list[Listener]:
    role = gateway_role(entry)
    has_tls = entry.tls is not None
    found = [Listener(name=f"http-{entry.port}", role=role, host=entry.bind, port=entry.port, has_tls=has_tls)]
    if (path := entry.native.unix_path) is not None:
        found.append(Listener(name=f"native-unix-{entry.port}", role=role, path=path))
    if (address := entry.native.tcp_address) is not None:
        name = f"native-tcp-{entry.port}"
        found.append(Listener(name=name, role=role, host=address[0], port=address[1], has_tls=has_tls))
    if name := visitor_socket(entry):
        found.append(Listener(name=name, role=role, path=f"{run_dir}/{name}", is_internal=True))
    return found
