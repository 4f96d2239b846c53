"""A supervisor's copies of audit entries."""

from majula.messages.auth import Audit, Audited
from majula.supervision.audit_copies import KEPT, AuditCopies


def test_next_config_actor_gets_what_is_not_written_and_the_count_of_what_did_not_fit() -> None:
    sent: dict[str, list[Audit]] = {"first": [], "next": []}
    copies = AuditCopies(lambda address, entry: sent[address].append(entry))
    entries = [Audit("uid:1", "log.level", {}, str(number)) for number in range(KEPT + 2)]
    for entry in entries:
        copies.keep(entry)
    copies.written(Audited(), "first")
    copies.written(Audited("0"), "first")
    copies.written(Audited(), "next")
    *repeated, lost = sent["next"]
    assert repeated == entries[1:KEPT]
    assert (lost.what, lost.detail) == ("audit.lost", {"entries": 2})


def entry(number):
    return Audit("uid:1", "log.level", {}, str(number))


def started_copies():
    """Copies whose config actor has started, and the list of the entries that it gets."""
    sent = []
    copies = AuditCopies(lambda address, entry: sent.append((address, entry)))
    copies.written(Audited(), "config")
    return copies, sent


def test_entry_goes_to_the_config_actor_at_once_and_is_not_repeated_when_it_is_written():
    copies, sent = started_copies()
    copies.keep(entry(1))
    copies.written(Audited("1"), "config")
    copies.written(Audited(), "next")
    assert sent == [("config", entry(1))]


def test_count_of_lost_entries_waits_until_a_written_entry_frees_a_place():
    copies, sent = started_copies()
    for number in range(KEPT + 3):
        copies.keep(entry(number))
    sent.clear()
    copies.written(Audited("of another supervisor"), "config")
    assert sent == []
    copies.written(Audited("0"), "config")
    copies.written(Audited("1"), "config")
    assert [(entry.what, entry.detail) for _, entry in sent] == [("audit.lost", {"entries": 3})]
