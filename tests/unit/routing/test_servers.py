"""A mesh with two servers: `n0` is the first, `n1` the second, and the others are members. The routers are simulated."""

import pytest
from msgspec.structs import replace

from majula import roles
from majula.messages import link
from majula.routing import reach
from majula.routing.dialing import BY_SERVER, FALLBACK_S
from majula.routing.link_state import Load
from majula.routing.servers import AWAY_S, HEAD_START_S, RETURNED_S, SEARCH_S
from majula.routing.settings import KnownPeer
from tests.simulation.mesh import ROLE

from .nodes import EAST, neighbours, up
from .routers import busy, core, listen, load_of, world

SERVERS = {"n0": "first.test:1000", "n1": "second.test:2000"}
DIAL = link.Dial("n1", ("second.test:2001",), is_server=True)
REGISTERED = link.Channel("signaling", "listening", "")
SEARCHING = link.Channel("signaling", "waiting", "", "it does not answer")


class Mesh:
    """links: such as `01 02`. settings: those of the member `n2`."""

    def __init__(self, links="01 02 12", **settings):
        pairs = [(int(one), int(other)) for one, other in links.split()]
        self.world = world(*pairs, nodes=max(3, max(map(max, pairs)) + 1))
        self.member = core(self.world.nodes["n2"])
        self._heard = {name: listen(node) for name, node in self.world.nodes.items()}
        for name, node in self.world.nodes.items():
            own = {"uses_servers": True} | (settings if name == "n2" else {})
            core(node).configure(replace(core(node).settings, **own), self.world.now)
            core(node).role_changed(roles.AUTO_LINK, 1, self.world.now, is_here=True)
        self.member.neighbours.has_signaling = True
        self.list(SERVERS)

    def list(self, servers):
        for node in self.world.nodes.values():
            core(node).set_servers(servers, self.world.now)
            node.step()

    def run(self, seconds):
        self.world.run(self.world.now + seconds)

    def told(self, *kinds, at="n2"):
        """The messages of these kinds since the last call."""
        self.world.nodes[at].step()
        messages = [getattr(effect, "message", None) for effect in self._heard[at]]
        self._heard[at].clear()
        return [message for message in messages if isinstance(message, kinds)]

    def dials(self, at="n2"):
        return self.told(link.Dial, link.Undial, at=at)

    def rests(self, at):
        return {message.peer: message.is_on for message in self.told(link.Rest, at=at)}

    def warnings(self, at="n2"):
        return {one.subject: one.text for one in core(self.world.nodes[at]).findings(self.world.now) if one.code == "server_away"}


def test_member_dials_the_further_server_until_it_is_taken_off():
    mesh = Mesh("01 02")
    assert (mesh.dials(), mesh.dials("n1")) == ([DIAL], [])
    mesh.run(5.0)
    assert mesh.dials() == []
    mesh.list({})
    assert mesh.dials() == [link.Undial("n1")]


def test_authority_dials_a_further_server_only_if_that_does_not_come():
    mesh = Mesh()
    mesh.run(2 * HEAD_START_S)
    mesh.world.kill("n1")
    mesh.run(HEAD_START_S - 1)
    assert mesh.dials("n0") == []
    mesh.run(3.0)
    assert mesh.dials("n0") == [DIAL]
    mesh.world.start("n1")
    mesh.run(3.0)
    assert mesh.dials("n0") == [link.Undial("n1")]


def test_authority_keeps_the_link_that_it_has_dialed():
    mesh = Mesh("02")
    mesh.run(HEAD_START_S + 2)
    core(mesh.world.nodes["n0"]).link_message(roles.AUTO_LINK, up("n1"), mesh.world.now)
    mesh.run(2 * HEAD_START_S)
    assert mesh.dials("n0") == [DIAL]


def test_new_address_is_dialed():
    mesh = Mesh()
    mesh.list(SERVERS | {"n1": "[2001:db8::2]:3000"})
    assert mesh.dials()[-1] == replace(DIAL, addresses=("[2001:db8::2]:3001",))


def test_restarted_link_is_told_again():
    mesh = Mesh()
    mesh.dials()
    for role in (roles.AUTO_LINK, roles.SIGNALING_LINK):
        mesh.member.role_changed(role, 2, mesh.world.now, is_here=True)
    mesh.run(1.5)
    assert mesh.told(link.Dial, link.ServersReached) == [DIAL, link.ServersReached(SERVERS, ("n0", "n1"))]


def test_node_that_was_configured_by_hand_dials_only_what_its_file_names():
    assert Mesh("01 02", uses_servers=False).dials() == []


@pytest.mark.parametrize("is_metered", [False, True])
def test_address_of_the_file_comes_first(is_metered):
    mesh = Mesh("01 02", auto_connect="listed", peers=(KnownPeer("n1", ("10.0.0.2:1",)),), is_metered=is_metered)
    mesh.run(30.0)
    assert mesh.dials() == [replace(DIAL, addresses=("10.0.0.2:1", "second.test:2001"))]


def test_metered_member_has_the_second_link_only_while_it_misses_the_first():
    mesh = Mesh("01 02", is_metered=True)
    mesh.run(60.0)
    mesh.world.kill("n0")
    mesh.run(AWAY_S - 1)
    assert mesh.dials() == []
    mesh.run(3.0)
    assert mesh.dials() == [DIAL]
    mesh.world.join("n2", "n1", 0.001)
    mesh.run(2 * SEARCH_S)
    mesh.world.start("n0")
    mesh.run(RETURNED_S - 1)
    assert mesh.dials() == []
    mesh.run(5.0)
    assert mesh.dials() == [link.Undial("n1")]


def test_metered_member_hangs_up_a_link_that_its_former_router_has_dialed():
    mesh = Mesh(is_metered=True)
    mesh.run(2 * RETURNED_S)
    assert mesh.dials()[-1:] == [link.Undial("n1")]


def test_metered_member_dials_beside_a_stalled_link():
    mesh = Mesh("01 02", is_metered=True)
    stalled = link.Stalled("n0", mesh.member.neighbours.get("n0").up.connection, True)
    mesh.member.link_message(ROLE, stalled, mesh.world.now)
    mesh.run(AWAY_S + 3)
    assert mesh.dials() == [DIAL]


def test_metered_member_without_a_link_dials_by_its_own_timer():
    mesh = Mesh("01", is_metered=True)
    mesh.list({})
    mesh.run(600.0)
    mesh.list(SERVERS)
    mesh.dials()
    mesh.run(AWAY_S + 3)
    assert mesh.dials() == [DIAL]


def test_metered_member_leaves_the_search_to_its_signaling_client_while_all_servers_are_silent():
    mesh = Mesh("01 02", is_metered=True)
    mesh.member.link_message(roles.SIGNALING_LINK, link.ChannelState(SEARCHING), mesh.world.now)
    mesh.world.kill("n0")
    mesh.run(AWAY_S + SEARCH_S + 3)
    assert mesh.dials() == [DIAL, link.Undial("n1")]
    mesh.member.link_message(roles.SIGNALING_LINK, link.ChannelState(REGISTERED), mesh.world.now)
    assert mesh.dials() == [DIAL]


def test_spare_rests_at_both_ends_while_the_first_server_links_them():
    mesh = Mesh()
    assert [mesh.rests(name) for name in ("n0", "n1", "n2")] == [{}, {"n2": True}, {"n1": True}]
    mesh.world.cut("n0", "n1")
    mesh.run(3.0)
    assert [mesh.rests(name) for name in ("n1", "n2")] == [{"n2": False}, {"n1": False}]


def test_link_of_a_member_that_has_only_the_second_server_does_not_rest():
    mesh = Mesh("01 12")
    assert [mesh.rests(name) for name in ("n1", "n2")] == [{}, {}]


def test_routine_reports_cross_the_spare_only_when_it_is_needed():
    mesh = Mesh()

    def crosses(load):
        before = mesh.member.flooding.session("n1").sent
        busy(mesh.world, "n2", Load(load))
        mesh.run(5.0)
        assert load_of(mesh.world, "n1", "n2").load == load
        return mesh.member.flooding.session("n1").sent > before

    mesh.run(10.0)
    crosses(0.1)
    assert not crosses(0.5)
    mesh.world.kill("n0")
    mesh.run(5.0)
    assert crosses(0.9)


@pytest.mark.parametrize(
    ("lost", "left", "advice"),
    [("n0", "n1", "start n0, or `majula restore` its backup"), ("n1", "n0", "start n1, or run `majula servers remove n1` at n0")],
)
def test_status_warns_while_a_server_is_away(lost, left, advice):
    mesh = Mesh()
    mesh.world.kill(lost)
    mesh.run(AWAY_S - 1)
    assert mesh.warnings() == {}
    mesh.run(3.0)
    for name in ("n2", left):
        assert list(mesh.warnings(name)) == [lost]
        assert f"{lost} ({SERVERS[lost]}) is away, and the mesh goes on by {left}" in mesh.warnings(name)[lost]
        assert advice in mesh.warnings(name)[lost]
    assert mesh.told(link.ServersReached)[-1].reached == (left,)
    mesh.world.start(lost)
    mesh.run(3.0)
    assert mesh.warnings() == {}


@pytest.mark.parametrize("returns", [True, False])
def test_return_or_expiry_of_a_server_is_no_further_loss_for_the_calls_that_have_left_it(returns):
    mesh = Mesh("01 02 03 12 13")
    assert mesh.member.reach.topology.route("n3") == ("n2", "n0", "n3")
    mesh.world.kill("n0")
    mesh.run(5.0)
    losses = mesh.member.reach.rows["n3"].losses
    assert losses > 0
    if returns:
        mesh.world.start("n0")
    mesh.run(reach.AWAY_S + 5.0)
    assert mesh.member.reach.rows["n3"].losses == losses


def test_member_that_is_cut_off_blames_no_server():
    mesh = Mesh()
    for server in SERVERS:
        mesh.world.cut("n2", server)
    mesh.run(3 * AWAY_S)
    assert mesh.warnings() == {}


def test_server_that_is_cut_off_does_not_advise_a_restore():
    mesh = Mesh()
    for peer in ("n0", "n2"):
        mesh.world.cut("n1", peer)
    mesh.run(3 * AWAY_S)
    assert "or this server is cut off" in mesh.warnings("n1")["n0"]
    assert "restore" not in mesh.warnings("n1")["n0"]


def test_server_that_only_the_mesh_reaches_is_not_away():
    mesh = Mesh("01 02")
    mesh.run(3 * AWAY_S)
    assert mesh.warnings() == {}


# --- a member whose channels do not pass


def confined(server):
    made = neighbours(auto="traffic", most=0)
    made.has_signaling = True
    made.public_node = "vps"
    made.further_servers = frozenset({"vps2"})
    made.role_changed(roles.SIGNALING_LINK, 1, is_here=True)
    made.channel(roles.SIGNALING_LINK, REGISTERED)
    made.channel(roles.LINKS + "public", link.Channel("public", "dialing", ""))
    made.registered_at = server
    return made


def orders(mine, now):
    return [tell.message for tell in mine.dialer.dial({"vps": (), "vps2": ()}, now)]


@pytest.mark.parametrize("server", ["vps", "vps2"])
def test_relay_leads_to_the_server_at_which_the_member_is_registered(server):
    mine = confined(server)
    assert (orders(mine, 0.0), orders(mine, FALLBACK_S)) == ([], [link.Dial(server, BY_SERVER)])


def test_member_that_changes_its_server_dials_at_once_and_keeps_the_former_link_meanwhile():
    mine = confined("vps")
    orders(mine, 0.0)
    orders(mine, FALLBACK_S)
    mine.up(roles.SIGNALING_LINK, up("vps"), 2.0)
    mine.registered_at = "vps2"
    assert orders(mine, 3.0) == [link.Dial("vps2", BY_SERVER)]
    mine.down(roles.SIGNALING_LINK, "vps", 1, "silent", 23.0)
    assert orders(mine, 23.0) == [link.Undial("vps")]


def test_relayed_link_to_a_further_server_gives_way_to_a_direct_one():
    mine = confined("vps2")
    mine.up(roles.SIGNALING_LINK, up("vps2"), 0.0)
    tells, _ = mine.up(EAST, up("vps2", 2), 1.0)
    assert link.Close("vps2", 1, "duplicate") in [tell.message for tell in tells]
    assert orders(mine, 2.0) == orders(mine, 60.0) == []


def test_traffic_to_a_further_server_makes_no_shortcut():
    mine = confined("vps")
    mine.dialer.configure(auto_connect="traffic", max_links=8, listed={})
    mine.up(EAST, up("vps"), 0.0)
    mine.dialer.sent_to("vps2", 0.0, its_links=1)
    assert orders(mine, 0.0) == orders(mine, 30.0) == []


def test_other_node_is_dialed_through_the_server_without_the_head_start_of_a_channel():
    mine = confined("vps")
    mine.dialer.configure(auto_connect="traffic", max_links=8, listed={})
    mine.up(EAST, up("vps"), 0.0)
    mine.dialer.sent_to("x", 0.0, its_links=1)
    tells = [*mine.dialer.dial({"x": ()}, 0.0), *mine.dialer.dial({"x": ()}, FALLBACK_S / 2)]
    assert [tell.message for tell in tells] == [link.Dial("x", BY_SERVER)]


@pytest.mark.parametrize(("auto", "may_dial"), [("none", False), ("listed", True)])
def test_node_without_servers_needs_a_timer_only_for_auto_connect(auto, may_dial):
    assert neighbours(auto=auto).dialer.may_dial == may_dial
