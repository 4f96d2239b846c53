"""`--service`, and the watchdog of a program, under a real systemd.

One machine is both ends: root runs the public node `vps`, and a user the member `home`.
The tests are the steps of one story, since each boot takes seconds.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import openssh
from tests.documents.blocks import replaced
from tests.documents.walking import section
from tests.installed.booted import OWN_PROGRAMS, UID, USER, Machine, booted
from tests.waiting import block_until

pytestmark = pytest.mark.skipif(not shutil.which("sshd"), reason="needs OpenSSH")

SSH = f"majula ssh -tt -oStrictHostKeyChecking=accept-new -F /etc/ssh/ssh {USER}@home"
MAJULA = Path(sys.executable).with_name("majula")
SYSTEMCTL = f"XDG_RUNTIME_DIR=/run/user/{UID} systemctl --user"
USER_UNIT = f"home/{USER}/.config/systemd/user/majula.service"
# The shell has this variable, and the user's manager has not.
AT_HOME = f"XDG_CONFIG_HOME=/home/{USER}/settings {MAJULA}"
TUNNEL_PORT = 5432
BLOCKING_FUNCTION = """\
        async def block() -> None:
            threading.Event().wait()

        await client.register("block", block, sync=True)
"""
SYNC_CLIENT = shlex.join([sys.executable, "-c", "import majula.sync; print('reached', majula.sync.connect().node_id)"])
CELERY = "import celery, majula.celery; celery.Celery(broker='majula://').send_task('mail')"
CHANNELS = "import asyncio, majula.channels; asyncio.run(majula.channels.ChannelLayer().group_send('g', {'type': 't'}))"


def add_unit(machine: Machine, name: str, settings: str) -> None:
    """Root's node, and the manager of the user, start after it."""
    before = f"Before=majula.service user@{UID}.service"
    text = f"[Unit]\n{before}\n[Service]\n{settings}\n[Install]\nWantedBy=multi-user.target\n"
    (machine.root / f"etc/systemd/system/{name}.service").write_text(text)
    machine.run(f"systemctl enable {name}")


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    with booted(tmp_path_factory.mktemp("s") / "root") as found:
        (keys := found.root / "etc/ssh").mkdir()
        for file in openssh.configure(keys, 22, {"UsePAM": "yes", "AllowUsers": USER}):
            file.write_text(file.read_text().replace(str(found.root), ""))
        found.run("chmod 755 /etc/ssh && chmod 644 /etc/ssh/user.pub")
        add_unit(found, "login", "Type=notify\nRuntimeDirectory=sshd\nExecStart=/usr/sbin/sshd -D -f /etc/ssh/sshd")
        found.run("systemctl start login")
        assert "vps is up" in found.run("majula up --public 127.0.0.1 --name vps --compact --service")
        invite = json.loads(found.run("majula invite home --json"))["invitation"]
        found.run(f"{AT_HOME} join --compact --port 18081 --token -", user=USER, given=invite)
        found.run(f"{AT_HOME} expose 22 --to vps", user=USER)
        yield found


def status(machine: Machine) -> dict:
    return json.loads(machine.run(f"{AT_HOME} status --json", user=USER))


def await_login(machine: Machine) -> None:
    block_until(lambda: machine.succeeds(f"{SSH} true"))


def await_unit(machine: Machine, *, former_pid: int) -> None:
    """Until the user's unit has a new node that can be logged in to, and no command is under way."""
    block_until(lambda: machine.succeeds(f"{SYSTEMCTL} is-active majula && ! kill -0 {former_pid}", user=USER))
    await_login(machine)
    block_until(lambda: machine.succeeds(f"{AT_HOME} up", user=USER))
    assert machine.run(f"{SYSTEMCTL} show majula -P MainPID", user=USER).strip() == str(status(machine)["pid"])


def install_greeter(machine: Machine) -> None:
    """Install the program and the unit of the guide, with a shorter timeout, and a further function that blocks the loop."""
    program = section("docs/guides/sdk.md", "Shut down gracefully")[0]
    (unit,) = section("docs/guides/sdk.md", "Restart a service that hangs")
    first_call = '        await client.register("greet"'
    program_changes = {
        "import majula": "import threading\nimport majula",
        first_call: BLOCKING_FUNCTION + first_call,
        "majula.run(main())": "majula.run(main(), watchdog=True)",
    }
    unit_changes = {"User=ada": f"User={USER}", "WatchdogSec=30": "WatchdogSec=8"}

    machine.run(f"mkdir -p /opt/greeter && ln -s {sys.prefix} /opt/greeter/venv")
    machine.run(
        "cat > /opt/greeter/greeter.py && chmod a+rX /opt && chmod -R a+rX /opt/greeter",
        given=replaced(program.text, program_changes),
    )
    machine.run("cat > /etc/systemd/system/greeter.service", given=replaced(unit.text, unit_changes))


def test_unit_of_the_guide_restarts_a_program_whose_loop_is_blocked(machine: Machine) -> None:
    def show(name: str) -> str:
        return machine.run(f"systemctl show greeter -P {name}").strip()

    def greets() -> bool:
        return machine.succeeds(f"{AT_HOME} call greet name=Ada", user=USER)

    install_greeter(machine)
    machine.run("systemctl enable --now greeter")
    try:
        block_until(greets)
        fed_at = show("WatchdogTimestampMonotonic")
        block_until(lambda: show("WatchdogTimestampMonotonic") != fed_at)
        assert show("NRestarts") == "0"

        assert "deadline_exceeded" in machine.run(f"{AT_HOME} call block --timeout 2 --json || true", user=USER)
        block_until(lambda: show("NRestarts") == "1")
        block_until(greets)
        journal = machine.run("journalctl --sync && journalctl --unit greeter --output cat")
        assert "Failed with result 'watchdog'" in journal
        assert "loop.blocked" in journal
        assert "watchdog.inactive" not in journal
    finally:
        machine.run("systemctl disable --now greeter")
    assert show("Result") == "success"


def as_service(machine: Machine, command: str, *settings: str, code: int = 0) -> str:
    """Return what a command prints as a service of the system, with these lines in its unit."""
    properties = [f"--property={setting}" for setting in (f"BindReadOnlyPaths={OWN_PROGRAMS}", *settings)]
    return machine.run(f"systemd-run --quiet --wait --pipe --collect {shlex.join(properties)} {command}", code=code)


def test_service_with_a_private_tmp_is_told_a_setting_with_which_it_reaches_the_node(machine: Machine) -> None:
    sandbox = (f"User={USER}", "PrivateTmp=true")
    (socket,) = machine.run(f"ls /tmp/majula-{UID}/*/native-*.sock").split()
    commands = [
        (SYNC_CLIENT, 1),
        (shlex.join([sys.executable, "-c", CELERY]), 1),
        (shlex.join([sys.executable, "-c", CHANNELS]), 1),
        (f"{MAJULA} status", 3),
        (f"{MAJULA} status --run-dir {Path(socket).parent}", 3),
        (f"{MAJULA} status --address unix:{socket}", 3),
        (f"{MAJULA} pub --node home topic 1", 3),
    ]
    machine.run("majula store create celery")
    for command, code in commands:
        said = as_service(machine, command, *sandbox, code=code)
        assert "PrivateTmp=true" in said
        assert "majula restart" not in said
        setting = re.findall(r"add `(.*?)` to the unit", said)[-1]
        as_service(machine, command, *sandbox, setting)
    machine.run("majula store remove celery --delete --force")
    assert "majula up" not in as_service(machine, f"{MAJULA} status", *sandbox, code=3)

    strict = ("Group=messagebus", "ProtectHome=tmpfs", "ProtectSystem=strict", "ProcSubset=pid", "Environment=TMPDIR=/var/tmp")
    assert setting in as_service(machine, SYNC_CLIENT, *sandbox, *strict, code=1)
    assert "reached home" in as_service(machine, SYNC_CLIENT, *sandbox, *strict, setting)


def test_service_of_root_finds_the_node_of_the_systems_unit_in_spite_of_a_private_tmp(machine: Machine) -> None:
    assert "reached vps" in as_service(machine, SYNC_CLIENT, "PrivateTmp=true")


def test_service_of_a_dynamic_user_is_told_to_give_an_address_and_a_token(machine: Machine) -> None:
    assert "MAJULA_ADDRESS and MAJULA_TOKEN" in as_service(machine, SYNC_CLIENT, "DynamicUser=true", code=1)
    token = json.loads(machine.run(f"{AT_HOME} token create --scope 'publish:>' --json", user=USER))["secret"]
    variables = f"Environment=MAJULA_ADDRESS=ws://127.0.0.1:18081 MAJULA_TOKEN={token}"
    assert "reached home" in as_service(machine, SYNC_CLIENT, "DynamicUser=true", variables)


def test_node_is_not_moved_into_a_unit_that_would_end_with_the_login(machine: Machine) -> None:
    pid = status(machine)["pid"]
    assert f"sudo loginctl enable-linger {UID}" in machine.run(f"{SSH} {AT_HOME} up --service")
    assert status(machine)["pid"] == pid


def test_up_service_over_majula_ssh_moves_the_node_into_the_unit_of_the_users_manager(machine: Machine) -> None:
    machine.run(f"loginctl enable-linger {UID}")
    pid = status(machine)["pid"]
    said = machine.run(f"{SSH} {AT_HOME} up --service", code=255)  # the node has ended the login
    assert "restarting" in said and "warning" not in said
    await_unit(machine, former_pid=pid)
    assert (machine.root / USER_UNIT).exists()


def test_lines_of_the_guide_let_a_service_with_a_private_tmp_start_before_the_node_at_a_boot(machine: Machine) -> None:
    settings, folder = section("docs/guides/web-services.md", "Run under systemd")
    said = as_service(machine, SYNC_CLIENT, f"User={USER}", "PrivateTmp=true", code=1)
    assert f"`{folder.text.splitlines()[-1]}`" in said
    machine.run("mkdir -p /etc/tmpfiles.d && cat > /etc/tmpfiles.d/majula.conf", given=folder.text)
    lines = replaced(settings.text, {"User=ada": f"User={USER}"})
    add_unit(machine, "web", f"Type=exec\nBindReadOnlyPaths={OWN_PROGRAMS}\nExecStart=sleep infinity\n{lines}")
    machine.halt()
    machine.boot()
    await_login(machine)
    pid = machine.run("systemctl show web -P MainPID").strip()
    within_service = f"nsenter --target {pid} --mount --setuid {UID} --setgid {UID} {SYNC_CLIENT}"
    assert "reached home" in machine.run(within_service)
    machine.run(f"{AT_HOME} down && {AT_HOME} up", user=USER)
    assert "reached home" in machine.run(within_service)
    machine.run("systemctl disable --now web && rm /etc/tmpfiles.d/majula.conf")


def test_node_starts_outside_its_unit_if_the_unit_fails(machine: Machine) -> None:
    unit = machine.root / USER_UNIT
    text = unit.read_text()
    unit.write_text(text.replace("[Service]\n", "[Service]\nExecStartPre=/bin/false\n"))
    machine.run(f"{SYSTEMCTL} daemon-reload", user=USER)
    assert "home runs again, but outside its unit" in machine.run(f"{AT_HOME} restart", user=USER, code=1)
    await_login(machine)
    unit.write_text(text)


def test_both_nodes_link_after_a_reboot_with_taken_ports(machine: Machine) -> None:
    machine.run("majula expose 22 --to home")
    machine.run(f"{AT_HOME} tunnels add {TUNNEL_PORT} vps:22", user=USER)
    sockets = "".join(f"ListenStream=127.0.0.1:{port}\n" for port in (TUNNEL_PORT, 18081))
    (machine.root / "etc/systemd/system/other.socket").write_text(f"[Socket]\n{sockets}[Install]\nWantedBy=sockets.target\n")
    (machine.root / "etc/systemd/system/other.service").write_text("[Service]\nExecStart=/bin/false\n")
    machine.run("systemctl enable other.socket")
    machine.halt()
    machine.boot()
    await_login(machine)
    problem = status(machine)["problem"]
    assert f":{TUNNEL_PORT}" in problem and ":18081" in problem
    machine.run("systemctl disable --now other.socket")
    block_until(lambda: not status(machine)["problem"])


def test_both_nodes_link_after_a_reboot_with_a_full_disk(machine: Machine) -> None:
    def epochs() -> set[int]:
        return {line["boot_epoch"] for line in json.loads(machine.run("majula nodes --json"))["nodes"]}

    await_login(machine)
    before = epochs()
    machine.halt()
    with machine.full_disk():
        machine.boot()
        await_login(machine)
        assert len(epochs() - before) == 2
        assert "is full" in status(machine)["problem"]
        assert "home is down" in machine.run(f"{AT_HOME} down", user=USER)
        assert "home is linked to vps" in machine.run(f"{AT_HOME} up", user=USER)


def test_down_disable_removes_the_units_also_over_majula_ssh(machine: Machine) -> None:
    assert "starts another file" in machine.run("majula down --disable", user=USER, code=64)
    await_login(machine)
    # The node resets this login right after the command's line, which may not have reached the terminal by then.
    machine.run(f"{SSH} '{AT_HOME} down --disable --yes > said'", code=255)
    assert "is removed" in (machine.root / f"home/{USER}/said").read_text()
    assert "is removed" in machine.run("majula down --disable")
    for user, systemctl in ((USER, SYSTEMCTL), ("root", "systemctl")):
        assert machine.run(f"{systemctl} show majula -P LoadState", user=user).strip() == "not-found"
    assert not [path for folder in ("etc", "home") for path in (machine.root / folder).rglob("majula.service")]


def test_service_is_told_how_to_reach_a_node_that_was_started_in_a_login(machine: Machine) -> None:
    block_until(lambda: machine.succeeds(f"{AT_HOME} down", user=USER))
    machine.run(f"cd && {MAJULA} init --node-id own && echo 'processes: single' >> majula.yaml", user=USER)
    start = f"systemd-run --user --unit own --service-type notify {MAJULA} node run /home/{USER}/majula.yaml"
    machine.run(f"XDG_RUNTIME_DIR=/run/user/{UID} {start}", user=USER)
    try:
        said = as_service(machine, SYNC_CLIENT, f"User={USER}", code=1)
        (variable,) = re.findall(r"set (XDG_RUNTIME_DIR=[^,]*)", said)
        unit = (f"User={USER}", f"Environment={variable}")
        assert "reached own" in as_service(machine, SYNC_CLIENT, *unit)

        # ProtectHome=true has this effect. It would also hide a Python that lies in a home directory.
        assert "ProtectHome" in as_service(machine, SYNC_CLIENT, *unit, "InaccessiblePaths=/run/user", code=1)
        said = as_service(machine, SYNC_CLIENT, *unit, "ProtectHome=tmpfs", code=1)
        (setting,) = re.findall(r"set (ProtectHome=[^.]*)", said)
        assert "reached own" in as_service(machine, SYNC_CLIENT, *unit, setting)
    finally:
        machine.run(f"{SYSTEMCTL} stop own", user=USER)


def test_node_starts_if_its_folder_in_tmp_belongs_to_another_user(machine: Machine) -> None:
    block_until(lambda: machine.succeeds(f"{AT_HOME} down", user=USER))
    machine.run(f"rm -rf /tmp/majula-{UID} && mkdir -m 700 /tmp/majula-{UID}")
    machine.run(f"{AT_HOME} up", user=USER)
    assert status(machine)["run_dir"].startswith("/dev/shm/")
