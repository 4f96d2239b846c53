"""Majula: programs and devices on many machines talk through one mesh of nodes.

Read `ARCHITECTURE.md` first: it names the packages, the actors and the path of a message. A program begins with `majula.connect`.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from majula.api import sync
    from majula.api.sdk import (
        Call,
        Client,
        Consumer,
        Duty,
        IncomingCall,
        Message,
        NewMessage,
        PrivateMessage,
        RaftGroup,
        Retry,
        State,
        Statistics,
        Step,
        Store,
        StoredMessage,
        Subscription,
        Transfer,
        Trust,
        connect,
        current_call,
        run,
    )
    from majula.errors import CallRefused, MajulaError

__version__ = "0.3.0"

__all__ = [
    "Call",
    "CallRefused",
    "Client",
    "Consumer",
    "Duty",
    "IncomingCall",
    "MajulaError",
    "Message",
    "NewMessage",
    "PrivateMessage",
    "RaftGroup",
    "Retry",
    "State",
    "Statistics",
    "Step",
    "Store",
    "StoredMessage",
    "Subscription",
    "Transfer",
    "Trust",
    "__version__",
    "connect",
    "current_call",
    "run",
    "sync",
]

_HOMES = {name: "majula.api.sdk" for name in __all__ if name not in ("__version__", "sync")}
_HOMES |= dict.fromkeys(("CallRefused", "MajulaError"), "majula.errors")


def __getattr__(name: str) -> Any:
    """Loaded at first use: every process of a node imports this package, few of them are clients."""
    if name in ("otel", "sync"):
        return import_module(f"majula.{name}")
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module 'majula' has no attribute {name!r}")
    return getattr(import_module(home), name)


def __dir__() -> list[str]:
    return sorted(__all__)
