"""When a node whose clock is wrong renews, and what its status says."""

from __future__ import annotations

import pytest

from majula.identity.clocks import LISTEN_S, PeerClocks
from majula.identity.renewal import due_in_s
from majula.signaling.protocol import KnownServer, begin_handshake, continue_handshake

from .people import ANN, BOB, DAY_S, NOW, certificate, certified

UNSET = 30.0


class Machine:
    """A node with a certificate of `NOW`. Its monotonic clock begins at 0."""

    def __init__(self, wall_s: float, *, is_authority: bool = False) -> None:
        self.clocks = PeerClocks("" if is_authority else "vps", is_authority=is_authority, now=0.0)
        self.booted_wall_s = wall_s
        self.now = 0.0
        self.issued_at = NOW
        self.reachable: set[str] = set()

    def link(self, peer: str, its_wall_s: float) -> None:
        self.reachable.add(peer)
        self.clocks.heard(peer, its_wall_s - self.now, self.now)

    def renew(self, issued_at: float) -> None:
        self.issued_at = issued_at
        self.clocks.renewed("vps", issued_at, self.now)

    def is_due(self) -> bool:
        time = self.clocks.renewal_time(self.issued_at, self.reachable, self.now, self.booted_wall_s + self.now)
        return not due_in_s(certificate("ann", ANN, at=self.issued_at), time)

    def warning(self) -> str:
        return self.clocks.warning(self.issued_at, self.reachable, self.now, self.booted_wall_s + self.now)


@pytest.mark.parametrize("wall_s", [UNSET, NOW - 2 * DAY_S, NOW + DAY_S])
def test_member_that_is_behind_for_months_renews_once_in_each_half_life(wall_s: float) -> None:
    pi = Machine(wall_s)
    pi.link("vps", NOW + 40 * DAY_S)
    renewed_on = []
    for day in range(40, 140):
        pi.now = (day - 40) * DAY_S
        if pi.is_due():
            pi.renew(NOW + day * DAY_S)
            renewed_on.append(day)
        assert not pi.is_due()
    assert renewed_on == [45, 90, 135]


def test_member_that_hears_no_clock_asks_once_whether_its_certificate_is_from_the_future() -> None:
    pi = Machine(UNSET)
    assert not pi.is_due()
    pi.now = LISTEN_S
    assert pi.is_due()
    pi.renew(NOW + DAY_S)
    assert not pi.is_due()
    pi.now += 45 * DAY_S
    assert pi.is_due()


def test_clock_of_another_member_causes_one_renewal_at_most() -> None:
    pi = Machine(NOW)
    pi.link("laptop", NOW + 50 * DAY_S)
    assert pi.is_due()
    assert pi.clocks.time(pi.now, NOW) == NOW  # the status claims no expiry by it
    pi.renew(NOW + 1)
    pi.link("laptop", NOW + 500 * DAY_S)
    assert not pi.is_due()


def test_certificate_from_the_future_of_the_authority_is_replaced_unless_its_clock_is_not_set() -> None:
    pi = Machine(UNSET)
    pi.now = LISTEN_S
    pi.link("vps", UNSET)
    assert not pi.is_due()
    pi.link("vps", NOW - 300 * DAY_S)
    assert pi.is_due()


def test_new_certificate_corrects_a_clock_that_the_authority_has_told_before() -> None:
    pi = Machine(NOW)
    pi.link("vps", NOW + 700 * DAY_S)
    pi.renew(NOW + 1)
    assert not pi.is_due()


def test_authority_dates_its_certificate_back_only_if_its_clock_is_set_and_no_member_contradicts() -> None:
    unset, vps = Machine(UNSET, is_authority=True), Machine(NOW - 200 * DAY_S, is_authority=True)
    assert not vps.is_due()
    unset.now = vps.now = LISTEN_S
    assert (unset.is_due(), vps.is_due()) == (False, True)
    vps.link("home", NOW + 50 * DAY_S)
    assert not vps.is_due()


@pytest.mark.parametrize(
    ("wall_s", "peers", "warning"),
    [
        (UNSET, {"vps": NOW}, "this machine's clock is not set: it says 1970-01-01"),
        (NOW, {"vps": NOW + 2 * DAY_S}, "this machine's clock is 2 days behind that of the authority vps"),
        (NOW, {"vps": NOW - 600}, "the clock of the authority vps is 10 minutes behind this machine's"),
        (NOW, {"home": NOW + 7_200}, "this machine's clock is 2 hours behind that of home"),
        (NOW - DAY_S, {}, "this machine's clock is behind 2027-01-15T08:00:00Z, when the authority issued its certificate"),
        (NOW, {"vps": NOW + 299, "laptop": NOW + DAY_S}, ""),
        (NOW, {"pi": UNSET}, ""),
    ],
)
def test_warning_names_the_clock_that_is_behind(wall_s: float, peers: dict[str, float], warning: str) -> None:
    machine = Machine(wall_s)
    for peer, its_wall_s in peers.items():
        machine.link(peer, its_wall_s)
    assert machine.warning() == warning


def test_clock_of_a_peer_that_has_left_counts_for_a_minute() -> None:
    vps = Machine(NOW, is_authority=True)
    vps.link("laptop", NOW + DAY_S)
    vps.reachable.clear()
    assert vps.warning()
    vps.now = LISTEN_S
    assert not vps.warning()


@pytest.mark.parametrize("server_id", ["vps", ""])
def test_signaling_server_tells_its_clock_to_a_member_that_it_refuses_as_expired(server_id: str) -> None:
    wall_s, pi, heard = NOW + 100 * DAY_S, certified("pi", ANN), []
    pi.on_clock = lambda *told: heard.append(told)
    vps = certified("vps", BOB, certificate("vps", BOB, at=wall_s))
    node = begin_handshake(pi, b"1" * 32, 0.0, is_node=True, server=KnownServer(server_id))
    server = begin_handshake(vps, b"2" * 32, 0.0, is_node=False, clock_ms=7)
    while node.to_send or server.to_send:
        for sender, receiver, clock_s in ((node, server, wall_s), (server, node, UNSET)):
            if sender.to_send:
                continue_handshake(receiver, sender.to_send.pop(0), 0.0, clock_s)
    assert node.refusal is not None and node.refusal.code == "certificate_expired"
    assert heard == [("vps", 7)]
