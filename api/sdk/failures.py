"""What a worker reads from the exception of a job: its text, its place, and whether it is the job's own fault."""

from __future__ import annotations

import os
import re
import traceback
from concurrent.futures import BrokenExecutor, Executor
from pathlib import Path

from majula.api.sdk.callbacks import error_text
from majula.api.sdk.jobs import GiveUp, RetryLater
from majula.store.operations import ERROR_CHARACTERS

_CLIENT = f"{Path(__file__).parent.parent}{os.sep}"
_STANDARD_LIBRARY = f"{Path(traceback.__file__).parent}{os.sep}"
_PLACE_CHARACTERS = 400
_PRINTED_FRAME = re.compile(r'^ +File "(.+)", line (\d+), in (.+)$', re.MULTILINE)


def leading(error: BaseException) -> BaseException:
    """The exception that decides about a job. Out of a TaskGroup, a real failure goes first."""
    while isinstance(error, BaseExceptionGroup):
        _, failures = error.split((RetryLater, GiveUp))
        error = (failures or error).exceptions[0]
    return error


def describe(error: BaseException) -> str:
    """The error for a dead letter. The text is cut so that the store keeps the place at its end."""
    text = f"{type(error).__name__}: {error_text(error)}".removesuffix(": ")
    place = _place(error)
    return text[: ERROR_CHARACTERS - len(place)] + place


def _place(error: BaseException) -> str:
    """The innermost line of the program's own code, else of a library; empty: the client itself has raised the error."""
    frames = [(frame.f_code.co_filename, line, frame.f_code.co_name) for frame, line in traceback.walk_tb(error.__traceback__)]
    if type(error.__cause__).__name__.endswith("RemoteTraceback"):  # process pools bring their child's frames only as text
        frames += _PRINTED_FRAME.findall(str(error.__cause__))
    frames = [frame for frame in frames if not frame[0].startswith(_CLIENT)]
    if not frames:
        return ""
    file, line, function = ([frame for frame in frames if not _is_library(frame[0])] or frames)[-1]
    return " at " + f"{file}:{line} in {function}"[-_PLACE_CHARACTERS:]


def _is_library(file: str) -> bool:
    return file.startswith((_STANDARD_LIBRARY, "<")) or f"-packages{os.sep}" in file


def free_locals(error: BaseException) -> None:
    """Free the local variables of the calls that an exception, its causes and its members have ended. Their lines stay known.

    Futures and threads leave them in reference cycles, and Python collects those by the count of objects, whatever their size.
    """
    pending = [error]
    seen: set[int] = set()
    while pending:
        error = pending.pop()
        if id(error) in seen:
            continue
        seen.add(id(error))
        traceback.clear_frames(error.__traceback__)
        pending += [other for other in (error.__cause__, error.__context__) if other is not None]
        if isinstance(error, BaseExceptionGroup):
            pending += error.exceptions


class NoChild(Exception):
    """A job was not run, because its worker could not start a child process."""


def is_refused_by_pool(error: BaseException) -> bool:
    """Whether a pool of the program was broken before it got the job. One that breaks under a job fails its future instead."""
    return isinstance(error, BrokenExecutor) and any(
        frame.f_code.co_name == "submit" and isinstance(frame.f_locals.get("self"), Executor)
        for frame, _ in traceback.walk_tb(error.__traceback__)
    )
