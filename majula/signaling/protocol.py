"""The WebSocket between a node and the signaling server. All messages are binary.

It begins with the handshake of links, one frame in each message. Then the server sends `Welcome` or `Refusal`, and every further
message is one of the structs below, as MessagePack.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Annotated, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from majula.errors import MajulaError, ProtocolError
from majula.identity.trust import Accepted, Rejected, Trust
from majula.link.handshake import LINK_BYTES, Handshake, LocalSide
from majula.link.settings import KnownServer
from majula.messages.base import DECODE_ERRORS
from majula.nat.netcheck import STAMP_BYTES, NatKind
from majula.wire.frames import PREFIX_BYTES
from majula.wire.mesh import LINK_VERSION, HelloLink, Proof, decode_link_header

CAPABILITY: Final = "signaling.1"
COPIES: Final = "copies.1"
"""Capability of nodes that understand `CopyRefused`."""
METERED: Final = "metered.1"
"""Named only by a node that pays for each byte. The server pings it seldom."""
FALLBACK: Final = "fallback.1"
"""Capability of nodes that leave a relayed link to the server's own node as soon as their channel works."""
SIGHTINGS: Final = "sightings.1"
"""Capability of servers that answer `Sighting`."""
NAMES: Final = 1_024
"""Nodes in one message."""

# It stands in the transcript where a link has its certificate, so no proof that is made here opens a link.
_BINDING: Final = b"majula signaling 1"

_Name = Annotated[str, msgspec.Meta(min_length=1, max_length=128)]
_Names = Annotated[tuple[_Name, ...], msgspec.Meta(max_length=NAMES)]
_Text = Annotated[str, msgspec.Meta(max_length=64)]


class Welcome(Struct, frozen=True, array_like=True, tag=1):
    """The node is registered."""

    message_bytes: int
    """The size limit of the datagrams in one `Packets`."""
    second_port: Annotated[int, msgspec.Meta(ge=1, le=65_535)]
    """The server's second UDP port, beside the configured one."""
    ipv4_hosts: Annotated[tuple[_Text, ...], msgspec.Meta(max_length=16)] = ()
    """Where the server answers UDP, for a node that has come by IPv6. Older servers do not send it."""
    has_ipv6: bool | None = None
    """Whether the server answers UDP by IPv6. Older servers do not send it."""


class Refusal(Struct, frozen=True, array_like=True, tag=2):
    """Why the server closes the connection."""

    message: Annotated[str, msgspec.Meta(max_length=512)]
    code: _Text = ""
    """The code of the refusal: `duplicate_key`, or empty."""
    kept: _Text = ""
    """The host of the other machine, if the code is `duplicate_key`."""


class Packets(Struct, frozen=True, array_like=True, tag=3):
    """Datagrams of KCP."""

    node: _Name
    """The receiver of the datagrams; in a message from the server, their sender."""
    datagrams: list[bytes]


class Report(Struct, frozen=True, array_like=True, tag=4):
    """What a node states about itself."""

    version: _Text = ""
    offers: Annotated[tuple[_Text, ...], msgspec.Meta(max_length=16)] = ()
    public: _Text = ""
    nat: NatKind = "unknown"
    loss: Annotated[float, msgspec.Meta(ge=0, le=1)] = 0.0
    """The share of the node's UDP requests to the server that were lost."""
    wants_all: bool = False
    """Whether the node asks for all `Nodes`."""
    stamp: Annotated[bytes, msgspec.Meta(max_length=STAMP_BYTES)] = b""
    """What the server has sent to `public` by UDP. Older nodes do not return it."""


class Lookup(Struct, frozen=True, array_like=True, tag=5):
    """A question about one node. If that node is offline, the server says so, and later that it is online."""

    node: _Name


class Nodes(Struct, frozen=True, array_like=True, tag=6):
    """The server's notice that these nodes are connected to the server now, or are not."""

    nodes: _Names
    are_online: bool


class CopyRefused(Struct, frozen=True, array_like=True, tag=7):
    """The server has refused another machine with the key of this node."""

    kept: _Text
    """The host of the machine that stays."""
    refused: _Text
    """The host of the refused machine."""


class Sighting(Struct, frozen=True, array_like=True, tag=8):
    """A node asks whether the server sees the node with this id and key at this host. The server returns it with its verdict."""

    node: _Name
    key: Annotated[bytes, msgspec.Meta(max_length=32)]
    host: _Text
    is_confirmed: bool = False


AnyMessage = Welcome | Refusal | Packets | Report | Lookup | Nodes | CopyRefused | Sighting

encode = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[AnyMessage] = msgspec.msgpack.Decoder(AnyMessage)


def decode(data: bytes) -> AnyMessage:
    """Decode a signaling message. Raises ProtocolError if it is malformed."""
    try:
        return _decoder.decode(data)
    except DECODE_ERRORS as error:
        raise ProtocolError(f"a message is malformed: {str(error)[:200]}") from None


def packets(node: str, datagrams: list[bytes], limit_bytes: int) -> Iterator[bytes]:
    """Messages with these datagrams. Each has at least one."""
    begin = size = 0
    for at, datagram in enumerate(datagrams):
        if size and size + len(datagram) > limit_bytes:
            yield encode(Packets(node, datagrams[begin:at]))
            begin = at
            size = 0
        size += len(datagram)
    yield encode(Packets(node, datagrams[begin:]))


class _TrustInServer:
    """A node proves itself, and checks what it knows of the server. The server need not be a node that may join the mesh."""

    def __init__(self, trust: Trust, server: KnownServer) -> None:
        self._server = server
        self._trust = trust

    def prove(self, transcript: bytes, *, is_dialer: bool) -> Proof:
        return self._trust.prove(transcript, is_dialer=is_dialer)

    def verify_proof(
        self, hello: HelloLink, proof: Proof, transcript: bytes, *, is_dialer: bool, known: Mapping[str, bytes], now_wall_s: float
    ) -> Accepted | Rejected:
        server = self._server
        trust = self._trust
        if server.node_id and hello.node_id != server.node_id:
            return Rejected("wrong_peer", f"check url and peer_id of signaling_server: the server there is {hello.node_id}")
        if key := server.key or dict(server.pins).get(hello.node_id):
            if hello.key != key:
                setting = "signaling_server.key" if server.key else "its key in mesh.peers"
                return Rejected("other_key", f"the server has another key; if it is right, set {setting} to {hello.key.hex()}")
            # The proof of every mode has the signature that this one checks.
            trust = Trust(node_id=trust.node_id, keys=trust.keys, mode="pinned", pins={hello.node_id: key})
            proof = replace(proof, mode="pinned")
        elif not server.node_id:
            if trust.mode == "authority":  # any server will do, but one with a certificate of the mesh tells the time
                trust.verify_proof(hello, proof, transcript, is_dialer=is_dialer, known=known, now_wall_s=now_wall_s)
            return Accepted(is_new=False)
        return trust.verify_proof(hello, proof, transcript, is_dialer=is_dialer, known=known, now_wall_s=now_wall_s)


def begin_handshake(
    trust: Trust,
    nonce: bytes,
    now: float,
    *,
    is_node: bool,
    server: KnownServer | None = None,
    is_metered: bool = False,
    clock_ms: int = 0,
) -> Handshake:
    """The handshake of a node, or of the server. clock_ms: tells a node whose certificate has expired that it must renew."""
    keys = trust.keys
    capabilities = (CAPABILITY, COPIES, FALLBACK, SIGHTINGS, *([METERED] if is_metered else []))
    hello = HelloLink(LINK_VERSION, capabilities, trust.node_id, keys.public, keys.sealing, 0, nonce, link=bytes(LINK_BYTES))
    verifier = _TrustInServer(trust, server or KnownServer()) if is_node else trust
    return Handshake(LocalSide(replace(hello, clock_ms=clock_ms), is_node, certificate=_BINDING), verifier, dict, now=now)


def continue_handshake(handshake: Handshake, frame: bytes, now: float, now_wall_s: float) -> None:
    """Pass one message to the handshake."""
    try:
        if len(frame) > handshake.limit_bytes():
            raise ProtocolError(f"a message of {len(frame)} bytes in the handshake")
        header = decode_link_header(frame[PREFIX_BYTES:])
        if isinstance(header, HelloLink) and CAPABILITY not in header.capabilities:
            raise ProtocolError(f"the capability {CAPABILITY} is missing")
        handshake.receive(header, frame, now, now_wall_s)
    except MajulaError as error:
        handshake.refuse("protocol", error.message)
