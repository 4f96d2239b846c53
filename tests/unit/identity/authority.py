"""The authority of a mesh without a node: it answers requests to join, and signs notices of its address."""

from __future__ import annotations

import hashlib
from collections.abc import Callable

from majula.identity.addresses import AddressBook
from majula.identity.certificate import NodeCertificate
from majula.identity.decisions import Decision, IdentityDecisions
from majula.identity.invites import join_request
from majula.identity.keys import NodeKeys
from majula.identity.known import KnownKeys
from majula.identity.operations import ForgetRequest, InviteRequest, JoinAnswer, JoinRequest
from majula.identity.register import Authority, Register, encode_register
from majula.identity.trust import Identity
from tests.unit.identity.people import ANN, AUTHORITY, BOB, DAY_S, NOW, ROOT, by_token

NONCE = b"n" * 32
A, B, C = "a.example:1000", "b.example:1000", "c.example:2000"


def counting() -> Callable[[int], bytes]:
    count = 0

    def draw(length: int) -> bytes:
        nonlocal count
        count += 1
        return hashlib.shake_128(count.to_bytes(4, "big")).digest(length)

    return draw


class AuthorityNode:
    """An authority with its known keys and its register as it was stored."""

    def __init__(self, *, is_authority: bool = True) -> None:
        certified = NodeCertificate("root", BOB.public, NOW, NOW + 90 * DAY_S)
        identity = Identity(BOB, by_token("root", BOB), "authority", certified)
        authority = Authority(ROOT, AUTHORITY, Register()) if is_authority else None
        self.decisions = IdentityDecisions("root", identity, authority, counting(), public_address="[::1]:18443")
        self.known = KnownKeys("root")
        self.stored = b""

    def store[Answer](self, done: Decision[Answer]) -> Answer:
        if done.register is not None:
            self.stored = encode_register(done.register)
        self.decisions.stored(done)
        return done.answer

    def invite(self, **more: object) -> str:
        return self.store(self.decisions.invite(InviteRequest(**more), NOW)).secret  # type: ignore[arg-type]  # of its fields

    def join(self, request: JoinRequest, *, address: str = "10.0.0.9", now: float = NOW) -> JoinAnswer:
        return self.store(self.decisions.join(request, address, now))

    def forget(self, node_id: str) -> None:
        self.store(self.decisions.forget(ForgetRequest(node_id), self.known))


def wanting(invite: str, node_id: str = "ann", keys: NodeKeys = ANN, nonce: bytes = NONCE) -> JoinRequest:
    return join_request(invite, node_id, keys, nonce)


def book_after(*addresses, keys=ROOT):
    book = AddressBook(keys.public)
    for address in addresses:
        book.sign(keys, "vps", address, ())
    return book
