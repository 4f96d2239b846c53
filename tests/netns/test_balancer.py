"""The recipe of docs/guides/balancer.md keeps its address on one machine, with a real haproxy."""

from __future__ import annotations

import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.netns.administration import until_listed
from tests.netns.balancers import UNIT, Balancer, Site, open_site
from tests.netns.needs import missing
from tests.waiting import block_until

_PACKAGES = {"haproxy": "haproxy", "curl": "curl", "arping": "iputils-arping", "setpriv": "util-linux"}


@pytest.fixture
def site() -> Iterator[Site]:
    if reason := missing():
        pytest.skip(reason)
    for command, package in _PACKAGES.items():
        if shutil.which(command) is None:
            pytest.skip(f"needs {command} (Debian: {package})")
    with open_site() as made:
        yield made


def until_ready(site: Site) -> tuple[Balancer, Balancer]:
    """Wait until one balancer serves and the other stands by, and return them in this order."""
    lb1, lb2 = site.balancers
    block_until(lambda: {"on_duty", "standby"} <= set(lb1.machine.run("majula elect status").split()))
    block_until(site.client.is_answered)
    holder = block_until(lambda: next((balancer for balancer in site.balancers if balancer.has_address), None))
    backup = lb2 if holder is lb1 else lb1
    assert not backup.has_address
    return holder, backup


def until_moved(site: Site, former: Balancer, successor: Balancer) -> None:
    block_until(lambda: successor.has_address, poll_s=0.05)
    assert not former.has_address
    # The client has been silent, so only the announcement can tell it.
    block_until(lambda: site.client.would_send_to(successor))
    block_until(site.client.is_answered)


def hand_over(site: Site) -> None:
    """As `systemctl restart` does."""
    holder, backup = until_ready(site)
    holder.wrapper.terminate()
    assert holder.until_ended() == -signal.SIGTERM  # a clean end for systemd
    assert not holder.has_address
    until_moved(site, holder, backup)
    holder.start()


def test_address_is_on_one_machine_and_answers_after_each_fault(site: Site) -> None:
    for balancer in site.balancers:
        balancer.start()

    holder, backup = until_ready(site)
    status = Path(f"/proc/{holder.haproxy.pid}/status").read_text()
    assert f"CapPrm:\t{1 << 10:016x}\n" in status  # only CAP_NET_BIND_SERVICE
    holder.haproxy.suspend()
    until_moved(site, holder, backup)

    holder, backup = until_ready(site)
    holder.wrapper.kill()
    until_moved(site, holder, backup)
    holder.until_ended()
    holder.start()

    holder, backup = until_ready(site)
    with holder.frozen_wrapper():
        until_moved(site, holder, backup)

    hand_over(site)

    until_ready(site)
    site.vps.run("majula raft lead state vps")
    with site.without_public_machine():
        until_listed(site.balancers[0].machine, "nodes", lambda node: node["node"] == "vps" and not node["is_reachable"])
        hand_over(site)

    holder, backup = until_ready(site)
    holder.lose_power()
    until_moved(site, holder, backup)


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    (unit := tmp_path / "balancer.service").write_text(UNIT)
    unit.chmod(0o644)
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, [line for line in done.stderr.splitlines() if unit.name in line]) == (0, [])
