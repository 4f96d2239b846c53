"""What the publishers of retained values are answered, and when they are held."""

import random
from math import inf

import pytest

from majula.gateway.retained_publishers import HOLD_BYTES, STALLED_S
from majula.messages.tables import Retained
from majula.topics.retaining import Retaining
from majula.wire.frames import encode_frame, encode_run, frame_body, last_of_run
from majula.wire.headers import RETAIN, RETAINED, Ack, Error, Ping, Pong, Publish
from majula.wire.sizes import SHARED_BYTES
from tests.unit.gateway.world import Node

LARGE = bytes(HOLD_BYTES // 3 + 1)


def publishers_of(node):
    return node.switches[0].session_changes.publishers


def settle(node, **answer):
    """Play the topic manager for the batches that are under way, and return their values."""
    publishers = publishers_of(node)
    values = []
    for message in list(publishers.retaining.to_send()):
        values += message.values
        publishers.settled(Retained(message.number, **answer), node.now)
    node.switches[0].chores.are_due = True  # as the actor does after each message
    node.settle()
    return values


def held_client(node):
    """Return a client that is held, and a list that gets an item when it may be read again."""
    client = node.client()
    for topic in "abc":
        assert client.session.backpressure is None
        client.publish(topic, LARGE, flags=RETAIN)
    resumed = []
    client.session.take_backpressure()(lambda: resumed.append(True))
    assert not resumed
    return client, resumed


def test_last_message_of_a_run_is_retained_and_acknowledged_when_it_is_settled():
    client = Node().client()
    client.publish("a", b"1", b"2", flags=RETAIN, request=3)
    assert client.frames() == []
    (value,) = settle(client.node)
    assert (value.topic, value.frame) == ("a", encode_frame(Publish("a", flags=RETAINED), encode_run([b"2"])))
    assert client.headers() == [Ack(3, "accepted")]
    assert client.switch.publishing.messages == 2


def test_empty_message_removes_the_value():
    client = Node().client()
    client.publish("a", b"", flags=RETAIN)
    assert [value.frame for value in settle(client.node)] == [b""]


def test_ping_is_answered_after_the_refusals_of_the_values_before_it():
    node = Node()
    ann, bob = node.client(), node.client()
    ann.publish("a", b"1", flags=RETAIN)
    ann.send(Ping(1))
    bob.publish("b", b"1", flags=RETAIN)
    bob.send(Ping(2))
    assert ann.frames() == bob.frames() == []
    settle(node, refused={1: "limit_reached"})
    assert ann.headers() == [Pong(1)]
    refusal, pong = bob.headers()
    assert (refusal.code, refusal.method, refusal.detail, pong) == ("limit_reached", "PUBLISH", {"not_retained": "b"}, Pong(2))
    assert "limits.retained_bytes" in refusal.message


def test_failure_of_a_batch_is_an_error_for_each_value():
    client = Node().client()
    client.publish("a", b"1", flags=RETAIN, request=4)
    client.publish("b", b"1", flags=RETAIN)
    settle(client.node, refused={1: "too_large"}, code="unavailable")
    assert [(error.request, error.code) for error in client.headers()] == [(4, "unavailable"), (0, "too_large")]


def test_value_that_is_too_large_for_other_nodes_is_refused_with_their_limit():
    client = Node().client()
    client.publish("a", b"1", flags=RETAIN)
    settle(client.node, refused={0: "too_large"})
    (refusal,) = client.headers()
    assert refusal.detail == {"not_retained": "a", "limit_bytes": SHARED_BYTES}


def test_sign_of_life_and_the_pings_of_other_clients_do_not_wait():
    node = Node()
    publisher, other = node.client(), node.client()
    publisher.publish("a", b"1", flags=RETAIN)
    publisher.send(Ping(0))
    other.send(Ping(5))
    assert (publisher.headers(), other.headers()) == ([Pong(0)], [Pong(5)])


def test_publisher_is_held_until_its_values_are_settled():
    node = Node()
    _, resumed = held_client(node)
    settle(node)
    assert resumed
    assert publishers_of(node).stalls_at == inf


def test_publisher_stays_held_while_too_much_is_still_unsettled():
    node = Node()
    node.client().publish("small", b"1", flags=RETAIN)
    publishers = publishers_of(node)
    (first,) = publishers.retaining.to_send()
    _, resumed = held_client(node)
    publishers.settled(Retained(first.number), node.now)
    assert not resumed


def test_timer_that_comes_early_ends_no_wait():
    node = Node()
    client, resumed = held_client(node)
    client.send(Ping(1))
    node.switches[0].on_timer(node.now + STALLED_S - 0.1)
    node.settle()
    assert (client.frames(), resumed) == ([], [])


def test_topic_manager_that_stays_away_ends_the_waits_with_an_error_and_gets_the_values_later():
    node = Node()
    client, resumed = held_client(node)
    client.send(Ping(1))
    node.advance(STALLED_S - 0.1)
    assert (client.frames(), resumed) == ([], [])
    node.advance(0.2)
    client.send(Ping(2))
    answers = client.headers()
    assert [type(answer) for answer in answers] == [Error, Pong, Error, Pong]
    assert {(answer.code, "not_retained" in answer.detail) for answer in answers[::2]} == {("unavailable", True)}
    assert resumed

    client.publish("d", LARGE, flags=RETAIN)
    assert client.session.backpressure is None
    assert [value.topic for value in settle(node)] == list("abcd")
    assert client.frames() == []


def test_each_answer_of_a_slow_topic_manager_begins_the_wait_anew():
    node = Node()
    client = node.client()
    publishers = publishers_of(node)
    client.publish("a", b"1", flags=RETAIN)
    (first,) = publishers.retaining.to_send()
    client.publish("b", b"1", flags=RETAIN)
    node.advance(STALLED_S - 1)
    publishers.settled(Retained(first.number), node.now)
    assert publishers.stalls_at == node.now + STALLED_S


def test_value_beyond_the_limit_of_the_gateway_is_refused_as_not_retained():
    client = Node().client()
    publishers_of(client.node).retaining = Retaining(limit_bytes=1)
    for topic in "ab":
        client.publish(topic, b"1", flags=RETAIN)
    (refusal,) = client.headers()
    assert (refusal.code, refusal.detail["not_retained"]) == ("overloaded", "b")


def test_drain_waits_for_the_values_unless_the_topic_manager_stays_away():
    node = Node()
    node.client().publish("a", b"1", flags=RETAIN)
    assert not node.switches[0].is_idle()
    node.advance(STALLED_S)
    assert node.switches[0].is_idle()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_bursts_of_any_size_lose_no_value(seed):
    """Each publisher sends a whole read whenever it is not held, and the topic manager works only when all are held."""
    dice = random.Random(seed)
    node = Node()
    clients = [node.client() for _ in range(dice.choice([1, 3, 40]))]
    size_bytes = dice.choice([8, 3_000, 200_000])
    topics = dice.choice([5, 3_000])
    count = min(12_000, 40_000_000 // size_bytes) // len(clients)
    read_frames = max(1, 262_144 // (size_bytes + 30))
    unsent = {client: [(f"{id(client)}.{number % topics}", number) for number in range(count)] for client in clients}
    wanted = {topic: number for messages in unsent.values() for topic, number in messages}

    stored = {}
    readable = list(clients)
    while readable or len(publishers_of(node).retaining):
        while readable:
            client = readable.pop()
            read, unsent[client] = unsent[client][:read_frames], unsent[client][read_frames:]
            frames = [
                encode_frame(Publish(topic, 0, RETAIN), encode_run([number.to_bytes(size_bytes)])) for topic, number in read
            ]
            client.send_bytes(b"".join(frames))
            if backpressure := client.session.take_backpressure():
                backpressure(lambda client=client: readable.append(client))
            elif unsent[client]:
                readable.append(client)
        stored |= {value.topic: int.from_bytes(last_of_run(frame_body(value.frame))) for value in settle(node)}
    assert stored == wanted
    assert not any(client.frames() for client in clients)


def test_refused_publication_is_marked_as_not_retained_only_if_it_has_that_flag():
    client = Node().client()
    for flags in (RETAIN, 0):
        client.publish("$SYS.a", b"1", flags=flags)
    assert [error.detail.get("not_retained") for error in client.headers()] == ["$SYS.a", None]
