"""What the connections of tunnels hold, and how one is ended for lack of memory."""

from types import SimpleNamespace

import pytest

from majula.actors.tunnel.connections import TunnelConnections
from majula.actors.tunnel.stream_side import StreamSide
from majula.actors.tunnel.tcp import TunnelSocket
from majula.auth.withdrawal import Withdrawals
from majula.errors import Overloaded
from majula.shedding import HOLDING_BYTES
from majula.tunnel.failures import BROKEN_OFF, Failure
from majula.tunnel.request import TunnelRequest
from tests.unit.stream.pair import Pair

SHORTAGE = Overloaded("the node is short of memory", reason="memory")
SSH = b"SSH-2.0-x\r\n"


class Transport:
    """The connection to a program that reads only if a test lowers `unsent_bytes`."""

    unsent_bytes = 0
    is_aborted = False

    def write(self, data):
        self.unsent_bytes += len(data)

    def get_write_buffer_size(self):
        return self.unsent_bytes

    def set_write_buffer_limits(self, high):
        """It never pauses its writer."""

    def get_extra_info(self, name):
        return SimpleNamespace(setsockopt=lambda *option: None, fileno=lambda: -1) if name == "socket" else None

    def is_closing(self):
        return self.is_aborted

    def abort(self):
        self.is_aborted = True


class Tunnel:
    """One connection, which is joined to a stream to another node."""

    def __init__(self):
        self.told = []
        table = SimpleNamespace(
            log_failure=lambda *_: self.told.append("log"), report_failure=lambda *_: self.told.append("status")
        )
        self.connections = TunnelConnections("a", table, Withdrawals((), ()))
        self.pair = Pair()
        mine, self.theirs = self.pair.open()
        self.side = StreamSide(SimpleNamespace(wake=lambda: self.pair.now), mine, TunnelRequest("127.0.0.1:80"), None)
        self.transport = Transport()
        self.sock = TunnelSocket(lambda sock: self.connections.add_socket(None, sock), print)
        self.sock.connection_made(self.transport)
        self.connections.add_stream(self.side)
        self.side.join(self.sock)

    def holdings(self):
        return list(self.connections.holdings())


@pytest.fixture
def tunnel():
    return Tunnel()


def test_both_directions_count_and_each_makes_progress(tunnel):
    tunnel.sock.write(bytes(HOLDING_BYTES - 1))
    assert tunnel.holdings() == []
    tunnel.sock.data_received(b"x")
    (stalled,) = tunnel.holdings()
    assert stalled.held_bytes == HOLDING_BYTES

    tunnel.sock.write(bytes(HOLDING_BYTES))
    assert tunnel.holdings()[0].progress == stalled.progress
    tunnel.transport.unsent_bytes -= 10
    assert tunnel.holdings()[0].progress == stalled.progress + 10
    tunnel.pair.run(1.0)
    assert tunnel.holdings()[0].progress == stalled.progress + 11


@pytest.mark.parametrize(("read", "written", "is_spared"), [(SSH, SSH, True), (SSH, b"HTTP/1.1", False), (b"GET", SSH, False)])
def test_connection_is_spared_only_if_both_ends_speak_ssh(tunnel, read, written, is_spared):
    tunnel.sock.data_received(read)
    tunnel.sock.write(written)
    tunnel.sock.data_received(b"more")
    tunnel.sock.write(bytes(HOLDING_BYTES))
    assert (tunnel.holdings() == []) is is_spared


def test_cut_off_resets_the_program_and_tells_the_other_node_why(tunnel):
    tunnel.sock.write(bytes(HOLDING_BYTES))
    tunnel.holdings()[0].cut_off(SHORTAGE, tunnel.pair.now)
    tunnel.pair.settle()
    assert tunnel.transport.is_aborted and tunnel.connections.shedding.connections == 1
    assert tunnel.pair.b.closed[tunnel.theirs] == f"node a: {SHORTAGE.message}"
    assert tunnel.pair.b.codes[tunnel.theirs] == Overloaded.code


@pytest.mark.parametrize(
    ("failure", "told"), [(Failure.of(SHORTAGE), ["log"]), (Failure("no path"), ["status"]), (BROKEN_OFF, [])]
)
def test_lack_of_memory_is_logged_but_is_no_fault_of_the_tunnel(tunnel, failure, told):
    tunnel.side.socket = None
    tunnel.connections.stream_closed(tunnel.side, failure)
    assert tunnel.told == told
