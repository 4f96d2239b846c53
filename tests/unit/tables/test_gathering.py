"""Local parts are merged into one table, and acknowledgements are passed back. Every test plays all actors."""

from __future__ import annotations

from math import inf

from majula.messages.tables import Ask
from majula.tables.gathering import GATHER_S
from tests.unit.tables.office import Office


def office(gateways: int = 2) -> Office:
    office = Office()
    for n in range(1, gateways + 1):
        office.join(f"gateway:{n}")
    office.join("owner")
    office.introduce()
    return office


def test_every_gateway_gets_what_all_local_parts_say() -> None:
    node = office()
    node.put("gateway:1", "a")
    node.put("gateway:2", "a")
    assert node.merged("gateway:1") == node.merged("gateway:2") == {"a": b"gateway:1,gateway:2"}


def test_token_is_acknowledged_when_the_other_gateway_has_it() -> None:
    node = office()
    node.held = {"gateway:2"}
    node.put("gateway:1", "a")
    assert node.tokens() == []
    node.held = set()
    node.deliver()
    assert node.tokens() == [("gateway:1", True)]
    assert node.merged("gateway:2") == {"a": b"gateway:1"}


def test_token_is_not_acknowledged_while_nobody_owns_the_merged_table() -> None:
    node = office()
    node.leave("owner")
    node.put("gateway:1", "a")
    node.tick(10.0)
    assert node.tokens() == [("gateway:1", False)]


def test_token_given_while_the_owner_is_away_is_acknowledged_when_it_is_back() -> None:
    node = office()
    node.leave("owner")
    node.put("gateway:1", "a")
    node.join("owner", incarnation=2)
    node.introduce()
    assert node.tokens() == [("gateway:1", True)]
    assert node.merged("gateway:2") == {"a": b"gateway:1"}


def test_entries_of_a_lost_gateway_are_gone_at_once() -> None:
    node = office()
    node.put("gateway:1", "a")
    node.leave("gateway:1")
    node.tick(0.01)
    assert node.merged("gateway:2") == {}


def test_owner_that_comes_back_sends_nothing_before_it_has_heard_every_gateway() -> None:
    node = office()
    node.put("gateway:1", "a")
    node.put("gateway:2", "b")
    node.leave("owner")
    node.held = {"gateway:2"}
    node.join("owner", incarnation=2)
    node.introduce()
    node.tick(GATHER_S / 2)
    assert node.merged("gateway:1") == {"a": b"gateway:1", "b": b"gateway:2"}, "the last table is in force"
    assert not node.actors["gateway:1"].is_current("merged")
    node.held = set()
    node.deliver()
    assert node.actors["gateway:1"].is_current("merged")
    assert node.merged("gateway:1") == {"a": b"gateway:1", "b": b"gateway:2"}


def test_gateway_that_stays_silent_is_waited_for_no_longer_than_the_limit() -> None:
    node = office()
    node.put("gateway:1", "a")
    node.leave("owner")
    node.held = {"gateway:2"}
    node.join("owner", incarnation=2)
    node.introduce()
    node.tick(GATHER_S + 0.1)
    assert node.actors["gateway:1"].is_current("merged")


def test_copy_that_arrives_slowly_is_recovered_whole(monkeypatch) -> None:
    gather_s = 5.0
    monkeypatch.setattr("majula.tables.exchange.GATHER_S", gather_s)
    node = office()
    for number in range(20):
        node.kept.put(str(number), bytes(1_000_000), node.now)
    node.tick(1.0)
    node.leave("owner")
    node.held = {"owner"}
    owner = node.join("owner", incarnation=2)
    node.introduce()
    began = node.now
    while not node.kept.is_open:
        sender, _, message = node.post.pop(0)
        node.run("owner", owner.receive(message, node.registry[sender], node.now))
        node.tick(0.2)
    node.held = set()
    node.tick(1.0)
    assert node.now - began > gather_s + 1.0
    assert len(node.actors["gateway:1"].held("kept")) == 20


def test_silent_gateway_that_goes_away_is_waited_for_no_longer() -> None:
    node = office()
    node.put("gateway:1", "a")
    node.leave("owner")
    node.held = {"gateway:2"}
    node.join("owner", incarnation=2)
    node.introduce()
    node.leave("gateway:2")
    node.deliver()
    assert node.actors["gateway:1"].is_current("merged")


def test_question_of_a_gateway_that_the_owner_has_not_heard_of_is_answered_when_it_has() -> None:
    node = Office()
    node.join("gateway:1")
    node.join("owner")
    node.introduce("gateway:1")
    assert node.actors["gateway:1"].is_current("merged")
    assert node.now == 0.0, "without a retry"


def test_stranger_that_is_never_named_is_never_answered() -> None:
    node = office()
    for n in range(1_000):
        assert node.actors["owner"].receive(Ask("merged", 0, 0), f"stranger{n}", 0.0) == []


def test_kept_table_goes_on_from_the_newest_copy_after_a_restart_of_its_owner() -> None:
    node = office()
    node.kept.put("x", b"1", node.now)
    node.kept.put("y", b"1", node.now)
    node.tick(1.0)
    node.held = {"gateway:2"}
    node.kept.remove("x", node.now)
    node.tick(0.1)
    node.leave("owner")
    node.post.clear()
    node.held = set()
    node.join("owner", incarnation=2)
    node.introduce()
    node.tick(1.0)
    assert dict(node.kept.items()) == {"y": b"1"}, "what the newest copy had lost is not brought back by an older one"
    for gateway in ("gateway:1", "gateway:2"):
        assert dict(node.actors[gateway].held("kept")) == {"y": b"1"}


def test_kept_table_that_nobody_has_begins_empty() -> None:
    node = office()
    assert node.kept.is_open
    assert len(node.kept) == 0


def test_nothing_is_armed_when_nothing_is_to_be_done() -> None:
    node = office()
    node.put("gateway:1", "a")
    node.tick(20.0)
    assert {exchange.next_deadline() for exchange in node.actors.values()} == {inf}
