"""What proxies need besides Majula: nginx, and certbot's library for automatic certificates. Every function blocks."""

from __future__ import annotations

import importlib.util
import shutil
from typing import Final

from majula.system.extras import advice_to_install

NO_NGINX: Final = (
    "there is no nginx on this machine: install the package nginx-light, or nginx. If that starts an nginx of its own, as on"
    " Debian: `sudo systemctl disable --now nginx`"
)


def find_nginx() -> str | None:
    """The path of the program; None: it is not installed."""
    return shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin:/usr/local/sbin")


def find_obstacle() -> str:
    """Why this installation can order no certificate; empty: it can."""
    importlib.invalidate_caches()  # the library may have been installed since the last look
    if importlib.util.find_spec("acme") is None:
        import cryptography  # noqa: PLC0415 - a node without channels does not load it

        # The newest pyOpenSSL would otherwise replace the library that this node has loaded.
        pinned = f"cryptography=={cryptography.__version__}"
        return f"automatic HTTPS needs the extra `acme`: {advice_to_install('acme', pinned)}"
    return ""


def missing_programs(*, has_acme: bool) -> list[str]:
    """A sentence for each program that the proxy needs and lacks."""
    return list(filter(None, ("" if find_nginx() else NO_NGINX, find_obstacle() if has_acme else "")))
