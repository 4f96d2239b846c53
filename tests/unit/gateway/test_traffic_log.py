"""The lines of a gateway at the level `debug`."""

import sys

import pytest

from majula.auth.remote_policy import RemoteRule
from majula.gateway import traffic_log
from majula.gateway.accounts import ANYBODY
from majula.gateway.traffic_log import CALL, LINES_PER_S, NOT_FOUND, OMITTED, PUBLICATION
from majula.wire.headers import Call, Fault, Publish, Register, Result
from tests.unit.gateway.mesh_world import Mesh
from tests.unit.gateway.world import Node


def logged(node):
    lines = []
    for switch in node.switches:
        switch.log_traffic(lambda event, fields: lines.append((event, fields)))
    return lines


def offering(node, gateway=1):
    provider = node.client("p", gateway)
    provider.send(Register(0, "f"))
    return provider


def call(caller, provider, fault=None):
    caller.send(Call(1, "f"), b"secret")
    provider.send(Result(provider.only()[0].call, 0, fault), b"secret")
    assert caller.only()[1] == b"secret"


def test_both_nodes_log_each_call_with_its_outcome_also_on_the_fast_paths():
    mesh = Mesh(2)
    caller, provider = mesh["a"].client("c"), offering(mesh["b"])
    at_a, at_b = logged(mesh["a"]), logged(mesh["b"])
    for fault in (None, None, None, Fault("remote_error", "secret")):
        call(caller, provider, fault)
    fields = {"function": "f", "provider": "p", "provider_node": "b", "caller": "c", "caller_node": "a"}
    assert at_a == at_b == [(CALL, fields | {"outcome": outcome}) for outcome in ("ok", "ok", "ok", "remote_error")]


def test_call_between_two_gateways_of_a_node_is_one_line():
    node = Node(2)
    caller, provider, lines = node.client(), offering(node, 2), logged(node)
    for _ in range(3):
        call(caller, provider)
    assert len(lines) == 3


def test_node_logs_a_call_that_its_policy_refuses():
    mesh = Mesh(2, policy=(RemoteRule(("*",), ("*:*",), ("call:f",)),))
    offering(mesh["b"])
    lines = logged(mesh["b"])
    mesh["a"].client().send(Call(1, "f"))
    assert [fields["outcome"] for _, fields in lines] == ["permission_denied"]


def test_call_that_hangs_is_logged_before_its_deadline():
    node = Node()
    offering(node)
    lines = logged(node)
    node.client().send(Call(1, "f"))
    node.switches[0].traffic_log.tick(node.now + 1)
    assert [(fields["provider"], fields["outcome"]) for _, fields in lines] == [("p", "unanswered")]


def test_publications_are_logged_also_on_the_fast_path():
    node = Node()
    client, lines = node.client("c"), logged(node)
    for _ in range(2):
        client.publish("t", b"123", b"45")
    assert lines == 2 * [(PUBLICATION, {"topic": "t", "client_id": "c", "messages": 2, "bytes": 5})]


def test_flood_of_one_kind_is_counted_and_hides_no_other_kind():
    node = Node()
    client, lines = node.client(), logged(node)
    for _ in range(LINES_PER_S + 70):
        client.publish("t", b"1")
    client.send(Call(1, "f"))
    log = node.switches[0].traffic_log
    log.not_found("GET", "/x", node.now)
    log.tick(node.now + 1)
    log.tick(node.now + 2)
    assert [event for event, _ in lines] == [*LINES_PER_S * [PUBLICATION], CALL, NOT_FOUND, OMITTED]
    assert lines[-1][1] == {"kind": PUBLICATION, "lines": 70}


def test_malformed_publication_ends_only_its_session():
    node = Node()
    logged(node)
    client = node.client()
    client.send(Publish("t"), b"\xff\xff\xff\xff1")
    assert client.end_error.code == "protocol_error"


@pytest.mark.parametrize("switched", [(), (print,), (print, print, None)], ids=["never", "on", "off again"])
def test_no_function_on_the_paths_of_messages_knows_of_a_log_that_is_off(switched):
    mesh = Mesh(2)
    caller, provider = mesh["a"].client(), offering(mesh["b"])
    for write in switched:
        caller.switch.log_traffic(write)
        provider.switch.log_traffic(write)
    executed = set()
    sys.setprofile(lambda frame, *_: executed.add(frame.f_code))
    try:
        for _ in range(3):
            call(caller, provider)
            caller.publish("t", b"1")
            caller.switch.publish_once(ANYBODY, Publish("t"), b"1", mesh["a"].now)
    finally:
        sys.setprofile(None)
    product = [code for code in executed if code.co_filename != __file__]
    knows = any(code.co_filename == traffic_log.__file__ or "traffic_log" in code.co_names for code in product)
    assert knows == (caller.switch.traffic_log is not None)


@pytest.mark.parametrize("separator", ["&", "%3F"])
def test_query_that_lacks_its_question_mark_is_not_logged(separator):
    node = Node()
    lines = logged(node)
    node.switches[0].traffic_log.not_found("GET", f"/majula/pub{separator}token=secret&msg=secret", node.now)
    assert lines == [(NOT_FOUND, {"method": "GET", "path": f"/majula/pub{separator}token"})]


def test_flood_of_unknown_paths_is_bounded():
    node = Node()
    lines = logged(node)
    for _ in range(LINES_PER_S + 1):
        node.switches[0].traffic_log.not_found("GET", "/x", node.now)
    assert len(lines) == LINES_PER_S
