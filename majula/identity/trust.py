"""Authentication of nodes: proofs inside connections, introductions in announcements, signatures.

In every mode a node signs with its key. The modes differ in how the key is known to belong to the node's id:

- `authority`: a certificate of the mesh's authority names id and key;
- `pinned`: the key is in this node's configuration;
- `token`: a MAC shows that the node has the shared token, and the first key that was seen for an id belongs to it (`known`). So
  any holder of the token can take an id that no node has used before.

A key in the configuration binds its id in every mode. A key that the authority has removed is refused whatever it shows.

A proof covers the transcript of its connection and the side that gives it, so it is worthless in another connection and when it
is sent back. Everything that is signed or authenticated begins with the name of its purpose. Nothing that a stranger sends
raises. The code of a refusal tells an operator which part was wrong, and no more.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec
from msgspec import Struct

from majula.identity.certificate import CertificateError, NodeCertificate, check, issuer_node_of, validity
from majula.identity.keys import KEY_BYTES, SIGNATURE_BYTES, NodeKeys, derive, fingerprint, is_node_id, verify
from majula.identity.settings import Mode
from majula.identity.verdicts import KEY_REMOVED, Accepted, Introduction, Rejected
from majula.messages.link import TrustChanged
from majula.wire.mesh import HelloLink, Proof

INTRODUCTION_BYTES: Final = 12_288
"""The longest accepted introduction: a certificate of 8 KiB and the rest."""

__all__ = ["INTRODUCTION_BYTES", "Accepted", "Introduction", "Rejected", "Trust"]

_DIALER: Final = b"majula link proof 1 dialer\0"
_LISTENER: Final = b"majula link proof 1 listener\0"
_INTRODUCTION: Final = b"majula introduction 1\0"
_DATA: Final = b"majula announcement 1\0"


class Identity(Struct, frozen=True):
    """The identity of this node. certificate: None: it has none."""

    keys: NodeKeys
    trust: Trust
    mode: Mode
    certificate: NodeCertificate | None = None


class _Body(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    node_id: str
    key: bytes
    sealing_key: bytes
    boot_epoch: int
    mode: str


class _Block(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    body: bytes
    signature: bytes
    mac: bytes
    certificate: bytes


class _IdentityClaim(NamedTuple):
    """What a node sends to authenticate itself. signed: the data that signature and MAC cover."""

    node_id: str
    key: bytes
    mode: str
    signed: bytes
    signature: bytes
    mac: bytes
    certificate: bytes


_encode = msgspec.msgpack.Encoder().encode
_decode_block = msgspec.msgpack.Decoder(_Block).decode
_decode_body = msgspec.msgpack.Decoder(_Body).decode


class Trust:
    """Authenticates one node and verifies others.

    Args:
        node_id, keys: this node's id and keys.
        mode: how nodes authenticate; both sides of a link must use the same.
        token: the shared secret, for mode `token`.
        pins: node id -> key, from the configuration.
        certificate, authority: this node's and the authority's, DER, for mode `authority`.

    Attributes:
        removed: the keys that the authority has removed.
        forgotten: key that an operator has forgotten -> until when announcements do not bring it back, seconds since 1970.
        on_clock: called with the id and the `clock_ms` of each peer that has proven its certificate.
    """

    def __init__(
        self,
        *,
        node_id: str,
        keys: NodeKeys,
        mode: Mode,
        token: str = "",
        pins: Mapping[str, bytes] | None = None,
        certificate: bytes = b"",
        authority: bytes = b"",
    ) -> None:
        self.node_id = node_id
        self.keys = keys
        self.mode = mode
        secret = token.encode("utf-8", "surrogateescape")
        self._link_key = derive(secret, b"majula link 1") if mode == "token" else b""
        self._introduction_key = derive(secret, b"majula introduction 1") if mode == "token" else b""
        self.pins = dict(pins or {})
        self.certificate = certificate if mode == "authority" else b""
        self.authority = authority
        self.removed: frozenset[bytes] = frozenset()
        self.forgotten: Mapping[bytes, float] = {}
        self.on_clock: Callable[[str, int], None] = lambda node_id, clock_ms: None

    def apply(self, change: TrustChanged) -> None:
        """Go by this from now on. The caller then asks `refusal` about the nodes that it has accepted before."""
        if self.mode == "authority" and change.certificate:
            self.certificate = change.certificate
            self.authority = change.authority or self.authority
        self.pins = change.pins
        self.removed |= change.removed
        self.forgotten = change.forgotten

    def refusal(self, node_id: str, key: bytes) -> Rejected | None:
        """Why a node is refused even with a valid proof; None: it is not."""
        if key in self.removed:
            return Rejected(KEY_REMOVED, f"{node_id} was removed from the mesh: it needs a new data_dir and a new invite")
        verdict = _same(key, self.pins.get(node_id, key), f"set its key in mesh.peers of {self.node_id} to {key.hex()}")
        return verdict if isinstance(verdict, Rejected) else None

    def expiry_time(self, node_id: str, now_wall_s: float) -> float:
        """The time by which a peer's certificate is judged: the later of the clock and the start of our own certificate.

        That start is only the authority's word, so it does not count against the authority. If its clock was years ahead and is
        right again, this node must still link to it and learn that.
        """
        issued_at, issuer = _issue_of(self.certificate)
        return now_wall_s if node_id == issuer else max(now_wall_s, issued_at)

    # --- inside a connection

    def prove(self, transcript: bytes, *, is_dialer: bool) -> Proof:
        """The proof of this node. transcript: see `majula.link.handshake`. is_dialer: this node dialed."""
        signed = (_DIALER if is_dialer else _LISTENER) + transcript
        return Proof(self.mode, self.keys.sign(signed), self._mac(self._link_key, signed), self.certificate)

    def verify_proof(
        self,
        hello: HelloLink,
        proof: Proof,
        transcript: bytes,
        *,
        is_dialer: bool,
        known: Mapping[str, bytes],
        now_wall_s: float,
    ) -> Accepted | Rejected:
        """Verify that the peer is the node that its HELLO names.

        Args:
            is_dialer: whether the peer, whose proof this is, dialed.
            known: node id -> key that was seen first; table `known`.
            now_wall_s: seconds since 1970.
        """
        if not is_node_id(hello.node_id):
            return Rejected("malformed", "the node id is malformed")
        signed = (_DIALER if is_dialer else _LISTENER) + transcript
        claim = _IdentityClaim(hello.node_id, hello.key, proof.mode, signed, proof.signature, proof.mac, proof.certificate)
        verdict = self._verify(claim, self._link_key, known, now_wall_s)
        if isinstance(verdict, Accepted) and self.mode == "authority":
            self.on_clock(hello.node_id, hello.clock_ms)
        return verdict

    # --- in announcements

    def introduce(self, boot_epoch: int) -> bytes:
        """The introduction of this node to nodes without a link to it: id, both keys, boot epoch, and the proof of its mode."""
        body = _encode(_Body(self.node_id, self.keys.public, self.keys.sealing, boot_epoch, self.mode))
        signed = _INTRODUCTION + body
        return _encode(_Block(body, self.keys.sign(signed), self._mac(self._introduction_key, signed), self.certificate))

    def recognise(self, block: bytes, known: Mapping[str, bytes], now_wall_s: float) -> Introduction | Rejected:
        """Verify the introduction of another node. Arguments as in `verify_proof`."""
        if len(block) > INTRODUCTION_BYTES:
            return Rejected("malformed", "the introduction is too long")
        try:
            read = _decode_block(block)
            body = _decode_body(read.body)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return Rejected("malformed", "the introduction is malformed")
        if not is_node_id(body.node_id) or len(body.sealing_key) != KEY_BYTES or not 0 <= body.boot_epoch < 1 << 43:
            return Rejected("malformed", "the introduction has values out of range")
        signed = _INTRODUCTION + read.body
        claim = _IdentityClaim(body.node_id, body.key, body.mode, signed, read.signature, read.mac, read.certificate)
        verdict = self._verify(claim, self._introduction_key, known, now_wall_s)
        if isinstance(verdict, Rejected):
            return verdict
        if verdict.is_new and now_wall_s < self.forgotten.get(body.key, 0.0):
            return Rejected("key_forgotten", f"this key of {body.node_id} was forgotten a moment ago")
        return Introduction(
            body.node_id, body.key, body.sealing_key, body.boot_epoch, verdict.is_new, verdict.expires_at, verdict.issued_at
        )

    def sign(self, data: bytes) -> bytes:
        """Sign an announcement of this node."""
        return self.keys.sign(_DATA + data)

    @staticmethod
    def verify(key: bytes, data: bytes, signature: bytes) -> bool:
        """Whether the node with this key has signed exactly this announcement."""
        return verify(key, _DATA + data, signature)

    # --- both

    def _verify(
        self, claim: _IdentityClaim, mac_key: bytes, known: Mapping[str, bytes], now_wall_s: float
    ) -> Accepted | Rejected:
        node_id = claim.node_id
        key = claim.key
        if claim.mode != self.mode:
            return Rejected("wrong_mode", _two_modes(self.mode, claim.mode))
        if len(key) != KEY_BYTES or len(claim.signature) != SIGNATURE_BYTES:
            return Rejected("malformed", "a key or a signature has the wrong length")
        verdict: Accepted | Rejected
        match self.mode:
            case "token":
                # The MAC first, because it is cheap: without the token no signature is checked.
                if not hmac.compare_digest(claim.mac, self._mac(mac_key, claim.signed)):
                    return Rejected("wrong_token", "the token differs: set the same on both nodes")
                expected = known.get(node_id)
                if expected is None:
                    verdict = Accepted(is_new=True)
                else:
                    keys = f"key {fingerprint(key)}, was {fingerprint(expected)}"
                    verdict = _same(key, expected, f"`majula node forget {node_id}` at {self.node_id}: {keys}")
            case "pinned":
                if node_id not in self.pins:
                    return Rejected("unknown_node", f"no key is configured for {node_id}: add it to mesh.peers")
                verdict = Accepted(is_new=False)
            case "authority":
                judged_at = self.expiry_time(node_id, now_wall_s)
                try:
                    found = check(claim.certificate, self.authority, node_id=node_id, key=key, now_wall_s=judged_at)
                except CertificateError as error:
                    return Rejected(error.code, error.message)
                verdict = Accepted(is_new=False, expires_at=found.expires_at, issued_at=found.not_before)
        if isinstance(verdict, Accepted) and not verify(key, claim.signed, claim.signature):
            return Rejected("wrong_signature", "the signature is not that of the key, or of another connection")
        return self.refusal(node_id, key) or verdict

    def _mac(self, key: bytes, signed: bytes) -> bytes:
        return hmac.digest(key, signed, hashlib.sha256) if self.mode == "token" else b""


@lru_cache(maxsize=4)  # a link asks for each of its peers each second
def _issue_of(certificate: bytes) -> tuple[float, str]:
    """When this node's certificate was issued, and by which node."""
    try:
        return validity(certificate)[0], issuer_node_of(certificate)
    except CertificateError:  # it has none
        return 0.0, ""


def _two_modes(own: Mode, other: str) -> str:
    """The message for a node in another mode. Usually it was started before it had joined the mesh."""
    if own == "authority":
        return "this node wants a certificate of its mesh: `majula node join` gets one for the other"
    if other == "authority":
        return "the other node wants a certificate of its mesh: `majula node join` gets one for this node"
    return f"this node authenticates others by {own}: set the same mesh.auth on both"


def _same(key: bytes, expected: bytes, advice: str) -> Accepted | Rejected:
    if hmac.compare_digest(key, expected):
        return Accepted(is_new=False)
    return Rejected(
        "other_key",
        # Logs and peers cut messages at 200 characters, and keys and commands must stay whole. The advice names the node, because
        # both ends show it.
        f"another node, or it lost its data_dir; if it is right, {advice}",
    )
