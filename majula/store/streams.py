"""How a store looks in JetStream: its stream and its consumers."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from majula.store.engine import Work
from majula.store.operations import DUPLICATES_S, MAX_CONSUMERS, Start
from majula.store.settings import StoreSettings

_MARK: Final = re.compile(r"Majula store [0-9a-f]{16}")

_OVERHEAD_BYTES: Final = 400  # of a stored message: its subject, time and checksum
_LARGEST_PAYLOAD: Final = 64 << 20  # that a server can be set to accept
_SHORTEST_WINDOW_S: Final = 30.0  # clients repeat an append for 15 s
_NO_LIMIT: Final = (1 << 31) - 1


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
        "max_consumers": MAX_CONSUMERS,
        # The server refuses a window that is longer than the age.
        "duplicate_window": nanoseconds(min(DUPLICATES_S, settings.max_age_s or DUPLICATES_S)),
    }


def description(mark: bytes) -> str:
    """The description of a new stream. mark: eight random bytes."""
    return f"Majula store {mark.hex()}"


def identity_of(stream: Mapping[str, Any]) -> str:
    """What tells a stream from an earlier one with its name, from the answer to `STREAM.INFO`.

    Servers may change `created` when a stream is edited and they restart, so that counts only for streams that no node has made.
    """
    mark = _MARK.search(stream["config"].get("description", ""))
    return mark[0] if mark else str(stream["created"])


def differences(settings: StoreSettings, existing: Mapping[str, Any]) -> dict[str, str]:
    """Where an existing stream is not the configured one: a sentence for each key."""
    config = stream_config(settings)
    sentences = {
        key: f"its {key} is {existing.get(key)}, not {wanted}"
        for key, wanted in config.items()
        if existing.get(key) != wanted and key not in ("max_consumers", "max_msg_size")
    }
    window_s = existing.get("duplicate_window", 0) / 1e9
    if existing.get("duplicate_window", 0) < config["duplicate_window"]:  # servers may have a limit
        del sentences["duplicate_window"]
        if window_s < _SHORTEST_WINDOW_S:
            sentences["duplicate_window"] = (
                f"its duplicate_window is only {window_s:g} s, so a repeated append may be stored twice "
                "(the servers may limit it, in `jetstream.limits`)"
            )
    return sentences


def consumer_config(settings: StoreSettings, consumer: str, start: Start) -> dict[str, Any]:
    """A durable pull consumer. It has no `max_deliver`: beyond that, JetStream would skip a message and keep no dead letter.

    Without `max_ack_pending`, the server takes 1,000, or its own or the account's limit if that is lower.
    """
    config: dict[str, Any] = {
        "durable_name": consumer,
        "deliver_policy": "all",
        "ack_policy": "explicit",
        "ack_wait": nanoseconds(settings.ack_s),
    }
    if settings.kind == "log" and start == "new":
        config["deliver_policy"] = "new"
    elif settings.kind == "log" and isinstance(start, int):
        config.update(deliver_policy="by_start_sequence", opt_start_seq=start)
    return config


def consumer_faults(settings: StoreSettings, consumer: Mapping[str, Any]) -> list[str]:
    """The settings by which an existing consumer would lose messages, from the answer to `CONSUMER.INFO`."""
    config = consumer["config"]
    filters = config.get("filter_subjects") or [config.get("filter_subject") or ">"]
    policy = config["deliver_policy"]
    # In a log, the other policies only say where the consumer has begun.
    skips = policy != "all" if settings.kind == "queue" else policy == "last_per_subject"
    faults = {
        "it is of another type: deliver_subject pushes its messages to other clients": config.get("deliver_subject"),
        f"ack_policy {config['ack_policy']} finishes messages that no worker has finished": config["ack_policy"] != "explicit",
        f"max_deliver {config.get('max_deliver')} drops messages without a dead letter": config.get("max_deliver", -1) > 0,
        "headers_only drops the payloads": config.get("headers_only"),
        f"its filter {', '.join(filters)} skips other topics": not {">", subject_of(settings.name, ">")} & set(filters),
        f"deliver_policy {policy} skips messages": skips,
        "inactive_threshold deletes its progress while no worker runs": config.get("inactive_threshold"),
        "mem_storage loses its progress when the servers restart": config.get("mem_storage"),
        "backoff replaces `ack_s`, so messages that workers hold use up their attempts": config.get("backoff"),
        f"it is paused until {config.get('pause_until')}": consumer.get("paused"),
    }
    return [fault for fault, applies in faults.items() if applies]


def most_unsettled(consumer: Mapping[str, Any]) -> int:
    """How many unsettled messages a consumer may have, from the answer to `CONSUMER.INFO`."""
    maximum = int(consumer["config"].get("max_ack_pending", 0))
    return maximum if maximum > 0 else _NO_LIMIT


def work_of(state: Mapping[str, Any], consumers: Sequence[Mapping[str, Any]]) -> Work:
    """The work on a queue, from the state of its stream and the answers to `CONSUMER.INFO`.

    `last_active` of `delivered` also moves with a sign of life and with a delayed retry, but not at the end of a lease.
    """
    return Work(
        due=sum(consumer["num_pending"] for consumer in consumers) if consumers else state["messages"],
        has_worker=any(consumer["num_waiting"] for consumer in consumers),
        activity=" ".join(consumer[part].get("last_active", "") for consumer in consumers for part in ("delivered", "ack_floor")),
        deliveries=sum(consumer["delivered"]["consumer_seq"] for consumer in consumers),
    )


def twin_problem(store: str, twin: str) -> str:
    """The sentence about a second stream on a store's subjects, for the status and for callers. twin: that stream's name."""
    return (
        f"a second stream, {twin} beyond a leaf node, listens on {subject_of(store, '>')}, so messages would be doubled and "
        "lost. Delete one of the two, and set `nats.domain` to the JetStream domain of the other"
    )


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
