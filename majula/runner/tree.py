"""The tree of supervisors and actors, as the runner sees it. When it ends, the node starts a new one."""

from __future__ import annotations

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgspec

from majula import roles
from majula.actorsystem.asker import Asker
from majula.errors import MajulaError, Unavailable
from majula.hangs import Activity, HangTimeout
from majula.messages.auth import Unstored
from majula.messages.base import Address, Message, Role
from majula.messages.config import Condition, Prepare, Settings
from majula.messages.supervision import (
    Drain,
    Escalate,
    Report,
    RoleEntry,
    Roles,
    Start,
    Started,
    StartFailed,
    Status,
    StatusRequest,
    Stop,
)
from majula.messages.telemetry import SetLevel
from majula.supervision import SupervisorSettings

_ROOT_STARTS_S: Final = 10.0
_START_CHECK_S: Final = 0.5
# `status` does not wait longer for a supervisor, because it must answer while one hangs.
_STATUS_S: Final = 0.5


class TreeEnded(Exception):
    """The tree has failed.

    Args:
        cause: what has happened. `reason` has the culprit's name before it.
        is_final: a supervisor has spent its restart budget, so do not start a new tree.
        culprit: the role whose crash has ended it, if there is one.
    """

    def __init__(self, cause: str, *, is_final: bool = False, culprit: Role = "") -> None:
        self.cause = cause
        self.reason = f"{culprit}: {cause}" if culprit else cause
        super().__init__(self.reason)
        self.is_final = is_final
        self.culprit = culprit


class TreeCallbacks(NamedTuple):
    """What a tree tells the runner."""

    on_roles: Callable[[dict[Role, RoleEntry]], None]
    """Called with each version of the registry."""
    on_report: Callable[[Report], None]
    """Called with each start and end of an actor."""
    on_level: Callable[[str], None]
    """Called with the new log level of the main process."""
    on_config: Callable[[Settings | Condition | Prepare | Unstored, Address], None]
    """Called with each message of the config actor and each `Unstored`, and its sender."""


class Tree(ABC):
    """The runner's side of the root supervisor.

    Args:
        start: the root supervisor's `Start`, without settings. Its incarnation is the tree's number since the start of the
        node.
        outside: gives its messages to `_take`.
    """

    _root: Address
    _end: asyncio.Future[None]

    def __init__(self, start: Start, callbacks: TreeCallbacks, outside: Asker) -> None:
        self._start = start
        self._outside = outside
        self._on_roles, self._on_report, self._on_level, self._on_config = callbacks
        self._numbers = 0
        self._root_pid = 0
        self.roles: dict[Role, RoleEntry] = {}
        self.began_at = time.monotonic()

    @property
    def admin_pid(self) -> int:
        """The pid of Thespian's admin; 0: this layout has no admin."""
        return 0

    @abstractmethod
    async def serve(self, settings: SupervisorSettings) -> None:
        """Start the root supervisor, and watch it until the tree ends.

        Raises:
            TreeEnded: always, with the reason.
        """

    def send(self, target: Address, message: Message) -> bool:
        """Queue a message to an actor of the tree. False: the queue did not accept it."""
        return self._outside.is_open and self._outside.send(target, message)

    async def statuses(self) -> dict[Role, Status | None]:
        """The status of each supervisor; None: it did not answer in time."""
        supervisors = [role for role in self.roles if role.startswith(roles.SUPERVISORS)]
        found = await asyncio.gather(*(self._status(self.roles[role].address) for role in supervisors))
        return dict(zip(supervisors, found, strict=True))

    async def drain(self, deadline_s: float) -> bool:
        """Make every actor finish its work in flight. False: some was left at the deadline.

        Raises:
            TreeEnded: the tree died meanwhile.
        """
        asked = asyncio.ensure_future(self._outside.ask(self._root, Drain(deadline_s), deadline_s + 1.0))
        try:
            first: set[asyncio.Future[Any]] = {asked, self._end}
            await asyncio.wait(first, return_when=asyncio.FIRST_COMPLETED)
            if self._end.done():
                self._end.result()
            await asked
        except Unavailable:  # the root supervisor has closed its sockets, and its end is reported in a moment
            await asyncio.shield(self._end)
        except MajulaError:
            return False
        finally:
            asked.cancel()
        return True

    async def stop(self, timeout_s: float) -> bool:
        """Make the root supervisor stop every child in reverse order, then itself. False: it was still running after
        `timeout_s`."""
        if not self._root_pid:
            return True  # it has no children yet, and `end` kills it
        self._outside.send(self._root, Stop())
        try:
            async with asyncio.timeout(timeout_s):
                await asyncio.wait([self._end])
        except TimeoutError:
            return False
        return True

    @abstractmethod
    def end(self) -> None:
        """End what is left of the tree. Blocks; no asyncio loop may run."""

    async def _run_root(self, settings: SupervisorSettings) -> None:
        complete = msgspec.structs.replace(settings, watcher=self._outside.address)
        self._outside.send(self._root, msgspec.structs.replace(self._start, config=msgspec.msgpack.encode(complete)))
        late = asyncio.create_task(self._limit_start())
        try:
            await self._end
        finally:
            late.cancel()

    async def _status(self, address: Address) -> Status | None:
        self._numbers += 1
        try:
            answer = await self._outside.ask(address, StatusRequest(self._numbers), _STATUS_S)
        except MajulaError:
            return None
        return answer if isinstance(answer, Status) else None

    def _take(self, message: Message, sender: Address) -> None:
        match message:
            case Roles():
                self.roles = message.entries
                self._on_roles(message.entries)
            case Report():
                self._on_report(message)
            case Started():
                self._root_started(message.pid)
            case StartFailed():
                self._ended(f"the root supervisor could not start: {message.reason}")
            case Settings() | Condition() | Prepare() | Unstored():
                self._on_config(message, sender)
            case SetLevel():
                self._on_level(message.level)
            case Escalate():
                self._ended(f"{message.offender} cannot be kept alive: {message.reason}", is_final=True)

    def _root_started(self, pid: int) -> None:
        self._root_pid = pid

    async def _limit_start(self) -> None:
        """End the tree if the root supervisor does not get ready."""
        hang_timeout = HangTimeout(_ROOT_STARTS_S, _START_CHECK_S)
        while not hang_timeout.is_spent:
            await asyncio.sleep(_START_CHECK_S)
            if self._root_pid:
                return
            hang_timeout.miss(self._starting_activity())
        self._ended(f"the root supervisor was not ready within {_ROOT_STARTS_S:g} s")

    def _starting_activity(self) -> Activity | None:
        """The activity of the root supervisor before it has sent its pid; None: it has no process of its own."""
        return None

    def _ended(self, cause: str, *, is_final: bool = False, culprit: Role = "") -> None:
        if not self._end.done():
            self._end.set_exception(TreeEnded(cause, is_final=is_final, culprit=culprit))
