"""The way from nginx to a target: what it may dial itself, its servers, and the sockets of the tunnel actor."""

import contextlib
import os
import socket
import ssl
import subprocess
import sys

import pytest
from msgspec.structs import replace

from majula.actors.io.loopback import Peer, SharedAddresses, listening, peer_of, reserve
from majula.actors.proxy.direct_dials import DirectDials, Withdrawal
from majula.actors.proxy.targets import checking_context
from majula.proxy.directives import Machine, Route
from majula.proxy.entries import checked_proxy, service_of, target_socket
from majula.proxy.operations import Proxy, ProxyTarget
from majula.proxy.upstreams import direct_address, upstream
from majula.system import linux
from majula.testing import free_ports
from majula.tunnel.settings import Exposed, OwnPort, TunnelSettings

EXPOSE = tuple(Exposed(address=address, ports=((80, 89),), nodes=("a",)) for address in ("127.0.0.0/8", "::1", "10.0.0.0/8"))
TUNNEL = TunnelSettings(node_id="a", boot_epoch=0, expose=EXPOSE, own_ports=(OwnPort("tcp", "0.0.0.0", 88),))


@pytest.mark.parametrize(
    ("address", "dialled"),
    [
        ("127.0.0.1:81", ("127.0.0.1", 81)),
        ("[0:0::1]:81", ("::1", 81)),
        ("10.0.0.2:88", ("10.0.0.2", 88)),
        *(
            (other, None)
            for other in ("127.0.0.1:90", "localhost:81", "127.1:81", "127.0.0.1:88", "10.0.0.1:88", "127.77.1.1:81")
        ),
    ],
)
def test_nginx_dials_only_exposed_ip_addresses_that_are_no_ports_of_the_node(address, dialled):
    assert direct_address(service_of(f"http://{address}"), TUNNEL, "10.0.0.1".__eq__) == dialled


@pytest.mark.parametrize("change", [{"expose": ()}, {"own_ports": (OwnPort("tcp", "127.0.0.1", 81),)}])
def test_only_a_change_that_forbids_a_given_address_is_a_withdrawal(tmp_path, change):
    dials, service = DirectDials(tmp_path, TUNNEL), service_of("http://127.0.0.1:81")
    assert dials.address_for_nginx(service)
    permit = dials.permit
    assert (dials.apply(replace(TUNNEL, expose=EXPOSE[:1])), dials.permit) == (None, permit)
    assert dials.apply(replace(TUNNEL, **change)) is not None
    assert dials.address_for_nginx(service) is None
    assert dials.permit != permit


async def test_worker_that_lends_no_socket_is_ended(tmp_path, monkeypatch):
    def forbidden(*_):
        raise PermissionError

    monkeypatch.setattr(linux, "pidfd_getfd", forbidden)
    master = "import os, sys; os.wait() if os.fork() else print() or sys.stdin.read()"
    with socket.create_server(("127.0.0.1", 0)) as service:
        with socket.create_connection(service.getsockname()) as dialled:
            options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "pass_fds": [dialled.fileno()]}
            process = subprocess.Popen([sys.executable, "-uc", master], **options)
        with process:
            process.stdout.readline()
            await Withdrawal(tmp_path / "permit", [service.getsockname()]).carry_out([process.pid])
            assert process.wait(30) == 0


def lines(*are_tried, strategy="least_connections"):
    proxy = Proxy("shop", ("shop.test",), tuple(ProxyTarget(f"http://h:{port + 1}") for port in range(len(are_tried))))
    proxy = checked_proxy(replace(proxy, strategy=strategy), "a")
    routes = {target_socket(proxy, one): Route(one.url[7:], tried) for one, tried in zip(proxy.targets, are_tried, strict=True)}
    found = upstream(proxy, Machine("/run", False, "/ca", routes=routes), "a")["block"]
    return [" ".join([one["directive"], *one["args"]]) for one in found]


@pytest.mark.parametrize(("strategy", "follows_load"), [("least_connections", True), ("load", True), ("round_robin", False)])
def test_strategy_decides_whether_nginx_counts_running_requests(strategy, follows_load):
    assert ("least_conn" in lines(True, True, strategy=strategy)) == follows_load


def servers(*are_tried):
    return [(line.split()[1], line.split()[-1]) for line in lines(*are_tried) if line.startswith("server")]


def test_target_that_is_not_tried_is_down_and_a_lone_one_is_its_own_backup():
    assert servers(True, False, True) == [("h:1", "max_fails=0"), ("h:2", "down"), ("h:3", "max_fails=0")]
    assert servers(False, True) == [("h:2", "max_fails=0"), ("h:2", "backup")]
    assert servers(False) == [("h:1", "down")]


@pytest.mark.parametrize(
    ("scheme", "node", "version", "is_limited"),
    [
        ("https", "b", (1, 22), True),
        ("http", "b", (1, 22), False),
        ("https", "a", (1, 22), False),
        ("https", "b", (1, 19, 5), False),
    ],
)
def test_encrypted_connection_to_another_node_is_reused_only_briefly(scheme, node, version, is_limited):
    proxy = Proxy("shop", ("shop.test",), (ProxyTarget(f"{scheme}://h:1", node),))
    found = upstream(proxy, Machine("/run", False, "/ca", nginx_version=version), "a")["block"]
    assert any(one["directive"] == "keepalive_time" for one in found) == is_limited


def test_checks_verify_chains_as_nginx_does_on_every_python(monkeypatch):
    newer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    newer.verify_flags |= (added := ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN)
    monkeypatch.setattr(ssl, "create_default_context", lambda **_: newer)
    context = checking_context(None)
    assert (context.verify_flags & added, context.verify_mode) == (0, ssl.CERT_REQUIRED)


def test_key_gets_its_address_again_unless_that_is_taken(tmp_path, monkeypatch):
    monkeypatch.setattr("majula.actors.io.loopback._PORT", *free_ports(1))  # as on a machine where no node has listened yet
    with reserve(str(tmp_path)) as first, reserve(str(tmp_path)) as second:
        address = first.getsockname()
        assert second.getsockname() != address
    with reserve(str(tmp_path)) as again:
        assert again.getsockname() == address


def test_kernel_names_the_peer_of_a_connection_until_it_has_left(tmp_path):
    with reserve(str(tmp_path)) as held, listening(held.getsockname()) as server:
        with socket.create_connection(held.getsockname()) as client:
            accepted = server.accept()[0]
            accepted.send(b"abc")
            client.recv(1)
            assert peer_of(accepted) == Peer(os.geteuid(), 2)
            client.recv(2)
        with accepted:
            assert peer_of(accepted) is None


def other_user_binds(address):
    code = f"""import os, socket
os.setuid(65534)
bound = socket.socket()
for option in socket.SO_REUSEADDR, socket.SO_REUSEPORT:
    bound.setsockopt(socket.SOL_SOCKET, option, 1)
bound.bind({address})"""
    return subprocess.run([sys.executable, "-c", code], capture_output=True, check=False).returncode == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="needs a second user")
def test_no_other_user_can_bind_an_address_while_somebody_holds_it(tmp_path):
    gateway = SharedAddresses()
    with contextlib.closing(reserve(str(tmp_path))) as held:
        address = held.getsockname()
        listening(address).close()
        assert not other_user_binds(address)
        assert gateway.hold([address]) == set()
    assert not other_user_binds(address)
    gateway.hold([])
    assert other_user_binds(address)
