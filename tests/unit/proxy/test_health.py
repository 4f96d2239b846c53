"""When a target is up, and which sockets are open for it."""

from itertools import pairwise

import pytest
from msgspec.structs import replace

from majula.proxy.health import (
    Health,
    check_request,
    first_check_s,
    has_name,
    open_sockets,
    outages,
    problem_of_answer,
    tried_targets,
)
from majula.proxy.operations import Proxy, ProxyTarget

TARGET = ProxyTarget("http://127.0.0.1:81", "b")
SHOP = Proxy("shop", ("*.shop.test",), (TARGET,), check="/health")
PAIR = replace(SHOP, targets=(TARGET, replace(TARGET, node="c")))


@pytest.mark.parametrize("failures", [1, 2, 5])
def test_so_many_failed_checks_take_a_target_out_and_one_passed_check_brings_it_back(failures):
    health = Health(replace(SHOP, check_failures=failures), TARGET)
    seen = [(health.record_check(problem), health.is_up) for problem in ["refused"] * (failures + 1) + [""]]
    assert seen == [(False, True)] * (failures - 1) + [(True, False), (False, False), (True, True)]


def test_target_that_is_down_changes_the_routes_when_it_becomes_late():
    health = Health(SHOP, TARGET, failures=2)
    assert [health.record_check("x", is_late=is_late) for is_late in (True, True, False)] == [True, False, True]


@pytest.mark.parametrize(
    ("check", "states", "tried"),
    [
        ("/health", "up late failing", "up"),
        ("/health", "late failing", "late"),
        ("/health", "failing", ""),
        ("", "up late failing", "up"),
        ("", "late failing", "late failing"),
    ],
)
def test_without_a_healthy_target_those_that_may_work_are_tried(check, states, tried):
    proxy = replace(SHOP, check=check)
    targets = {one: Health(proxy, TARGET, failures=(2 if one != "up" else 0), is_late=one == "late") for one in states.split()}
    assert tried_targets(targets | {"other": Health(replace(SHOP, name="other"), TARGET)}) == {"other", *tried.split()}


def check_times(health, *, problem="", began_at=0.0):
    """Of ten minutes."""
    times = [began_at]
    while times[-1] < began_at + 600:
        health.record_check(problem)
        times.append(health.next_check_at(times[-1], own_node="a"))
    return times


def pauses(times):
    return [round(later - earlier) for earlier, later in pairwise(times)]


def test_lone_targets_of_one_node_are_checked_once_a_minute_and_together():
    shop, blog = (check_times(Health(replace(SHOP, name=name), TARGET), began_at=at) for name, at in (("shop", 0), ("blog", 7)))
    assert set(pauses(shop[1:])) == {60}
    assert set(shop[2:-1]) <= set(blog)


def test_failed_check_of_a_lone_target_is_repeated_quickly_for_a_minute():
    found = pauses(check_times(Health(replace(SHOP, check=""), TARGET), problem="refused"))
    assert (set(found[:31]), set(found[32:])) == ({2}, {60})


def test_lone_target_that_its_checks_keep_out_is_checked_quickly_until_it_passes():
    assert set(pauses(check_times(Health(SHOP, TARGET), problem="503"))) == {2}


@pytest.mark.parametrize(
    ("proxy", "interval_s"),
    [(PAIR, 2), (replace(SHOP, targets=(replace(TARGET, node="a"),)), 2), (replace(SHOP, check_interval_s=5), 5)],
    ids=["several targets", "own node", "own interval"],
)
def test_other_targets_are_checked_at_their_interval(proxy, interval_s):
    assert set(pauses(check_times(Health(proxy, proxy.targets[0])))) == {interval_s}


def test_target_whose_node_is_away_keeps_its_socket_and_is_tried_if_no_other_is_up():
    away = Health(SHOP, TARGET, failures=2)
    assert away.record_check("no path", is_away=True)
    assert tried_targets({"t1": away}) == {"t1"}
    both = {"t1": away, "t2": Health(SHOP, TARGET)}
    assert tried_targets(both) == {"t2"}
    assert "t1" in open_sockets(both)


def test_status_names_a_proxy_only_when_all_its_targets_are_down():
    down, up = Health(SHOP, TARGET, "refused", failures=2), Health(SHOP, TARGET)
    assert not list(outages({"a": down, "b": up}))
    assert [one.text for one in outages({"a": down})] == ["all targets of the proxy shop are down: refused"]


def test_each_dead_proxy_is_named():
    blog = Proxy("blog", ("blog.test",), (TARGET,))
    dead = {proxy.name: Health(proxy, TARGET, "refused", failures=2) for proxy in (SHOP, blog)}
    assert [one.subject for one in outages(dead)] == ["blog", "shop"]


def test_failures_count_only_in_a_row():
    health = Health(SHOP, TARGET)
    assert not any(map(health.record_check, ["refused", ""] * 3))


def test_only_a_failed_check_may_be_repeated_at_once():
    health = Health(SHOP, TARGET)
    assert health.pause_s > 0
    health.record_check("refused")
    assert health.pause_s == 0


@pytest.mark.parametrize(("scheme", "check", "kept"), [("http", "", []), ("http", "/health", ["c1"]), ("https", "", ["c1"])])
def test_target_that_is_down_keeps_only_the_socket_that_its_checks_need(scheme, check, kept):
    health = Health(replace(SHOP, check=check), ProxyTarget(f"{scheme}://127.0.0.1:81", "b"))
    assert open_sockets({"t1": health}) == dict.fromkeys(["t1", *kept], ("shop", "b", "127.0.0.1:81"))
    assert open_sockets({"t1": replace(health, failures=2), "t2": Health(SHOP, TARGET)}).keys() == {*kept, "t2", "c2"}


def test_first_checks_are_spread_over_one_interval():
    assert 0 == first_check_s("t00", SHOP) < first_check_s("t80", SHOP) < first_check_s("tff", SHOP) < SHOP.check_interval_s


def test_check_names_a_host_that_the_wildcard_covers():
    assert check_request(SHOP).startswith(b"GET /health HTTP/1.1\r\nHost: www.shop.test\r\n")


@pytest.mark.parametrize(
    ("others", "name", "is_found"),
    [
        ({"DNS": "Shop.test"}, "shop.test", True),
        ({"DNS": "shop.test"}, "common.test", False),
        ({"IP Address": "10.0.0.1"}, "common.test", True),
        ({"IP Address": "10.0.0.1"}, "10.0.0.1", False),
        ({"DNS": "10.0.0.1"}, "10.0.0.1", True),
        ({"DNS": "*.shop.test"}, "a.shop.test", True),
        ({"DNS": "*.shop.test"}, "b.a.shop.test", False),
        ({"DNS": "web*.shop.test"}, "web1.shop.test", True),
        ({"DNS": "*.test"}, "shop.test", False),
    ],
)
def test_names_of_a_certificate_count_as_for_nginx(others, name, is_found):
    assert has_name({"subject": ((("commonName", "common.test"),),), "subjectAltName": tuple(others.items())}, name) == is_found


def test_only_a_status_below_400_passes():
    assert problem_of_answer(SHOP, b"HTTP/1.1 399\r\n") == ""
    assert problem_of_answer(SHOP, b"HTTP/1.1 400 Bad Request\r\n") == "/health answers with status 400"
    with pytest.raises(ValueError, match="invalid literal"):
        problem_of_answer(SHOP, b"SSH-2.0-OpenSSH\r\n")


def test_target_has_passed_only_a_check_of_the_present_kind_that_succeeded():
    health = Health(SHOP, TARGET)
    health.record_check("refused")
    assert (health.line().state, health.line().has_passed) == ("up", False)
    health.record_check("")
    health.apply(replace(SHOP, check_failures=3), TARGET)
    assert health.line().has_passed
    health.apply(replace(SHOP, check="/other"), TARGET)
    assert not health.line().has_passed
