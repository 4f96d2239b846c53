"""One run: a thread reads each program, one asks the commands at each machine, and the caller's thread does the faults."""

from __future__ import annotations

import json
import re
import shutil
import threading
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import Random

import psutil

from tests.crashes import take_crashes
from tests.netns.long_run import counts, records
from tests.netns.long_run.diagnosis import Cause, Diagnosis, Sign, signs_of_nodes, signs_of_status
from tests.netns.long_run.faults import Faults
from tests.netns.long_run.features import GROUP, USES
from tests.netns.long_run.fleet import BEHIND_ROUTERS, CERTIFICATE_S, LOG, NAMES, Fleet, each, inner_process
from tests.netns.long_run.ledger import FEATURES, Ledger
from tests.netns.long_run.memory import JUDGED_S, WARM_UP_S, Memory, title_of
from tests.netns.long_run.outages import Outages
from tests.netns.long_run.plan import KINDS, draw
from tests.netns.machines import open_machines
from tests.waiting import TIMEOUT_S

_ROUND_S = 600.0
_CALM_S = 3.0
_SAMPLE_S = 5.0
_AGED_S = 3 * (WARM_UP_S + JUDGED_S)
"""In a run of this length, some process of each node must get old enough to be judged."""
_CRASH = re.compile(r'"traceback"|^Traceback|killed by SIG(?!KILL)|ended with status')
"""Beside the roles that end by an exception. Only faults and supervisors send SIGKILL."""


def is_crash(line: str) -> bool:
    """Of a line in the log of a node."""
    return bool(_CRASH.search(line))


class Run:
    """folder: gets the journal of the run and the logs of the nodes. say: is called with each step. leaks: plant a leak.
    certificate_s: the lifetime of certificates."""

    def __init__(
        self,
        folder: Path,
        *,
        seed: int,
        seconds: float,
        kinds: Sequence[str] = KINDS,
        leaks: bool = False,
        certificate_s: int = CERTIFICATE_S,
        say: Callable[[str], None] = print,
    ) -> None:
        self.folder, self.seed, self._seconds, self._kinds, self._leaks, self._say = folder, seed, seconds, kinds, leaks, say
        self._certificate_s = certificate_s
        self.ledger, self.outages, self.memory = Ledger(), Outages(), Memory()
        self.attempts: Counter[tuple[str, bool]] = Counter()  # by feature and success
        self.faults: Counter[str] = Counter()  # by kind
        self.certificates: defaultdict[str, set[str]] = defaultdict(set)  # the ends of those that each machine has had
        self.censuses: list[counts.Census] = []
        self._idle: set[str] = set()
        self._has_rounds = False
        self.violations: list[str] = []
        self.began_at = time.monotonic()
        self._changed = threading.Condition()
        self._is_over = threading.Event()
        self.is_settled = False

    def __call__(self) -> list[str]:
        """Returns the broken promises."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with (
            (self.folder / "journal").open("w", buffering=1) as self._journal,
            ThreadPoolExecutor(2 * len(USES) + 1) as self._threads,
            open_machines(BEHIND_ROUTERS) as machines,
        ):
            self._fleet = Fleet(machines, leaks=self._leaks)
            self._watchers = []
            try:
                self._guarded(self._run)
            except KeyboardInterrupt:
                self._violated("the run was interrupted")
            finally:
                self._is_over.set()
                for watcher in self._watchers:
                    watcher.result()
                self._keep_logs()
                self._check_crashes()
        return self.violations + self.outages.violations

    def _guarded(self, job: Callable[[], None]) -> None:
        """A command that fails is a result like any other."""
        try:
            job()
        except Exception:
            self._violated(f"during {self.outages.fault}: {traceback.format_exc()}")

    def _run(self) -> None:
        self._fleet.set_up(self._certificate_s)
        self._programs = {name: self._fleet.start_module(name, f"program {name}") for name in USES}
        for name, program in self._programs.items():
            self._threads.submit(self._guarded, partial(self._read, name, program))
        jobs = [self._measure, *(partial(self._watch, name) for name in USES)]
        self._watchers = [self._threads.submit(self._guarded, job) for job in jobs]
        self._until_well()
        self._take_census()  # so that a run whose processes cannot count ends now
        self.outages.calm.clear()
        self.began_at = time.monotonic()
        faults = Faults(self._fleet, self.ledger, self._announce, self._until_well)
        for fault in draw(self.seed, self._kinds, iter(lambda: (time.monotonic() - self.began_at) / self._seconds, None)):
            time.sleep(_CALM_S)
            getattr(faults, fault.kind)(Random(fault.seed))
            self.faults[fault.kind] += 1
            if self.outages.causes:
                self._until_well()
        lasted_s = time.monotonic() - self.began_at
        self._count_in_rounds(faults)
        self._judge(lasted_s)

    # --- watching

    def _note(self, words: str) -> None:
        self._say(f"{time.monotonic() - self.began_at:6.1f}  {words}")
        self._write(words)

    def _write(self, words: str) -> None:
        with self._changed:
            self._journal.write(f"{time.time():.3f} {words}\n")

    def _violated(self, words: str) -> None:
        self._note(f"VIOLATION {words}")
        self.violations.append(words)

    def _announce(self, cause: Cause) -> None:
        self._note(cause.words)
        with self._changed:
            self.outages.causes.append(cause)

    def _check_crashes(self) -> None:
        crashes = take_crashes()
        for name, machine in self._fleet.machines.items():
            logs = sorted(machine.path(LOG).parent.glob(f"{Path(LOG).name}*"))  # with the rotated ones
            if not logs:
                crashes.append(f"{name} has no log")
            for log in logs:
                crashes += [f"{name}: {line[:2_000]}" for line in log.read_text().splitlines() if is_crash(line)]
        for crash in crashes:
            if f"a crash: {crash}" not in self.violations:
                self._violated(f"a crash: {crash}")

    def _read(self, name: str, program) -> None:
        for line in program.stdout:
            self._write(f"{name} {line.rstrip()}")
            if line.startswith("Traceback"):
                self._violated(f"the program of {name} has logged an exception: see the journal")
            if not line.startswith('{"type"'):  # a line of its log
                continue
            record = records.decode(line)
            with self._changed:
                if isinstance(record, records.Attempt):
                    self.attempts[record.feature, not record.error] += 1
                    self.outages.attempted(record, time.monotonic())
                elif isinstance(record, records.Idle):
                    self._idle.add(name)
                    self.outages.paused(name, time.monotonic())
                else:
                    self.ledger.add(record)
                self._changed.notify_all()

    def _watch(self, name: str) -> None:
        while not self._is_over.wait(0.25):
            with self._changed:
                due = self.outages.due(name, time.monotonic())
            if due:
                diagnosis = self._diagnose(name)
                with self._changed:
                    self.outages.diagnosed(due, diagnosis, time.monotonic())

    def _diagnose(self, name: str) -> Diagnosis:
        """As an operator would: `majula nodes` leads to the status of each degraded machine."""

        def signs_at(machine: str) -> list[Sign]:
            return signs_of_status(machine, self._fleet.ask_json(machine, "majula status --timeout 3"))

        signs = signs_at(name)
        nodes = self._fleet.ask_json(name, "majula nodes --timeout 3")
        if nodes is None:
            signs.append(Sign(name, "no list of nodes"))  # that explains nothing, and is not clean either
        for sign in signs_of_nodes(nodes):
            signs.append(sign)
            if sign.code == "degraded":
                signs += signs_at(sign.machine)
        self._write(f"{name} shows: {'; '.join(map(str, signs))}")
        return Diagnosis(name, tuple(signs), tuple(self._fleet.voters))

    def _processes(self, name: str) -> list[psutil.Process]:
        programs = [inner_process(self._programs[name])] if name in USES else []
        return self._fleet.node_processes(name) + programs

    def _measure(self) -> None:
        """Only under the faults: the rounds have more connections at a time."""
        while not self._is_over.wait(_SAMPLE_S) and not self._has_rounds:
            for name in NAMES:
                for process in self._processes(name):
                    self.memory.measure(name, process, time.monotonic())

    # --- after a fault

    def _until_working(self) -> None:
        since = time.monotonic()

        def failing() -> list[str]:
            worked_at = self.outages.worked_at
            return [f"{use} at {name}" for name in USES for use in USES[name] if worked_at.get((name, use), 0) < since]

        with self._changed:
            assert self._changed.wait_for(lambda: not failing(), TIMEOUT_S), f"these do not work again: {failing()}"

    def _until_well(self) -> None:
        """Every feature works, and every machine shows all machines as healthy."""
        since = time.monotonic()
        self._until_working()
        working_s = time.monotonic() - since
        self._until_clean()
        self._note(f"  all works after {working_s:.0f} s, and the status is clean after {time.monotonic() - since:.0f} s")

    def _until_clean(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S

        def until_clean(name: str) -> None:
            while signs := self._diagnose(name).signs:
                assert time.monotonic() < deadline, f"{name} goes on showing {[*map(str, signs)]}"
                time.sleep(2)

        each(until_clean, NAMES)
        with self._changed:
            self.outages.causes.clear()
        self._check_crashes()
        for line in json.loads(self._fleet.run("vps", "majula nodes --json"))["nodes"]:
            self.certificates[line["node"]].add(line["certificate_expires"])

    # --- at the end

    def _order_programs(self, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Give each program its next order, and wait until they are idle and the workers have done all jobs."""
        self._idle.clear()
        for program in self._programs.values():
            print(file=program.stdin, flush=True)
        meanwhile()
        with self._changed:
            assert self._changed.wait_for(lambda: self._idle == set(USES), _ROUND_S), f"only {self._idle} have finished"
            self._changed.wait_for(lambda: not any(map(self.ledger.lost, ("store", "delayed", "messages"))), TIMEOUT_S)

    def _collect(self) -> None:
        """Note the files and keys that are there, and delete them: they are no leak."""
        sums = self._fleet.run("home", "cd inbox && sha256sum *.bin && rm *.bin")
        rows = self._fleet.run("vps", f"majula raft scan {GROUP} writes/ --json")
        self._fleet.run("vps", f"majula raft delete {GROUP} writes/ --prefix")
        with self._changed:
            for line in sums.splitlines():
                self.ledger.add(records.Found("files", line))
            for row in map(json.loads, rows.splitlines()):
                self.ledger.add(records.Found("raft", f"{row['key']}={row['value']}@{row['revision']}"))

    def _count_in_rounds(self, faults: Faults) -> None:
        self._has_rounds = True
        self._order_programs()
        self._collect()
        while not counts.is_decided(self.censuses):
            number = len(self.censuses)
            self._note(f"round {number} of equal work")
            self._order_programs(meanwhile=faults.short_cut)
            self._collect()
            self._until_clean()
            self.censuses.append(self._take_census())
            (self.folder / f"census{number}.json").write_text(json.dumps(self.censuses[-1]))
            if changed := self.censuses[-1].keys() ^ self.censuses[0].keys():
                raise AssertionError(f"processes have ended or begun without a cause: {sorted(changed)}")
        self.is_settled = True

    def _take_census(self) -> counts.Census:
        census = {}
        for name in NAMES:
            counted = {process: numbers for process in self._processes(name) if (numbers := self._fleet.count(name, process))}
            assert len(counted) >= len({line["pid"] for line in self._fleet.roles(name)}), f"only {counted} of {name} count"
            census |= {f"{title_of(name, process)} ({process.pid})": numbers for process, numbers in counted.items()}
        return census

    def _judge(self, lasted_s: float) -> None:
        """lasted_s: the time under faults."""
        ledger, trends = self.ledger, self.memory.trends()
        self.violations += ledger.violations()
        self.violations += [f"nothing was confirmed by {feature}" for feature in FEATURES if not ledger.confirmed[feature]]
        self.violations += self.outages.calm_violations()
        if not ledger.duties:
            self.violations.append("nobody was ever on duty")
        if self.faults["cut"] and not any(outage.named for outage in self.outages.long):
            self.violations.append("no cut has caused an outage")
        self.violations += map(str, counts.leaks(self.censuses))
        self.violations += [leak for trend in trends for leak in trend.leaks()]
        for name in NAMES:
            if lasted_s > 2 * self._certificate_s and len(self.certificates[name]) < 2:
                self.violations.append(f"{name} has never renewed its certificate")
            if lasted_s > _AGED_S and not any(trend.name.startswith(f"{name}: majula") for trend in trends):
                self.violations.append(f"no process of {name} has lived long enough to show a leak")

    def _keep_logs(self) -> None:
        for name in NAMES:
            with suppress(FileNotFoundError):
                shutil.copyfile(self._fleet.machines[name].path(LOG), self.folder / f"{name}.log")
