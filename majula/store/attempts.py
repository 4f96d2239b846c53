"""Which deliveries of a message count against it. The rules are the same on all engines.

A delivery ends with its worker's first verdict, or in silence. Silence proves nothing: another job may have killed the worker, or
the message may never have reached it. After its second silence a message is a *suspect*, and is repeated alone. Only a failure,
or silence while it ran alone, makes it a dead letter.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from majula.store.operations import Return

SILENT: Final = "its worker fell silent after this message was repeated on its own: it died, hung or lost its connection"
NO_REASON: Final = "its worker asked for a retry, and gave no reason"

MAX_EXCUSED: Final = 30
"""The most silences that are excused. More are no coincidence, even if no worker has said that it ran the message alone."""

_RETURNS_KEPT: Final = 8

Stage = Literal[0, 1, 2]
WAITING: Final = 0
"""The message was never delivered, or its worker has returned it."""
OUT: Final = 1
"""A worker has the message, perhaps beside others."""
ALONE: Final = 2
"""A worker runs the message, and no other."""


class Attempts(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The deliveries of one message to one consumer. A `limit` is the store's `attempts`; 0: unlimited."""

    count: int = 0
    stage: Stage = WAITING
    excused: int = 0
    """Deliveries that ended in a silence which may have had another cause."""
    error: str = ""
    """Why the message is given up; empty: it is not."""
    postponed: int = 0
    """Deliveries that their workers returned without a failure, or whose end is blamed on the worker."""
    returns: tuple[int, ...] = ()
    """The numbers of the latest deliveries that their workers returned."""
    worker: str = ""
    """The `WorkerId.label` of the last delivery, if it is known. The engine `sqlite` notes it only when it gives up."""

    @property
    def is_suspect(self) -> bool:
        """Whether a message that is due again must be repeated alone."""
        return self.stage == ALONE or (self.stage == OUT and self.excused > 0)

    @property
    def failures(self) -> int:
        """How many earlier deliveries count against a message that a worker has."""
        return self.count - 1 - self.excused - self.postponed

    def cause_of_death(self, limit: int) -> str:
        """Why a message that is due again is a dead letter; empty: it is delivered again."""
        if limit and self.stage == ALONE and self.count - self.postponed >= limit:  # so the earlier silences were its own, too
            return SILENT
        if limit and self.stage == OUT and self.excused >= MAX_EXCUSED:
            return f"its workers fell silent {self.excused + 1} times; it may kill them before its handler begins"
        return self.error

    def was_returned(self, number: int) -> bool:
        """Whether this delivery cannot be `done` any more. One that is too old to tell cannot: a repetition loses nothing."""
        return number in self.returns or (len(self.returns) == _RETURNS_KEPT and number < self.returns[0])

    def delivered(self, *, announces: bool, worker: str = "") -> Attempts:
        """The attempts after one more delivery.

        announces: the worker will say when it runs a suspect alone. Any other is taken to begin it at once.
        """
        stage: Stage = ALONE if self.is_suspect and not announces else OUT
        excused = self.excused
        if self.stage == OUT:  # its last worker fell silent, perhaps because of another message
            excused += 1
        return Attempts(self.count + 1, stage, excused, "", self.postponed, self.returns, worker)

    def pardoned(self) -> Attempts:
        """The attempts of a suspect whose last silence is blamed on its worker. It stays a suspect."""
        return replace(self, stage=ALONE, postponed=self.postponed + 1)

    def announced(self, *, is_alone: bool) -> Attempts:
        """The attempts after the worker has said whether it runs the message alone now."""
        return replace(self, stage=ALONE if is_alone else OUT)

    def returned(self, number: int, how: Return, error: str, limit: int) -> Attempts:
        """The attempts after the worker has returned the delivery with this number. A second verdict changes nothing."""
        if self.stage == WAITING:
            return self
        waiting = replace(self, stage=WAITING, returns=(*self.returns, number)[-_RETURNS_KEPT:])
        if how == "postpone":
            return replace(waiting, postponed=self.postponed + 1)
        if how == "give_up":
            return waiting.given_up(error or "its worker gave it up, and gave no reason")
        if is_last_attempt(self.failures, limit):
            return waiting.given_up(error or NO_REASON)
        return waiting

    def given_up(self, cause: str) -> Attempts:
        """The attempts of a message that is given up. They stay like this until its dead letter is stored."""
        return replace(self, stage=WAITING, error=cause)


def is_last_attempt(failures: int, limit: int) -> bool:
    """Whether one more failure makes a dead letter."""
    return 0 < limit <= failures + 1
