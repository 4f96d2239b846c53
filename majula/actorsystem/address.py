"""Names of actors within a run directory. A name is the file name of a socket, and the content of Thespian's `ActorAddress`.

No name is used twice in a run directory: the parent names a child by its own name and a counter, and each start of a system has a
new epoch. So if a connection is refused, that actor has ended for good, and no list of dead actors is necessary.
"""

from __future__ import annotations

import itertools
import os
import re
from typing import Final

from majula.actorsystem.frames import FrameError

ADMIN: Final = "admin"

_NAME: Final = re.compile(rb"[A-Za-z0-9][A-Za-z0-9.-]{0,63}")


def admin_name(port: int | None) -> str:
    """The admin's name. Only Thespian's test suite has several systems in one run directory; there each has a port."""
    return ADMIN if port is None else f"{ADMIN}-{port}"


class NameSource:
    """Names the children of one actor.

    Args:
        parent: its name.
        epoch: the number of the system's start in this run directory; only names of the admin's children contain it.
    """

    def __init__(self, parent: str, epoch: int = 1) -> None:
        if parent == ADMIN:
            self._prefix = "a" if epoch == 1 else f"e{epoch}a"
        elif parent.startswith(ADMIN):
            self._prefix = f"a{parent[len(ADMIN) + 1 :]}e{epoch}-"
        else:
            self._prefix = f"{parent}."
        self._count = 0

    def next(self) -> str:
        """A new name."""
        self._count += 1
        return f"{self._prefix}{self._count}"


def checked_name(said: memoryview) -> str:
    """The name in the HELLO of a peer, a file name in the run directory.

    Raises:
        FrameError: it is invalid.
    """
    text = bytes(said)
    if not _NAME.fullmatch(text):
        raise FrameError(f"{text[:40]!r} is not a valid name of an actor")
    return text.decode()


def split(address: str) -> tuple[str, int]:
    """The name of the process and the local id in an address, `a7#3` or `a7`."""
    name, _, local = address.partition("#")
    return name, int(local) if local else 0


_outsiders = itertools.count(1)


def outside_name() -> str:
    """A name for a process that is not an actor. Unique until the pid is reused."""
    return f"x{os.getpid()}.{next(_outsiders)}"
