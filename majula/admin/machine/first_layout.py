"""The layout of a new node on a machine with an old kernel or little memory."""

from __future__ import annotations

from typing import Final

from majula.system import CAN_FORK_ROLES, memory, pidfd_problem

_SMALL_BYTES: Final = 512 << 20  # an idle public node takes 210 MiB with `processes: separate`

_PRICE: Final = "All roles then share one core, most crashes restart them all, and the process that serves clients holds the keys"
_UNDO: Final = "majula config apply --set processes=separate && majula restart"


def reason_for_single() -> str:
    """What to tell the user whose new node gets `processes: single`; empty: the default fits this machine."""
    chosen = "the node runs in one process (`processes: single`)"
    if problem := pidfd_problem():
        return f"{chosen}, the only layout for this kernel: {problem}\n  {_PRICE}."
    if CAN_FORK_ROLES and memory.is_at_most(_SMALL_BYTES):
        reason = f"{chosen}, because it has only {memory.usable_bytes() >> 20} MiB of memory"
        return f"{reason}\n  {_PRICE}.\n  For a process for each role:  {_UNDO}"
    return ""
