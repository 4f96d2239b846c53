"""Replay one run: `python -m tests.simulation tables --seed 0x5EED --until 900 --trace`, or look for a bad one: `--runs 1000`.

Many nodes: `python -m tests.simulation routing --nodes 10 100 1000 --mesh 1 --runs 100 --changes 3 --storms 0` makes each mesh
once and lets every seed go on from there; it can be split by `--seed`.

Quiet meshes, cut for a second to an hour: `python -m tests.simulation absences --runs 150`.

Publications through stalls, cuts and restarts: `python -m tests.simulation outages --runs 300`.

Groups: `python -m tests.simulation raft --runs 100`. `--bug 'pre-vote is missing'` breaks the core in one place, `--bugs` in
each known place, one after the other, and tells which seed finds it.
"""

from __future__ import annotations

import argparse
import sys
import time
from dataclasses import replace

from tests.simulation import absences, claims, election, flow, kcp, outages, raft, raft_bugs, retained, routing, streams, tables
from tests.simulation.mesh import RoutingPlan
from tests.simulation.network import SimulationFailure
from tests.simulation.node import Plan

SCENARIOS = {
    "tables": tables.run,
    "claims": claims.run,
    "flow": flow.run,
    "kcp": kcp.run,
    "retained": retained.run,
    "streams": streams.run,
    "election": election.run,
}
# The seed alone decides a run of these.
HISTORIES = {"absences": absences.run, "outages": outages.run}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("what", choices=sorted([*SCENARIOS, *HISTORIES, "raft", "routing"]))
    parser.add_argument("--seed", type=lambda text: int(text, 0), default=1)
    parser.add_argument("--runs", type=int, default=1, help="so many seeds, from --seed on")
    parser.add_argument("--gateways", type=int, default=3)
    parser.add_argument("--loss", type=float, default=0.05)
    parser.add_argument("--steps", type=int, default=4_000)
    parser.add_argument("--until", type=int, default=None, help="stop at this event")
    parser.add_argument("--trace", action="store_true")
    many = parser.add_argument_group("routing")
    many.add_argument("--nodes", type=int, nargs="+", default=[30], help="of one mesh; several: one after the other")
    many.add_argument("--changes", type=int, default=10, help="single changes, each given its time to settle")
    many.add_argument("--mesh", type=lambda text: int(text, 0), default=None, help="seed of the mesh that all runs begin with")
    many.add_argument("--storms", type=int, default=2, help="many changes at once, in a network that loses")
    groups = parser.add_argument_group("raft")
    groups.add_argument("--bug", choices=sorted(raft_bugs.BUGS), help="with this bug")
    groups.add_argument("--bugs", action="store_true", help="with each bug, --runs seeds at most")
    arguments = parser.parse_args()
    if arguments.what == "routing":
        return _route(arguments)
    if arguments.what in HISTORIES:
        return _run_histories(arguments)
    if arguments.what == "raft":
        return _run_groups(arguments)
    began, steps = time.monotonic(), 0
    for seed in range(arguments.seed, arguments.seed + arguments.runs):
        plan = Plan(seed=seed, gateways=arguments.gateways, loss=arguments.loss, steps=arguments.steps)
        try:
            outcome = SCENARIOS[arguments.what](plan, until=arguments.until, trace=arguments.trace)
        except SimulationFailure as failure:
            print(failure)
            return 1
        steps += outcome.steps
    taken_s = time.monotonic() - began
    print(f"{arguments.runs} runs, {steps:,} steps, {steps / max(taken_s, 1e-9):,.0f} steps/s, last: {outcome}")
    return 0


def _route(arguments: argparse.Namespace) -> int:
    seeds = range(arguments.seed, arguments.seed + arguments.runs)
    rows, failed = [], 0
    for nodes in arguments.nodes:
        plan = RoutingPlan(nodes=nodes, changes=arguments.changes, storms=arguments.storms)
        if arguments.mesh is not None:
            # All links at once: the least work, and what is looked at is what comes after.
            outcomes, bad = routing.run_from(replace(plan, seed=arguments.mesh, join_s=0.0), seeds, trace=arguments.trace)
            failed += bad
        else:
            outcomes = []
            for seed in seeds:
                try:
                    outcomes.append(routing.run(replace(plan, seed=seed), trace=arguments.trace))
                except SimulationFailure as failure:
                    print(failure)
                    return 1
                print(f"seed {seed:#x}: {outcomes[-1]}", flush=True)
        rows.append(routing.row(outcomes))
    print("| nodes | seeds | changes | settled: median | worst | messages a link and change: mean | worst |", *rows, sep="\n")
    print(f"{failed} of {len(seeds) * len(arguments.nodes)} runs failed")
    return min(failed, 1)


def _run_histories(arguments: argparse.Namespace) -> int:
    failed = 0
    for seed in range(arguments.seed, arguments.seed + arguments.runs):
        try:
            HISTORIES[arguments.what](seed, trace=arguments.trace)
        except SimulationFailure as failure:
            print(failure, flush=True)
            failed += 1
    print(f"{failed} of {arguments.runs} runs failed")
    return min(failed, 1)


def _run_groups(arguments: argparse.Namespace) -> int:
    plan = Plan(seed=arguments.seed, loss=arguments.loss, steps=arguments.steps)
    if arguments.bugs:
        return _find_bugs(plan, arguments.runs)
    runs, total = 0, raft.Count()
    try:
        with raft_bugs.seeded(arguments.bug):
            for runs in range(arguments.runs):
                total += raft.run(replace(plan, seed=plan.seed + runs), until=arguments.until, trace=arguments.trace)
    except SimulationFailure as failure:
        print(failure)
        print(f"{runs} groups before it passed: {total}")
        return 1
    print(f"{arguments.runs} groups: {total}; nothing was violated")
    return 0


def _find_bugs(plan: Plan, seeds: int) -> int:
    missed = 0
    print("| bug | seed | violated |", "|---|---|---|", sep="\n")
    for name in raft_bugs.BUGS:
        found = raft_bugs.find(name, plan, seeds)
        if found is None:
            missed += 1
            print(f"| {name} | | not found by {seeds} seeds |", flush=True)
        else:
            print(f"| {name} | {found[0]:#x} | {found[1]} |", flush=True)
    print(f"{len(raft_bugs.BUGS) - missed} of {len(raft_bugs.BUGS)} bugs found")
    return min(missed, 1)


if __name__ == "__main__":
    sys.exit(main())
