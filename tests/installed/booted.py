"""A machine with a real systemd, in namespaces of its own: its programs are this machine's, its disk is small and empty."""

from __future__ import annotations

import os
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

import majula
from tests import small_disk
from tests.crashes import STATE_LOG, read_line, unwatch_log, watch_log
from tests.waiting import TIMEOUT_S, block_until

USER, UID = "owner", 1000
_PATH = f"{Path(sys.executable).parent}:/usr/sbin:/usr/bin"
_BORROWED = sorted(
    {"/usr", sys.base_prefix, sys.prefix, str(Path(majula.__file__).parents[1]), *filter(os.path.isdir, sys.path[1:])}
)
OWN_PROGRAMS = " ".join(folder for folder in _BORROWED if folder != "/usr")
"""The folders of Python and of the checkout. A unit's sandbox must not hide them, although they may lie in /tmp or /home."""
_PAM = "account required pam_permit.so\nauth required pam_permit.so\nsession optional pam_systemd.so\n"
_FILES = {
    "etc/passwd": (
        "root:x:0:0::/root:/bin/sh\nmessagebus:x:100:100::/:/bin/false\nsshd:x:101:100::/:/bin/false\n"
        f"{USER}:x:{UID}:{UID}::/home/{USER}:/bin/sh\n"
    ),
    "etc/group": f"root:x:0:\ntty:x:5:\nmessagebus:x:100:\n{USER}:x:{UID}:\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
    "etc/hostname": "booted\n",
    "etc/pam.d/systemd-user": _PAM,
    "etc/pam.d/sshd": _PAM,
    # As systemd's own default: what a login has started ends with it.
    "etc/systemd/logind.conf": "[Login]\nKillUserProcesses=yes\nUserStopDelaySec=0\n",
}
_MASKED = ("getty.target", "ldconfig.service", "polkit.service", "systemd-firstboot.service", "systemd-sysusers.service")


class Machine:
    """root: its disk, as seen from outside."""

    def __init__(self, root: Path, group: Path) -> None:
        self.root = root
        self._group = group
        self._holder: subprocess.Popen[bytes] | None = None
        self._init = 0
        for folder in (
            "dev",
            "former",
            "proc",
            "root",
            "run",
            "sys",
            "tmp",
            "var",
            f"home/{USER}",
            "etc/systemd/system",
            "etc/pam.d",
        ):
            (root / folder).mkdir(parents=True)
        self._make_mount_points()
        for folder in (root, *root.rglob("*")):
            folder.chmod(0o755)
        (root / "tmp").chmod(0o1777)
        os.chown(root / "home" / USER, UID, UID)
        for name in ("bin", "lib", "lib64", "sbin"):
            (root / name).symlink_to(f"usr/{name}")
        # With an id this is no first boot, which would enable every unit.
        for name, text in (_FILES | {"etc/machine-id": f"{secrets.token_hex(16)}\n"}).items():
            (root / name).write_text(text)
            (root / name).chmod(0o644)
        for unit in _MASKED:
            (root / "etc/systemd/system" / unit).symlink_to("/dev/null")

    def _make_mount_points(self) -> None:
        subprocess.run(["mkdir", "-p", *(f"{self.root}{folder}" for folder in _BORROWED)], umask=0o022, check=True)

    def boot(self) -> None:
        self._group.mkdir()
        namespaces = ["unshare", "--mount", "--cgroup", "--pid", "--uts", "--ipc", "--net", "--fork", "--kill-child"]
        script = ["sh", str(Path(__file__).with_name("boot.sh")), str(self.root), *_BORROWED]
        enter = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self._group)]
        self._holder = holder = subprocess.Popen([*enter, *namespaces, *script], stdin=subprocess.DEVNULL, umask=0o022)

        def init() -> int:
            assert holder.poll() is None
            found = subprocess.run(["pgrep", "-x", "-P", str(holder.pid), "systemd"], capture_output=True, check=False).stdout
            return int(found or 0)

        self._init = block_until(init)
        block_until(lambda: self.succeeds("systemctl is-active multi-user.target"))

    def halt(self) -> None:
        if self._holder is not None:
            try:
                if self._init:
                    for line in self._run("journalctl --output=cat --all", "root", "").stdout.splitlines():
                        read_line(line)
                    os.kill(self._init, signal.SIGRTMIN + 4)  # power off
                    self._holder.wait(TIMEOUT_S)
            finally:
                self._holder.kill()
                self._holder.wait()
                self._holder, self._init = None, 0
                block_until(lambda: "populated 0" in (self._group / "cgroup.events").read_text())
                for folder, _, _ in os.walk(self._group, topdown=False):
                    os.rmdir(folder)

    def run(self, line: str, *, user: str = "root", given: str = "", code: int = 0) -> str:
        """What a line of the shell prints. It belongs to no login."""
        done = self._run(line, user, given)
        assert done.returncode == code, done.stdout
        return done.stdout

    def succeeds(self, line: str, *, user: str = "root") -> bool:
        return not self._run(line, user, "").returncode

    def _run(self, line: str, user: str, given: str) -> subprocess.CompletedProcess[str]:
        command = ["nsenter", "--target", str(self._init), "--all"]
        if user == USER:
            command += ["setpriv", f"--reuid={UID}", f"--regid={UID}", "--clear-groups"]
        command += ["env", "-i", f"PATH={_PATH}", f"HOME={f'/home/{USER}' if user == USER else '/root'}", "sh", "-c", line]
        return subprocess.run(command, input=given, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)

    @contextmanager
    def full_disk(self) -> Iterator[None]:
        """The halted machine has neither a block nor an inode left, also after its boot has emptied /tmp."""
        for old in (self.root / "tmp").iterdir():
            shutil.rmtree(old) if old.is_dir() else old.unlink()
        self._make_mount_points()  # the checkout may lie in /tmp
        (filler := self.root / "filler").mkdir()
        small_disk.fill(filler / "blocks")
        with suppress(OSError):
            for number in range(1 << 20):
                (filler / str(number)).touch()
        try:
            yield
        finally:
            shutil.rmtree(filler)


@contextmanager
def booted(folder: Path) -> Iterator[Machine]:
    """A running machine. Skips the test where there can be none."""
    if not os.path.exists("/usr/lib/systemd/user/dbus.socket"):
        pytest.skip("needs Debian's systemd, dbus and dbus-user-session")
    mount = next((line.split()[1] for line in Path("/proc/mounts").read_text().splitlines() if " cgroup2 " in line), "")
    own = Path(mount + Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip())
    if os.geteuid() or not mount or not os.access(own, os.W_OK):
        pytest.skip("needs root and a control group, to boot systemd")
    with small_disk.mounted(folder, kib=8 << 10) as root:
        subprocess.run(["mount", "-o", "remount,nr_inodes=2000", root], check=True)
        machine = Machine(root, own / f"majula-test-{secrets.token_hex(4)}")
        watch_log(log := root / "home" / USER / ".local/state" / STATE_LOG)
        try:
            machine.boot()
            yield machine
        finally:
            machine.halt()
            unwatch_log(log)
