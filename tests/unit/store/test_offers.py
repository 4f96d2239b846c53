"""Nodes of every release read the kind and the engine of a store from the note of its functions."""

import pytest

from majula.rpc.operations import Service
from majula.store.offers import conflict, is_log, note_of, rivals
from majula.store.settings import StoreSettings


@pytest.mark.parametrize("engine", ["sqlite", "nats"])
@pytest.mark.parametrize("kind", ["queue", "log"])
def test_note_is_written_and_read_as_in_the_releases(kind, engine):
    note = f"{kind} in {engine}"
    assert note_of(StoreSettings(name="jobs", kind=kind, engine=engine)) == note
    assert is_log(Service("append", "store", "b", note)) == (kind == "log")


@pytest.mark.parametrize(
    ("own", "other", "is_conflict"),
    [("nats", "nats", False), ("nats", "sqlite", True), ("sqlite", "nats", True), ("sqlite", "sqlite", True)],
)
def test_two_nodes_share_a_name_only_if_both_stores_are_in_nats(own, other, is_conflict):
    offer = Service("append", "store", "b", f"queue in {other}")
    assert bool(conflict(StoreSettings(name="jobs", engine=own), "a", [offer])) == is_conflict


def test_local_stores_and_the_own_offer_exclude_no_node():
    def offer(node, **settings):
        return Service("@store.jobs.append", "store", node, note_of(StoreSettings(name="jobs", **settings)))

    offers = [offer("a"), offer("b"), offer("c", local=True)]
    assert rivals(StoreSettings(name="jobs"), "a", offers) == ["b"]
    assert rivals(StoreSettings(name="jobs", local=True), "a", offers) == []
