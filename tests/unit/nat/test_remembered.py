"""Which addresses a node remembers, and how it looks for its peers there, by a clock of our own."""

from itertools import pairwise
from random import Random

import pytest

from majula.nat.locating import FOUND_S, Locator, answer, with_hash, without_hash
from majula.nat.remembered import ADDRESSES, KEPT_S, PEERS, still_valid, with_ways

KEY, OTHER_KEY = b"k" * 32, b"o" * 32
HOME, OFFICE = ("192.0.2.1", 1), ("192.0.2.2", 2)
DAY_S = 86_400


def used(*endpoints, peers=None, key=KEY, at=0):
    peers = peers or {}
    for endpoint in endpoints:
        peers = with_ways(peers, {"laptop": (key, endpoint)}, at)
    return peers


def endpoints(peers):
    return [address.endpoint for peer in peers.values() for address in peer.addresses]


def valid(peers, at=0, removed=()):
    return still_valid(peers, at, is_refused=lambda _, key: key in removed, allows_loopback=False)


def test_last_addresses_of_a_peer_are_kept_and_the_newest_comes_first():
    assert endpoints(used(HOME, OFFICE, HOME)) == [HOME, OFFICE]
    assert len(endpoints(used(*(("192.0.2.1", port) for port in range(1, 20))))) == ADDRESSES


def test_address_in_use_changes_the_file_once_a_day():
    peers = used(HOME)
    assert used(HOME, peers=peers, at=DAY_S - 1) == peers != used(HOME, peers=peers, at=DAY_S)


def test_each_address_ages_out_but_not_when_the_clock_is_behind():
    peers = used(OFFICE, peers=used(HOME, at=DAY_S), at=10 * DAY_S)
    assert endpoints(valid(peers, 0)) == endpoints(valid(peers, KEPT_S)) == [OFFICE, HOME]
    assert endpoints(valid(peers, KEPT_S + DAY_S)) == [OFFICE]
    assert valid(peers, KEPT_S + 10 * DAY_S) == {}


def test_removed_key_is_forgotten_and_a_successor_inherits_no_address():
    assert valid(used(HOME), removed=[KEY]) == {}
    assert endpoints(used(OFFICE, peers=used(HOME), key=OTHER_KEY)) == [OFFICE]


@pytest.mark.parametrize("endpoint", [("example.org", 1), ("224.0.0.1", 1), ("127.0.0.1", 1), ("192.0.2.1", 70_000)])
def test_address_of_an_edited_file_that_is_not_one_other_machine_is_dropped(endpoint):
    assert valid(used(endpoint)) == {}


def test_new_peer_displaces_the_oldest_but_none_in_use():
    ways = {f"n{number}": (KEY, HOME) for number in range(PEERS + 5)}
    full = with_ways({}, ways, 0)
    assert len(full) == PEERS and with_ways(full, ways, 1) == full
    assert full.keys() - used(HOME, peers=full).keys() == {"n0"}


def seeking(**options):
    locator = Locator(Random(1).randbytes)
    locator.seek(used(HOME), 0, **options)
    return locator


def sent(locator, until):
    """When each datagram was sent, and whether it was an opener."""
    found = []
    while (now := locator.next_deadline()) < until:
        found += [(now, request.is_opener) for request in locator.take_requests(now)]
    return found


def test_peer_that_answers_is_found_for_a_while():
    locator = seeking()
    (request,) = locator.take_requests(0)
    located = answer(request.datagram, KEY)
    assert len(located) == len(request.datagram) == 33
    assert (locator.receive(located, HOME, 0), locator.found, locator.silent) == ("laptop", {"laptop": HOME}, [])
    locator.take_requests(FOUND_S)
    assert locator.receive(located, HOME, FOUND_S) == ""
    assert (locator.found, locator.silent) == ({}, ["laptop"])


def test_other_node_an_echo_and_an_answer_from_elsewhere_are_not_the_peer():
    locator = seeking()
    (request,) = locator.take_requests(0)
    located = answer(request.datagram, KEY)
    assert answer(request.datagram, OTHER_KEY) is answer(located, KEY) is answer(b"", KEY) is None
    for datagram in (request.datagram, with_hash(without_hash(located, KEY), OTHER_KEY), b""):
        locator.receive(datagram, HOME, 0)
    locator.receive(located, OFFICE, 0)
    assert locator.found == {}


def test_dead_address_is_tried_ever_more_rarely_and_the_own_nat_is_kept_open_in_between():
    datagrams = sent(seeking(), 3_600)
    pauses = [later - earlier for earlier, later in pairwise(at for at, is_opener in datagrams if not is_opener)]
    assert pauses[0] <= 1 and pauses[:8] == sorted(pauses[:8]) and all(90 <= pause <= 120 for pause in pauses[7:])
    late = [(later - at, is_opener) for (at, is_opener), (later, _) in pairwise(datagrams) if at > 300]
    assert all(gap < 30 if is_opener else 30 < gap < 35 for gap, is_opener in late)


def test_only_an_opener_is_sent_until_the_peer_has_noticed_the_loss_of_the_server_too():
    assert sent(seeking(not_before=6), 6.5) == [(0, True), (6, False)]


def test_request_for_a_link_ends_the_pause_and_a_link_ends_the_search():
    locator = seeking()
    sent(locator, 1_000)
    locator.hurry("laptop", 1_000)
    assert [is_opener for _, is_opener in sent(locator, 1_004)] == [False] * 3
    locator.seek({}, 1_004)
    assert sent(locator, 10_000) == []
