"""A server with 512 MB, and a crowd that downloads from a service at home."""

from shlex import quote

import psutil
import pytest

from majula.api.local_sockets import holder_of
from majula.system.memory import VARIABLE
from tests.named import REPOSITORY
from tests.netns.administration import JOIN, invite
from tests.netns.machines import open_machines
from tests.netns.needs import missing
from tests.waiting import TIMEOUT_S

DOWNLOADS = f"cd {quote(str(REPOSITORY))} && exec python -m tests.netns.downloads"
# As on a slow path. On loopback, the kernel would take megabytes of each download.
SMALL_SOCKETS = "cd /proc/sys/net/ipv4 && echo 4096 16384 131072 >tcp_wmem && echo 4096 131072 262144 >tcp_rmem"


def test_slow_downloads_leave_100_mib_to_the_system_of_a_small_server():
    if reason := missing():
        pytest.skip(reason)
    with open_machines(("home",)) as machines:
        vps, home = machines.values()
        for machine in (vps, home):
            machine.space.run("sh", "-c", SMALL_SOCKETS)
        vps.run(f"{VARIABLE}=480 majula up --public vps.example.org")
        home.run(JOIN, typed=invite(vps))
        assert home.start(f"{DOWNLOADS} serve 3000").stdout.readline() == "listening\n"
        home.run("majula expose 3000 --to vps")
        vps.run("majula tunnels add 8000 home:3000")

        visitors = vps.start(f"{DOWNLOADS} visit 8000")
        assert visitors.stdout.readline() == "full\n"
        node = psutil.Process(holder_of(vps.path(".local/share/majula")))
        used_mib = sum(one.memory_full_info().pss for one in (node, *node.children(recursive=True))) >> 20
        print(f"the node takes {used_mib} MiB")
        assert used_mib <= 480 - 100
        assert visitors.communicate("\n", TIMEOUT_S)[0] == "all go on\n"
