"""The router's rules with thousands of clients."""

from __future__ import annotations

import pytest

from majula.messages.routing import ClientIdClaim
from majula.routing.announcements import NOWHERE, SIGNATURE_BYTES, STATE, Announcement
from majula.routing.anti_entropy import BATCH_BLOBS, PUSH_BYTES
from majula.routing.clients import ClientDirectory
from majula.routing.origins import MAX_EXCERPT, Origins
from majula.routing.replicas import WAITING, Acknowledgements, Entry, Replica, StateLog, decode_part
from majula.tables.effects import CompleteVersion
from tests.unit.executed_lines import executed_lines

TOPICS = [f"user.{number:036}.inbox" for number in range(5_000)]
"""Together they fill more than one part."""


def log_of(topics: list[str]) -> StateLog:
    log = StateLog()
    log.is_complete = True
    for topic in topics:
        log.put("interest", topic, b"yes")
    return log


def replicate(log: StateLog, replica: Replica, *, epoch: int = 1) -> list[Entry]:
    """Apply the new parts one by one, and return all that they change."""
    changes: list[Entry] = []
    for part in log.take_parts(is_forced=True):
        changes += replica.apply((epoch, part.sequence), part.floor, decode_part(part.payload))
    return changes


def test_subscriptions_that_came_one_by_one_can_end_together() -> None:
    log, replica = log_of([]), Replica(1)
    for topic in TOPICS[:3_900]:
        log.put("interest", topic, b"yes")
        replicate(log, replica)
    for topic in TOPICS:
        log.put("interest", topic, None)
    replicate(log, replica)
    assert len(replica) == 0
    assert log.statistics()["state_parts"] == 1


@pytest.mark.parametrize("is_restarted", [True, False], ids=["restart", "raised epoch"])
def test_new_epoch_of_several_parts_removes_only_what_has_gone(is_restarted: bool) -> None:
    log, replica = log_of(["gone", *TOPICS]), Replica(1)
    replicate(log, replica)
    if is_restarted:
        log = log_of(TOPICS)
    else:
        log.begin_anew()
        log.put("interest", "gone", None)
    assert replicate(log, replica, epoch=2) == [("interest", "gone", None)]
    assert log.sequence > 1


def test_entries_stay_in_the_replica_while_they_are_repeated_over_two_parts() -> None:
    log, replica = log_of(TOPICS), Replica(1)
    replicate(log, replica)
    for number in range(10):
        value = bytes([number]) * 100_000
        log.put("retained", "picture", value)
        assert [key for _, key, _ in replicate(log, replica)] == ["picture"]
    assert log.floor > 2


def test_part_costs_the_same_after_any_number_of_removals() -> None:
    def cost(removals: int) -> int:
        log = log_of(TOPICS[:removals])
        log.take_parts(is_forced=False)
        for topic in TOPICS[:removals]:
            log.put("interest", topic, None)
        log.put("interest", "stays", b"yes")
        log.take_parts(is_forced=False)
        return executed_lines(lambda: log.take_parts(is_forced=True))

    assert cost(500) == cost(5)


def version(number: int, *, is_urgent: bool, epoch: int = 1) -> CompleteVersion:
    return CompleteVersion("node.interest", epoch, number, is_urgent)


@pytest.mark.parametrize("is_urgent", [False, True])
def test_deadline_costs_the_same_for_any_number_of_unacknowledged_versions(is_urgent: bool) -> None:
    def cost(versions: int) -> int:
        acknowledgements = Acknowledgements()
        for number in range(versions):
            acknowledgements.add(version(number, is_urgent=is_urgent), (1, number))
        return executed_lines(acknowledgements.next_deadline)

    assert cost(500) == cost(5)


def test_urgent_version_does_not_wait_for_later_ones() -> None:
    acknowledgements = Acknowledgements()
    acknowledgements.add(version(1, is_urgent=True), (1, 1))
    acknowledgements.add(version(2, is_urgent=False), (1, 2))
    acknowledgements.received("b", "interest", (1, 1))
    assert acknowledgements.take_acknowledged(["b"]) == [version(1, is_urgent=True)]


@pytest.mark.parametrize(("earlier", "epoch"), [(WAITING, 1), (1, 2)], ids=["at the bound", "of another epoch"])
def test_version_that_replaces_an_urgent_one_is_urgent(earlier: int, epoch: int) -> None:
    acknowledgements = Acknowledgements()
    for number in range(earlier):
        acknowledgements.add(version(number, is_urgent=True), (1, 1))
    acknowledgements.add(version(earlier, is_urgent=False, epoch=epoch), (1, 2))
    acknowledgements.received("b", "interest", (1, 1))
    acknowledgements.take_acknowledged(["b"])
    assert acknowledgements.take_asks(0.0) == ["interest"]


def test_long_log_is_read_in_excerpts_that_exceed_a_batch_and_a_push() -> None:
    origins = Origins("a", recognise=pytest.fail, verify=pytest.fail, max_nodes=1, origin_bytes=1 << 20, total_bytes=1 << 20)
    for sequence in range(1, 1_000):
        origins.put_own(Announcement("a", 1, STATE, sequence, b""), bytes(SIGNATURE_BYTES + 1))
    excerpt, _ = origins.after(("a", STATE), NOWHERE)
    assert len(excerpt) == MAX_EXCERPT > BATCH_BLOBS
    assert sum(len(blob) for _, blob in excerpt) > PUSH_BYTES
    excerpt, _ = origins.after(("a", STATE), (1, 997))
    assert [position for position, _ in excerpt] == [(1, 998), (1, 999)]


def test_release_costs_the_same_for_any_number_of_waiting_claims() -> None:
    def cost(claims: int) -> int:
        directory = ClientDirectory()
        for number in range(claims):
            directory.claim("gateway:1", ClientIdClaim(number, f"c{number}", f"s{number}", b"", 0.0), 0.0)
        lines = executed_lines(lambda: directory.release("gateway:1", "c0", "s0"))
        assert list(directory.open(0.0)) == [f"c{number}" for number in range(1, claims)]
        return lines

    assert cost(500) == cost(5)
