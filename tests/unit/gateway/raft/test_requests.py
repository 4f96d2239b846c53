"""Requests to Raft groups: each is answered by the group's leader, wherever the client is and whatever becomes of the leader."""

from __future__ import annotations

import msgspec
import pytest

from majula.auth import grants_of
from majula.auth.remote_policy import RemoteRule
from majula.errors import MajulaError
from majula.gateway.accounts import Identity
from majula.gateway.raft.requests import LEADER_S, LINKING_S, SETTLING_S
from majula.gateway.settings import GatewayLimits
from majula.raft import operations as raft
from majula.raft.groups import GroupMerge, Member, NotLeader, member_entry
from majula.tables.mesh import mesh_key
from majula.wire.calls import AWAY_S
from majula.wire.headers import JSON, MSGPACK, Call, Error, Reply, Request, Result
from tests.unit.gateway.raft.cluster import DONE, ROLE, VOTERS, Cluster, error, put


@pytest.mark.parametrize("node", ["a", "b", "d"])
def test_leader_answers_clients_of_every_node(node: str) -> None:
    cluster = Cluster(leader="a")
    client = cluster[node].client("ann")
    put(client)
    (request,) = cluster.asked("a")
    assert (request.operation, request.caller.client_id) == ("raft.put", "ann")
    cluster.answer("a", request)
    assert client.only() == (Reply(5, MSGPACK), msgspec.msgpack.encode(DONE))


def test_write_without_an_id_gets_a_new_one() -> None:
    cluster = Cluster()
    client = cluster["a"].client()
    put(client)
    put(client)
    put(client, id="mine")
    ids = [msgspec.msgpack.decode(request.parameters)["id"] for request in cluster.asked("a")]
    assert len({*ids}) == 3 and ids[2] == "mine" and all(ids)


@pytest.mark.parametrize("node", ["a", "b", "d"])
def test_refused_write_goes_to_the_leader_that_was_named_with_the_same_id(node: str) -> None:
    cluster = Cluster(leader="a")
    client = cluster[node].client()
    put(client)
    (first,) = cluster.asked("a")
    cluster.answer("a", first, NotLeader(leader="c", term=2))
    (second,) = cluster.asked("c")
    assert second.parameters == first.parameters
    cluster.answer("c", second)
    assert isinstance(client.only()[0], Reply)


def test_refused_write_waits_for_another_leadership() -> None:
    cluster = Cluster(leader="a")
    client = cluster["b"].client()
    put(client)
    cluster.answer("a", cluster.asked("a")[0], NotLeader())
    assert [cluster.asked(name) for name in VOTERS] == [[], [], []]
    cluster.publish("a", term=2, is_leader=True)
    cluster.answer("a", cluster.asked("a")[0])
    assert isinstance(client.only()[0], Reply)


def test_write_is_sent_again_if_the_leader_dies() -> None:
    cluster = Cluster(leader="a")
    client = cluster["b"].client()
    put(client)
    (first,) = cluster.asked("a")
    cluster.lose("a")
    assert client.frames() == []
    cluster.publish("b", term=2, is_leader=True)
    (second,) = cluster.asked("b")
    assert second.parameters == first.parameters


def test_write_is_sent_again_if_the_actor_of_the_leader_dies() -> None:
    cluster = Cluster(leader="a")
    clients = [cluster[name].client() for name in ("a", "b")]
    for client in clients:
        put(client)
    assert len(cluster.asked("a")) == 2
    cluster["a"].switches[0].group_requests.role_gone(ROLE, cluster["a"].now)
    cluster.settle()
    cluster.publish("c", term=2, is_leader=True)
    for request in cluster.asked("c"):
        cluster.answer("c", request)
    assert [type(client.only()[0]) for client in clients] == [Reply, Reply]


def test_write_is_sent_again_if_its_path_has_lost_a_link() -> None:
    cluster = Cluster(leader="a")
    put(cluster["b"].client())
    (first,) = cluster.asked("a")
    cluster.connect("b", "a", losses=2)
    cluster.settle()
    assert [request.parameters for request in cluster.asked("a")] == [first.parameters]


def test_group_without_a_leader_is_unavailable_after_two_seconds_and_says_who_is_missing() -> None:
    cluster = Cluster(leader="a")
    cluster.advance(SETTLING_S)
    client = cluster["c"].client()
    cluster.lose("a")
    cluster.lose("b")
    put(client)
    cluster.advance(LEADER_S - 0.01)
    assert client.frames() == []
    cluster.advance(0.02)
    refusal = error(client)
    assert (refusal.code, refusal.detail["missing"]) == ("unavailable", ["a", "b"])
    assert "a cannot be reached; b cannot be reached" in refusal.message


def test_unavailable_group_names_the_problems_of_its_members() -> None:
    cluster = Cluster(leader="")
    for name in "cb":
        cluster.publish(name, term=0, problem="the disk is damaged")
    client = cluster["d"].client()
    put(client)
    cluster.advance(LEADER_S)
    assert "b, c: the disk is damaged" in error(client).message


def test_unknown_group_is_refused_with_the_known_ones() -> None:
    cluster = Cluster()
    cluster.advance(10)
    client = cluster["d"].client()
    put(client, group="order")
    refusal = error(client)
    assert (refusal.code, refusal.detail["groups"]) == ("not_found", ["orders"])


def test_gateway_that_has_just_started_waits_until_it_hears_of_a_group() -> None:
    cluster = Cluster()
    clients = [cluster["d"].client() for _ in range(2)]
    for client, group in zip(clients, ("stock", "nobody"), strict=True):
        put(client, group=group)
    ((_, entry),) = [member_entry(Member("stock", 1, True, peers=("a",)))]
    cluster["a"].switches[0].group_requests.role_here("raft_group:stock", 0.0)
    changes = GroupMerge().apply_mesh({mesh_key("a", "stock"): entry}, ())
    cluster["d"].switches[0].group_requests.apply({k: v for k, v in changes.items() if v}, (), cluster["d"].now)
    cluster.settle()
    assert [role for role, _ in cluster["a"].asked] == ["raft_group:stock"]
    cluster.advance(SETTLING_S)
    assert error(clients[1]).code == "unavailable"


def test_gateway_that_has_just_started_waits_longer_for_the_links_to_a_majority() -> None:
    cluster = Cluster(leader="a")
    client = cluster["c"].client()
    cluster.lose("a")
    cluster.lose("b")
    put(client)
    cluster.advance(SETTLING_S - 0.01)
    assert client.frames() == []
    cluster.advance(0.02)
    assert error(client).code == "unavailable"


def unlinked(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """No node has had a link yet."""
    with monkeypatch.context() as patch:
        patch.setattr(Cluster, "connect", lambda *_: None)
        return Cluster(leader="a")


def test_request_waits_for_a_first_link_that_comes_late(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = unlinked(monkeypatch)
    cluster.advance(2 * SETTLING_S)
    client = cluster["c"].client()
    put(client)
    cluster.advance(LINKING_S - 0.01)
    cluster.connect("a", "c")
    cluster.connect("c", "a")
    cluster.publish("a", term=1, is_leader=True)
    assert client.frames() == [] and len(cluster.asked("a")) == 1


def test_request_that_comes_before_the_own_member_waits_for_the_first_link_too(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(Cluster, "publish", lambda *_, **__: None)
        cluster = unlinked(monkeypatch)
    client = cluster["c"].client()
    put(client)
    cluster.publish("c", term=1)
    cluster.advance(LINKING_S - 0.01)
    cluster.connect("a", "c")
    cluster.connect("c", "a")
    cluster.publish("a", term=1, is_leader=True)
    assert client.frames() == [] and len(cluster.asked("a")) == 1


def test_request_that_has_waited_for_the_first_link_waits_for_the_election_too(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = unlinked(monkeypatch)
    client = cluster["c"].client()
    put(client)
    cluster.advance(SETTLING_S - 0.01)
    cluster.connect("a", "c")
    cluster.connect("c", "a")
    cluster.publish("a", term=1)
    cluster.advance(LEADER_S)
    cluster.publish("a", term=2, is_leader=True)
    assert client.frames() == [] and len(cluster.asked("a")) == 1


@pytest.mark.parametrize(("age_s", "wait_s"), [(0.0, LINKING_S), (AWAY_S, LEADER_S)])
def test_node_without_a_link_names_the_missing_members(monkeypatch: pytest.MonkeyPatch, age_s: float, wait_s: float) -> None:
    cluster = unlinked(monkeypatch)
    cluster.advance(age_s)
    client = cluster["c"].client()
    put(client)
    cluster.advance(wait_s + 0.01)
    assert error(client).detail["missing"] == ["a", "b"]


@pytest.mark.parametrize("node", ["a", "b"])
def test_request_that_an_ending_actor_does_not_take_goes_to_the_next_leader(node: str) -> None:
    cluster = Cluster(leader="a")
    client = cluster[node].client()
    put(client)
    (first,) = cluster.asked("a")
    cluster["a"].switches[0].local_requests.hold(first, cluster["a"].now)
    cluster.settle()
    assert client.frames() == []
    cluster.publish("c", term=2, is_leader=True)
    assert [request.parameters for request in cluster.asked("c")] == [first.parameters]


def test_writes_wait_for_a_moment_while_a_majority_of_disks_is_full() -> None:
    cluster = Cluster(leader="a")
    client = cluster["d"].client()
    put(client)
    for name in ("b", "c"):
        cluster.publish(name, term=1, problem="its disk is full", disk_is_full=True)
    put(client, 6)
    assert client.frames() == []
    cluster.advance(LEADER_S)
    assert [(header.request, header.code) for header in client.headers() if isinstance(header, Error)] == [
        (5, "disk_full"),
        (6, "disk_full"),
    ]
    cluster.asked("a")
    put(client, 7)
    cluster.publish("b", term=1)
    assert len(cluster.asked("a")) == 1


def test_members_believe_no_leader_that_is_not_among_their_peers() -> None:
    cluster = Cluster(leader="a")
    cluster.publish("d", term=9, is_leader=True)
    put(cluster["b"].client())
    assert len(cluster.asked("a")) == 1


def test_end_of_another_actor_of_the_same_name_does_not_concern_a_group() -> None:
    cluster = Cluster(leader="a")
    client = cluster["a"].client()
    put(client)
    cluster["a"].switches[0].group_requests.role_gone("orders", cluster["a"].now)
    cluster.answer("a", cluster.asked("a")[0])
    assert isinstance(client.only()[0], Reply)


def test_other_errors_go_to_the_client() -> None:
    cluster = Cluster(leader="a")
    client = cluster["b"].client()
    put(client)
    cluster.answer("a", cluster.asked("a")[0], raft.Conflict("the key has revision 3", revision=3))
    refusal = error(client)
    assert (refusal.request, refusal.code, refusal.detail) == (5, "conflict", {"revision": 3, "outcome": "not_applied"})


def test_local_read_is_answered_by_the_member_of_the_own_node() -> None:
    cluster = Cluster(leader="a")
    body = msgspec.msgpack.encode({"group": "orders", "key": "k", "local": True})
    for node, answering in (("b", "b"), ("d", "a")):
        cluster[node].client().send(Request(1, "raft.get", MSGPACK), body)
        assert len(cluster.asked(answering)) == 1


def test_status_can_be_asked_of_any_member() -> None:
    cluster = Cluster(leader="a")
    cluster["b"].client().send(Request(1, "raft.status", MSGPACK, "c"), msgspec.msgpack.encode({"group": "orders"}))
    assert len(cluster.asked("c")) == 1


def test_bytes_become_base64_for_clients_that_use_json() -> None:
    cluster = Cluster(leader="a")
    client = cluster["b"].client()
    client.send(Request(1, "raft.get", JSON), b'{"group":"orders","key":"k"}')
    cluster.answer("a", cluster.asked("a")[0], raft.GetAnswer(b"\xff", 3, 4))
    header, body = client.only()
    assert header == Reply(1, JSON) and msgspec.json.decode(body)["value"] == {"base64": "/w=="}


def test_status_has_a_json_form() -> None:
    cluster = Cluster(leader="a")
    client = cluster["a"].client()
    client.send(Request(1, "raft.status", JSON), b'{"group":"orders"}')
    status = raft.StatusAnswer("orders", "a", "leader", "a", 1, 7, keys=3, bytes=9, limit_bytes=99, hash="", members=())
    cluster.answer("a", cluster.asked("a")[0], status)
    assert msgspec.json.decode(client.only()[1], type=raft.StatusAnswer) == status


def test_client_needs_the_scope_of_the_group() -> None:
    cluster = Cluster()
    identity = Identity(who="t", grants=grants_of(("raft:stock",)))
    client = cluster["a"].client(identity=identity)
    put(client)
    refusal = error(client)
    assert (refusal.code, refusal.detail["scope"]) == ("permission_denied", "raft:orders")


@pytest.mark.parametrize(("node", "is_allowed"), [("b", True), ("d", False)])
def test_policy_of_the_leader_applies_to_clients_of_nodes_that_are_no_members(node: str, is_allowed: bool) -> None:
    cluster = Cluster(leader="a", policy=(RemoteRule(("*",), ("publish:*",)),))
    client = cluster[node].client()
    put(client)
    assert len(cluster.asked("a")) == is_allowed
    if not is_allowed:
        refusal = error(client)
        assert (refusal.code, refusal.detail["scope"]) == ("permission_denied", "raft:orders")


@pytest.mark.parametrize("operation", ["raft.add_member", "raft.remove_member", "raft.lead", "raft.confirm"])
@pytest.mark.parametrize(
    ("node", "scopes", "missing"),
    [("a", ("raft:*",), "admin:raft"), ("a", ("admin:raft",), "raft:orders"), ("d", ("*:*",), "admin:raft")],
)
def test_change_of_members_needs_admin_and_the_group(operation: str, node: str, scopes: tuple[str, ...], missing: str) -> None:
    cluster = Cluster(policy=(RemoteRule(("*",), ("raft:*",)),))
    client = cluster[node].client(identity=Identity(who="t", grants=grants_of(scopes)))
    member = {} if operation == "raft.confirm" else {"member": "b"}
    client.send(Request(5, operation, MSGPACK), msgspec.msgpack.encode({"group": "orders", **member}))
    assert (error(client).detail["scope"], cluster.asked("a")) == (missing, [])


@pytest.mark.parametrize("operation", ["raft.add_member", "raft.remove_member", "raft.lead"])
@pytest.mark.parametrize(
    ("denied", "is_refused"),
    [("admin:raft", True), ("admin:*", True), ("*:*", True), ("raft:orders", True), ("raft:stock", False)],
)
def test_member_needs_no_rule_to_change_members_but_a_denial_wins(operation: str, denied: str, is_refused: bool) -> None:
    cluster = Cluster(leader="a", policy=(RemoteRule(("*",), deny=(denied,)),))
    client = cluster["b"].client()
    client.send(Request(5, operation, MSGPACK), msgspec.msgpack.encode({"group": "orders", "member": "b"}))
    assert len(cluster.asked("a")) == (not is_refused)
    if is_refused:
        refusal = error(client)
        assert (refusal.code, refusal.detail["scope"]) == ("permission_denied", f"-{denied}")
        assert refusal.detail["node"] == "a" and f"does not allow {denied} " in refusal.message


@pytest.mark.parametrize(
    ("operation", "is_sent"), [("raft.add_member", False), ("raft.lead", False), ("raft.remove_member", True)]
)
def test_node_with_a_problem_can_only_be_removed(operation: str, is_sent: bool) -> None:
    cluster = Cluster(leader="a")
    cluster.publish("b", term=1, problem="its keys differ")
    client = cluster["c"].client()
    client.send(Request(5, operation, JSON), b'{"group": "orders", "member": "b"}')
    assert len(cluster.asked("a")) == is_sent
    if not is_sent:
        assert error(client).message == "b is not ready: its keys differ"


def test_limit_of_calls_applies_to_requests_to_groups() -> None:
    cluster = Cluster(limits=GatewayLimits(pending_calls=100))
    client = cluster["a"].client()
    for number in range(1, 102):
        put(client, number)
    assert len(cluster.asked("a")) == 100
    refusal = error(client)
    assert (refusal.request, refusal.code, refusal.detail["limit"]) == (101, "limit_reached", "pending_calls")


def test_learner_that_names_no_peers_gets_those_of_the_group() -> None:
    cluster = Cluster()
    cluster["d"].client().send(Request(1, "raft.join", MSGPACK), msgspec.msgpack.encode({"group": "orders"}))
    ((role, request),) = cluster["d"].asked
    assert role == "config" and msgspec.msgpack.decode(request.parameters)["peers"] == [*VOTERS]


def test_groups_are_listed_with_leader_and_missing_members() -> None:
    cluster = Cluster(leader="a")
    cluster.lose("b")
    client = cluster["d"].client()
    client.send(Request(1, "raft.list", MSGPACK))
    answer = msgspec.msgpack.decode(client.only()[1], type=raft.GroupsAnswer)
    assert answer.groups == (raft.GroupLine("orders", "a", VOTERS, (), ("b",)),)


def test_write_is_sent_again_if_only_the_path_of_its_answer_breaks() -> None:
    cluster = Cluster(leader="a")
    client = cluster["b"].client()
    put(client)
    (first,) = cluster.asked("a")
    cluster.carries = lambda sent: False
    cluster.answer("a", first)
    cluster.carries = lambda sent: True
    cluster.connect("a", "b", losses=2)
    cluster.advance(5)
    (second,) = cluster.asked("a")
    assert second.parameters == first.parameters
    cluster.answer("a", second)
    assert isinstance(client.only()[0], Reply)


def test_write_is_sent_again_if_the_leaders_node_did_not_know_the_sender() -> None:
    cluster = Cluster(leader="a")
    cluster["a"].switches[0].apply_forwarding({}, ["b"], cluster["a"].now)
    put(cluster["b"].client())
    cluster.advance(5)  # longer than frames of an unknown sender are kept
    cluster.connect("a", "b")
    cluster.settle()
    assert len(cluster.asked("a")) == 1


def test_slow_write_is_answered_once() -> None:
    cluster = Cluster(leader="a")
    client = cluster["b"].client()
    put(client)
    cluster.advance(9)
    requests = cluster.asked("a")
    assert len(requests) == 3
    for request in requests:
        cluster.answer("a", request)
    assert isinstance(client.only()[0], Reply)


@pytest.mark.parametrize("node", ["b", "d"])
def test_next_leader_is_asked_for_the_changes_after_those_of_the_former_and_for_the_rest_of_the_wait(node: str) -> None:
    cluster = Cluster(leader="a")
    cluster[node].client().send(Request(1, "raft.changes", JSON), b'{"group":"orders","after":"3","prefix":"p","wait_s":30}')
    cluster.advance(20)
    cluster.answer("a", *cluster.asked("a"), NotLeader(unchanged_until=70))
    cluster.publish("b", term=2, is_leader=True)
    request = msgspec.msgpack.decode(cluster.asked("b")[0].parameters, type=raft.ChangesRequest)
    assert (request.after, request.prefix, round(request.wait_s)) == (70, "p", 10)


def test_request_for_changes_is_repeated_when_the_leaders_node_has_a_gateway_again() -> None:
    cluster = Cluster(leader="a")
    gateways = cluster.hops["b", "a"].gateways
    cluster.connect("b", "a", gateways={})
    cluster["b"].client().send(Request(1, "raft.changes", JSON), b'{"group":"orders","after":3,"wait_s":30}')
    cluster.asked("a")  # nobody has got it
    cluster.connect("b", "a", gateways=gateways)
    cluster.settle()
    assert len(cluster.asked("a")) == 1


def test_silence_repeats_no_large_local_or_waiting_request() -> None:
    cluster = Cluster(leader="a")
    put(cluster["b"].client(), value=bytes(500_000))
    put(cluster["a"].client())
    cluster["c"].client().send(Request(1, "raft.changes", JSON), b'{"group":"orders","wait_s":20}')
    cluster.advance(9)
    assert len(cluster.asked("a")) == 3


@pytest.mark.parametrize(
    ("node", "operation", "denied", "is_refused"),
    [
        ("d", "raft.changes", "raft:orders", True),
        ("d", "raft.changes", "raft:stock", False),
        ("b", "raft.changes", "raft:orders", False),
        ("d", "elections.status", "elect:orders", True),
        ("d", "elections.status", "raft:orders", False),
    ],
)
def test_waiting_read_of_another_node_ends_with_its_grant(node: str, operation: str, denied: str, is_refused: bool) -> None:
    cluster = Cluster(leader="a")
    client = cluster[node].client()
    client.send(Request(1, operation, JSON, node="a"), b'{"group": "orders", "after": 0, "wait_s": 5}')
    cluster.settle()
    ((_, request),) = cluster["a"].asked
    cluster["a"].switches[0].apply_settings(cluster["a"].settings(0, policy=(RemoteRule(("*",), ("*:*",), (denied,)),)))
    cluster.settle()
    cluster.answer("a", request, MajulaError("the member's own answer"))
    assert error(client).detail.get("scope") == (f"-{denied}" if is_refused else None)


def test_request_of_another_node_is_limited_by_the_node_of_the_leader() -> None:
    cluster = Cluster(leader="a")
    cluster["a"].switches[0].limits.message_bytes = 1_024
    client = cluster["d"].client()
    put(client, value=bytes(2_000))
    assert (cluster.asked("a"), error(client).code) == ([], "too_large")


def test_requests_of_a_node_that_is_gone_are_forgotten() -> None:
    cluster = Cluster(leader="a")
    put(cluster["d"].client())
    incoming = cluster["a"].switches[0].group_requests.incoming
    assert len(incoming) == 1
    cluster.lose("d")
    assert len(incoming) == 0


@pytest.mark.parametrize(
    ("operations", "is_taken", "at_once"),
    [(["get", "get"], True, 1), (["get", "get"], False, 0), (["delete", "get"], True, 0)],
)
def test_only_a_read_that_is_first_in_its_turn_goes_to_the_member_at_once(operations, is_taken, at_once) -> None:
    cluster = Cluster()
    session, switch = cluster["a"].client().session, cluster["a"].switches[0]
    sent = []
    switch.egress.request_now = lambda role, request: is_taken and not sent.append(request)
    for number, name in enumerate(operations, 1):
        parameters = msgspec.msgpack.encode({"group": "orders", "key": str(number)})
        switch.group_requests.request(session, Request(number, f"raft.{name}", MSGPACK), parameters, cluster["a"].now)
    cluster.settle()
    assert len(sent) == at_once
    assert [msgspec.msgpack.decode(request.parameters)["key"] for request in sent + cluster.asked("a")] == ["1", "2"]


def test_call_of_put_without_a_provider_is_told_to_name_raft() -> None:
    caller = Cluster()["d"].client()
    caller.send(Call(1, "put"))
    result, _ = caller.only()
    assert isinstance(result, Result) and result.fault is not None
    assert result.fault.message.endswith("name the provider 'raft'")


@pytest.mark.parametrize(("provider", "names"), [("", ["delete", "get", "put"]), ("raft", ["delete", "get", "put"]), ("p", [])])
def test_functions_of_the_groups_are_listed_unless_another_provider_is_asked_for(provider: str, names: list[str]) -> None:
    services = Cluster()["a"].switches[0].calls.listing.list_services(provider=provider)
    assert [service.name for service in services if service.provider == "raft"] == names
