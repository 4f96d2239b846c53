"""Check the entries of `stores`, and add the queues of dead letters."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

import msgspec

from majula.auth.scopes import overlaps
from majula.config.decode import Path, Places
from majula.config.document import SECRET_KEYS, Problems, quote
from majula.config.nats import MAX_PATTERNS
from majula.config.plain import HIDDEN
from majula.config.schema.node import NodeConfig
from majula.config.schema.stores import Store, StoreSchedule
from majula.errors import InvalidRequest
from majula.store.operations import DEAD
from majula.store.schedules import MAX_SCHEDULES, PAYLOAD_BYTES
from majula.store.settings import StoreSettings
from majula.wire.values import encode_value

MAX_STORES = 50
"""The most stores of one node, without those for dead letters. Each is a role; see `roles.MAX_RAFT_GROUPS`."""


def check_stores(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Report the problems of the section."""
    if len(config.stores) > MAX_STORES:
        problems.add(places.mark("stores", MAX_STORES), f"a node has at most {MAX_STORES} stores")
        return
    if config.stores and all(entry.native.unix == "off" for entry in config.majula_servers):
        problems.add(places.mark("stores"), "stores need the Unix socket of a gateway: remove one 'unix: off'")
    names: set[str] = set()
    targets = {store.name: store.forward for store in config.stores} if config.nats is None else {}
    for at, store in enumerate(config.stores):
        if circle := _circle_of(store.name, targets):
            problem = f"its messages would go round for ever ({' to '.join(circle)}): forward to a store with another name"
            problems.add(places.mark("stores", at, "forward"), problem)
        if store.name in names:
            problems.add(places.mark("stores", at, "name"), f"duplicate store {quote(store.name)}")
        names.add(store.name)
        for key, problem in _problems_of(store, has_nats=config.nats is not None):
            problems.add(places.mark("stores", at, key), problem)
        for place, problem in _problems_of_schedules(store, has_nats=config.nats is not None):
            problems.add(places.mark("stores", at, "schedules", *place), problem)
        if store.name.endswith(DEAD) and store.attempts and places.is_given("stores", at, "attempts"):
            problems.add(places.mark("stores", at, "attempts"), "a store of dead letters has none of its own: remove 'attempts'")


def warn_of_stores(config: NodeConfig, places: Places, warned: Problems) -> None:
    """Add a warning for each queue whose jobs the replicas of this node would multiply, unless its schedules have `shared`."""
    names = {store.name for store in config.stores}
    for at, store in enumerate(config.stores):
        undecided = [schedule.name for schedule in store.schedules if schedule.shared is None]
        if not undecided or not store.forward:
            continue
        if config.nats is not None:
            step = "set 'shared: true' for one job in all, or 'shared: false' if each node is to add one"
        elif store.local and store.forward not in names:
            step = "set 'shared: false' if that is meant, or keep the schedule at one node only"
        else:
            continue  # in a mesh, only one node can have this queue; or the jobs stay at this node
        jobs = f"each node with the queue {store.name} adds its own job to {store.forward}"
        warned.add(
            places.mark("stores", at, "schedules"), f"{jobs} for the schedule {' and '.join(map(quote, undecided))}: {step}"
        )


def _circle_of(name: str, targets: Mapping[str, str]) -> list[str]:
    """The stores by which `forward` leads back to this one; empty: it does not."""
    path = [name]
    while (target := targets.get(path[-1])) and target not in path:
        path.append(target)
    return [*path, name] if target == name else []


def _problems_of(store: Store, *, has_nats: bool) -> Iterator[tuple[str, str]]:
    if not has_nats and store.engine == "nats":
        yield "engine", "this store needs the section 'nats', which names the servers"
    if store.forward and store.engine != "sqlite":
        yield "forward", "only a store with engine: sqlite forwards"
    if store.local and store.engine != "sqlite":
        yield "local", "only a store with engine: sqlite can be local"
    if 0 < store.max_age_s < 0.1:
        yield "max_age_s", "'max_age_s' is 0, or at least 0.1 s"
    if len(store.capture) > MAX_PATTERNS:
        yield "capture", f"'capture' has at most {MAX_PATTERNS} entries: use wildcards"
        return
    for at, pattern in enumerate(store.capture):
        levels = tuple(pattern.split("."))
        if "" in levels or any(character.isspace() for character in pattern):
            yield "capture", f"a store keeps no topic with a blank or an empty level, such as {quote(pattern)}"
        for other in store.capture[:at]:
            if overlaps(tuple(other.split(".")), levels, pattern=True):
                yield "capture", f"{quote(pattern)} overlaps {quote(other)}, so messages would be stored twice: keep one of them"


def _problems_of_schedules(store: Store, *, has_nats: bool) -> Iterator[tuple[Path, str]]:
    if not store.schedules:
        return
    if store.kind != "queue":
        yield (), "only a queue has schedules, and this is a log: give them to a queue that has `forward` to this store"
    elif store.engine != "sqlite":
        yield (), "only a queue with engine: sqlite has schedules: give them to one that has `forward` to this store"
    elif store.name.endswith(DEAD):
        yield (), "a store of dead letters has no schedules"
    if len(store.schedules) > MAX_SCHEDULES:
        yield (MAX_SCHEDULES,), f"a store has at most {MAX_SCHEDULES} schedules"
        return
    for at, schedule in enumerate(store.schedules):
        if any(other.name == schedule.name for other in store.schedules[:at]):
            yield (at, "name"), f"duplicate schedule {quote(schedule.name)}"
        for key, problem in _problems_of_schedule(schedule):
            yield (at, key), problem
        if schedule.shared and not store.forward:
            yield (
                (at, "shared"),
                "a shared schedule needs `forward` to JetStream, which keeps one job: add that, or remove 'shared'",
            )
        elif schedule.shared and not has_nats:
            reason = "a store of the mesh keeps the jobs of each node, so only `forward` to JetStream can share a schedule"
            yield (at, "shared"), f"{reason}: give it to a queue at the node of {store.forward} alone, without 'shared'"


def _problems_of_schedule(schedule: StoreSchedule) -> Iterator[tuple[str, str]]:
    from majula.store.cron import Cron, find_zone  # noqa: PLC0415  # only a node with schedules loads the library

    timezone = schedule.timezone
    try:
        find_zone(timezone)
    except ValueError as error:
        yield "timezone", f"unknown time zone {quote(timezone)}: {error}"
        timezone = "UTC"
    try:
        Cron(schedule.cron, timezone)
    except ValueError as error:
        yield "cron", f"invalid cron expression {quote(schedule.cron)}: {error}"
    try:
        _, payload = encode_value(schedule.payload)
    except InvalidRequest as error:
        yield "payload", f"invalid payload: {error.message}"
        return
    if len(payload) > PAYLOAD_BYTES:
        yield "payload", f"the payload has {len(payload)} bytes, and that of a schedule at most {PAYLOAD_BYTES}"
    if _has_hidden_secret(schedule.payload):
        yield "payload", f"{HIDDEN} is how `majula config show` hides a token or password: write the value itself"


def _has_hidden_secret(value: object, key: str = "") -> bool:
    if isinstance(value, dict):
        return any(_has_hidden_secret(inner, name) for name, inner in value.items())
    if isinstance(value, list):
        return any(_has_hidden_secret(inner, key) for inner in value)
    return key in SECRET_KEYS and value == HIDDEN


def store_names(config: NodeConfig) -> tuple[str, ...]:
    """The names of the node's stores, with its queues of dead letters."""
    return tuple(store.name for store in with_dead_letters(config.stores))


def own_targets(store: StoreSettings, names: Collection[str]) -> tuple[str, ...]:
    """The stores to which this one appends at its own node. names: all stores of the node."""
    partner = store.name.removesuffix(DEAD) if store.name.endswith(DEAD) else store.name + DEAD
    targets = [partner] if partner in names or store.local else []  # no dead letter of a local store leaves its node
    if store.forward in names:
        targets.append(store.forward)
    return tuple(targets)


def with_dead_letters(entries: tuple[Store, ...]) -> tuple[StoreSettings, ...]:
    """The configured stores, and for each a queue of dead letters unless that is configured too."""
    found = {entry.name: msgspec.convert(entry, StoreSettings, from_attributes=True) for entry in entries}
    for name, store in list(found.items()):
        if name.endswith(DEAD):
            is_of_local = found.get(name.removesuffix(DEAD), store).local
            found[name] = msgspec.structs.replace(store, attempts=0, local=store.local or is_of_local)
        elif store.attempts and name + DEAD not in found:
            found[name + DEAD] = msgspec.structs.replace(
                store, name=name + DEAD, kind="queue", max_age_s=0.0, attempts=0, capture=(), forward="", schedules=()
            )
    return tuple(found[name] for name in sorted(found))
