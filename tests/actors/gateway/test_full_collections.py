"""Full garbage collections wait while a crowd arrives. The collector is a fake, because the real one differs by version."""

import pytest

from majula.actors.gateway import periodic
from majula.actors.gateway.periodic import FullCollections

USUAL = (700, 10, 10)


class Collector:
    thresholds = USUAL

    def get_threshold(self):
        return self.thresholds

    def set_threshold(self, young, middle, old):
        self.thresholds = (young, middle, old)


@pytest.fixture
def collector(monkeypatch):
    collector = Collector()
    monkeypatch.setattr(periodic, "gc", collector)
    return collector


def test_only_full_collections_wait_and_only_while_the_sessions_grow_quickly(collector):
    collections = FullCollections()
    for sessions, is_postponed in ((31, False), (63, True), (500, True), (510, False), (900, True), (0, False)):
        collections.update(sessions)
        assert collector.thresholds[:2] == USUAL[:2]
        assert (collector.thresholds > USUAL) == is_postponed


def test_two_gateways_of_one_process_leave_the_usual_thresholds(collector):
    first, second = FullCollections(), FullCollections()
    for gateway in (first, second, first, second):
        gateway.update(100)
    assert collector.thresholds == USUAL
