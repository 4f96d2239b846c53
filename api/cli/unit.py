"""The systemd unit that `majula node unit` prints. docs/guides/operations.md explains its lines."""

from __future__ import annotations

import re
from pathlib import Path

import click

_USER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,30}")

# The colon of ExecStart turns the expansion of `$` off. WorkingDirectory takes no quotes; its slash keeps a space at the end.
# Not ProtectSystem=strict, ProtectHome or PrivateTmp: shared folders, Raft groups and sockets may lie anywhere, and the
# configuration changes without the unit.
_UNIT = """\
[Unit]
Description=Majula node
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Type=notify
User={user}
WorkingDirectory={folder}/
RuntimeDirectory=majula
Environment=XDG_RUNTIME_DIR=/run/majula
ExecStart=":{python}" -P -m majula.runner "{config}"
ExecReload=/bin/sh -c "kill -HUP ${{MAINPID}}"
KillMode=mixed
TimeoutStopSec=30
OOMPolicy=continue
Restart=on-failure
RestartSec=2
RestartPreventExitStatus=64 71 75 78
LimitNOFILE=65536
AmbientCapabilities=CAP_NET_BIND_SERVICE
NoNewPrivileges=yes
ProtectSystem=full
ReadWritePaths="{folder}"

[Install]
WantedBy=multi-user.target
"""


def unit_text(python: Path, config: Path, user: str) -> str:
    """The unit for an interpreter and a node's file, both absolute.

    Raises:
        click.UsageError: a unit cannot name the user or a path.
    """
    if not _USER.fullmatch(user):
        raise click.UsageError(f"--user: expected up to 31 letters, digits and ._-, got {user!r}")
    return _UNIT.format(user=user, python=_escaped(python), config=_escaped(config), folder=_escaped(config.parent))


def _escaped(path: Path) -> str:
    text = str(path)
    if not text.isprintable() or set(text) & set("\"'\\"):  # systemd refuses these in a program's path, escaped or not
        raise click.UsageError(f"a unit cannot name {text!r}: use a path without quotes, backslashes and control characters")
    return text.replace("%", "%%")
