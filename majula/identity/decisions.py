"""The operations of the identity actor, as decisions: an answer, and the changes that must be stored before it is given."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Collection, Mapping
from typing import Final

import msgspec

from majula.errors import Conflict, InvalidRequest, LimitReached, NotFound, Unauthorized, Unavailable
from majula.identity.certificate import issue, issuer_node_of, make_authority, read_certificate, to_pem
from majula.identity.clocks import EARLIEST_S, REPEATED_S
from majula.identity.invites import INVITE_BYTES, Invitation, answer_mac, invite_key, invite_name, make_invite, write_invitation
from majula.identity.keys import fingerprint
from majula.identity.known import IdentityEvent, KnownKeys
from majula.identity.operations import (
    ConfirmAnswer,
    ConfirmRequest,
    ForgetRequest,
    IdentityAnswer,
    InviteAnswer,
    InviteLine,
    InviteRequest,
    InvitesAnswer,
    InvitesRequest,
    JoinAnswer,
    JoinRequest,
    RemoveNodeAnswer,
    RemoveNodeRequest,
    RenewAnswer,
    RenewRequest,
    RevokeInviteRequest,
    UnconfirmedMember,
    invite_command,
    only_the_authority,
)
from majula.identity.register import Authority, Invite, Register
from majula.identity.removals import REMOVALS, Removal, sign_removal
from majula.identity.renewal import due_in_s, is_signed_renewal, overdue_s, renew_answer
from majula.identity.settings import NODE_S
from majula.identity.trust import Identity
from majula.identity.verdicts import KEY_REMOVED
from majula.operations import rfc3339

GUESSES: Final = 10
GUESSES_S: Final = 60.0
"""An address may send so many wrong invites within so many seconds."""
_ADDRESSES: Final = 10_000
_NAMED: Final = 5
_LISTED: Final = 1_000

_INSTEAD_OF_REMOVAL: Final = {
    "token": "with mesh.auth: token, any machine with the token can link. Set a new token on all other nodes and restart them",
    "pinned": "with mesh.auth: pinned, each node decides by its own file. Delete {node} from mesh.peers on all other nodes",
}


class NamedRight(msgspec.Struct, frozen=True):
    """Something that the authority holds for certain nodes."""

    names: str
    """An id, or a pattern."""
    place: str
    """Where the right is given, in words."""


class Decision[A](msgspec.Struct, frozen=True):
    """The result of an operation. Nothing has changed yet: call `stored` once the register is on disk."""

    answer: A
    """The answer of the operation."""
    register: Register | None = None
    """The authority's new register, to be stored first; None: it is unchanged."""
    forgotten: str = ""
    """Id of a node whose key the identity actor must forget."""
    event: IdentityEvent | None = None
    """The event that the actor emits."""
    audited: Mapping[str, str] | None = None
    """Details for the audit."""
    removals: tuple[Removal, ...] = ()
    """The removals to add to this node's list."""


class IdentityDecisions:
    """Decides the operations of one node. Its methods raise MajulaError for errors that the caller is told.

    Args:
        identity: this node's identity. authority: its state as the authority; None: this node is not the mesh's authority.
        random_bytes: a cryptographic source of random bytes.
        certificate_s, public_address: as in `IdentityRoleSettings`.
    """

    def __init__(
        self,
        node_id: str,
        identity: Identity,
        authority: Authority | None,
        random_bytes: Callable[[int], bytes],
        *,
        certificate_s: float = NODE_S,
        public_address: str = "",
    ) -> None:
        self._certificate_s = int(certificate_s)  # X.509 has whole seconds
        self._public_address = public_address
        self._node_id = node_id
        self._identity = identity
        self._authority = authority
        if authority is not None and node_id in authority.register.members:  # it needs no confirmation itself
            self._authority = msgspec.structs.replace(authority, register=authority.register.confirmed([node_id]))
        self._random_bytes = random_bytes
        self._issuer = issuer_node_of(identity.trust.certificate) if identity.trust.certificate else ""
        self._removed: Mapping[str, Removal] = {}
        self._guesses: OrderedDict[str, tuple[int, float]] = OrderedDict()

    @property
    def register(self) -> Register | None:
        """The register in force; None: this node is not the authority."""
        return None if self._authority is None else self._authority.register

    def stored[A](self, decision: Decision[A]) -> None:
        """Apply a decision whose register is on disk. A removal and a renewal apply before that."""
        if self._authority is not None and decision.register is not None:
            self._authority = msgspec.structs.replace(self._authority, register=decision.register.without_keys(self._removed))

    def apply_removals(self, removed: Mapping[str, Removal]) -> None:
        """Go by this list of removed keys. It overrules the register, which may be that of a backup."""
        self._removed = dict(removed)
        if self._authority is not None:
            self.stored(Decision(None, self._authority.register))

    def certificates_stored(self, certificate: bytes, root: bytes) -> None:
        """Apply new certificates of this node and of its authority, DER."""
        self._identity = msgspec.structs.replace(self._identity, certificate=read_certificate(certificate))
        self._issuer = issuer_node_of(certificate)
        if self._authority is not None:
            self._authority = msgspec.structs.replace(self._authority, certificate=root)

    def members_warning(self, now_wall_s: float) -> str:
        """The warning in the authority's status: which members will be shut out unless the operator acts; empty: none."""
        if self._authority is None:
            return ""
        register = self._authority.register
        warnings = []
        if waiting := register.unconfirmed():
            first_end = rfc3339(min(one.expires_at for one in waiting.values()))
            warnings.append(
                f"{_some(waiting)} joined under a former version or before a restore, and cannot renew until confirmed"
                f" (first expiry {first_end}): run `majula cluster confirm`"
            )
        soon = now_wall_s + overdue_s(self._certificate_s)
        others = ((name, one) for name, one in register.members.items() if name != self._node_id)
        if late := [name for name, one in others if one.is_confirmed and now_wall_s < one.expires_at < soon]:
            warnings.append(f"no renewal from {_some(late)} shortly before expiry: start or upgrade Majula there")
        return "; ".join(warnings)

    def show(self, known: KnownKeys) -> IdentityAnswer:
        keys = self._identity.keys
        certificate = self._identity.certificate
        return IdentityAnswer(
            node_id=self._node_id,
            key=keys.public.hex(),
            fingerprint=fingerprint(keys.public),
            mode=self._identity.mode,
            certificate_expires=rfc3339(certificate.expires_at) if certificate is not None else "",
            is_authority=self._authority is not None,
            known=len(known),
        )

    def forget(self, request: ForgetRequest, known: KnownKeys) -> Decision[None]:
        if request.node_id == self._node_id:
            raise NotFound(f"{request.node_id} is this node itself: its key is its own to keep", node=request.node_id)
        is_known = known.is_kept(request.node_id)
        authority = self._authority
        is_member = authority is not None and request.node_id in authority.register.members
        if not is_known and not is_member:
            problem = f"no key is kept for {request.node_id}"
            if authority is None and self._identity.mode == "authority":
                problem += f" here; {only_the_authority(self._issuer, f'majula node forget {request.node_id}')}"
            raise NotFound(problem, node=request.node_id)
        register = authority.register.forgotten(request.node_id) if authority is not None and is_member else None
        return Decision(None, register=register, forgotten=request.node_id, audited={"node": request.node_id})

    def remove(self, request: RemoveNodeRequest, linked_key: bytes | None, now_wall_s: float) -> Decision[RemoveNodeAnswer]:
        """Sign the removal of all keys of a node. In the answer, no member has confirmed yet.

        Args:
            linked_key: the key of the reachable node with this id. A restored register lacks the nodes that joined after the
                backup.
        """
        node_id = request.node_id
        authority = self._authority
        if authority is None or self._identity.mode != "authority":
            at_member = only_the_authority(self._issuer, f"majula nodes remove {node_id}")
            advice = _INSTEAD_OF_REMOVAL.get(self._identity.mode, at_member).format(node=node_id)
            raise Conflict(f"{node_id} was not removed: {advice}", reason="not_authority")
        if node_id == self._node_id:
            raise Conflict(
                f"{node_id} is the authority, which cannot be removed: to replace it, make a new mesh", reason="is_authority"
            )
        keys = authority.register.keys_of(node_id) | {key for key, one in self._removed.items() if one.node == node_id}
        if linked_key is not None:
            keys.add(linked_key.hex())
        if not keys:
            raise NotFound(f"the authority knows no key of {node_id}: `majula nodes --all` lists the members", node=node_id)
        new = tuple(sign_removal(authority.keys, key, node_id, now_wall_s) for key in sorted(keys - self._removed.keys()))
        if new and len(self._removed) >= REMOVALS:
            raise LimitReached(f"{REMOVALS} keys are removed, the most that nodes keep: make a new mesh", limit="removals")
        register = authority.register.without_keys(keys)
        if new:
            register = register.without_invites_for(node_id)
        fingerprints = tuple(sorted(fingerprint(bytes.fromhex(key)) for key in keys))
        new_keys = tuple(sorted(fingerprint(bytes.fromhex(removal.key)) for removal in new))
        answer = RemoveNodeAnswer(node_id, fingerprints, unconfirmed=tuple(sorted(register.members)), new_keys=new_keys)
        return Decision(answer, register=register, removals=new, audited={"node": node_id, "keys": " ".join(fingerprints)})

    def invite(self, request: InviteRequest, now_wall_s: float, who: str = "") -> Decision[InviteAnswer]:
        """Make an invite. who: its maker, as in `Caller`."""
        authority = self._require_authority(invite_command(request.node_id, request.uses))
        self._require_clock(now_wall_s)
        only_name = "" if "*" in request.node_id else request.node_id
        if only_name and request.uses > 1:
            raise InvalidRequest(f"only one node can be called {only_name}: give either a name or a number of uses")
        secret = make_invite(self._random_bytes(INVITE_BYTES))
        name = invite_name(secret)
        expires_at = now_wall_s + request.expires_in_s
        invite = Invite(invite_key(secret).hex(), expires_at, request.node_id, uses=request.uses, made_by=who)
        register = authority.register.invited(name, invite, now_wall_s)
        invitation = Invitation(secret, self._public_address, only_name, fingerprint(authority.keys.public))
        long_form = write_invitation(invitation) if self._public_address else ""
        answer = InviteAnswer(name, secret, rfc3339(expires_at), request.node_id, request.uses, long_form)
        return Decision(answer, register=register, audited={"invite": name, "node": request.node_id, "uses": str(request.uses)})

    def invites(self, request: InvitesRequest, now_wall_s: float) -> InvitesAnswer:
        register = self._require_authority("majula invites").register
        names = [name for name, invite in register.invites.items() if invite.is_open(now_wall_s)]
        return InvitesAnswer(register.lines(names[request.offset : request.offset + request.limit]), len(names))

    def revoke_invite(self, request: RevokeInviteRequest) -> Decision[InviteLine]:
        name = request.invite.lower()
        register = self._require_authority(f"majula invites revoke {name}").register
        if name in register.revoked:
            return Decision(register.lines([name])[0])
        register = register.with_revoked(name)
        (line,) = register.lines([name])
        return Decision(line, register=register, audited={"invite": name, "node": line.node_id})

    def choice_of(self, request: JoinRequest, now_wall_s: float) -> str:
        """The result of `Register.choice_of`; empty if this node is not the authority.

        If it is not empty, `join` needs to know the rights of the chosen name.
        """
        return "" if self._authority is None else self._authority.register.choice_of(request, now_wall_s)

    def join(
        self, request: JoinRequest, address: str, now_wall_s: float, right: NamedRight | None = None
    ) -> Decision[JoinAnswer]:
        """Certify a node that presents an invite. right: a right that the chosen name has, and that the invite does not give."""
        authority = self._require_authority()
        self._require_clock(now_wall_s)
        expires_at = int(now_wall_s) + self._certificate_s
        try:
            register = authority.register.joined(request, now_wall_s=now_wall_s, expires_at=expires_at)
        except Unauthorized as error:
            if error.detail["reason"] != "invite_revoked":  # each machine of a fleet behind one address learns the cause
                self._count_guess(address, now_wall_s)
            error.detail["authority"] = fingerprint(authority.keys.public)  # shows the node that its invite is another mesh's
            raise
        self._refuse_removed_key(request.node_id, request.key)
        self._refuse_removed_name(request, authority.register)
        self._refuse_reserved_name(request, authority.register, right, now_wall_s)
        certificate = to_pem(self._issue(request.node_id, request.key, now_wall_s)).decode()
        root = to_pem(authority.certificate).decode()
        key = bytes.fromhex(authority.register.invites[request.invite].key)
        answer = JoinAnswer(certificate, root, answer_mac(request, key, certificate, root), rfc3339(expires_at))
        fields = {"node": request.node_id, "address": address, "key": fingerprint(bytes.fromhex(request.key))}
        return Decision(
            answer,
            register=register,
            event=IdentityEvent("node.certified", fields | {"invite": request.invite}),
            audited=fields | {"invite": request.invite},
        )

    def renew(self, request: RenewRequest, now_wall_s: float) -> Decision[RenewAnswer]:
        authority = self._require_authority()
        if request.authority != authority.keys.public.hex():
            raise Unauthorized("the authority is that of another mesh: join again, with a new invite", reason="other_cluster")
        if not is_signed_renewal(request):
            raise Unauthorized("the signature is not that of the key", reason="wrong_signature")
        self._refuse_removed_key(request.node_id, request.key)
        member = authority.register.renewing(request.node_id, request.key)
        self._require_clock(now_wall_s)
        # A repeated request gets the same dates again, so that replays write neither to the disk nor to the audit.
        last_issued_at = member.expires_at - self._certificate_s
        is_repeated = 0 <= now_wall_s - last_issued_at < min(self._certificate_s / 4, REPEATED_S)
        issued_at = last_issued_at if is_repeated else int(now_wall_s)
        certificate = to_pem(self._issue(request.node_id, request.key, issued_at)).decode()
        answer = renew_answer(request, authority.keys, certificate, to_pem(authority.certificate).decode())
        if is_repeated:
            return Decision(answer)
        expires_at = issued_at + self._certificate_s
        register = authority.register.certified(request.node_id, request.key, expires_at)
        return Decision(answer, register=register, audited={"node": request.node_id, "expires": rfc3339(expires_at)})

    def renew_own(self, now_wall_s: float) -> Decision[tuple[bytes, bytes]]:
        """The authority's new certificate as a node, and its root certificate, DER.

        A root that is due is made anew with the same key and name, so both roots verify the same certificates.
        """
        authority = self._require_authority()
        self._require_clock(now_wall_s)
        root = authority.certificate
        if not due_in_s(root, now_wall_s):
            root = make_authority(authority.keys, serial=self._random_bytes(16), now_wall_s=now_wall_s)
        key = self._identity.keys.public.hex()
        register = authority.register.certified(self._node_id, key, int(now_wall_s) + self._certificate_s)
        return Decision((self._issue(self._node_id, key, now_wall_s), root), register=register)

    def confirm(self, request: ConfirmRequest, now_wall_s: float) -> Decision[ConfirmAnswer]:
        words = ["majula cluster confirm", *request.nodes[:_LISTED], *(["--all"] if request.unexpired else [])]
        register = self._require_authority(" ".join(words)).register
        names = set(request.nodes)
        if request.unexpired:  # expiry may have been the way to shut a machine out
            names |= {name for name, one in register.unconfirmed().items() if one.expires_at > now_wall_s}
        register = register.confirmed(names)
        waiting = tuple(
            UnconfirmedMember(name, fingerprint(bytes.fromhex(one.key)), rfc3339(one.expires_at))
            for name, one in list(register.unconfirmed().items())[:_LISTED]
        )
        answer = ConfirmAnswer(tuple(sorted(names)), waiting)
        if not names:
            return Decision(answer)
        return Decision(answer, register=register, audited={"nodes": " ".join(answer.confirmed)})

    def _refuse_removed_key(self, node_id: str, key: str) -> None:
        if key in self._removed:
            raise Unauthorized(
                f"the key of {node_id} was removed from the mesh for good: delete the node's data_dir, then join with a"
                " new invite",
                reason=KEY_REMOVED,
            )

    def _refuse_removed_name(self, request: JoinRequest, register: Register) -> None:
        """Refuse the name of a removed node. Rights go by names, so only the operator gives it to another machine."""
        node_id = request.node_id
        is_granted = node_id in register.members or register.invites[request.invite].node == node_id
        if not is_granted and any(removal.node == node_id for removal in self._removed.values()):
            raise Conflict(
                f"{node_id} is the name of a removed node: choose another name, or run `majula invite {node_id}` at the"
                " authority",
                node=node_id,
                reason="name_removed",
            )

    def _refuse_reserved_name(
        self, request: JoinRequest, register: Register, right: NamedRight | None, now_wall_s: float
    ) -> None:
        """Refuse a chosen name that is reserved.

        Rights go by names, so a machine that chooses its name must not choose its rights.
        """
        node_id = request.node_id
        if not register.choice_of(request, now_wall_s):
            return
        if right is None and register.is_invited(node_id, now_wall_s):
            right = NamedRight(node_id, "another invite")
        if right is not None:
            command = invite_command(right.names, register.invites[request.invite].uses if "*" in right.names else 1)
            raise Conflict(
                f"{self._node_id} reserves the name {right.names} (for {right.place}), and this invite does not give it: get one"
                f" from `{command}` at {self._node_id}, or choose another name (`majula join --name NAME`),"
                " for which this invite is still valid",
                node=node_id,
                reason="name_reserved",
            )

    def _issue(self, node_id: str, key: str, issued_at: float) -> bytes:
        authority = self._require_authority()
        return issue(
            authority.certificate,
            authority.keys,
            node_id=node_id,
            key=bytes.fromhex(key),
            serial=self._random_bytes(16),
            now_wall_s=issued_at,
            valid_s=self._certificate_s,
            issuer_node=self._node_id,
        )

    def _require_authority(self, command: str = "") -> Authority:
        """This node's state as the authority. Raises Conflict if it is not the authority. command: the one to run at the
        authority; empty: the request is that of another machine."""
        if self._authority is not None:
            return self._authority
        if self._identity.mode != "authority":
            problem = (
                f"this node has mesh.auth: {self._identity.mode}, and so no authority: `majula cluster init` makes it that of a"
                " new mesh"
            )
        elif command:
            problem = only_the_authority(self._issuer, command)
        else:
            problem = f"{self._node_id} is only a member: use the address of the authority {self._issuer}".rstrip()
        raise Conflict(problem, reason="not_authority")

    def _require_clock(self, now_wall_s: float) -> None:
        """A clock that was never set would issue what has expired already, and would let expired invites work again."""
        if now_wall_s < EARLIEST_S:
            raise Unavailable(f"the clock of the authority {self._node_id} is not set: set it there", reason="wrong_clock")

    def _count_guess(self, address: str, now_wall_s: float) -> None:
        """Limit wrong invites. A valid invite is accepted all the same."""
        count, since = self._guesses.pop(address, (0, now_wall_s))
        if abs(now_wall_s - since) >= GUESSES_S:
            count = 0
            since = now_wall_s
        self._guesses[address] = (count + 1, since)
        if len(self._guesses) > _ADDRESSES:
            self._guesses.popitem(last=False)
        if count >= GUESSES:
            raise LimitReached(f"{GUESSES} wrong invites a minute from one address", limit="invites")


def _some(names: Collection[str]) -> str:
    shown = ", ".join(sorted(names)[:_NAMED])
    return shown if len(names) <= _NAMED else f"{shown} and {len(names) - _NAMED} more"
