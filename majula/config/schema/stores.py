"""The entries of `stores` in a node's file."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import Struct

from majula.config.values import GIB, KIB, meta
from majula.store.schedules import MOST_SCHEDULES, PAYLOAD_BYTES


class StoreSchedule(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A job that the queue adds to itself at set times. See [Schedules](../guides/schedules.md)."""

    name: Annotated[str, meta("1 to 64 characters of `A-Za-z0-9_-`. The ids of its jobs begin with it.", "schedule")]
    cron: Annotated[str, meta("Minute, hour, day, month and weekday, as in a crontab; or a word such as `@daily`.")]
    timezone: Annotated[str, meta("The time zone of `cron`, such as `Europe/Oslo`.")] = "UTC"
    topic: Annotated[str, meta("The topic of its jobs.", "stored_topic")]
    payload: Annotated[Any, meta(f"The payload of its jobs, of at most {PAYLOAD_BYTES // KIB} KiB.", shown="`null`")] = None
    shared: Annotated[
        bool | None,
        meta(
            "With `forward` to JetStream, `true`: the nodes of a site that have this queue add one job together, if they forward "
            "it within two minutes of the first. `false`: each node adds its own, and does not warn of that.",
            shown="each node adds its own",
        ),
    ] = None


class Store(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A queue or log of stored messages that this node offers. A change restarts the store; its messages stay."""

    name: Annotated[str, meta("1 to 59 characters of `A-Za-z0-9_-`. Its dead letters go to the queue `NAME-dead`.", "store")]
    kind: Annotated[
        Literal["queue", "log"],
        meta("`queue`: one consumer, and a message is deleted when it is done. `log`: many consumers, and replay."),
    ] = "queue"
    engine: Annotated[
        Literal["sqlite", "nats"],
        meta("`sqlite`: the file `<data_dir>/stores/NAME.sqlite3`. `nats`: a stream of JetStream, at the servers of `nats`."),
    ] = "sqlite"
    max_bytes: Annotated[
        int, meta("Most bytes of its messages. A full queue refuses more; a log drops its oldest.", "size", ge=KIB, le=1 << 50)
    ] = GIB
    max_age_s: Annotated[
        float, meta("Older messages are deleted, also if they are not done; 0: never.", "duration", ge=0, le=1e9)
    ] = 0.0
    ack_s: Annotated[
        float, meta("A message that is not settled within this time is delivered again.", "duration", ge=0.1, le=86_400)
    ] = 30.0
    attempts: Annotated[
        int, meta("Failed deliveries before a message is a dead letter; 0: no limit, as in `NAME-dead`.", ge=0, le=1 << 20)
    ] = 5
    replicas: Annotated[int, meta("With `engine: nats`: servers that keep the stream.", ge=1, le=5)] = 3
    capture: Annotated[
        tuple[Annotated[str, meta("", "pattern")], ...],
        meta("Topics and patterns whose publications are appended, without confirmation. They must not overlap."),
    ] = ()
    forward: Annotated[
        str,
        meta(
            "With `engine: sqlite`: the store of the mesh to which all messages are passed on. If this node has the section "
            "`nats`, it is a store in JetStream.",
            "store",
            shown="none",
        ),
    ] = ""
    local: Annotated[
        bool, meta("Only the programs of this node reach it and its dead letters, so every node may have one of this name.")
    ] = False
    schedules: Annotated[
        tuple[StoreSchedule, ...], meta(f"In a queue with `engine: sqlite`: up to {MOST_SCHEDULES} jobs that recur at set times.")
    ] = ()
