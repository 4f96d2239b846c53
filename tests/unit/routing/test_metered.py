"""Routine reports do not cross a metered link, while routes and changes of health do. n0 is the server, n1 the metered node."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from majula import roles
from majula.messages import link
from majula.routing.announcements import LINKS
from majula.routing.health import health_of, worth_a_ping
from majula.routing.link_state import Adjacency, LinkState, Load, is_same_health
from majula.routing.origins import Origin
from tests.simulation.mesh import ROLE

from .routers import busy, core, lines, listen, measured, world
from .scripted import messages


def measure(made, at, peer, rtt_ms):
    router = core(made.nodes[at])
    router.link_message(ROLE, replace(measured(router, peer, rtt_ms), is_metered="n1" in (at, peer)), made.now)
    made.nodes[at].step()


def work(made, seconds, **problems):
    for second in range(seconds):
        for node in made.nodes:
            busy(made, node, Load(0.5 * (second % 2), cpu=0.3, problem=problems.get(node, "").format(second)))
        made.run(made.now + 1.01)


def mesh(*more, nodes=3):
    made = world((0, 1), (0, 2), *more, nodes=nodes)
    device = core(made.nodes["n1"])
    device.configure(replace(device.settings, is_metered=True), made.now)
    for peer in device.neighbours.peers():
        measure(made, "n1", peer, 50.0)
        measure(made, peer, "n1", 50.0)
    work(made, 6)
    return made


def count_messages(made):
    """Returns a function that tells how many messages have crossed the link of the device since."""
    server, device = listen(made.nodes["n0"]), listen(made.nodes["n1"])

    def count():
        messages = [getattr(order, "message", None) for order in server + device]
        return sum(isinstance(one, link.Transmit) and one.peer in ("n0", "n1") for one in messages)

    return count


def health(made, at, of, **more):
    return health_of(core(made.nodes[at]), of, made.now, **more)


def test_busy_mesh_sends_nothing_over_the_link_and_all_stay_healthy():
    made = mesh()
    count = count_messages(made)
    work(made, 120)
    assert count() == 0
    assert {health(made, at, of) for at in made.nodes for of in made.nodes} == {("healthy", "")}
    assert core(made.nodes["n0"]).origins.get("n2").load_at > made.now - 2


@pytest.mark.parametrize(("at", "of"), [("n1", "n2"), ("n2", "n1")])
def test_problem_and_its_end_cross_the_link_but_not_its_figures(at, of):
    made = mesh()
    work(made, 2, **{of: "the disk has {} MB left"})
    assert health(made, at, of) == ("degraded", "the disk has 0 MB left")
    count = count_messages(made)
    work(made, 20, **{of: "the disk has {} MB left"})
    assert count() == 0
    work(made, 2)
    assert health(made, at, of) == ("healthy", "")


def test_node_whose_measurements_stop_is_silent_also_behind_the_link():
    made = mesh()
    made.run(made.now + 11.0)
    assert health(made, "n0", "n1")[0] == "silent"


def test_own_report_of_the_device_keeps_it_healthy_while_others_become_unknown_to_it(monkeypatch):
    for module in ("announcer", "health"):
        monkeypatch.setattr(f"majula.routing.{module}.METERED_REPEAT_S", 10.0)
    made = mesh()
    work(made, 40)
    assert [health(made, at, of)[0] for at, of in (("n0", "n1"), ("n2", "n1"), ("n1", "n2"))] == ["healthy", "healthy", "unknown"]
    assert health_of(core(made.nodes["n0"]), "n1", made.now + 31.0)[0] == "unknown"
    core(made.nodes["n1"]).ping(object(), "n2", 1.0, made.now)
    made.nodes["n1"].step()
    work(made, 1)
    assert health(made, "n1", "n2")[0] == "healthy"


def test_restarted_node_becomes_healthy_for_the_device():
    made = mesh()
    made.restart_router("n2")
    work(made, 8)
    assert health(made, "n1", "n2") == ("healthy", "")


def test_routes_and_tables_cross_the_link_at_once():
    made = mesh(nodes=4)
    device = core(made.nodes["n1"])
    made.join("n3", "n2", 0.001)
    made.run(made.now + 0.5)
    assert "n3" in device.reach.rows
    count = count_messages(made)
    made.nodes["n2"].want("news", b"1")
    made.run(made.now + 0.1)
    assert count() > 0
    made.cut("n3", "n2")
    made.run(made.now + 1.5)
    assert "n3" not in device.reach.rows


def test_jitter_of_the_metered_link_is_not_announced():
    made = mesh()
    before = core(made.nodes["n0"]).origins.position(("n0", LINKS))
    for rtt_ms in (20.0, 400.0, 60.0):
        measure(made, "n0", "n1", rtt_ms)
        work(made, 2)
    assert core(made.nodes["n0"]).origins.position(("n0", LINKS)) == before


def test_link_of_the_device_to_an_older_node_is_no_cheap_way_to_the_server():
    made = mesh()
    made.join("n1", "n2", 0.001)
    device = core(made.nodes["n1"])
    assert not list(device.findings(made.now))
    device.link_message(ROLE, measured(device, "n2", 1.0), made.now)
    work(made, 3)
    assert device.reach.topology.route("n0") == ("n1", "n0")
    assert [finding.code for finding in device.findings(made.now)] == ["link_not_metered"]


def test_announcement_is_not_piled_up_behind_a_short_outage():
    made = mesh()
    count = count_messages(made)
    made.transmit = lambda node, message: None
    made.nodes["n0"].want("news", b"1")
    work(made, 25)
    assert count() == 1
    work(made, 10)
    assert count() == 2


def cost_at_device(made):
    return core(made.nodes["n1"]).reach.topology.edges("n0")["n2"]


def test_costs_reach_the_device_only_once_it_has_a_choice():
    made = mesh()
    before = cost_at_device(made)
    measure(made, "n0", "n2", 100.0)
    work(made, 2)
    assert cost_at_device(made) == before
    made.join("n1", "n2", 0.001)
    measure(made, "n1", "n2", 50.0)
    measure(made, "n2", "n1", 50.0)
    work(made, 2)
    assert cost_at_device(made) == 103_000
    measure(made, "n0", "n2", 200.0)
    work(made, 2)
    assert cost_at_device(made) == 203_000


def test_listing_shows_no_old_figures():
    found = lines(mesh())
    assert (found["n1"].cpu, found["n2"].cpu) == (-1.0, 0.3)
    assert [line.is_metered for line in found.values()] == [False, True, False]


def test_listings_ping_the_device_once_a_minute_and_a_missed_ping_makes_it_silent():
    made = mesh()
    server = core(made.nodes["n0"])
    assert worth_a_ping(server, made.now) == ["n1"]
    server.ping(object(), "n1", 1.0, made.now)
    made.nodes["n0"].step()
    work(made, 55)
    assert worth_a_ping(server, made.now) == []
    work(made, 6)
    assert worth_a_ping(server, made.now) == ["n1"]
    assert health(made, "n0", "n1", has_missed_ping=True) == ("silent", "it has not answered a ping")


@pytest.mark.parametrize(("at", "to", "is_dialed"), [("n1", "n2", False), ("n2", "n1", False), ("n2", "n3", True)])
def test_traffic_makes_no_shortcut_from_or_to_the_device(at, to, is_dialed):
    made = mesh((0, 3), nodes=4)
    router = core(made.nodes[at])
    router.configure(replace(router.settings, auto_connect="traffic"), made.now)
    router.neighbours.has_signaling = True
    router.role_changed(roles.SIGNALING_LINK, 1, made.now, is_here=True)
    router.link_message(ROLE, link.SentTo((to,)), made.now)
    heard = listen(made.nodes[at])
    made.run(made.now + 5.0)
    assert [dial.peer for dial in messages(heard, link.Dial)] == ([to] if is_dialed else [])


@pytest.mark.parametrize(
    ("epoch", "change", "is_routine"),
    [
        (1, {"adjacencies": {"b": Adjacency(9, 1)}}, True),
        (2, {}, False),
        (1, {"adjacencies": {"b": Adjacency(5, 2)}}, False),
        (1, {"adjacencies": {"b": Adjacency(5, 1, 1)}}, False),
        (1, {"gateways": {"gateway:1": 2}}, False),
        (1, {"introduction": b"renewed"}, False),
    ],
)
def test_links_are_routine_only_if_nothing_but_a_cost_has_changed(epoch, change, is_routine):
    origin, links = Origin(), LinkState(b"", {"b": Adjacency(5, 1)}, {"gateway:1": 1})
    origin.put_links((1, 1), b"", links)
    assert origin.put_links((epoch, 2), b"", replace(links, **change)) == is_routine


def test_report_that_is_overdue_is_no_routine_whatever_its_text():
    load = Load(0.0, problem="")
    assert not is_same_health(load, replace(load, is_overdue=True))


def test_nodes_on_both_sides_of_a_metered_one_stay_healthy_for_each_other():
    made = mesh((1, 3), nodes=4)
    work(made, 200)
    assert {health(made, "n0", "n3"), health(made, "n3", "n2")} == {("healthy", "")}


def test_measurement_of_a_connection_that_is_not_used_does_not_end_the_sparing():
    made = mesh()
    server = core(made.nodes["n0"])
    server.link_message("link:other", measured(server, "n1", 50.0), made.now)
    assert server.flooding.session("n1").is_metered


def test_costs_reach_two_devices_that_link_to_each_other():
    made = mesh((0, 3), nodes=4)

    def meter(one, other):
        for at, peer in ((one, other), (other, one)):
            router = core(made.nodes[at])
            router.link_message(ROLE, replace(measured(router, peer, 50.0), is_metered=True), made.now)
            made.nodes[at].step()

    meter("n0", "n3")
    measure(made, "n0", "n2", 100.0)
    work(made, 3)
    made.join("n1", "n3", 0.001)
    meter("n1", "n3")
    work(made, 10)
    assert cost_at_device(made) == 103_000


def test_load_that_no_longer_crosses_the_link_does_not_weigh_on_a_provider():
    made = mesh()
    for problem in ("it lags", ""):
        busy(made, "n2", Load(3.0, problem=problem))
        made.run(made.now + 2.0)
    work(made, 10)
    assert core(made.nodes["n1"]).reach.rows["n2"].load <= 0.5
