"""Two and more neighbours that bring each other level."""

from __future__ import annotations

from collections import deque

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from majula.routing.announcements import LINKS, STATE
from majula.routing.anti_entropy import MAX_HAS, MAX_ROWS, Batch, Greet, Row, decode
from majula.routing.flooding import HOLE_S, WANT_S, Flooding
from majula.routing.origins import Accepted, NotAccepted, Origins, Recognise

from .nodes import STRANGER, links, load, origins, part, recognise, recognise_all


class Side:
    """One router, as far as flooding is concerned."""

    def __init__(self, name: str, *, recognise: Recognise = recognise) -> None:
        self.name = name
        self.gives = True
        """False: it does not answer what others want."""
        self.origins: Origins = origins(name, recognise=recognise)
        self.numbers = iter(range(1 + 1_000 * ord(name[0]), 1 << 40))
        self.flooding = Flooding(self.origins, draw=lambda _: next(self.numbers))
        self.taken = 0

    def hold(self, blob: bytes, now: float, *, of: str = "") -> None:
        verdict = self.origins.take(blob, now)
        assert isinstance(verdict, Accepted)
        self.flooding.stored(verdict.announcement.key, now, of=of)

    def receive(self, peer: str, body: bytes, now: float) -> None:
        batch = self.flooding.received(peer, body, now)
        if batch is None:
            return
        if not self.gives:
            batch = msgspec.structs.replace(batch, wants=())
        shown, is_complete = [], True
        for blob in batch.blobs:
            verdict = self.origins.take(blob, now, starts=batch.starts)
            if verdict.announcement is None:
                continue
            said = verdict.announcement
            shown.append((said.key, said.position))
            if isinstance(verdict, Accepted):
                self.taken += 1
                self.flooding.stored(said.key, now, of=peer)
            elif isinstance(verdict, NotAccepted) and verdict.why in ("gap", "refused"):
                is_complete = False
                self.flooding.note_gap(said.key)
        self.flooding.batch_processed(peer, batch, shown, now, is_complete=is_complete)


class Wires:
    """All sides, each linked with those that are named; a clock that jumps."""

    def __init__(self, *pairs: str) -> None:
        self.now = 0.0
        self.sides = {name: Side(name) for name in sorted({name for pair in pairs for name in pair})}
        self.messages: list[tuple[str, str, bytes]] = []
        self.dropped: deque[bool] = deque()
        for pair in pairs:
            self.link(*pair)

    def link(self, one: str, other: str) -> None:
        self.sides[one].flooding.connected(other, self.now)
        self.sides[other].flooding.connected(one, self.now)

    def settle(self, seconds: float = 10.0) -> None:
        until = self.now + seconds
        while self.now <= until:
            was_busy = False
            for name, side in self.sides.items():
                side.flooding.check(self.now)
                for peer, body in list(side.flooding.take_messages(self.now)):
                    was_busy = True
                    self.messages.append((name, peer, body))
                    if not (self.dropped and self.dropped.popleft()):
                        self.sides[peer].receive(name, body, self.now)
            if was_busy:
                continue
            deadlines = [min(side.flooding.next_deadline(), side.flooding.check_at()) for side in self.sides.values()]
            self.now = max(min(deadlines), self.now + 1e-6)
            if self.now > until:
                self.now = until
                break

    def repair_gaps(self) -> None:
        """What is done about once a second."""
        for side in self.sides.values():
            side.flooding.repair_gaps(self.now)


def positions(side: Side) -> dict[tuple[str, int], tuple[int, int]]:
    return dict(side.origins.positions())


def test_neighbours_are_level_after_they_met() -> None:
    wires = Wires()
    wires.sides = {name: Side(name) for name in "ab"}
    for number in range(40):
        wires.sides["a"].hold(links(f"x{number}", 1), 0.0)
        wires.sides["a"].hold(part(f"x{number}", 1), 0.0)
        wires.sides["b"].hold(links(f"y{number}", 1), 0.0)
    wires.link("a", "b")
    wires.settle()
    wires.repair_gaps()
    wires.settle()
    assert positions(wires.sides["a"]) == positions(wires.sides["b"])
    assert len(positions(wires.sides["a"])) == 120


def test_dropped_node_is_retracted_although_nothing_else_is_due() -> None:
    wires = Wires("ab")
    wires.sides["a"].hold(links("x", 1), wires.now)
    wires.settle()
    session = wires.sides["b"].flooding.session("a")
    assert session is not None and ("x", LINKS) in session.peer_has
    wires.sides["a"].origins.expire("x")
    wires.sides["a"].flooding.dropped("x", wires.now)
    wires.settle()
    assert ("x", LINKS) not in session.peer_has


def expire(wires: Wires, names: str) -> None:
    for name in names:
        wires.sides[name].origins.expire("x")
        wires.sides[name].flooding.dropped("x", wires.now)


def test_expired_node_is_requested_only_when_it_is_revived() -> None:
    wires = Wires("ab")
    giver, taker = wires.sides.values()
    for blob in (links("x", 1), load("x", 1, 0.5), part("x", 1)):
        giver.hold(blob, wires.now)
    wires.settle()
    expire(wires, "b")
    wires.link("a", "b")
    wires.settle()
    assert (positions(taker), taker.flooding.statistics()["wanted"]) == ({}, 0)
    taker.flooding.revive(["x"], wires.now)
    wires.settle()
    assert positions(taker) == positions(giver)


def test_revived_node_reaches_a_neighbour_whose_retraction_was_lost() -> None:
    wires = Wires("ab")
    giver, taker = wires.sides.values()
    giver.hold(links("x", 1), wires.now)
    wires.settle()
    expire(wires, "ab")
    wires.dropped.extend([False, True])
    wires.settle()
    for side in (giver, taker):
        assert side.origins.try_revive("x")
    giver.hold(links("x", 1), wires.now)
    wires.settle()
    assert positions(taker) == positions(giver)


def test_revived_node_is_requested_from_a_neighbour_that_had_no_reason_to_send_it() -> None:
    wires = Wires("ab")
    giver, taker = wires.sides.values()
    wires.settle()
    assert isinstance(giver.origins.take(links("x", 1), wires.now), Accepted)
    assert isinstance(taker.origins.take(links("x", 1), wires.now), Accepted)
    session = giver.flooding.session("b")
    assert session is not None
    session.knows(("x", LINKS), taker.origins.position(("x", LINKS)))  # by an offer that came before the push was due
    expire(wires, "b")
    wires.settle()
    taker.flooding.revive(["x"], wires.now)
    wires.settle()
    assert positions(taker) == positions(giver)


def test_tables_are_requested_from_a_neighbour_of_an_earlier_release_that_sends_only_the_links() -> None:
    wires = Wires("ab")
    giver, taker = wires.sides.values()
    wires.settle()
    giver.hold(links("x", 1), wires.now)
    for blob in (load("x", 1, 0.5), part("x", 1)):
        assert isinstance(giver.origins.take(blob, wires.now), Accepted)
    wires.settle()
    assert positions(taker) != positions(giver)
    wires.repair_gaps()
    wires.settle()
    assert positions(taker) == positions(giver)


def test_request_reaches_the_last_of_three_neighbours_if_two_do_not_answer() -> None:
    wires = Wires("az", "bz", "cz")
    for name in "abc":
        wires.sides[name].hold(links("x", 1), wires.now)
        wires.sides[name].gives = name == "c"
    wires.settle(5 * WANT_S)
    assert positions(wires.sides["z"]) == positions(wires.sides["c"])


def test_gateways_of_a_node_are_sent_before_its_tables_that_name_them() -> None:
    wires = Wires("ab")
    wires.sides["a"].hold(links("x", 1), wires.now)
    wires.settle()
    wires.messages.clear()
    changes = [part("x", 1), links("x", 2)]
    for blob in changes:
        wires.sides["a"].hold(blob, wires.now)
    wires.settle()
    batch = decode(wires.messages[0][2])
    assert isinstance(batch, Batch)
    assert list(batch.blobs) == changes[::-1]


@pytest.mark.parametrize("parts", [1, 40, 300])
@pytest.mark.parametrize("step", range(4))
def test_table_that_changes_while_neighbours_meet_needs_no_second_request(step: int, parts: int) -> None:
    wires = Wires()
    wires.sides = {name: Side(name) for name in "ab"}
    giver, taker = wires.sides.values()
    for blob in [links("x", 1), *(part("x", number) for number in range(1, parts + 1))]:
        giver.hold(blob, 0.0)
    wires.link("a", "b")
    for turn in range(4):
        for _, body in list(giver.flooding.take_messages(0.0)):
            taker.receive("a", body, 0.0)
        if turn == step:
            giver.hold(part("x", parts + 1), 0.0)
        for _, body in list(taker.flooding.take_messages(0.0)):
            giver.receive("b", body, 0.0)
    wires.settle(WANT_S / 2)
    assert positions(taker) == positions(giver)


def test_neighbour_that_held_nothing_when_they_met_is_waited_for_until_it_says_something() -> None:
    wires = Wires("ab")
    wires.settle(1.0)
    assert not wires.sides["a"].flooding.is_synchronized()
    wires.sides["b"].hold(links("x", 1), wires.now)
    wires.settle(1.0)
    assert wires.sides["a"].flooding.is_synchronized()


def test_lost_offers_are_waited_for_though_a_later_change_has_come() -> None:
    wires = Wires()
    wires.sides = {name: Side(name) for name in "ab"}
    wires.sides["b"].hold(links("x", 1), 0.0)
    wires.link("a", "b")
    near, far = wires.sides["a"].flooding, wires.sides["b"].flooding
    while (session := far.session("a")) is None or not session.in_flight:
        for _, body in near.take_messages(0.0):
            wires.sides["b"].receive("a", body, 0.0)
        for _, body in far.take_messages(0.0):
            if isinstance(decode(body), Greet):  # its first batch is lost
                wires.sides["a"].receive("b", body, 0.0)
    wires.sides["b"].hold(part("x", 1), 0.0)
    for _, body in far.take_messages(0.01):
        wires.sides["a"].receive("b", body, 0.01)
    assert not near.is_synchronized()
    wires.now = 0.01
    wires.settle()
    assert near.is_synchronized()


def test_node_that_joins_by_three_links_gets_the_whole_state_once() -> None:
    wires = Wires("ab", "bc", "ca")
    for number in range(60):
        wires.sides["a"].hold(links(f"x{number}", 1), 0.0)
    wires.settle()
    wires.sides["d"] = Side("d")
    wires.messages.clear()
    for neighbour in "abc":
        wires.link(neighbour, "d")
    wires.settle()
    assert len(positions(wires.sides["d"])) == 60
    blobs = 0
    for _, to, body in wires.messages:
        message = decode(body)
        if to == "d" and message is not None and hasattr(message, "blobs"):
            blobs += len(message.blobs)
    assert blobs == 60


def test_change_crosses_a_link_twice_update_and_acknowledgement() -> None:
    wires = Wires("ab")
    wires.settle()
    wires.messages.clear()
    wires.sides["a"].hold(links("x", 1), wires.now)
    wires.settle()
    assert [(of, to) for of, to, _ in wires.messages] == [("a", "b"), ("b", "a")]


def test_two_updates_that_cross_acknowledge_each_other() -> None:
    wires = Wires("ab")
    wires.settle()
    wires.messages.clear()
    wires.sides["a"].hold(links("x", 1), wires.now)
    wires.sides["b"].hold(links("x", 1), wires.now)
    wires.now += 0.01
    crossing = [(name, *sent) for name in "ab" for sent in wires.sides[name].flooding.take_messages(wires.now)]
    for name, peer, body in crossing:
        wires.sides[peer].receive(name, body, wires.now)
    wires.settle()
    assert len(crossing) == 2
    assert wires.messages == []


def test_update_is_never_sent_back() -> None:
    wires = Wires("ab", "bc")
    wires.settle()
    wires.messages.clear()
    wires.sides["a"].hold(links("x", 1), wires.now)
    wires.settle()
    carried = [(of, to) for of, to, body in wires.messages if getattr(decode(body), "blobs", ())]
    assert carried == [("a", "b"), ("b", "c")]


def test_changes_that_follow_each_other_fast_cross_a_slow_link_once() -> None:
    wires = Wires("ab")
    wires.settle()
    wires.messages.clear()
    for sequence in range(1, 15):
        wires.sides["a"].hold(links("x", sequence), wires.now)
    wires.settle()
    blobs = [blob for _, _, body in wires.messages for blob in getattr(decode(body), "blobs", ())]
    assert len(blobs) == 1
    assert wires.sides["b"].origins.position(("x", LINKS))[1] == 14


def test_greeting_whose_answer_is_lost_is_answered_again_also_by_who_has_nothing_to_say() -> None:
    wires = Wires("ab", "bc")
    wires.dropped.extend([True, False, False, False, False, True])
    wires.sides["a"].hold(links("x", 1), 0.0)
    wires.settle()
    assert positions(wires.sides["c"]) == positions(wires.sides["a"])


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.lists(st.booleans(), max_size=40))
def test_whatever_is_lost_neighbours_become_level(lost: list[bool]) -> None:
    wires = Wires("ab", "bc")
    wires.dropped.extend(lost)
    wires.sides["a"].hold(links("x", 1), 0.0)
    for sequence in range(1, 6):
        wires.sides["a"].hold(part("x", sequence, [("interest", str(sequence), b"1")]), 0.0)
    wires.settle(60.0)
    for _ in range(3):
        wires.repair_gaps()
        wires.settle(10.0)
    assert positions(wires.sides["c"]) == positions(wires.sides["a"])


def test_who_was_asked_and_is_silent_is_passed_over() -> None:
    wires = Wires()
    wires.sides = {name: Side(name) for name in "abc"}
    for name in "ab":
        wires.sides[name].hold(links("x", 1), 0.0)
    wires.link("a", "c")
    wires.link("b", "c")
    wires.sides["a"].gives = False
    wires.settle()
    assert wires.sides["c"].origins.position(("x", LINKS))[1] == 1


def test_neighbour_that_has_started_again_is_told_everything_again() -> None:
    wires = Wires("ab")
    wires.sides["a"].hold(links("x", 1), 0.0)
    wires.settle()
    wires.sides["b"] = Side("b")
    wires.sides["b"].numbers = iter(range(900_000, 1 << 40))
    wires.sides["b"].flooding.connected("a", wires.now)
    wires.settle()
    assert wires.sides["b"].origins.position(("x", LINKS))[1] == 1


def test_what_belongs_to_another_session_is_dropped_and_counted() -> None:
    wires = Wires("ab")
    wires.settle()
    wires.sides["a"].hold(links("x", 1), wires.now)
    wires.now += 0.01
    late = list(wires.sides["a"].flooding.take_messages(wires.now))
    wires.link("a", "b")
    wires.settle()
    held = positions(wires.sides["b"])
    wires.sides["b"].receive("a", late[0][1], wires.now)
    assert wires.sides["b"].flooding.strays == 1
    assert positions(wires.sides["b"]) == held


def test_refused_announcement_is_acknowledged_so_that_nobody_sends_it_for_ever() -> None:
    wires = Wires()
    wires.sides = {"a": Side("a", recognise=recognise_all), "b": Side("b")}
    wires.link("a", "b")
    wires.settle()
    wires.messages.clear()
    wires.sides["a"].hold(links(STRANGER, 1), wires.now)
    wires.settle(30.0)
    assert len(wires.messages) == 2
    assert wires.sides["b"].origins.refusals["wrong_token"] == 1


@given(st.binary(max_size=300))
def test_garbage_of_a_neighbour_is_counted_and_raises_nothing(body: bytes) -> None:
    wires = Wires("ab")
    wires.sides["a"].receive("b", body, 0.0)


def test_state_of_a_newcomer_reaches_those_who_missed_the_beginning() -> None:
    wires = Wires("ab")
    wires.settle()
    wires.sides["a"].hold(links("x", 1), wires.now)
    for sequence in range(1, 4):
        wires.sides["a"].hold(part("x", sequence, floor=2), wires.now)
    wires.settle()
    wires.repair_gaps()
    wires.settle()
    assert wires.sides["b"].origins.position(("x", STATE))[1] == 3


@pytest.mark.slow
def test_neighbour_that_offers_without_end_leaves_room_for_what_others_offer() -> None:
    wires = Wires("ab", "ac")
    wires.settle(1.0)
    flooding = wires.sides["a"].flooding

    def offer(peer: str, *rows: Row) -> None:
        side = wires.sides[peer].flooding.session("a")
        assert side is not None
        body = msgspec.msgpack.encode(Batch(side.own_number, side.peer_number, 1_000, (), rows))
        batch = flooding.received(peer, body, wires.now)
        assert batch is not None
        flooding.batch_processed(peer, batch, (), wires.now, is_complete=True)

    for number in range(MAX_HAS // MAX_ROWS + 2):
        offer("b", *((f"{number}-{row}", LINKS, 1, 1) for row in range(MAX_ROWS)))
    before = flooding.statistics()["wanted"]
    assert before <= MAX_HAS
    offer("c", ("d", LINKS, 1, 1))
    assert flooding.statistics()["wanted"] == before + 1


def hold_log(side: Side, first: int, last: int, *, floor: int = 1) -> None:
    """The log of node x from one part on."""
    side.hold(links("x", 1), 0.0)
    for sequence in range(first, last + 1):
        verdict = side.origins.take(part("x", sequence, floor=floor), 0.0, starts={"x": first})
        assert isinstance(verdict, Accepted)
        side.flooding.stored(("x", STATE), 0.0)


def parts(side: Side) -> list[int]:
    return [position[1] for position, _ in side.origins.after(("x", STATE), (0, 0))[0]]


@pytest.mark.parametrize("honest", ["b", "z"])
def test_who_gives_only_the_end_of_a_log_does_not_hide_the_rest(honest: str) -> None:
    wires = Wires()
    wires.sides = {name: Side(name) for name in ("a", "m", "n", honest)}
    for liar in "mn":
        hold_log(wires.sides[liar], 3, 3)
    hold_log(wires.sides[honest], 1, 3)
    for other in ("m", "n", honest):
        wires.link("a", other)
        wires.settle(1.0)
    assert parts(wires.sides["a"]) == [3]
    for _ in range(10):
        wires.repair_gaps()
        wires.settle(1.0)
    assert parts(wires.sides["a"]) == [1, 2, 3]


def test_a_log_whose_beginning_is_needed_no_longer_is_asked_of_nobody_else() -> None:
    wires = Wires()
    wires.sides = {name: Side(name) for name in "abc"}
    for name in "bc":
        hold_log(wires.sides[name], 5, 9, floor=5)
    for name in "bc":
        wires.link("a", name)
        wires.settle(1.0)
    for _ in range(10):
        wires.repair_gaps()
        wires.settle(1.0)
    assert parts(wires.sides["a"]) == [5, 6, 7, 8, 9]
    assert wires.sides["a"].taken == 6


def test_where_nobody_has_the_beginning_of_a_log_it_is_asked_for_seldom() -> None:
    wires = Wires()
    wires.sides = {name: Side(name) for name in "am"}
    hold_log(wires.sides["m"], 3, 3)
    wires.link("a", "m")
    for _ in range(100):
        wires.repair_gaps()
        wires.settle(1.0)
    assert parts(wires.sides["a"]) == [3]
    assert wires.sides["a"].taken <= 2 + 100 / HOLE_S
