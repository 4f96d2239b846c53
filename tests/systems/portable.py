"""What tests import in place of names that Windows lacks."""

import os
import sys

if sys.platform == "win32":
    import winloop as uvloop
else:
    import uvloop

IS_ROOT = sys.platform != "win32" and os.geteuid() == 0

__all__ = ["IS_ROOT", "uvloop"]
