"""An idle node reports seldom, and its health stays true. Routers tell links when a cut must be noticed soon."""

from __future__ import annotations

from majula.messages import link
from majula.routing import effects
from majula.routing.announcements import LOAD
from majula.routing.health import health_of, worth_a_ping
from majula.routing.link_state import Load
from tests.simulation.mesh import ROLE

from .routers import busy, core, listen, load_of, world


def idle(made, seconds):
    """Returns how many reports n1 has announced."""
    before = core(made.nodes["n1"]).origins.position(("n1", LOAD))[1]
    for second in range(seconds):
        noise = second % 3
        for node in ("n0", "n1"):
            busy(made, node, Load(0.01 * noise, cpu=0.004 * noise, lag_ms=1.0 * noise, problem=""))
        made.run(made.now + 1.01)
    return core(made.nodes["n1"]).origins.position(("n1", LOAD))[1] - before


def settled():
    made = world((0, 1))
    idle(made, 10)
    return made


def health(made, at="n0", **more):
    return health_of(core(made.nodes[at]), "n1", made.now, **more)[0]


def told(heard, kind):
    return [order.message for order in heard if isinstance(order, effects.SendToRole) and isinstance(order.message, kind)]


def test_idle_node_reports_once_a_minute_stays_healthy_and_wakes_no_link():
    made = settled()
    heard = listen(made.nodes["n1"])
    assert idle(made, 130) == 2
    assert health(made) == "healthy"
    assert {message.is_routine for message in told(heard, link.Transmit)} == {True}


def test_change_is_reported_at_once():
    made = settled()
    busy(made, "n1", Load(0.0, cpu=0.0, lag_ms=0.0, problem="disk full"))
    made.run(made.now + 0.5)
    assert load_of(made, "n0", "n1").problem == "disk full"


def test_node_whose_measurements_stop_is_silent_until_they_resume():
    made = settled()
    made.run(made.now + 11.0)
    assert health(made) == "silent"
    idle(made, 2)
    assert health(made) == "healthy"


def test_neighbour_with_an_old_report_is_pinged_and_silent_if_it_does_not_answer():
    made = settled()
    assert (worth_a_ping(core(made.nodes["n0"]), made.now), health(made, has_missed_ping=True)) == ([], "healthy")
    idle(made, 10)
    assert (worth_a_ping(core(made.nodes["n0"]), made.now), health(made, has_missed_ping=True)) == (["n1"], "silent")


def test_newcomer_soon_knows_the_health_of_an_idle_node():
    made = settled()
    made.join("n2", "n0", 0.001)
    idle(made, 5)
    assert health(made, at="n2") == "healthy"


def test_restarted_router_soon_knows_the_health_of_an_idle_node():
    made = settled()
    up = core(made.nodes["n0"]).neighbours.get("n1").up
    made.nodes["n0"].start(is_new_boot=False)
    core(made.nodes["n0"]).link_message(ROLE, up, made.now)
    core(made.nodes["n0"]).link_message(ROLE, link.ChannelState(link.Channel("sim", "listening", "n0")), made.now)
    idle(made, 9)
    assert health(made) == "healthy"


def test_change_that_waits_for_acknowledgements_wakes_the_link():
    made = settled()
    heard = listen(made.nodes["n1"])
    made.nodes["n1"].want("news", b"1", is_urgent=True)
    made.run(made.now + 0.05)
    assert not told(heard, link.Transmit)[0].is_routine


def test_neighbour_that_another_node_has_lost_is_checked():
    made = world((0, 1), (0, 2), (1, 2))
    heard = listen(made.nodes["n2"])
    number = core(made.nodes["n0"]).neighbours.get("n1").up.connection
    core(made.nodes["n0"]).link_message(ROLE, link.Down("n1", number, "silent"), made.now)
    made.nodes["n0"].step()
    made.run(made.now + 0.2)
    assert [message.peer for message in told(heard, link.Check)] == ["n1"]


def test_connection_that_its_other_end_has_given_up_is_doubted():
    made = world((0, 1), (0, 2), (1, 2))
    heard = listen(made.nodes["n1"])
    number = core(made.nodes["n0"]).neighbours.get("n1").up.connection
    core(made.nodes["n0"]).link_message(ROLE, link.Down("n1", number, "silent"), made.now)
    made.nodes["n0"].step()
    made.run(made.now + 0.2)
    assert told(heard, link.Check) == [link.Check("n0", number, is_doubted=True)]
