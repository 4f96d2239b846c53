"""The operations on this node's identity and on the mesh's authority."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from majula import roles
from majula.errors import Conflict, DiskFull, LimitReached, NotFound, Unauthorized
from majula.identity.address_operations import ANNOUNCE
from majula.operations import END, ListLimit, ListOffset, Operation
from majula.system.terminal import command_line, shell_word

NodeId = Annotated[str, msgspec.Meta(min_length=1, max_length=128, pattern=rf"^[A-Za-z0-9._-]+{END}")]
"""A node's name."""

AnyNodeId = Annotated[str, msgspec.Meta(max_length=128, pattern=rf"^[A-Za-z0-9._-]*{END}")]
"""A node's name, or empty."""

InvitedNames = Annotated[str, msgspec.Meta(max_length=128, pattern=rf"^[A-Za-z0-9._*-]*{END}")]
"""A node's name, a pattern in which `*` stands for any text, or empty."""

InviteId = Annotated[str, msgspec.Meta(pattern=rf"^[0-9a-fA-F]{{16}}{END}")]
"""The id of an invite, which is not secret."""

Hex32 = Annotated[str, msgspec.Meta(pattern=rf"^[0-9a-f]{{64}}{END}")]
"""32 bytes as hexadecimal digits."""

Signature = Annotated[str, msgspec.Meta(pattern=rf"^[0-9a-f]{{128}}{END}")]
"""An ed25519 signature as hexadecimal digits."""

InviteUses = Annotated[int, msgspec.Meta(ge=1, le=10_000)]
"""How many nodes an invite admits."""

InviteLifetime = Annotated[float, msgspec.Meta(ge=60, le=31_536_000)]
"""Seconds, a minute to a year."""


class IdentityRequest(msgspec.Struct, frozen=True):
    """A request for `cluster.identity`. It has no parameters."""


class IdentityAnswer(msgspec.Struct, frozen=True):
    """The identity of a node.

    node_id: The id of the node.
    key: Its public key, as 64 hexadecimal digits. Other nodes write it under `mesh.peers`.
    fingerprint: The fingerprint of the key.
    mode: The way in which nodes authenticate each other. It is `token`, `pinned` or `authority`.
    certificate_expires: The time at which its certificate expires, in RFC 3339 format. It is empty if the node has no
        certificate.
    is_authority: Whether this node issues certificates.
    known: The number of other nodes' keys that it keeps.
    authority: The node that has issued its certificate. It is empty if that node is unknown.
    """

    node_id: str
    key: str
    fingerprint: str
    mode: str
    certificate_expires: str = ""
    is_authority: bool = False
    known: int = 0
    authority: str = ""


def only_the_authority(authority: str, command: str) -> str:
    """The sentence with which a member refuses a command. authority: its node; empty: not known."""
    return f"only the mesh's authority does this: run `{command}` at {authority or 'the node that has begun the mesh'}"


def invite_command(names: str, uses: int = 1) -> str:
    """The command that makes such an invite."""
    words = ["majula", "invite"]
    if names:
        words.append(names)
    if uses > 1:
        words += ["--uses", str(uses)]
    return command_line(words)


class ForgetRequest(msgspec.Struct, frozen=True):
    """A request for the operation `cluster.forget`.

    node_id: The node whose key is forgotten.
    """

    node_id: NodeId


class RemoveNodeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `cluster.remove`.

    node_id: The node to shut out. Every key that has had this id is removed.
    """

    node_id: NodeId


class RemoveNodeAnswer(msgspec.Struct, frozen=True):
    """The progress of a removal.

    node_id: The removed node.
    keys: The fingerprints of its keys.
    confirmed: The nodes that have stored the removal and enforce it.
    unconfirmed: All other members. They may still accept the node.
    raft_groups: The Raft groups in which the node still votes. It is null if they are unknown.
    new_keys: The entries of `keys` that were not removed before this request.
    """

    node_id: str
    keys: tuple[str, ...]
    confirmed: tuple[str, ...] = ()
    unconfirmed: tuple[str, ...] = ()
    raft_groups: tuple[str, ...] | None = ()
    new_keys: tuple[str, ...] = ()

    def report(self) -> list[str]:
        """Who has confirmed and what is left to do, for people."""
        node = self.node_id
        lines = [f"confirmed by: {', '.join(self.confirmed) or 'no node'}"]
        if self.new_keys and len(self.keys) > 1:
            lines.append(
                f"{len(self.keys)} machines have had the name {node}, and all are removed, the latest too (just now: key"
                f" {', '.join(self.new_keys)}); to bring one back, delete its data_dir and run `majula invite {node}`"
            )
        if self.unconfirmed:
            lines.append(f"not confirmed by: {', '.join(self.unconfirmed)}; they may accept {node} until they learn the removal")
        if self.raft_groups is None:
            lines.append(f"Raft groups could not be checked: see in `majula raft status` whether {node} is a member")
        return lines + [
            f"{node} still votes in the Raft group {group}:"
            f" run `majula raft members remove {shell_word(group)} {node}` at another member"
            for group in self.raft_groups or ()
        ]


class InviteRequest(msgspec.Struct, frozen=True):
    """A request for the operation `cluster.invite`.

    expires_in_s: The seconds from now until the invite expires. The range is a minute to a year.
    node_id: The only node that may use the invite, or a pattern such as `garage-*`. By default, it admits any name that has no
        rights of its own at the authority.
    uses: The number of nodes that may join with the invite.
    """

    expires_in_s: InviteLifetime = 3_600.0
    node_id: InvitedNames = ""
    uses: InviteUses = 1


class InviteAnswer(msgspec.Struct, frozen=True):
    """The new invite.

    invite: The id of the invite, which is not secret.
    secret: The invite itself. Only this answer shows it.
    expires: The time at which it expires, in RFC 3339 format.
    invitation: The text for `majula join`. It has the invite, the address, the name and the authority's fingerprint. It is empty
        if this node has no section `public`.
    """

    invite: str
    secret: str
    expires: str
    node_id: str = ""
    uses: int = 1
    invitation: str = ""

    def __repr__(self) -> str:
        """Leave out the secret: an answer may end up in a log or a traceback."""
        return f"InviteAnswer(invite={self.invite!r}, secret='***', expires={self.expires!r}, node_id={self.node_id!r})"


class InvitesRequest(msgspec.Struct, frozen=True):
    """A request for the operation `cluster.invites`.

    offset: The number of invites to skip.
    limit: The maximum number of invites, up to 1,024. `of` in the answer is the total.
    """

    offset: ListOffset = 0
    limit: ListLimit = 1_024


class InviteLine(msgspec.Struct, frozen=True):
    """An invite without its secret.

    invite: The id of the invite.
    node_id: The name or pattern that the invite is for. It is empty if the invite names no node.
    uses_left: The number of nodes that it still admits.
    used_by: The nodes that have joined with it.
    expires: The time at which it expires, in RFC 3339 format.
    made_by: The author of the invite, written like `who` in the audit. It is empty if the author is unknown.
    """

    invite: str
    node_id: str
    uses_left: int
    used_by: tuple[str, ...]
    expires: str
    made_by: str


class InvitesAnswer(msgspec.Struct, frozen=True):
    """The open invites, ordered by time of creation.

    of: The total number of open invites.
    """

    invites: tuple[InviteLine, ...]
    of: int


class RevokeInviteRequest(msgspec.Struct, frozen=True):
    """A request for the operation `cluster.revoke_invite`.

    invite: The id of the invite.
    """

    invite: InviteId


class JoinRequest(msgspec.Struct, frozen=True):
    """A node's request for a certificate. It does not contain the invite itself.

    invite: The id of the invite.
    node_id: The id of the node that joins.
    key: The public key of that node.
    nonce: A value of 32 random bytes.
    mac: The MAC over `invite`, `node_id`, `key` and `nonce`, made with the invite.
    signature: A signature that is made with the node's key.
    """

    invite: Annotated[str, msgspec.Meta(pattern=rf"^[0-9a-f]{{16}}{END}")]
    node_id: NodeId
    key: Hex32
    nonce: Hex32
    mac: Hex32
    signature: Signature


class JoinAnswer(msgspec.Struct, frozen=True):
    """The certificate of a node that has joined.

    certificate: The certificate of the node, as PEM.
    authority: The certificate of the authority, as PEM.
    mac: The MAC over the request and both certificates, made with the invite.
    expires: The time at which the node's certificate expires, in RFC 3339 format.
    """

    certificate: str
    authority: str
    mac: str
    expires: str


class RenewRequest(msgspec.Struct, frozen=True):
    """A member's request for a new certificate.

    node_id: The id of the member.
    key: The public key of the member.
    authority: The public key of its authority.
    nonce: A value of 32 random bytes.
    signature: A signature that is made with the member's key.
    """

    node_id: NodeId
    key: Hex32
    authority: Hex32
    nonce: Hex32
    signature: Signature


class RenewAnswer(msgspec.Struct, frozen=True):
    """The new certificate of a member.

    certificate: The certificate of the member, as PEM.
    authority: The certificate of the authority, as PEM.
    signature: The authority's signature over the request and both certificates.
    """

    certificate: str
    authority: str
    signature: Signature


class ConfirmRequest(msgspec.Struct, frozen=True):
    """A request for the operation `cluster.confirm`.

    nodes: The members to confirm.
    unexpired: Also confirm every member whose certificate has not expired.
    """

    nodes: tuple[NodeId, ...] = ()
    unexpired: bool = False


class UnconfirmedMember(msgspec.Struct, frozen=True):
    """A member that cannot renew until it is confirmed.

    fingerprint: The fingerprint of its key.
    certificate_expires: The time at which its last certificate expires, as far as the authority knows, in RFC 3339 format.
    """

    node: str
    fingerprint: str
    certificate_expires: str


class ConfirmAnswer(msgspec.Struct, frozen=True):
    """The result of confirming members.

    confirmed: The members that this request has confirmed.
    waiting: The members that still cannot renew, at most 1,000.
    """

    confirmed: tuple[str, ...]
    waiting: tuple[UnconfirmedMember, ...]


class ServersRequest(msgspec.Struct, frozen=True):
    """No parameters."""


class AddServerRequest(msgspec.Struct, frozen=True):
    """A member with a public address, which is to become a further server.

    node_id: The id of the member.
    address: The address that it has got by `--public`, as HOST or HOST:PORT.
    """

    node_id: NodeId
    address: Annotated[str, msgspec.Meta(max_length=300)]


class RemoveServerRequest(msgspec.Struct, frozen=True):
    """A further server to take off the list. It stays a member.

    node_id: The id of the server.
    """

    node_id: NodeId


class ServerLine(msgspec.Struct, frozen=True):
    """One public node.

    node: The id of the node.
    address: Its public address, as HOST:PORT. It is empty if the asked node does not know it.
    is_authority: Whether it is the mesh's authority.
    state: Whether the asked node reaches it through the mesh: `up` or `away`. With `not_public`, it is up, but no server.
    """

    node: str
    address: str
    is_authority: bool
    state: Literal["up", "away", "not_public"]


class ServersAnswer(msgspec.Struct, frozen=True):
    """The public nodes of the mesh, as the asked node knows them.

    servers: The servers, in the order in which members prefer them. The authority comes first.
    unconfirmed: At most 1,000 reachable nodes that have not stored this list. Nodes older than 0.6.0 never do.
    """

    servers: tuple[ServerLine, ...]
    unconfirmed: tuple[str, ...] = ()


IDENTITY = Operation(
    name="cluster.identity",
    summary="Show this node's id, key, authentication and certificate.",
    request=IdentityRequest,
    answer=IdentityAnswer,
    scope_field="=status",
    method="GET",
    sdk="identity",
    cli="node identity",
    role=roles.IDENTITY,
)

FORGET = Operation(
    name="cluster.forget",
    summary="Forget the key of a node, so that the next key that is seen for its id is kept.",
    request=ForgetRequest,
    example='{"node_id": "NODE"}',
    answer=None,
    path="/cluster/nodes/{node_id}",
    method="DELETE",
    errors=(NotFound, DiskFull),
    sdk="forget_node",
    cli="node forget",
    role=roles.IDENTITY,
)

REMOVE = Operation(
    name="cluster.remove",
    summary="Shut a node out of the mesh for good, at the authority. All nodes refuse its key from then on.",
    request=RemoveNodeRequest,
    example='{"node_id": "NODE"}',
    answer=RemoveNodeAnswer,
    path="/cluster/removals",
    errors=(Conflict, NotFound, DiskFull, LimitReached),
    sdk="remove_node",
    cli="nodes remove",
    role=roles.IDENTITY,
)

INVITE = Operation(
    name="cluster.invite",
    summary="Make an invite, with which a node gets a certificate of this mesh. It is shown only once.",
    request=InviteRequest,
    answer=InviteAnswer,
    path="/cluster/invites",
    errors=(Conflict, DiskFull, LimitReached),
    sdk="invite",
    cli="cluster invite",
    role=roles.IDENTITY,
)

INVITES = Operation(
    name="cluster.invites",
    summary="List the invites that can still be used, without their secrets.",
    request=InvitesRequest,
    answer=InvitesAnswer,
    scope="admin",
    method="GET",
    errors=(Conflict,),
    sdk="invites",
    cli="invites",
    role=roles.IDENTITY,
)

REVOKE_INVITE = Operation(
    name="cluster.revoke_invite",
    summary="Revoke an invite. The nodes that have joined with it stay members.",
    request=RevokeInviteRequest,
    example='{"invite": "0123456789abcdef"}',
    answer=InviteLine,
    path="/cluster/invites/{invite}",
    method="DELETE",
    errors=(NotFound, Conflict, DiskFull),
    sdk="revoke_invite",
    cli="invites revoke",
    role=roles.IDENTITY,
)

JOIN = Operation(
    name="cluster.join",
    summary="Get a certificate of this mesh with an invite. It needs no token.",
    request=JoinRequest,
    answer=JoinAnswer,
    scope="",
    scope_field="node_id",
    errors=(Unauthorized, Conflict, DiskFull, LimitReached),
    cli="node join",
    role=roles.IDENTITY,
)

RENEW = Operation(
    name="cluster.renew",
    summary="Get a new certificate with a member's key. It needs no token. Nodes request it by themselves.",
    request=RenewRequest,
    answer=RenewAnswer,
    scope="",
    scope_field="node_id",
    errors=(Unauthorized, Conflict, DiskFull),
    role=roles.IDENTITY,
)

CONFIRM = Operation(
    name="cluster.confirm",
    summary="Let members renew their certificates if they joined under a former version, or before the authority was restored.",
    request=ConfirmRequest,
    answer=ConfirmAnswer,
    errors=(NotFound, Conflict, DiskFull),
    sdk="confirm_members",
    cli="cluster confirm",
    role=roles.IDENTITY,
)

SERVERS = Operation(
    name="servers.list",
    summary="List the public nodes of the mesh, and whether they are up.",
    request=ServersRequest,
    answer=ServersAnswer,
    scope_field="=nodes",
    method="GET",
    errors=(Conflict,),
    sdk="servers",
    cli="servers",
    role=roles.IDENTITY,
)

ADD_SERVER = Operation(
    name="servers.add",
    summary="Tell all members of a further public node, or of its new address. Ask the authority.",
    request=AddServerRequest,
    example='{"node_id": "NODE", "address": "ADDRESS"}',
    answer=ServersAnswer,
    scope_field="=cluster",
    path="/servers",
    idempotent=True,
    errors=(NotFound, Conflict, LimitReached, DiskFull),
    sdk="add_server",
    cli="servers add",
    role=roles.IDENTITY,
    audit_fields=("node_id", "address"),
)

REMOVE_SERVER = Operation(
    name="servers.remove",
    summary="Take a further public node off the list of servers. Ask the authority.",
    request=RemoveServerRequest,
    example='{"node_id": "NODE"}',
    answer=ServersAnswer,
    scope_field="=cluster",
    path="/servers/{node_id}",
    method="DELETE",
    errors=(NotFound, Conflict, DiskFull),
    sdk="remove_server",
    cli="servers remove",
    role=roles.IDENTITY,
    audit_fields=("node_id",),
)

OPERATIONS = (
    IDENTITY,
    FORGET,
    REMOVE,
    INVITE,
    INVITES,
    REVOKE_INVITE,
    JOIN,
    RENEW,
    CONFIRM,
    ANNOUNCE,
    SERVERS,
    ADD_SERVER,
    REMOVE_SERVER,
)
