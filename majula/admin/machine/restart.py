"""Replace the running node of `majula up`.

Its owner may be logged in through this node, and that login ends when the node stops. So all that can be refused is refused
before, and a detached process does the rest. It starts the node as it was if the new one does not come up.
"""

from __future__ import annotations

import importlib
import os
import stat
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from majula.actorsystem.process import describe
from majula.actorsystem.rundir import RunDirError, needs_spare_root, prepare
from majula.admin.machine import background
from majula.admin.machine.detached import run_detached
from majula.admin.machine.service import Service
from majula.api import folders
from majula.api.cli.start import paused_collector
from majula.api.local_sockets import LOCK
from majula.api.node_status import NodeStatus
from majula.config import NodeConfig
from majula.config.channels import has_links
from majula.config.files import replace_file, unusable
from majula.config.moving import dialing_channel
from majula.errors import DiskFull, MajulaError
from majula.identity.settings import NODE_CERTIFICATE
from majula.runner.exits import BAD_CONFIG, CANNOT_BIND, CANNOT_WRITE, NOT_READY, USAGE, NodeExit
from majula.runner.plan import imported_at_start, make_plan
from majula.runner.process import without_authorities
from majula.runner.stored_files import damaged_files
from majula.system import files, programs

RELINK_S = 30.0
"""A change is taken back if a member that was linked is not linked again by then."""
_HUNG_S = 30.0
"""A restart kills a node that has not stopped this long after `drain_s`."""
_STALLED_S = 10.0

# In a process of its own, which a stalled disk keeps from ending. A refusal is an answer too.
_TRY_WRITING = """
import contextlib, os, sys, tempfile
for folder in sys.argv[1:]:
    with contextlib.suppress(OSError), tempfile.TemporaryFile(dir=folder) as file:
        os.write(file.fileno(), b" ")
        os.fsync(file.fileno())
"""


class LaunchSpec(msgspec.Struct, frozen=True):
    """How a node is started."""

    text: bytes
    """The content of its file."""
    config: NodeConfig
    """What `text` says."""
    unit: str
    """The text of the installed unit; empty: there is none."""
    by_unit: bool


def start(file: Path, config: NodeConfig, service: Service, *, by_unit: bool) -> NodeStatus:
    """Start a stopped node. Returns its status, once it is ready."""
    if by_unit:
        service.start(config)
    else:
        background.start(file, config, folders.log_file())
    return background.until_ready(config)


def stop(service: Service, data_dir: Path, *, kill_after_s: float | None = None) -> None:
    """Stop the node, however it was started."""
    background.stop(data_dir, kill_after_s=kill_after_s)
    if service.is_usable:
        service.stop()  # its manager may be about to restart a node that has failed


def check_restart(pid: int, file: Path, status: NodeStatus | None, former: LaunchSpec, config: NodeConfig) -> None:
    """Refuse if it is known already that the node would not come back, or would lose a revocation."""
    name = former.config.node_id
    data_dir = Path(former.config.data_dir)
    if not former.by_unit and programs.is_run_by_init(pid):
        raise NodeExit(USAGE, f"{name} is the command of a container or another service (pid {pid}): restart it there")
    if status is not None and status.unstored:
        raise NodeExit(CANNOT_WRITE, f"{name} keeps running, as {status.unstored[0].text}. Make room first")
    if _is_stalled(data_dir, file.parent, folders.log_file().parent, Path(status.run_dir if status else config.run_dir)):
        raise NodeExit(CANNOT_WRITE, f"{name} keeps running, as it would not start again: a disk with its files does not answer")
    problems = [*damaged_files(data_dir, name, only_fatal=True), *_unusable_paths(former)]
    try:
        with paused_collector(), without_authorities():
            for module in imported_at_start(config, make_plan(config)):
                importlib.import_module(module)
    except ImportError as error:
        problems.append(f"the installation is incomplete: {error}")
    if problems:
        raise NodeExit(BAD_CONFIG, "\n".join([f"{name} keeps running, as it would not start again:", *problems]))


def _unusable_paths(former: LaunchSpec) -> Iterator[str]:
    """Why a start could not use the node's files and folders.

    The running node has opened its files long ago. A start needs them anew.
    """
    config = former.config
    data_dir = Path(former.config.data_dir)
    if has_links(config):
        certificates = [NODE_CERTIFICATE] if config.mesh.auth == "authority" else []
        keys = ["identity.key", *(["authority/authority.key"] if (data_dir / "authority/authority.key").exists() else [])]
        yield from filter(None, (unusable(data_dir / name, is_secret=name in keys) for name in (*keys, *certificates)))
    with suppress(FileNotFoundError):
        owner = files.owner_of(data_dir / LOCK)
        is_of_elevated_start = owner == 0 and os.access(data_dir / LOCK, os.W_OK)  # Windows gives it to the administrators
        if owner != files.user_id() and not is_of_elevated_start:
            yield f"{data_dir / LOCK} belongs to user {owner}"
    if not former.by_unit and not needs_spare_root():  # a unit has its own environment
        try:
            prepare(Path(config.run_dir))
        except RunDirError as error:
            yield f"run_dir: {error}"


def _is_stalled(*directories: Path) -> bool:
    command = [sys.executable, "-I", "-S", "-c", _TRY_WRITING, *map(str, directories)]
    nowhere = subprocess.DEVNULL
    probe = subprocess.Popen(command, stdin=nowhere, stdout=nowhere, stderr=nowhere)  # noqa: S603 - our own interpreter
    try:
        probe.wait(_STALLED_S)
    except subprocess.TimeoutExpired:
        probe.kill()
        return True
    return False


class Restart:
    """One restart. keeps_edits: the file has edits by hand that `former` lacks; the way back puts them aside."""

    def __init__(self, file: Path, service: Service, former: LaunchSpec, new: LaunchSpec, *, keeps_edits: bool) -> None:
        self._file = file
        self._service = service
        self._former = former
        self._new = new
        self._data_dir = Path(former.config.data_dir)
        self._target = Path(os.path.realpath(file))
        self._spare = Path(f"{self._target}.former") if keeps_edits or former.text != new.text else None
        self._edits = Path(f"{self._target}.failed") if keeps_edits else None

    def run(self, store: Callable[[], None] | None) -> None:
        """Restart the node, and wait for the result. store: writes the change while the node is stopped.

        Raises:
            NodeExit: it has failed. The reason says how the node runs now.
            DiskFull, Conflict: nothing was done.
        """
        if self._spare is not None:  # so that the way back needs no room on the disk
            replace_file(self._spare, self._former.text, mode=stat.S_IMODE(self._target.stat().st_mode))
        log = folders.log_file()
        print(f"restarting; this goes on if your connection ends, and {files.quoted(log)} names a failure", file=sys.stderr)
        sys.stdout.flush()
        run_detached(partial(self._work, store), log)

    def _work(self, store: Callable[[], None] | None) -> None:
        former = self._former
        new = self._new
        if new.by_unit:
            self._service.job.leave_login()
        try:
            self._replace(store)
        except Exception as error:
            if new == former and background.pid_of(self._data_dir) is not None:
                raise  # it runs, and there is nothing to take back
            failure = _as_exit(error)
            raise NodeExit(failure.code, "\n".join([failure.reason, *self._go_back()])) from error
        finally:
            if self._spare is not None:
                with suppress(OSError):  # it has become the file again
                    self._spare.unlink()

    def _replace(self, store: Callable[[], None] | None) -> None:
        former = self._former
        new = self._new
        # While the public node is away, a link to another member may be the owner's only way to this machine.
        uplink = background.uplink_name(former.config)
        takes_any = dialing_channel(former.config) is not None and not _is_linked(former.config, uplink, 0)
        must_link = new != former and _is_linked(former.config, "" if takes_any else uplink, 0)
        channel = "" if takes_any else background.uplink_name(new.config)  # a member may become a further server
        self._stop()
        if store is not None:
            store()
        status = start(self._file, new.config, self._service, by_unit=new.by_unit)
        port = new.config.majula_servers[0].port
        if port != former.config.majula_servers[0].port and urlsplit(status.gateway_url or "").port != port:
            raise NodeExit(CANNOT_BIND, f"the gateway has not got the port {port}")
        if must_link and not _is_linked(new.config, channel, RELINK_S):
            raise NodeExit(NOT_READY, "the node has not linked again")

    def _go_back(self) -> list[str]:
        """Start the node as it was, else in any way. No failure ends this. Returns the outcome in words."""
        former = self._former
        name = former.config.node_id
        failures: list[str] = []

        def attempt(step: Callable[[], object]) -> bool:
            try:
                step()
            except Exception as error:
                failures.append(_as_exit(error).reason)
                return False
            return True

        attempt(self._stop)
        kept = []
        if self._edits is not None and attempt(partial(files.replace, self._target, self._edits)):
            kept.append(f"your edits are kept in {files.quoted(self._edits)}")
        if self._spare is not None:
            attempt(partial(files.replace, self._spare, self._target))
        if self._service.job.text != former.unit:
            attempt(partial(self._service.write, former.unit))
        ways = (True, False) if former.by_unit else (False,)  # if its unit does not start it, try without
        for by_unit in ways:
            attempt(partial(start, self._file, former.config, self._service, by_unit=by_unit))
            if background.pid_of(self._data_dir) is not None:
                how = "again" if failures else "as before"
                if by_unit != former.by_unit:
                    how = f"again, but outside its {self._service.job.KIND}"
                return [*failures, *kept, f"{name} runs {how}"]
            attempt(self._stop)
        return [*failures, *kept, f"{name} does not start as before either, and is down"]

    def _stop(self) -> None:
        stop(self._service, self._data_dir, kill_after_s=self._former.config.drain_s + _HUNG_S)


def _is_linked(config: NodeConfig, channel: str, timeout_s: float) -> bool:
    with suppress(MajulaError):  # a node that does not answer
        link = background.link_of(config, channel, timeout_s)
        return link is not None and link.state == "up"
    return False


def _as_exit(error: Exception) -> NodeExit:
    if isinstance(error, NodeExit):
        return error
    if isinstance(error, MajulaError):
        return NodeExit(CANNOT_WRITE if isinstance(error, DiskFull) else NOT_READY, error.message)
    return NodeExit(NOT_READY, describe(error))
