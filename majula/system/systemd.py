"""What a service tells systemd (sd_notify(3)). It imports next to nothing, for the watchdog."""

import os
import sys


def notify(state: str) -> None:
    """Send a line, if systemd has started this process. It never waits. Raises OSError."""
    notify_at(os.environ.get("NOTIFY_SOCKET", ""), state)


def notify_at(address: str, state: str) -> None:
    """Send lines to the socket that NOTIFY_SOCKET has named, unless the address is empty. It never waits. Raises OSError."""
    if sys.platform == "linux" and address:
        import socket  # noqa: PLC0415 - see above

        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender:
            sender.sendto(state.encode(), "\0" + address[1:] if address.startswith("@") else address)


def watchdog_s() -> float:
    """Return the `WatchdogSec` of this process's unit (sd_watchdog_enabled(3)), or 0 if it has none."""
    timeout_us = os.environ.get("WATCHDOG_USEC", "")
    if is_another_watched() or not timeout_us.isdecimal():
        return 0.0
    return int(timeout_us) / 1e6


def is_another_watched() -> bool:
    """Whether the variables of the watchdog are meant for another process, from which this one has inherited them."""
    return os.environ.get("WATCHDOG_PID") not in (None, str(os.getpid()))
