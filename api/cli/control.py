"""The control socket of a node on this machine: it answers also while the gateways are dead."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from majula import roles
from majula.api import folders
from majula.api.local_sockets import (
    LOCK,
    find_sockets,
    holder_of,
    is_server,
    lock_holders,
    locks_of,
    preferred,
    run_dir_of_up,
    run_roots,
    without_servers,
)
from majula.api.node_status import ListenerLine, NodeStatus, read_status
from majula.api.unseen_nodes import check_unseen, why_hidden
from majula.errors import Conflict, MajulaError, NoSuchNode, Unavailable, from_code
from majula.system.files import quoted, user_id
from majula.system.process import KILL_COMMAND
from majula.system.sockets import connect_local, is_listening

CONTROL = "control.sock"
_ADDRESS = "MAJULA_ADDRESS"
_UNIX = "unix:"

_LOOPBACK = ("127.0.0.1", "::1", "localhost")
_EVERYWHERE = ("0.0.0.0", "::")  # noqa: S104  # compared, not bound

_LIMIT_BYTES = 16 << 20
"""The limit of an answer: more than the status of thousands of roles."""


def ask(path: Path, question: dict[str, object], *, timeout_s: float = 5.0) -> dict[str, Any]:
    """Send one request to a control socket; return the answer, a JSON object.

    Args:
        path: the path of the control socket.
        question: `{"command": "status"}` or `{"command": "stop"}`.
        timeout_s: seconds for each read.
    Raises:
        Unavailable: no answer in time.
        MajulaError: the node refused; code and message are its own.
    """
    received = bytearray()
    try:
        with connect_local(path, timeout_s) as connection:
            connection.sendall(json.dumps(question).encode() + b"\n")
            while not received.endswith(b"\n") and len(received) < _LIMIT_BYTES:
                chunk = connection.recv(1 << 16)
                if not chunk:
                    break
                received += chunk
        answer = json.loads(received)
    except (OSError, ValueError) as error:
        raise Unavailable(f"the node at {path.parent} does not answer: {error or type(error).__name__}") from error
    if not isinstance(answer, dict) or answer.get("ok") is not True:
        refusal = answer if isinstance(answer, dict) else {}
        raise from_code(str(refusal.get("code", "error")), str(refusal.get("error", "the node refused")))
    return answer


def find_control_socket(
    run_dir: Path | None, *, roots: list[Path] | None = None, environment: Mapping[str, str] = os.environ, prefers_up: bool = True
) -> Path | None:
    """The control socket of the node in `run_dir`, else of the node that MAJULA_ADDRESS names, else of the only node that runs.

    Args:
        prefers_up: of several nodes, take that of `majula up`.
    Returns:
        None: MAJULA_ADDRESS names a node that this user does not run on this machine.
    Raises:
        NoSuchNode: no node runs there.
        Unavailable: a node runs there, but without its control socket.
        Conflict: several nodes run; the message lists them.
    """
    address = environment.get(_ADDRESS, "")
    if run_dir is not None:
        path = run_dir / CONTROL
        if not is_listening(path):
            _check_locks(lambda folder: folder == run_dir.resolve())
            raise NoSuchNode(why_hidden([run_dir], user_id()) or f"no node runs in {run_dir}")
        return path
    if address.startswith(_UNIX):
        path = _path_of(address).parent / CONTROL
        if is_listening(path):
            return path
        check_address(address)
    searched = run_roots(os.environ, user_id()) if roots is None else roots
    running = [path for path in find_sockets(searched, user_id(), CONTROL) if is_listening(path)]
    if address:
        return _socket_of_address(running, address)
    return _only_socket(running, searched, prefers_up=prefers_up)


def _socket_of_address(running: list[Path], address: str) -> Path | None:
    """The control socket of the node that listens at `address`, else of one that should and cannot."""
    statuses = {path: status for path in running if (status := status_at(path))}
    for is_open in (True, False):
        for path, status in statuses.items():
            if _listener_at(status.addresses if is_open else status.closed, address):
                return path
    return None


def _only_socket(running: list[Path], searched: list[Path], *, prefers_up: bool) -> Path:
    """The control socket of the node that a command without an address means. Raises as `find_control_socket`."""
    run_dirs = [path.parent for path in running]
    if prefers_up and (own := run_dir_of_up(searched)) is not None:
        # While that node restarts it has no socket, and no other node may answer in its place.
        run_dirs = [run_dir for run_dir in run_dirs if run_dir == own]
    if not run_dirs:
        real_roots = [root.resolve() for root in searched]
        _check_locks(lambda folder: folder.parent in real_roots, or_managed=True)
        check_unseen(searched, os.environ, user_id())
        places = " and ".join(map(str, searched))
        raise NoSuchNode(f"no node of this user runs (searched {places}); name a node with --run-dir")
    run_dirs = preferred(run_dirs) if prefers_up else without_servers(run_dirs)
    if len(run_dirs) > 1:
        listed = ", ".join(map(quoted, run_dirs))
        raise Conflict(f"several nodes run: {listed}; name one with --run-dir, or its address in {_ADDRESS}", several_nodes=True)
    return run_dirs[0] / CONTROL


def check_address(address: str) -> None:
    """Raise Unavailable if the address is a Unix socket that is gone while its node runs."""
    path = _path_of(address)
    if address.startswith(_UNIX) and not os.path.exists(path):
        _check_locks(lambda folder: folder == path.parent.resolve())


def _check_locks(is_meant: Callable[[Path], bool], *, or_managed: bool = False) -> None:
    """Raise Unavailable if a node holds the lock of a run directory that is meant, and has no control socket.

    Args:
        or_managed: the node of `majula up` is meant too, wherever its run directory is.
    """
    for pid, locks in lock_holders():
        held = [lock.parent for lock in locks]
        is_managed_node = folders.data_dir().resolve() in held
        is_wanted = any(map(is_meant, held)) or (or_managed and is_managed_node)
        is_node = len(held) > 1  # a command may lock the data directory, but never a run directory too
        # A sandbox may hide the sockets of a healthy node, and a restart would not help.
        is_visible = all(os.path.exists(lock) for lock in locks if lock.name == LOCK)
        if is_wanted and is_node and is_visible and not any(is_listening(folder / CONTROL) for folder in held):
            raise _without_socket(pid, locks, is_managed_node=is_managed_node)


def _without_socket(pid: int, locks: list[Path], *, is_managed_node: bool) -> Unavailable:
    step = "run `majula restart`" if is_managed_node else f"stop it by `{KILL_COMMAND} {pid}`, then start it again"
    deleted = [str(lock.parent) for lock in locks if lock.name != LOCK]  # `locks_of` gives a deleted lock another name
    if deleted:
        explanation = f"{' and '.join(deleted)} was deleted; {step}"
    else:
        explanation = f"it starts or stops, or the socket was deleted; if that lasts, {step}"
    return Unavailable(f"a node runs (pid {pid}), but has no control socket: {explanation}")


def find_server() -> str | None:
    """The address of the only mere signaling server that this user runs; None: there is none, or several."""
    sockets = find_sockets(run_roots(os.environ, user_id()), user_id(), "native-*.sock")
    servers = [path for path in sockets if is_server(path.parent) and is_listening(path)]
    return f"{_UNIX}{servers[0]}" if len(servers) == 1 else None


def refuse_stranger(address: str) -> None:
    """Raise Unavailable if a node of this user should listen at this loopback address and cannot, and no other node of the user
    does. Whatever program answers there must get no token."""
    if not any(host in address for host in (*_LOOPBACK, "127.")):
        return
    statuses = list(local_statuses())
    if any(_listener_at(status.addresses, address) for status in statuses):
        return
    for status in statuses:
        if closed := _listener_at(status.closed, address):
            step = f"leave out --address and {_ADDRESS} to use its Unix socket"
            raise Unavailable(f"node {status.node_id} is not at {address}; {step}. {closed.reason}")


def _path_of(address: str) -> Path:
    return Path(address.removeprefix(_UNIX).removeprefix("//"))


def status_of_up() -> NodeStatus | None:
    """The status of the node that runs with the file of `majula up`; None: none answers."""
    sockets = find_sockets(run_roots(os.environ, user_id()), user_id(), CONTROL)
    sockets += sockets_of_holder(folders.data_dir())
    file = os.path.realpath(folders.node_file())
    return next((status for status in map(status_at, sockets) if status and status.file == file), None)


def sockets_of_holder(data_dir: Path) -> list[Path]:
    """Where the node with this data directory may have its control socket. That depends on who has started it."""
    pid = holder_of(data_dir)
    return [] if pid is None else [lock.parent / CONTROL for lock in locks_of(pid, data_dir)]


def local_statuses() -> Iterator[NodeStatus]:
    """The status of each node of this user that answers."""
    return filter(None, map(status_at, find_sockets(run_roots(os.environ, user_id()), user_id(), CONTROL)))


def status_at(path: Path) -> NodeStatus | None:
    """The status of the node with this control socket; None: it gives no readable answer."""
    try:
        return read_status(ask(path, {"command": "status"})["status"])
    except MajulaError:
        return None


def _listener_at(lines: Iterable[ListenerLine], address: str) -> ListenerLine | None:
    """The listener that a client reaches by this address."""
    return next((line for line in lines if not line.role.startswith(roles.LINKS) and _is_same(address, line.address)), None)


def _is_same(given: str, listened: str) -> bool:
    """Whether a client with the address `given` reaches the socket at the address `listened` of this machine."""
    if given.startswith(_UNIX) or listened.startswith(_UNIX):
        return given.startswith(_UNIX) and listened.startswith(_UNIX) and _path_of(given) == _path_of(listened)
    try:
        wanted = urlsplit(given)
        bound = urlsplit(listened)
        if wanted.port != bound.port:
            return False
    except ValueError:
        return False
    if wanted.hostname in _LOOPBACK:
        return bound.hostname in (*_LOOPBACK, *_EVERYWHERE)
    return wanted.hostname == bound.hostname
