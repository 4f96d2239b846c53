"""The shared waits return the wanted answer, and a failure says what was awaited."""

import asyncio

import pytest

from tests.waiting import block_until, until, until_notified


def is_open():
    return False


async def test_awaitable_answers_are_polled_past_ignored_errors():
    divisors = iter([0, 1, 2, 3])

    async def ask():
        return 6 // next(divisors)

    assert await until(ask, lambda answer: answer < 6, ignoring=ZeroDivisionError, poll_s=0) == 3


async def test_other_errors_end_the_wait():
    with pytest.raises(ZeroDivisionError):
        await until(lambda: 1 / 0, ignoring=KeyError)


async def test_each_timeout_names_the_condition():
    with pytest.raises(TimeoutError, match=r"is_open at .*test_waiting.py:\d+; the last answer was False"):
        await until(is_open, timeout_s=0)
    with pytest.raises(TimeoutError, match="is_open at"):
        await until_notified(asyncio.Event(), is_open, timeout_s=0)
    with pytest.raises(AssertionError, match="is_open at"):
        block_until(is_open, timeout_s=0)
