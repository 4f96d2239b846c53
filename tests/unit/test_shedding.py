"""What a role gives up near the mark of the node's memory."""

import pytest

from majula.errors import Overloaded
from majula.shedding import Holding, Shedding

MIB = 1 << 20


class Peer:
    """A connection. It stalls unless a test changes `unsent_bytes` or `progress`."""

    def __init__(self, mib=1.0, *, timeout_s=0.0):
        self.held_bytes = self.unsent_bytes = int(mib * MIB)
        self.progress = 0
        self.timeout_s = timeout_s
        self.error = None

    def holding(self):
        return Holding(self, self.held_bytes, self.unsent_bytes, self.progress, self._cut_off, self.timeout_s)

    def _cut_off(self, error, now):
        self.error = error


class Role:
    """A role on a node whose mark is 160 MiB. Stalled connections may always hold 10 MiB of that."""

    def __init__(self):
        self.shedding = Shedding()
        self.shedding.mark_bytes = 160 * MIB
        self.peers = []

    def add(self, count, mib=1.0, **options):
        peers = [Peer(mib, **options) for _ in range(count)]
        self.peers += peers
        return peers

    def look(self, now, used_mib=100):
        self.shedding.used_bytes = int(used_mib * MIB)
        return self.shedding.shed([peer.holding() for peer in self.peers if peer.error is None], now)

    def check_body(self, used_mib, *, is_new):
        self.shedding.measure = lambda share: setattr(self.shedding, "used_bytes", used_mib * MIB)
        self.shedding.check_body(0.0, is_new=is_new)


def ended(peers):
    return sum(peer.error is not None for peer in peers)


@pytest.fixture
def role():
    return Role()


@pytest.mark.parametrize(
    ("used_mib", "spared_s", "ended_s"),
    [(127, 1e6, None), (128, 9.9, 10.0), (145, 1.9, 2.0), (160, 0.24, 0.25), (177, 0.04, 0.05)],
)
def test_timeout_shrinks_as_the_memory_grows(role, used_mib, spared_s, ended_s):
    peers = role.add(100)
    role.look(0.0)
    assert role.look(spared_s, used_mib) == ended(peers) == 0
    if ended_s is not None:
        assert role.look(ended_s, used_mib) == ended(peers) * MIB == (used_mib - 112) * MIB
        assert "short of memory" in peers[0].error.message and peers[0].error.detail["reason"] == "memory"


def test_longest_stalled_go_first_even_if_others_hold_more(role):
    old = role.add(60)
    role.look(0.0)
    larger = role.add(10, mib=1.5)
    role.look(1.0)
    role.look(10.0, used_mib=160)
    assert (ended(old), ended(larger)) == (48, 0)


def test_of_those_that_stalled_together_the_larger_go_first(role):
    small, large = role.add(30), role.add(30, mib=2)
    role.look(0.0)
    role.look(10.0, used_mib=160)
    assert (ended(small), ended(large)) == (0, 24)


@pytest.mark.parametrize(
    ("field", "change", "is_spared"), [("unsent_bytes", -1, True), ("progress", 1, True), ("unsent_bytes", 1, False)]
)
def test_peer_that_reads_or_sends_has_not_stalled(role, field, change, is_spared):
    (first,) = role.add(1)
    role.look(0.0)
    role.add(50)
    role.look(1.0)
    setattr(first, field, getattr(first, field) + change)
    role.look(10.0, used_mib=160)
    assert (first.error is None) == is_spared


def test_stall_is_forgotten_with_its_holding(role):
    peers = role.add(50)
    role.look(0.0)
    role.shedding.shed((), 1.0)
    role.look(10.0, used_mib=160)
    assert ended(peers) == 0


def test_provider_keeps_its_timeout_however_short_memory_is(role):
    (provider,) = role.add(1, mib=2, timeout_s=2.0)
    role.add(100)
    role.look(0.0)
    role.look(1.9, used_mib=177)
    assert provider.error is None
    role.look(2.0, used_mib=177)
    assert provider.error is not None


def test_long_pause_of_a_small_holder_is_not_the_cause(role):
    (paused,) = role.add(1, mib=0.4)
    role.look(0.0)
    downloads = role.add(60)
    role.look(1.0)
    role.look(10.0, used_mib=160)
    assert (paused.error, ended(downloads)) == (None, 48)


@pytest.mark.parametrize(("stalled", "cut_off"), [(10, 0), (13, 3)])
def test_connections_are_not_ended_for_memory_that_is_elsewhere(role, stalled, cut_off):
    peers = role.add(stalled)
    role.look(0.0)
    role.add(50)  # These hold much, but have not stalled.
    role.look(10.0, used_mib=200)
    assert ended(role.peers) == ended(peers) == cut_off


def test_without_a_mark_nothing_is_shed(role):
    role.shedding.mark_bytes = 0
    role.add(100)
    role.look(0.0, used_mib=1e6)
    assert role.look(10.0, used_mib=1e6) == 0
    role.check_body(1e6, is_new=True)
    assert not role.shedding.is_exhausted


def test_new_clients_are_refused_only_after_a_second_far_above_the_mark_and_until_it_is_reached(role):
    seen = []
    for now, used_mib in [(0.0, 177), (0.9, 177), (1.0, 170), (1.5, 177), (2.4, 177), (2.5, 177), (3.0, 161), (4.0, 159)]:
        role.look(now, used_mib)
        seen.append(role.shedding.is_exhausted)
    assert seen == [False, False, False, False, False, True, True, False]


def test_memory_of_sockets_alone_keeps_no_client_out(role):
    role.shedding.socket_bytes = 30 * MIB
    for now in (0.0, 5.0):
        role.look(now, used_mib=200)
    assert not role.shedding.is_exhausted


def test_slow_peers_that_move_are_ended_only_as_the_last_resort(role):
    peers = role.add(100)
    seen = []
    for now, used_mib in [(0.0, 177), (1.0, 177), (1.1, 170), (1.2, 177)]:
        for peer in peers:
            peer.progress += 1
        seen.append(role.look(now, used_mib) // MIB)
    assert seen == [0, 0, 0, 65]


@pytest.mark.parametrize(("is_new", "highest_mib"), [(True, 127), (False, 143)])
def test_new_body_is_refused_sooner_than_one_under_way(role, is_new, highest_mib):
    role.shedding.body_bytes = 3 * MIB
    role.check_body(highest_mib, is_new=is_new)
    with pytest.raises(Overloaded) as refusal:
        role.check_body(highest_mib + 1, is_new=is_new)
    assert refusal.value.retry_after_s == 2.0 and role.shedding.requests == 1


def test_last_bodies_under_way_are_completed(role):
    role.shedding.body_bytes = 2 * MIB
    role.check_body(200, is_new=False)
    with pytest.raises(Overloaded):
        role.check_body(200, is_new=True)


@pytest.mark.parametrize("cause", ["body", "connection"])
def test_finding_lasts_ten_seconds_after_anything_was_shed(role, cause):
    role.add(50)
    role.look(-10.0)
    assert not list(role.shedding.findings("tunnel", 0.0))
    if cause == "body":
        with pytest.raises(Overloaded):
            role.check_body(150, is_new=True)
    else:
        role.look(0.0, used_mib=150)
    role.look(1.0, used_mib=50)
    (finding,) = role.shedding.findings("tunnel", 9.9)
    assert "tunnel" in finding.text and "used 150 MiB, and its mark is 160 MiB" in finding.text
    assert not list(role.shedding.findings("tunnel", 10.0))
    assert role.shedding.statistics()["held_bytes"] == (50 - ended(role.peers)) * MIB
