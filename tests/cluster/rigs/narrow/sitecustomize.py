"""Makes every Python process that has this folder in its PYTHONPATH like one of a 32-bit Debian 12.

It has neither uvloop nor setproctitle, and `datetime.fromtimestamp` ends in 2038.
"""

import ctypes
import gc
import sys
from datetime import datetime

sys.modules["uvloop"] = sys.modules["setproctitle"] = None

_wide = datetime.fromtimestamp


def _narrow(cls, seconds, tz=None):
    if not -(1 << 31) <= seconds < 1 << 31:
        raise OverflowError("timestamp out of range for platform time_t")
    return _wide(seconds, tz)


gc.get_referents(datetime.__dict__)[0]["fromtimestamp"] = classmethod(_narrow)  # the class itself is immutable
ctypes.pythonapi.PyType_Modified(ctypes.py_object(datetime))
