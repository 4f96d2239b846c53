"""How a store looks in JetStream: its stream and its consumers."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from majula.store.operations import DUPLICATES_S, MOST_CONSUMERS, MOST_UNSETTLED, Start
from majula.store.settings import StoreSettings

_MARK: Final = re.compile(r"Majula store [0-9a-f]{16}")

_OVERHEAD_BYTES: Final = 400  # of a stored message: its subject, time and checksum
_LARGEST_PAYLOAD: Final = 64 << 20  # that a server can be set to accept


def nanoseconds(seconds: float) -> int:
    """JetStream's unit of durations."""
    return round(seconds * 1e9)


def stream_config(settings: StoreSettings) -> dict[str, Any]:
    """The stream of a store, for `STREAM.CREATE`."""
    is_queue = settings.kind == "queue"
    return {
        "name": settings.name,
        "subjects": [subject_of(settings.name, ">")],
        "retention": "workqueue" if is_queue else "limits",
        "discard": "new" if is_queue else "old",
        "storage": "file",
        "num_replicas": settings.replicas,
        "max_bytes": settings.max_bytes,
        "max_age": nanoseconds(settings.max_age_s),
        # A log would confirm a message that is larger than itself, and then drop it with all others.
        "max_msg_size": max(settings.max_bytes - _OVERHEAD_BYTES, 1) if settings.max_bytes <= _LARGEST_PAYLOAD else -1,
        "max_msgs": -1,
        "max_msgs_per_subject": -1,
        "max_consumers": MOST_CONSUMERS,
        # The server refuses a window that is longer than the age.
        "duplicate_window": nanoseconds(min(DUPLICATES_S, settings.max_age_s or DUPLICATES_S)),
    }


def description(mark: bytes) -> str:
    """Of a new stream. mark: eight random bytes."""
    return f"Majula store {mark.hex()}"


def identity_of(stream: Mapping[str, Any]) -> str:
    """What tells a stream from an earlier one with its name, from the answer to `STREAM.INFO`.

    Servers may change `created` when a stream is edited and they restart, so that counts only for streams that no node has made.
    """
    mark = _MARK.search(stream["config"].get("description", ""))
    return mark[0] if mark else str(stream["created"])


def differences(settings: StoreSettings, found: Mapping[str, Any]) -> dict[str, str]:
    """Where an existing stream is not the configured one: a sentence for each key."""
    return {
        key: f"its {key} is {found.get(key)}, not {wanted}"
        for key, wanted in stream_config(settings).items()
        if found.get(key) != wanted and key not in ("max_consumers", "max_msg_size")
    }


def consumer_config(settings: StoreSettings, consumer: str, start: Start) -> dict[str, Any]:
    """A durable pull consumer. It has no `max_deliver`: beyond that, JetStream would skip a message and keep no dead letter."""
    config: dict[str, Any] = {
        "durable_name": consumer,
        "deliver_policy": "all",
        "ack_policy": "explicit",
        "ack_wait": nanoseconds(settings.ack_s),
        "max_ack_pending": MOST_UNSETTLED,
    }
    if settings.kind == "log" and start == "new":
        config["deliver_policy"] = "new"
    elif settings.kind == "log" and isinstance(start, int):
        config.update(deliver_policy="by_start_sequence", opt_start_seq=start)
    return config


def receipt_pattern(store: str) -> re.Pattern[str]:
    """The subjects by which messages of a stream are acknowledged. Newer servers may put a domain and an account first."""
    return re.compile(
        rf"\$JS\.ACK\.(?:[\w-]+\.[\w-]+\.)?{re.escape(store)}\.(?P<consumer>[\w-]+)"
        r"\.(?P<attempt>\d+)\.(?P<sequence>\d+)\.\d+\.\d+\.\d+(?:\.\w+)?",
        re.ASCII,
    )


def subject_of(store: str, topic: str) -> str:
    """The subject under which a store keeps the messages of a topic."""
    return f"store.{store}.{topic}"
