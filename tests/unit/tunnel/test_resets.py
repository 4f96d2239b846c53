"""A reset follows the bytes that were written before it: on real sockets, with the loops that an actor may have."""

from __future__ import annotations

import asyncio
import contextlib
import select
import socket
import struct

import pytest
import uvloop

from majula.actors.tunnel import linger
from majula.actors.tunnel.tcp import TunnelSocket
from majula.tunnel.failures import BROKEN_OFF, Failure

ANSWER = bytes(range(256)) * 100
LARGE = ANSWER * 40


class End:
    """A program, and the socket of the tunnel that it is connected to."""

    def __init__(self, family) -> None:
        if family == socket.AF_UNIX:
            self.program, self.accepted = socket.socketpair()
        else:
            with socket.create_server(("127.0.0.1", 0)) as server:
                self.program = socket.create_connection(server.getsockname())
                self.accepted = server.accept()[0]
        self.program.settimeout(30.0)
        self.accepted.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
        self.closed = asyncio.Event()
        self.sock = TunnelSocket(lambda sock: None, lambda sock: self.closed.set())

    async def start(self) -> None:
        await asyncio.get_running_loop().connect_accepted_socket(lambda: self.sock, self.accepted)

    def answer_and_reset(self) -> None:
        """Returns when the kernel has both; the loop has seen neither."""
        self.program.sendall(ANSWER)
        self.program.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.program.close()
        poll = select.poll()
        poll.register(self.accepted, select.POLLERR)
        assert poll.poll(30_000)

    def read(self) -> tuple[bytes, str]:
        data = bytearray()
        try:
            while more := self.program.recv(1 << 20):
                data += more
        except ConnectionResetError:
            return bytes(data), "reset"
        return bytes(data), "end"


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def run(request):
    """Runs a scenario with the two ends of a tunnel within one node."""

    async def with_ends(scenario, family, is_joined):
        client, service = End(family), End(socket.AF_INET)
        with client.program, service.program:
            await client.start()
            await service.start()
            if is_joined:
                client.sock.join(service.sock)
                service.sock.join(client.sock)
            try:
                await scenario(client, service)
            finally:
                for end in (client, service):
                    end.sock.reset(BROKEN_OFF)
                    await end.closed.wait()

    with asyncio.Runner(loop_factory=request.param) as runner:
        yield lambda scenario, family=socket.AF_INET, is_joined=True: runner.run(
            asyncio.wait_for(with_ends(scenario, family, is_joined), 30.0)
        )


@pytest.mark.parametrize(
    "meanwhile", [lambda sock: None, lambda sock: sock.write(LARGE), TunnelSocket.end], ids=["read", "write", "end"]
)
def test_unread_answer_arrives_and_then_the_reset(run, meanwhile) -> None:
    async def scenario(client, service):
        service.answer_and_reset()
        meanwhile(service.sock)
        assert await asyncio.to_thread(client.read) == (ANSWER, "reset")

    run(scenario)


def test_reset_is_no_orderly_end_although_its_error_was_taken(run) -> None:
    async def scenario(client, service):
        service.answer_and_reset()
        with pytest.raises(ConnectionResetError):
            service.accepted.send(b"as by the loop, which tells it later")
        assert await asyncio.to_thread(client.read) == (ANSWER, "reset")

    run(scenario)


@pytest.mark.parametrize("answer", [b"short", LARGE], ids=["short", "large"])
def test_connection_whose_directions_have_both_ended_is_closed_in_order(run, answer) -> None:
    async def scenario(client, service):
        client.program.shutdown(socket.SHUT_WR)
        assert await asyncio.to_thread(service.read) == (b"", "end")
        client.sock.write(answer)
        client.sock.end()
        assert await asyncio.to_thread(client.read) == (answer, "end")

    run(scenario)


def test_program_that_resets_before_its_service_is_connected_is_heard(run) -> None:
    async def scenario(client, service):
        client.answer_and_reset()
        await client.closed.wait()
        service.sock.join(client.sock)
        client.sock.join(service.sock)
        assert await asyncio.to_thread(service.read) == (ANSWER, "reset")

    run(scenario, is_joined=False)


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_UNIX], ids=["tcp", "proxy"])
def test_client_that_reads_only_after_its_upload_gets_all_that_waited(run, family) -> None:
    async def scenario(client, service):
        client.sock.write(LARGE)
        service.answer_and_reset()
        await service.closed.wait()
        await asyncio.to_thread(client.program.sendall, bytes(16 << 20))
        data, how = await asyncio.to_thread(client.read)
        assert data == LARGE + ANSWER
        assert how == "reset" or family == socket.AF_UNIX  # which has no reset

    run(scenario, family)


def test_client_that_never_reads_is_reset_although_nobody_read_its_service(run, monkeypatch) -> None:
    monkeypatch.setattr(linger, "LINGER_S", 0.05)

    async def scenario(client, service):
        assert not client.sock.write(LARGE)
        service.sock.data_received(b"now the service is held")
        service.answer_and_reset()
        await client.closed.wait()
        assert client.read()[1] == "reset"

    run(scenario)


@pytest.mark.parametrize("before", [End.answer_and_reset, None], ids=["broken", "ended"])
def test_withdrawn_right_does_not_wait_for_the_reader(run, monkeypatch, before) -> None:
    monkeypatch.setattr(linger, "LINGER_S", 3_600.0)

    async def scenario(client, service):
        client.sock.write(LARGE)
        if before:
            before(service)
            await service.closed.wait()
        else:
            client.sock.close()
        assert client.sock.partner is service.sock
        service.sock.fail(Failure("withdrawn"))
        await client.closed.wait()
        data, how = client.read()
        assert (len(data) < len(LARGE), how) == (True, "reset")

    run(scenario)


def test_reset_does_not_wait_for_a_client_that_is_gone(run, monkeypatch) -> None:
    monkeypatch.setattr(linger, "LINGER_S", 3_600.0)

    async def scenario(client, service):
        client.sock.write(LARGE)
        service.answer_and_reset()
        await service.closed.wait()
        with contextlib.closing(client.program):
            client.program.shutdown(socket.SHUT_WR)
        await client.closed.wait()

    run(scenario)


@pytest.mark.parametrize(
    ("left", "is_excused", "has_arrived"),
    [([9, 8, 7, 6, 5, 0], False, True), ([9] * 5 + [0], True, True), ([9] * 5, False, False)],
)
async def test_timeout_ends_only_for_a_reachable_reader_that_takes_nothing(monkeypatch, left, is_excused, has_arrived) -> None:
    monkeypatch.setattr(linger, "LINGER_S", 0.005)
    done = asyncio.get_running_loop().create_future()
    linger.Linger(iter(left).__next__, done.set_result, lambda: is_excused)
    assert await done is has_arrived
