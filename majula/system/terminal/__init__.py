"""What a command has of its user: the standard streams, Ctrl-C and other signals, and the shell.

`posix` says what each function promises, `windows` only what differs. Both import next to nothing: a command needs them first.
`logins` finds the SSH logins in which a command may have been typed.
"""

from __future__ import annotations

import sys
from typing import Final

if sys.platform == "win32":
    from majula.system.terminal.windows import (
        HANGUP_SIGNALS,
        QUOTE,
        SHUTDOWN_SIGNALS,
        command_line,
        die_of,
        has_input,
        held_interrupts,
        held_shutdown_signals,
        is_terminal,
        make_output_blocking,
        may_be_full,
        on_stop_signals,
        release_shutdown_signals,
        take_over,
        without_echo,
    )
else:
    from majula.system.terminal.posix import (
        HANGUP_SIGNALS,
        QUOTE,
        SHUTDOWN_SIGNALS,
        command_line,
        die_of,
        has_input,
        held_interrupts,
        held_shutdown_signals,
        is_terminal,
        make_output_blocking,
        may_be_full,
        on_stop_signals,
        release_shutdown_signals,
        take_over,
        without_echo,
    )

HAS_OWN_DESKTOP: Final = sys.platform in ("darwin", "win32")
"""Whether a local user sees windows without a variable such as DISPLAY."""

__all__ = [
    "HANGUP_SIGNALS",
    "HAS_OWN_DESKTOP",
    "QUOTE",
    "SHUTDOWN_SIGNALS",
    "command_line",
    "die_of",
    "has_input",
    "held_interrupts",
    "held_shutdown_signals",
    "is_terminal",
    "make_output_blocking",
    "may_be_full",
    "on_stop_signals",
    "release_shutdown_signals",
    "shell_word",
    "take_over",
    "without_echo",
]


def shell_word(text: str) -> str:
    """One word of a command, as the user would type it."""
    return command_line([text])
