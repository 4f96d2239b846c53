"""A node that was cut off gets the publications that it has missed, or its subscribers are told."""

import pytest

from majula.auth.remote_policy import RemoteRule
from majula.gateway.mesh import ingress, kept, outages, topic_ingress, updates
from majula.gateway.mesh.kept import KEPT_S
from majula.gateway.mesh.outages import COUNTED_S, RECOVERY_S
from majula.gateway.settings import CATCH_UP_S
from majula.wire.headers import Call, Register
from majula.wire.mesh import TOPIC
from tests.unit.gateway.mesh.absent_nodes import UNKNOWN_LOSS, Lines, heard, loss
from tests.unit.gateway.mesh_world import LINK
from tests.unit.gateway.world import Node

with_and_without_catch_up = pytest.mark.parametrize("catch_up_s", [CATCH_UP_S, 0])


def denying(node, scope):
    return (RemoteRule((node,), ("*:*",), (scope,)), RemoteRule(("*",), ("*:*",)))


class TestCatchingUp:
    @pytest.mark.parametrize("is_metered", [False, True])
    @pytest.mark.parametrize("unnoticed_s", [0, 21, 90])
    def test_node_gets_all_of_two_minutes_once_and_in_order(self, unnoticed_s, is_metered):
        lines = Lines(is_metered=is_metered)
        absent, present = lines.reader("b", "t", "u"), lines.reader("c")
        lines.publish(-1)
        lines.advance(KEPT_S - 0.1)
        lines.down.add("b")
        for second in range(135):  # the link needs a while longer than the line
            if second == unnoticed_s:
                lines.leave("b")
            if second == unnoticed_s + 60:
                lines.expire("b")
            lines.publish(second, topic="tu"[second % 2])
            lines.advance(1.0)
        assert heard(present) == [-1, *range(0, 135, 2)]
        lines.link("b")
        lines.publish(135)
        lines.sync("b")
        lines.advance(120.0)
        assert heard(absent) == list(range(-1, 136))
        assert heard(present) == [135]
        assert lines.figure("mesh_dropped_messages_total") == 0

    @pytest.mark.parametrize("row", [{"losses": 4}, {"losses": 0}, {"is_syncing": True}])
    def test_reset_loses_nothing_although_the_publisher_hears_of_it_late(self, row):
        lines = Lines()
        reader = lines.reader("b")
        lines.connect("a", "b", losses=3)
        lines.advance(10.0)
        lines.down.add("b")
        lines.publish(1)
        lines.down.clear()
        lines.connect("b", "a", losses=1)
        lines.publish(2)
        lines.advance(3.0)
        lines.connect("a", "b", **row)
        lines.advance(10.0)
        assert heard(reader) == [1, 2]

    def test_node_that_has_not_answered_gets_nothing_new_and_holds_up_nobody(self):
        lines = Lines()
        returning, present = lines.reader("b"), lines.reader("c")
        lines.leave("b")
        lines.publish(1)
        assert not lines.switch.mesh.has_pending_frames()
        lines.connect("a", "b")
        lines.forwards()
        lines.publish(2)
        assert heard(present) == [1, 2]
        assert [header.destinations for _, forward, header, _ in lines.forwards() if forward.flags & TOPIC] == [("c",)]
        assert lines.switch.mesh.has_pending_frames()

        lines.advance(60.0)
        lines.down.clear()
        lines.connect("b", "a")
        lines.advance(6.0)
        assert heard(returning) == [1, 2]
        assert not lines.switch.mesh.has_pending_frames()

    def test_node_that_answers_after_all_has_expired_is_told_and_served_again(self):
        lines = Lines()
        reader = lines.reader("b")
        lines.leave("b")
        lines.publish(1)
        lines.connect("a", "b")
        lines.connect("a", "b", losses=1)
        lines.advance(300.0)
        lines.down.clear()
        lines.connect("b", "a")
        lines.advance(15.0)
        lines.publish(2)
        assert heard(reader) == [loss(1), 2]

    def test_frames_behind_a_gap_outwait_the_absence_of_their_sender(self):
        lines = Lines()
        reader = lines.reader("b")
        lines.down.add("b")
        lines.publish(1)
        lines.down.clear()
        lines["b"].switches[0].apply_forwarding({}, ["a"], lines["b"].now)
        lines.publish(2)
        lines.leave("b")
        lines.advance(CATCH_UP_S)
        lines.come_back("b")
        assert heard(reader) == [1, 2]

    def test_frames_behind_a_gap_are_delivered_if_their_sender_stays_away(self):
        lines = Lines()
        reader = lines.reader("b")
        lines.down.add("b")
        lines.publish(1)
        lines.down.clear()
        lines.publish(2)
        lines.leave("b")
        lines.advance(CATCH_UP_S + KEPT_S + 1.0)
        assert heard(reader) == [2]

    def test_backlog_of_a_congested_link_is_kept_when_the_link_ends(self):
        lines = Lines()
        reader = lines.reader("b")
        lines.switch.mesh.set_congested(LINK, "hub", True, TOPIC)
        lines.publish(1, 2)
        lines.leave("b")
        lines.publish(3)
        assert lines.figure("mesh_waiting_bytes") == 0
        lines.switch.mesh.link_gone(LINK)
        lines.come_back("b")
        assert heard(reader) == [1, 2, 3]

    def test_full_table_of_senders_keeps_the_absent_one_so_that_nothing_is_doubled(self, monkeypatch):
        monkeypatch.setattr(ingress, "_MAX_SENDERS", 2)
        lines = Lines(4)
        reader = lines.reader("b")
        lines["c"].client().publish("t", b"0")
        lines.cut("b", "c")
        lines.advance(300.0)
        lines.publish(1)
        lines.cut("a", "b")
        lines["d"].client().publish("t", b"2")
        lines.come_back("b")
        assert heard(reader) == [0, 1, 2]

    def test_calls_and_messages_that_another_member_can_take_are_not_kept(self):
        lines = Lines()
        absent, present = lines.reader("b", queue="g"), lines.reader("c", queue="g")
        absent.send(Register(0, "f"))
        lines.down.add("b")
        lines.writer.send(Call(1, "f"))
        lines.leave("b")
        lines.publish(1, 2, 3)
        lines.come_back("b")
        assert (heard(absent), heard(present)) == ([], [1, 2, 3])

    def test_subscription_that_ended_in_the_outage_costs_nothing_afterwards(self):
        lines = Lines()
        reader = lines.reader("b")
        lines.leave("b")
        lines.expire("b")
        reader.leave()
        lines.come_back("b")
        lines.forwards()
        lines.publish(1)
        assert lines.forwards() == []


class TestMemory:
    @pytest.fixture(autouse=True)
    def small_limit(self, monkeypatch):
        monkeypatch.setattr(kept, "MAX_KEPT_BYTES", 1_000_000)

    def test_flood_for_absent_nodes_takes_no_room_that_a_present_one_needs(self):
        lines = Lines(5)
        present = lines.reader("b")
        for node in "cde":
            lines.reader(node, node)
            lines.leave(node)
        lines.down.add("b")
        for number in range(85):
            for topic in "tcde":
                lines.publish(number, topic=topic, size=10_000)
            assert lines.figure("mesh_kept_bytes") <= 1_000_000
        lines.down.clear()
        lines.connect("a", "b", moves=1)
        lines.advance(2.0)
        assert heard(present) == list(range(85))

    def test_flood_for_a_present_node_leaves_an_absent_one_some_room(self):
        lines = Lines()
        absent = lines.reader("b")
        lines.reader("c", "flood")
        lines.leave("b")
        lines.publish(*range(50), size=1_000)
        lines.advance(1.0)
        lines.publish(*range(300), topic="flood", size=10_000)
        lines.come_back("b")
        assert heard(absent) == list(range(50))

    def test_what_a_node_got_before_makes_room_for_what_it_misses(self):
        lines = Lines()
        reader = lines.reader("b")
        for _ in range(3):
            lines.leave("b")
            lines.publish(*range(85), size=10_000)
            lines.come_back("b")
            assert heard(reader) == list(range(85))

    def test_beyond_the_limit_the_newest_arrive_and_the_rest_is_counted(self):
        lines = Lines()
        reader = lines.reader("b")
        lines.leave("b")
        lines.publish(*range(200), size=10_000)
        assert 800_000 < lines.figure("mesh_kept_bytes") <= 1_000_000
        lines.come_back("b")
        lines.advance(10.0)
        *numbers, notice = heard(reader)
        assert numbers == list(range(numbers[0], 200))
        assert notice == loss(numbers[0])

    def test_node_that_never_returns_costs_nothing_in_the_end(self):
        lines = Lines()
        lines.reader("b")
        lines.leave("b")
        lines.expire("b")
        for number in range(400):
            lines.publish(number)
            lines.advance(1.0)
        assert lines.figure("mesh_kept_bytes") == 0
        assert lines.figure("mesh_dropped_messages_total") == COUNTED_S


class TestPace:
    @pytest.fixture
    def lines(self):
        """`b` has just got the copies of 12 MB, three times the queue of its reader."""
        lines = Lines()
        lines.at_b = lines.reader("b")
        lines.at_b.reads = False  # only when the test asks
        lines.leave("b")
        lines.publish(*range(120), size=100_000)
        lines.link("b")
        lines.advance(0.5)
        return lines

    @pytest.mark.parametrize("new_per_step", [0, 20])
    def test_reader_loses_nothing_and_catches_up_even_with_a_fast_publisher(self, lines, new_per_step):
        received, sent = heard(lines.at_b), 120
        for _ in range(12):
            lines.publish(*range(sent, sent + new_per_step), size=100_000)
            sent += new_per_step
            lines.advance(0.5)
            received += heard(lines.at_b)
        assert received == list(range(sent))

    def test_other_publishers_do_not_wait_for_the_backlog(self, lines):
        other = lines["c"].client()
        other.publish("t", b"-1")
        assert heard(lines.at_b)[-1] == -1
        lines.cut("b", "c")
        other.publish("t", b"-2")
        lines.connect("b", "c")
        lines.connect("c", "b")
        lines.advance(0.5)
        assert -2 in heard(lines.at_b)

    def test_all_that_a_sender_keeps_is_paced(self):
        lines = Lines()
        reader = lines.reader("b")
        reader.reads = False
        lines.leave("b")
        for number in range(280):
            lines.publish(number, size=100_000)
        lines.link("b")
        received = []
        for _ in range(32):
            lines.advance(0.5)
            received += heard(reader)
        assert received == list(range(280))

    def test_backlog_beyond_the_limit_is_delivered_at_once(self, lines, monkeypatch):
        received = heard(lines.at_b)
        monkeypatch.setattr(topic_ingress, "_MAX_REORDERED_BYTES", 7_000_000)
        lines.advance(0.03)
        assert received + heard(lines.at_b) == list(range(51))

    def test_backlog_is_delivered_before_another_gateway_becomes_the_ingress(self, lines):
        lines.at_b.reads = True
        lines.advance(4.0)
        lines["b"].switches[0].mesh_ingress.ingress_changed(lines["b"].now)
        lines.settle()
        assert heard(lines.at_b) == list(range(120))


class TestRights:
    @pytest.mark.parametrize("denied", ["subscribe:secret", "*:*"])
    def test_node_gets_nothing_kept_that_it_is_denied_by_now(self, denied):
        lines = Lines()
        restricted, free = (lines.reader(node, "t", "secret") for node in "bc")
        lines.publish(0)
        lines.leave("b")
        lines.leave("c")
        for number in (1, 2, 3):
            lines.publish(number, topic="secret" if number == 2 else "t")
            lines.advance(1.0)
        lines.configure(remote_policy=denying("b", denied))
        lines.come_back("b")
        lines.come_back("c")
        assert heard(restricted) == ([0, loss(3)] if denied == "*:*" else [0, 1, 3, loss(1)])
        assert heard(free) == [0, 1, 2, 3]

    def test_denial_also_stops_what_waits_for_a_stalled_link(self):
        lines = Lines()
        restricted, free = lines.reader("b"), lines.reader("c")
        lines.switch.mesh.set_congested(LINK, "hub", True, TOPIC)
        lines.publish(1)
        lines.configure(remote_policy=denying("b", "subscribe:t"))
        lines.switch.mesh.set_congested(LINK, "hub", False, TOPIC)
        lines.settle()
        assert (heard(restricted), heard(free)) == ([loss(1)], [1])

    @pytest.mark.parametrize("was_absent", [True, False])
    def test_another_machine_with_the_name_of_a_removed_one_gets_nothing(self, was_absent):
        lines = Lines()
        reader = lines.reader("b")
        lines.switch.mesh.set_congested(LINK, "hub", True, TOPIC)
        if was_absent:
            lines.leave("b")
        lines.publish(1)
        lines.come_back("b", key=b"another key")
        lines.switch.mesh.set_congested(LINK, "hub", False, TOPIC)
        lines.publish(2)
        lines.advance(10.0)
        assert heard(reader) == [2]


class TestNotices:
    @pytest.mark.parametrize("is_first", [True, False])
    @pytest.mark.parametrize("is_absent", [True, False])
    def test_with_the_key_at_zero_nothing_comes_late_and_all_is_counted(self, is_absent, is_first):
        lines = Lines()
        lines.configure(catch_up_s=0)
        reader = lines.reader("b")
        if not is_first:
            lines.publish(0)
            assert heard(reader) == [0]
        lines.down.add("b")
        lines.publish(1)
        if is_absent:
            lines.leave("b")
        lines.publish(2)
        lines.advance(5.0)
        lines.come_back("b", losses=1)
        assert heard(reader) == [loss(2)]

    def test_after_a_longer_outage_than_the_key_nothing_comes_late(self):
        lines = Lines(catch_up_s=30)
        reader = lines.reader("b")
        lines.leave("b")
        lines.advance(30 + KEPT_S - 1)
        lines.publish(1, 2)
        lines.advance(2.0)
        lines.come_back("b")
        assert heard(reader) == [loss(2)]

    @with_and_without_catch_up
    @pytest.mark.parametrize("has_missed", [True, False])
    def test_after_a_week_subscribers_at_all_gateways_are_told_if_they_have_missed_anything(self, catch_up_s, has_missed):
        lines = Lines(gateways=2, catch_up_s=catch_up_s)
        readers = [lines.reader("b", gateway=gateway) for gateway in (1, 2)]
        lines.leave("b")
        lines.expire("b")
        for day in range(7):
            lines.advance(86_400.0)
            lines.publish(day, topic="t" if has_missed else "other")
        lines.come_back("b")
        lines.connect("a", "b", load=0.5)
        lines.advance(10.0)
        for reader in readers:
            assert heard(reader) == ([UNKNOWN_LOSS, loss(1)] if has_missed else [])

    def test_beyond_the_remembered_subscriptions_the_oldest_node_is_told_once_it_has_synced(self, monkeypatch):
        monkeypatch.setattr(updates, "MAX_REMEMBERED_SUBSCRIPTIONS", 1)
        lines = Lines()
        older, newer = lines.reader("b"), lines.reader("c")
        for node in "bc":
            lines.leave(node)
            lines.expire(node)
        lines.link("b")
        lines.publish(1)
        assert heard(older) == []
        lines.down.add("b")  # a node on the new path drops the notice
        lines.sync("b")
        lines.down.clear()
        lines.come_back("c")
        assert (heard(older), heard(newer)) == ([UNKNOWN_LOSS], [1])

    def test_beyond_the_remembered_nodes_the_oldest_is_forgotten(self, monkeypatch):
        monkeypatch.setattr(outages, "MAX_ABSENT_NODES", 1)
        lines = Lines()
        older, newer = lines.reader("b"), lines.reader("c")
        for node in "bc":
            lines.leave(node)
            lines.expire(node)
        lines.publish(1)
        lines.come_back("b")
        lines.come_back("c")
        lines.publish(2)
        assert (heard(older), heard(newer)) == ([2], [1, 2])

    @pytest.mark.parametrize("state", ["is_stalled", "is_syncing"])
    def test_subscriptions_outlast_a_restart_of_the_router(self, state):
        lines = Lines()
        reader = lines.reader("b")
        lines.connect("a", "b", **{state: True})
        lines.expire("b")
        lines.publish(1)
        assert heard(reader) == [1]

    def test_first_publication_ever_is_missed_although_its_mark_is_lost_too(self):
        lines = Lines()
        reader = lines.reader("b")
        lines.down.add("b")
        lines.publish(1)
        lines.down.clear()
        lines.advance(3.0)
        assert heard(reader) == [loss(1)]

    def test_restarted_node_misses_nothing_that_was_meant_for_its_former_start(self):
        lines = Lines()
        lines.reader("b")
        lines.publish(1)
        lines.leave("b")
        lines.publish(2)
        lines.nodes["b"] = Node(node_id="b", boot_epoch=2, now=lines["a"].now, settle_all=lines.settle)
        reader = lines.reader("b")
        lines.come_back("b", boot_epoch=2)
        lines.publish(3)
        lines.advance(10.0)
        assert heard(reader) == [3]

    @pytest.mark.parametrize(
        ("before", "after", "is_told"),
        [
            (None, {"gateways": {"gateway:1": 2}}, True),
            (None, {"gateways": {}}, True),
            ({"is_stalled": True}, {"gateways": {}, "is_stalled": False}, True),
            ({"losses": 1}, {"gateways": {"gateway:1": 2}}, True),
            ({"losses": 1}, {"gateways": {}}, False),
            ({"losses": 1}, {"gateways": {"gateway:1": 1, "gateway:2": 1}}, False),
            ({}, {"gateways": {"gateway:1": 2}}, False),
            (None, {"gateways": {"gateway:1": 2}, "boot_epoch": 2}, False),
        ],
    )
    def test_publishing_gateway_that_restarts_in_an_outage_may_have_lost_anything(self, before, after, is_told):
        lines = Lines()
        reader = lines.reader("b")
        if before is None:
            lines.leave("b")
        else:
            lines.connect("b", "a", **before)
        lines.connect("b", "a", **after)
        lines.settle()
        assert heard(reader) == ([UNKNOWN_LOSS] if is_told else [])

    def test_notice_of_a_replaced_gateway_is_repeated_once_the_path_has_worked_for_a_while(self):
        lines = Lines()
        reader = lines.reader("b")
        lines.leave("b")
        lines.connect("b", "a", gateways={"gateway:1": 2}, is_syncing=True)
        lines.settle()
        lines.advance(2 * RECOVERY_S)
        assert heard(reader) == [UNKNOWN_LOSS]
        lines.connect("b", "a", is_syncing=False)
        lines.advance(3 * RECOVERY_S)
        assert heard(reader) == [UNKNOWN_LOSS]

    def test_restart_after_the_outage_or_of_a_node_that_may_not_publish_is_no_gap(self):
        lines = Lines(policy=denying("c", "publish:*"))
        reader = lines.reader("b")
        lines.connect("b", "a", losses=1)
        lines.connect("b", "c", is_stalled=True)
        lines.advance(RECOVERY_S)
        for node in "ac":
            lines.connect("b", node, gateways={"gateway:1": 2})
        lines.settle()
        assert heard(reader) == []

    @pytest.mark.parametrize("has_published", [True, False])
    def test_subscriber_at_another_gateway_is_told_if_the_ingress_has_ended_in_the_outage(self, has_published):
        lines = Lines(gateways=2)
        reader = lines.reader("b", gateway=2)
        lines.leave("b")
        if has_published:
            lines.publish(1)
        lines["b"].kill(1)
        del lines["b"].switches[0]
        lines.come_back("b")
        assert heard(reader) == ([UNKNOWN_LOSS] if has_published else [])

    def test_subscriber_that_has_reconnected_to_a_restarted_gateway_in_the_outage_is_told(self):
        lines = Lines()
        reader = lines.reader("b")
        lines.leave("b")
        lines.publish(1)
        lines.come_back("b", gateways={"gateway:1": 2})
        assert heard(reader) == [UNKNOWN_LOSS]

    @pytest.mark.parametrize("has_published", [True, False])
    def test_subscriber_whose_node_has_restarted_long_before_the_link_returns_is_told_once(self, has_published):
        lines = Lines()
        lines.reader("b")
        lines.leave("b")
        lines.nodes["b"] = Node(node_id="b", boot_epoch=2, now=lines["a"].now, settle_all=lines.settle)
        reader = lines.reader("b")
        lines.advance(15.0)
        if has_published:
            lines.publish(1)
        lines.come_back("b", boot_epoch=2)
        lines["b"].switches[0].mesh.request_received("a/gateway:1", lines["b"].now)
        lines.advance(10.0)
        assert heard(reader) == ([UNKNOWN_LOSS] if has_published else [])
