"""Majula: programs and devices on many machines talk through one mesh of nodes.

Read `ARCHITECTURE.md` first: it shows the actors, the layers and the path of a message. A program begins with `majula.connect`.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from majula.api import sync
    from majula.api.sdk import (
        Call,
        Client,
        Consumer,
        Duty,
        Follower,
        GiveUp,
        History,
        IncomingCall,
        LogMessage,
        Message,
        NewMessage,
        PrivateMessage,
        RaftGroup,
        Retry,
        RetryLater,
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
    from majula.wire.users import decode_user, encode_user, user_of

__version__ = "0.7.0"

__all__ = [
    "Call",
    "CallRefused",
    "Client",
    "Consumer",
    "Duty",
    "Follower",
    "GiveUp",
    "History",
    "IncomingCall",
    "LogMessage",
    "MajulaError",
    "Message",
    "NewMessage",
    "PrivateMessage",
    "RaftGroup",
    "Retry",
    "RetryLater",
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
    "decode_user",
    "encode_user",
    "run",
    "sync",
    "user_of",
]

_HOMES = {name: "majula.api.sdk" for name in __all__ if name not in ("__version__", "sync")}
_HOMES |= dict.fromkeys(("CallRefused", "MajulaError"), "majula.errors")
_HOMES |= dict.fromkeys(("decode_user", "encode_user", "user_of"), "majula.wire.users")


class _FolderFinder:
    """Finds the folders `actors` and `api` of a clone in which git has written the links to them as text files, as on Windows."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in ("majula.actors", "majula.api"):
            return None
        return PathFinder.find_spec(name, [__path__[0].removesuffix("majula")])


if PathFinder.find_spec("majula.api", __path__) is None:
    sys.meta_path.insert(0, _FolderFinder())  # before the hook of an editable installation, which may be of another clone


def __getattr__(name: str) -> Any:
    """Import a public name at its first use: every process of a node imports this package, few of them are clients."""
    if name in ("otel", "sync"):
        return import_module(f"majula.{name}")
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module 'majula' has no attribute {name!r}")
    return getattr(import_module(home), name)


def __dir__() -> list[str]:
    return sorted(__all__)
