"""What the programs report, one line of JSON each. All machines have the same monotonic clock."""

from __future__ import annotations

import msgspec


class Attempt(msgspec.Struct, frozen=True, tag=True):
    """One use of a feature, or some seconds of waiting for it. error: empty if it has worked."""

    machine: str
    feature: str
    began_at: float
    error: str = ""


class Confirmed(msgspec.Struct, frozen=True, tag=True):
    """Majula has said that it has this item. position: among those of the feature, to compare with that of a backup."""

    feature: str
    item: str
    position: float = 0.0


class Found(msgspec.Struct, frozen=True, tag=True):
    """The item has arrived, or is still there."""

    feature: str
    item: str


class Duty(msgspec.Struct, frozen=True, tag=True):
    """The time for which a program has considered itself on duty."""

    token: str
    began_at: float
    ended_at: float


class Broken(msgspec.Struct, frozen=True, tag=True):
    """A program has seen what must never happen, such as a wrong byte. what: begins with the feature or topic."""

    what: str


class Idle(msgspec.Struct, frozen=True, tag=True):
    """The program has no use under way, and waits for an order."""

    machine: str


Record = Attempt | Confirmed | Found | Duty | Broken | Idle
decode = msgspec.json.Decoder(Record).decode


def report(record: Record) -> None:
    print(msgspec.json.encode(record).decode(), flush=True)
