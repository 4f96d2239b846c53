"""Messages that replicate tables. `majula.tables` has the rules.

    holder -> publisher          Ask (at the first contact and after a gap), Acknowledgement (after each Snapshot or Delta)
    publisher -> holder          Snapshot (in parts), Delta
    gateway -> topic manager     Retain (changes of the table `retained`)
    topic manager -> gateway     Retained (the result of a Retain)

Each change of a table has a *version*: 1, 2, 3 and so on within the *epoch* of its publisher. An epoch is `incarnation <<
32 | random`, so later starts of a role have higher epochs. A message with `base` and `version` contains every change in
(base, version].
"""

from __future__ import annotations

from typing import ClassVar

import msgspec

from majula.messages.base import Message


class Ask(Message, frozen=True, array_like=True, tag="tables.Ask"):
    """Send me this table, beginning after `version` of `epoch` (0, 0: I have nothing). The answer is deltas if the publisher
    still knows them, otherwise a snapshot."""

    table: str
    epoch: int
    version: int


class Snapshot(Message, frozen=True, array_like=True, tag="tables.Snapshot"):
    """One part of a whole table. The first part has `base` 0. The holder collects the parts, and replaces its copy after the
    last one (`is_last`).

    began: the publisher's version when the first part was made. Parts with different values do not fit together, because removals
        between them are in neither.
    entries: key -> value, opaque.
    removed: keys of earlier parts that were removed while the parts were sent.
    is_urgent: somebody waits until this is acknowledged.
    """

    droppable: ClassVar[bool] = True

    table: str
    epoch: int
    base: int
    version: int
    is_last: bool
    began: int
    entries: dict[str, bytes]
    removed: list[str] = msgspec.field(default_factory=list)
    is_urgent: bool = False


class Delta(Message, frozen=True, array_like=True, tag="tables.Delta"):
    """Changes of a table. `is_last`: the holder has everything after it. Without changes and with `base` equal to `version`,
    it only asks for an acknowledgement."""

    droppable: ClassVar[bool] = True

    table: str
    epoch: int
    base: int
    version: int
    is_last: bool
    entries: dict[str, bytes]
    removed: list[str] = msgspec.field(default_factory=list)
    is_urgent: bool = False


class Acknowledgement(Message, frozen=True, array_like=True, tag="tables.Confirmed"):
    """What a holder has.

    received: the version up to which it has received changes.
    acknowledged: the version up to which it uses them, and so does every holder of the tables that are made from its copy.
    """

    table: str
    epoch: int
    received: int
    acknowledged: int


class NewValue(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The last value of a topic, as a client has published it.

    frame: the whole PUBLISH frame with one message. An empty one removes the value.
    sequence: the place that the gateway has chosen for it, or 0 if it has chosen none.
    is_informed: the gateway had the table then. So a record with a higher sequence was not published earlier, and wins.
    """

    topic: str
    frame: bytes
    sequence: int = 0
    is_informed: bool = False


class Retain(Message, frozen=True, array_like=True, tag="topics.Retain"):
    """Keep these values, in this order. The answer is Retained. Without an answer, the gateway sends the message again, with the
    same number, to the next topic manager. The gateway chooses ascending numbers."""

    number: int
    values: list[NewValue]


class Retained(Message, frozen=True, array_like=True, tag="topics.Retained"):
    """The result of a Retain.

    refused: the code of the error, such as `limit_reached`, for each refused value, by its index.
    code: the error of all other values. It is empty if every gateway has them.
    """

    number: int
    refused: dict[int, str] = msgspec.field(default_factory=dict)
    code: str = ""
