"""One actor with its mailbox, on a loop whose clock and timers the test moves."""

import asyncio
from types import SimpleNamespace

import msgspec

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.mailbox import ActorMailbox
from majula.messages.supervision import Start


class Timer:
    def __init__(self, at, callback):
        self.at = at
        self.callback = callback
        self.is_pending = True

    def cancel(self):
        self.is_pending = False


class Loop:
    """Runs tasks on the real loop. Its timers fire only by `fire`."""

    def __init__(self):
        self.now = 100.0
        self.timers = []
        self.create_task = asyncio.get_running_loop().create_task

    def time(self):
        return self.now

    def call_at(self, at, callback):
        self.timers.append(Timer(at, callback))
        return self.timers[-1]

    def pending(self):
        """The times of the timers that have neither fired nor been cancelled."""
        return [timer.at for timer in self.timers if timer.is_pending]

    def fire(self, now):
        """Fire the one pending timer at this time, whether it is due or not."""
        (timer,) = [timer for timer in self.timers if timer.is_pending]
        timer.is_pending = False
        self.now = now
        timer.callback()


class Host:
    """The endpoint and the owner of one actor.

    Attributes:
        sent: the messages that the actor has sent.
        outboxes: the queued bytes for each address.
        ends: for each end of the actor, its exception or None.
    """

    name = "a1"
    batches_lost = 0

    def __init__(self, actor: MajulaActor):
        self.loop = Loop()
        self.mailboxes = {}
        self.local = SimpleNamespace(batches_lost=0)
        self.sent = []
        self.outboxes = {}
        self.ends = []
        self.mailbox = ActorMailbox(actor, self, 1, self)

    def send_message(self, target, source, message):
        self.sent.append(message)
        return True

    def queues(self):
        return self.outboxes

    def ended(self, mailbox, error):
        self.ends.append(error)

    async def start(self):
        """Send Start, and let `on_start` run until it returns or waits."""
        await self.deliver(Start("probe", "n1", 1, msgspec.msgpack.encode({})))

    async def deliver(self, message):
        """Deliver a message of the supervisor, and let a task that it starts take its first step."""
        self.mailbox.receive(message, "supervisor")
        await asyncio.sleep(0)
