"""What a changed row of the forwarding table does to the gateways of its node, and to the frames for them."""

import pytest

from majula.gateway.mesh import outages
from majula.gateway.mesh.kept import KEPT_S
from majula.gateway.mesh.outages import COUNTED_S, RECOVERY_S
from majula.gateway.settings import CATCH_UP_S
from majula.wire.calls import AWAY_S
from majula.wire.headers import Call
from majula.wire.mesh import After, Moved
from tests.sizes import grown, sizes_of
from tests.unit.gateway.mesh.lone_sender import OTHER_LINK, TWO_GATEWAYS, LoneSender
from tests.unit.gateway.mesh_world import LINK


class TestGateways:
    @pytest.mark.parametrize(
        ("before", "after", "effects"),
        [
            ({}, {"cost": 500.0, "load": 0.5}, ""),
            ({}, {"peer": "other"}, "rerouted moved"),
            ({}, {"link": OTHER_LINK}, "rerouted moved"),
            ({}, {"resends": False}, "rerouted"),
            ({}, {"moves": 1}, "moved"),
            ({}, {"losses": 1}, "lost moved"),
            ({"resends": False}, {"moves": 1, "losses": 1}, "lost"),
            ({}, {"is_syncing": True}, "moved"),
            ({"is_syncing": True}, {"cost": 500.0}, ""),
            ({}, {"is_stalled": True}, "stalled"),
            ({"is_stalled": True}, {"cost": 500.0}, ""),
            ({}, {"gateways": TWO_GATEWAYS}, "rerouted news"),
            ({}, {"gateways": {"gateway:1": 2}}, "rerouted news gone"),
            ({}, {"gateways": {}}, "rerouted gone"),
            ({"gateways": {}}, {"gateways": {"gateway:1": 2}}, "rerouted news lost"),
            ({}, {"boot_epoch": 2}, "rerouted news gone"),
            ({}, {"boot_epoch": 2, "gateways": {}}, "rerouted news gone"),
            ({}, {"boot_epoch": 2, "losses": 1}, "rerouted news gone moved"),
        ],
    )
    def test_each_field_of_a_row_has_only_its_own_effects(self, before, after, effects):
        sender = LoneSender(nodes="")
        sender.put_row(**before)
        version = sender.mesh.version
        sender.advance(1.0)

        changes = sender.put_row(**after)
        happened = {
            "rerouted": sender.mesh.version > version,
            "news": sender.mesh.new_gateway_at == sender.now,
            "gone": changes.gone,
            "lost": changes.lost,
            "stalled": changes.stalled,
            "moved": changes.moved,
        }
        assert [name for name, value in happened.items() if value] == effects.split()

    def test_row_adds_only_the_gateways_that_are_new_and_no_other_roles(self):
        sender = LoneSender()
        first = sender.gateway()
        sender.put_row(gateways=TWO_GATEWAYS | {"router": 1})
        assert sorted(sender.switch.peers) == ["b/gateway:1", "b/gateway:2"]
        assert sender.gateway() is first

    def test_unreadable_row_is_counted_and_makes_its_node_unreachable(self):
        sender = LoneSender()
        assert sender.mesh.cost("b") == 1.0
        sender.mesh.apply({"b": b"\xc1"}, [], sender.now)
        assert (sender.mesh.cost("b"), sender.mesh.distance("b")) == (None, None)
        assert sender.figure("mesh_unreadable_rows_total") == 1

    def test_absent_node_is_expected_back_for_as_long_as_a_restart_may_take(self):
        sender = LoneSender()
        sender.remove_row()
        assert sender.mesh.is_expected("b", sender.now + AWAY_S - 0.1)
        assert not sender.mesh.is_expected("b", sender.now + AWAY_S)
        assert not sender.mesh.is_expected("stranger", sender.now)

    def test_forgotten_nodes_leave_nothing_behind(self, monkeypatch):
        monkeypatch.setattr(outages, "MAX_ABSENT_NODES", 1)
        sender = LoneSender(nodes="")

        def come_and_go(nodes):
            for node in nodes:
                sender.put_row(node)
                sender.publish([node])
                sender.put_row(node, gateways={"gateway:1": 2})
                sender.publish([node])
                sender.advance(2.0)
                sender.take()
                sender.remove_row(node)
            return sizes_of(sender.mesh)

        before = come_and_go("bc")
        after = come_and_go("defghijk")
        # Kept frames leave by their age.
        assert [name for name in grown(before, after, by=4) if not name.startswith("kept.")] == []


class TestWaitingFrames:
    def test_waiting_calls_take_the_new_link_although_the_former_one_never_asks(self):
        sender = LoneSender()
        sender.put_row(resends=False)
        sender.call(1)
        assert sender.mesh.take_links() == [LINK]
        sender.put_row(link=OTHER_LINK)
        assert sender.sent(Call) == [Call(1, "f")]

    def test_former_link_gets_none_of_the_waiting_calls(self):
        sender = LoneSender()
        sender.call(1)
        sender.put_row(link=OTHER_LINK)
        assert sender.take_batch(LINK) == []
        assert sender.sent(Call) == [Call(1, "f")]

    @pytest.mark.parametrize("has_restarted", [False, True])
    def test_frames_for_a_node_end_when_it_leaves_or_restarts(self, has_restarted):
        sender = LoneSender()
        endpoints = (sender.gateway(), sender.mesh.ingress("b"))
        for endpoint in endpoints:
            sender.call(1, to=endpoint)
        sender.take()
        assert sender.figure("mesh_kept_bytes") > 0
        for endpoint in endpoints:
            sender.call(2, to=endpoint)

        if has_restarted:
            sender.put_row(boot_epoch=2)
        else:
            sender.remove_row()
        assert (sender.take(), sender.figure("mesh_kept_bytes")) == ([], 0)

        for endpoint in endpoints:
            assert endpoint.write_now is None
            sender.call(3, to=endpoint)
        assert sender.mesh.take_links() == []

    @pytest.mark.parametrize(("row", "restarts_numbers"), [({"losses": 1}, True), ({"cost": 500.0}, False)])
    def test_publication_does_not_wait_for_those_that_a_lost_link_has_taken_for_good(self, row, restarts_numbers):
        sender = LoneSender(catch_up_s=0)
        sender.publish()
        sender.take()
        sender.put_row(**row)
        sender.publish()
        assert sender.sent(After) == ([After(0, {})] if restarts_numbers else [])


class TestOutages:
    def test_outage_lasts_while_the_path_is_stalled_and_a_little_longer(self):
        sender = LoneSender()
        known = sender.mesh.outages
        sender.put_row(losses=1)
        sender.put_row(is_stalled=True)
        sender.advance(10 * RECOVERY_S)
        assert known.get("b", sender.now) is not None
        sender.put_row(is_stalled=False)
        assert known.get("b", sender.now + RECOVERY_S - 0.1) is not None
        assert known.get("b", sender.now + RECOVERY_S) is None
        assert sizes_of(known)["outages.Outage"] == 0

    def test_outage_ends_with_the_restart_of_its_node(self):
        sender = LoneSender()
        sender.put_row(is_stalled=True)
        sender.put_row(boot_epoch=2, is_stalled=False)
        assert sender.mesh.outages.get("b", sender.now) is None

    @pytest.mark.parametrize(("restarted", "is_told"), [("gateway:1", True), ("gateway:2", False)])
    def test_node_may_have_missed_anything_only_if_its_ingress_has_restarted_in_the_outage(self, restarted, is_told):
        sender = LoneSender()
        sender.put_row(gateways=TWO_GATEWAYS, is_stalled=True)
        sender.publish()
        changes = sender.put_row(gateways=TWO_GATEWAYS | {restarted: 2}, is_stalled=False)
        assert changes.uncounted_from == ["b"]
        assert changes.uncounted_to == ([sender.mesh.ingress("b")] if is_told else [])

    @pytest.mark.parametrize("resends", [True, False])
    def test_node_is_asked_whether_the_notice_of_an_unknown_loss_has_arrived_if_it_knows_the_question(self, resends):
        sender = LoneSender()
        sender.put_row(is_stalled=True, resends=resends)
        sender.mesh.outages.begin("b", sender.now).is_uncounted = True
        (ingress,) = sender.put_row(is_stalled=False).uncounted_to
        sender.call(1, to=ingress)  # It stands for the notice.
        sender.take()
        sender.advance(0.3)
        assert len(sender.sent(Moved)) == (1 if resends else 0)

    @pytest.mark.parametrize(("catch_up_s", "kept_s"), [(30.0, 30.0 + KEPT_S), (0, 0.0)])
    def test_publications_are_counted_for_a_minute_after_they_are_no_longer_kept(self, catch_up_s, kept_s):
        sender = LoneSender("bc", catch_up_s=catch_up_s)
        sender.remove_row("b")
        known = sender.mesh.outages
        ends_at = sender.now + kept_s + COUNTED_S
        assert [known.is_past_counting("b", at) for at in (ends_at - 0.1, ends_at)] == [False, True]
        assert not known.is_past_counting("c", ends_at)

    @pytest.mark.parametrize("catch_up_s", [0, 2 * CATCH_UP_S])
    def test_copies_of_an_absent_node_are_expected_for_the_longer_of_our_setting_and_the_default(self, catch_up_s):
        sender = LoneSender(catch_up_s=catch_up_s)
        sender.remove_row()
        known = sender.mesh.outages
        ends_at = sender.now + max(catch_up_s, CATCH_UP_S) + KEPT_S
        assert [known.may_return("b/gateway:1", at) for at in (ends_at - 0.1, ends_at)] == [True, False]

    @pytest.mark.parametrize("gateway", ["b/gateway:2", "stranger/gateway:1"])
    def test_only_the_gateways_in_the_last_row_of_an_absent_node_may_return(self, gateway):
        sender = LoneSender()
        sender.remove_row()
        assert not sender.mesh.outages.may_return(gateway, sender.now)
