"""The image of docs/guides/devices.md under a real systemd. Root is the device, and a user of the machine runs the server."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.installed.booted import USER, booted
from tests.named import REPOSITORY
from tests.waiting import block_until

pytestmark = pytest.mark.long


def test_unit_joins_once_under_the_machines_id_and_stores_readings_after_a_boot_without_the_server(tmp_path: Path) -> None:
    with booted(tmp_path / "root") as machine:
        subprocess.run(["mount", "-o", "remount,size=64m", machine.root], check=True)  # each store reserves 4 MiB
        machine.run("majula up --single --name vps --port 18081 --public 127.0.0.1", user=USER)
        machine.run("majula store create readings --kind log", user=USER)
        machine.run("cd && majula invite 'sensor-*' --uses 50 > invite", user=USER)
        folder = shutil.copytree(REPOSITORY / "examples/sensors", machine.root / "opt/sensors")
        (folder / "venv").symlink_to(sys.prefix)
        machine.run(f"install -m 600 /home/{USER}/invite /opt/sensors && cp /opt/sensors/sensor.service /etc/systemd/system")

        machine.run("systemctl enable --now sensor")
        name = f"sensor-{(machine.root / 'etc/machine-id').read_text()[:8]}"
        assert name in machine.run("majula store consume readings test --count 1 --timeout 60", user=USER)
        assert not (folder / "invite").exists()

        machine.halt()
        machine.boot()
        block_until(lambda: machine.succeeds("majula store peek outbox | grep temperature"))
