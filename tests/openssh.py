"""OpenSSH's server for the account of this process, and a client that trusts it."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

SSH = shutil.which("ssh") or ""
SSHD = shutil.which("sshd") or shutil.which("sshd", path="/usr/sbin") or ""

_HOST = "host"


def make_key(path: Path) -> str:
    """Make a pair of keys. Returns the public one, as `TYPE BASE64`."""
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", str(path)], check=True)
    return Path(f"{path}.pub").read_text().strip()


def configure(folder: Path, port: int, more: Mapping[str, str] | None = None) -> tuple[Path, Path]:
    """Make keys, and the files for `sshd -D -e -f` and `ssh -F`. The client knows the server at every port that leads to it.

    Args:
        port: of 127.0.0.1, where the server listens.
        more: further settings of the server.
    """
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)  # root's server wants it; only the service of the system makes it
    for name in (_HOST, "user"):
        make_key(folder / name)
    (folder / "known").write_text(f"{_HOST} {(folder / 'host.pub').read_text()}")
    server = {
        "AuthorizedKeysFile": folder / "user.pub",
        "HostKey": folder / _HOST,
        "ListenAddress": f"127.0.0.1:{port}",
        "PasswordAuthentication": "no",
        "PidFile": "none",
        "StrictModes": "no",
        "UsePAM": "no",
        **(more or {}),
    }
    client = {
        "BatchMode": "yes",
        "HostKeyAlias": _HOST,
        "IdentitiesOnly": "yes",
        "IdentityFile": folder / "user",
        "UserKnownHostsFile": folder / "known",
    }
    return _write(folder / "sshd", server), _write(folder / "ssh", client)


def _write(path: Path, settings: Mapping[str, object]) -> Path:
    path.write_text("".join(f"{name} {value}\n" for name, value in settings.items()))
    return path
