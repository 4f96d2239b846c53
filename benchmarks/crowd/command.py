"""Does a gateway carry a crowd? `python -m benchmarks crowd`: 5,000 WebSocket clients, beside nats-server.

Each client has a personal and a shared topic, at one of two linked servers. No role may restart, all must get in and stay,
no message may be missing, nothing may be shed for lack of memory, and the health check must answer within a second.
No message may be surplus either, and the CPU has limits. The command exits with 1 if a must is missed.
The musts apply to clients that ask for BATCH; `unbatched` shows the default layout with clients that do not.
The scene `arrival` needs a cgroup, and so usually root.
In the scene `follow`, 2,000 plain clients follow one room of a log. It is played once, at the first layout of `--servers`.
There, no message may be out of sequence, no gap may be told, and a single message may cost at most 1.5 times a publication.

With `--javascript`, after `make node`, the crowd has the JavaScript client and signed tokens. That run leaves out NATS,
`unbatched`, `follow` and the limits of CPU. Its one process of Node.js needs more CPU than the node, so its times say little
about the gateway.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import resource
from collections import deque
from collections.abc import Iterator
from functools import partial

from benchmarks import cgroup, machine, report
from benchmarks.crowd.counts import Tally
from benchmarks.crowd.scenes import IDLE_S, Crowd, FollowScene, Scene
from benchmarks.crowd.servers import LAYOUTS, MajulaPair, NatsPair, Pair
from benchmarks.crowd.table import COMPARISONS, FOLLOW_ROUND, NATS, SCENES, UNBATCHED, CrowdRun, Outcome, Played, misses, render
from benchmarks.peers.command import names
from benchmarks.scope import Scope

_ARRIVAL_CORES = 1 / 3
_GRACE_S = 30.0  # longer than a node drains


def add_arguments(parser: argparse.ArgumentParser) -> None:
    servers = [*LAYOUTS, *COMPARISONS]
    parser.add_argument("--clients", type=int, default=5_000, help="default 5,000")
    parser.add_argument("--followers", type=int, default=2_000, help="of the scene follow (default 2,000)")
    parser.add_argument(
        "--servers",
        type=partial(names, servers),
        default=["default", NATS, "single", UNBATCHED],
        metavar="A,B",
        help=f"layouts of Majula, and comparisons: of {', '.join(servers)} (default: all but compact)",
    )
    parser.add_argument(
        "--scenes", type=partial(names, list(SCENES)), default=list(SCENES), metavar="A,B", help=f"of {', '.join(SCENES)}"
    )
    parser.add_argument("--rounds", type=int, default=3, help="of the scenes burst and follow (default 3)")
    parser.add_argument("--javascript", action="store_true", help="JavaScript clients with signed tokens; no comparisons")
    parser.add_argument("--patience", type=float, default=90.0, help="seconds after which a scene has failed (default 90)")


def run(arguments: argparse.Namespace) -> int:
    """Returns 1 if a must is missed, else 0."""
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    record = CrowdRun(
        machine=machine.describe(), began=report.now(), clients=arguments.clients, is_javascript=arguments.javascript
    )
    path = arguments.out or report.RESULTS / f"crowd-{record.began}.json"
    try:
        for server in arguments.servers:
            if server not in COMPARISONS or not record.is_javascript:
                _Series(server, arguments, record).play()
        layouts = [server for server in arguments.servers if server in LAYOUTS]
        if "follow" in arguments.scenes and layouts and not record.is_javascript:
            _play_follow(layouts[0], arguments, record)
    finally:  # what was measured until Ctrl-C is kept and shown
        report.write(record, path)
        print(f"\n{render(record)}\nRecord: {path}")
    return 1 if misses(record) else 0


def _play_follow(layout: str, arguments: argparse.Namespace, record: CrowdRun) -> None:
    """Publications and appends take turns, so that a change of the machine's speed meets both."""
    record.followers = arguments.followers
    with Scope(pinned_cores=arguments.pin, grace_s=_GRACE_S) as scope:
        pair = MajulaPair(scope, layout, kind="follower")
        crowd = Crowd(scope, pair, record.followers)
        for step in ["join", *list(FOLLOW_ROUND) * arguments.rounds, "restart"]:
            outcome = asyncio.run(FollowScene(pair, crowd).play(getattr(FollowScene, step), arguments.patience))
            record.follow_steps.append(Played(layout, step, outcome))
            harms = outcome.harms(record.followers)
            print(f"{layout}, follow, {step}: {outcome.duration_s:.1f} s", *harms, sep="; ", flush=True)
            if harms:
                return  # its late messages would spoil the next step


class _Series:
    """The chosen scenes at one kind of server. Their outcomes are added to `record`."""

    def __init__(self, server: str, arguments: argparse.Namespace, record: CrowdRun) -> None:
        self._server = server
        self._arguments = arguments
        self._record = record

    def play(self) -> None:
        chosen = self._arguments.scenes
        waiting = deque(scene for scene in SCENES if scene in chosen for _ in range(self._rounds(scene)))
        if "join" in chosen:
            self._play_until_harm(waiting)
        while waiting:
            self._play_until_harm(waiting)
        if "arrival" in chosen:
            with cgroup.limited("crowd", _ARRIVAL_CORES) as group, self._started() as (pair, crowd):
                for pid in pair.pids():
                    cgroup.move(pid, group)
                self._play("arrival", pair, crowd)

    def _rounds(self, scene: str) -> int:
        """How often a crowd that is in plays this scene."""
        if scene in ("join", "arrival", "follow") or (scene == "idle" and self._server in COMPARISONS):
            return 0
        return self._arguments.rounds if scene == "burst" else 1

    def _play_until_harm(self, waiting: deque[str]) -> None:
        """Take scenes from `waiting`, with new servers and a new crowd. Late messages of a harmed scene would spoil the next."""
        with self._started() as (pair, crowd):
            is_unharmed = self._play("join", pair, crowd)
            while waiting and not is_unharmed:
                self._add(waiting.popleft(), Outcome(tally=Tally(subscribed=0), failure="the crowd did not join"))
            while waiting and is_unharmed:
                is_unharmed = self._play(waiting.popleft(), pair, crowd)

    def _play(self, scene: str, pair: Pair, crowd: Crowd) -> bool:
        """Returns whether the scene has done no harm."""
        script = getattr(Scene, scene)
        timeout_s = self._arguments.patience
        with contextlib.ExitStack() as stack:
            if scene == "idle":
                scope = stack.enter_context(Scope(pinned_cores=self._arguments.pin))
                script = partial(script, empty=self._start_pair(scope))
                timeout_s += IDLE_S
            outcome = asyncio.run(Scene(pair, crowd).play(script, timeout_s))
        self._add(scene, outcome)
        return not outcome.harms(self._record.clients)

    def _add(self, scene: str, outcome: Outcome) -> None:
        self._record.played.append(Played(self._server, scene, outcome))
        print(f"{self._server}, {scene}: {outcome.duration_s:.1f} s", *outcome.harms(self._record.clients), sep="; ", flush=True)

    @contextlib.contextmanager
    def _started(self) -> Iterator[tuple[Pair, Crowd]]:
        with Scope(pinned_cores=self._arguments.pin, grace_s=_GRACE_S) as scope:
            pair = self._start_pair(scope)
            print(f"{self._server}: the crowd's server has pid {pair.pids()[0]}, and its log in {scope.directory}", flush=True)
            yield pair, Crowd(scope, pair, self._record.clients)

    def _start_pair(self, scope: Scope) -> Pair:
        if self._server == NATS:
            return NatsPair(scope)
        if self._server == UNBATCHED:
            return MajulaPair(scope, "default", kind=UNBATCHED)
        return MajulaPair(scope, self._server, is_javascript=self._record.is_javascript)
