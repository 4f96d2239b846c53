"""The operation by which `majula up --public` tells the members the address of the public node."""

from __future__ import annotations

from typing import Annotated

import msgspec

from majula import roles
from majula.errors import Conflict, DiskFull
from majula.operations import Operation


class AnnounceRequest(msgspec.Struct, frozen=True):
    """A request to tell the members the address of the public node.

    awaited: The members to wait for, in addition to the reachable ones.
    wait_s: The maximum number of seconds to wait for their answers.
    """

    awaited: tuple[str, ...] = ()
    wait_s: Annotated[float, msgspec.Meta(ge=0, le=60)] = 20.0


class MemberAddress(msgspec.Struct, frozen=True):
    """The reaction of one member to the address.

    state: The result. With `moved`, the address is in the member's file and in force. With `own`, the file has another address,
        written by hand. With `unreachable`, the member does not find this node at the address. With `unstored`, it cannot change
        its file. With `too_old`, its version does not know this notice. With `silent`, it has not answered. With `offline`, it is
        not reachable.
    reason: The member's own explanation. With `own`, it has the member's addresses.
    """

    node: str
    state: str
    reason: str = ""


class AnnounceAnswer(msgspec.Struct, frozen=True):
    """The announced address, and what the members have done about it.

    address: The address, as HOST:PORT.
    members: At most 1,000 members. Those with the state `moved` come last.
    total: The number of all members other than this node.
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
