"""Workers that run on a database of `rig`, whose clock they move. The payload of a job is `good` or `bad`."""

from __future__ import annotations

from collections import Counter
from math import inf

from majula.store.records import fetched
from majula.store.worker_ids import identify

_STEP_S = 0.25
_WAIT_S = 10.0


class Worker:
    """A worker like that of `consume`. A bad job fails at once, and so does each job while the worker is sick."""

    def __init__(self, store, name, *, job_s=0.0, concurrency=4, is_sick=False, consumer="c"):
        self.store = store
        self.id = identify(name, name, "home")
        self.job_s = job_s
        self.concurrency = concurrency
        self.is_sick = is_sick
        self.consumer = consumer
        self.backoff_s = 1.0
        self.running = []  # each delivery with the time of its end
        self.runs = Counter()  # by sequence
        self.done = []
        self.dead = []

    def ask(self, limit=256, wait_s=0.0):
        return self.store.ask(
            lambda tables: tables.consumers.fetch(self.consumer, limit, 1 << 20, "first", worker=self.id, wait_s=wait_s)
        )

    def fetch(self, limit=256):
        return self.ask(limit).deliveries

    def fetch_all(self):
        return [job for jobs in iter(self.fetch, []) for job in jobs]

    def leave(self):
        self.store.ask(lambda tables: tables.consumers.end_wait(self.consumer, self.id))

    def settle(self, jobs, how="done", delay_s=0.0):
        return self.store.settle(jobs, how, delay_s, consumer=self.consumer)

    def take(self):
        if free := self.concurrency - len(self.running):
            for job in self.ask(free, _WAIT_S).deliveries:
                if job.cause_of_death:  # the store buries it, and no worker sees it
                    self.settle([job], "drop")
                    self.dead.append(job.sequence)
                    continue
                self.runs[job.sequence] += 1
                self.running.append((job, self.store.now + (0.0 if self._fails(job) else self.job_s)))

    def report(self):
        ended = [job for job, ends_at in self.running if ends_at <= self.store.now]
        self.running = [(job, ends_at) for job, ends_at in self.running if ends_at > self.store.now]
        for job in ended:
            if self._fails(job):
                self._fail(job)
            else:
                self.settle([job])
                self.done.append(job.sequence)
        self.settle([job for job, _ in self.running], "working")

    def _fails(self, job):
        return self.is_sick or job.record.data == b"bad"

    def _fail(self, job):
        if dead := self.settle([job], "retry", self.backoff_s * 2**job.failures):
            assert fetched(job, self.store.settings.attempts).is_last_attempt
            self.settle(dead, "drop")
            self.dead.append(job.sequence)


class Program:
    """A worker that its supervisor restarts after 2 s, under a new name. A job `poison` kills it, or any job if it crashes."""

    def __init__(self, store, client_id, *, crashes=False, job_s=0.0):
        self.store = store
        self.client_id = client_id
        self.crashes = crashes
        self.job_s = job_s
        self.deaths = 0
        self.done = []
        self.dead = []
        self._start(store.now)

    def _start(self, at):
        self.starts_at = at
        self.life = Worker(self.store, self.client_id, job_s=self.job_s)
        self.life.id = identify(f"{self.client_id}-{self.deaths}", self.client_id, "home")
        self.life.done = self.done
        self.life.dead = self.dead

    def take(self):
        if self.store.now < self.starts_at:
            return
        self.life.take()
        if any(self.crashes or job.record.data == b"poison" for job, _ in self.life.running):
            self.life.leave()
            self.deaths += 1
            self._start(self.store.now + 2)

    def report(self):
        self.life.report()


def work(workers, *, for_s=inf, until=lambda: False):
    """Let the workers run, and return the seconds that have passed. The first of them wins each race for a job."""
    store = workers[0].store
    began_at = store.now
    while store.now < began_at + for_s and not until():
        assert store.now < began_at + 7_200
        for worker in workers:
            worker.take()
        for worker in workers:
            worker.report()
        store.now += _STEP_S
    return store.now - began_at


def finish(workers):
    """Let the workers empty the queue, and return the seconds that have passed."""
    return work(workers, until=lambda: not workers[0].store.ask(lambda tables: tables.totals.messages))
