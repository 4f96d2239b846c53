"""When a session writes to its connection, and how it ends one. The test plays the connection."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from majula.api.sdk import connect
from majula.errors import ConnectionLost, InvalidRequest, PermissionDenied
from majula.system import clock
from majula.wire import headers
from majula.wire.frames import FrameReader, encode_frame, read_header
from tests.unit.sdk.scripted import idle


class FakeConnection:
    """Keeps what the client writes, and answers only HELLO."""

    def __init__(self, receiver, limits):
        self.paused = False
        self.written = []
        self.written_bytes = 0
        self.writes = 0
        self.ends = []
        self.is_closed = asyncio.Event()
        self._receiver = receiver
        self._limits = limits

    def write(self, data):
        self.writes += 1
        self.written_bytes += len(data)
        chunk, spans = FrameReader(limit_bytes=1 << 20).feed(data)
        self.written += [read_header(chunk, span) for span in spans]
        if isinstance(self.written[-1], headers.Hello):
            asyncio.get_running_loop().call_soon(self.receive, headers.Welcome(1, "n1", "c1", "s", "g", self._limits))

    def receive(self, header, body=b""):
        self.receive_chunk(encode_frame(header, body))

    def receive_chunk(self, chunk):
        self._receiver.frames_received(*FrameReader(limit_bytes=1 << 20).feed(chunk))

    def take(self):
        """Return the kinds of the frames that were written since the last call."""
        kinds = [type(header).__name__ for header in self.written]
        self.written.clear()
        return kinds

    def close(self):
        self.ends.append("close")
        self.is_closed.set()

    def abort(self):
        self.ends.append("abort")
        self.is_closed.set()

    async def wait_closed(self):
        await self.is_closed.wait()


class Line:
    """A client and its latest connection."""

    def __init__(self):
        self.limits = {}
        self.client = None
        self.connection = None

    async def dial(self, address, receiver, **_):
        self.connection = FakeConnection(receiver, self.limits)
        return self.connection

    async def connect(self, **options):
        self.client = await connect("unix:/never/dialled.sock", timeout_s=3_600, **options)
        return self.client, self.connection


@pytest.fixture
async def line(monkeypatch) -> AsyncIterator[Line]:
    made = Line()
    monkeypatch.setattr("majula.api.sdk.dialer.dial", made.dial)
    yield made
    if made.client is not None:
        made.client.connection_lost(made.connection, "the test has ended")
        await made.client.close()


async def cancel(*tasks):
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize(("limits", "frames"), [({}, ["Hello"]), ({"hold_ms": 1_000}, ["Hello", "Hold"])])
async def test_hold_is_sent_only_to_a_gateway_that_knows_it(line, limits, frames):
    line.limits = limits
    _, connection = await line.connect()
    assert connection.take() == frames


async def test_a_client_connects_only_once(line):
    client, _ = await line.connect()
    with pytest.raises(InvalidRequest, match="connected before"):
        await client


async def test_a_closed_client_does_not_connect(line):
    client = connect("unix:/never/dialled.sock")
    await client.close()
    with pytest.raises(InvalidRequest, match="connected before"):
        await client


async def test_a_paused_connection_gets_nothing_until_it_is_writable(line):
    client, connection = await line.connect()
    connection.take()
    connection.paused = True
    client.publish_nowait("t", b"x")
    await idle()
    assert connection.take() == []
    connection.paused = False
    client.writable()
    assert connection.take() == ["Publish"]


async def test_only_a_lone_read_is_written_before_the_end_of_the_turn(line):
    client, connection = await line.connect()
    connection.take()
    first = asyncio.create_task(client.services(), eager_start=True)
    assert connection.take() == ["Request"]
    second = asyncio.create_task(client.services(), eager_start=True)
    assert connection.take() == []
    await cancel(first, second)


async def test_a_lone_write_to_a_raft_group_waits_for_the_end_of_the_turn(line):
    client, connection = await line.connect()
    connection.take()
    writing = asyncio.create_task(client.raft("g").put("key", b"value"), eager_start=True)
    assert connection.take() == []
    await idle()
    assert connection.take() == ["Request"]
    await cancel(writing)


async def test_a_cancelled_request_is_no_longer_open(line):
    client, _ = await line.connect()
    await cancel(asyncio.create_task(client.flush(), eager_start=True))
    assert client.statistics().requests == 0


async def test_the_answer_to_a_received_frame_is_written_in_the_same_turn(line):
    _, connection = await line.connect()
    connection.take()
    connection.receive(headers.Ping(7))
    assert connection.written == [headers.Pong(7)]


async def test_the_results_of_calls_that_arrive_together_share_one_write(line):
    client, connection = await line.connect()
    client.rpc(name="f")(lambda: None)
    await idle()
    connection.take()
    earlier_writes = connection.writes
    calls = [encode_frame(headers.Call(number, "f", 1, 60_000), b"\x80") for number in (1, 2)]
    connection.receive_chunk(b"".join(calls))
    assert connection.take() == ["Result", "Result"]
    assert connection.writes == earlier_writes + 1


async def test_a_long_result_follows_earlier_messages_and_is_counted(line):
    client, connection = await line.connect()

    @client.rpc
    def long() -> bytes:
        client.publish_nowait("t", b"first")
        return bytes(300_000)

    await idle()
    connection.take()
    connection.receive(headers.Call(1, "long", 1, 60_000), b"\x80")
    assert connection.take() == ["Publish", "Result"]
    assert client.statistics().sent_bytes == connection.written_bytes


async def test_a_connection_is_aborted_when_even_the_reserve_is_full(line):
    states = []
    _, connection = await line.connect(buffer_bytes=1_000, on_state=states.append)
    connection.paused = True
    for number in range(1_000):
        connection.receive(headers.Ping(number))
    await idle()
    assert connection.ends[0] == "abort"
    assert states[2].reason == "this program sends faster than the gateway reads"


@pytest.mark.parametrize(("is_asked", "has_function", "stays"), [(True, True, True), (True, False, False), (False, True, False)])
async def test_only_a_provider_that_is_asked_to_stay_keeps_a_stopping_gateway(line, is_asked, has_function, stays):
    client, connection = await line.connect()
    if has_function:
        client.rpc(name="f")(lambda: None)
    connection.receive(headers.Reconnect(60_000, stay=is_asked))
    await idle()
    assert connection.ends == ([] if stays else ["close"])


async def test_a_client_leaves_a_stopping_gateway_when_its_last_call_is_cancelled(line):
    client, connection = await line.connect()
    calling = asyncio.create_task(client.call("f", timeout_s=3_600), eager_start=True)
    connection.receive(headers.Reconnect(60_000))
    await idle()
    assert connection.ends == []
    await cancel(calling)
    await idle()
    assert connection.ends == ["close"]


async def test_the_loss_of_another_connection_is_ignored(line):
    client, _ = await line.connect()
    client.connection_lost(FakeConnection(client, {}), "an earlier one")
    assert client.state.name == "connected"


async def test_a_lost_connection_is_neither_written_to_nor_closed(line):
    client, connection = await line.connect()
    connection.take()
    client.connection_lost(connection, "gone")
    await client.close()
    assert (connection.take(), connection.ends) == ([], [])


async def test_a_client_that_is_abandoned_within_a_handler_does_not_write_its_result(line):
    client, connection = await line.connect()
    client.rpc(name="fork")(lambda: client.abandon())  # In a forked child, the connection is the parent's.
    await idle()
    connection.take()
    connection.receive(headers.Call(1, "fork", 1, 60_000), b"\x80")
    assert (client.state.name, connection.take()) == ("closed", [])


async def test_close_aborts_a_connection_that_does_not_end(line, monkeypatch):
    monkeypatch.setattr("majula.api.sdk.session.CLOSE_S", 0.0)
    client, connection = await line.connect()
    connection.close = lambda: None
    await client.close()
    assert connection.ends == ["abort"]


async def test_close_asks_for_no_confirmation_without_a_burst(line):
    client, connection = await line.connect()
    connection.take()
    client.publish_nowait("t", b"x")
    await client.close()
    assert (connection.take(), connection.ends) == (["Publish", "Bye"], ["close"])


async def test_close_waits_until_the_gateway_has_read_a_burst(line):
    client, connection = await line.connect()
    client.publish_nowait("t", bytes(20_000))
    closing = asyncio.create_task(client.close())
    await idle()
    ping = connection.written[-1]
    assert connection.take() == ["Hello", "Publish", "Ping"]
    connection.receive(headers.Pong(ping.number))
    await closing


async def test_close_waits_for_a_full_connection_to_take_the_last_frames(line, monkeypatch):
    monkeypatch.setattr("majula.api.sdk.session.CLOSE_S", 3_600)
    client, connection = await line.connect()
    connection.take()
    connection.paused = True
    connection.receive(headers.Ping(7))
    closing = asyncio.create_task(client.close())
    await idle()
    connection.paused = False
    client.writable()
    await closing
    assert connection.take() == ["Pong", "Bye"]


async def test_close_logs_a_burst_that_is_not_confirmed(line, caplog):
    client, connection = await line.connect()
    client.publish_nowait("t", bytes(20_000))
    closing = asyncio.create_task(client.close())
    await idle()
    client.connection_lost(connection, "gone")
    await closing
    assert "publish.unconfirmed" in caplog.text


async def test_a_sleep_of_the_machine_is_followed_by_a_ping(line, monkeypatch):
    _, connection = await line.connect()
    connection.take()
    awake_now = clock.now
    monkeypatch.setattr(clock, "now", lambda: awake_now() + 3_600)
    connection.receive(headers.Ping(7))
    assert connection.take() == ["Pong", "Ping"]


async def test_a_refused_function_that_nobody_waits_for_is_logged(line, caplog):
    client, connection = await line.connect()
    client.rpc(name="f")(lambda: None)
    await idle()
    connection.receive(headers.Error(connection.written[-1].request, "permission_denied", "no"))
    assert "register.refused code=permission_denied" in caplog.text


async def test_close_logs_no_refusal_for_a_function_without_an_answer(line, caplog):
    client, _ = await line.connect()
    client.rpc(name="f")(lambda: None)
    await client.close()
    assert "register.refused" not in caplog.text


async def test_a_subscription_that_the_next_gateway_refuses_ends_with_that_error(gateway, clients, caplog):
    client = await clients.connect()
    subscription = await client.subscribe("t")
    gateway.answers[headers.Subscribe] = lambda _, header: [
        encode_frame(headers.Error(header.request, "permission_denied", "no"))
    ]
    gateway.cut()
    with pytest.raises(PermissionDenied):
        await anext(aiter(subscription))
    assert "session.withdrawn" in caplog.text


async def test_close_cancels_a_connect_that_still_dials(monkeypatch):
    is_dialling = asyncio.Event()

    async def dial_for_ever(*_, **__):
        is_dialling.set()
        await asyncio.Event().wait()

    monkeypatch.setattr("majula.api.sdk.dialer.dial", dial_for_ever)
    client = connect("unix:/never/dialled.sock", timeout_s=3_600)
    connecting = asyncio.ensure_future(client)
    await is_dialling.wait()
    await client.close()
    with pytest.raises(asyncio.CancelledError):
        await connecting


async def test_an_attempt_that_takes_too_long_is_cancelled_before_the_next(monkeypatch):
    attempts = asyncio.Queue()

    async def dial_for_ever(*_, **__):
        attempts.put_nowait(asyncio.current_task())
        await asyncio.Event().wait()

    monkeypatch.setattr("majula.api.sdk.dialer.dial", dial_for_ever)
    monkeypatch.setattr("majula.api.sdk.session_core.GREETING_S", 0.01)
    monkeypatch.setattr("majula.api.sdk.backoff.RETRY_FIRST_S", 0.001)
    connecting = asyncio.ensure_future(connect("unix:/never/dialled.sock", timeout_s=3_600))
    first = await attempts.get()
    await attempts.get()
    was_cancelled = first.cancelling()
    await cancel(connecting)
    assert was_cancelled


async def test_the_error_of_a_connect_names_its_only_address_once(monkeypatch):
    async def refuse(*_, **__):
        raise OSError("it is down")

    monkeypatch.setattr("majula.api.sdk.dialer.dial", refuse)
    with pytest.raises(ConnectionLost, match=r"dialled\.sock within 0\.01 s: it is down"):
        await connect("unix:/never/dialled.sock", timeout_s=0.01)
