"""The inside of a worker's child process: it loads the handler, runs jobs, and reports their exceptions.

Arguments and results are bytes and plain values. The pool would break if it could not unpickle one.

After an update, a worker that still runs an earlier release starts this code. So `begin`, `load` and `run` must accept the
arguments of each release, and `Failure` must keep its fields.
"""

from __future__ import annotations

import concurrent.futures
import faulthandler
import inspect
import os
import pickle
import re
import signal
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Any, NamedTuple

from tblib import Traceback

from majula.api.sdk.callbacks import error_text
from majula.api.sdk.failures import free_locals, leading
from majula.api.sdk.jobs import PLAIN_ONLY, GiveUp, RetryLater, StoredMessage, check_result
from majula.system.process import catch_interrupt, isolate_child, on_fork
from majula.system.terminal import SHUTDOWN_SIGNALS

_MAX_FRAMES = 100  # the innermost ones
_MAX_CAUSES = 8
_DUMPED_FRAME = re.compile(r'^  File "(.+)", line (\d+) in (.+)$', re.MULTILINE)
_ESCAPE = re.compile(r"\\(x[0-9a-f]{2}|u[0-9a-f]{4}|U[0-9a-f]{8})")


class JobInterrupted(SystemExit):
    """Raised in a handler whose time is up. `except Exception`, asyncio and gevent all let a SystemExit pass."""


class Failure(NamedTuple):
    """An exception on its way to the worker. Not every one survives pickling, so it also travels in words."""

    module: str
    name: str
    text: str
    is_give_up: bool
    pickled: bytes
    frames: dict[str, Any] | None
    cause: Failure | None
    follows_signal: bool = False
    """Whether the child got SIGTERM or SIGINT during the job."""

    @classmethod
    def of(cls, error: BaseException, causes: int = _MAX_CAUSES) -> Failure:
        try:
            pickled = pickle.dumps(error)
        except Exception:  # its words will do
            pickled = b""
        trace = _innermost(error.__traceback__)
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        return cls(
            type(error).__module__,
            type(error).__name__,
            error_text(error),
            isinstance(error, GiveUp),
            pickled,
            Traceback(trace).to_dict() if trace else None,
            cls.of(cause, causes - 1) if cause is not None and causes else None,
        )

    def exception(self) -> Exception:
        """The exception with its traceback and its causes; or one of the same name and text, if that cannot be raised here."""
        error = self._unpickled()
        if not isinstance(error, Exception) or isinstance(error, StopIteration) or error_text(error) != self.text:
            error = type(self.name, (GiveUp if self.is_give_up else Exception,), {"__module__": self.module})(self.text)
        assert isinstance(error, Exception)
        # A frozen dataclass refuses the plain assignment.
        BaseException.__setattr__(error, "__cause__", self.cause.exception() if self.cause else None)
        return error.with_traceback(Traceback.from_dict(self.frames).as_traceback() if self.frames else None)

    def _unpickled(self) -> object:
        if self.module not in sys.modules:  # an import would block the worker's event loop
            return None
        try:
            return pickle.loads(self.pickled)  # noqa: S301 - from this program's own child
        except Exception:  # as when its constructor takes other arguments than it passes on
            return None


def _innermost(trace: TracebackType | None) -> TracebackType | None:
    for _ in range(len(list(traceback.walk_tb(trace))) - _MAX_FRAMES):
        assert trace is not None
        trace = trace.tb_next
    return trace


def traceback_of_dump(dump: str) -> TracebackType | None:
    """The frames of the handler in a stack that `faulthandler` has written. None: it shows no handler."""
    frames: list[tuple[str, int, str]] = []
    for file, line, function in _DUMPED_FRAME.findall(_ESCAPE.sub(lambda escape: chr(int(escape[1][1:], 16)), dump)):
        if file == __file__:
            break
        if function == "_process_worker":  # the pool's own loop: the job has not begun, or has ended
            return None
        frames.insert(0, (file, int(line), function))
    return _traceback_of(frames)


def traceback_of_interrupt(failure: Failure) -> TracebackType | None:
    """The frames of the handler that a `JobInterrupted` has passed.

    Those of Cython, as in gevent, are left out. Their paths are relative, so they would look like the program's own.
    """
    steps = traceback.walk_tb(failure.exception().__traceback__)
    frames = [(frame.f_code.co_filename, line, frame.f_code.co_name) for frame, line in steps]
    return _traceback_of([frame for frame in frames if frame[0] != __file__ and os.path.isabs(frame[0])])


def _traceback_of(frames: list[tuple[str, int, str]]) -> TracebackType | None:
    """frames: file, line and function, the outermost first."""
    lines = [f'File "{file}", line {line}, in {function}' for file, line, function in frames]
    trace: TracebackType | None = Traceback.from_string("\n".join(lines), strict=False).as_traceback() if lines else None
    return trace


class _State:
    handler: Callable[[StoredMessage], object]
    lifeline: Any  # a connection of multiprocessing, whose class differs by system
    stack_pipe: Any
    was_signalled = False
    is_interruptible = False


_state = _State()


def begin(lifeline: Any, stack_pipe: Any, worker: int | None = None) -> None:
    """Leave the signals to the worker, and end with it.

    Args:
        lifeline: a pipe that only the worker can write.
        stack_pipe: a pipe that tells the worker where an interrupt has found this process.
        worker: its pid.
    """
    _state.lifeline = lifeline
    if worker is None:  # A worker of 0.4.0 interrupts no job, and passes its pid as the second argument.
        worker = stack_pipe
    else:
        _state.stack_pipe = stack_pipe
        catch_interrupt(_interrupt_job, stack_pipe.fileno())
    # systemd signals each process of a service. With SIG_IGN, the programs that a handler starts would ignore the signals too.
    for number in SHUTDOWN_SIGNALS:
        signal.signal(number, _note_signal)
    on_fork(after_in_child=_restore_signals)
    isolate_child(lifeline.fileno(), worker)
    with suppress(AttributeError, OSError, RuntimeError, ValueError):  # there is no standard error
        faulthandler.enable()


def _note_signal(*_: object) -> None:
    _state.was_signalled = True


def _interrupt_job(*_: object) -> None:
    """Raise only within a handler, and only once: the pool's own code and the handler's cleanup must go on."""
    if _state.is_interruptible:
        _state.is_interruptible = False
        raise JobInterrupted("the worker has interrupted this job")


def _restore_signals() -> None:
    for number in SHUTDOWN_SIGNALS:
        if signal.getsignal(number) is _note_signal:
            signal.signal(number, signal.SIG_DFL)


def load(initializer: bytes, handler: bytes, classes: bytes) -> Failure | None:
    """Call the initializer. Only then import the handler and the classes of its payloads, whose modules may need that."""
    try:
        if initialize := pickle.loads(initializer):  # noqa: S301 - all three are from this program's own worker
            _finish(initialize())
        _state.handler = pickle.loads(handler)  # noqa: S301
        pickle.loads(classes)  # noqa: S301
    except BaseException as error:
        return Failure.of(error)
    return None


def run(message: bytes) -> Failure | None:
    """Run one job."""
    _state.was_signalled = False
    pid = os.getpid()
    exit_code = 0
    try:
        _call_handler(message)
    except BaseException as raised:
        exit_code = (raised.code or 0) if isinstance(raised, SystemExit) and isinstance(raised.code, int | None) else 1
        failure = _failure_of_job(leading(raised))
        free_locals(raised)
        return failure
    finally:
        _flush()
        if os.getpid() != pid:  # a fork of the handler must not answer for the job
            os._exit(exit_code)
    return None


def _call_handler(message: bytes) -> None:
    try:
        _state.is_interruptible = True
        _finish(_state.handler(pickle.loads(message)))  # noqa: S301 - the worker has pickled what it had decoded
    finally:
        _state.is_interruptible = False


def _failure_of_job(error: BaseException) -> Failure:
    if isinstance(error, RetryLater):
        return Failure.of(RetryLater(error.delay_s))  # a subclass might not survive the way
    return Failure.of(error)._replace(follows_signal=_state.was_signalled)


def _finish(result: object) -> None:
    while isinstance(result, concurrent.futures.Future):
        result = result.result()
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError(PLAIN_ONLY)
    check_result(result)


def _flush() -> None:
    """Write what the job has printed: this process may be killed during a later one."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError, OSError, ValueError):  # the stream is missing or closed
            stream.flush()
