"""The acceptor of a gateway's listeners, on each event loop of this system."""

import asyncio
import errno
import socket
from collections import Counter
from contextlib import ExitStack

import pytest

from majula.api import acceptor
from majula.gateway import capacity
from majula.gateway.settings import GatewayLimits, GatewaySettings
from majula.system.process import new_loop
from majula.system.sockets import LINGER_RESET
from tests.waiting import TIMEOUT_S, until


class FailingListener(socket.socket):
    """Its `accept` raises the `errors` first."""

    errors = ()

    def accept(self):
        if self.errors:
            raise OSError(self.errors.pop(), "provoked")
        return super().accept()


class Port(ExitStack):
    """An acceptor, its clients, and in which turns of the loop it has accepted them."""

    async def open(self, limit=100):
        self.loop = asyncio.get_running_loop()
        self.turn = 0
        self.accepts = Counter()
        self.starts = Counter()
        self.connections = []
        self.listener = FailingListener(fileno=socket.create_server(("127.0.0.1", 0)).detach())
        self.capacity = capacity.Capacity(GatewaySettings(1, limits=GatewayLimits(connections=limit)), ())
        self.acceptor = acceptor.Acceptor(
            self.loop, self.make, spawn=self.loop.create_task, capacity=self.capacity, kind="http", urgent=(b"probe",)
        )
        self.callback((await self.acceptor.open(self.listener)).close)

    def make(self):
        port = self

        class Recorder(asyncio.Protocol):
            def connection_made(self, transport):
                port.starts[port.turn] += 1
                port.connections.append(transport)
                port.callback(transport.abort)

        self.accepts[self.turn] += 1
        return Recorder()

    def dial(self, count=1):
        return [self.enter_context(socket.create_connection(self.listener.getsockname(), TIMEOUT_S)) for _ in range(count)]

    async def turn_until(self, condition):
        while not condition():
            await asyncio.sleep(0)
            self.turn += 1


@pytest.fixture(params=[new_loop, asyncio.SelectorEventLoop])
def run(request):
    async def with_port(scenario, **options):
        crashes = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: crashes.append(context))
        with Port() as port:
            await port.open(**options)
            await asyncio.wait_for(scenario(port), TIMEOUT_S)
        assert crashes == []

    with asyncio.Runner(loop_factory=request.param) as runner:
        yield lambda scenario, **options: runner.run(with_port(scenario, **options))


def test_a_turn_accepts_a_bounded_batch(run, monkeypatch):
    async def scenario(port):
        port.dial(25)
        await port.turn_until(lambda: len(port.connections) == 25)
        assert list(port.accepts.values()) == [10, 10, 5]

    monkeypatch.setattr(acceptor, "MAX_ACCEPTS", 10)
    run(scenario)


def test_a_turn_starts_a_bounded_batch(run):
    async def scenario(port):
        port.dial(2 * acceptor.MAX_STARTS + 1)
        await port.turn_until(lambda: len(port.connections) > 2 * acceptor.MAX_STARTS)
        assert max(port.starts.values()) == acceptor.MAX_STARTS

    run(scenario)


@pytest.mark.parametrize("sent", [b"", b"page"])
def test_a_probe_overtakes_the_queue_even_if_it_speaks_after_its_accept(run, monkeypatch, sent):
    async def scenario(port):
        pages = port.dial(60)
        probe = pages.pop(30)  # The oldest and the newest go ahead anyway.
        for page in pages:
            page.sendall(sent)
        await port.turn_until(lambda: port.connections)
        probe.sendall(b"probe")
        await port.turn_until(lambda: len(port.connections) == 60)
        assert probe.getsockname() in [one.get_extra_info("peername") for one in port.connections[:20]]

    monkeypatch.setattr(acceptor, "MAX_STARTS", 1)
    run(scenario)


def test_connections_that_are_reset_before_their_start_free_their_places(run, monkeypatch):
    async def scenario(port):
        for page in port.dial(5):
            page.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
            page.close()
        (last,) = port.dial()
        await until(lambda: any(one.get_extra_info("peername") == last.getsockname() for one in port.connections))
        await until(lambda: all(port.capacity.take(number, 0.0) for number in range(8)))

    monkeypatch.setattr(acceptor, "MAX_STARTS", 1)
    run(scenario, limit=9)


def test_connections_beyond_the_spare_ones_wait_until_silent_ones_have_given_way(run, monkeypatch):
    async def scenario(port):
        port.dial(6)
        await port.turn_until(lambda: len(port.connections) >= 5)
        assert port.accepts.total() == 5
        port.connections[1].is_being_answered = True
        await until(lambda: len(port.connections) == 6)
        assert [one.is_closing() for one in port.connections] == [False, False, True, True, True, False]

    monkeypatch.setitem(capacity.MAX_SPARES, "http", 4)
    monkeypatch.setattr(acceptor, "SPARE_S", 10 * TIMEOUT_S)
    run(scenario, limit=1)


def test_a_connection_that_has_the_descriptor_of_a_placeholder_is_spare(run):
    async def scenario(port):
        port.listener.errors = [errno.EMFILE]
        port.dial()
        await until(lambda: port.connections)
        assert port.connections[0].is_spare
        (finding,) = port.capacity.findings("gateway:1", port.loop.time())
        assert "no file descriptor left" in finding.text

    run(scenario)


@pytest.mark.parametrize("number", [errno.EMFILE, errno.ENOBUFS, errno.ECONNABORTED])
def test_a_waiting_connection_outlasts_failures_of_accept(run, number):
    async def scenario(port):
        port.listener.errors = 5 * [number]
        port.dial()
        await until(lambda: port.connections)
        assert not port.connections[0].is_closing()

    run(scenario)


def test_connections_that_were_accepted_just_before_the_stop_are_closed(run, monkeypatch):
    async def scenario(port):
        *_, queued = port.dial(10)
        await port.turn_until(lambda: port.accepts)
        port.acceptor.close()
        await until(lambda: port.connections)
        assert port.connections[0].is_closing()
        assert await asyncio.to_thread(queued.recv, 1) == b""

    monkeypatch.setattr(acceptor, "MAX_STARTS", 1)
    run(scenario)


def test_while_many_strangers_wait_to_be_read_only_the_newest_and_the_oldest_start(run, monkeypatch):
    async def scenario(port):
        port.acceptor.turns.strangers.waiting_count = acceptor.MAX_WAITING_STRANGERS + 1
        oldest, *_, newest = port.dial(2 * acceptor.MAX_STARTS)
        await port.turn_until(lambda: port.connections)
        last_turn = port.turn + 20
        await port.turn_until(lambda: port.turn == last_turn)
        assert [one.get_extra_info("peername") for one in port.connections] == [newest.getsockname(), oldest.getsockname()]

    monkeypatch.setattr(acceptor, "_WAITING_PAUSE_S", 10 * TIMEOUT_S)
    run(scenario)


def test_all_connections_start_even_if_strangers_keep_waiting(run):
    async def scenario(port):
        port.acceptor.turns.strangers.waiting_count = acceptor.MAX_WAITING_STRANGERS + 1
        pages = port.dial(acceptor.MAX_STARTS + 4)
        await until(lambda: len(port.connections) == len(pages))

    run(scenario)


@pytest.mark.parametrize(("max_accepts", "sent"), [(40, b""), (50, b"page")], ids=["in the backlog", "in the queue"])
def test_few_connections_start_while_a_probe_may_be_further_behind(run, monkeypatch, max_accepts, sent):
    async def scenario(port):
        for page in port.dial(40):
            page.sendall(sent)
        await port.turn_until(lambda: len(port.connections) == 40)
        assert list(port.starts.values()) == [2, 16, 16, 6]

    monkeypatch.setattr(acceptor, "MAX_ACCEPTS", max_accepts)
    run(scenario)


def test_a_silent_spare_connection_gets_its_refusal_before_it_is_closed(run, monkeypatch):
    async def scenario(port):
        port.dial(2)
        await port.turn_until(lambda: len(port.connections) == 2)
        spare = port.connections[1]
        was_closing = []
        spare.on_deadline = lambda: was_closing.append(spare.is_closing())
        await until(spare.is_closing)
        assert was_closing == [False]

    monkeypatch.setattr(acceptor, "SPARE_S", 0.2)
    run(scenario, limit=1)
