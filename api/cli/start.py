"""How a program begins and ends: `majula`, and `python -m majula.runner`.

It imports next to nothing, because Ctrl-C may come at any moment, and a half-loaded module is no reason for a traceback.
"""

from __future__ import annotations

import atexit
import errno
import gc
import io
import os
import re
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO

from majula.system import FULL_DISK_ERRORS, terminal

CLOSED_PIPE = 141
"""The exit code that a shell reports for SIGPIPE."""

_OUTPUT_FAILURES = (*FULL_DISK_ERRORS, errno.EIO, errno.EBADF, errno.EPIPE)

_CONTROLS = re.compile(r"(?![\t\n]|\r\n)[\x00-\x1f\x7f-\x9f]")


class EscapingTerminal(io.TextIOWrapper):
    """A terminal that shows control characters as text (`\\x1b`), except tabs and line ends.

    All text of a command passes here, also that of click and of tracebacks. So a name or value that a stranger has chosen cannot
    move the cursor, set the title or fill the clipboard. `output.draw` writes a command's own sequences to `plain`.
    """

    def __init__(self, plain: TextIO) -> None:
        encoding = "utf-8" if plain.encoding == "ascii" else plain.encoding  # click would write past an ASCII stream, in UTF-8
        super().__init__(plain.buffer, encoding, "backslashreplace", line_buffering=True)
        self.plain = plain

    def write(self, text: str) -> int:
        super().write(_CONTROLS.sub(lambda control: ascii(control[0])[1:-1], text))
        return len(text)


def main() -> None:
    """Run the program `majula`."""
    words = sys.argv[1:]
    is_foreground = words[:1] in (["up"], ["join"]) and "--foreground" in words
    begin(runs_node=is_foreground or words[:2] in (["node", "run"], ["signaling", "run"]))
    # The first process of a container inherits every orphan, and each would stay as a zombie.
    if os.getpid() == 1 and _runs_user_commands(words):
        from majula.system.process import fork_below_init  # noqa: PLC0415  # see above

        fork_below_init()
    with paused_collector():
        from majula.api.cli.exits import Stopped  # noqa: PLC0415  # see above
        from majula.api.cli.main import main as run_command  # noqa: PLC0415  # see above

    terminal.make_output_blocking()
    with output_errors():
        raise_interrupts()
        try:
            run_command(windows_expand_args=False)  # else click expands topic patterns as file names
        except Stopped as stopped:
            stopped.end_process()
            raise
        finally:
            _end_on_interrupts()


def _runs_user_commands(words: list[str]) -> bool:
    """Whether these arguments name a command that runs one of the user again and again.

    For `elect join` that is the check. Its main command, like that of `raft lock`, has a parent that reaps.
    """
    return words[:1] == ["reply"] or words[:2] in (["store", "consume"], ["elect", "join"])


def begin(*, runs_node: bool = False) -> None:
    """Make Ctrl-C end this process without a word, lead closed standard streams to /dev/null, and protect the terminal.

    Args:
        runs_node: the process will become a node. Until that handles SIGTERM, the signal ends the process with 0, as it would
            the node. Without a handler, the first process of a container would not get the signal at all.
    """
    if runs_node and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    _end_on_interrupts()
    atexit.register(gc.freeze)  # Python would search all modules for garbage at its end, for a quarter of a command's time
    terminal.take_over()
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            # It gets the number of the closed stream, which the next socket would get otherwise.
            descriptor = os.open(os.devnull, os.O_RDWR)
            os.set_inheritable(descriptor, True)
            setattr(sys, name, open(descriptor, mode, encoding="utf-8"))  # noqa: SIM115  # until the process ends
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # as standard error: a character that the locale lacks is no crash
    if terminal.is_terminal(sys.stdout):
        sys.stdout = EscapingTerminal(sys.stdout)
    if terminal.is_terminal(sys.stderr):
        sys.stderr = EscapingTerminal(sys.stderr)


@contextmanager
def paused_collector() -> Iterator[None]:
    """Pause the garbage collector for imports: they make many objects, and next to no garbage."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.freeze()  # else the next collections would make up for the pause
            gc.enable()


def raise_interrupts() -> None:
    """From here on, Ctrl-C raises KeyboardInterrupt, as usual in Python."""
    if signal.getsignal(signal.SIGINT) == signal.SIG_DFL:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _end_on_interrupts() -> None:
    if signal.getsignal(signal.SIGINT) == signal.default_int_handler:  # else it is ignored, as in the background
        signal.signal(signal.SIGINT, signal.SIG_DFL)


@contextmanager
def output_errors() -> Iterator[None]:
    """End the process where standard output cannot be written: quietly if its reader has left, else (a full disk) with one
    sentence and exit code 1. A block that has reached its end keeps its exit code when the reader has left."""
    try:
        try:
            yield
        finally:
            try:
                sys.stdout.flush()
            except BrokenPipeError:
                discard_output(1)
    except OSError as error:
        if error.errno not in _OUTPUT_FAILURES or error.filename is not None:
            raise
        if error.errno == errno.EPIPE:
            discard_output(1, 2)
            sys.exit(CLOSED_PIPE)
        # The error of a write does not name its file.
        what = "standard output" if error.errno not in FULL_DISK_ERRORS or terminal.may_be_full(1, error) else "a file"
        discard_output(1)
        try:
            print(f"Error: {what} cannot be written: {error.strerror}", file=sys.stderr, flush=True)
        except OSError:
            discard_output(2)
        sys.exit(1)


def discard_output(*descriptors: int) -> None:
    """Lead streams that cannot be written to /dev/null: Python flushes them once more at its end."""
    for descriptor in descriptors:
        os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)


if __name__ == "__main__":
    main()
