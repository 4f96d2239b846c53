"""Questions that other actors answer: each gets exactly one answer, whatever becomes of the actor."""

from __future__ import annotations

from math import inf

import msgspec
import pytest

from majula.auth import operations as auth
from majula.election.operations import MAX_GROUPS
from majula.gateway.local_requests import ANSWER_S, AWAY_S, OF_ONE_CLIENT
from majula.messages.operations import OperationRequest, answered
from majula.wire.headers import MSGPACK, Error, Reply, Request

from .world import Client, Node

ASKED = msgspec.msgpack.encode(auth.TokensRequest())
NOTHING = auth.TokensAnswer((), 0)


def ask(client: Client, number: int = 5) -> OperationRequest:
    """A question to `config`, on its way."""
    client.send(Request(number, "tokens.list", MSGPACK), ASKED)
    role, question = client.node.asked.pop()
    assert role == "config"
    return question


def answer(client: Client) -> Reply | Error:
    client.node.settle()
    header, _ = client.only()
    assert isinstance(header, Reply | Error)
    return header


def test_question_goes_to_its_role_on_behalf_of_who_asks() -> None:
    node = Node()
    question = ask(node.client("ann"))
    assert (question.operation, question.caller.client_id) == ("tokens.list", "ann")


def test_answer_goes_to_who_has_asked() -> None:
    node = Node()
    client, other = node.client("ann"), node.client("bob")
    node.switches[0].local_requests.receive_response(answered(ask(client), NOTHING), node.now)
    assert answer(client) == Reply(5, MSGPACK)
    assert other.frames() == []


def test_second_answer_changes_nothing() -> None:
    node = Node()
    client = node.client()
    question = ask(client)
    for _ in range(2):
        node.switches[0].local_requests.receive_response(answered(question, NOTHING), node.now)
    assert isinstance(answer(client), Reply)


def test_question_to_a_role_that_is_away_waits_for_it() -> None:
    node = Node()
    client = node.client()
    local_requests = node.switches[0].local_requests
    question = ask(client)
    local_requests.hold(question, node.now)
    assert local_requests.take() == []
    local_requests.role_here("config")
    assert local_requests.take() == [("config", question)]


def test_question_that_waits_does_not_go_to_another_role() -> None:
    node = Node()
    local_requests = node.switches[0].local_requests
    question = ask(node.client())
    local_requests.hold(question, node.now)
    local_requests.role_here("telemetry")
    assert local_requests.take() == []


def test_role_that_stays_away_is_told_after_a_while() -> None:
    node = Node()
    client = node.client()
    local_requests = node.switches[0].local_requests
    question = ask(client)
    local_requests.hold(question, node.now)
    assert local_requests.next_deadline() == node.now + AWAY_S
    local_requests.on_timer(node.now + AWAY_S)
    told = answer(client)
    assert isinstance(told, Error) and (told.code, told.detail["role"]) == ("unavailable", "config")
    local_requests.role_here("config")
    assert local_requests.take() == []


def test_only_so_much_is_kept_for_a_role_that_is_away() -> None:
    node = Node()
    client = node.client()
    local_requests = node.switches[0].local_requests
    large = msgspec.structs.replace(ask(client), parameters=bytes(10 << 20))
    local_requests.hold(large, node.now)
    another = msgspec.structs.replace(ask(client, 6), parameters=bytes(10 << 20))
    local_requests.hold(another, node.now)
    told = answer(client)
    assert isinstance(told, Error) and (told.request, told.code) == (6, "unavailable")
    local_requests.role_here("config")
    assert local_requests.take() == [("config", large)]
    local_requests.hold(large, node.now)
    local_requests.role_here("config")
    assert local_requests.take() == [("config", large)]


def test_question_that_changes_nothing_is_asked_again_once_if_its_role_dies() -> None:
    node = Node()
    client = node.client()
    question = ask(client)
    local_requests = node.switches[0].local_requests
    local_requests.role_gone("config", node.now)
    local_requests.role_here("config")
    assert local_requests.take() == [("config", question)]
    local_requests.role_gone("config", node.now)
    told = answer(client)
    assert isinstance(told, Error) and told.code == "unavailable"


def test_role_that_dies_with_a_change_leaves_its_outcome_unknown() -> None:
    node = Node()
    client = node.client()
    client.send(Request(5, "tokens.revoke", MSGPACK), msgspec.msgpack.encode(auth.TokenRequest("x")))
    node.switches[0].local_requests.role_gone("config", node.now)
    told = answer(client)
    assert isinstance(told, Error) and told.code == "unavailable"
    assert "not known" in told.message


def test_question_that_waits_survives_another_death_of_its_role() -> None:
    node = Node()
    local_requests = node.switches[0].local_requests
    question = ask(node.client())
    local_requests.hold(question, node.now)
    local_requests.role_gone("config", node.now)
    local_requests.role_here("config")
    assert local_requests.take() == [("config", question)]


def test_silent_role_is_given_up_on() -> None:
    node = Node()
    client = node.client()
    ask(client)
    local_requests = node.switches[0].local_requests
    assert local_requests.next_deadline() == node.now + ANSWER_S
    local_requests.on_timer(node.now + ANSWER_S)
    told = answer(client)
    assert isinstance(told, Error) and told.code == "deadline_exceeded"
    assert local_requests.next_deadline() == inf


def test_client_that_has_left_is_not_answered() -> None:
    node = Node()
    client = node.client()
    question = ask(client)
    client.leave()
    node.switches[0].local_requests.receive_response(answered(question, NOTHING), node.now)
    assert client.frames() == []


def test_one_client_cannot_keep_the_others_from_asking() -> None:
    node = Node()
    greedy, modest = node.client("greedy"), node.client("modest")
    for number in range(1, OF_ONE_CLIENT + 1):
        ask(greedy, number)
    greedy.send(Request(9_999, "tokens.list", MSGPACK), ASKED)
    told = answer(greedy)
    assert isinstance(told, Error) and told.code == "limit_reached"
    ask(modest)


@pytest.mark.parametrize(
    ("operation", "fields", "watchers"),
    [
        ("elections.join", {"group": "jobs"}, {"election_group"}),
        ("mappings.start", {"path": "/wiki", "to": "b", "url": "http://localhost:80"}, {"proxy_manager"}),
        ("tokens.list", {}, set()),
    ],
)
def test_role_that_keeps_something_for_a_session_watches_it(operation: str, fields: dict[str, str], watchers: set[str]) -> None:
    client = Node().client()
    client.send(Request(1, operation, MSGPACK), msgspec.msgpack.encode(fields))
    assert client.session.watched_by == watchers


def test_candidate_may_have_two_more_requests_under_way_for_each_group() -> None:
    node = Node()
    client = node.client()
    for number in range(1, OF_ONE_CLIENT + 2 * MAX_GROUPS + 2):
        client.send(Request(number, "elections.join", MSGPACK), msgspec.msgpack.encode({"group": "jobs"}))
    assert len(node.asked) == OF_ONE_CLIENT + 2 * MAX_GROUPS
    told = answer(client)
    assert isinstance(told, Error) and told.code == "limit_reached"


@pytest.mark.parametrize(
    ("operation", "fields"),
    [("debug.tap", {"role": "router", "for_s": 30}), ("elections.status", {"group": "jobs", "wait_s": 30})],
)
def test_time_that_a_request_waits_is_added_to_its_deadline(operation: str, fields: dict[str, object]) -> None:
    node = Node()
    node.client().send(Request(1, operation, MSGPACK), msgspec.msgpack.encode(fields))
    assert node.switches[0].local_requests.next_deadline() == pytest.approx(node.now + ANSWER_S + 30)
