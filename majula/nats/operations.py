"""Declare the operation of the bridge to NATS."""

from __future__ import annotations

import msgspec

from majula import roles
from majula.errors import NotFound
from majula.operations import Operation


class NatsRequest(msgspec.Struct, frozen=True):
    """A request for `nats.show`. It has no parameters."""


class NatsAnswer(msgspec.Struct, frozen=True):
    """The bridge of one node. The counts begin at the start of its process.

    site: The name of this mesh in NATS.
    server: The server to which the bridge is connected. It is empty while there is no connection.
    on_duty: Whether this bridge moves the topics of its site now.
    problem: A description of what does not work, and why.
    exported: The number of topic messages that were sent to NATS.
    imported: The number of topic messages that came from NATS.
    waiting_bytes: The size of the messages that wait to be exported.
    calls_sent: The number of calls that were sent to NATS.
    calls_served: The number of calls that came from NATS.
    refused: The number of messages and calls that could not cross the bridge, for each reason.
    lost: The number of messages that are known to be lost, for each reason.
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
