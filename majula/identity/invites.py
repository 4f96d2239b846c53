"""Invites: how a node gets a certificate of the mesh's authority. An invite has 256 random bits.

An invite has two forms. The short one is only the secret (`mji_`). The long one (`mjj_`, `Invitation`) adds all that a new
machine needs to find the mesh, and a checksum.

The invite itself is never transmitted. The joining node sends the invite's name (from which the invite cannot be derived), its
id, its key and a nonce, with a MAC under a key derived from the invite, and a signature. The answer has a MAC too, over the
request and both certificates. So an eavesdropper learns nothing useful, and a man in the middle can substitute neither another
node's key nor another authority, even where the gateway is reached without TLS.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from typing import Final
from zlib import crc32

import msgspec
from msgspec.structs import replace

from majula.identity.certificate import CertificateError, check_issued, from_pem, is_authority
from majula.identity.keys import NodeKeys, derive, verify
from majula.identity.operations import AnyNodeId, JoinAnswer, JoinRequest

PREFIX: Final = "mji_"
LONG_PREFIX: Final = "mjj_"
INVITE_BYTES: Final = 32

_FORMAT = re.compile(r"mji_[A-Za-z0-9_-]{43}")
_INVISIBLE = re.compile(r"[\s\u00ad\u200b\ufeff]")
_QUOTES: Final = "\"'`\u2018\u2019\u201c\u201d"
_DAMAGED: Final = "the invite is cut short or has a typo: copy all of it again"
_decode_invitation = msgspec.msgpack.Decoder(tuple[bytes, str, AnyNodeId, bytes]).decode
_REQUEST: Final = b"majula join 1\0"
_ANSWER: Final = b"majula joined 1\0"
_SIGNED: Final = b"majula join signature 1\0"


class Invitation(msgspec.Struct, frozen=True):
    """The content of an invite. In the short form all but the secret is empty.

    secret: the short form, for `join_request` and `accept`. address: HOST:PORT of the joining port.
    node_id: the only name that may join; empty: any. authority: fingerprint of the authority's key.
    """

    secret: str
    address: str = ""
    node_id: str = ""
    authority: str = ""

    def __repr__(self) -> str:
        """Describe the invitation without the secret."""
        return f"Invitation(address={self.address!r}, node_id={self.node_id!r}, authority={self.authority!r})"


def write_invitation(invitation: Invitation) -> str:
    """The long form: letters and digits in one case, so that a double click selects it and no program breaks it at a hyphen."""
    random = base64.urlsafe_b64decode(invitation.secret.removeprefix(PREFIX) + "=")
    authority = bytes.fromhex(invitation.authority.replace(":", ""))
    body = msgspec.msgpack.encode((random, invitation.address, invitation.node_id, authority))
    return LONG_PREFIX + base64.b32encode(body + _checksum(body)).decode().rstrip("=").lower()


def read_invitation(text: str) -> Invitation:
    """Read an invite of either form. White space anywhere, and quotes around it, are ignored.

    Raises:
        ValueError: it is not a whole invite. The message has the next step, and no part of the text.
    """
    word = _INVISIBLE.sub("", text).strip(_QUOTES)
    if is_invite(word):
        return Invitation(word)
    if not word.lower().startswith((PREFIX, LONG_PREFIX)):
        raise ValueError(f"this is not an invite, which begins with {LONG_PREFIX} or {PREFIX}: `majula invite` makes one")
    digits = word[len(LONG_PREFIX) :]
    try:
        data = base64.b32decode(digits + "=" * (-len(digits) % 8), casefold=True)
        body = data[:-4]
        random, address, node_id, authority = _decode_invitation(body)
    except ValueError, msgspec.DecodeError:
        raise ValueError(_DAMAGED) from None
    if data != body + _checksum(body) or len(random) != INVITE_BYTES:
        raise ValueError(_DAMAGED)
    return Invitation(make_invite(random), address, node_id, authority.hex(":", 2))


def make_invite(random: bytes) -> str:
    """Make an invite from 32 random bytes."""
    return PREFIX + base64.urlsafe_b64encode(random).decode().rstrip("=")


def is_invite(text: str) -> bool:
    """Whether the text has the format of an invite."""
    return _FORMAT.fullmatch(text) is not None


def invite_name(invite: str) -> str:
    """The name of an invite in requests, lists and logs: 16 hexadecimal digits. It is not secret."""
    return derive(invite.encode(), b"majula invite name 1")[:8].hex()


def invite_key(invite: str) -> bytes:
    """The key that is stored for an invite. It authenticates requests like the invite itself, so it is as secret."""
    return derive(invite.encode(), b"majula invite key 1")


def join_request(invite: str, node_id: str, keys: NodeKeys, nonce: bytes) -> JoinRequest:
    """Make a node's request for a certificate. nonce: 32 random bytes.

    Raises:
        ValueError: the invite is malformed.
    """
    if not is_invite(invite):
        raise ValueError(f"an invite begins with {PREFIX} and has 47 characters")
    bare = JoinRequest(invite_name(invite), node_id, keys.public.hex(), nonce.hex(), mac="", signature="")
    fields = _signed_fields(bare)
    mac = hmac.digest(invite_key(invite), _REQUEST + fields, hashlib.sha256).hex()
    return replace(bare, mac=mac, signature=keys.sign(_SIGNED + fields).hex())


def is_proven(request: JoinRequest, key: bytes) -> bool:
    """Whether the sender has the invite. key: its `invite_key`."""
    return _is_same(request.mac, hmac.digest(key, _REQUEST + _signed_fields(request), hashlib.sha256))


def is_signed(request: JoinRequest) -> bool:
    """Whether the sender has the private key."""
    try:
        return verify(bytes.fromhex(request.key), _SIGNED + _signed_fields(request), bytes.fromhex(request.signature))
    except ValueError:
        return False


def answer_mac(request: JoinRequest, key: bytes, certificate: str, authority: str) -> str:
    """The MAC by which the authority authenticates its answer."""
    content = b"".join(hashlib.sha256(part.encode()).digest() for part in (certificate, authority))
    return hmac.digest(key, _ANSWER + _signed_fields(request) + content, hashlib.sha256).hex()


def accept(invite: str, request: JoinRequest, answer: JoinAnswer, now_wall_s: float) -> tuple[bytes, bytes]:
    """Verify an answer. Returns the certificates of the node and of the authority, DER.

    Raises:
        CertificateError: the answer is not from the authority that made the invite, or the certificate is not for this node.
    """
    expected = answer_mac(request, invite_key(invite), answer.certificate, answer.authority)
    if not hmac.compare_digest(expected.encode(), answer.mac.encode("utf-8", "replace")):
        raise CertificateError(
            "wrong_authority", "the answer is not from the authority of this invite: the connection is intercepted"
        )
    certificate = from_pem(answer.certificate.encode())
    authority = from_pem(answer.authority.encode())
    if not is_authority(authority):
        raise CertificateError("wrong_authority", "the answer does not contain the certificate of an authority")
    check_issued(certificate, authority, node_id=request.node_id, key=bytes.fromhex(request.key), now_wall_s=now_wall_s)
    return certificate, authority


def _signed_fields(request: JoinRequest) -> bytes:
    """The fields to authenticate, each with its length, so that no byte can move from one to the next."""
    parts = [field.encode("utf-8", "surrogatepass") for field in (request.invite, request.node_id, request.key, request.nonce)]
    return b"".join(len(part).to_bytes(4, "big") + part for part in parts)


def _is_same(text: str, expected: bytes) -> bool:
    return hmac.compare_digest(text.encode("utf-8", "surrogatepass"), expected.hex().encode())


def _checksum(body: bytes) -> bytes:
    return crc32(body).to_bytes(4, "big")
