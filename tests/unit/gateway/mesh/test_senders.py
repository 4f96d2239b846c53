"""Which FORWARDs a gateway accepts from a sender, and how much it remembers of its senders."""

import pytest

from majula.gateway.mesh import ingress
from majula.gateway.settings import GatewayLimits
from majula.wire.frames import encode_frame
from majula.wire.headers import Call, Result
from majula.wire.mesh import SEQUENCE_WINDOW, Ask, ForwardHeader, encode_forward_header, life, role_in_life
from tests.unit.gateway.clients import fault_code, provider, subscriber
from tests.unit.gateway.mesh.absent_nodes import heard
from tests.unit.gateway.mesh.scripted_senders import Receiver, allowing, publication
from tests.unit.gateway.mesh_world import Mesh, total


def share(number):
    """Return a unicast for a member of the queue group `g`."""
    return publication(number, queue="g")


@pytest.fixture
def receiver():
    receiver = Receiver(3)
    receiver.member = subscriber(receiver.node, "t", queue="g")
    return receiver


class TestNumbers:
    def test_after_a_long_jump_the_numbers_within_the_window_are_accepted_once_and_older_ones_never(self, receiver):
        newest = 3 * SEQUENCE_WINDOW
        oldest = newest - SEQUENCE_WINDOW + 1
        for sequence in (1, 2, newest, newest - 1, oldest, oldest - 1, newest, oldest):
            receiver.unicast(share(sequence), sequence=sequence)
        assert heard(receiver.member) == [1, 2, newest, newest - 1, oldest]
        assert (receiver.figure("mesh_received_total"), receiver.figure("mesh_replayed_total")) == (8, 3)

    def test_one_row_makes_an_earlier_life_valid_only_once_so_that_no_unicast_can_be_replayed(self, receiver):
        for _ in range(2):
            receiver.unicast(boot_epoch=9)
            receiver.unicast(share(1), sequence=1)
        assert heard(receiver.member) == [1]
        assert receiver.figure("mesh_former_lives_total") == 1


class TestHeaders:
    @pytest.mark.parametrize("role", ["", "gateway:1", role_in_life("gateway:1", life(1, 1))])
    def test_gateway_accepts_a_forward_for_the_ingress_for_its_role_or_for_its_life(self, receiver, role):
        reader = subscriber(receiver.node, "t")
        receiver.publish(1, role=role)
        assert heard(reader) == [1]

    @pytest.mark.parametrize(
        ("fields", "figure"),
        [
            ({"sender": "router"}, "mesh_wrong_total"),
            ({"role": "gateway:2"}, "mesh_wrong_total"),
            ({"role": role_in_life("gateway:1", 77)}, "mesh_former_lives_total"),
            ({"life": 0}, "mesh_wrong_total"),
            ({"life": 1 << 63}, "mesh_wrong_total"),
        ],
    )
    def test_forward_with_an_invalid_sender_or_for_another_gateway_is_counted_and_dropped(self, receiver, fields, figure):
        reader = subscriber(receiver.node, "t")
        receiver.publish(1, **fields)
        assert heard(reader) == []
        assert (receiver.figure(figure), receiver.figure("mesh_senders")) == (1, 0)

    def test_unicast_with_a_publication_for_no_queue_group_is_invalid(self, receiver):
        reader = subscriber(receiver.node, "t")
        receiver.unicast(publication(1), share(2))
        assert (heard(reader), heard(receiver.member)) == ([], [2])
        assert receiver.figure("mesh_wrong_total") == 1


class TestMemory:
    @pytest.mark.parametrize("limit", ["_MAX_HEADERS", "_MAX_HEADER_BYTES"])
    def test_cache_of_headers_fills_up_to_its_limit_again_and_again(self, receiver, monkeypatch, limit):
        header_bytes = len(encode_forward_header(ForwardHeader("a", "gateway:1", life(1, 1), ("b", "1"))))
        monkeypatch.setattr(ingress, limit, {"_MAX_HEADERS": 3, "_MAX_HEADER_BYTES": 3 * header_bytes}[limit])
        cached = []
        for sequence in range(1, 8):
            receiver.publish(sequence, destinations=("b", str(sequence)))
            cached.append(receiver.size("ingress._Origin"))
        assert max(cached[:3]) == max(cached[3:]) == 3

    def test_limit_of_senders_holds_even_if_all_are_in_the_table(self, receiver, monkeypatch):
        monkeypatch.setattr(ingress, "_MAX_SENDERS", 1)
        for origin in "ac":
            receiver.unicast(share(1), origin=origin)
        assert heard(receiver.member) == [1, 1]
        assert receiver.figure("mesh_senders") == 1

    def test_waiting_publications_of_a_sender_are_delivered_when_it_is_forgotten(self, receiver, monkeypatch):
        monkeypatch.setattr(ingress, "_MAX_SENDERS", 1)
        reader = subscriber(receiver.node, "t")
        receiver.publish(5, origin="a")
        assert heard(reader) == []
        receiver.publish(1, origin="c")
        assert heard(reader) == [5, 1]

    def test_changed_policy_holds_for_a_sender_that_was_forgotten(self, receiver, monkeypatch):
        monkeypatch.setattr(ingress, "_MAX_SENDERS", 1)
        reader = subscriber(receiver.node, "t")
        for origin in "ac":
            receiver.publish(1, origin=origin)
        receiver.set_policy(allowing("call:*"))
        receiver.publish(2, origin="a")
        receiver.advance(2.0)
        assert heard(reader) == [1, 1]


class TestBeforeTheRow:
    """Unicasts that arrive before the forwarding table has their sender."""

    @pytest.fixture(autouse=True)
    def without_rows(self, receiver):
        for node in "ac":
            receiver.remove_row(node)

    def test_each_unicast_is_handled_once_when_the_row_of_its_own_sender_arrives(self, receiver):
        receiver.unicast(share(1), origin="a")
        receiver.unicast(share(2), origin="c")
        assert heard(receiver.member) == []
        receiver.put_row("a")
        assert heard(receiver.member) == [1]
        receiver.put_row("c")
        assert heard(receiver.member) == [2]
        assert receiver.figure("mesh_early") == 0

    def test_unicast_of_a_restarted_node_waits_while_the_row_names_its_former_life(self, receiver):
        receiver.put_row("a")
        receiver.unicast(share(1), boot_epoch=2)
        assert heard(receiver.member) == []
        receiver.put_row("a", boot_epoch=2)
        assert heard(receiver.member) == [1]

    def test_unicast_whose_time_is_over_is_dropped_even_if_the_row_comes_before_the_timer(self, receiver):
        receiver.unicast(share(1))
        receiver.node.now += 4.0
        receiver.put_row("a")
        assert (heard(receiver.member), receiver.figure("mesh_stray_total")) == ([], 1)

    def test_malformed_unicast_is_counted_when_the_row_arrives_and_holds_up_no_other(self, receiver):
        receiver.unicast(b"not a frame")
        receiver.unicast(share(1))
        receiver.put_row("a")
        assert (heard(receiver.member), receiver.figure("mesh_wrong_total")) == ([1], 1)

    @pytest.mark.parametrize("ending", ["row", "timeout"])
    @pytest.mark.parametrize(("limit", "value"), [("_MAX_EARLY", 2), ("_MAX_EARLY_BYTES", 2 * len(share(1)))])
    def test_waiting_unicasts_are_bounded_and_free_their_space_when_they_leave(self, receiver, monkeypatch, limit, value, ending):
        monkeypatch.setattr(ingress, limit, value)
        for number in (1, 2, 3):
            receiver.unicast(share(number), origin="a")
        assert (receiver.figure("mesh_early"), receiver.figure("mesh_stray_total")) == (2, 1)
        if ending == "row":
            receiver.put_row("a")
        else:
            receiver.advance(4.0)
        heard(receiver.member)

        for number in (4, 5, 6):
            receiver.unicast(share(number), origin="c")
        receiver.put_row("c")
        assert heard(receiver.member) == [4, 5]

    def test_each_dropped_call_is_failed_once_when_its_own_sender_becomes_reachable(self, receiver):
        receiver.unicast(Ask(1, "node.info"), Call(0, "f"), Call(7, "f"), origin="a")
        receiver.unicast(Call(8, "f"), origin="c")
        receiver.advance(4.0)
        for node, number in (("a", 7), ("c", 8)):
            receiver.put_row(node)
            assert [(result.call, result.fault.code) for result in receiver.answers(Result)] == [(number, "unavailable")]


class TestCallsLikeEarlierOnes:
    """A gateway passes such calls on without decoding them. That must not skip a check."""

    @pytest.fixture
    def mesh(self):
        mesh = Mesh()
        mesh.provider, mesh.caller = provider(mesh["b"]), mesh["a"].client("caller")
        for number in (1, 2, 3):
            mesh.caller.send(Call(number, "f"))
        assert len(mesh.provider.frames()) == 3
        return mesh

    def test_call_is_refused_as_soon_as_the_policy_denies_it(self, mesh):
        mesh["b"].switches[0].apply_settings(mesh["b"].settings(1, policy=allowing("publish:*")))
        mesh.caller.send(Call(4, "f"))
        assert (fault_code(mesh.caller), mesh.provider.frames()) == ("permission_denied", [])
        assert total(mesh, "b", "mesh_denied_total") == 1

    def test_call_beyond_the_size_limit_of_the_providers_node_is_refused(self):
        receiver = Receiver(limits=GatewayLimits(message_bytes=1_000))
        serves = provider(receiver.node)
        for number, size in enumerate((1_000, 1_000, 1_001), 1):
            receiver.unicast(encode_frame(Call(number, "f", provider="p", source="c"), bytes(size)))
        assert len(serves.frames()) == 2
        assert [(result.call, result.fault.code) for result in receiver.answers(Result)] == [(3, "too_large")]
