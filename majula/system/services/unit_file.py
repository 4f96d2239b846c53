"""The text of the unit, for `majula up --service` and `majula node unit`. docs/reference/operations.md explains its lines."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

import msgspec

from majula.system.services.shared import Refused

_USER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,30}")

# The colon of ExecStart turns the expansion of `$` off. WorkingDirectory takes no quotes; its slash keeps a space at the end.
# Not ProtectSystem=strict, ProtectHome or PrivateTmp: shared folders, Raft groups and sockets may lie anywhere, and the
# configuration changes without the unit.
# %N is the unit's name: systemd removes a RuntimeDirectory when its unit stops, so two units must not share one.
# The watchdog's usual SIGABRT would leave a core dump with the node's secrets.
_UNIT = """\
[Unit]
Description=Majula node
Wants=network-online.target
After=network-online.target
RequiresMountsFor={mounts}
StartLimitIntervalSec=0

[Service]
Type=notify
User={user}
WorkingDirectory={folder}/
RuntimeDirectory=%N
Environment=XDG_RUNTIME_DIR=/run/%N
{run_root}ExecStart=":{python}" -P -m majula.runner "{config}"
ExecReload=/bin/sh -c "kill -HUP ${{MAINPID}}"
KillMode=mixed
TimeoutStopSec=30
WatchdogSec=60
WatchdogSignal=SIGKILL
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

# A user's manager knows no targets of the system, and cannot change rights or mounts. Without XDG_RUNTIME_DIR the sockets are
# where every command finds them, also from cron.
_SYSTEM_ONLY = re.compile(
    r"^(Wants|After|RequiresMountsFor|User|RuntimeDirectory|AmbientCapabilities|ProtectSystem|ReadWritePaths)=.*\n", re.MULTILINE
)
_USER_UNIT = (
    _SYSTEM_ONLY.sub("", _UNIT)
    .replace("Environment=XDG_RUNTIME_DIR=/run/%N", "UnsetEnvironment=XDG_RUNTIME_DIR")
    .replace("multi-user.target", "default.target")
)
_INTERPRETER = re.compile(r'(?<=^ExecStart=":)[^"]+(?=" -P )', re.MULTILINE)


class _Group(msgspec.Struct):
    dbpath: str | None = None


class _Stored(msgspec.Struct):
    """The keys of a node's file that name directories with its data."""

    data_dir: str | None = None
    raft: tuple[_Group, ...] | None = None


def unit_text(python: Path, config: Path, user: str | None, *, run_root: str = "") -> str:
    """The unit for an interpreter and a node's file, both absolute.

    Args:
        user: who runs the node; None: it is a unit for a user's own manager.
        run_root: MAJULA_RUN_ROOT of the node; empty: not set.
    Raises:
        Refused: a unit cannot name the user or a path.
    """
    if user is not None and not _USER.fullmatch(user):
        raise Refused(f"--user: expected up to 31 letters, digits and ._-, got {user!r}")
    needed = [python.parent, config.parent, *(config.parent / name for name in _data_directories(config))]
    mounts = " ".join(dict.fromkeys(f'"{_escaped(Path(os.path.realpath(path)))}"' for path in needed))
    return (_USER_UNIT if user is None else _UNIT).format(
        user=user,
        python=_escaped(python),
        config=_escaped(config),
        folder=_escaped(config.parent),
        mounts=mounts,
        run_root=f'Environment="MAJULA_RUN_ROOT={_escaped(Path(run_root))}"\n' if run_root else "",
    )


def runs_file(unit: str, config: Path) -> bool:
    """Whether the text of a unit starts the node of this file."""
    return f'majula.runner "{config}"'.replace("%", "%%") in unit


def interpreter_of(unit: str) -> Path | None:
    """The Python that a unit starts; None: the operator has written another command."""
    found = _INTERPRETER.search(unit)
    return Path(found[0].replace("%%", "%")) if found else None


def with_interpreter(unit: str, python: Path) -> str:
    """The unit with another Python. What the operator has changed stays."""
    former = interpreter_of(unit)
    if former is None or former == python:
        return unit
    old_mount, new_mount = (f'RequiresMountsFor="{_escaped(path.parent.resolve())}"' for path in (former, python))
    return _INTERPRETER.sub(lambda _: _escaped(python), unit).replace(old_mount, new_mount)


def _data_directories(config: Path) -> list[str]:
    """Where the node stores. If it started before their disks are mounted, it would start empty."""
    import yaml  # noqa: PLC0415  # few commands write a unit

    try:
        # Not by the node's reader, which needs the secrets that only the service has.
        stored = msgspec.convert(yaml.safe_load(config.read_bytes()) or {}, _Stored)
    except OSError, ValueError, yaml.YAMLError:
        print(f"warning: {config} is unreadable or invalid; add its data_dir and dbpaths to RequiresMountsFor", file=sys.stderr)
        return []
    return [stored.data_dir or "majula-data", *(group.dbpath for group in stored.raft or () if group.dbpath)]


def _escaped(path: Path) -> str:
    text = str(path)
    if not text.isprintable() or set(text) & set("\"'\\"):  # systemd refuses these in a program's path, escaped or not
        raise Refused(f"a unit cannot name {text!r}: use a path without quotes, backslashes and control characters")
    return text.replace("%", "%%")
