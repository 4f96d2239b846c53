"""Frames between nodes: the headers of links, and FORWARD, which carries the frames of clients.

They have the format of `majula.wire.frames`. A link accepts no other headers, and no client may send these.

Every link on the path reads FORWARD, so its header is read without decoding. It is a msgpack array. Its first part has a fixed
length, and the rest repeats from frame to frame:

    0x99 | 32 | hops_left | flags | 0xcf sequence u64 BE | origin | sender | life | destinations | role
    `------------------ fixed, 13 bytes -----------------´ `------------------ rest ------------------´

A transit link looks up `rest` in a dict to find the next hop, and writes the fixed part again with one hop less.

A `life` is one start of a sender: `boot_epoch << 20 | incarnation`, which grows except after a restore. The body of a FORWARD is
a sequence of whole frames. An encrypted body (`SEALED`) is `salt (16 bytes) | ciphertext`; the result of `sealed_with` is
authenticated with it.
"""

from __future__ import annotations

import struct
from typing import Annotated

import msgspec

from majula.errors import ProtocolError
from majula.wire.frames import PREFIX_BYTES, Span, frame_prefix
from majula.wire.headers import Encoding, Header

LINK_VERSION = 1
"""Highest version of this protocol."""

STALL = "stall.1"
"""Capability of peers whose links outlast a stall, and a change of their connection."""

FORWARD_TYPE = 32
MARK_TYPE = 40
ASK_TYPE = 41
RAFT_TYPE = 52
SNAPSHOT_TYPE = 53
PIECE_TYPE = 55
MOVED_TYPE = 59
RECEIVED_TYPE = 60
AFTER_TYPE = 61

CONTROL = 0
INTERACTIVE = 1
BULK = 2
"""Lanes: bits 0 and 1 of `flags`."""

LANE_MASK = 3
TOPIC = 4
"""Bit of `flags`: publications, to one or more nodes. A late one is dropped, and MARK reveals losses."""
COPY = TOPIC | BULK
"""The `flags` of publications that are sent again after MOVED."""
SEALED = 8
"""Bit of `flags`: the body is encrypted for its destination."""

HOPS = 16
"""`hops_left` at the origin: no path is longer."""
DESTINATIONS = 1_024
"""The most destinations of one FORWARD. For more its sender makes several."""
SEQUENCE_WINDOW = 16_384
"""A gateway takes a FORWARD without TOPIC once, unless so many of its sender have overtaken it."""
LIFE_BITS = 20
"""Bits of a life that count the starts of a role within one start of its node."""

_FIXED = struct.Struct(">BBBBBQ")
_FIXED_BYTES = _FIXED.size
_ARRAY = 0x99  # an array of nine
_U64 = 0xCF
_LENGTHS = struct.Struct("<IH")
_FRESH_STARTS = tuple(bytes((_ARRAY, FORWARD_TYPE, HOPS, lane, _U64)) for lane in (INTERACTIVE, BULK))
_LONE_BYTES = 1 << 16  # far below any limit of a frame
_REST_OF = b"\x95"  # an array of five: the fields after the fixed part


class ForwardHeader(msgspec.Struct, array_like=True, frozen=True):
    """The part of a FORWARD's header that repeats.

    origin: the sending node. sender: the role there. life: the life of that role.
    destinations: node ids. role: the receiving role, perhaps as `role_in_life`; empty: the node's ingress gateway.
    """

    origin: str
    sender: str
    life: int
    destinations: tuple[str, ...]
    role: str = ""

    @property
    def receiver(self) -> str:
        """The receiving role, without a life."""
        return self.role.partition("#")[0]


def role_in_life(role: str, life: int) -> str:
    """The `role` of a FORWARD that no other life of this gateway may take: it would not know whether a copy has come before."""
    return f"{role}#{life}"


class Forward(msgspec.Struct, frozen=True):
    """A FORWARD header. `rest`: the bytes of the repeating part, used as a key of caches."""

    hops_left: int
    flags: int
    sequence: int
    rest: bytes


_encode = msgspec.msgpack.Encoder().encode
_decode_rest = msgspec.msgpack.Decoder(ForwardHeader).decode


def encode_forward_header(rest: ForwardHeader) -> bytes:
    """The bytes of the repeating part, for `forward_head`."""
    return _encode(rest)[1:]


def decode_forward_header(rest: bytes) -> ForwardHeader:
    """Decode the repeating part.

    Raises:
        ProtocolError: it is malformed, or has no destination or too many.
    """
    try:
        found = _decode_rest(_REST_OF + rest)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"the header of this FORWARD is malformed: {error}") from None
    if not 0 < len(found.destinations) <= DESTINATIONS:
        raise ProtocolError(f"a FORWARD names 1 to {DESTINATIONS} nodes")
    return found


def forward_head(*, hops_left: int, flags: int, sequence: int, rest: bytes) -> bytes:
    """The header of a FORWARD."""
    return _FIXED.pack(_ARRAY, FORWARD_TYPE, hops_left, flags, _U64, sequence) + rest


def forward_frame(*, hops_left: int = HOPS, flags: int, sequence: int, rest: bytes, body: bytes) -> bytes:
    """A whole FORWARD frame."""
    head_bytes = _FIXED_BYTES + len(rest)
    lengths = _LENGTHS.pack(2 + head_bytes + len(body), head_bytes)
    return b"".join((lengths, _FIXED.pack(_ARRAY, FORWARD_TYPE, hops_left, flags, _U64, sequence), rest, body))


def forward_start(*, flags: int, sequence: int, rest: bytes, size: int) -> bytes:
    """What a FORWARD frame begins with, if its body has `size` bytes: everything before the body."""
    return frame_prefix(_FIXED_BYTES + len(rest), size) + _FIXED.pack(_ARRAY, FORWARD_TYPE, HOPS, flags, _U64, sequence) + rest


def read_forward(chunk: bytes, span: Span) -> Forward:
    """The header of the FORWARD at `span`.

    Raises:
        ProtocolError: this is not a FORWARD, or its numbers are out of range.
    """
    start, body, _ = span
    at = start + PREFIX_BYTES
    if body - at < _FIXED_BYTES:
        raise ProtocolError("the header of a FORWARD is too short")
    array, tag, hops_left, flags, u64, sequence = _FIXED.unpack_from(chunk, at)
    if array != _ARRAY or tag != FORWARD_TYPE or u64 != _U64 or hops_left > HOPS or flags > 15 or flags & LANE_MASK > BULK:
        raise ProtocolError("this is not a FORWARD")
    return Forward(hops_left, flags, sequence, chunk[at + _FIXED_BYTES : body])


def lone_rest(chunk: bytes) -> bytes:
    """The `rest` of the usual chunk between neighbours; empty: this is another one.

    That chunk is exactly one short FORWARD: outside the control lane, no publication, not sealed, and passed on by no node.
    """
    if not chunk.startswith(_FRESH_STARTS, PREFIX_BYTES):
        return b""
    length, head_bytes = _LENGTHS.unpack_from(chunk)
    if not 2 + head_bytes <= length == len(chunk) - 4 <= _LONE_BYTES:
        return b""
    return chunk[PREFIX_BYTES + _FIXED_BYTES : PREFIX_BYTES + head_bytes]


def sealed_with(*, flags: int, sequence: int, rest: bytes) -> bytes:
    """The part of the header that is authenticated with an encrypted body: everything that links do not change."""
    return struct.pack(">BQ", flags | SEALED, sequence) + rest


class Mark(Header, frozen=True, array_like=True, tag=MARK_TYPE):
    """In a FORWARD with TOPIC, after PUBLISH frames: how many messages this sender has sent to each node in this life. A node
    that got fewer has lost some, and tells its subscribers by SLOW.

    messages: node id -> number of messages, for each destination of the FORWARD.
    """

    messages: dict[str, int]


class Ask(Header, frozen=True, array_like=True, tag=ASK_TYPE):
    """In a FORWARD to a node's ingress gateway: a REQUEST of a client of the origin. REPLY, ACK or ERROR come back with the same
    number. Body: the parameters.

    number: chosen by the sender. operation, encoding: the values of the REQUEST.
    source: id of the asking client.
    timeout_ms: the time left until the sender fails the request. stamp: see `majula.wire.deadlines`; empty: neither is known.
    """

    number: int
    operation: str
    encoding: Encoding = 1
    source: str = ""
    timeout_ms: int = 0
    stamp: str = ""


class After(Header, frozen=True, array_like=True, tag=AFTER_TYPE):
    """First in a FORWARD with TOPIC: the sequence of the one that must come before it; 0: none. Without AFTER, it is one less.

    nodes: that sequence for some destinations. others: for the rest.
    """

    others: int
    nodes: dict[str, int]


class Moved(Header, frozen=True, array_like=True, tag=MOVED_TYPE):
    """In a FORWARD between gateways: the sender's path has moved, and it asks what has arrived. RECEIVED answers.

    move: chosen by the sender. publication: the sequence of its last FORWARD with TOPIC to this node; 0: it keeps none.
    """

    move: int
    publication: int


class Received(Header, frozen=True, array_like=True, tag=RECEIVED_TYPE):
    """The answer to MOVED: which FORWARDs of its sender have arrived.

    move: the value of the MOVED. publication: the sequence of the last delivered one with TOPIC.
    newest: the highest sequence of the others. seen: bit n, in little-endian order, says that `newest - n` has arrived.
    earlier_messages: only to an ingress gateway: how many of the messages that the answerer's MARKs count were meant for its
        predecessors. It has missed the others that came before its first MARK.
    """

    move: int
    publication: int
    newest: int
    seen: bytes
    earlier_messages: Annotated[int, msgspec.Meta(ge=0)] | None = None

    def lacks(self, sequence: int) -> bool:
        """Whether the gateway would still take the FORWARD without TOPIC that has this sequence."""
        age = self.newest - sequence
        if 0 <= age < 8 * len(self.seen):
            return not self.seen[age // 8] >> age % 8 & 1
        return age < SEQUENCE_WINDOW


class Raft(Header, frozen=True, array_like=True, tag=RAFT_TYPE):
    """A Raft message, in a FORWARD between two members of a Raft group. The body is a message of `majula.raft.messages`."""


class Snapshot(Header, frozen=True, array_like=True, tag=SNAPSHOT_TYPE):
    """A message about a snapshot, in a FORWARD between two members of a Raft group.

    The body is a message of `majula.raft.snapshots`.
    """


class HelloLink(Header, frozen=True, array_like=True, tag=33):
    """The first frame of each side. Neither waits for the other's. The transcript contains the bytes of both.

    version: highest protocol version of the sender.
    capabilities: a feature is used if both sides name it. Unknown ones are ignored.
    node_id, key, sealing_key: the sender: its id, its public keys for ed25519 and X25519 (32 bytes each).
    boot_epoch: which start of that node.
    nonce: 32 random bytes.
    connection: number within the link: 0 is the first, others carry bulk frames.
    link: 16 random bytes that identify the link. Further connections repeat those of the first. A redial repeats the first 8,
        and all 16 while the first connection is only stalled.
    clock_ms: milliseconds since 1970.
    advertise: addresses `host:port` at which the sender accepts links.
    expects: the node id that the dialing side expects; empty: any.
    """

    version: int
    capabilities: tuple[str, ...]
    node_id: str
    key: bytes
    sealing_key: bytes
    boot_epoch: int
    nonce: bytes
    connection: int = 0
    link: bytes = b""
    clock_ms: int = 0
    advertise: tuple[str, ...] = ()
    expects: str = ""


class Proof(Header, frozen=True, array_like=True, tag=34):
    """The second frame of each side: the proof of its HELLO over the transcript. See `majula.identity`.

    mode: `token`, `pinned` or `authority`. signature: ed25519. mac: a MAC made with the token. certificate: DER, of the
    authority.
    """

    mode: str
    signature: bytes
    mac: bytes = b""
    certificate: bytes = b""


class Ready(Header, frozen=True, array_like=True, tag=35):
    """The third frame of each side: the other's proof is valid."""


class RefusedLink(Header, frozen=True, array_like=True, tag=36):
    """The last frame: the link is refused or ended. code: `wrong_token`, `version`, `same_id` ... It reveals nothing that helps
    to guess a token. kept: with `duplicate_key`, the host of the machine that keeps its place, if that is known."""

    code: str
    message: str = ""
    kept: str = ""


class Beat(Header, frozen=True, array_like=True, tag=37):
    """A heartbeat, both ways. number: a counter. sent_us: the sender's monotonic microseconds. echo: `sent_us` of the newest
    received BEAT, 0: none.
    held_us: its age. clock_ms: milliseconds since 1970. received: BEATs received on this link. interval_ms, dead_after_ms: the
    sender's settings; 0: unknown. is_idle: the sender has no traffic, and needs no frequent BEATs. is_probe: the receiver is to
    send a BEAT at once. is_strict: the sender ends the connection after `dead_after_ms`, in spite of the capability `stall.1`.
    metered_ms: the sender pays for each byte, and asks for this interval while both are idle; 0: it does not; None: it does not
    know this field."""

    number: int
    sent_us: int
    echo: int = 0
    held_us: int = 0
    clock_ms: int = 0
    received: int = 0
    interval_ms: int = 0
    dead_after_ms: int = 0
    is_idle: bool = False
    is_probe: bool = False
    is_strict: bool = False
    metered_ms: int | None = None


class RestingBeat(Beat, frozen=True, array_like=True, tag=67):
    """A BEAT with one more field, under the capability `rest.1`. rest_ms: while both are idle, the next one may take so long."""

    rest_ms: int = 0


class LossLimited(Header, frozen=True, array_like=True, tag=68):
    """A lossy line limits what the sender sends on this connection. Needs the capability `loss.1`."""


class Routing(Header, frozen=True, array_like=True, tag=38):
    """The body is a message for the neighbour's router."""


class Trace(Header, frozen=True, array_like=True, tag=39):
    """Finds the path to a node. Each link on the path adds (node id, its milliseconds since 1970). The destination's link sends
    it back, and the origin's link gives it to the router.

    number: chosen by the origin's router. is_reply: it is on the way back.
    """

    number: int
    hops_left: int
    origin: str
    destination: str
    is_reply: bool = False
    stamps: tuple[tuple[str, float], ...] = ()


class Returned(Header, frozen=True, array_like=True, tag=42):
    """A FORWARD for which a link on its path had no room, on its way back. The body is the whole frame.

    hops_left: the remaining hops, as in FORWARD. origin: the origin of the FORWARD.
    """

    hops_left: int
    origin: str


class Addresses(Header, frozen=True, array_like=True, tag=54):
    """Where the sender may be reached by UDP; only in links through a signaling server.

    key: the key for the hash of probes to the sender. nat: the kind of NAT, as in `majula netcheck`. is_answer: False: the
    receiver sends its own. allows_port_search: the sender takes `PortSearch`; older nodes do not send this field.
    """

    key: Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
    candidates: tuple[tuple[str, int], ...]
    nat: str
    is_answer: bool
    allows_port_search: bool = False


class PortSearch(Header, frozen=True, array_like=True, tag=62):
    """A step of `majula.nat.port_search`: `ready` proposes it or agrees; `probed` lets the receiver open sockets."""

    step: str


class Piece(Header, frozen=True, array_like=True, tag=PIECE_TYPE):
    """The body continues a frame that is sent in pieces, so that other frames can pass it. Needs the capability `pieces.1`.

    line: equal for the pieces of one frame. is_last: the frame is complete, and counts as received now.
    """

    line: int
    is_last: bool


AnyLinkHeader = (
    HelloLink
    | Proof
    | Ready
    | RefusedLink
    | Beat
    | RestingBeat
    | LossLimited
    | Routing
    | Trace
    | Returned
    | Addresses
    | PortSearch
)
_link_decoder: msgspec.msgpack.Decoder[AnyLinkHeader] = msgspec.msgpack.Decoder(AnyLinkHeader)
_link_header = _link_decoder.decode
_mark = msgspec.msgpack.Decoder(Mark).decode
_after = msgspec.msgpack.Decoder(After).decode
_ask = msgspec.msgpack.Decoder(Ask).decode
_move: msgspec.msgpack.Decoder[Moved | Received] = msgspec.msgpack.Decoder(Moved | Received)
_piece = msgspec.msgpack.Decoder(Piece).decode


def decode_link_header(data: bytes) -> AnyLinkHeader:
    """Decode any header of a link except FORWARD.

    Raises:
        ProtocolError: not msgpack, an unknown type, or fields of wrong types.
    """
    try:
        return _link_header(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"the header of this frame is malformed: {error}") from None


def decode_mark(data: bytes) -> Mark:
    """Decode a MARK.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _mark(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"this MARK is malformed: {error}") from None


def decode_after(data: bytes) -> After:
    """Decode an AFTER.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _after(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"this AFTER is malformed: {error}") from None


def decode_ask(data: bytes) -> Ask:
    """Decode an ASK.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _ask(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"this ASK is malformed: {error}") from None


def decode_move(data: bytes) -> Moved | Received:
    """Decode a MOVED or a RECEIVED.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _move.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"this MOVED or RECEIVED is malformed: {error}") from None


def decode_piece(data: bytes | memoryview) -> Piece:
    """Decode a PIECE.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _piece(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"this PIECE is malformed: {error}") from None


def life(boot_epoch: int, incarnation: int) -> int:
    """The life of a role: it grows with every start of the role or its node."""
    return boot_epoch << LIFE_BITS | incarnation & (1 << LIFE_BITS) - 1
