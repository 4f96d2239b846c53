"""Which client provides which function: from the registrations at one gateway to all services of the mesh.

There are four tables, with one entry for each function and provider (`service_key`):

    registrations   a local part for each gateway
    node.services   made from all local parts, for the other nodes; without the functions of local stores, with `claims`
    mesh.services   the services of the other nodes, by `NODE\\nKEY`
    services        all merged by the RPC broker; entries of other nodes have the same keys as in `mesh.services`

Client ids are unique on one node only. If two nodes have providers of the same name, both are providers, and `provider_key`
tells them apart. `Services` is a gateway's view. It combines the gateway's own registrations, which count at once and
without the broker, with those of others from the table.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

import msgspec

from majula import roles
from majula.errors import InvalidRequest
from majula.messages.base import DECODE_ERRORS, Role
from majula.rpc.claims import Claims
from majula.rpc.operations import Service as PublicService
from majula.tables.gathering import Changes, OwnedValues
from majula.tables.mesh import far_role, split_mesh_key
from majula.wire.headers import Parameter, check_name
from majula.wire.reserved import NATS, STORE_PREFIX, is_local, registered_name, store_of

REGISTRATIONS = "registrations"
SERVICES = "services"
NODE_SERVICES = "node.services"
MESH_SERVICES = "mesh.services"

# Size of a function's entry with parameters, results and note. It is sent to every gateway and in every list, so it must be
# short.
DESCRIPTION_BYTES = 16 * 1024


class Service(msgspec.Struct, frozen=True, array_like=True):
    """One function of one provider. It is the value of all four tables."""

    function: str
    """The function's name: any UTF-8 text of 1 to 128 bytes without control characters."""
    provider: str
    """A client id, or `init` for the functions of the node itself."""
    gateway: Role
    """The role of the provider's gateway; on another node `NODE/gateway:PORT`."""
    order: int
    """Counts the registrations of one gateway. Lists are in this order."""
    parameters: tuple[Parameter, ...] = ()
    """The function's parameters. They are for people and code generators, as are `results` and `note`."""
    results: tuple[Parameter, ...] = ()
    note: str = ""
    idempotent: bool = False
    """Whether a call may be repeated at another provider if this one is lost."""
    node: str = ""
    """The provider's node; empty: this one."""
    failing: str = ""
    """Why the provider's gateway holds it back, in words, or empty if it does not. Nodes before 0.6.0 skip this field."""

    @property
    def is_local(self) -> bool:
        """Whether only the clients of its own node may call it."""
        return is_local(self.function, self.note)

    def as_listed(self, own_node: str, *, has_sound_rival: bool = False) -> PublicService:
        """What clients see of it. has_sound_rival: another provider of the function is not failing."""
        return PublicService(
            name=self.function,
            provider=self.provider,
            node=self.node or own_node,
            note=self.note,
            parameters=self.parameters,
            results=self.results,
            idempotent=self.idempotent,
            held_back=self.failing if has_sound_rival else "",
        )


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Service).decode


def service_key(function: str, provider: str) -> str:
    """The key in the tables. Names have no control characters, so the line feed separates them safely."""
    return f"{function}\n{provider}"


def provider_key(provider: str, node: str = "") -> str:
    """The key of a provider in the mesh: its id, followed by its node if that is another one."""
    return f"{provider}\n{node}" if node else provider


class _Candidates:
    """Providers in a list, so that they can take turns. A change costs the same for any number of them."""

    __slots__ = ("_positions", "services")

    def __init__(self) -> None:
        self.services: list[Service] = []
        self._positions: dict[str, int] = {}  # by `provider_key`

    def put(self, key: str, service: Service) -> None:
        if key in self._positions:
            self.services[self._positions[key]] = service
        else:
            self._positions[key] = len(self.services)
            self.services.append(service)

    def drop(self, key: str) -> None:
        """Remove a provider. The last one takes its place."""
        position = self._positions.pop(key)
        last = self.services.pop()
        if position < len(self.services):
            self.services[position] = last
            self._positions[provider_key(last.provider, last.node)] = position


class _Places:
    """The providers of one function, by where they are."""

    __slots__ = ("_role", "at_this_gateway", "by_node", "far", "near")

    def __init__(self, role: Role) -> None:
        self._role = role
        self.at_this_gateway: set[str] = set()
        self.near = _Candidates()
        self.far = _Candidates()
        self.by_node: dict[str, _Candidates] = {}  # only other nodes

    def put(self, key: str, service: Service) -> None:
        if service.node:
            self.far.put(key, service)
            self.by_node.setdefault(service.node, _Candidates()).put(key, service)
            return
        self.near.put(key, service)
        if service.gateway == self._role:
            self.at_this_gateway.add(key)
        else:
            self.at_this_gateway.discard(key)

    def drop(self, key: str, node: str) -> None:
        if not node:
            self.near.drop(key)
            self.at_this_gateway.discard(key)
            return
        self.far.drop(key)
        self.by_node[node].drop(key)
        if not self.by_node[node].services:
            del self.by_node[node]


class Providers(dict[str, Service]):
    """The providers of one function, by `provider_key`.

    Args:
        role: the role of the gateway that chooses among them.
    """

    __slots__ = ("_places", "_role", "far")

    def __init__(self, role: Role = "") -> None:
        super().__init__()
        self.far: dict[str, dict[str, Service]] = {}
        """Provider -> other node -> service."""
        self._role = role
        # The first choice among the providers creates this, so a function with a single provider seldom pays for it.
        self._places: _Places | None = None

    def put(self, service: Service) -> None:
        key = provider_key(service.provider, service.node)
        self[key] = service
        if self._places is not None:
            self._places.put(key, service)
        if service.node:
            self.far.setdefault(service.provider, {})[service.node] = service

    def drop(self, key: str) -> None:
        service = self.pop(key)
        if self._places is not None:
            self._places.drop(key, service.node)
        if service.node:
            nodes = self.far[service.provider]
            del nodes[service.node]
            if not nodes:
                del self.far[service.provider]

    def near_and_far(self) -> tuple[Sequence[Service], Sequence[Service], int]:
        """The providers of this node, those of other nodes, and the number of gateways between here and the nearest one (0 or
        1)."""
        places = self._places or self._create_places()
        return places.near.services, places.far.services, 0 if places.at_this_gateway else 1

    def at_other_node(self, node: str) -> Sequence[Service]:
        """The providers of one other node."""
        places = self._places or self._create_places()
        return places.by_node[node].services if node in places.by_node else ()

    def named(self, provider: str) -> list[Service]:
        """All providers of this name; the one of this node comes first."""
        near = self.get(provider)
        far = self.far.get(provider)
        return [*([near] if near is not None else []), *(far.values() if far is not None else ())]

    def _create_places(self) -> _Places:
        self._places = _Places(self._role)
        for key, service in self.items():
            self._places.put(key, service)
        return self._places


class ServiceMerge:
    """Merges the local parts `registrations` and the table `mesh.services` into `services` and `node.services` (a
    `tables.MeshMerge`).

    A provider is attached to one gateway. While it moves, two local parts may contain its functions for a moment. The
    latest entry counts; when it is removed, the other one does.
    """

    def __init__(self) -> None:
        self._services: OwnedValues[bytes] = OwnedValues()
        self.unreadable = 0
        """Entries that are malformed or out of range. They are ignored."""
        self._mesh: dict[str, bytes] = {}
        self.claims = Claims()
        """The entries of `node.services` and `mesh.services` that are no services."""

    def apply(self, owner: Role, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        removed = list(removed)
        changes: Changes = {}
        for key, value in entries.items():
            if not _is_service(value, key):
                # From another version of a gateway, or a bug there. It must not crash the gateways that will decode it.
                self.unreadable += 1
                removed.append(key)
                continue
            self._services.put(key, owner, value)
            changes[key] = value
        for key in removed:
            if self._services.drop(key, owner):
                changes[key] = self._value(key)
        return changes

    def owner_lost(self, owner: Role) -> Changes:
        return {key: self._value(key) for key in self._services.drop_owner(owner)}

    def apply_mesh(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        removed = list(removed)
        changes: Changes = {}
        for mesh_key, value in entries.items():
            if self.claims.take(mesh_key, value):
                continue
            far = _far(value, mesh_key)
            if far is None:
                self.unreadable += 1
                removed.append(mesh_key)
                continue
            changes[mesh_key] = self._mesh[mesh_key] = far
        for mesh_key in removed:
            self.claims.drop(mesh_key)
            if mesh_key in self._mesh:
                del self._mesh[mesh_key]
                changes[mesh_key] = None
        return changes

    def of_other_nodes(self, functions: Collection[str]) -> list[Service]:
        """What other nodes announce of these functions, whether gateways admit it or not."""
        keys = [key for key in self._mesh if split_mesh_key(key)[1].partition("\n")[0] in functions]
        return [_decode(self._mesh[key]) for key in keys]

    def for_mesh(self, key: str) -> bytes | None:
        if key in self.claims.own:
            return self.claims.own[key]
        value = self._value(key)
        if value is not None and key.startswith(STORE_PREFIX) and _decode(value).is_local:
            return None
        return value

    def _value(self, key: str) -> bytes | None:
        owners = self._services.get(key)
        return next(reversed(owners.values())) if owners else None


class Services:
    """This gateway's own registrations, and the services of the other gateways and nodes.

    Args:
        role: this gateway's role. Its own entries in `services` are ignored, because they are older than its registrations.
    """

    def __init__(self, role: Role) -> None:
        self._role = role
        self._order = 0
        self._count = 0  # kept as a number: `status` asks twice a second
        self._functions: dict[str, Providers] = {}
        self._remote: dict[
            str, Service
        ] = {}  # services from the table; an own registration hides one of the same name on this node
        self._refused: dict[str, Service] = {}  # services from the table that `_admits` keeps out
        self._refused_keys: dict[str, set[str]] = {}  # by function
        self._policy_admits: Callable[[Service], bool] = lambda _: True
        self._local_stores: Collection[str] = ()
        self.version = 0
        """Grows with each change."""
        self.on_offer: Callable[[Service], None] = lambda _: None
        """Is called for each new or changed service."""

    def register(
        self,
        function: str,
        provider: str,
        *,
        parameters: tuple[Parameter, ...] = (),
        results: tuple[Parameter, ...] = (),
        note: str = "",
        idempotent: bool = False,
    ) -> tuple[str, bytes]:
        """A client of this gateway provides a function. Registering it again replaces it, and keeps its place in lists.

        Returns:
            The entry of this gateway's local part.
        Raises:
            InvalidRequest: the name is invalid, or the description is larger than 16 KiB.
        """
        check_name(function)
        if registered_name(function) != function:
            raise InvalidRequest(
                f"calls of {function!r} go to the bridge to NATS; names that begin with {NATS}. cannot be offered"
            )
        old = self._functions.get(function, _NOBODY).get(provider)
        order = self._order
        if old is not None and old.gateway == self._role:
            order = old.order
        else:
            self._order += 1
        service = Service(function, provider, self._role, order, parameters, results, note, idempotent)
        value = _encode(service)
        if len(value) > DESCRIPTION_BYTES:
            raise InvalidRequest(f"a function's description has at most {DESCRIPTION_BYTES} bytes", limit_bytes=DESCRIPTION_BYTES)
        self._put(service)
        return service_key(function, provider), value

    def set_failing(self, function: str, provider: str, reason: str) -> tuple[str, bytes] | None:
        """Set `Service.failing` of a registration at this gateway. Return its entry, or None if that stays as it is."""
        old = self._functions[function][provider]
        if old.failing == reason:
            return None
        service = msgspec.structs.replace(old, failing=reason)
        value = _encode(service)
        if len(value) > DESCRIPTION_BYTES:
            return None  # Other nodes would drop the function.
        self._put(service)
        return service_key(function, provider), value

    def unregister(self, function: str, provider: str) -> str | None:
        """The client no longer provides the function. Returns the key to remove from this gateway's local part; None: it was
        not registered here."""
        service = self._functions.get(function, _NOBODY).get(provider)
        if service is None or service.gateway != self._role:
            return None
        self._drop(function, provider)
        key = service_key(function, provider)
        hidden = self._remote.get(key)
        if hidden is not None:
            self._put(hidden)
        return key

    def apply(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> None:
        """The table `services` has changed."""
        for key in removed:
            self._forget(key)
        for key, value in entries.items():
            service = _decode(value)
            if service.gateway == self._role:
                self._forget(key)  # its provider is here, or has just left, so the table is outdated
                continue
            self._learn(key, service)

    def of_table(self, keys: Iterable[str]) -> Iterator[Service]:
        """The admitted services of other gateways that have these keys in the table."""
        return (self._remote[key] for key in keys if key in self._remote)

    def admit(self, admits: Callable[[Service], bool]) -> None:
        """From now on, use only those services of other nodes that pass this test."""
        self._policy_admits = admits
        self._admit_anew()

    def set_local_stores(self, stores: Collection[str]) -> None:
        """From now on, use no store of another node that has one of these names, also while this node's own is away."""
        if stores != self._local_stores:
            self._local_stores = stores
            self._admit_anew()

    def _admits(self, service: Service) -> bool:
        return store_of(service.function) not in self._local_stores and self._policy_admits(service)

    def _admit_anew(self) -> None:
        changed = [(key, service) for key, service in self._remote.items() if service.node and not self._admits(service)]
        for key, service in (*changed, *self._refused.items()):
            self._learn(key, service)

    def refused(self, function: str, *, node: str = "", provider: str = "") -> Service | None:
        """A provider of the function that `admit` keeps out. node, provider: only such a one; empty: any."""
        if store_of(function) in self._local_stores:
            return None
        for key in self._refused_keys.get(registered_name(function), ()):
            service = self._refused[key]
            if node in ("", service.node) and provider in ("", service.provider):
                return service
        return None

    def providers(self, function: str) -> Providers:
        """The providers of a function; empty: there are none. The object stays the same until the last provider is gone, and
        changes with the table."""
        return self._functions.get(registered_name(function), _NOBODY)

    def has_sound_provider(self, function: str) -> bool:
        """Whether the function has a provider that is not failing."""
        return any(not service.failing for service in self.providers(function).values())

    def get(self, function: str, provider: str) -> Service | None:
        """The service of a provider on this node."""
        return self.providers(function).get(provider)

    def list(self, provider: str = "") -> Iterator[Service]:
        """All services, or those of providers with this name. Those of this node come first, by gateway and in the order of
        registration."""
        services = []
        for providers in self._functions.values():
            services += [service for service in providers.values() if not provider or service.provider == provider]
        services.sort(key=lambda service: (service.node, service.gateway, service.order))
        return iter(services)

    def __len__(self) -> int:
        return self._count

    def _learn(self, key: str, service: Service) -> None:
        if service.node and not self._admits(service):
            self._forget(key)
            self._refused[key] = service
            self._refused_keys.setdefault(service.function, set()).add(key)
            return
        self._forget_refusal(key)
        self._remote[key] = service
        here = self._functions.get(service.function, _NOBODY).get(provider_key(service.provider, service.node))
        if here is None or here.gateway != self._role:
            self._put(service)

    def _forget_refusal(self, key: str) -> None:
        if (service := self._refused.pop(key, None)) is not None:
            self._refused_keys[service.function].remove(key)
            if not self._refused_keys[service.function]:
                del self._refused_keys[service.function]

    def _forget(self, key: str) -> None:
        self._forget_refusal(key)
        service = self._remote.pop(key, None)
        if service is None:
            return
        name = provider_key(service.provider, service.node)
        if self._functions.get(service.function, _NOBODY).get(name) is service:
            self._drop(service.function, name)

    def _put(self, service: Service) -> None:
        self.version += 1
        self.on_offer(service)
        providers = self._functions.get(service.function)
        if providers is None:
            providers = self._functions[service.function] = Providers(self._role)
        before = len(providers)
        providers.put(service)
        self._count += len(providers) - before

    def _drop(self, function: str, name: str) -> None:
        self.version += 1
        providers = self._functions[function]
        providers.drop(name)
        self._count -= 1
        if not providers:
            del self._functions[function]


def _is_service(value: bytes, key: str) -> bool:
    try:
        service = _decode(value)
    except DECODE_ERRORS:
        return False
    return service_key(service.function, service.provider) == key and not service.node


def _far(value: bytes, mesh_key: str) -> bytes | None:
    """A service of another node, as the gateways here get it; None: it is malformed or out of range."""
    node, key = split_mesh_key(mesh_key)
    if len(value) > DESCRIPTION_BYTES or not _is_service(value, key):
        return None
    service = _decode(value)
    try:
        check_name(service.function)
        check_name(service.provider, what="provider")
    except InvalidRequest:
        return None
    if not roles.is_gateway(service.gateway):
        return None
    return _encode(msgspec.structs.replace(service, gateway=far_role(node, service.gateway), node=node))


_NOBODY = Providers()
