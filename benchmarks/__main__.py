"""One command: `python -m benchmarks QUESTION`; see the package's own words."""

from __future__ import annotations

import argparse
import subprocess
import sys
from pathlib import Path

import msgspec

import benchmarks
from benchmarks import (
    arrays,
    balance,
    before,
    blocking,
    calls,
    compact,
    console,
    election,
    failover,
    fleet,
    growth,
    idle,
    idlelink,
    javascript,
    jetstream,
    kcp,
    lossy,
    mesh,
    nats,
    path,
    payloads,
    plain_http,
    proxy,
    raft,
    raftfailover,
    retained,
    scope,
    signaling,
    slow,
    slownode,
    store,
    transfer,
    tunnel,
    tunnelpath,
    upload,
    users,
)
from benchmarks.crowd import command as crowd
from benchmarks.memory import command as memory
from benchmarks.peers import command as peers
from benchmarks.peers.records import PeersRun
from benchmarks.peers.table import render as render_peers
from benchmarks.routine import command as routine
from tests.releases import UnknownRevision

_INTERRUPTED = 130
_QUESTIONS = {
    "peers": peers,
    "mesh": mesh,
    "failover": failover,
    "kcp": kcp,
    "idle": idle,
    "idlelink": idlelink,
    "fleet": fleet,
    "compact": compact,
    "path": path,
    "growth": growth,
    "memory": memory,
    "calls": calls,
    "arrays": arrays,
    "slow": slow,
    "slownode": slownode,
    "tunnel": tunnel,
    "tunnelpath": tunnelpath,
    "lossy": lossy,
    "transfer": transfer,
    "http": plain_http,
    "proxy": proxy,
    "balance": balance,
    "upload": upload,
    "raft": raft,
    "raftfailover": raftfailover,
    "store": store,
    "jetstream": jetstream,
    "election": election,
    "signaling": signaling,
    "nats": nats,
    "console": console,
    "javascript": javascript,
    "payloads": payloads,
    "blocking": blocking,
    "retained": retained,
    "users": users,
    "crowd": crowd,
    "routine": routine,
    "before": before,
}


def main() -> int:
    """Returns 0, 1 when something could not be started or a benchmark has missed a must, 130 after Ctrl-C."""
    parser = _parser()
    arguments = parser.parse_args()
    scope.interrupt_on_signals()
    try:
        match arguments.question:
            case "table":
                for record in arguments.records:
                    print(render(record))
            case "actors":
                return _run_actors(arguments.rest)
            case "all":
                return _run_all(parser, pin=arguments.pin_text)
            case question:
                return _QUESTIONS[question].run(arguments) or 0
    except (scope.StartFailed, UnknownRevision) as failure:
        print(failure, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return _INTERRUPTED
    return 0


def render(file: Path) -> str:
    """The tables of a record that was written earlier, whichever question it answers."""
    text = file.read_bytes()
    match msgspec.json.decode(text).get("benchmark"):
        case "peers":
            return render_peers(msgspec.json.decode(text, type=PeersRun))
        case "mesh":
            return mesh.render(msgspec.json.decode(text, type=PeersRun))
        case "idle":
            return idle.render(msgspec.json.decode(text, type=idle.IdleRun))
        case "idlelink":
            return idlelink.render(msgspec.json.decode(text, type=idlelink.IdleLinkRun))
        case "compact":
            return compact.render(msgspec.json.decode(text, type=compact.CompactRun))
        case "fleet":
            return fleet.render(msgspec.json.decode(text, type=fleet.FleetRun))
        case "failover":
            return failover.render(msgspec.json.decode(text, type=failover.FailoverRun))
        case "kcp":
            return kcp.render(msgspec.json.decode(text, type=kcp.KcpRun))
        case "path":
            return path.render(msgspec.json.decode(text, type=path.PathRun))
        case "growth":
            return growth.render(msgspec.json.decode(text, type=growth.GrowthRun))
        case "memory":
            return memory.render(msgspec.json.decode(text, type=memory.MemoryRun))
        case "calls":
            return calls.render(msgspec.json.decode(text, type=calls.CallsRun))
        case "slow":
            return slow.render(msgspec.json.decode(text, type=slow.SlowRun))
        case "slownode":
            return slownode.render(msgspec.json.decode(text, type=slownode.SlowNodeRun))
        case "tunnel":
            return tunnel.render(msgspec.json.decode(text, type=tunnel.TunnelRun))
        case "tunnelpath":
            return tunnelpath.render(msgspec.json.decode(text, type=tunnelpath.PathsRun))
        case "lossy":
            return lossy.render(msgspec.json.decode(text, type=lossy.LossyRun))
        case "transfer":
            return transfer.render(msgspec.json.decode(text, type=transfer.TransferRun))
        case "http":
            return plain_http.render(msgspec.json.decode(text, type=plain_http.HttpRun))
        case "proxy":
            return proxy.render(msgspec.json.decode(text, type=proxy.ProxyRun))
        case "balance":
            return balance.render(msgspec.json.decode(text, type=balance.BalanceRun))
        case "upload":
            return upload.render(msgspec.json.decode(text, type=upload.UploadRun))
        case "raft":
            return raft.render(msgspec.json.decode(text, type=raft.RaftRun))
        case "raftfailover":
            return raftfailover.render(msgspec.json.decode(text, type=raftfailover.RaftFailoverRun))
        case "store":
            return store.render(msgspec.json.decode(text, type=store.StoreRun))
        case "jetstream":
            return jetstream.render(msgspec.json.decode(text, type=jetstream.JetStreamRun))
        case "election":
            return election.render(msgspec.json.decode(text, type=election.ElectionRun))
        case "nats":
            return nats.render(msgspec.json.decode(text, type=nats.NatsRun))
        case "signaling":
            return signaling.render(msgspec.json.decode(text, type=signaling.SignalingRun))
        case "console":
            return console.render(msgspec.json.decode(text, type=console.ConsoleRun))
        case "javascript":
            return javascript.render(msgspec.json.decode(text, type=javascript.JavaScriptRun))
        case "payloads":
            return payloads.render(msgspec.json.decode(text, type=payloads.PayloadsRun))
        case "blocking":
            return blocking.render(msgspec.json.decode(text, type=blocking.BlockingRun))
        case "retained":
            return retained.render(msgspec.json.decode(text, type=retained.RetainedRun))
        case "users":
            return users.render(msgspec.json.decode(text, type=users.UsersRun))
        case "crowd":
            return crowd.render(msgspec.json.decode(text, type=crowd.CrowdRun))
        case "routine":
            return routine.render(msgspec.json.decode(text, type=routine.RoutineRun))
        case "before":
            return before.render(msgspec.json.decode(text, type=before.BeforeRun))
        case other:
            return f"{file}: no record of these benchmarks (benchmark: {other})"


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks", description=benchmarks.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    questions = parser.add_subparsers(dest="question", required=True)
    for name, module in _QUESTIONS.items():
        question = questions.add_parser(name, description=module.__doc__)
        question.add_argument(
            "--pin", type=_cores, default=None, metavar="0,1", help="keep everything on these cores (default: nothing is pinned)"
        )
        question.add_argument(
            "--out", type=Path, default=None, help="file of the record (default: a new one in benchmarks/results)"
        )
        module.add_arguments(question)
    actors = questions.add_parser("actors", help="the actor system beside stock Thespian; options are its own", add_help=False)
    actors.add_argument("rest", nargs=argparse.REMAINDER)
    everything = questions.add_parser("all", description="Every question with its default options; about an hour.")
    everything.add_argument("--pin", dest="pin_text", default="", metavar="0,1")
    table = questions.add_parser("table", description="The tables of records that were written earlier.")
    table.add_argument("records", nargs="+", type=Path)
    return parser


def _cores(text: str) -> frozenset[int]:
    return frozenset(int(core) for core in text.split(","))


def _run_actors(rest: list[str]) -> int:
    return subprocess.run([sys.executable, "-m", "benchmarks.actors", *rest], check=False, cwd=scope.ROOT).returncode


def _run_all(parser: argparse.ArgumentParser, *, pin: str) -> int:
    """One after the other; a question that fails does not keep the others from being asked."""
    worst = _run_actors([])
    for name, module in _QUESTIONS.items():
        if module is before:
            continue  # it needs to be told which commit
        print(f"\n=== {name}\n", flush=True)
        try:
            worst = module.run(parser.parse_args([name, *(["--pin", pin] if pin else [])])) or worst
        except (scope.StartFailed, UnknownRevision) as failure:
            print(failure, file=sys.stderr)
            worst = 1
    return worst


if __name__ == "__main__":
    sys.exit(main())
