"""Move dead letters back to their store. The store of the dead letters does this.

A letter is deleted only after its store has confirmed the message. If anything dies in between, the letter is still there, and
the next retry repeats the append under the same `repeat_key`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from majula.errors import InvalidRequest, LimitReached, MajulaError, TooLarge
from majula.store import records
from majula.store.engine import Delivery, Engine, spans
from majula.store.operations import MAX_MESSAGES, NewMessage, RefusedLetter, RetryAnswer, RetryRequest

_WORK_S: Final = 3.0  # then the request is answered, and the client asks for the rest
_REASON_CHARACTERS: Final = 300


class Retry:
    """One request `stores.retry`. It holds one batch of letters at a time.

    Args:
        letters: the engine of the dead letters.
        append: stores messages in the store that the letters are from.
        is_log: the kind of that store.
    """

    def __init__(
        self, letters: Engine, append: Callable[[list[NewMessage]], Awaitable[object]], *, is_log: bool, message_bytes: int
    ) -> None:
        self._letters = letters
        self._append = append
        self._is_log = is_log
        self._limit, self._limit_bytes = records.fetch_limits(MAX_MESSAGES, message_bytes)
        self.moved = 0
        """How many letters are back, also after an error."""
        self._refused: list[RefusedLetter] = []
        self._missing: list[int] = []

    async def run(self, request: RetryRequest) -> RetryAnswer:
        """Move dead letters back. Raises the error of either store, with `moved`, `refused` and `missing` in its detail."""
        try:
            # A job that fails again gets a later letter. Without this end, the retry would go on for as long as its workers.
            last = request.last or (await self._letters.contents()).last_sequence
            start = await self._move_for_a_while(request, last)
        except MajulaError as error:
            refused = [{"sequence": one.sequence, "reason": one.reason} for one in self._refused]
            error.detail |= {"moved": self.moved, "refused": refused, "missing": self._missing}
            raise
        return RetryAnswer(self.moved, tuple(self._refused), tuple(self._missing), start, last)

    async def _move_for_a_while(self, request: RetryRequest, last: int) -> int:
        """Returns the sequence at which to go on; 0: all is done."""
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + _WORK_S
        for run in _wanted_runs(request, last):
            start = run.start
            while start < run.stop:
                has_advanced = start > request.start
                if has_advanced and (loop.time() >= ends_at or len(self._refused) >= MAX_MESSAGES):
                    return start
                limit = min(self._limit, run.stop - start)
                letters = await self._letters.peek(start, limit=limit, limit_bytes=self._limit_bytes)
                stop = min(letters[-1].sequence + 1, run.stop) if letters else run.stop
                batch = {letter.sequence: letter for letter in letters if letter.sequence < stop and letter.sequence <= last}
                if request.sequences:
                    self._missing += [sequence for sequence in range(start, stop) if sequence not in batch]
                await self._move(self._revived(batch))
                start = stop
        return 0

    def _revived(self, batch: dict[int, Delivery]) -> dict[int, NewMessage]:
        messages = {}
        for sequence, letter in batch.items():
            try:
                messages[sequence] = records.revived(letter, is_log=self._is_log)
            except InvalidRequest as error:
                self._refuse(sequence, error)
        return messages

    async def _move(self, messages: dict[int, NewMessage]) -> None:
        """A batch that is refused is halved, until each letter is moved or known as a cause."""
        if not messages:
            return
        try:
            await self._append(list(messages.values()))
        except (InvalidRequest, TooLarge, LimitReached) as error:
            if len(messages) > 1:
                await self._move_halves(list(messages.items()))
            elif isinstance(error, LimitReached):
                raise
            else:
                self._refuse(min(messages), error)
            return
        await self._letters.delete(list(messages))
        self.moved += len(messages)

    async def _move_halves(self, messages: list[tuple[int, NewMessage]]) -> None:
        middle = len(messages) // 2
        try:
            await self._move(dict(messages[:middle]))
        except LimitReached:
            # JetStream may have stored small messages behind the one that did not fit. Their letters must not stay.
            await self._move(dict(messages[middle:]))
            raise
        await self._move(dict(messages[middle:]))

    def _refuse(self, sequence: int, error: MajulaError) -> None:
        self._refused.append(RefusedLetter(sequence, error.message[:_REASON_CHARACTERS]))


def _wanted_runs(request: RetryRequest, last: int) -> Iterable[range]:
    """The sequences that are left to do: those that the request names, or else all up to `last`."""
    if not request.sequences:
        return [range(request.start, last + 1)]
    wanted = list({sequence for sequence in request.sequences if sequence >= request.start})
    return [range(first, end + 1) for first, end in spans(wanted)]
