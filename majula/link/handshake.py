"""The handshake of a connection: two nodes authenticate each other before any other frame.

Both sides send HELLO at once. After receiving the peer's HELLO, a node sends PROOF over the *transcript*. After verifying the
peer's PROOF, it sends READY. Once it has also received READY, the link is open.

    state \\ frame    HELLO                PROOF                  READY     RefusedLink   anything else
    AWAIT_HELLO      send PROOF  -> AWAIT_PROOF     -             -         CLOSED        CLOSED
    AWAIT_PROOF      -                    send READY -> AWAIT_READY   -     CLOSED        CLOSED
    AWAIT_READY      -                    -                      OPEN       CLOSED        CLOSED

If another machine may have the peer's key, a node withholds its READY in the state HELD until `admit` or `refuse`.

`-`: refused with the code `protocol`, like anything else. The transcript is SHA-256 over both HELLO frames, byte for byte, the
dialer's first, and the hash of the listener's TLS certificate (empty without TLS). So a proof is worthless in a recording (the
nonces differ), through a man in the middle (his certificate has another hash), and after a version or capability was changed on
the way.

A refused peer gets a code and nothing that helps it to guess. Everything here has a deadline and a small size limit, because
strangers get this far.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from enum import Enum
from typing import Final, Protocol

from msgspec import Struct

from majula.identity.keys import NodeKeys, is_node_id
from majula.identity.trust import Accepted, Rejected
from majula.identity.verdicts import DUPLICATE_KEY
from majula.link.settings import LinkSettings
from majula.wire.frames import encode_frame
from majula.wire.mesh import LINK_VERSION, STALL, HelloLink, Proof, Ready, RefusedLink

LOWEST_VERSION: Final = 1
PIECES: Final = "pieces.1"
IDLE: Final = "idle.1"
PROBE: Final = "probe.1"
REST: Final = "rest.1"
LOSS: Final = "loss.1"
CAPABILITIES: Final = ("forward.1", "trace.1", "return.1", PIECES, IDLE, PROBE, STALL, REST, LOSS)
HANDSHAKE_S: Final = 15.0
"""Seconds from HELLO to READY. At a round trip of 3 s that takes 6 s, and the rest is for a lost packet or the state HELD.
Connecting, with TLS, has as long before it."""
HELLO_BYTES: Final = 4_096
PROOF_BYTES: Final = 16_384
"""A certificate has some 500 bytes; one of an authority with long names 2 KiB."""
NONCE_BYTES: Final = 32
LINK_BYTES: Final = 16
DIALER_BYTES: Final = 8
"""The beginning of a link's id names its dialer, and stays when that dials again."""
MAX_ADVERTISED: Final = 16
MAX_CAPABILITIES: Final = 64
MAX_CONNECTIONS: Final = 16


class State(Enum):
    """What is awaited; OPEN: frames may be sent; CLOSED: the handshake has failed."""

    AWAIT_HELLO = "hello"
    AWAIT_PROOF = "proof"
    HELD = "verdict"
    AWAIT_READY = "ready"
    OPEN = "open"
    CLOSED = "closed"


class Authenticator(Protocol):
    """Makes and verifies proofs, as `majula.identity.trust.Trust` does. is_dialer: the proof is that of the dialing side."""

    def prove(self, transcript: bytes, *, is_dialer: bool) -> Proof: ...

    def verify_proof(
        self,
        hello: HelloLink,
        proof: Proof,
        transcript: bytes,
        *,
        is_dialer: bool,
        known: Mapping[str, bytes],
        now_wall_s: float,
    ) -> Accepted | Rejected: ...


def make_hello(
    settings: LinkSettings, keys: NodeKeys, *, link: bytes, connection: int, expects: str, nonce: bytes, clock_ms: int
) -> HelloLink:
    """The HELLO of this node on one of its channels. For the arguments that belong to the connection see `HelloLink`."""
    return HelloLink(
        LINK_VERSION,
        CAPABILITIES,
        settings.node_id,
        keys.public,
        keys.sealing,
        settings.boot_epoch,
        nonce,
        connection=connection,
        link=link,
        clock_ms=clock_ms,
        advertise=settings.advertise,
        expects=expects,
    )


class LocalSide(Struct, frozen=True):
    """This side of one connection.

    hello: the HELLO to send. is_dialer: this side dialed.
    peer_id: the node that must answer; empty: any.
    certificate: the listener's TLS certificate, DER; empty: no TLS.
    """

    hello: HelloLink
    is_dialer: bool
    peer_id: str = ""
    certificate: bytes = b""


class Refusal(Struct, frozen=True):
    """Why the handshake failed. by_peer: the peer refused. peer_id, key: as the peer has claimed, if it got that far.
    kept: as in `RefusedLink`."""

    code: str
    message: str
    by_peer: bool = False
    peer_id: str = ""
    key: bytes = b""
    kept: str = ""


class Handshake:
    """The handshake of one connection. After each step the caller removes the frames in `to_send` and writes them.

    Args:
        known: returns node id -> key; called when the proof arrives.
    """

    def __init__(
        self, local: LocalSide, authenticator: Authenticator, known: Callable[[], Mapping[str, bytes]], *, now: float
    ) -> None:
        self._local = local
        self._authenticator = authenticator
        self._known = known
        self.state = State.AWAIT_HELLO
        self.deadline = now + HANDSHAKE_S
        self.began_at = now
        self.peer: HelloLink | None = None
        """The peer's HELLO; authenticated once the state is OPEN."""
        self.refusal: Refusal | None = None
        self.accepted: Accepted | None = None
        self.rtt_s = 0.0
        self.version = LINK_VERSION
        self.capabilities: tuple[str, ...] = ()
        self._hello = encode_frame(local.hello)
        self._transcript = b""
        self._proved_at = now
        self._is_peer_ready = False
        self.must_hold: Callable[[HelloLink], bool] = lambda _: False
        """Returns whether to hold the handshake. It is called when the peer has proven its HELLO."""
        self.to_send: list[bytes] = [self._hello]

    @property
    def own_hello(self) -> HelloLink:
        """The HELLO that this side has sent."""
        return self._local.hello

    def limit_bytes(self) -> int:
        """The longest frame that is accepted next."""
        return HELLO_BYTES if self.state == State.AWAIT_HELLO else PROOF_BYTES

    def receive(self, header: object, frame: bytes, now: float, now_wall_s: float) -> None:
        """Take the next frame: its header, and all its bytes."""
        match self.state, header:
            case ((State.OPEN | State.CLOSED), _):
                return
            case _, RefusedLink(code=code) if printable_code(code) == DUPLICATE_KEY and self.accepted is None:
                self.refuse("protocol", f"received {DUPLICATE_KEY} before PROOF")  # a stranger's word starts no alarm
            case _, RefusedLink(code=code, message=message, kept=kept):
                self._close(Refusal(printable_code(code), message[:200], True, self._peer_id(), self._peer_key(), kept[:64]))
            case State.AWAIT_HELLO, HelloLink():
                self._receive_hello(header, frame, now)
            case State.AWAIT_PROOF, Proof():
                self._receive_proof(header, now, now_wall_s)
            case ((State.AWAIT_READY | State.HELD), Ready()) if not self._is_peer_ready:
                # READY answers our proof, so it measures the round trip. PROOF does not: it may arrive together with HELLO.
                self.rtt_s = now - self._proved_at
                self._is_peer_ready = True
                if self.state == State.AWAIT_READY:
                    self.state = State.OPEN
            case _:
                self.refuse("protocol", f"received {type(header).__name__} instead of {self.state.value.upper()}")

    def on_timer(self, now: float) -> None:
        """Refuse the peer if the deadline has passed."""
        if now >= self.deadline and self.state not in (State.OPEN, State.CLOSED):
            self.refuse("timeout", f"no {self.state.value.upper()} within {HANDSHAKE_S:g} s")

    def admit(self) -> None:
        """Send the READY that was withheld."""
        if self.state == State.HELD:
            self.to_send.append(encode_frame(Ready()))
            self.state = State.OPEN if self._is_peer_ready else State.AWAIT_READY

    def refuse(self, code: str, message: str, *, kept: str = "") -> None:
        """End the handshake and tell the peer why."""
        if self.state == State.CLOSED:
            return
        self.to_send.append(encode_frame(RefusedLink(code, message, kept)))
        self._close(Refusal(code, message, peer_id=self._peer_id(), key=self._peer_key()))

    def _receive_hello(self, hello: HelloLink, frame: bytes, now: float) -> None:
        self.peer = hello
        own = self._local.hello
        wanted = self._local.peer_id or (own.expects if self._local.is_dialer else "")
        if complaint := _malformed(hello):
            self.refuse("protocol", complaint)
        elif hello.version < LOWEST_VERSION:
            self.refuse("version", f"version {hello.version} of the protocol is too old; {LOWEST_VERSION} is the lowest")
        elif hello.node_id == own.node_id:
            what = "give one of the two nodes another node_id"
            if hello.key == own.key:
                what = "this node dials itself" if hello.boot_epoch == own.boot_epoch else "one is a copy, with the same key"
            self.refuse("same_id", f"both nodes have the id {own.node_id}: {what}")
        elif wanted and hello.node_id != wanted:
            self.refuse("wrong_peer", f"{wanted} was expected, {hello.node_id} is there")
        elif not self._local.is_dialer and hello.expects and hello.expects != own.node_id:
            self.refuse("wrong_peer", f"{hello.expects} was expected, {own.node_id} is here")
        else:
            self.version = min(hello.version, own.version)
            self.capabilities = tuple(name for name in own.capabilities if name in hello.capabilities)
            first, second = (self._hello, frame) if self._local.is_dialer else (frame, self._hello)
            certificate = hashlib.sha256(self._local.certificate).digest() if self._local.certificate else b""
            self._transcript = transcript(first, second, certificate)
            self.to_send.append(encode_frame(self._authenticator.prove(self._transcript, is_dialer=self._local.is_dialer)))
            self._proved_at = now
            self.state = State.AWAIT_PROOF

    def _receive_proof(self, proof: Proof, now: float, now_wall_s: float) -> None:
        assert self.peer is not None
        verdict = self._authenticator.verify_proof(
            self.peer,
            proof,
            self._transcript,
            is_dialer=not self._local.is_dialer,
            known=self._known(),
            now_wall_s=now_wall_s,
        )
        if isinstance(verdict, Rejected):
            self.refuse(verdict.code, verdict.message)
            return
        self.accepted = verdict
        self.state = State.HELD
        if not self.must_hold(self.peer):
            self.admit()

    def _close(self, refusal: Refusal) -> None:
        self.state = State.CLOSED
        self.refusal = refusal

    def _peer_id(self) -> str:
        return self.peer.node_id[:128] if self.peer is not None else ""

    def _peer_key(self) -> bytes:
        return self.peer.key[:32] if self.peer is not None else b""


def transcript(dialer_hello: bytes, listener_hello: bytes, certificate_hash: bytes) -> bytes:
    """What both sides sign: SHA-256 over the two HELLO frames and the hash of the listener's TLS certificate. Frames begin with
    their length, so no byte can move from one part to the next."""
    return hashlib.sha256(b"majula link 1\0" + dialer_hello + listener_hello + certificate_hash).digest()


def printable_code(code: str) -> str:
    """The code that a peer has sent, reduced to characters that are safe in a log."""
    return "".join(char for char in code[:32] if char.isascii() and (char.isalnum() or char == "_")) or "?"


def _malformed(hello: HelloLink) -> str:
    if not is_node_id(hello.node_id):
        return "the node id is malformed"
    if len(hello.key) != 32 or len(hello.sealing_key) != 32:
        return "a key does not have 32 bytes"
    if len(hello.nonce) != NONCE_BYTES or len(hello.link) != LINK_BYTES:
        return "a nonce or link id has the wrong length"
    if not 0 <= hello.boot_epoch < 1 << 43 or not 0 <= hello.connection < MAX_CONNECTIONS:
        return "a number is out of range"
    if len(hello.advertise) > MAX_ADVERTISED or len(hello.capabilities) > MAX_CAPABILITIES:
        return "a list is too long"
    if any(len(address) > 261 or not address.isprintable() for address in hello.advertise):
        return "an address is malformed"
    return ""
