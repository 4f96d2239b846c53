"""Publications to a crowd: what each subscriber gets, and when publishers wait."""

from random import Random

import pytest

from majula.errors import Draining, Overloaded
from majula.gateway import fanout, routes, turn_budget
from majula.gateway.accounts import ANYBODY
from majula.gateway.settings import GatewayLimits
from majula.wire.frames import encode_frame
from majula.wire.headers import RETAIN, Bye, Call, Ping, Publish, Reconnect, Register, Result, Slow, Subscribe, Unsubscribe
from tests.unit.gateway.clients import call_header, message, provider, read, subscriber
from tests.unit.gateway.mesh_world import Mesh
from tests.unit.gateway.world import Node

SLICE = 3


@pytest.fixture(autouse=True)
def short_slices(monkeypatch):
    monkeypatch.setattr(turn_budget, "MAX_SLICE_STEPS", SLICE)


def crowd(node, subject="news", count=12, gateway=1):
    return [subscriber(node, subject, gateway=gateway, pattern=True) for _ in range(count)]


def publish(client, topic, *payloads):
    """Publish without ending the turn."""
    read(client, Publish(topic), body=message(*payloads))


def kinds(client):
    return [type(header) for header in client.headers()]


def play(seed, *, may_call):
    """Return the frames that each client gets in a random scene."""
    random = Random(seed)
    node = Node()
    clients = [node.client(f"c{number}") for number in range(20)]
    for client in clients:
        client.send(Register(0, "f"))
    clients[-1].send(Subscribe(0, "a.1", False, "workers"))
    for number in range(1, 500):
        client = random.choice(clients)
        subject = random.choice(["a.1", "a.2", "a.*", "*.1", client.session.client_id])
        draw = random.random()
        if draw < 0.2:
            read(client, Subscribe(random.choice([0, number]), subject, True))
        elif draw < 0.3:
            if (subject, True, "") in client.session.subscriptions:
                read(client, Unsubscribe(random.choice([0, number]), subject, True))
        elif draw < 0.33:
            read(client, Ping(number))
        elif draw < 0.335:
            read(client, Bye())
        elif draw < 0.34:
            client.switch.close(client.session, Draining(), node.now)
        elif draw < 0.38 and may_call:
            read(client, Call(number, random.choice(["f", "missing"]), random.choice(clients).session.client_id))
        elif draw < 0.55:
            node.turn()
        else:
            topic = random.choice(["a.1", "a.2", "b.1", f"c{random.randrange(20)}"])
            read(client, Publish(topic, flags=random.choice([0, 0, RETAIN])), body=message(b"%d" % number))
    node.settle()
    return [client.raw for client in clients]


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("has_budget", [True, False])
def test_each_client_gets_the_same_frames_as_without_rounds(seed, has_budget, monkeypatch):
    if not has_budget:
        monkeypatch.setattr(fanout, "_MAX_EARLY_FRAMES", 0)
    in_rounds = play(seed, may_call=has_budget)
    monkeypatch.setattr(routes, "MAX_DIRECT_SESSIONS", 1_000)
    at_once = play(seed, may_call=has_budget)
    assert any(type(frame) is fanout.SharedFrame for frames in in_rounds for frame in frames)
    assert all(type(frame) is bytes for frames in at_once for frame in frames)
    assert in_rounds == at_once


@pytest.mark.parametrize("origin", ["this gateway", "another gateway"])
def test_a_turn_serves_one_slice_of_the_crowd(origin):
    node = Node(gateways=2)
    pages = crowd(node, "news.*")
    publisher = node.client(gateway=1 if origin == "this gateway" else 2)
    for number in range(300):
        publish(publisher, f"news.{number}", b"%d" % number)
    while not pages[0].raw:
        node.turn()
    assert sum(bool(page.raw or len(page.session.outbox)) for page in pages) == SLICE
    node.settle()
    assert [page.messages() for page in pages] == [[b"%d" % number for number in range(300)]] * len(pages)


def test_the_publications_of_another_node_go_through_the_rounds():
    mesh = Mesh(2)
    pages = crowd(mesh["a"])
    mesh["b"].client().publish("news", b"1")
    assert {type(frame) for page in pages for frame in page.raw} == {fanout.SharedFrame}
    assert [page.messages() for page in pages] == [[b"1"]] * len(pages)


def test_a_result_and_a_personal_message_do_not_wait_for_the_round():
    node = Node()
    *_, waiting, addressee, caller = crowd(node)
    addressee.send(Subscribe(0, "personal"))
    service = provider(node)
    caller.send(Call(1, "f"))
    publish(service, "news", b"1")
    read(service, Result(call_header(service).call))
    publish(service, "personal", b"2")
    node.turn()
    assert (kinds(caller), addressee.messages(), waiting.raw) == ([Publish, Result], [b"1", b"2"], [])


def test_only_so_many_sessions_catch_up_in_a_turn(monkeypatch):
    monkeypatch.setattr(fanout, "_MAX_EARLY_FRAMES", 2)
    node = Node()
    pages = crowd(node)
    for page in pages:
        page.send(Subscribe(0, page.session.client_id))
    outsider = subscriber(node, "other")
    for _ in range(2):
        publish(outsider, "news", b"1")
        for page in pages:
            publish(outsider, page.session.client_id, b"2")
        publish(outsider, "other", b"3")
        assert [len(client.session.outbox) for client in (*pages[:3], outsider)] == [2, 2, 0, 1]
        node.settle()
        assert [page.messages() for page in pages] == [[b"1", b"2"]] * len(pages)


@pytest.mark.parametrize(
    "limits", [{"queue_messages": 300}, {"queue_bytes": 300 * len(encode_frame(Publish("news"), message(b"x")))}]
)
def test_a_slow_member_of_a_crowd_is_told_what_it_has_lost(limits):
    node = Node(limits=GatewayLimits(**limits))
    slow, *others = crowd(node)
    slow.reads = False
    publisher = node.client()
    for _ in range(3):
        for _ in range(200):
            publish(publisher, "news", b"x")
        node.settle()
    figures = node.switches[0].statistics()
    assert (figures["slow_client_names"], figures["dropped_messages_total"]) == (slow.session.client_id, 300)
    assert slow.headers() == [Publish("news")] * 300 + [Slow(300, 300 * len(others[0].raw[0]))]
    assert {len(page.messages()) for page in others} == {600}
    assert node.switches[0].statistics()["slow_clients"] == 0


def test_a_member_whose_oldest_frame_is_too_old_gets_no_more():
    node = Node(limits=GatewayLimits(slow_policy="disconnect"))
    slow, other, *_ = crowd(node)
    slow.reads = False
    other.publish("news", b"1")
    node.advance(node.limits.queue_age_s + 1)
    other.publish("news", b"2")
    assert isinstance(slow.end_error, Overloaded)
    assert other.messages() == [b"1", b"2"]


def test_a_full_round_drops_the_newest_and_tells_only_their_subscribers(monkeypatch):
    monkeypatch.setattr(fanout, "_MAX_ROUND_BYTES", 1)
    node = Node(limits=GatewayLimits(queue_bytes=2_000))
    pages, others = crowd(node), crowd(node, "other")
    publisher = node.client()
    for _ in range(5):
        publish(publisher, "news", bytes(300), bytes(300))
    node.settle()
    publisher.publish("news", b"later")
    lost = Slow(6, 3 * len(pages[0].raw[0]))
    assert [page.headers() for page in pages] == [[Publish("news"), Publish("news"), lost, Publish("news")]] * len(pages)
    assert not any(page.raw for page in others)
    assert node.switches[0].statistics()["dropped_messages_total"] == 6 * len(pages)


def test_the_notice_of_a_lossy_link_keeps_its_place_also_in_a_full_outbox():
    node = Node(limits=GatewayLimits(queue_messages=2))
    slow, *pages = crowd(node)
    publisher = node.client()
    slow.reads = False
    publisher.publish("news", b"0", b"0")
    publish(publisher, "news", b"1")
    node.switches[0].notify_subscribers(encode_frame(Slow(7, 0)), node.now)
    publish(publisher, "news", b"2")
    node.settle()
    assert [kinds(page) for page in pages] == [[Publish, Publish, Slow, Publish]] * len(pages)
    assert Slow(7, 0) in slow.headers()
    assert publisher.raw == []


@pytest.mark.parametrize(
    ("limits", "payloads"),
    [({}, [bytes(300_000)]), ({"queue_bytes": 4_000}, [bytes(1_000)]), ({"queue_messages": 8}, [b"x"] * 3)],
)
def test_a_publisher_that_fills_the_next_round_waits_until_that_begins(limits, payloads):
    node = Node(limits=GatewayLimits(**limits))
    pages = crowd(node)
    publisher, bystander = node.client(), subscriber(node, "other")
    publish(publisher, "news", b"1")
    assert publisher.session.take_backpressure() is None
    node.turn()

    publish(publisher, "news", *payloads)
    publish(bystander, "other", b"1")
    assert bystander.session.take_backpressure() is None
    assert publisher.switch.publish_once(ANYBODY, Publish("other"), b"1", node.now) is None

    received_by_last = []
    backpressure = publisher.session.take_backpressure()
    backpressure(lambda: received_by_last.append(len(pages[-1].raw)))
    node.settle()
    assert received_by_last == [1]
    backpressure(lambda: received_by_last.append("at once"))
    assert received_by_last == [1, "at once"]


def test_a_publisher_that_has_waited_is_resumed_only_once():
    node = Node()
    publisher, *_ = crowd(node)
    publish(publisher, "news", bytes(300_000))
    resumed = []
    publisher.session.take_backpressure()(lambda: resumed.append(True))
    node.settle()
    publisher.publish("news", b"in a later round")
    assert resumed == [True]


@pytest.mark.parametrize("limits", [{"queue_bytes": 4_000}, {"queue_messages": 4}])
def test_clients_that_read_get_all_of_a_round_that_is_larger_than_their_queue(limits):
    node = Node(gateways=2, limits=GatewayLimits(slow_policy="disconnect", **limits))
    pages = crowd(node)
    read(node.client(gateway=2), *[Publish("news")] * 12, body=message(bytes(900)))
    node.settle()
    assert {len(page.messages()) for page in pages} == {12}


def test_the_advice_to_reconnect_follows_the_accepted_publications(monkeypatch):
    monkeypatch.setattr(fanout, "_MAX_EARLY_FRAMES", 0)
    node = Node()
    pages = crowd(node)
    publish(pages[0], "news", b"1")
    node.switches[0].drain(node.now)
    node.settle()
    assert [kinds(page) for page in pages] == [[Publish, Reconnect]] * len(pages)


def test_a_client_that_leaves_is_told_of_an_earlier_loss():
    page = crowd(Node())[-1]
    page.switch.event_gaps.notify("news", 3)
    page.send(Bye())
    assert page.headers() == [Slow(3)]
