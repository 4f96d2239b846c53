"""Whom a node believes, inside a connection and in announcements."""

from __future__ import annotations

from dataclasses import dataclass, field

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from majula.identity.certificate import issue, self_signed
from majula.identity.keys import NodeKeys, fingerprint
from majula.identity.trust import INTRODUCTION_BYTES, Accepted, Introduction, Rejected, Trust
from majula.wire.mesh import Proof

from .people import (
    ANN,
    AUTHORITY,
    BOB,
    DAY_S,
    EVE,
    NOW,
    OTHER_AUTHORITY,
    OTHER_ROOT,
    PAIRS,
    ROOT,
    TOKEN,
    by_token,
    certificate,
    certified,
    hello,
    pinned,
)

HERE, ELSEWHERE = b"h" * 32, b"e" * 32
MODES = pytest.mark.parametrize("mode", list(PAIRS))


@dataclass
class Meeting:
    """Ann dials; what bob thinks of her."""

    judge: Trust
    name: str = "ann"
    keys: NodeKeys = ANN
    known: dict[str, bytes] = field(default_factory=dict)

    def of(self, proof: Proof, *, transcript: bytes = HERE, is_dialer: bool = True, now: float = NOW) -> Accepted | Rejected:
        return self.judge.verify_proof(
            hello(self.name, self.keys), proof, transcript, is_dialer=is_dialer, known=self.known, now_wall_s=now
        )


def code(verdict: object) -> str:
    return verdict.code if isinstance(verdict, Rejected) else ""


# --- inside a connection, all modes


@MODES
@pytest.mark.parametrize("is_dialer", [True, False])
def test_node_that_is_who_it_says_is_accepted(mode: str, is_dialer: bool) -> None:
    ann, bob = PAIRS[mode]()  # type: ignore[index]  # one of its keys
    assert isinstance(Meeting(bob).of(ann.prove(HERE, is_dialer=is_dialer), is_dialer=is_dialer), Accepted)


@MODES
def test_proof_of_another_connection_proves_nothing(mode: str) -> None:
    ann, bob = PAIRS[mode]()  # type: ignore[index]
    expected = "wrong_token" if mode == "token" else "wrong_signature"
    assert code(Meeting(bob).of(ann.prove(ELSEWHERE, is_dialer=True))) == expected


@MODES
def test_proof_of_the_dialer_is_not_one_of_the_listener(mode: str) -> None:
    ann, bob = PAIRS[mode]()  # type: ignore[index]
    expected = "wrong_token" if mode == "token" else "wrong_signature"
    assert code(Meeting(bob).of(ann.prove(HERE, is_dialer=True), is_dialer=False)) == expected


@MODES
def test_own_proof_that_is_sent_back_proves_nothing(mode: str) -> None:
    _, bob = PAIRS[mode]()  # type: ignore[index]
    reflected = bob.prove(HERE, is_dialer=False)
    assert isinstance(Meeting(bob).of(reflected, is_dialer=True), Rejected)


@MODES
def test_signature_of_another_key_is_refused(mode: str) -> None:
    ann, bob = PAIRS[mode]()  # type: ignore[index]
    proof = ann.prove(HERE, is_dialer=True)
    forged = msgspec.structs.replace(proof, signature=EVE.sign(b"majula link proof 1 dialer\0" + HERE))
    assert code(Meeting(bob).of(forged)) == "wrong_signature"


@pytest.mark.parametrize(("one", "other"), [("token", "pinned"), ("pinned", "authority"), ("authority", "token")])
def test_nodes_of_two_modes_do_not_link(one: str, other: str) -> None:
    ann, bob = PAIRS[one]()[0], PAIRS[other]()[1]  # type: ignore[index]
    assert code(Meeting(bob).of(ann.prove(HERE, is_dialer=True))) == "wrong_mode"


@pytest.mark.parametrize(("one", "other"), [("token", "authority"), ("authority", "token")])
def test_node_that_has_not_joined_is_told_how_to(one: str, other: str) -> None:
    ann, bob = PAIRS[one]()[0], PAIRS[other]()[1]  # type: ignore[index]
    verdict = Meeting(bob).of(ann.prove(HERE, is_dialer=True))
    assert isinstance(verdict, Rejected) and "majula node join" in verdict.message


@MODES
def test_mode_that_was_written_over_on_the_way_proves_nothing(mode: str) -> None:
    ann, bob = PAIRS["token"]()[0], PAIRS[mode]()[1]  # type: ignore[index]
    proof = msgspec.structs.replace(ann.prove(ELSEWHERE, is_dialer=True), mode=mode)
    assert isinstance(Meeting(bob).of(proof), Rejected)


@MODES
@given(data=st.data())
def test_whatever_stands_in_a_proof_nothing_is_raised(mode: str, data: st.DataObject) -> None:
    bob = PAIRS[mode]()[1]  # type: ignore[index]
    some = st.binary(max_size=100)
    proof = Proof(data.draw(st.sampled_from([*PAIRS, "", "x"])), data.draw(some), data.draw(some), data.draw(some))
    assert isinstance(Meeting(bob).of(proof), Rejected)


@pytest.mark.parametrize("name", ["", "a b", "a/b", "ä", "x" * 129, "a\n"])
def test_what_is_no_node_id_is_refused(name: str) -> None:
    assert code(Meeting(by_token("bob", BOB), name=name).of(by_token(name, ANN).prove(HERE, is_dialer=True))) == "malformed"


# --- token


def test_another_token_is_refused() -> None:
    proof = by_token("ann", ANN, "another-token-another-token").prove(HERE, is_dialer=True)
    assert code(Meeting(by_token("bob", BOB)).of(proof)) == "wrong_token"


def test_key_of_an_id_that_nobody_had_is_new() -> None:
    assert Meeting(by_token("bob", BOB)).of(by_token("ann", ANN).prove(HERE, is_dialer=True)) == Accepted(is_new=True)


def test_key_that_was_seen_before_is_not_new() -> None:
    meeting = Meeting(by_token("bob", BOB), known={"ann": ANN.public})
    assert meeting.of(by_token("ann", ANN).prove(HERE, is_dialer=True)) == Accepted(is_new=False)


def test_holder_of_the_token_does_not_get_an_id_that_another_key_has() -> None:
    meeting = Meeting(by_token("bob", BOB), keys=EVE, known={"ann": ANN.public})
    verdict = meeting.of(by_token("ann", EVE).prove(HERE, is_dialer=True))
    assert isinstance(verdict, Rejected) and verdict.code == "other_key"
    assert fingerprint(ANN.public) in verdict.message and fingerprint(EVE.public) in verdict.message
    assert "`majula node forget ann` at bob" in verdict.message  # ann's operator reads it, too
    assert len(verdict.message) < 180  # logs cut it at 200, and names may be longer


def test_token_stands_in_no_proof_and_no_introduction() -> None:
    ann = by_token("ann", ANN)
    sent = msgspec.msgpack.encode(ann.prove(HERE, is_dialer=True)) + ann.introduce(1)
    assert TOKEN.encode() not in sent


# --- pinned


def test_node_without_a_pin_is_refused() -> None:
    verdict = Meeting(pinned("bob", BOB, carl=EVE.public)).of(pinned("ann", ANN).prove(HERE, is_dialer=True))
    assert code(verdict) == "unknown_node"


def test_node_with_another_key_than_the_pin_is_refused() -> None:
    meeting = Meeting(pinned("bob", BOB, ann=ANN.public), keys=EVE)
    verdict = meeting.of(pinned("ann", EVE).prove(HERE, is_dialer=True))
    assert isinstance(verdict, Rejected) and verdict.code == "other_key"
    assert "mesh.peers of bob" in verdict.message and "forget" not in verdict.message
    assert EVE.public.hex() in verdict.message  # as it is written there


def test_what_was_seen_first_counts_for_nothing_where_keys_are_pinned() -> None:
    meeting = Meeting(pinned("bob", BOB, ann=ANN.public), keys=EVE, known={"ann": EVE.public})
    assert code(meeting.of(pinned("ann", EVE).prove(HERE, is_dialer=True))) == "other_key"


# --- authority


def refused_with(own: bytes, *, now: float = NOW, of: NodeKeys = ANN, authority: bytes | None = None) -> str:
    bob = certified("bob", BOB) if authority is None else certified("bob", BOB, authority=authority)
    meeting = Meeting(bob, keys=of)
    return code(meeting.of(certified("ann", of, own).prove(HERE, is_dialer=True), now=now))


def test_end_of_a_certificate_is_told() -> None:
    verdict = Meeting(certified("bob", BOB)).of(certified("ann", ANN).prove(HERE, is_dialer=True))
    assert verdict == Accepted(is_new=False, expires_at=NOW + 90 * DAY_S, issued_at=NOW)


def test_certificate_of_another_authority_is_refused() -> None:
    assert refused_with(certificate("ann", ANN), authority=OTHER_AUTHORITY) == "wrong_authority"


def test_certificate_that_was_signed_by_another_under_the_name_of_the_authority_is_refused() -> None:
    forged = issue(AUTHORITY, OTHER_ROOT, node_id="ann", key=ANN.public, serial=bytes(16), now_wall_s=NOW)
    assert refused_with(forged) == "wrong_authority"


def test_certificate_signed_by_its_own_key_is_refused() -> None:
    assert refused_with(self_signed(ANN)) == "wrong_authority"


def test_certificate_of_the_authority_itself_makes_no_node() -> None:
    assert refused_with(AUTHORITY, of=ROOT) == "wrong_certificate"


def test_expired_certificate_is_refused() -> None:
    assert refused_with(certificate("ann", ANN, valid_s=DAY_S), now=NOW + DAY_S) == "certificate_expired"


@pytest.mark.parametrize("now", [NOW, 30.0])
def test_certificate_that_has_not_begun_by_this_clock_is_taken(now: float) -> None:
    assert refused_with(certificate("ann", ANN, at=NOW + DAY_S), now=now) == ""


def test_clock_in_1970_refuses_a_certificate_that_ended_before_its_own_began() -> None:
    assert refused_with(certificate("ann", ANN, at=NOW - 90 * DAY_S), now=30.0) == "certificate_expired"


def test_own_certificate_from_the_future_does_not_count_against_its_issuer() -> None:
    ahead = issue(AUTHORITY, ROOT, node_id="bob", key=BOB.public, serial=bytes(16), now_wall_s=2 * NOW, issuer_node="ann")
    assert code(Meeting(certified("bob", BOB, ahead)).of(certified("ann", ANN).prove(HERE, is_dialer=True))) == ""


def test_clock_in_1970_refuses_a_removed_key_and_hears_only_the_clocks_of_accepted_peers() -> None:
    bob, heard = certified("bob", BOB), []
    bob.on_clock = lambda node_id, _: heard.append(node_id)
    proof = certified("ann", ANN).prove(HERE, is_dialer=True)
    assert code(Meeting(bob).of(proof, now=30.0)) == ""
    bob.removed = frozenset([ANN.public])
    assert code(Meeting(bob).of(proof, now=30.0)) == "key_removed"
    assert heard == ["ann"]


def test_certificate_of_another_node_is_refused() -> None:
    assert refused_with(certificate("carl", ANN)) == "wrong_certificate"


def test_certificate_with_another_key_is_refused() -> None:
    assert refused_with(certificate("ann", ANN), of=EVE) == "wrong_certificate"


def test_no_certificate_is_refused() -> None:
    assert refused_with(b"") == "wrong_certificate"


def test_certificate_of_a_megabyte_is_not_looked_at() -> None:
    assert refused_with(certificate("ann", ANN) + bytes(1 << 20)) == "wrong_certificate"


# --- introductions


@MODES
def test_node_that_introduces_itself_is_recognised(mode: str) -> None:
    ann, bob = PAIRS[mode]()  # type: ignore[index]
    found = bob.recognise(ann.introduce(7), {}, NOW)
    assert isinstance(found, Introduction)
    assert (found.node_id, found.key, found.sealing_key, found.boot_epoch) == ("ann", ANN.public, ANN.sealing, 7)


@MODES
@given(at=st.integers(0, 10_000), bit=st.integers(0, 7))
@example(at=480, bit=0)  # with an authority: the number of unused bits of the signature in the certificate
def test_introduction_with_one_bit_changed_is_not_recognised(mode: str, at: int, bit: int) -> None:
    ann, bob = PAIRS[mode]()  # type: ignore[index]
    block = bytearray(ann.introduce(7))
    block[at % len(block)] ^= 1 << bit
    assert isinstance(bob.recognise(bytes(block), {}, NOW), Rejected)


@MODES
@given(block=st.binary(max_size=300))
def test_whatever_comes_as_introduction_nothing_is_raised(mode: str, block: bytes) -> None:
    assert isinstance(PAIRS[mode]()[1].recognise(block, {}, NOW), Rejected)  # type: ignore[index]


def test_introduction_that_is_too_long_is_not_read() -> None:
    assert code(by_token("bob", BOB).recognise(bytes(INTRODUCTION_BYTES + 1), {}, NOW)) == "malformed"


def test_proof_of_a_link_makes_no_introduction() -> None:
    ann, bob = PAIRS["token"]()
    proof = ann.prove(HERE, is_dialer=True)
    block = msgspec.msgpack.encode(
        [msgspec.msgpack.encode(["ann", ANN.public, ANN.sealing, 1, "token"]), proof.signature, proof.mac, b""]
    )
    assert code(bob.recognise(block, {}, NOW)) == "wrong_token"


def test_introduction_with_another_key_than_the_known_one_is_refused() -> None:
    eve = by_token("ann", EVE)
    assert code(by_token("bob", BOB).recognise(eve.introduce(1), {"ann": ANN.public}, NOW)) == "other_key"


# --- announcements


def test_what_a_node_has_signed_is_verified() -> None:
    assert Trust.verify(ANN.public, b"news", by_token("ann", ANN).sign(b"news"))


@pytest.mark.parametrize("key", [BOB.public, b"", bytes(32), b"\xff" * 32])
def test_signature_does_not_hold_for_another_key(key: bytes) -> None:
    assert not Trust.verify(key, b"news", by_token("ann", ANN).sign(b"news"))


def test_signature_of_an_announcement_proves_no_connection() -> None:
    ann, bob = PAIRS["pinned"]()
    proof = Proof("pinned", ann.sign(b"majula link proof 1 dialer\0" + HERE))
    assert code(Meeting(bob).of(proof)) == "wrong_signature"
