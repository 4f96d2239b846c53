"""The operation by which `majula up --public` tells the members the address of the public node."""

from __future__ import annotations

from typing import Annotated

import msgspec

from majula import roles
from majula.errors import Conflict, DiskFull
from majula.operations import Operation


class AnnounceRequest(msgspec.Struct, frozen=True):
    """A request to tell the members the address of the public node.

    awaited: members to wait for, beside the reachable ones. wait_s: seconds to wait for their answers at most.
    """

    awaited: tuple[str, ...] = ()
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 20.0


class MemberAddress(msgspec.Struct, frozen=True):
    """What a member has done about the address.

    state: `moved`: it is in the member's file and in force. `own`: the file has another one, written by hand. `unreachable`: the
    member does not find this node there. `unstored`: it cannot change its file. `too_old`: its version knows no such notice.
    `silent`: it has not answered. `offline`: it is not reachable. reason: the member's words; with `own`, its addresses.
    """

    node: str
    state: str
    reason: str = ""


class AnnounceAnswer(msgspec.Struct, frozen=True):
    """The announced address, and what the members have done about it.

    address: HOST:PORT. members: at most 1,000, those that have moved last. total: the number of all other members.
    """

    address: str
    members: tuple[MemberAddress, ...] = ()
    total: int = 0


ANNOUNCE = Operation(
    name="cluster.announce",
    summary="Tell the members `public.address` of the authority, and show which of them use it.",
    request=AnnounceRequest,
    answer=AnnounceAnswer,
    errors=(Conflict, DiskFull),
    role=roles.IDENTITY,
)
