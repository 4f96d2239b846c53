"""At which of several servers a node registers, when it tries another, and what it says if none answers."""

import pytest

from majula.link.dialing import metered_search_pause_s
from majula.link.settings import KnownServer, SignalingClientSettings
from majula.signaling.choice import CHECK_S, FIRST_PAUSE_S, LASTING_FAILURES, MAX_PAUSE_S, ServerChoice

LISTED = {"vps": "vps.test:1000", "vps2": "[2001:db8::2]:2000", "vps3": "vps3.test:3000"}
ADVICE = "port 443: it does not answer; run `majula proxies enable`"


def choice_at(current="vps", *, listed=LISTED, reached=LISTED, is_metered=False):
    known = KnownServer("vps", b"key", (("pinned", b"pin"),))
    first = SignalingClientSettings(url="wss://own.test/ws", udp_port=1, ca_file="ca.pem", server=known, is_metered=is_metered)
    made = ServerChoice(first)
    made.update(listed, reached)
    made.current = named(made, current)
    made.registered(0.0)
    return made


def named(choice, node):
    return next(server for server in choice.servers if server.node == node)


def names(servers):
    return [server.node for server in servers]


def test_first_server_is_that_of_the_file_and_the_others_must_prove_their_names():
    first, second, _ = (server.settings for server in choice_at().order())
    assert (first.url, first.ca_file) == ("wss://own.test/ws", "ca.pem")
    assert (second.url, second.udp_port, second.ca_file) == ("ws://[2001:db8::2]:2000/ws", 2001, "")
    assert second.server == KnownServer("vps2", b"", (("pinned", b"pin"),))


def test_server_that_refuses_is_dialed_last_until_the_next_registration():
    choice = choice_at()
    choice.avoid_current()
    assert names(choice.order()) == ["vps2", "vps3", "vps"]
    choice.current = named(choice, "vps2")
    choice.registered(1.0)
    assert names(choice.order()) == ["vps", "vps2", "vps3"]


def test_node_returns_only_to_an_earlier_server():
    choice = choice_at("vps2")
    assert [choice.is_preferred(server) for server in choice.servers] == [True, False, False]


def test_server_is_tried_only_while_the_mesh_reaches_it_and_then_at_once():
    choice = choice_at("vps2", reached=("vps2",))
    for _ in range(9):
        choice.first.failed("it does not answer", 0.0)
    assert choice.others() == []
    choice.update(LISTED, ("vps", "vps2"))
    assert choice.others() == [choice.first]
    assert choice.first.check_at <= 0.0
    assert list(choice.findings(is_confined=True)) == []


def test_server_that_has_only_lost_the_race_is_tried_again_soon():
    choice = choice_at("vps2")
    assert choice.first.check_at == FIRST_PAUSE_S


@pytest.mark.parametrize(("is_metered", "first_s", "last_s"), [(False, 2.0, MAX_PAUSE_S), (True, 10.0, 5 * MAX_PAUSE_S)])
def test_pauses_at_a_running_server_double(is_metered, first_s, last_s):
    server = choice_at(is_metered=is_metered).first
    pauses_s = []
    for _ in range(2_000):
        server.failed("it does not answer", 100.0)
        pauses_s.append(server.check_at - 100.0)
    assert (*pauses_s[:2], pauses_s[-1]) == (first_s, 2 * first_s, last_s)


def test_return_that_fails_its_handshake_keeps_its_pause():
    choice = choice_at("vps2")
    for _ in range(5):
        choice.first.failed("wrong_peer", 0.0)
    choice.registered(1.0)
    assert choice.first.check_at == 32.0


def test_metered_node_checks_no_spare():
    assert names(choice_at("vps2").others()) == ["vps", "vps3"]
    assert names(choice_at("vps2", is_metered=True).others()) == ["vps"]


def test_spare_that_keeps_failing_is_a_warning_until_it_answers():
    choice = choice_at()
    spare = named(choice, "vps2")
    for _ in range(LASTING_FAILURES):
        assert list(choice.findings(is_confined=True)) == []
        spare.failed(ADVICE, 0.0, unanswered="port 443: it does not answer")
    choice.update(LISTED, LISTED)
    (warning,) = choice.findings(is_confined=True)
    assert (warning.code, warning.subject) == ("server_unreachable", "vps2")
    assert warning.text.endswith(f"cannot register there: {ADVICE}")
    (warning,) = choice.findings(is_confined=False)
    assert warning.text.endswith("it does not answer; open its ports, and see `majula status` there")
    spare.answered(10.0)
    assert (list(choice.findings(is_confined=True)), spare.check_at) == ([], 10.0 + CHECK_S)


@pytest.mark.parametrize("listed", [{}, LISTED | {"vps2": "moved.test:1"}])
def test_node_leaves_a_server_that_is_no_longer_listed_at_its_address(listed):
    choice = choice_at("vps2")
    choice.update(listed, listed)
    assert choice.current not in choice.servers
    assert choice.order()[0] is choice.first
    assert choice.is_preferred(choice.first)


@pytest.mark.parametrize(
    ("is_network_known", "problem"),
    [
        (True, "port 443: it does not answer; this network has passed before, so see whether the server is running"),
        (False, f"the server is down, or this network blocks it: {ADVICE}"),
    ],
)
def test_silent_server_is_suspected_before_the_network(is_network_known, problem):
    choice = choice_at(listed={}, reached=())
    choice.first.failed(ADVICE, 0.0, unanswered="port 443: it does not answer")
    assert choice.problem(is_network_known=is_network_known) == problem


def test_problem_names_each_server():
    choice = choice_at()
    choice.first.failed("DNS fails", 0.0)
    named(choice, "vps3").failed("HTTP status 502", 0.0)
    assert choice.problem(is_network_known=True) == "at vps: DNS fails; at vps3: HTTP status 502"


def test_metered_node_searches_ever_more_seldom():
    assert [metered_search_pause_s(failing_s) for failing_s in (0, 10, 120, 86_400)] == [0, 5, 60, 300]
