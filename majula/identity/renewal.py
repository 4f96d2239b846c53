"""Renewal of certificates: when it is due, and how both sides authenticate.

A member signs its request with its registered key, so it needs no valid certificate. The authority signs its answer, together
with the request. Neither needs a protected connection: a replayed request yields only a certificate of the member's own key.
"""

from __future__ import annotations

import hashlib
from math import inf
from typing import Final

from msgspec.structs import replace

from majula.identity.certificate import SKEW_S, CertificateError, check_issued, from_pem, issuer_node_of, validity
from majula.identity.keys import NodeKeys, verify
from majula.identity.known import IdentityEvent
from majula.identity.operations import RenewAnswer, RenewRequest
from majula.operations import rfc3339

_FIRST_PAUSE_S: Final = 1.0
_MAX_PAUSE_S: Final = 15.0
_METERED_PAUSE_S: Final = 300.0
_REASON_CHARACTERS: Final = 500  # it may be a stranger's text
_REQUEST: Final = b"majula renew 1\0"
_ANSWER: Final = b"majula renewed 1\0"


class RenewalSchedule:
    """The certificates of this node, when to renew them, and why that fails.

    Args:
        certificate, authority: DER.
        max_life_s: a certificate with a longer life is due at once.
        is_metered: the node pays for each attempt, so its pauses grow further.
    """

    def __init__(self, certificate: bytes, authority: bytes, *, max_life_s: float = inf, is_metered: bool = False) -> None:
        self._max_pause_s = _METERED_PAUSE_S if is_metered else _MAX_PAUSE_S
        self._max_life_s = max_life_s
        self.renewed(certificate, authority)

    def renewed(self, certificate: bytes, authority: bytes) -> None:
        """Record that these certificates are in use."""
        self.certificate = certificate
        self.authority = authority
        self.issued_at, self.expires_at = validity(certificate)
        self._life_s = self.expires_at - self.issued_at
        self.failure = ""
        self._backoff_s = 0.0

    def failed(self, reason: str) -> bool:
        """An attempt has failed. Returns whether the reason is a new one."""
        former = self.failure
        self.failure = reason[:_REASON_CHARACTERS]
        self._backoff_s = min(2 * self._backoff_s or _FIRST_PAUSE_S, self._max_pause_s)
        return self.failure != former

    def due_in_s(self, now_wall_s: float) -> float:
        """Seconds until one of the two certificates is due; 0: now."""
        if self._life_s > self._max_life_s:
            return 0.0
        return min(due_in_s(self.certificate, now_wall_s), due_in_s(self.authority, now_wall_s))

    def pause_s(self, now_wall_s: float) -> float:
        """Seconds to wait after an attempt. By a clock that is far ahead, even a new certificate is due."""
        if self.due_in_s(now_wall_s):
            return 0.0
        return min(self._backoff_s or self._max_pause_s, max(self._life_s / 20, _FIRST_PAUSE_S))

    def problem(self, now_wall_s: float) -> str:
        """A sentence for the status; empty: all is well."""
        cause = f"its renewal fails: {self.failure}" if self.failure else "it is being renewed"
        if self.failure and (issuer := issuer_node_of(self.certificate)):
            cause += f" (the authority is {issuer})"
        if now_wall_s >= self.expires_at:
            return f"the certificate expired at {rfc3339(self.expires_at)}, so other nodes refuse this one; {cause}"
        if self.failure and not self.due_in_s(now_wall_s):
            return f"the certificate expires at {rfc3339(self.expires_at)}, and {cause}"
        return ""

    def expiry_event(self, now_wall_s: float) -> IdentityEvent | None:
        """The event to emit if the renewal is overdue."""
        left_s = self.expires_at - now_wall_s
        if left_s > overdue_s(self._life_s):
            return None
        days = max(0, int(left_s / 86_400))
        return IdentityEvent("node.certificate_ends", {"expires": rfc3339(self.expires_at), "days": str(days)})


def due_in_s(certificate: bytes, now_wall_s: float) -> float:
    """Seconds until half of a certificate's life; 0: renew it now. One from the future was issued by a wrong clock."""
    not_before, expires_at = validity(certificate)
    if now_wall_s < not_before - SKEW_S:
        return 0.0
    return max(0.0, (not_before + expires_at) / 2 - now_wall_s)


def overdue_s(life_s: float) -> float:
    """How long before its end a certificate is reported: two weeks, or the last quarter of a short life."""
    return min(14 * 86_400.0, life_s / 4)


def renew_request(node_id: str, keys: NodeKeys, authority_key: bytes, nonce: bytes) -> RenewRequest:
    """Make a member's request for a new certificate. nonce: 32 random bytes."""
    bare = RenewRequest(node_id, keys.public.hex(), authority_key.hex(), nonce.hex(), signature="")
    return replace(bare, signature=keys.sign(_REQUEST + _digests(bare)).hex())


def is_signed_renewal(request: RenewRequest) -> bool:
    """Whether the request was made with the private key that it names."""
    return verify(bytes.fromhex(request.key), _REQUEST + _digests(request), bytes.fromhex(request.signature))


def renew_answer(request: RenewRequest, keys: NodeKeys, certificate: str, authority: str) -> RenewAnswer:
    """Make the authority's answer. keys: the authority's. certificate, authority: PEM."""
    return RenewAnswer(certificate, authority, keys.sign(_ANSWER + _digests(request, certificate, authority)).hex())


def accept_renewal(request: RenewRequest, answer: RenewAnswer, now_wall_s: float) -> tuple[bytes, bytes]:
    """Verify an answer. Returns the certificates of the node and of the authority, DER.

    Raises:
        CertificateError: it is not the authority's answer to this request, or the certificate has expired by this clock.
    """
    signed = _ANSWER + _digests(request, answer.certificate, answer.authority)
    if not verify(bytes.fromhex(request.authority), signed, bytes.fromhex(answer.signature)):
        raise CertificateError("wrong_authority", "the answer is not from this mesh's authority")
    certificate = from_pem(answer.certificate.encode())
    authority = from_pem(answer.authority.encode())
    key = bytes.fromhex(request.key)
    check_issued(certificate, authority, node_id=request.node_id, key=key, now_wall_s=now_wall_s, may_be_behind=True)
    return certificate, authority


def _digests(request: RenewRequest, *more: str) -> bytes:
    fields = (request.node_id, request.key, request.authority, request.nonce, *more)
    return b"".join(hashlib.sha256(field.encode("utf-8", "surrogatepass")).digest() for field in fields)
