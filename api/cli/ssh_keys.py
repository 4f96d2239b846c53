"""The name under which ssh stores the host key of a node's port.

As in OpenSSH, it is `home` for port 22 and `[home]:2222` for another one. But Majula 0.2 stored the key of any port as `home`.
ssh accepts such a key at every port; if that port's key changes, however, ssh takes it for a new host and raises no alarm. So the
first login copies the key to the name of its port.
"""

from __future__ import annotations

import asyncio
import hmac
import os
import re
from base64 import b64encode
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

import click

from majula.system.sockets.ssh import find_program

DEFAULT_PORT = "22"

_COPIED = "copied-by-majula"
"""The comment of a copied key. It tells that the key's port is known, also where names are hashed."""

_SPACE_BEFORE_PATH = re.compile(r" (?=[/~]|[A-Za-z]:[/\\]|__PROGRAMDATA__)")

Scan = Callable[[str], Awaitable[set[str]]]
"""The keys that the server at a port presents, each as `TYPE BASE64`."""


def name_of_port(host: str, port: str) -> str:
    """The name of this port in `known_hosts`."""
    return host if port == DEFAULT_PORT else f"[{host}]:{port}"


async def choose_name(host: str, port: str, settings: Mapping[str, str], scan: Scan) -> str:
    """The name with whose keys ssh must compare that of this port. settings: what `ssh -G` prints."""
    own_name = name_of_port(host, port)
    if own_name == host:
        return host
    user_files = _paths(settings.get("userknownhostsfile", ""))
    files = _readable([*user_files, *_paths(settings.get("globalknownhostsfile", ""))])
    if _keys(await _lines_for(own_name, files)):
        return own_name
    lines = await _lines_for(host, files)
    stored = _keys(lines)
    if not stored:
        return own_name
    presented = await scan(port)
    if not presented or any(line.startswith("@revoked") for line in lines):
        return host
    if same := stored & presented:
        is_hashed = settings.get("hashknownhosts") == "yes" or any(line.startswith("|") for line in lines)
        is_copied = bool(user_files) and _copy(same, _hashed(own_name) if is_hashed else own_name, user_files[0])
        return own_name if is_copied else host
    if _was_copied(stored, files) or stored & await scan(DEFAULT_PORT):
        return own_name  # the stored key is another port's, so this one is new
    click.echo(
        f"The key that is stored for {host} is not that of port {port}, and was not found at port {DEFAULT_PORT}."
        " If it belongs to a third port, log in there once. Otherwise it has changed.",
        err=True,
    )
    return host


async def scan_keys(address: str) -> set[str]:
    """The keys that the ssh server at `host:port` presents. They are not proven: only compare them with stored ones."""
    host, _, port = address.rpartition(":")
    return _keys(await _output("ssh-keyscan", "-p", port, host))


def _paths(setting: str) -> list[Path]:
    """The paths in a setting. `ssh -G` joins paths by spaces, and does not quote those within a path."""
    paths = _SPACE_BEFORE_PATH.split(setting)
    return [Path(os.path.expanduser(path)) for path in paths if path not in ("", "none")]


def _readable(paths: list[Path]) -> list[Path]:
    return [path for path in paths if os.path.isfile(path) and os.access(path, os.R_OK)]


async def _lines_for(name: str, files: list[Path]) -> list[str]:
    lines = []
    for file in files:
        lines += await _output("ssh-keygen", "-F", name, "-f", str(file))
    return lines


async def _output(name: str, *arguments: str) -> list[str]:
    """The lines that a program of OpenSSH prints; none if it is not installed."""
    unused = asyncio.subprocess.DEVNULL
    if (program := find_program(name)) is None:
        return []
    process = await asyncio.create_subprocess_exec(
        program, *arguments, stdin=unused, stdout=asyncio.subprocess.PIPE, stderr=unused
    )
    printed, _ = await process.communicate()
    return printed.decode(errors="replace").splitlines()


def _keys(lines: list[str]) -> set[str]:
    """`TYPE BASE64` of these lines of `known_hosts`, without comments, authorities and revoked keys."""
    return {" ".join(line.split()[1:3]) for line in lines if not line.startswith(("#", "@"))}


def _hashed(name: str) -> str:
    """The name as `HashKnownHosts` writes it. `ssh-keygen -H` would hash all other names of the file too."""
    salt = os.urandom(20)
    return f"|1|{b64encode(salt).decode()}|{b64encode(hmac.digest(salt, name.encode(), 'sha1')).decode()}"


def _copy(keys: set[str], name: str, path: Path) -> bool:
    """Store the keys under this name. Returns whether the file has taken them."""
    lines = "".join(f"{name} {key} {_COPIED}\n" for key in sorted(keys))
    try:
        with path.open("a+b") as file:
            file.seek(max(0, file.tell() - 1))
            is_line_open = file.read() not in (b"", b"\n")
            file.write((f"\n{lines}" if is_line_open else lines).encode())
    except OSError:
        return False
    return path.is_file()  # not /dev/null


def _was_copied(keys: set[str], files: list[Path]) -> bool:
    known_hosts = "\n".join(file.read_text(errors="replace") for file in files)
    return any(f"{key} {_COPIED}" in known_hosts for key in keys)
