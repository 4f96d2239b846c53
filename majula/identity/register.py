"""The register of a mesh's authority: its invites, and which node has which key.

An invite admits as many keys as it has uses. An id belongs to the key that it was certified for, until `forget`. A member renews
with that key, if it is confirmed: by an invite of this version, or by the operator.

Each refusal has a code in its detail `reason`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from fnmatch import fnmatchcase
from typing import Final

import msgspec
from msgspec.structs import replace

from majula.datadir import FORMAT, decode_stored
from majula.errors import Conflict, InvalidRequest, LimitReached, NotFound, PermissionDenied, Unauthorized
from majula.identity.invites import is_proven, is_signed
from majula.identity.keys import KEY_BYTES, NodeKeys, fingerprint
from majula.identity.operations import InviteLine, JoinRequest
from majula.messages.base import prepare_for_threads
from majula.operations import rfc3339

INVITES: Final = 10_000
NODES: Final = 100_000
EXPIRED_KEPT_S: Final = 7 * 86_400.0
"""How long an expired invite is kept, so that its holder learns why it is refused."""

_ANOTHER: Final = "get another one at the authority (`majula invite`)"


class Invite(msgspec.Struct, frozen=True):
    """An invite, as the authority keeps it."""

    key: str
    """The key derived from the invite's secret, in hexadecimal."""
    expires_at: float
    """When the invite expires, in seconds since 1970."""
    node: str = ""
    """The id that may use the invite, or a pattern with `*`; empty: any."""
    used_by: str = ""
    """The id that has taken its last use."""
    uses: int = 1
    """How many keys it admits."""
    admitted: tuple[str, ...] = ()
    """The keys that have used it, hex."""
    made_by: str = ""
    """The maker of the invite, as in `Caller`."""

    @property
    def names(self) -> str:
        """The pattern of the ids that may use it."""
        return self.node or "*"

    def is_open(self, now_wall_s: float) -> bool:
        """Whether another node can join with it."""
        return not self.used_by and now_wall_s < self.expires_at


class Member(msgspec.Struct, frozen=True):
    """A certified node."""

    key: str
    """The member's public key, in hexadecimal."""
    expires_at: float
    """When the member's newest certificate expires."""
    is_confirmed: bool = False
    """Whether the member may renew its certificate."""


class Register(msgspec.Struct, frozen=True):
    """Immutable: each change returns a new register."""

    version: int = FORMAT
    invites: dict[str, Invite] = {}
    members: dict[str, Member] = {}
    was_restored: bool = False
    """Whether the register was restored, and so may lack members that joined after its backup."""
    stamp: str = ""
    """Shows a restore, see `majula.identity.files`; empty: a former version has written the file."""
    former: dict[str, str] = {}
    """Key -> id, of the latest forgotten members. They can still be removed."""
    revoked: dict[str, Invite] = {}
    """The latest revoked invites. They stand apart, so that a version without this field refuses them too."""

    def invited(self, name: str, invite: Invite, now_wall_s: float) -> Register:
        """Add an invite and drop those that expired long ago.

        Raises:
            LimitReached: there are too many valid invites.
        """
        kept = {name: one for name, one in self.invites.items() if one.expires_at > now_wall_s - EXPIRED_KEPT_S}
        if len(kept) >= INVITES:
            kept = {name: one for name, one in kept.items() if one.expires_at > now_wall_s}
        if len(kept) >= INVITES:
            raise LimitReached(f"there are {INVITES} invites that have not expired", limit="invites")
        return replace(self, invites=kept | {name: invite})

    def with_revoked(self, name: str) -> Register:
        """Revoke an invite, also a used or expired one.

        Raises:
            NotFound: there is no such invite.
        """
        invites = dict(self.invites)
        if name not in invites:
            raise NotFound(f"there is no invite {name}: `majula invites` lists the open ones", invite=name)
        revoked = self.revoked | {name: invites.pop(name)}
        return replace(self, invites=invites, revoked=dict(list(revoked.items())[-INVITES:]))

    def lines(self, names: Iterable[str]) -> tuple[InviteLine, ...]:
        """The lines that lists show for these invites."""
        node_of = self.former | {member.key: node_id for node_id, member in self.members.items()}
        lines = []
        for name in names:
            invite = self.invites.get(name) or self.revoked[name]
            uses_left = 0 if invite.used_by or name in self.revoked else invite.uses - len(invite.admitted)
            used_by = tuple(node_of.get(key) or fingerprint(bytes.fromhex(key)) for key in invite.admitted)
            lines.append(InviteLine(name, invite.node, uses_left, used_by, rfc3339(invite.expires_at), invite.made_by))
        return tuple(lines)

    def choice_of(self, request: JoinRequest, now_wall_s: float) -> str:
        """The pattern within which a new node with a valid invite has chosen its id; empty: this is no such request."""
        try:
            invite = self._valid_invite(request, now_wall_s)
        except Unauthorized, InvalidRequest:
            return ""
        is_new = invite.is_open(now_wall_s) and request.node_id not in self.members
        return invite.names if is_new and "*" in invite.names else ""

    def is_invited(self, node_id: str, now_wall_s: float) -> bool:
        """Whether an open invite has this name, in any letter case."""
        return any(one.node.lower() == node_id.lower() and one.is_open(now_wall_s) for one in self.invites.values())

    def joined(self, request: JoinRequest, *, now_wall_s: float, expires_at: float) -> Register:
        """Use an invite for the node that sent this request. A member may repeat its join, as the answer may have been lost.

        Raises:
            Unauthorized: `unknown_invite`, also if the node does not have it; `invite_revoked`, `invite_expired`.
            Conflict: `invite_used`; `name_taken`: the id belongs to another key.
            PermissionDenied: `other_name`: the invite is for another node.
            InvalidRequest: the node does not have the private key.
            LimitReached: there are too many nodes.
        """
        invite = self._valid_invite(request, now_wall_s)
        node_id = request.node_id
        member = self.members.get(node_id)
        has_used = request.key in invite.admitted
        is_repeated = has_used and member is not None and member.key == request.key
        if (invite.used_by or has_used) and not is_repeated:
            raise Conflict(f"this invite was used already: {_ANOTHER}", node=invite.used_by, reason="invite_used")
        if not fnmatchcase(node_id, invite.names):
            step = f"join under such a name (`--name`), not as {node_id}" if "*" in invite.node else "join under that name"
            raise PermissionDenied(f"this invite is for {invite.node}: {step}", scope="", reason="other_name")
        if member is not None and member.key != request.key:
            raise Conflict(
                f"the name {node_id} is taken by a node with another key: choose another name, or, if that node is gone, run"
                f" `majula node forget {node_id}` at the authority",
                node=node_id,
                reason="name_taken",
            )
        if member is None and len(self.members) >= NODES:
            raise LimitReached(f"the mesh has {NODES} nodes", limit="nodes")
        if not is_repeated:
            admitted = (*invite.admitted, request.key)
            invite = replace(invite, admitted=admitted, used_by=node_id if len(admitted) >= invite.uses else "")
        return replace(self, invites=self.invites | {request.invite: invite}).certified(node_id, request.key, expires_at)

    def _valid_invite(self, request: JoinRequest, now_wall_s: float) -> Invite:
        invite = self.invites.get(request.invite) or self.revoked.get(request.invite)
        if invite is None or not is_proven(request, bytes.fromhex(invite.key)):
            raise Unauthorized(f"this invite is void, or is for another mesh: {_ANOTHER}", reason="unknown_invite")
        if request.invite in self.revoked:
            raise Unauthorized(f"this invite was revoked: {_ANOTHER}", reason="invite_revoked")
        if now_wall_s >= invite.expires_at:
            raise Unauthorized(f"this invite expired at {rfc3339(invite.expires_at)}: {_ANOTHER}", reason="invite_expired")
        if not is_signed(request):
            raise InvalidRequest("the signature is not that of the key")
        return invite

    def certified(self, node_id: str, key: str, expires_at: float) -> Register:
        """Note a new certificate. Its holder may renew it."""
        return replace(self, members=self.members | {node_id: Member(key, expires_at, is_confirmed=True)})

    def renewing(self, node_id: str, key: str) -> Member:
        """The member that may renew with this id and key.

        Raises:
            Unauthorized: `not_member`, `unconfirmed`.
        """
        member = self.members.get(node_id)
        if member is None or member.key != key:
            raise Unauthorized(f"the key of {node_id} is not registered: join again, with a new invite", reason="not_member")
        if not member.is_confirmed:
            raise Unauthorized(
                f"{node_id} is not confirmed: run `majula cluster confirm {node_id}` at the authority", reason="unconfirmed"
            )
        return member

    def unconfirmed(self) -> dict[str, Member]:
        """The members that do not renew until the operator confirms them, ordered by id."""
        return dict(sorted((name, one) for name, one in self.members.items() if not one.is_confirmed))

    def confirmed(self, node_ids: Iterable[str]) -> Register:
        """Let these members renew.

        Raises:
            NotFound: one is not a member.
        """
        members = dict(self.members)
        for node_id in node_ids:
            if node_id not in members:
                raise NotFound(f"{node_id} is not a member: `majula cluster confirm` lists those that wait", node=node_id)
            members[node_id] = replace(members[node_id], is_confirmed=True)
        return replace(self, members=members)

    def restored(self) -> Register:
        """What still holds of a backup: since then, any invite may have been used and any member forgotten or removed."""
        members = {name: replace(one, is_confirmed=False) for name, one in self.members.items()}
        return replace(self, invites={}, members=members, was_restored=True)

    def with_later_members(self, certified: dict[str, Member]) -> Register:
        """After a restore, note the certificates that were issued since the backup. Their holders need confirmation too.

        Args:
            certified: the reachable nodes that have a certificate, by id.
        """
        register = self
        for name, one in certified.items():
            known = self.members.get(name)
            if known is None or known.key != one.key:
                is_later = one.key not in self.former and (known is None or known.expires_at < one.expires_at)
            else:
                is_later = not known.is_confirmed and known.expires_at < one.expires_at
            if self.was_restored and is_later:
                if known is not None and known.key != one.key:
                    register = register.forgotten(name)
                register = replace(register, members=register.members | {name: one})
        return register

    def forgotten(self, node_id: str) -> Register:
        """Release an id, so that it may be certified for another key. The node's certificate stays valid until it expires."""
        return self._without_members({node_id})

    def keys_of(self, node_id: str) -> set[str]:
        """The key that has this id, and the forgotten ones that are not registered under another id by now."""
        former = {key for key, name in self.former.items() if name == node_id} - {one.key for one in self.members.values()}
        return former | {one.key for name, one in self.members.items() if name == node_id}

    def without_keys(self, removed: Collection[str]) -> Register:
        """The register without the members that have these keys, and without the invites that the keys have used."""

        def was_used_by_removed(invite: Invite) -> bool:
            return any(key in removed for key in invite.admitted)

        invites = {name: invite for name, invite in self.invites.items() if not was_used_by_removed(invite)}
        removed_members = {name for name, member in self.members.items() if member.key in removed}
        return replace(self, invites=invites)._without_members(removed_members)

    def without_invites_for(self, node_id: str) -> Register:
        """The register without the invites that name this id: a copy may lie on the machine."""
        return replace(self, invites={name: one for name, one in self.invites.items() if one.node != node_id})

    def _without_members(self, node_ids: Collection[str]) -> Register:
        former = self.former | {one.key: name for name, one in self.members.items() if name in node_ids}
        members = {name: one for name, one in self.members.items() if name not in node_ids}
        return replace(self, members=members, former=dict(list(former.items())[-NODES:]))


class Authority(msgspec.Struct, frozen=True):
    """What the node that is the mesh's authority has: the authority's keys, its certificate (DER) and its register."""

    keys: NodeKeys
    certificate: bytes
    register: Register


def encode_register(register: Register) -> bytes:
    """The content of the register's file."""
    return msgspec.json.format(msgspec.json.encode(register))


def decode_register(data: bytes) -> Register:
    """The register from its file; an empty file is an empty register.

    Raises:
        ValueError: as `decode_stored`.
    """
    register = decode_stored(data, Register) if data else Register()
    entries: list[tuple[str, Invite | Member]] = [*register.invites.items(), *register.revoked.items(), *register.members.items()]
    for name, entry in entries:
        if len(bytes.fromhex(entry.key)) != KEY_BYTES:
            raise ValueError(f"the key of {name!r} does not have {KEY_BYTES} bytes")
    return register


prepare_for_threads(Register)
