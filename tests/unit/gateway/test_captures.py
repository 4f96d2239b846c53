"""What a gateway does for the stores that capture."""

from types import SimpleNamespace

from majula.actors.gateway.captures import GatewayCaptures
from majula.gateway.captures import CLIENT_PREFIX, Captures
from majula.gateway.settings import GatewaySettings
from majula.wire.frames import encode_frame, encode_run
from majula.wire.headers import Ack, Publish, Reconnect
from tests.unit.gateway.clients import subscriber
from tests.unit.gateway.world import Node

CAPTURES = {"doors": ("doors.*",), "readings": ("sensors.>",)}


class FakeGateway:
    role = "gateway:1"

    def __init__(self) -> None:
        self.now = 0.0
        self.loop = SimpleNamespace(time=lambda: self.now)
        self.gaps: list[str] = []

    def event(self, name: str, *, store: str, reason: str) -> None:
        self.gaps.append(store)


def test_gateway_waits_for_each_store_that_captures():
    captures = GatewayCaptures(FakeGateway(), GatewaySettings(port=1, captures=CAPTURES))
    captures.note_begun("doors")
    assert not captures.have_begun.is_set()
    captures.note_begun("readings")
    assert captures.have_begun.is_set()


def test_gateway_waits_neither_without_captures_nor_after_a_restart_of_its_own():
    for settings in (GatewaySettings(port=1), GatewaySettings(port=1, captures=CAPTURES, unstored=b"ready")):
        assert GatewayCaptures(FakeGateway(), settings).have_begun.is_set()


async def test_store_that_does_not_start_is_reported_and_the_gateway_serves():
    gateway = FakeGateway()
    captures = GatewayCaptures(gateway, GatewaySettings(port=1, captures=CAPTURES))
    captures.note_begun("doors")
    gateway.now = 4.0
    await captures.wait()
    assert captures.have_begun.is_set()
    assert gateway.gaps == ["readings"]


def captures_of(node: Node) -> Captures:
    captures = node.switches[0].captures
    captures.apply_settings(GatewaySettings(port=1, captures=CAPTURES))
    return captures


def test_confirmed_publication_beyond_the_window_waits_with_all_behind_it():
    node = Node()
    captures = captures_of(node)
    publisher = node.client()
    calls = []
    captures.ask_stores = lambda: calls.append("asked")
    for number in (1, 2, 3):
        publisher.publish("chat", bytes(800_000), request=number)
        publisher.publish("sensors.roof", bytes(800_000))
    assert (publisher.session.backpressure, calls) == (None, [])

    publisher.publish("sensors.roof", bytes(800_000), request=4)
    assert (publisher.session.backpressure, calls) == (None, ["asked"])

    publisher.publish("sensors.roof", bytes(800_000), request=5)
    publisher.publish("sensors.roof", bytes(800_000), request=6)
    publisher.publish("chat", b"behind it", request=7)
    publisher.session.take_backpressure()(lambda: calls.append("released"))
    assert [answer.request for answer in publisher.headers()] == [1, 2, 3, 4, 5]
    assert not node.switches[0].is_idle()

    for _ in range(2):
        captures.caught_up(captures.pending_bytes, node.now)
    node.settle()
    assert [answer.request for answer in publisher.headers()] == [6, 7]
    assert (calls.count("released"), publisher.session.received_frames) == (1, 10)


def test_many_publishers_together_stay_within_the_window_and_keep_their_order():
    node = Node()
    captures = captures_of(node)
    store = subscriber(node, "sensors.>", pattern=True)
    publishers = [node.client() for _ in range(10)]
    for name, publisher in enumerate(publishers):
        runs = [encode_run([bytes([name, number]) * 300_000]) for number in range(3)]
        publisher.send_bytes(b"".join(encode_frame(Publish("sensors.roof", 0, 0, 1), run) for run in runs))
    captured = []
    while window := store.messages():
        assert len(window) <= 3
        captured += [tuple(message[:2]) for message in window]
        captures.caught_up(captures.pending_bytes, node.now)
        node.settle()
    assert captured == [(name, number) for name in range(10) for number in range(3)]


def test_window_fits_the_smallest_queue_of_the_node_and_takes_a_lone_message_of_any_size():
    captures = captures_of(Node())
    captures.apply_settings(GatewaySettings(port=1, captures=CAPTURES, other_queue_bytes=(400_000,)))
    assert not captures.must_wait("sensors.roof", 300_000)
    captures.admit("sensors.roof", 90_000)
    assert not captures.must_wait("sensors.roof", 9_000)
    assert captures.must_wait("sensors.roof", 20_000)


def test_drain_sends_all_clients_away_but_the_one_by_which_a_store_captures():
    node = Node()
    capture = node.client(CLIENT_PREFIX + "readings")
    role = node.client("store:readings")
    program = node.client(CLIENT_PREFIX + "photos")
    capture.session.is_needed = True
    role.session.is_needed = True
    node.switches[0].drain(node.now)
    node.settle()
    assert capture.headers() == []
    assert [type(header) for header in role.headers() + program.headers()] == [Reconnect, Reconnect]


def test_drained_gateway_refuses_only_confirmed_publications_on_captured_topics():
    node = Node()
    reader = subscriber(node, ">", pattern=True)
    publisher = node.client()
    captures_of(node).close(node.now)
    publisher.publish("sensors.roof", b"refused", request=1)
    publisher.publish("sensors.roof", b"unconfirmed")
    publisher.publish("chat", b"other", request=2)
    node.settle()
    refusal, answer = publisher.headers()
    assert (refusal.request, refusal.code, answer) == (1, "draining", Ack(2, "accepted"))
    assert reader.messages() == [b"unconfirmed", b"other"]


def test_gateway_is_not_idle_until_the_others_have_read_its_publications():
    node = Node(gateways=2)
    switch = node.switches[0]
    captures_of(node).close(node.now)
    _, (peer,), _ = switch.take_dirty(node.now)
    (ping,) = peer.outbox.take(1_000, node.now)
    assert not switch.is_idle()
    switch.egress.answer(peer, ping, node.now)
    node.settle()
    assert switch.is_idle()
