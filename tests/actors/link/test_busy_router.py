"""What a link tells a router that does not keep up."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace

from majula.actors.link.outboxes import RoleOutboxes
from majula.messages import link
from majula.messages.base import Address, Message
from tests.unit.link.server import Server


def test_what_a_peers_router_floods_leaves_room_for_the_end_of_a_link() -> None:
    sent: list[Message] = []
    said: list[Message] = [link.Received("x", 1, b"flood"), link.Down("y", 2, "closed")]

    def send(_: Address, message: Message) -> bool:
        sent.append(message)
        return True

    actor = SimpleNamespace(roles=lambda: {"router": "a.1"}, outbox_bytes=lambda _: 8 << 20, send=send, send_frames=None)
    counts: Counter[str] = Counter()
    outboxes = RoleOutboxes(actor, Server().forwarder, counts=counts, schedule_flush=lambda: None)
    for message in said:
        outboxes.send_message("router", message)
    assert sent == [link.Down("y", 2, "closed")]
    assert counts == {"router_busy_total": 1}
