"""Which faults happen, in which order. The same seed draws the same ones."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random

ENDING_NODES = ("kill_node", "restore_node", "restore_group", "replace_member", "two_at_once")
SPARING_NODES = (
    "kill_actor",
    "freeze_actor",
    "quarantine",
    "freeze_node",
    "stall",
    "full_disk",
    "clock_step",
    "cut",
    "long_cut",
    "cut_between",
    "new_address",
    "kill_tunnel_service",
    "kill_proxy_service",
    "stop_nats",
)
KINDS = ENDING_NODES + SPARING_NODES
"""Each is a method of `Faults`."""

_SLOW = ("quarantine", "long_cut")  # more than a minute each
_ENDING_SHARE = 0.6


@dataclass(frozen=True)
class Fault:
    """seed: of all choices within it, such as the machine and the duration."""

    kind: str
    seed: int


def draw(seed: int, kinds: Sequence[str], progress: Iterator[float]) -> Iterator[Fault]:
    """Each kind once, then further rounds until the time is over. progress: the share of the time that has passed.

    Towards the end no node is ended, so that its processes get old enough to show a leak.
    """
    random = Random(seed)
    for kind in sorted(random.sample(kinds, len(kinds)), key=lambda kind: kind in _SLOW):
        yield Fault(kind, random.getrandbits(32))
    while True:
        has_drawn = False
        for kind in random.sample(kinds, len(kinds)):
            fault, passed = Fault(kind, random.getrandbits(32)), next(progress)
            if passed >= 1:
                return
            if kind in SPARING_NODES or passed < _ENDING_SHARE:
                has_drawn = True
                yield fault
        if not has_drawn:
            return
