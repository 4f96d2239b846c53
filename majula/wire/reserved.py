"""The names of functions and groups that belong to the node's own roles: its stores and its bridge to NATS."""

from __future__ import annotations

NATS = "@nats"
"""The function of the bridge, which gets the calls of `@nats.SUBJECT`; also its queue group and its election group."""

NATS_PREFIX = f"{NATS}."
STORE_PREFIX = "@store."

DEAD_SUFFIX = "-dead"
"""The dead letters of the store NAME go to the store `NAME-dead`."""

LOCAL_NOTE = ", local"
"""The end of the note of a store's function that only the programs of its own node may call."""


def is_local(function: str, note: str) -> bool:
    """Whether a function with this note is that of a local store."""
    return note.endswith(LOCAL_NOTE) and function.startswith(STORE_PREFIX)


def is_reserved(name: str) -> bool:
    """Whether it needs `admin` to offer a function of this name, or to join such a queue group or election group."""
    return name == NATS or name.startswith((NATS_PREFIX, STORE_PREFIX))


def store_of(name: str) -> str:
    """The store to which a function or group belongs; empty: none."""
    return name.removeprefix(STORE_PREFIX).partition(".")[0] if name.startswith(STORE_PREFIX) else ""


def is_fetch(function: str) -> bool:
    """Whether a call takes messages from a store."""
    return function.startswith(STORE_PREFIX) and function.endswith(".fetch")


def registered_name(function: str) -> str:
    """The name under which the providers of a called function are registered."""
    return NATS if function.startswith(NATS_PREFIX) else function
