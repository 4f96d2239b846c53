"""The `sitecustomize` of the first two releases. They need functions that a Python lacks if it was built for an old Linux."""

import ctypes
import os
import signal

_libc = ctypes.CDLL(None, use_errno=True)


def _checked(result):
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result


if not hasattr(os, "pidfd_open"):
    os.P_PIDFD = 3
    os.pidfd_open = lambda pid, flags=0: _checked(_libc.syscall(434, pid, flags))
    signal.pidfd_send_signal = lambda pidfd, number: _checked(_libc.syscall(424, pidfd, number, 0, 0))
if not hasattr(os, "memfd_create"):
    os.MFD_CLOEXEC = 1
    os.memfd_create = lambda name, flags: _checked(_libc.memfd_create(name.encode(), flags))
