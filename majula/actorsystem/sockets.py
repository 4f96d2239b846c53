"""Get listening sockets from the runner, by name.

The request maps each name to an *obstacle*: why the actor cannot serve that socket now, such as a missing certificate, or an
empty text. The runner closes a socket with an obstacle, and tries to open the others.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping

import msgspec

MAX_SOCKETS = 64
"""Maximum number of names in a request; the kernel passes up to 253 descriptors in a message."""
RETRY_S = 1.0
"""The pause between two requests for a closed socket."""
_REASON_BYTES = 1_000


class Answer(msgspec.Struct, frozen=True):
    """The runner's answer to a request for sockets.

    closed: why there is no socket, by name. refusal: why the whole request is refused; empty: it is not.
    """

    closed: dict[str, str] = {}
    refusal: str = ""


lenders: dict[str, Callable[[dict[str, str]], tuple[Answer, list[socket.socket]]]] = {}
"""What answers requests if the runner is in this process, by its run directory."""


class Taken(dict[str, socket.socket]):
    """The open sockets by name. closed: for each of the others a sentence with role, address and cause."""

    def __init__(self, sockets: Mapping[str, socket.socket], closed: dict[str, str]) -> None:
        super().__init__(sockets)
        self.closed = closed


class SocketsRefused(OSError):
    """The main process refuses to pass these sockets; the text has the reason."""


def answer_to(
    obstacles: dict[str, str], sockets: Mapping[str, socket.socket], prepare: Callable[[Mapping[str, str]], Mapping[str, str]]
) -> tuple[Answer, list[socket.socket]]:
    """The runner's answer to a request, and the open sockets in its order.

    Args:
        sockets: all listening sockets, by name.
        prepare: opens and closes sockets by the obstacles. Returns why the closed ones are closed, by name.
    """
    if not 0 < len(obstacles) <= MAX_SOCKETS:
        return Answer(refusal=f"expected 1 to {MAX_SOCKETS} names"), []
    closed = {name: fitted(reason) for name, reason in prepare(obstacles).items()}
    opened = [name for name in obstacles if name not in closed]
    if unknown := [name for name in opened if name not in sockets]:
        return Answer(refusal=f"no such socket: {', '.join(unknown)[:200]}"), []
    return Answer(closed), [sockets[name] for name in opened]


def fitted(reason: str) -> str:
    """The reason as it fits into a packet. The name of a file may have bytes that are not UTF-8."""
    return reason.encode(errors="backslashreplace")[:_REASON_BYTES].decode(errors="ignore")


async def take_sockets(
    run_dir: str, names: Collection[str], *, obstacles: Mapping[str, str] | None = None, timeout_s: float = 5.0
) -> Taken:
    """Take those of these listening sockets that can be opened, non-blocking.

    The main process keeps copies, so no connection is refused in a restart.

    Args:
        run_dir: the node's run directory.
        names: at most 64, from `ChildSpec.sockets`.
        obstacles: why the actor cannot serve a socket now, by name. Such a socket is closed.
        timeout_s: seconds for the whole exchange.
    Raises:
        SocketsRefused: no such socket, or another user serves the run directory.
        OSError: no process serves it, or there was no answer in time.
    """
    if not names:
        return Taken({}, {})
    if len(names) > MAX_SOCKETS:
        raise SocketsRefused(f"{len(names)} sockets requested, more than the limit of {MAX_SOCKETS}")
    request = {name: fitted((obstacles or {}).get(name, "")) for name in names}
    if lender := lenders.get(run_dir):
        answer, own = lender(request)
        taken = [found.dup() for found in own]
    else:
        from majula.actorsystem.forked.passed_sockets import ask_main_process  # noqa: PLC0415 - only on Linux

        answer, taken = await ask_main_process(run_dir, request, timeout_s)
    opened = [name for name in names if name not in answer.closed]
    if answer.refusal or len(taken) != len(opened):
        for found in taken:
            found.close()
        raise SocketsRefused(answer.refusal or "this process has no descriptor left")
    for found in taken:
        found.setblocking(False)
        found.set_inheritable(False)
    return Taken(dict(zip(opened, taken, strict=True)), answer.closed)


async def late_sockets(
    run_dir: str, closed: Collection[str], obstacles: Callable[[], Awaitable[Mapping[str, str]]] | None = None
) -> AsyncIterator[Taken]:
    """Ask for closed sockets until all are open, and yield each answer. obstacles: returns those of `take_sockets`."""
    while closed:
        await asyncio.sleep(RETRY_S)
        present = await obstacles() if obstacles else None
        try:
            taken = await take_sockets(run_dir, closed, obstacles=present)
        except OSError:  # the main process is stalled, or is removing this actor; the open sockets must not suffer
            continue
        closed = taken.closed
        yield taken
