"""How the user adds an extra to this installation.

The command names the extra's own packages, never Majula: a package of that name in a registry is somebody else's. So it needs
neither the clone nor the URL that Majula came from, and it replaces no code of Majula below a running node.
"""

from __future__ import annotations

import sys
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Final, Literal

from majula.system.terminal import command_line

Extra = Literal["acme", "celery", "channels", "nats", "otel"]

REQUIREMENTS: Final[dict[Extra, list[str]]] = {
    "acme": ["acme>=5", "josepy>=2.1", "requests>=2.31,<3", "urllib3>=2.0.2,<3"],
    "celery": ["celery>=5.7,<6", "kombu>=5.7,<6"],
    "channels": ["channels>=4.2.2"],
    "nats": ["nats-py[nkeys]>=2.17,<2.18"],
    "otel": ["opentelemetry-api>=1.30"],
}
"""The packages of each extra, as in `pyproject.toml`; a test compares.

The installed metadata of a clone would be out of date after `git pull`.
"""


def advice_to_install(extra: Extra, *pinned: str) -> str:
    """The next step for an error, beginning with "run". It reads files.

    Args:
        pinned: further requirements, which keep installed packages at their versions.
    """
    environment = Path(sys.prefix)
    advice = f"run `{command_line([*_installer(environment), *REQUIREMENTS[extra], *pinned])}`"
    if (environment / "uv-receipt.toml").exists():
        return f"{advice} (an update removes it, unless `uv tool install` names the extra)"
    return advice


def _installer(environment: Path) -> list[str]:
    """The words that install into this environment, whether or not the user's shell has activated it."""
    if (environment / "pipx_metadata.json").exists():
        return ["pipx", "runpip", environment.name, "install"]  # `inject` would resolve each requirement alone
    if PathFinder.find_spec("pip") is not None:  # if the hook of setuptools is asked for pip, `import setuptools` fails later
        return [sys.executable, "-m", "pip", "install"]
    if _is_made_by_uv(environment):
        return ["uv", "pip", "install", "--python", sys.executable]
    return ["pip", "--python", sys.executable, "install"]


def _is_made_by_uv(environment: Path) -> bool:
    try:
        return b"\nuv = " in (environment / "pyvenv.cfg").read_bytes()
    except OSError:
        return False
