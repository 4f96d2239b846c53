"""The namespaces themselves: what passes, what does not, and that nothing is left."""

from __future__ import annotations

import os
import select
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from majula.system import linux
from tests.netns.datagrams import NOTHING_S, passes
from tests.netns.network import Network


@pytest.fixture(scope="module", autouse=True)
def hosts(shared_network: Network) -> None:
    for name in "abcd":
        shared_network.host(name)


def _passes(network: Network, source: str, target: str) -> bool:
    host = network.host(target)
    return passes(network.host(source), host, host.address)


def _is_silent(network: Network, source: str, target: str) -> bool:
    host = network.host(target)
    return not passes(network.host(source), host, host.address, within_s=NOTHING_S)


def test_a_cut_loses_both_directions_and_no_other_until_it_is_healed(network: Network) -> None:
    network.cut("a", "b")
    assert _is_silent(network, "a", "b")
    assert _is_silent(network, "b", "a")
    assert _passes(network, "a", "c")
    network.heal("a", "b")
    assert _passes(network, "a", "b")


def test_half_open_loses_one_direction(network: Network) -> None:
    network.half_open("a", "b")
    assert _is_silent(network, "a", "b")
    assert _passes(network, "b", "a")


def test_a_partition_leaves_each_side_whole_and_merge_joins_them(network: Network) -> None:
    network.partition(["a", "b"], ["c", "d"])
    assert _is_silent(network, "a", "c")
    assert _passes(network, "a", "b")
    assert _passes(network, "c", "d")
    network.merge()
    assert _passes(network, "a", "c")


def test_a_cut_holds_on_wires_too(network: Network) -> None:
    wire = network.wire("a", "b")
    network.cut("a", "b")
    assert not passes(network.host("a"), network.host("b"), wire.addresses[1], within_s=NOTHING_S)


def test_a_refused_connection_is_told_so_at_once(network: Network) -> None:
    a, b = network.host("a"), network.host("b")
    network.refuse("a", "b")
    with (
        b.socket(socket.AF_INET, socket.SOCK_STREAM) as server,
        a.socket(socket.AF_INET, socket.SOCK_STREAM) as client,
    ):
        server.bind((b.address, 7008))
        server.listen()
        client.settimeout(10)
        with pytest.raises(ConnectionRefusedError):
            client.connect((b.address, 7008))


def test_an_unplugged_host_hears_nothing_until_it_is_plugged_in(network: Network) -> None:
    network.unplug("b")
    assert _is_silent(network, "a", "b")
    network.plug("b")
    assert _passes(network, "a", "b")


def test_a_path_of_the_file_system_is_the_same_in_every_namespace(network: Network, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(f"{tmp_path}/s")
        server.listen()
        code = f"import socket; socket.socket(socket.AF_UNIX).connect({f'{tmp_path}/s'!r})"
        network.host("a").run(sys.executable, "-c", code)
        server.settimeout(10)
        server.accept()[0].close()


_DIES = """
import os, signal
from tests.netns.network import Network
network = Network().__enter__()
wire = network.wire("a", "b")
held = [network._bridge.pid, network.host("a").pid, network.host("b").pid, wire._device.pid]
print(*held, flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""


def test_nothing_is_left_of_a_network_whose_program_is_killed(network: Network) -> None:
    del network  # asked for because it skips where there can be none
    died = subprocess.run([sys.executable, "-c", _DIES], check=False, capture_output=True, text=True)
    pids = died.stdout.split()
    assert len(pids) == 4, died.stderr
    # They end by the end of their standard input, which the kernel has closed by the time that we hear of the death.
    for pid in pids:
        _until_gone(int(pid))


def _until_gone(pid: int) -> None:
    try:
        handle = linux.pidfd_open(pid)
    except ProcessLookupError:
        return
    try:
        assert select.select([handle], [], [], 10)[0], f"{pid} is still here"
    finally:
        os.close(handle)
