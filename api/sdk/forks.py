"""A process that is forked from a program leaves the connections of its parent alone.

The child inherits the sockets and, with asyncio's own event loop, the epoll that watches them. If it closed or read a socket, it
would cut off its parent. So each of them is replaced before the child runs anything else.
"""

from __future__ import annotations

import asyncio
import os
import socket
from typing import Any, Protocol
from weakref import WeakSet

from majula.system.process import on_fork
from majula.system.sockets import allow_late_options, separate_loop


class Owner(Protocol):
    """Something that holds a connection."""

    def abandon(self) -> None:
        """This is a forked child: let go of the connection without reading, writing or closing anything."""


_owners: WeakSet[Owner] = WeakSet()
_loops: WeakSet[asyncio.AbstractEventLoop] = WeakSet()


def register(owner: Owner, loop: asyncio.AbstractEventLoop | None = None) -> None:
    """Call `abandon` of this object in every child process that is forked as long as it lives, and separate its loop from the
    parent's."""
    _owners.add(owner)
    if loop is not None:
        _loops.add(loop)


def replace_sockets(*descriptors: int) -> None:
    """Put a dead socket in the place of each descriptor."""
    dead, other = socket.socketpair()
    other.close()
    for descriptor in descriptors:
        if descriptor >= 0:
            os.dup2(dead.fileno(), descriptor, inheritable=False)
    dead.close()


class Sockets:
    """Makes the sockets of a library that keeps them to itself. `make` is what aiohttp calls a socket factory."""

    def __init__(self) -> None:
        self._made: WeakSet[socket.socket] = WeakSet()
        register(self)

    def make(self, address: tuple[Any, ...]) -> socket.socket:
        """A socket for an entry of `getaddrinfo`."""
        family, kind, protocol, *_ = address
        made = socket.socket(family, kind, protocol)
        allow_late_options(made)
        self._made.add(made)
        return made

    def abandon(self) -> None:
        replace_sockets(*[made.fileno() for made in self._made])


def _forked() -> None:
    for owner in list(_owners):
        owner.abandon()
    for loop in list(_loops):
        if not loop.is_closed():  # else its descriptors may be others by now
            separate_loop(loop)
    _owners.clear()
    _loops.clear()


on_fork(after_in_child=_forked)
