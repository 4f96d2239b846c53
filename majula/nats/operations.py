"""Declare the operation of the bridge to NATS."""

from __future__ import annotations

import msgspec

from majula import roles
from majula.errors import NotFound
from majula.operations import Operation


class NatsRequest(msgspec.Struct, frozen=True):
    """A request for `nats.show`. It has no parameters."""


class NatsAnswer(msgspec.Struct, frozen=True):
    """The bridge of one node. The counts begin with its process.

    site: name of this mesh in NATS. server: the server to which it is connected; empty: none. on_duty: it moves the topics of its
    site now. problem: what does not work, and why. exported, imported: messages of topics. waiting_bytes: the size of messages
    that wait to be exported. calls_sent, calls_served: calls to NATS, and from it. refused: messages and calls that could not
    cross, by reason. lost: messages that are known to be lost, by reason.
    """

    site: str
    server: str
    on_duty: bool
    problem: str
    exported: int
    imported: int
    waiting_bytes: int
    calls_sent: int
    calls_served: int
    refused: dict[str, int]
    lost: dict[str, int]


SHOW = Operation(
    name="nats.show",
    summary="Show the server, duty and counts of the bridge to NATS.",
    request=NatsRequest,
    answer=NatsAnswer,
    method="GET",
    sdk="nats",
    cli="nats",
    errors=(NotFound,),
    role=roles.NATS,
)

OPERATIONS = (SHOW,)
