"""Endpoints with real sockets, and actors that share one."""

import asyncio
import socket
import tempfile
from types import SimpleNamespace

import msgspec
import pytest

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.forked.connection import listen
from majula.actorsystem.forked.endpoint import Endpoint
from majula.actorsystem.mailbox import ActorMailbox
from majula.messages.auth import Audited
from majula.messages.supervision import Start


async def test_last_message_of_a_peer_is_read_although_a_write_finds_it_gone_first():
    loop, got, is_returned = asyncio.get_running_loop(), [], asyncio.Event()
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:  # paths of sockets are short
        parent, child = (Endpoint(loop, folder, name, listen(folder, name)) for name in ("a1", "a2"))
        parent.mailboxes[0] = SimpleNamespace(
            receive=lambda message, _: got.append(message.id), returned=lambda *_: is_returned.set()
        )
        child.gather(lambda: child.send_message("a1", 0, Audited("first")))
        parent.drain_incoming("a2")
        child.gather(lambda: child.send_message("a1", 0, Audited("last")))
        child.close()
        parent.gather(lambda: parent.send_message("a2", 0, Audited("too late")))
        await is_returned.wait()
        parent.close()
    assert got == ["first", "last"]


async def test_short_batches_arrive_whole_and_in_order_also_when_the_socket_takes_only_a_part():
    loop, got, is_complete = asyncio.get_running_loop(), [], asyncio.Event()
    batches = [bytes([number]) * 15_000 for number in range(40)]

    def receive_frames(frames, sender):
        got.append(frames)
        if len(got) == 1 + len(batches):
            is_complete.set()

    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        reader, writer = (Endpoint(loop, folder, name, listen(folder, name)) for name in ("a1", "a2"))
        reader.mailboxes[0] = SimpleNamespace(receive_frames=receive_frames)
        assert writer.hand_over("a1", 0, b"first")
        writer._peers["a1"].sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
        assert all(writer.send_frames("a1", 0, batch) for batch in batches)
        assert writer.pending_bytes("a1") < len(b"".join(batches))  # a part has left at once
        await is_complete.wait()
        reader.close()
        writer.close()
    assert got == [b"first", *batches]


async def test_a_short_batch_does_not_overtake_a_long_one_or_a_message():
    loop, got = asyncio.get_running_loop(), []
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        reader, writer = (Endpoint(loop, folder, name, listen(folder, name)) for name in ("a1", "a2"))
        reader.mailboxes[0] = SimpleNamespace(
            receive=lambda message, _: got.append(message.id), receive_frames=lambda frames, _: got.append(len(frames))
        )
        writer.hand_over("a1", 0, b"1")
        writer.send_message("a1", 0, Audited("message"))
        writer.send_frames("a1", 0, bytes(20_000))
        writer.hand_over("a1", 0, b"22")
        reader.drain_incoming("a2")
        reader.close()
        writer.close()
    assert got == [1, "message", 20_000, 2]


class Gatherer(MajulaActor):
    """Gathers within each delivery, as the actors of the data plane do. Notes where deliveries begin and end."""

    def __init__(self):
        self.seen, self.errors = [], []

    def receiveMessage(self, message, sender):
        self.on_frames(message.id.encode(), sender)

    def on_frames(self, frames, sender):
        self.seen.append(frames.decode())
        self.gather(lambda: None)
        self.seen.append("end")

    def on_undeliverable(self, message, target):
        self.seen.append("returned")

    def ended(self, mailbox, error):
        self.errors.append(error)

    def start(self):
        start = Start(role="gatherer", node_id="n1", incarnation=1, config=msgspec.msgpack.encode({}))
        self._mailbox.receive(start, "nobody")


async def turns():
    for _ in range(5):
        await asyncio.sleep(0)


@pytest.fixture
async def actors():
    """Three actors of one process. The first two have started."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        endpoint = Endpoint(asyncio.get_running_loop(), folder, "a1", listen(folder, "a1"))
        actors = [Gatherer() for _ in range(3)]
        for local_id, actor in enumerate(actors, 1):
            endpoint.mailboxes[local_id] = ActorMailbox(actor, endpoint, local_id, actor)
        for actor in actors[:2]:
            actor.start()
        await turns()
        for actor in actors:
            actor.seen.clear()
        yield actors
        endpoint.close()
    assert [actor.errors for actor in actors] == [[], [], []]


async def test_receiver_that_gathers_ends_each_delivery_before_it_gets_the_next(actors):
    sender, receiver, _ = actors
    sender.send_frames(receiver.myAddress.actorAddressString, b"1")
    sender.send(receiver.myAddress, Audited("2"))
    sender.send_frames(receiver.myAddress.actorAddressString, b"3")
    await turns()
    assert receiver.seen == ["1", "end", "2", "end", "3", "end"]


async def test_what_is_handed_over_arrives_within_the_call_but_the_sender_gets_nothing(actors):
    running, other, _ = actors
    running._mailbox.role_addresses = {"other": other.myAddress.actorAddressString}
    assert running.hand_over("other", b"at once")
    assert other.seen == ["at once", "end"]
    other.send(running.myAddress, Audited("waits"))
    assert running.hand_over("other", b"behind")
    assert not running.hand_over("nobody", b"lost")
    assert running.seen == []
    await turns()
    assert (running.seen, other.seen[2:]) == (["waits", "end"], ["behind", "end"])


async def test_actor_that_gathers_in_a_callback_gets_nothing_within_it_and_the_order_holds(actors):
    running, other, _ = actors
    running.send(other.myAddress, Audited("before"))
    other.send(running.myAddress, Audited("waits"))
    running.gather(lambda: running.send(other.myAddress, Audited("behind")))
    assert (running.seen, other.seen) == ([], ["before", "end"])
    await turns()
    assert (running.seen, other.seen) == (["waits", "end"], ["before", "end", "behind", "end"])


async def test_message_for_an_ended_actor_does_not_come_back_while_its_sender_gathers(actors):
    running, gone, _ = actors
    running.send(gone.myAddress, Audited("lost"))
    del gone._mailbox.endpoint.mailboxes[2]
    running.gather(lambda: None)
    assert running.seen == []
    await turns()
    assert running.seen == ["returned"]


async def test_new_message_does_not_overtake_those_that_waited_for_the_start(actors):
    sender, _, late = actors
    for text in "12":
        sender.send(late.myAddress, Audited(text))
    await turns()
    late.start()
    sender.send(late.myAddress, Audited("3"))
    await turns()
    assert [text for text in late.seen if text != "returned"] == ["1", "end", "2", "end", "3", "end"]
