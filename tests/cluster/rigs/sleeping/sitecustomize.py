"""Shifts the clocks of every Python process that has this folder in its PYTHONPATH; see `tests.cluster.rigs.sleep_rig`.

Timers that are running keep their real time. What they read when they fire is shifted.
"""

import mmap
import os
import struct
import time

import uvloop

with open(os.environ["SHIFTED_CLOCKS"], "rb") as _file:
    _shifts = mmap.mmap(_file.fileno(), 0, access=mmap.ACCESS_READ)


def _shifted(read, number):
    def shifted(*arguments):
        while True:
            shift = struct.unpack_from("d", _shifts, 8 * number)
            now = read(*arguments)
            if shift == struct.unpack_from("d", _shifts, 8 * number):  # else the process was stopped in between
                return now + shift[0]

    return shifted


uvloop.Loop.time = _shifted(uvloop.Loop.time, 0)
time.monotonic = _shifted(time.monotonic, 1)
time.perf_counter = _shifted(time.perf_counter, 1)
_real_time, _boot_time = time.clock_gettime, _shifted(time.clock_gettime, 2)
time.clock_gettime = lambda clock: _boot_time(clock) if clock == time.CLOCK_BOOTTIME else _real_time(clock)
