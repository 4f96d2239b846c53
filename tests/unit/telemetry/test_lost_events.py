"""Events that do not fit into the outbox of the actor that reports them."""

import asyncio

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.actorsystem.mailbox import ActorMailbox
from majula.messages.supervision import Ping, RoleEntry, Roles
from majula.messages.telemetry import EventsLost


class Endpoint(LocalEndpoint):
    """Records the messages to telemetry, or refuses them."""

    def __init__(self):
        super().__init__(asyncio.get_running_loop(), "", "a1")
        self.is_full = True
        self.sent = []

    def send_message(self, target, source, message):
        if target == "t" and not self.is_full:
            self.sent.append(message)
        return not self.is_full


async def test_refused_events_are_reported_once_when_the_outbox_has_room_again():
    actor = MajulaActor()
    endpoint = Endpoint()
    mailbox = ActorMailbox(actor, endpoint, 1, None)
    mailbox.receive(Roles(1, {"telemetry": RoleEntry("t", 1, 0)}), "supervisor")
    actor.event("client.connected")
    actor.event("client.connected")
    for sequence, is_full in enumerate((True, False, False)):
        endpoint.is_full = is_full
        mailbox.receive(Ping(sequence), "supervisor")
    assert endpoint.sent == [EventsLost({"client.connected": 2})]
