"""One side of `before`, in a process of its own: `python -m benchmarks.turn ORDER`.

For each line on its standard input it measures one slice of its work, and prints the figures as JSON: an empty list when it is
done.

It measures the Majula of the checkout in which it runs. It imports only the module that the order names, because another one may
need a function that an earlier Majula lacks. That module has a generator `take_turn(order)`, which yields the parts of each
slice.
"""

from __future__ import annotations

import contextlib
import importlib
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec

import majula
from benchmarks.scope import ROOT, StartFailed, interrupt_on_signals

SLICE_S = 0.1
"""A virtual machine can lose half of its speed for a second, while its host runs others. Shorter slices share that fairly."""


class TurnOrder(msgspec.Struct, frozen=True, kw_only=True):
    """What is to be measured.

    Attributes:
        question: a module of `benchmarks`.
        way: Majula or a peer, by the question's name for it.
        parts: which pieces of the question's work.
        slices: into how many a piece of work is cut, unless it has a size of its own. Each lasts `SLICE_S` or a few
            times that.
        lasting: a directory that stays until all turns are over.
    """

    question: str
    way: str
    parts: list[str]
    slices: int
    lasting: str


class Part(msgspec.Struct, frozen=True):
    """The figures of one piece of work. Only `peers` and `mesh` know the CPU time by side, and the cores that others used."""

    name: str
    figures: dict[str, float]
    cpu_us: dict[str, float] = {}
    others_cores: float = 0.0


Slices = Iterator[list[Part]]


def _main(order: TurnOrder) -> None:
    if not Path(majula.__file__).resolve().is_relative_to(ROOT):
        raise StartFailed(f"Python has imported {majula.__file__}, not the Majula of {ROOT}")
    interrupt_on_signals()
    question = importlib.import_module(f"benchmarks.{order.question}")
    with contextlib.closing(question.take_turn(order)) as slices:
        for _ in sys.stdin:
            with contextlib.redirect_stdout(sys.stderr):  # a question prints its progress
                parts: list[Part] = next(slices, [])
            print(msgspec.json.encode(parts).decode(), flush=True)


if __name__ == "__main__":
    _main(msgspec.json.decode(sys.argv[1], type=TurnOrder))
