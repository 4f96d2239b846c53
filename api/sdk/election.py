"""`Duty`: the time in which a program leads an election group. `Candidate` waits for it, and sends the heartbeats."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Protocol

import msgspec

from majula.api.sdk.requests import Ask
from majula.election import operations as election
from majula.election.operations import (
    CandidateAnswer,
    ElectionEndRequest,
    ElectionJoinRequest,
    ElectionStatusRequest,
    HeldDuty,
    HoldAnswer,
    HoldRequest,
)
from majula.errors import (
    Conflict,
    ConnectionLost,
    DeadlineExceeded,
    InvalidRequest,
    MajulaError,
    NotFound,
    NotNow,
    TooLarge,
    Unavailable,
)
from majula.operations import Operation
from majula.raft import operations as raft
from majula.system import clock

_log = logging.getLogger("majula.sdk")

JOINS_AT_ONCE = 16
"""Joins of one client that are under way. Behind hundreds, the heartbeats and renewals of its duties would come too late."""

_ASK_S = 10.0
_LEAVE_S = 2.0  # without an answer the candidate expires
_TRY_S = 5.0  # for the node and the Raft group to say whether the duty is free
_LAST_TRY_S = 2.0  # the same, after a wait
_TRY_AGAIN_S = 0.05
_RESUME_S = 1.0  # timers stand still in suspend, so a holder reads the clock this often
_IN_ONE_WAIT = 16  # shared heartbeats at most: each new or renewed duty ends the wait at the node
_UNCONFIRMED = "the node has not confirmed the duty in time"


def _retrieve(task: asyncio.Task[Any]) -> None:
    """Keep asyncio from logging the error of a task whose result is not needed any more."""
    if not task.cancelled():
        task.exception()


def _begin(ask: Ask, operation: Operation, request: msgspec.Struct, timeout_s: float) -> asyncio.Task[Any]:
    """Begin a request that leaving must not cancel: the client would log a refusal that nobody waits for."""
    asking = asyncio.create_task(ask(operation, request, timeout_s=timeout_s))
    asking.add_done_callback(_retrieve)
    return asking


def _wait_s(overtime_ms: int) -> float:
    """How long a heartbeat waits at the node. An answer counts from when its request was sent, so a duty must outlast two."""
    return min(overtime_ms / 4_000, 30.0)


class Fence(Protocol):
    """What a write to a Raft group needs of a duty in order to depend on it. The `Duty` of either client has it."""

    @property
    def group(self) -> str: ...

    @property
    def token(self) -> str: ...


class Duty:
    """One duty of this program in an election group. It is made by `client.election`. Once it is lost, it does not come back."""

    def __init__(self, token: str, valid_until: float, group: str = "") -> None:
        self._group = group
        self._token = token
        self._ends_at = clock.now() - time.monotonic() + valid_until
        self._reason = ""
        self._is_lost = asyncio.Event()
        self._on_loss: Callable[[str], None] | None = None  # gets the reason, once, if the duty ends before its block

    @property
    def group(self) -> str:
        """The election group."""
        return self._group

    @property
    def token(self) -> str:
        """The fencing token. That of a later duty sorts higher, so a resource can refuse a former holder."""
        return self._token

    @property
    def valid_until(self) -> float:
        """The `time.monotonic()` at which the duty ends. Each heartbeat moves it."""
        return time.monotonic() - clock.now() + self._ends_at

    @property
    def is_valid(self) -> bool:
        """Whether the program is still on duty. It reads the clock, so it is also right just after a pause or a suspend."""
        return clock.now() < self._ends_at

    async def lost(self) -> str:
        """Wait until the duty has ended, and return the reason."""
        await self._is_lost.wait()
        return self._reason

    def _try_prolong(self, until: float) -> bool:
        if is_valid := self.is_valid:
            self._ends_at = max(self._ends_at, until)
        return is_valid

    def _end(self, reason: str) -> None:
        self._ends_at = min(self._ends_at, clock.now())
        self._reason = self._reason or reason
        self._is_lost.set()
        on_loss = self._on_loss
        self._on_loss = None
        if on_loss is not None:
            on_loss(reason)

    def _release(self) -> None:
        """End the duty with its block. The clock tells of a loss that no timer could report, because the loop was held up."""
        if self.is_valid:
            self._on_loss = None
            self._end("the program has left the group")
        else:
            self._end(_UNCONFIRMED)


class SharedHeartbeat:
    """One heartbeat for the duties of a client that have the same timeout and mode, while there are at least two.

    If a duty is not prolonged, its candidate sends its own heartbeat again, and learns the reason.
    """

    def __init__(self, ask: Ask, overtime_ms: int, *, is_backed: bool = False) -> None:
        self._ask = ask
        self._wait_s = _wait_s(overtime_ms)
        # Nobody takes a backed duty before it has expired. A plain one passes on at once, so its holder must always listen.
        self._pause_s = min(self._wait_s, _RESUME_S) / _IN_ONE_WAIT if is_backed else 0.0
        self._duties: dict[Duty, HeldDuty] = {}
        self._covered: dict[Duty, asyncio.Event] = {}  # those of the last request; the event ends their `cover`
        self._task: asyncio.Task[None] | None = None
        self._is_refused = False  # the node lacks this operation, or takes only shorter requests

    async def cover(self, duty: Duty, candidate: str) -> None:
        """Include a duty in the coming requests. Return when it needs a heartbeat of its own: until one has it, at once."""
        self._duties[duty] = HeldDuty(duty.group, candidate, duty.token)
        if duty in self._covered:
            await self._covered[duty].wait()
        elif (self._task is None or self._task.done()) and len(self._duties) > 1 and not self._is_refused:
            self._task = asyncio.create_task(self._run(), name="majula election")

    def drop(self, duty: Duty) -> None:
        """Leave a duty out from now on."""
        self._duties.pop(duty, None)
        if covered := self._covered.pop(duty, None):
            covered.set()
        if self._task is not None and not self._duties:
            self._task.cancel()

    async def _run(self) -> None:
        added: list[Duty] = []
        try:
            while len(self._duties) > 1:
                # The node answers a request with a new duty at once. So the next one adds none, and waits there.
                added = [] if added and self._covered else [duty for duty in self._duties if duty not in self._covered]
                self._covered |= {duty: asyncio.Event() for duty in added}
                duties = list(self._covered)
                sent_at = clock.now()
                for duty, valid_s in zip(duties, await self._beat(), strict=True):
                    if not (valid_s and duty._try_prolong(sent_at + valid_s)):
                        self.drop(duty)
                if self._pause_s and len(self._duties) > 1:
                    await asyncio.sleep(sent_at + self._pause_s - clock.now())
        except ConnectionLost as error:  # the next request would not say why
            for duty in self._covered:
                duty._end(error.message)
        except MajulaError as error:
            self._is_refused = isinstance(error, NotFound | TooLarge)
        finally:
            for duty in list(self._duties):
                self.drop(duty)

    async def _beat(self) -> Sequence[float]:
        """How long each duty lasts. Those that end before the answer comes are dropped at that time."""
        duties = tuple(self._duties[duty] for duty in self._covered)
        request = HoldRequest(duties[0].group, duties, self._wait_s)
        asking = _begin(self._ask, election.HOLD, request, self._wait_s + _ASK_S)
        while not asking.done():
            now = clock.now()
            for duty in [duty for duty in self._covered if duty._ends_at <= now]:
                self.drop(duty)
            await asyncio.wait([asking], timeout=min([_RESUME_S, *(duty._ends_at - now for duty in self._covered)]))
        found: HoldAnswer = asking.result()
        return found.valid_s


class Candidate:
    """One membership in a group.

    Args:
        ask: fails when the connection breaks. until_connected: waits for the next connection.
        shared: the heartbeat of the client's other duties. joins: limits the client's simultaneous joins.
    """

    def __init__(
        self,
        request: ElectionJoinRequest,
        *,
        ask: Ask,
        until_connected: Callable[[], Awaitable[None]],
        shared: SharedHeartbeat | None = None,
        joins: asyncio.Semaphore | None = None,
    ) -> None:
        self._request = request
        self._ask = ask
        self._until_connected = until_connected
        self._wait_s = _wait_s(request.base_overtime_ms)
        self._shared = shared or SharedHeartbeat(ask, request.base_overtime_ms)
        self._joins = joins or asyncio.Semaphore()
        self._may_have_joined = self._has_seen_group = False
        self._was_deposed = False  # the node has ended its duty, and keeps the key in case the work goes on
        self._token = ""
        self._state: CandidateAnswer | None = None  # the last answer
        self._problem = ""  # why it cannot get the duty at the moment, if not for another candidate
        self._joining: asyncio.Task[None] | None = None
        self._leaving: asyncio.Task[None] | None = None

    @contextlib.asynccontextmanager
    async def on_duty(self, wait_s: float | None = None) -> AsyncIterator[Duty]:
        """Join, wait for duty, and leave at the end of the block or of the duty. Raises as `Client.election`."""
        if wait_s is not None and not wait_s >= 0:
            raise InvalidRequest(f"wait_s is 0 or more, not {wait_s}")
        duty = None
        try:
            duty = await (self._stand_by() if wait_s is None else self._stand_by_for(wait_s))
            beating = asyncio.create_task(self._hold(duty), name="majula election")
            beating.add_done_callback(lambda _: duty._end("the client was closed"))  # its event loop cancels the task
            beating.add_done_callback(lambda _: self._shared.drop(duty))
            try:
                yield duty
            finally:
                duty._release()
                beating.cancel()
        finally:
            if self._leaving is None:
                self._leaving = asyncio.create_task(self._leave(self._token, not_begun=duty is None), name="majula election")
            elif duty is not None and self._was_deposed and self._request.backed_by:
                self._leaving = asyncio.create_task(self._free_key(duty, after=self._leaving), name="majula election")
            await asyncio.shield(self._leaving)  # it goes on if the program is cancelled again

    async def _free_key(self, duty: Duty, *, after: asyncio.Task[None]) -> None:
        """Delete the key if it still records this duty, whose work has stopped. The next candidate watches it."""
        await after
        key = election.duty_key(duty.group)
        changes = (raft.Change(key, check=True, token=duty.token), raft.Change(key, delete=True))
        with contextlib.suppress(MajulaError):  # it has expired, or will
            await self._ask(raft.WRITE, raft.WriteRequest(self._request.backed_by, changes), timeout_s=_LEAVE_S)

    async def _leave(self, token: str, *, not_begun: bool = False) -> None:
        if self._joining is not None and not self._joining.done():
            # If the join is refused, the candidate of this name is that of another task.
            await asyncio.wait([self._joining], timeout=_LEAVE_S)
            self._joining.cancel()
        if self._may_have_joined:
            leave = ElectionEndRequest(self._request.group, self._request.candidate, token, not_begun and self._state is not None)
            with contextlib.suppress(MajulaError):  # it has ended with its session, or expires
                await self._ask(election.LEAVE, leave, timeout_s=_LEAVE_S)

    async def _stand_by_for(self, wait_s: float) -> Duty:
        """Wait up to `wait_s` for the duty.

        A free duty is taken however short the time is: the wait ends with a try, which also says why it has failed.
        """
        standing = asyncio.create_task(self._stand_by(), name="majula election")
        trying = asyncio.create_task(self._until_taken(after_s=wait_s), name="majula election")
        try:
            await asyncio.wait([standing, trying], timeout=max(_TRY_S, wait_s + _LAST_TRY_S), return_when=asyncio.FIRST_COMPLETED)
            if standing.done():
                return standing.result()
            found = trying.result() if trying.done() else Unavailable("it is not known yet whether it is free")
            raise self._not_in_time(found, wait_s)
        finally:
            for task in (standing, trying):
                task.cancel()
                task.add_done_callback(_retrieve)

    async def _until_taken(self, *, after_s: float) -> str | MajulaError:
        """Wait until another candidate is on duty, and return its name; or why that cannot be told."""
        await asyncio.sleep(after_s)
        while True:
            await self._until_connected()
            try:
                if holder := await self._other_holder():
                    return holder
            except (NotNow, ConnectionLost) as error:
                return error
            await asyncio.sleep(_TRY_AGAIN_S)  # it is free, and this or another candidate is taking it

    async def _other_holder(self) -> str:
        if self._joining is None:  # it waits behind other joins
            return ""
        if not self._request.backed_by:
            return self._announced_holder()
        # The node may not know yet that a holder at another node has left.
        key = raft.GetRequest(self._request.backed_by, election.duty_key(self._request.group))
        found: raft.GetAnswer = await asyncio.shield(_begin(self._ask, raft.GET, key, _ASK_S))
        holder = str(found.value.get("holder", "")) if isinstance(found.value, dict) else ""
        if self._state is None or holder == self._state.candidate:
            return ""
        # A key without a TTL, as older nodes write it, outlasts a dead holder until a candidate has waited for it.
        return holder if found.ttl_s is not None or holder == self._announced_holder() else ""

    def _announced_holder(self) -> str:
        """The other candidate that is on duty, as the node has last said."""
        return self._state.holder if self._state and self._state.holder != self._state.candidate else ""

    def _not_in_time(self, tried: str | MajulaError, wait_s: float) -> MajulaError:
        """The error for a duty that was not obtained in `wait_s`. tried: the result of `_until_taken`."""
        group = self._request.group
        after = f" after {wait_s:g} s" if wait_s else ""
        if self._problem or isinstance(tried, MajulaError):
            return Unavailable(f"{group} is not to be had{after}: {self._problem or tried}", group=group)
        return DeadlineExceeded(f"{group} is held by {tried}{after}", group=group, holder=tried)

    async def _stand_by(self) -> Duty:
        has_joined = False
        while True:
            await self._until_connected()
            try:
                if not has_joined:
                    async with self._joins:
                        self._joining = asyncio.create_task(self._join(), name="majula election")
                        self._joining.add_done_callback(_retrieve)
                        await asyncio.shield(self._joining)
                    has_joined = True
                    self._problem = ""
                found, until = await self._beat()
            except (NotFound, ConnectionLost) as error:
                if isinstance(error, NotFound) and not has_joined:
                    raise  # the node is of a version without elections
                has_joined = self._may_have_joined = False
                self._problem = error.message if isinstance(error, ConnectionLost) else ""
            except NotNow:
                await asyncio.sleep(min(self._wait_s, 1.0) / 4)
            else:
                if found.token and until > clock.now():
                    return Duty(found.token, time.monotonic() - clock.now() + until, self._request.group)
                await self._check_group(found)
                if found.problem and not self._problem:
                    _log.warning("election.stalled group=%s reason=%s", found.group, found.problem)
                self._problem = found.problem

    async def _check_group(self, found: CandidateAnswer) -> None:
        """Raise if the Raft group of a lock is unknown or denied. An election waits for it, as does a lock that has seen it."""
        raft_group = self._request.backed_by
        self._has_seen_group |= bool(found.holder)
        if found.problem and not self._has_seen_group and election.is_lock(found.group, raft_group):
            with contextlib.suppress(NotNow, ConnectionLost):
                await asyncio.shield(_begin(self._ask, raft.STATUS, raft.StatusRequest(raft_group), _ASK_S))
                self._has_seen_group = True

    async def _join(self) -> None:
        is_repeated = self._may_have_joined
        self._may_have_joined = True
        try:
            self._state = await self._ask(election.JOIN, self._request, timeout_s=_ASK_S)
        except NotNow:
            raise
        except MajulaError as error:
            # The first request may have been carried out. The next heartbeat tells.
            if not (is_repeated and isinstance(error, Conflict)):
                self._may_have_joined = False
                raise

    async def _hold(self, duty: Duty) -> None:
        reason = _UNCONFIRMED
        while duty.is_valid:
            try:
                async with asyncio.timeout(duty.valid_until - time.monotonic()):
                    found, until = await self._beat(duty)
            except TimeoutError:
                break
            except NotNow:
                await asyncio.sleep(min(self._wait_s / 8, duty.valid_until - time.monotonic()))
                continue
            except MajulaError as error:
                reason = error.message
                self._may_have_joined = not isinstance(error, NotFound | ConnectionLost)
                self._was_deposed = isinstance(error, NotFound)
                break
            if found.token != duty.token:
                is_other = found.holder not in ("", found.candidate)
                reason = f"{found.holder} is on duty" if is_other else found.problem or "the duty was given up"
                self._was_deposed = not found.problem
                break
            if duty._try_prolong(until):
                await self._shared.cover(duty, self._request.candidate)
        duty._end(reason)
        # On standby it could get a duty that the program never sees. The token would say that the work has stopped.
        self._leaving = asyncio.create_task(self._leave(""), name="majula election")

    async def _beat(self, duty: Duty | None = None) -> tuple[CandidateAnswer, float]:
        """One heartbeat. Returns the state, and the end of a duty by `clock.now`. Raises TimeoutError if `duty` ends first."""
        request = ElectionStatusRequest(self._request.group, self._request.candidate, self._token, self._wait_s)
        sent_at = clock.now()
        asking = _begin(self._ask, election.STATUS, request, self._wait_s + _ASK_S)
        while not asking.done():
            if duty is not None and not duty.is_valid:
                raise TimeoutError
            await asyncio.wait([asking], timeout=_RESUME_S if duty else None)
        found: CandidateAnswer = asking.result()
        self._token = found.token
        self._state = found
        return found, sent_at + found.valid_s
