"""The entries of `stores` in a node's file."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import Struct

from majula.config.values import GIB, KIB, meta
from majula.store.schedules import MAX_SCHEDULES, PAYLOAD_BYTES


class StoreSchedule(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A job that the queue adds to itself at set times. See [Schedules](../guides/schedules.md)."""

    name: Annotated[
        str,
        meta("Name of the schedule, with 1 to 64 characters of `A-Za-z0-9_-`. The ids of its jobs begin with it.", "schedule"),
    ]
    cron: Annotated[
        str,
        meta(
            "Times at which the job is added. Give minute, hour, day, month and weekday as in a crontab, or a word such as"
            " `@daily`."
        ),
    ]
    timezone: Annotated[str, meta("The time zone of `cron`, such as `Europe/Oslo`.")] = "UTC"
    topic: Annotated[str, meta("The topic of its jobs.", "stored_topic")]
    payload: Annotated[Any, meta(f"The payload of its jobs, of at most {PAYLOAD_BYTES // KIB} KiB.", shown="`null`")] = None
    shared: Annotated[
        bool | None,
        meta(
            "Whether the nodes of a site share one job for each due time. `true` requires `forward` to JetStream, which drops"
            " the copies that arrive within two minutes of the first. With `false`, each node adds its own job, and does not"
            " warn about that.",
            shown="each node adds its own",
        ),
    ] = None


class Store(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A queue or log of stored messages that this node offers. A change restarts the store, which keeps its messages."""

    name: Annotated[
        str,
        meta(
            "Name of the store, with 1 to 59 characters of `A-Za-z0-9_-`. Its dead letters go to the queue `NAME-dead`.", "store"
        ),
    ]
    kind: Annotated[
        Literal["queue", "log"],
        meta(
            "Kind of the store. A `queue` gives each message to one consumer, and deletes it when it is done. A `log` can have"
            " many consumers, and can replay its messages."
        ),
    ] = "queue"
    engine: Annotated[
        Literal["sqlite", "nats"],
        meta(
            "Storage engine. `sqlite` keeps the messages in the file `<data_dir>/stores/NAME.sqlite3`. `nats` keeps them in a"
            " JetStream stream, at the servers of the section `nats`."
        ),
    ] = "sqlite"
    max_bytes: Annotated[
        int,
        meta(
            "Maximum total size of the messages. A full queue refuses new messages. A full log drops its oldest ones.",
            "size",
            ge=KIB,
            le=1 << 50,
        ),
    ] = GIB
    max_age_s: Annotated[
        float,
        meta(
            "Maximum age of a message. Older messages are deleted, even if they are not done. With 0, there is no limit.",
            "duration",
            ge=0,
            le=1e9,
        ),
    ] = 0.0
    ack_s: Annotated[
        float,
        meta(
            "Acknowledgement timeout. A message that its consumer does not settle within this time is delivered again.",
            "duration",
            ge=0.1,
            le=86_400,
        ),
    ] = 30.0
    attempts: Annotated[
        int,
        meta(
            "Number of failed deliveries after which a message becomes a dead letter. With 0, there is no limit. `NAME-dead`"
            " never has a limit.",
            ge=0,
            le=1 << 20,
        ),
    ] = 5
    replicas: Annotated[
        int, meta("Number of NATS servers that keep the stream. It applies only to `engine: nats`.", ge=1, le=5)
    ] = 3
    capture: Annotated[
        tuple[Annotated[str, meta("", "pattern")], ...],
        meta(
            "Topics and patterns whose publications are appended to the store. The publisher gets no confirmation of that. The"
            " entries must not overlap."
        ),
    ] = ()
    forward: Annotated[
        str,
        meta(
            "Another store of the mesh, to which all messages are forwarded. It requires `engine: sqlite`. If this node has"
            " the section `nats`, the target is a store in JetStream.",
            "store",
            shown="none",
        ),
    ] = ""
    local: Annotated[
        bool,
        meta(
            "Whether only the programs of this node can reach the store and its dead letters. Every node may then have a store"
            " of this name."
        ),
    ] = False
    schedules: Annotated[
        tuple[StoreSchedule, ...],
        meta(f"Jobs that recur at set times. Only a queue with `engine: sqlite` can have them, up to {MAX_SCHEDULES}."),
    ] = ()
