"""Does each harm, and heals it by the commands of the guides. A method returns when its harm is over."""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from random import Random

import psutil

from tests.netns.long_run.diagnosis import ABSENT, DISK_TROUBLE, NO_ANSWER, ROLE_TROUBLE, Cause
from tests.netns.long_run.features import GROUP, USES
from tests.netns.long_run.fleet import DATA, DISK, FILE, NAMES, SINGLE, Fleet, each
from tests.netns.long_run.ledger import Ledger
from tests.netns.long_run.services import ECHO_PORT, WEB_PORT
from tests.netns.machines import NETS
from tests.small_disk import fill
from tests.waiting import block_until

_HOLD_S = (19.0, 24.0)  # the tolerated failure, the two commands, and one more attempt
_LONG_S = 85.0  # routers forget a node after a minute, and certificates expire
_AFTER_BACKUP_S = 5.0
_REVISIONS_BEGIN = datetime(2025, 1, 1, tzinfo=UTC)
_IN_USE = tuple(USES)
_CLOCK_STEPS_S = (40, 3_600)  # within the life of a certificate, and beyond it
_STALLS = 6
_SHORT_CUT_S = 8.0  # links notice it

_NODE_DOWN = (*ABSENT, NO_ANSWER, "node_not_serving", *ROLE_TROUBLE)
_FULL_DISK = (*DISK_TROUBLE, "store_unavailable", "audit_not_stored", "transfer_waiting")
_BETWEEN_NODES = ("link:", "router", "identity", "signaling", "supervisor:")
"""Without one of these roles a node may lose its links."""


class Faults:
    """announce: called before a harm. until_well: waits until every feature works and no sign is left."""

    def __init__(self, fleet: Fleet, ledger: Ledger, announce: Callable[[Cause], None], until_well: Callable[[], None]) -> None:
        self._fleet, self._ledger, self._announce, self._until_well = fleet, ledger, announce, until_well
        self._host_number = 2

    def two_at_once(self, random: Random) -> None:
        """Two harms at two machines, twice. The second begins while the mesh still deals with the first, and heals before it."""
        harms = (self._killed_node, self._frozen_node, self._cut_off, self._full_disk, self._wrong_clock)
        for _ in range(2):
            first, second = random.choices(harms, k=2)
            here, there = random.sample(_IN_USE, 2)
            with first(here, random):
                time.sleep(random.uniform(0, 3))
                with second(there, random):
                    _hold(random)
            self._until_well()

    # --- processes

    def kill_actor(self, random: Random) -> None:
        for _ in range(3):
            name, _, pid = self._choose_actor(random, "kill", _IN_USE)
            self._fleet.run(name, f"kill -KILL {pid}")
            self._until_well()

    def freeze_actor(self, random: Random) -> None:
        """Its supervisor has to replace it."""
        for _ in range(2):
            name, _, pid = self._choose_actor(random, "freeze", _IN_USE)
            self._fleet.run(name, f"kill -STOP {pid}")
            block_until(lambda: self._has_ended(name, pid), what=f"the end of the frozen process at {name}", poll_s=1)  # noqa: B023
            self._until_well()

    def quarantine(self, random: Random) -> None:
        """Kill a role until its supervisor lets it wait for a minute. Without some roles the node would end instead."""
        name, role, _ = self._choose_actor(random, "quarantine", set(_IN_USE) - {SINGLE}, but=("supervisor", "config", "gateway"))

        def line() -> dict:
            return next(one for one in self._fleet.roles(name) if one["role"] == role)

        def kill_again() -> bool:
            if (found := line())["state"] == "running":
                self._fleet.ask(name, f"kill -KILL {found['pid']}")
            return found["state"] == "quarantined"

        block_until(kill_again, what=f"the quarantine of {role}", poll_s=0.1)
        time.sleep(max(0.0, line()["retry_in_s"]))

    def _choose_actor(self, random: Random, verb: str, names: Iterable[str], but: tuple[str, ...] = ()) -> tuple[str, str, int]:
        name = random.choice(sorted(names))
        block_until(
            lambda: all(line["state"] == "running" for line in self._fleet.roles(name)), what=f"all roles of {name}", poll_s=1
        )
        pids = {line["role"]: line["pid"] for line in self._fleet.roles(name)}
        role = random.choice(sorted(role for role in pids if not role.startswith(but)))
        hit = tuple(neighbour for neighbour in pids if pids[neighbour] == pids[role])
        words = f"{verb} {role} at {name}"
        if any(neighbour.startswith("supervisor:") for neighbour in hit):  # its children go with it
            self._announce(Cause(words, (name,), _NODE_DOWN))
        elif any(neighbour.startswith(_BETWEEN_NODES) for neighbour in hit):
            self._announce(Cause(words, (name,), (*ROLE_TROUBLE, *ABSENT), hit))
        else:
            self._announce(Cause(words, (name,), ROLE_TROUBLE, hit))
        return name, role, pids[role]

    def _has_ended(self, name: str, pid: int) -> bool:
        return self._fleet.ask(name, f"grep -q stopped /proc/{pid}/status")[0] != 0

    def kill_node(self, random: Random) -> None:
        with self._killed_node(random.choice(_IN_USE), random):
            _hold(random)

    @contextmanager
    def _killed_node(self, name: str, random: Random) -> Iterator[None]:
        self._announce(Cause(f"kill the node of {name}", (name,), _NODE_DOWN))
        self._kill(name)
        yield
        self._fleet.run(name, "majula up")

    def freeze_node(self, random: Random) -> None:
        with self._frozen_node(random.choice(_IN_USE), random):
            _hold(random)

    @contextmanager
    def _frozen_node(self, name: str, random: Random) -> Iterator[None]:
        self._announce(Cause(f"freeze the node of {name}", (name,), _NODE_DOWN))
        with _stopped(self._fleet.node_processes(name)):
            yield

    def stall(self, random: Random) -> None:
        """Whole nodes and pairs of processes, from too short to be noticed to longer than links and supervisors wait."""
        for _ in range(_STALLS):
            name, seconds = random.choice(_IN_USE), 0.2 * 25 ** random.random()
            processes = self._fleet.node_processes(name)
            if random.random() < 0.4 and name != SINGLE:
                processes = Random(random.random()).sample(processes, 2)
            words = f"stall {len(processes)} processes of {name} for {seconds:.1f} s"
            self._announce(Cause(words, (name,), _NODE_DOWN, stalls_until=time.monotonic() + seconds))
            with _stopped(processes):
                time.sleep(seconds)
            time.sleep(random.uniform(0, 3))

    def kill_tunnel_service(self, random: Random) -> None:
        self._announce(Cause("kill the service behind the tunnels", ("vps", "laptop"), ("tunnel_failing",)))
        self._kill_service(random, ECHO_PORT)

    def kill_proxy_service(self, random: Random) -> None:
        self._announce(Cause("kill the service behind the proxy", ("vps",), ("proxy_down",)))
        self._kill_service(random, WEB_PORT)

    def _kill_service(self, random: Random, port: int) -> None:
        self._fleet.services[port].kill()
        _hold(random)
        self._fleet.start_service(port)

    def stop_nats(self, random: Random) -> None:
        verb = random.choice(("kill", "freeze"))
        self._announce(Cause(f"{verb} nats-server", ("vps",), ("bridge_failing",)))
        server = self._fleet.nats
        if verb == "kill":
            server.kill()
            _hold(random)
            self._fleet.start_nats()
            return
        server.suspend()
        try:
            _hold(random)
        finally:
            _send([server, server.parent()], signal.SIGCONT)  # nsenter stops with its child, and would never end

    def _kill(self, name: str) -> None:
        _send(self._fleet.node_processes(name), signal.SIGKILL)
        block_until(lambda: not self._fleet.node_processes(name), what=f"the end of {name}", poll_s=0.1)

    # --- disks and clocks

    def full_disk(self, random: Random) -> None:
        """At the stores' machine, and at another."""
        for name in ("home", random.choice(("vps", "laptop"))):
            with self._full_disk(name, random):
                _hold(random)
            self._until_well()

    @contextmanager
    def _full_disk(self, name: str, random: Random) -> Iterator[None]:
        # A database that cannot write gives back the room of its log, so the disk need not stay full to the last block.
        self._announce(Cause(f"fill the disk of {name}", (name,), _FULL_DISK))
        ballast = self._fleet.machines[name].path(f"{DISK}/ballast")
        fill(ballast)
        yield
        codes = {finding["code"] for finding in self._fleet.ask_json(name, "majula status")["findings"]}
        assert not codes.isdisjoint(DISK_TROUBLE), f"the status of {name} has only {codes}"
        ballast.unlink()

    def clock_step(self, random: Random) -> None:
        for name, step_s in zip(random.sample(_IN_USE, 2), _CLOCK_STEPS_S, strict=True):
            with self._wrong_clock(name, random, (step_s,)):
                _hold(random)
            self._until_well()

    @contextmanager
    def _wrong_clock(self, name: str, random: Random, steps_s: Sequence[int] = _CLOCK_STEPS_S) -> Iterator[None]:
        by_s = random.choice(steps_s) * random.choice((-1, 1))
        # Only certificates go by the wall clock, and they tolerate five minutes.
        codes = (*ABSENT, "certificate_not_renewed") if abs(by_s) > 300 else ()
        self._announce(Cause(f"step the clock of {name} by {by_s} s", (name,), codes))
        self._fleet.clocks[name].set(by_s)
        assert abs(int(self._fleet.run(name, "date +%s")) - time.time() - by_s) < 10, "libfaketime does not work"
        yield
        self._fleet.clocks[name].set(0)

    # --- the network

    def cut(self, random: Random) -> None:
        with self._cut_off(random.choice(_IN_USE), random):
            _hold(random)

    def long_cut(self, random: Random) -> None:
        name = random.choice(_IN_USE)
        self._announce(Cause(f"cut off {name}", (name,), ABSENT, expires_certificates=name == "vps"))
        with self._dropping(name, NAMES):
            time.sleep(_LONG_S)

    def short_cut(self) -> None:
        """Always the same, for the rounds of `counts`."""
        with self._cut_off("laptop", Random()):
            time.sleep(_SHORT_CUT_S)

    @contextmanager
    def _cut_off(self, name: str, random: Random) -> Iterator[None]:
        self._announce(Cause(f"cut off {name}", (name,), ABSENT))
        with self._dropping(name, NAMES):
            yield

    def cut_between(self, random: Random) -> None:
        """Between two members the relay stands in. A member without the server may have no other way."""
        pair = random.sample(_IN_USE, 2)
        members = tuple(name for name in pair if name != "vps")
        self._announce(Cause(f"cut between {' and '.join(pair)}", members, ABSENT if "vps" in pair else ()))
        with self._dropping(pair[0], pair[1:]):
            _hold(random)

    @contextmanager
    def _dropping(self, name: str, others: Iterable[str]) -> Iterator[None]:
        internet = self._fleet.machines["vps"].router
        own, theirs = f"{NETS[name]}.0/24", "{ " + ", ".join(f"{NETS[other]}.0/24" for other in others) + " }"
        rules = f"ip saddr {own} ip daddr {theirs} drop; ip saddr {theirs} ip daddr {own} drop;"
        internet.run("nft", f"add table ip {name}; add chain ip {name} cut {{ type filter hook forward priority 0; {rules} }}")
        yield
        internet.run("nft", f"delete table ip {name}")

    def new_address(self, random: Random) -> None:
        """First only its router gets one, which the laptop cannot see. Then it moves to another network."""
        laptop = self._fleet.machines["laptop"]
        public, private = (laptop.router, NETS["laptop"]), (laptop.space, "192.168.1")
        for words, moved in (("the router of laptop", [public]), ("laptop", [public, private])):
            self._host_number += 1
            self._announce(Cause(f"give {words} a new address", ("laptop",), ABSENT))
            for space, net in moved:
                steps = ("addr flush", f"addr add {net}.{self._host_number}/24", f"route add default via {net}.1")
                space.run("ip", "-batch", "-", stdin="".join(f"{step} dev wan\n" for step in steps))
            self._until_well()

    # --- backups and members

    def restore_node(self, random: Random) -> None:
        """As in docs/guides/backups.md: the authority, the stores' node, and perhaps a third."""
        for name in _IN_USE[: random.choice((2, 3))]:
            backup_at = time.monotonic()
            self._fleet.run(name, "majula backup backup.tar")
            time.sleep(_AFTER_BACKUP_S)
            self._announce(Cause(f"restore {name} from a backup", (name,), _NODE_DOWN))
            self._kill(name)
            if name == "home":
                for feature in ("store", "delayed"):
                    self._ledger.restored(feature, backup_at, time.monotonic())
            self._fleet.run(name, f"rm -r {DATA} $(dirname {FILE}) && majula restore backup.tar && rm backup.tar")
            if name == "vps":
                self._fleet.run(name, "majula cluster confirm --all")
            self._until_well()

    def restore_group(self, random: Random) -> None:
        """As in docs/guides/raft-backups.md."""
        fleet = self._fleet
        name = random.choice(fleet.voters)
        revision = json.loads(fleet.run(name, f"majula raft backup {GROUP} group.backup --json"))["at"]
        time.sleep(_AFTER_BACKUP_S)
        self._announce(Cause(f"restore the Raft group at {name}", tuple(fleet.voters), (*_NODE_DOWN, "raft_not_working")))
        each(lambda voter: fleet.run(voter, f"majula down && rm -r {DATA}/raft/{GROUP}"), fleet.voters)
        self._ledger.restored("raft", revision, (datetime.now(UTC) - _REVISIONS_BEGIN).total_seconds() * 1e6)
        fleet.run(name, f"majula raft restore {GROUP} group.backup {FILE}")
        each(lambda voter: fleet.run(voter, "majula up"), fleet.voters)

    def replace_member(self, random: Random) -> None:
        """As in docs/guides/raft-operations.md. Then the dead machine returns, to be the next spare."""
        fleet = self._fleet
        dead, (new,) = fleet.voters[-1], set(NAMES) - set(fleet.voters)
        self._announce(Cause(f"replace the member {dead} by {new}", (dead,), _NODE_DOWN))
        self._announce(Cause("change the voters", tuple(NAMES), ("raft_peers_behind",)))
        self._kill(dead)
        fleet.run("vps", f"majula raft members remove {GROUP} {dead}")
        fleet.run("vps", f"majula raft members add {GROUP} {new}")
        fleet.voters[-1] = new
        fleet.run(dead, f"majula up && majula raft configure {GROUP} --remove && rm -r {DATA}/raft/{GROUP}")


def _hold(random: Random) -> None:
    time.sleep(random.uniform(*_HOLD_S))


@contextmanager
def _stopped(processes: Sequence[psutil.Process]) -> Iterator[None]:
    _send(processes, signal.SIGSTOP)
    try:
        yield
    finally:
        _send(processes, signal.SIGCONT)


def _send(processes: Iterable[psutil.Process], number: int) -> None:
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.send_signal(number)
