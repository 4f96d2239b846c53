"""`python refused_calls.py KIND ERROR COMMAND...`: run a command for which a seccomp filter lets some system calls fail.

It stands in for an old kernel, an old container, or a mount that refuses file times.
"""

import ctypes
import errno
import os
import shlex
import struct
import sys

# pidfd_send_signal, pidfd_open, clone3, close_range, openat2, pidfd_getfd, faccessat2: the same numbers on all processors
_NEWER_THAN_4_4 = (424, 434, 435, 436, 437, 438, 439)
_CALLS = {
    "old_kernel": _NEWER_THAN_4_4,
    "pidfd": (424, 434, 438),
    "times": {"x86_64": (280,), "aarch64": (88,), "i686": (320, 412), "armv7l": (348, 412)}.get(os.uname().machine),
}
_LOAD_NUMBER, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 6  # linux/filter.h
_FAIL, _ALLOW = 0x5_0000, 0x7FFF_0000  # linux/seccomp.h
_PR_SET_SECCOMP, _PR_SET_NO_NEW_PRIVS, _MODE_FILTER = 22, 38, 2


def refusing(kind: str, error: str) -> list[str]:
    """The words to put before a command."""
    return [sys.executable, "-I", "-S", __file__, kind, error]


def in_shell(kind: str, error: str, line: str) -> str:
    """A line for `sh` that runs this line with the filter."""
    return shlex.join([*refusing(kind, error), "sh", "-c", line])


def main(kind: str, error: str, *command: str) -> None:
    steps = [(_LOAD_NUMBER, 0, 0, 0)]
    for number in _CALLS[kind]:
        steps += [(_JUMP_IF_EQUAL, 0, 1, number), (_RETURN, 0, 0, _FAIL | getattr(errno, error))]
    steps.append((_RETURN, 0, 0, _ALLOW))
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    libc = ctypes.CDLL(None)
    assert not libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    assert not libc.prctl(_PR_SET_SECCOMP, _MODE_FILTER, struct.pack("HP", len(steps), ctypes.addressof(program)), 0, 0)
    os.execvp(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
