"""Show stacks, tasks, queues and passing messages of an actor to operators, but never the content of a message.

Every actor answers these requests (`Look`) in any state, if its loop is not blocked. All answers are bounded.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import msgspec

from majula.messages.base import Address, Message, encode
from majula.messages.telemetry import Look, Looked
from majula.telemetry.operations import QueueLine, QueuesAnswer, StacksAnswer, TapAnswer, TapLine, TaskLine, TasksAnswer

if TYPE_CHECKING:
    from majula.actorsystem.mailbox import ActorMailbox

_THREADS: Final = 64
_FRAMES: Final = 64
_STACK_CHARACTERS: Final = 16_384
_TASKS: Final = 256
_QUEUES: Final = 256
_TAP_S: Final = 60.0
_TAP_LINES: Final = 1_024
_TAPS: Final = 4
"""Maximum number for one actor, as each costs time for every message. A further one ends the oldest early."""

_pack = msgspec.msgpack.Encoder().encode


def stacks(role: str, pid: int) -> StacksAnswer:
    """The stack of each thread of this process. The first is that of the thread that calls this."""
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    own = threading.get_ident()
    frames = sorted(sys._current_frames().items(), key=lambda item: item[0] != own)
    found = []
    for number, frame in frames[:_THREADS]:
        text = "".join(traceback.format_stack(frame, limit=_FRAMES))
        found.append(f"{names.get(number, number)}\n{text[-_STACK_CHARACTERS:]}")
    return StacksAnswer(role=role, pid=pid, threads=tuple(found))


def tasks(role: str, loop: asyncio.AbstractEventLoop) -> TasksAnswer:
    """The tasks of the loop, the first 256 by name, with the line where each waits."""
    everything = sorted(asyncio.all_tasks(loop), key=lambda task: task.get_name())
    lines = []
    for task in everything[:_TASKS]:
        coroutine = task.get_coro()
        name = getattr(coroutine, "__qualname__", type(coroutine).__name__)
        lines.append(TaskLine(name=task.get_name()[:200], state=f"waits in {name}"[:200], where=_where(task)))
    return TasksAnswer(role=role, tasks=tuple(lines), of=len(everything))


def _where(task: asyncio.Task[object]) -> str:
    """The innermost frame in the coroutine's chain of awaits. A waiting task has no Python stack."""
    at: object = task.get_coro()
    where = ""
    while at is not None:
        frame = getattr(at, "cr_frame", None) or getattr(at, "gi_frame", None) or getattr(at, "ag_frame", None)
        if frame is not None:
            where = f"{frame.f_code.co_filename}:{frame.f_lineno} {frame.f_code.co_name}"
        at = getattr(at, "cr_await", None) or getattr(at, "gi_yieldfrom", None) or getattr(at, "ag_await", None)
    return where[-300:]


class Tap:
    """Records sender or receiver, type and size of an actor's messages for some seconds."""

    def __init__(self, loop: asyncio.AbstractEventLoop, question: Look, sender: Address) -> None:
        self.question = question
        self.sender = sender
        self._loop = loop
        self._began_at = loop.time()
        self._limit = min(max(question.limit, 1), _TAP_LINES)
        self._lines: list[TapLine] = []
        self._skipped = 0

    def note(self, direction: str, peer: Address, name: str, size: int) -> None:
        """Record a message; above the limit only count it."""
        if len(self._lines) >= self._limit:
            self._skipped += 1
            return
        self._lines.append(
            TapLine(at_s=round(self._loop.time() - self._began_at, 6), direction=direction, peer=peer, message=name, bytes=size)
        )

    def answer(self, role: str, names: dict[Address, str]) -> TapAnswer:
        """The recorded messages, with known peers shown by role."""
        lines = tuple(msgspec.structs.replace(line, peer=names.get(line.peer, line.peer)) for line in self._lines)
        return TapAnswer(role=role, lines=lines, skipped=self._skipped)


def size_of(message: Message) -> int:
    """Encoded size of a message. Expensive, so only used by taps."""
    return len(encode(message))


class Inspector:
    """Answers Look for one actor.

    Args:
        mailbox: the actor's mailbox.
        on_taps: called with the active taps after each change.
    """

    def __init__(self, mailbox: ActorMailbox, on_taps: Callable[[tuple[Tap, ...]], None]) -> None:
        self._mailbox = mailbox
        self._on_taps = on_taps
        self._taps: tuple[Tap, ...] = ()

    def look(self, question: Look, sender: Address) -> None:
        """Answer a request; a tap is answered when its time is over."""
        mailbox = self._mailbox
        role = mailbox.actor.role
        match question.what:
            case "stacks":
                self._answer(question, sender, stacks(role, mailbox.pid))
            case "tasks":
                self._answer(question, sender, tasks(role, mailbox.loop))
            case "queues":
                self._answer(question, sender, QueuesAnswer(role=role, queues=self._queues()))
            case "tap":
                self._tap(question, sender)

    def _queues(self) -> tuple[QueueLine, ...]:
        names = self._names()
        lines = [
            QueueLine(name=f"{names.get(peer, peer)} ({lane})", bytes=size, messages=count, limit_bytes=mark)
            for peer, lane, size, count, mark in self._mailbox.endpoint.lanes()
        ]
        return tuple(sorted(lines, key=lambda line: (-line.bytes, line.name))[:_QUEUES])

    def _tap(self, question: Look, sender: Address) -> None:
        loop = self._mailbox.loop
        if len(self._taps) >= _TAPS:
            self._end(self._taps[0])
        tap = Tap(loop, question, sender)
        self._set_taps((*self._taps, tap))
        loop.call_later(min(max(question.for_s, 0.0), _TAP_S), self._end, tap)

    def _end(self, tap: Tap) -> None:
        if tap in self._taps:
            self._set_taps(tuple(other for other in self._taps if other is not tap))
            self._answer(tap.question, tap.sender, tap.answer(self._mailbox.actor.role, self._names()))

    def _set_taps(self, taps: tuple[Tap, ...]) -> None:
        self._taps = taps
        self._on_taps(taps)

    def _names(self) -> dict[Address, str]:
        return {address: role for role, address in self._mailbox.role_addresses.items()}

    def _answer(self, question: Look, sender: Address, answer: msgspec.Struct) -> None:
        mailbox = self._mailbox
        mailbox.endpoint.send_message(sender, mailbox.local_id, Looked(question.number, _pack(answer)))
