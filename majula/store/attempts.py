"""Which deliveries of a message count against it. The rules are the same on all engines.

A delivery ends in one of three ways: the message is done, its handler fails, or its worker falls silent. Silence proves nothing:
another job may have killed the worker, or the message may never have reached it. So such a message is a *suspect*, and is
repeated alone. Only a failure, or silence while it ran alone, makes it a dead letter.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec

SILENT: Final = "its worker fell silent after this message was repeated on its own: it died, hung or lost its connection"
NO_REASON: Final = "its worker asked for a retry, and gave no reason"

MOST_EXCUSED: Final = 30
"""More silences are no chance, also if no worker has said that it ran the message alone."""

Stage = Literal[0, 1, 2]
WAITING: Final = 0
"""It was never delivered, or its handler has failed."""
OUT: Final = 1
"""A worker has it, perhaps beside others."""
ALONE: Final = 2
"""A worker runs it, and no other."""


class Attempts(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The deliveries of one message to one consumer."""

    count: int = 0
    stage: Stage = WAITING
    excused: int = 0
    """Deliveries that ended in a silence which may have had another cause."""
    error: str = ""
    """Of the last failure. Only a message that is given up keeps it."""

    @property
    def is_suspect(self) -> bool:
        """For a message that is due again."""
        return self.stage != WAITING

    def cause_of_death(self, limit: int) -> str:
        """For a message that is due again: why it is a dead letter; empty: it is none. limit: 0: there is none."""
        if limit and self.stage == ALONE and self.count >= limit:  # so the earlier silences were its own, too
            return SILENT
        if limit and self.stage == OUT and self.excused >= MOST_EXCUSED:
            return f"its workers fell silent {self.excused + 1} times; it may kill them before its handler begins"
        if limit and self.stage == WAITING and self.count - self.excused >= limit:
            return self.error or NO_REASON
        return ""

    def delivered(self, *, announces: bool) -> Attempts:
        """announces: the worker will say when it runs a suspect alone. Any other is taken to begin it at once."""
        stage: Stage = ALONE if self.is_suspect and not announces else OUT
        excused = self.excused
        if self.stage == OUT:  # its last worker fell silent, perhaps because of another message
            excused += 1
        return Attempts(self.count + 1, stage, excused)

    def announced(self, *, is_alone: bool) -> Attempts:
        """Its worker says whether it runs it alone now."""
        return Attempts(self.count, ALONE if is_alone else OUT, self.excused)

    def failed(self, error: str, limit: int) -> Attempts:
        """Its worker asks for a retry."""
        is_last = 0 < limit <= self.count - self.excused
        return Attempts(self.count, WAITING, self.excused, (error or self.error) if is_last else "")

    def given_up(self, cause: str) -> Attempts:
        """It stays like this until its dead letter is stored."""
        return Attempts(self.count, WAITING, 0, cause)
