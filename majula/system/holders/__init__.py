"""Which process holds a lock file, and which others it holds. Nothing here tries a free lock, which would refuse a starting node.

The pid in a lock file proves nothing: after a crash, another program may have it. `linux` asks the kernel, and says what each
function promises. On the other systems the holder keeps `notes`, and a second lock of `macos` or `windows` vouches for them.
"""

from __future__ import annotations

import sys

if sys.platform == "linux":
    from majula.system.holders.linux import ASKS_KERNEL, all_holders, announced, holder_of, kept_from_cleaner, locks_of
else:
    from majula.system.holders.notes import ASKS_KERNEL, all_holders, announced, holder_of, kept_from_cleaner, locks_of

__all__ = ["ASKS_KERNEL", "all_holders", "announced", "holder_of", "kept_from_cleaner", "locks_of"]
