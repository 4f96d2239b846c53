"""On which machines the majority of a Raft group depends. Simulated routers, of which `n1` has the member that is told."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace

from majula.messages import link
from majula.messages.routing import Bottlenecks
from majula.routing.link_state import Adjacency, LinkState, decode_links, encode_links, is_same_but_costs
from majula.routing.majorities import LASTING_S
from majula.routing.neighbours import RELAYED_S
from tests.simulation.mesh import ROLE

from .routers import core, measured, world

MEMBER = "raft_group:orders"


class Group:
    """links: such as `01 12`. voters, running: such as `123`. relay: the signaling server of all nodes."""

    def __init__(self, links, voters, *, running=None, relay="n0"):
        pairs = [(int(one), int(other)) for one, other in links.split()]
        self.world = world(*pairs, nodes=max(map(max, pairs)) + 1)
        self.told = []
        for name, node in self.world.nodes.items():
            core(node).configure(replace(core(node).settings, relay=relay), self.world.now)
            if name[1] in (running or voters):
                core(node).role_changed(MEMBER, 1, self.world.now, is_here=True)
            node.step()
        own = self.world.nodes["n1"]
        carry_out = own._carry_out

        def deliver(order):
            if isinstance(getattr(order, "message", None), Bottlenecks):
                self.told.append(order.message.machines)
            else:
                carry_out(order)

        own._carry_out = deliver
        core(own).majorities.watch(MEMBER, tuple(f"n{at}" for at in voters))

    def after(self, seconds):
        self.world.run(self.world.now + seconds)
        return self.told[-1]

    def lasting(self):
        return self.after(LASTING_S + 5)

    def set_way(self, links, way):
        """Only the first end of each link notices, as if the other were of an older version."""
        ends = [(self.world.nodes[f"n{one}"], f"n{other}") for one, other in links.split()]
        for node, peer in ends:
            number = core(node).neighbours.get(peer).up.connection
            core(node).link_message(ROLE, link.WayChanged(peer, number, way, "", ""), self.world.now)
        self.after(RELAYED_S)
        for node, peer in ends:
            core(node).link_message(ROLE, measured(core(node), peer, 1.0), self.world.now)
            node.step()


@pytest.mark.parametrize(
    ("links", "voters", "bottlenecks"),
    [
        pytest.param("01 02 03", "123", ("n0",), id="star around a node that does not vote"),
        pytest.param("01 02", "012", ("n0",), id="star around a voter"),
        pytest.param("01 12", "012", ("n1",), id="star around this node"),
        pytest.param("10 02 23 34", "124", ("n2",), id="chain in which only the middle voter splits the majority"),
        pytest.param("12 20 03 34", "1234", ("n0", "n2", "n3"), id="chain of four voters"),
        pytest.param("01 12 20", "012", (), id="triangle"),
        pytest.param("01 12 23 30", "123", (), id="ring"),
        pytest.param("01 02 03 12", "123", (), id="two of three have their own link"),
        pytest.param("01 02 03 04 23 34 42", "01234", (), id="one of five hangs on the hub"),
        pytest.param("01 02 03 04 12 34", "01234", ("n0",), id="two pairs of five hang on the hub"),
        pytest.param("01 02", "12", (), id="two voters"),
        pytest.param("01", "1", (), id="one voter"),
        pytest.param("01 12 13 14 23 34 42", "234", (), id="this node only learns"),
    ],
)
def test_machine_is_named_only_if_its_loss_would_split_the_majority(links, voters, bottlenecks):
    assert Group(links, voters).lasting() == bottlenecks


def test_links_that_come_up_in_time_cause_no_warning():
    group = Group("01 02", "012")
    group.after(LASTING_S - 2)
    group.world.join("n1", "n2", 0.001)
    group.lasting()
    assert group.told == [()]


def test_new_link_ends_the_warning_at_once():
    group = Group("01 02", "012")
    assert group.lasting() == ("n0",)
    group.world.join("n1", "n2", 0.001)
    assert group.after(3) == ()


def test_voter_that_is_needed_because_another_is_missing_is_no_bottleneck():
    assert Group("01 02", "012", running="01").lasting() == ()


def test_voter_whose_node_is_unknown_counts_as_missing():
    assert Group("01 02", "0129").lasting() == ()


def test_voters_that_are_left_can_depend_on_a_hub():
    assert Group("01 02 03 13", "123", running="12").lasting() == ("n0",)


@pytest.mark.parametrize(("links", "voters", "relay"), [("01 02", "012", "n0"), ("01 02 03", "123", "n0"), ("03", "123", "host")])
def test_relayed_links_depend_on_the_signaling_server_until_enough_are_direct(links, voters, relay):
    relayed = "21" if voters == "012" else "12 13 23"
    group = Group(f"{links} {relayed}", voters, relay=relay)
    assert group.lasting() == ()
    group.set_way(relayed, "relayed")
    assert group.lasting() == (relay,)
    group.set_way(relayed[-2:], "direct")
    assert group.after(3) == ()


@pytest.mark.parametrize(("relayed", "bottlenecks"), [("12", ("n0",)), ("21", ())])
def test_metered_node_believes_only_itself_that_a_link_is_relayed(relayed, bottlenecks):
    group = Group("01 02 12 03", "012")
    own = group.world.nodes["n1"]
    core(own).configure(replace(core(own).settings, is_metered=True), group.world.now)
    own.step()
    group.set_way(relayed, "relayed")
    group.world.join("n2", "n3", 0.001)  # a new link is no routine, so the announcement crosses the meter
    assert group.lasting() == bottlenecks


def test_member_that_has_ended_is_told_nothing():
    group = Group("01 02", "012")
    group.after(3)
    core(group.world.nodes["n1"]).role_changed(MEMBER, 0, group.world.now, is_here=False)
    group.lasting()
    assert group.told == [()]


def test_link_that_becomes_direct_is_routine_for_metered_links():
    direct = LinkState(b"", {"b": Adjacency(5, 1)}, {})
    assert is_same_but_costs(replace(direct, relayed=("b",), relay="vps"), direct)


def test_links_of_a_version_without_relays_are_read_and_oversized_relays_are_not():
    state = LinkState(b"", {"b": Adjacency(5, 1)}, {})
    assert decode_links(msgspec.msgpack.encode(msgspec.msgpack.decode(encode_links(state))[:-2])) == state
    assert decode_links(encode_links(replace(state, relay="x" * 257))) is None
    assert decode_links(encode_links(replace(state, relayed=("b",) * 1_025))) is None


def list_two_servers(group, *, failing_over):
    """`n0` and `n4` are the servers. The other voters are of a version without the list."""
    for at in failing_over:
        node = group.world.nodes[f"n{at}"]
        core(node).configure(replace(core(node).settings, uses_servers=True, has_signaling=True), group.world.now)
        core(node).set_servers({"n0": "first.test:1", "n4": "second.test:1"}, group.world.now)
        node.step()


@pytest.mark.parametrize(("failing_over", "bottlenecks"), [("123", ()), ("12", ()), ("1", ("n0",))])
def test_server_is_no_bottleneck_for_voters_that_would_fail_over(failing_over, bottlenecks):
    group = Group("01 02 03 04", "123")
    list_two_servers(group, failing_over=failing_over)
    assert group.lasting() == bottlenecks


def test_spare_that_is_away_does_not_count():
    group = Group("01 02 03 04", "123")
    list_two_servers(group, failing_over="123")
    group.world.kill("n4")
    assert group.lasting() == ("n0",)


def test_links_through_the_second_relay_depend_on_the_second_server():
    group = Group("41 42 43 12 13 23 04", "123")
    list_two_servers(group, failing_over="123")
    group.world.kill("n0")
    for at in "123":
        core(group.world.nodes[f"n{at}"]).link_message(ROLE, link.Registered("n4"), group.world.now)
    group.set_way("12 13 23", "relayed")
    assert group.lasting() == ("n4",)
