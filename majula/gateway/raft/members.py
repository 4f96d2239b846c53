"""The members of Raft groups at this node, as a gateway asks them for its own clients and for those of other nodes.

Parameters go to the actor as the client has sent them, and the actor checks them. A gateway reads only the fields of `Address`.
It also refuses a change with an unknown field, which a leader up to 0.4.0 would drop.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import msgspec

from majula import roles
from majula.auth.grants import Grants
from majula.errors import InvalidRequest
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress
from majula.messages.base import DECODE_ERRORS, Role
from majula.messages.operations import OperationRequest
from majula.operations import Operation
from majula.raft import operations as raft
from majula.wire.mistakes import explain_error, fields_of

ANSWER_S: Final = 10.0
"""Seconds for an answer, beyond those that the request itself asks for."""

GROUP_OPERATIONS: Final = {
    operation.name: operation for operation in raft.OPERATIONS if operation.role.startswith(roles.RAFT_GROUPS)
}
"""The operations that the actor of a group answers."""


class Address(msgspec.Struct):
    """What a gateway has to know of a request: the fields that say who answers, and when."""

    group: raft.GroupName
    local: bool = False
    id: str | None = None
    """The `id` parameter of the request; None: the operation has none, or it is missing."""
    wait_s: raft.WaitSeconds = 0.0
    ttl_s: float | None = None
    member: str = ""


def _address_type(operation: Operation) -> type[Any]:
    """A struct with the attributes of `Address`. That of a change finds unknown fields in the same pass, and decodes no value."""
    if not operation.is_change:
        return Address
    addressing = fields_of(Address)
    known = fields_of(operation.request)
    fields: list[tuple[str, Any, Any]] = []
    for name in known:
        if name in addressing:
            fields.append((name, addressing[name].type, addressing[name].default))
        else:
            fields.append((name, msgspec.Raw, msgspec.Raw()))
    constants = {name: field.default for name, field in addressing.items() if name not in known}
    return msgspec.defstruct("Address", fields, namespace=constants, kw_only=True, forbid_unknown_fields=True, gc=False)


_ADDRESS_DECODERS: Final[dict[str, Callable[[bytes], Address]]] = {
    name: msgspec.msgpack.Decoder(_address_type(operation), strict=False).decode for name, operation in GROUP_OPERATIONS.items()
}


def read_address(operation: str, body: bytes) -> Address:
    """Decode the parameters that address a request.

    Raises InvalidRequest if the parameters are not msgpack, lack the group, or are those of a change and have an unknown field.
    """
    try:
        return _ADDRESS_DECODERS[operation](body)
    except DECODE_ERRORS as error:
        raise InvalidRequest(f"{operation}: {explain_error(error, body, GROUP_OPERATIONS[operation].request)}") from None


def require_rights(grants: Grants, operation: Operation, group: str) -> None:
    """Raise PermissionDenied unless these grants allow the operation on this group."""
    if operation.scope == "admin":
        grants.require("admin", "raft")
    grants.require("raft", group)


class LocalMembers:
    """The actors of groups that run at this node, and the requests that wait to be sent to them."""

    def __init__(self, chores: Chores, egress: Egress) -> None:
        self._egress = egress
        self._chores = chores
        self.running: set[str] = set()
        """The names of their groups."""
        self._to_send: list[tuple[Role, OperationRequest]] = []

    def send(self, group: str, message: OperationRequest) -> None:
        self._chores.are_due = True
        role = roles.RAFT_GROUPS + group
        # Writes wait for the end of the turn: the first of many would take a sync of its own.
        if self._to_send or message.operation in raft.WRITES or not self._egress.try_request_now(role, message):
            self._to_send.append((role, message))

    def has_waiting(self) -> bool:
        """Whether `take` has something to return."""
        return bool(self._to_send)

    def take(self) -> list[tuple[Role, OperationRequest]]:
        """The requests since the last call, each with its receiver."""
        requests = self._to_send
        self._to_send = []
        return requests
