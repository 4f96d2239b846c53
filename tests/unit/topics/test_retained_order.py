"""The order of retained values: of one node, and of several that are cut off and meet again."""

from __future__ import annotations

import random
from math import inf

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.routing.replicas import StateLog
from majula.routing.settings import RouterSettings
from majula.tables.mesh import mesh_key
from majula.topics import retained_order
from majula.topics.retained import ENTRY_BYTES, REMOVAL, RetainedValue
from majula.topics.retained_order import ADOPT_S, HERE, REMOVAL_S, RESTORED_S, Proposal, RetainedChanges, RetainedOrder
from majula.wire.frames import encode_frame
from majula.wire.headers import RETAINED, Publish
from tests.unit.topics.retained_values import WALL, frame

DAY_S = 86_400


def record(topic: str, sequence: int, node: str, text: bytes = b"x") -> bytes:
    return msgspec.msgpack.encode(RetainedValue(sequence, node, frame(topic, text)))


def removal(sequence: int, node: str) -> bytes:
    return msgspec.msgpack.encode(RetainedValue(sequence, node, b""))


class Keeper:
    """One node: its order, and the two tables that are made of it.

    Args:
        former: the table of its topic manager's former life.
        saved, ages_s: what its file has.
    """

    def __init__(
        self, node: str = "n1", *, limit_bytes: int = 1 << 20, former: dict[str, bytes] | None = None, saved=None, ages_s=None
    ) -> None:
        self.node = node
        self.order = RetainedOrder(node, limit_bytes=limit_bytes)
        self.here: dict[str, bytes] = dict(former or {})
        self.told: dict[str, bytes] = {}
        self.mesh: dict[str, bytes] = {}
        self.now = 0.0
        self.take(self.order.load(self.here))
        self.take(self.order.restore(saved or {}, ages_s or {}, 0.0))
        self.take(self.order.begin(0.0))

    def take(self, changes: RetainedChanges) -> None:
        for table, difference in ((self.here, changes.here), (self.told, changes.node)):
            for key, value in difference.items():
                if value is None:
                    table.pop(key, None)
                else:
                    table[key] = value

    def put(self, topic: str, text: bytes = b"x", wall_us: int = WALL) -> bool:
        changes = self.order.put(topic, frame(topic, text), self.now, wall_us)
        if changes is not None:
            self.take(changes)
        return changes is not None

    def remove(self, topic: str, wall_us: int = WALL) -> None:
        self.take(self.order.remove(topic, self.now, wall_us))

    def hears(self, entries: dict[str, bytes], removed: tuple[str, ...] = (), wall_us: int = WALL) -> None:
        self.take(self.order.mesh_changed(entries, removed, self.now, wall_us))

    def sees(self, others: list[Keeper], wall_us: int = WALL) -> None:
        """What these announce is what can be reached now."""
        mesh = {mesh_key(other.node, key): value for other in others for key, value in other.told.items()}
        changed = {key: value for key, value in mesh.items() if self.mesh.get(key) != value}
        removed = tuple(key for key in self.mesh if key not in mesh)
        self.mesh = mesh
        self.hears(changed, removed, wall_us)

    def waits(self, seconds: float, wall_us: int = WALL) -> None:
        self.now += seconds
        self.take(self.order.timer(self.now, wall_us))

    def values(self) -> dict[str, bytes]:
        return {key: value for key, value in self.here.items() if not key.startswith(REMOVAL)}


def far(node: str, topic: str, value: bytes, *, is_removal: bool = False) -> dict[str, bytes]:
    return {mesh_key(node, HERE): b"", mesh_key(node, REMOVAL + topic if is_removal else topic): value}


def settle(keepers: list[Keeper], cuts: set[frozenset[str]] = frozenset(), wall_us: int = WALL) -> None:  # type: ignore[assignment]
    """Everybody hears of everybody that it reaches until nothing changes, the waits for adoption included."""
    for _ in range(6):
        for _ in range(6):
            for keeper in keepers:
                keeper.sees([k for k in keepers if k is not keeper and frozenset((k.node, keeper.node)) not in cuts], wall_us)
        for keeper in keepers:
            keeper.waits(ADOPT_S * 1.01, wall_us)


# --- one node


def test_values_beyond_the_limit_are_refused() -> None:
    cost = ENTRY_BYTES + 200
    keeper = Keeper(limit_bytes=2 * cost)
    assert keeper.put("a", b"x" * 100)
    assert not keeper.put("b", b"x" * 700)
    assert keeper.put("b", b"x" * 100)
    assert keeper.put("a", b"x" * 50), "a smaller value in place of a larger one has room"


def test_removing_makes_room() -> None:
    keeper = Keeper(limit_bytes=2 * ENTRY_BYTES)
    assert keeper.put("a", b"x" * 100)
    assert not keeper.put("b", b"x" * 100)
    keeper.remove("a")
    assert keeper.put("b", b"x" * 100)


def test_regained_values_count_against_the_limit() -> None:
    first = Keeper()
    first.put("a", b"x" * 100)
    second = RetainedOrder("n1", limit_bytes=2 * ENTRY_BYTES)
    second.load(first.here)
    assert second.size_bytes == first.order.size_bytes
    assert second.put("b", frame("b", b"x" * 100), 0.0, WALL) is None


def test_recovered_table_can_be_taken_over_in_parts() -> None:
    first = Keeper()
    for number in range(10):
        first.put(f"t{number}", wall_us=WALL + number)
        if number % 2:
            first.remove(f"t{number}")
    second = RetainedOrder("n1")
    for key, value in first.here.items():
        assert second.load({key: value}).here == {}
    assert second.statistics() == first.order.statistics()
    assert sorted(second.topics()) == sorted(first.order.topics())


def test_later_publish_wins_though_the_clock_went_back() -> None:
    keeper = Keeper()
    keeper.put("a", b"old", WALL)
    keeper.put("a", b"new", WALL - 3_600_000_000)
    assert keeper.order.size_of("a") == len(keeper.here["a"])
    sequence, _, kept = msgspec.msgpack.decode(keeper.here["a"])
    assert (sequence, kept) == (WALL + 1, frame("a", b"new"))


@pytest.mark.parametrize("former", [{}, {f"{REMOVAL}a": removal(WALL - 9, "n1")}], ids=["restarted", "cut off"])
def test_removal_also_removes_an_earlier_value_that_comes_later(former: dict[str, bytes]) -> None:
    keeper = Keeper(former=former)
    keeper.remove("a")
    keeper.hears(far("n2", "a", record("a", WALL - 5, "n2")))
    assert keeper.values() == {}
    assert keeper.told[f"{REMOVAL}a"] == removal(WALL, "n1")


def test_node_that_is_alone_announces_only_that_it_is_here() -> None:
    keeper = Keeper()
    keeper.put("a")
    assert set(keeper.told) == {HERE}
    keeper.hears({mesh_key("n2", HERE): b""})
    assert set(keeper.told) == {HERE, "a"}


# --- several


def test_value_of_another_node_is_here_and_not_announced_again() -> None:
    keeper = Keeper()
    keeper.hears(far("n2", "a", record("a", WALL, "n2")))
    assert keeper.here == {"a": record("a", WALL, "n2")}
    assert set(keeper.told) == {HERE}


def test_newer_value_of_another_node_replaces_the_own_one_everywhere() -> None:
    keeper = Keeper()
    keeper.put("a")
    keeper.hears(far("n2", "a", record("a", WALL + 5, "n2")))
    assert keeper.here["a"] == record("a", WALL + 5, "n2")
    assert "a" not in keeper.told


def test_older_value_of_another_node_changes_nothing() -> None:
    keeper = Keeper()
    keeper.put("a")
    mine = keeper.here["a"]
    keeper.hears(far("n2", "a", record("a", WALL - 5, "n2")))
    assert keeper.here["a"] == keeper.told["a"] == mine


def test_what_is_published_after_a_value_was_seen_wins_however_slow_the_clock() -> None:
    keeper = Keeper()
    keeper.hears(far("n2", "a", record("a", WALL + 3_600_000_000, "n2")))
    keeper.put("a", b"mine", WALL)
    assert frame("a", b"mine") in keeper.here["a"]
    assert keeper.told["a"] == keeper.here["a"]


def test_removal_at_another_node_removes_the_value_here() -> None:
    keeper = Keeper()
    keeper.put("a")
    keeper.hears(far("n2", "a", removal(WALL + 5, "n2"), is_removal=True))
    assert keeper.values() == {}
    assert set(keeper.told) == {HERE}


def test_older_value_that_comes_back_meets_the_removal() -> None:
    keeper = Keeper()
    keeper.put("a")
    keeper.remove("a")
    keeper.hears(far("n2", "a", record("a", WALL - 5, "n2")))
    assert keeper.values() == {}
    assert set(keeper.told) == {HERE, f"{REMOVAL}a"}


@pytest.mark.parametrize("days", [3, 89])
def test_laptop_that_slept_for_days_brings_no_removed_value_back(days: int) -> None:
    server, laptop = Keeper("n1"), Keeper("n2")
    server.put("alarm")
    laptop.put("stays")
    settle([server, laptop])
    server.sees([])
    server.remove("alarm")
    later = WALL + days * DAY_S * 1_000_000
    server.waits(days * DAY_S, later)
    settle([laptop], wall_us=later)  # its monotonic clock has stood still, and it adopts the value before it has a link
    settle([server, laptop], wall_us=later)
    assert set(server.values()) == set(laptop.values()) == {"stays"}


def test_removal_is_adopted_when_a_node_of_an_earlier_release_forgets_it_after_a_day() -> None:
    keeper, later = Keeper(), WALL + 2 * DAY_S * 1_000_000
    keeper.hears(far("n2", "a", removal(WALL, "n2"), is_removal=True))
    keeper.waits(2 * DAY_S, later)
    keeper.hears({}, (mesh_key("n2", f"{REMOVAL}a"),), later)
    keeper.waits(ADOPT_S, later)
    assert set(keeper.told) == {HERE, f"{REMOVAL}a"}


def test_oldest_removals_give_way_to_values_and_the_newest_stay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retained_order, "REMOVAL_BYTES", 1 << 16)
    keeper = Keeper(limit_bytes=1 << 16)
    for number in range(200):
        keeper.remove(f"t{number}")
    assert len(keeper.here) == 200
    assert keeper.put("large", b"x" * 65_000)
    forgotten = keeper.order.statistics()["retained_removals_forgotten"]
    assert 0 < forgotten < 100
    assert set(keeper.here) == {"large", *(f"{REMOVAL}t{number}" for number in range(forgotten, 200))}


@pytest.mark.slow
def test_removals_do_not_make_a_log_longer_than_other_nodes_hold(monkeypatch: pytest.MonkeyPatch) -> None:
    scale = 16
    monkeypatch.setattr(retained_order, "REMOVAL_BYTES", retained_order.REMOVAL_BYTES // scale)
    held_bytes = RouterSettings(node_id="n1", boot_epoch=1, version="1").origin_bytes // scale
    keeper, log = Keeper(), StateLog()
    keeper.hears({mesh_key("n2", HERE): b""})
    log.is_complete = True
    log.put("interest", "stays", b"")
    sizes: list[int] = []
    for number in range(15_000):
        for key, value in keeper.order.remove(f"{'long' * 100}.{number}", 0.0, WALL).node.items():
            log.put("retained", key, value)
        if number % 100 == 0:
            sizes += [len(part.payload) for part in log.take_parts(is_forced=False)]
            assert sum(sizes[log.floor - 1 :]) < held_bytes


def test_removal_is_forgotten_after_90_days() -> None:
    keeper = Keeper()
    keeper.put("a")
    keeper.remove("a")
    later = WALL + int(REMOVAL_S * 1e6) + 2
    keeper.waits(REMOVAL_S, later)
    assert keeper.here == {}
    keeper.hears(far("n2", "a", removal(WALL + 1, "n1"), is_removal=True), wall_us=later)
    assert keeper.here == {}, "nor taken back from a node that still remembers it"


@pytest.mark.parametrize("restarts", [False, True])
def test_step_of_the_clock_forgets_no_removal_early(restarts: bool) -> None:
    keeper, corrected = Keeper(), WALL + 14 * int(REMOVAL_S * 1e6)
    keeper.put("a")
    keeper.remove("a")
    keeper = Keeper(former=keeper.here) if restarts else keeper
    keeper.hears({}, wall_us=corrected)
    keeper.waits(REMOVAL_S - 1, corrected)
    keeper.hears(far("n2", "a", record("a", WALL - 5, "n2")), wall_us=corrected)
    assert keeper.values() == {}


def test_removal_from_a_clock_that_is_weeks_behind_holds_everywhere_and_is_forgotten_everywhere() -> None:
    behind, right, late = Keeper("n1"), Keeper("n2"), Keeper("n3")
    today = WALL + 14 * int(REMOVAL_S * 1e6)
    behind.put("a")
    settle([behind, right, late], wall_us=today)
    behind.remove("a")
    settle([behind, right], wall_us=today)
    assert right.values() == {}
    for keepers in ([behind, right], [behind, right, late], [behind, right, late], [behind, right, late]):
        settle(keepers, wall_us=today)
        assert [keeper.values() for keeper in keepers] == [{}] * len(keepers)
        for keeper in keepers:
            keeper.waits(REMOVAL_S / 2, today)
    assert behind.here == right.here == late.here == {}


def test_newest_removals_are_remembered_whatever_the_order_in_which_they_come(monkeypatch: pytest.MonkeyPatch) -> None:
    cost = ENTRY_BYTES + len("t30") + len(removal(WALL, "n2"))
    monkeypatch.setattr(retained_order, "REMOVAL_BYTES", 10 * cost)
    numbers = list(range(10, 50))
    random.Random(3).shuffle(numbers)
    keeper = Keeper(limit_bytes=10 * cost)
    for number in numbers:
        keeper.hears(far("n2", f"t{number}", removal(WALL + number, "n2"), is_removal=True))
    assert set(keeper.here) == {f"{REMOVAL}t{number}" for number in range(40, 50)}
    assert keeper.order.statistics()["retained_removals_forgotten"] == 30


@pytest.mark.slow
def test_a_hundred_thousand_removed_values_stay_removed_when_their_node_comes_back() -> None:
    keeper = Keeper()
    topics = [f"door.{number}" for number in range(100_000)]
    removed = removal(WALL + 5, "n2")
    keeper.hears({mesh_key("n2", REMOVAL + topic): removed for topic in topics})
    keeper.hears({mesh_key("n3", topic): record(topic, WALL, "n3") for topic in (topics[0], topics[-1])})
    assert keeper.values() == {}
    assert keeper.order.statistics()["retained_removals"] == 100_000


def test_a_node_that_stores_no_values_can_remove_those_of_others() -> None:
    keeper = Keeper(limit_bytes=0)
    keeper.hears(far("n2", "a", record("a", WALL, "n2")))
    keeper.remove("a")
    assert set(keeper.told) == {HERE, f"{REMOVAL}a"}


def test_thousands_of_removals_are_forgotten_in_portions() -> None:
    keeper = Keeper()
    for number in range(2_500):
        keeper.put(f"t{number}")
        keeper.remove(f"t{number}")
    later = WALL + int(REMOVAL_S * 1e6) + 10_000
    while keeper.order.next_deadline() < inf:
        keeper.waits(keeper.order.next_deadline() - keeper.now, later)
    assert keeper.here == {}


def test_value_that_has_no_room_is_taken_when_there_is_room() -> None:
    keeper = Keeper(limit_bytes=2 * ENTRY_BYTES)
    keeper.put("a", b"x" * 100)
    keeper.hears(far("n2", "b", record("b", WALL, "n2", b"y" * 100)))
    assert set(keeper.here) == {"a"}
    assert keeper.order.statistics()["retained_without_room"] == 1
    keeper.remove("a")
    assert keeper.values() == {"b": record("b", WALL, "n2", b"y" * 100)}


def warnings(keeper: Keeper) -> str:
    return "\n".join(one.text for one in keeper.order.findings())


def test_refusal_is_a_finding_until_that_value_would_fit() -> None:
    keeper = Keeper(limit_bytes=10_000)
    assert keeper.put("a", bytes(6_000)) and not warnings(keeper)
    assert not keeper.put("b", bytes(6_000))
    assert keeper.put("small")
    assert "of 10,000 bytes, so new ones are refused" in warnings(keeper)
    keeper.remove("a")
    assert not warnings(keeper)
    assert keeper.put("a", bytes(6_000)) and not warnings(keeper)


def test_refusal_ends_when_its_topic_has_a_later_value() -> None:
    keeper = Keeper(limit_bytes=10_000)
    assert keeper.put("a", bytes(6_000)) and not keeper.put("b", bytes(6_000))
    assert keeper.put("b") and not warnings(keeper)


def test_full_table_is_a_finding_after_a_restart_and_under_a_lowered_limit() -> None:
    first = Keeper(limit_bytes=10_000)
    assert not all(first.put(f"t{number}") for number in range(100))
    assert "refused" in warnings(Keeper(limit_bytes=10_000, former=first.here))
    assert "refused" in warnings(Keeper(limit_bytes=5_000, former=first.here))
    assert not warnings(Keeper(limit_bytes=11_000, former=first.here))


@pytest.mark.parametrize("limit_bytes", [0, 1_000])
def test_value_beyond_the_whole_limit_is_no_finding(limit_bytes: int) -> None:
    keeper = Keeper(limit_bytes=limit_bytes)
    assert not keeper.put("a", bytes(2_000)) and not warnings(keeper)


def test_node_without_retained_values_does_not_miss_those_of_others() -> None:
    keeper = Keeper(limit_bytes=0)
    keeper.hears(far("n2", "a", record("a", WALL, "n2")))
    assert not warnings(keeper)


def test_all_missing_values_of_other_nodes_come_when_there_is_room_and_then_the_timer_rests() -> None:
    keeper = Keeper(limit_bytes=100_000)
    assert keeper.put("large", bytes(99_600))
    for number in range(300):
        size = 200_000 if number < 100 else 1
        keeper.hears(far("n2", f"t{number}", record(f"t{number}", WALL, "n2", bytes(size))))
    assert "300 of other nodes are missing here" in warnings(keeper)
    keeper.remove("large")
    for _ in range(10):
        if keeper.order.next_deadline() < keeper.now + 1:
            keeper.waits(0.1)
    assert len(keeper.values()) == 200 and "so 100 of other nodes are missing here" in warnings(keeper)
    assert keeper.order.next_deadline() > keeper.now + 1


def test_value_that_is_outdated_goes_though_the_newer_one_has_no_room() -> None:
    keeper = Keeper(limit_bytes=2 * ENTRY_BYTES)
    keeper.put("a", b"old")
    keeper.hears(far("n2", "a", record("a", WALL + 5, "n2", b"y" * 1_000)))
    assert keeper.values() == {}


def test_smallest_reachable_node_adopts_what_nobody_keeps_any_more() -> None:
    keepers = [Keeper("n1"), Keeper("n2"), Keeper("n3")]
    keepers[2].put("a")
    settle(keepers)
    assert ["a" in keeper.told for keeper in keepers] == [False, False, True]
    settle(keepers[:2])
    assert ["a" in keeper.told for keeper in keepers[:2]] == [True, False]


def test_next_node_adopts_what_the_smallest_does_not_have() -> None:
    one, two = Keeper("n1", limit_bytes=100), Keeper("n2")
    two.hears(far("n3", "a", record("a", WALL, "n3")))
    two.hears({}, (mesh_key("n3", "a"), mesh_key("n3", HERE)))
    settle([one, two])
    assert "a" in two.told


@pytest.mark.parametrize(("other", "goes_on"), [("n1", False), ("n3", True), ("n4", False)])
def test_of_two_that_keep_the_same_the_publisher_goes_on_else_the_smaller_one(other: str, goes_on: bool) -> None:
    adopter, publisher = Keeper("n2"), Keeper("n4")
    publisher.put("a")
    value = publisher.here["a"]
    settle([adopter, publisher])
    settle([adopter])
    adopter.hears(far(other, "a", value))
    publisher.hears(far("n1", "a", value))
    assert ("a" in adopter.told, "a" in publisher.told) == (goes_on, True)
    assert adopter.here["a"] == value


def test_node_that_restarts_empty_gets_its_values_back() -> None:
    keepers = [Keeper("n1"), Keeper("n2")]
    keepers[0].put("a")
    keepers[0].put("b")
    keepers[0].remove("b")
    settle(keepers)
    settle(keepers[1:])
    again = Keeper("n1")
    settle([again, keepers[1]])
    assert again.here == keepers[1].here
    assert set(again.here) == {"a", f"{REMOVAL}b"}


def test_restarted_topic_manager_keeps_what_was_published_here_and_remembers_removals() -> None:
    keeper = Keeper()
    keeper.put("a")
    keeper.put("b")
    keeper.remove("b")
    next_life = Keeper(former=keeper.here)
    next_life.hears({mesh_key("n2", HERE): b""})
    assert set(next_life.told) == {HERE, "a", f"{REMOVAL}b"}
    next_life.put("a", b"after", WALL - 5)
    assert msgspec.msgpack.decode(next_life.here["a"])[0] > msgspec.msgpack.decode(keeper.here["a"])[0]


@pytest.mark.parametrize(
    ("topic", "value"),
    [
        ("a", b"\xc1"),
        ("a", b""),
        ("a", msgspec.msgpack.encode([WALL, "n2"])),
        ("a", record("a", 0, "n2")),
        ("a", record("a", 1 << 62, "n2")),
        ("a", record("a", WALL + 20 * 365 * 86_400 * 1_000_000, "n2")),
        ("a", record("a", WALL, "")),
        ("a", record("b", WALL, "n2")),
        ("$SYS.a", record("$SYS.a", WALL, "n2")),
        ("x" * 300, record("x" * 300, WALL, "n2")),
        ("a", msgspec.msgpack.encode(RetainedValue(WALL, "n2", b"no frame"))),
        ("a", msgspec.msgpack.encode(RetainedValue(WALL, "n2", frame("a") * 2))),
        ("a", msgspec.msgpack.encode(RetainedValue(WALL, "n2", frame("a")[:-1]))),
        ("a", msgspec.msgpack.encode(RetainedValue(WALL, "n2", frame("a", flags=0)))),
        ("a", msgspec.msgpack.encode(RetainedValue(WALL, "n2", frame("a", queue="q")))),
        ("a", msgspec.msgpack.encode(RetainedValue(WALL, "n2", encode_frame(Publish("a", flags=RETAINED), b"cut")))),
        (f"{REMOVAL}a", record("a", WALL, "n2")),
    ],
)
def test_what_no_node_would_say_is_counted_and_changes_nothing(topic: str, value: bytes) -> None:
    keeper = Keeper()
    keeper.put("b")
    before = dict(keeper.here)
    keeper.hears({mesh_key("n2", topic): value})
    assert keeper.here == before
    assert keeper.order.unreadable == 1


def test_a_clock_that_begins_at_1970_takes_what_others_keep() -> None:
    keeper = Keeper()
    keeper.hears({mesh_key("n2", "a"): record("a", WALL, "n2")}, wall_us=5_000_000)
    assert keeper.here == {"a": record("a", WALL, "n2")}


@given(st.binary(max_size=60), st.text(max_size=5))
def test_no_bytes_of_another_node_raise(value: bytes, key: str) -> None:
    Keeper().hears({f"n2\n{key}": value, key: value}, (key,))


NODES = ("n1", "n2", "n3")
STEP = st.one_of(
    st.tuples(st.just("put"), st.sampled_from(NODES), st.sampled_from("abc")),
    st.tuples(st.just("remove"), st.sampled_from(NODES), st.sampled_from("abc")),
    st.tuples(st.just("cut"), st.sampled_from(NODES), st.sampled_from(NODES)),
    st.tuples(st.just("hear"), st.sampled_from(NODES), st.just("")),
    st.tuples(st.just("wait"), st.sampled_from(NODES), st.just("")),
    st.tuples(st.just("restart"), st.sampled_from(NODES), st.just("")),
    st.tuples(st.just("manager"), st.sampled_from(NODES), st.just("")),
)


@given(st.lists(STEP, max_size=40))
def test_nodes_agree_once_they_reach_each_other_and_each_record_is_kept_once(steps: list[tuple[str, str, str]]) -> None:
    keepers = {node: Keeper(node) for node in NODES}
    cuts: set[frozenset[str]] = set()
    for number, (what, node, more) in enumerate(steps):
        keeper = keepers[node]
        match what:
            case "put":
                keeper.put(more, str(number).encode())
            case "remove":
                keeper.remove(more)
            case "cut":
                cuts ^= {frozenset((node, more))}
            case "hear":
                keeper.sees([k for k in keepers.values() if k is not keeper and frozenset((k.node, node)) not in cuts])
            case "wait":
                keeper.waits(ADOPT_S)
            case "restart":
                keepers[node] = Keeper(node)
            case "manager":
                keepers[node] = Keeper(node, former=keeper.here)
    all_of_them = [*keepers.values()]
    settle(all_of_them)
    first = all_of_them[0].here
    for keeper in all_of_them:
        assert keeper.here == first
    told = [key for keeper in all_of_them for key in keeper.told if key != HERE]
    assert sorted(told) == sorted(first)


def propose(keeper: Keeper, sequence: int, text: bytes, *, is_informed: bool = True) -> None:
    keeper.take(keeper.order.put("a", frame("a", text), 0.0, WALL, Proposal(sequence, is_informed)))


def test_values_keep_the_places_that_their_gateways_chose_also_if_they_come_late_or_again() -> None:
    keeper = Keeper()
    for sequence in (7, 5, 7):
        propose(keeper, sequence, b"%d" % sequence)
    keeper.take(keeper.order.remove("a", 0.0, WALL, Proposal(6, True)))
    assert keeper.here == {"a": record("a", 7, "n1", b"7")}


def test_the_second_of_two_values_with_one_place_gets_a_later_one() -> None:
    keeper = Keeper()
    propose(keeper, 7, b"first")
    propose(keeper, 7, b"second")
    assert keeper.here == {"a": record("a", WALL, "n1", b"second")}


def test_values_of_a_gateway_that_had_no_table_yet_win_in_their_order_though_its_clock_is_behind() -> None:
    keeper = Keeper(former={"a": record("a", WALL + 50, "n2")})
    propose(keeper, 1, b"first", is_informed=False)
    propose(keeper, 2, b"second")
    assert keeper.here == {"a": record("a", WALL + 52, "n1", b"second")}


# --- records from the file


def test_later_record_wins_between_the_file_and_the_gateways() -> None:
    former = {"a": record("a", 2, "n1"), "b": record("b", 1, "n1"), REMOVAL + "c": removal(2, "n1"), "d": record("d", 1, "n1")}
    saved = {"a": record("a", 1, "n1"), "b": record("b", 2, "n1"), "c": record("c", 1, "n1"), REMOVAL + "d": removal(2, "n1")}
    kept = {"a": former["a"], "b": saved["b"], REMOVAL + "c": removal(2, "n1"), REMOVAL + "d": removal(2, "n1")}
    assert Keeper(former=former, saved=saved).here == kept


def test_later_value_and_removal_of_another_node_win_over_the_file() -> None:
    keeper = Keeper(saved={topic: record(topic, WALL, "n1") for topic in "abc"})
    keeper.hears(far("n2", "a", record("a", WALL + 1, "n2")) | far("n2", "b", removal(WALL + 1, "n2"), is_removal=True))
    assert keeper.values() == {"a": record("a", WALL + 1, "n2"), "c": record("c", WALL, "n1")}
    assert keeper.told.keys() == {HERE, "c"}


def test_new_value_wins_over_the_file_although_the_clock_has_gone_back() -> None:
    keeper = Keeper(saved={"a": record("a", WALL, "n1", b"old")})
    keeper.put("a", b"new", wall_us=1)
    assert keeper.here == {"a": record("a", WALL + 1, "n1", b"new")}


def test_file_is_restored_whatever_its_age_and_the_limit() -> None:
    saved = {"a": record("a", 1, "n1"), "b": record("b", 1, "n2")}
    keeper = Keeper(limit_bytes=1, saved=saved)
    keeper.waits(1_000 * DAY_S)
    assert keeper.here == saved


def test_file_gives_no_value_of_a_node_that_may_not_publish_it() -> None:
    order = RetainedOrder("n1")
    order.may_publish = lambda node, topic: topic == "a"
    assert order.restore({topic: record(topic, 1, "n2") for topic in "ab"}, {}, 0.0).here.keys() == {"a"}


def test_days_of_a_removal_before_the_restart_count() -> None:
    saved = {REMOVAL + topic: removal(1, "n1") for topic in "ab"}
    keeper = Keeper(saved=saved, ages_s={REMOVAL + "a": 89 * DAY_S})
    keeper.waits(DAY_S - 1_000)
    assert keeper.here == saved
    keeper.waits(1_000)
    assert keeper.here.keys() == {REMOVAL + "b"}


def test_restored_value_of_another_node_is_not_announced_before_its_publisher_could_be_heard() -> None:
    """Its publisher may seal it, and this node would announce it by its own rules."""
    saved = {topic: record(topic, 1, "n3") for topic in "abc"}
    keeper = Keeper(saved=saved)
    keeper.waits(3_600)
    keeper.hears({mesh_key("n2", HERE): b""})
    for topic in "ab":
        keeper.waits(RESTORED_S - 0.1)
        keeper.waits(0)
        keeper.hears(far("n3", topic, saved[topic]))
    assert keeper.told.keys() == {HERE}

    assert keeper.order.next_deadline() == keeper.now + RESTORED_S
    keeper.waits(RESTORED_S)
    keeper.waits(ADOPT_S * 1.01)
    assert keeper.told.keys() == {HERE, "c"}
    assert keeper.order.next_deadline() == inf
