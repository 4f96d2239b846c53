"""What a service tells systemd (sd_notify(3)). It imports next to nothing, for the watchdog."""

import os
import sys


def notify(state: str) -> None:
    """Send a line, if systemd has started this process. It never waits. Raises OSError."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if sys.platform == "linux" and address:
        import socket  # noqa: PLC0415 - see above

        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender:
            sender.sendto(state.encode(), "\0" + address[1:] if address.startswith("@") else address)


def watchdog_s() -> float:
    """The `WatchdogSec` of this process's unit (sd_watchdog_enabled(3)); 0: there is none."""
    timeout_us = os.environ.get("WATCHDOG_USEC", "")
    is_watched = os.environ.get("WATCHDOG_PID") in (None, str(os.getpid()))
    return int(timeout_us) / 1e6 if is_watched and timeout_us.isdecimal() else 0.0
