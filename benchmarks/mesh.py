"""Majula between nodes beside linked servers of other systems: `python -m benchmarks mesh`. Publisher or caller are at the first
of two (three) servers, subscribers or the echo at the last; otherwise as `peers`."""

from __future__ import annotations

import argparse

from benchmarks import targets
from benchmarks.peers import command
from benchmarks.peers.linked_servers import CASES, LINES, PAIRS, VARIANTS
from benchmarks.peers.records import PeersRun
from benchmarks.peers.table import render as render_shape
from benchmarks.turn import Slices, TurnOrder


def add_arguments(parser: argparse.ArgumentParser) -> None:
    command.add_options(parser, VARIANTS, CASES, usual=list(VARIANTS))


def run(arguments: argparse.Namespace) -> None:
    command.measure(arguments, VARIANTS, render, benchmark="mesh")


def take_turn(order: TurnOrder) -> Slices:
    """Cases of one variant."""
    return command.take_turn(order, VARIANTS)


def render(record: PeersRun) -> str:
    """A table for two servers, and one for three; each beside the nats-servers of the same number."""
    shapes = [(PAIRS, "nats-2", targets.MESH), (LINES, "nats-3", ())]
    texts = []
    for shape, base, goals in shapes:
        part = PeersRun(
            machine=record.machine,
            began=record.began,
            seed=record.seed,
            rounds=record.rounds,
            seconds=record.seconds,
            cases=[case for case in record.cases if case.variant in shape],
            servers=[server for server in record.servers if server.variant in shape],
        )
        if part.servers:
            texts.append(render_shape(part, known=list(shape), base=base, goals=goals))
    return "\n".join(texts)
