"""The pacer spreads a backlog of publications over time, within a limit of memory."""

from majula.gateway.mesh.pacing import BURST_BYTES, Pacer
from tests.unit.gateway.mesh.scripted_senders import publication

BODY = publication(1, size=BURST_BYTES // 2)


def pacer_with(**bodies_by_sender):
    pacer = Pacer()
    for sender, bodies in bodies_by_sender.items():
        for _ in range(bodies):
            pacer.add(sender, BODY)
    return pacer


def senders_due(pacer, limit_bodies):
    """Return the senders of the bodies that are due at the start, if only so many bodies may go on waiting."""
    limit_bytes = limit_bodies * len(BODY) + len(BODY) // 2
    return "".join(sender for sender, _ in pacer.take_due(limit_bytes, 0.0))


def test_senders_take_turns_in_the_burst_and_in_the_bodies_beyond_the_limit():
    pacer = pacer_with(a=5, b=5)
    assert senders_due(pacer, 10) == "ab"
    assert senders_due(pacer, 5) == "aba"


def test_backlog_that_was_taken_no_longer_counts_against_the_limit():
    pacer = pacer_with(a=5, b=5)
    assert pacer.take_all("a") == [BODY] * 5
    assert senders_due(pacer, 5) == "bb"
