"""What the native port holds and frees when memory is short."""

import pytest

from majula.errors import Overloaded
from majula.gateway.capacity import ROLE_AGENT
from majula.telemetry.operations import COMMAND_AGENT
from majula.wire.frames import encode_frame, encode_run
from majula.wire.headers import Hello, Publish
from tests.unit.native.port import serve
from tests.waiting import until

LARGE = encode_frame(Publish("t"), encode_run([bytes(900_000)]))
SHORTAGE = Overloaded("the node is short of memory", reason="memory")


@pytest.fixture
async def native(tmp_path):
    async with serve(tmp_path) as native:
        yield native


def holdings(native):
    return [*native.gateway.session_holdings.holdings(), *native.transport.holdings(in_kernel_too=True)]


async def stalled_subscriber(native, agent=""):
    async def publish():
        publisher.writer.write(LARGE)
        await publisher.subscribe("other")  # Its answer proves that the message was served.
        return native.gateway.switch.session_of("slow").outbox.bytes

    publisher, slow = await native.client(), await native.connect()
    slow.send(Hello(1, "slow", agent=agent))
    await slow.read()
    await slow.subscribe("t")
    slow.writer.transport.pause_reading()
    await until(publish)
    return slow


async def test_stalled_subscriber_is_ended_with_its_queue_and_its_buffer(native):
    await stalled_subscriber(native)
    _, of_connection = holdings(native)
    of_connection.cut_off(SHORTAGE, native.gateway.loop.time())
    await until(lambda: not holdings(native) and native.transport.statistics()["native_connections"] == 1)
    shedding = native.gateway.switch.load.shedding
    assert shedding.connections == shedding.sessions == 1


async def test_subscriber_that_reads_makes_progress(native):
    slow = await stalled_subscriber(native)
    before = [holding.progress for holding in holdings(native)]
    slow.writer.transport.resume_reading()
    await until(lambda: not holdings(native))
    slow.writer.transport.pause_reading()
    for _ in range(20):
        slow.writer.write(LARGE)
    after = await until(lambda: holdings(native), lambda found: len(found) == 2)
    assert all(holding.progress != progress for holding, progress in zip(after, before, strict=True))
    slow.writer.transport.abort()


@pytest.mark.parametrize("agent", [COMMAND_AGENT, ROLE_AGENT])
async def test_commands_and_roles_are_never_ended(native, agent):
    await stalled_subscriber(native, agent)
    assert holdings(native) == []


async def test_client_that_stalls_within_a_frame_is_told_why_it_is_ended(native):
    peer = await native.client()
    peer.writer.write(LARGE[:-1])
    (holding,) = await until(lambda: holdings(native), lambda found: found and found[0].held_bytes == len(LARGE) - 1)
    assert holding.progress == 0  # A frame that only grows is none.
    holding.cut_off(SHORTAGE, native.gateway.loop.time())
    error, _ = await peer.read()
    assert (error.code, error.message, error.method) == ("overloaded", SHORTAGE.message, "CLOSE")
    await peer.closed()


async def test_subscriber_that_reads_a_little_has_not_stalled(native):
    slow = await stalled_subscriber(native)
    before = holdings(native)
    with slow.writer.transport.get_extra_info("socket").dup() as raw:
        await native.gateway.loop.sock_recv(raw, 100_000)
    await until(lambda: all(now.unsent_bytes < then.unsent_bytes for now, then in zip(holdings(native), before, strict=True)))
    slow.writer.transport.abort()


async def test_sender_that_the_gateway_holds_back_has_not_stalled(native):
    peer = await native.client("sender")
    peer.writer.write(LARGE[:-1])
    await until(lambda: holdings(native), lambda found: found and found[0].held_bytes == len(LARGE) - 1)
    native.gateway.switch.session_of("sender").backpressure = lambda resume: None
    peer.writer.write(LARGE[-1:] + LARGE[:60_000])
    await until(lambda: native.transport.received_bytes > len(LARGE) + 60_000)
    assert holdings(native) == []
