"""`elect join --check`: a shell command that tells whether the holder's service works."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from majula.api.cli.duty_job import TOKEN_VARIABLE
from majula.api.cli.user_command import CommandFailed
from majula.api.sdk.election import Duty
from majula.api.sdk.failures import NoChild

_QUICKER_AT_START = 4  # the first pass may put the service to use, such as by adding its address


class CheckSettings(NamedTuple):
    """`--check` and the options that go with it."""

    command: str
    interval_s: float
    timeout_s: float
    failures: int
    start_timeout_s: float


async def until_unhealthy(
    settings: CheckSettings,
    duty: Duty,
    *,
    run: Callable[[bytes, Mapping[str, str]], Awaitable[None]],
    on_failure: Callable[[int, str], None],
) -> None:
    """Check until too many checks in a row have failed, or the duty is over.

    Args:
        run: runs the check once, as `Runner.run`.
        on_failure: gets the number of failures in a row, and the reason of the last.
    """
    starting_until = time.monotonic() + settings.start_timeout_s
    failures = 0
    # A check may renew something that only the holder may have. After a pause of this process, only the clock tells of a loss.
    while duty.is_valid:
        began_at = time.monotonic()
        interval_s = settings.interval_s
        try:
            await run(b"", {TOKEN_VARIABLE: duty.token})
        except (CommandFailed, NoChild) as error:
            if began_at < starting_until:
                interval_s /= _QUICKER_AT_START
            else:
                failures += 1
                on_failure(failures, str(error))
                if failures == settings.failures:
                    return
        else:
            starting_until = began_at
            failures = 0
        await asyncio.sleep(began_at + interval_s - time.monotonic())
