"""When the watch of a role measures the node, and what it does with the result."""

from types import SimpleNamespace

import pytest

from majula.actors.io import memory_watch
from majula.errors import Overloaded
from majula.shedding import Holding, Shedding

MIB = 1 << 20
LIMIT_BYTES = 1_000 * MIB


class Role:
    """An actor with its loop, on a node whose mark is 1,000 MiB. The clock moves only from one look to the next."""

    def __init__(self):
        self.loop = self
        self.now = 0.0
        self.due = None
        self.own_mib, self.freed_mib, self.other_mib, self.socket_mib = 10, 0, 20, 0
        self.container_mib = 0
        self.processes = 2
        self.holdings, self.events, self.crashes, self.tasks, self.censuses = [], [], [], [], []
        self.shedding = Shedding()
        self.watch = memory_watch.MemoryWatch(self, self.shedding, holdings=lambda: self.holdings, connections=lambda: 0)

    def time(self):
        return self.now

    def call_at(self, due_at, callback):
        self.due = (due_at, callback)
        return SimpleNamespace(cancel=lambda: setattr(self, "due", None))

    def spawn(self, coroutine, *, name):
        self.tasks.append(coroutine)

    def event(self, name, **fields):
        self.events.append((name, fields))

    def findings_changed(self):
        self.events.append("findings")

    def crash(self, error):
        self.crashes.append(error)

    def take_census(self):
        self.censuses.append(self.now)
        return SimpleNamespace(
            own_bytes=lambda: (self.own_mib + self.freed_mib) * MIB,
            other_bytes=lambda: self.other_mib * MIB,
            socket_bytes=lambda: self.socket_mib * MIB,
            processes=self.processes,
        )

    async def look(self):
        (self.now, callback), self.due = self.due, None
        callback()
        while self.tasks:
            await self.tasks.pop()

    async def run(self, seconds):
        ends_at = self.now + seconds
        while self.due[0] <= ends_at:
            await self.look()


@pytest.fixture
async def role(monkeypatch):
    role = Role()
    monkeypatch.setattr(memory_watch, "NodeMemory", role.take_census)
    monkeypatch.setattr(memory_watch, "container_bytes", lambda: role.container_mib * MIB)
    monkeypatch.setattr(
        memory_watch, "mark_bytes", lambda limit_bytes, container_bytes, processes: container_bytes or limit_bytes
    )
    monkeypatch.setattr(memory_watch, "trim_memory", lambda: setattr(role, "freed_mib", 0))
    monkeypatch.setattr(memory_watch, "time", SimpleNamespace(perf_counter=lambda: 0.0))
    await role.watch.start(LIMIT_BYTES)
    return role


@pytest.mark.parametrize(("socket_mib", "counts_kernel"), [(125, False), (126, True)])
async def test_figure_has_all_processes_and_the_sockets(role, socket_mib, counts_kernel):
    assert role.shedding.used_bytes == 30 * MIB
    role.socket_mib = socket_mib
    await role.run(2.0)
    assert (role.shedding.used_bytes, role.shedding.counts_kernel) == ((30 + socket_mib) * MIB, counts_kernel)


@pytest.mark.parametrize(("own_mib", "is_measured"), [(479, False), (480, True)])
async def test_other_processes_are_measured_at_each_look_from_half_of_the_mark_on(role, own_mib, is_measured):
    role.own_mib = own_mib
    await role.look()
    role.other_mib = 21
    await role.look()
    assert role.shedding.used_bytes == (own_mib + 20 + (1 if is_measured else 0)) * MIB


@pytest.mark.parametrize(("own_mib", "pause_s"), [(156, 0.5), (924, 0.125), (2_000, 0.02)])
async def test_looks_come_more_often_as_the_room_shrinks(role, own_mib, pause_s):
    role.own_mib = own_mib
    await role.look()
    assert role.due[0] - role.now == pytest.approx(pause_s)


async def test_large_body_is_judged_by_a_new_measurement_without_the_freed_memory(role):
    role.freed_mib = 900
    role.shedding.check_body(role.now, is_new=True)
    role.own_mib = 900
    with pytest.raises(Overloaded):
        role.shedding.check_body(role.now, is_new=True)


async def test_stalled_connection_is_ended_and_reported(role):
    role.holdings = [Holding(role, 100 * MIB, 0, 0, lambda error, now: role.holdings.clear())]
    role.own_mib = 980
    await role.run(2.0)
    figures = {"used_bytes": 1_000 * MIB, "mark_bytes": 1_000 * MIB, "freed_bytes": 100 * MIB, "repeated": 0}
    assert (role.holdings, role.events) == ([], [("memory.shed", figures), "findings"])


async def test_census_follows_a_change_of_roles_and_then_notices_a_resized_container(role):
    role.watch.roles_changed()
    await role.run(5.0)
    assert len(role.censuses) == 2
    role.container_mib = 500
    await role.run(30.0)
    assert (len(role.censuses), role.shedding.mark_bytes) == (3, 500 * MIB)


@pytest.mark.parametrize(("own_mib", "censuses"), [(229, 1), (230, 20)])
async def test_census_of_many_processes_is_rare_far_from_the_mark(role, own_mib, censuses):
    role.processes, role.own_mib = 3, own_mib
    role.watch.roles_changed()
    await role.run(5.0)
    role.censuses.clear()
    await role.run(620.0)
    assert len(role.censuses) == censuses


async def test_without_a_mark_a_large_body_costs_no_measurement(role):
    role.watch.apply_limit(0)
    role.own_mib = 5_000
    role.shedding.check_body(role.now, is_new=True)
    assert role.shedding.used_bytes == 30 * MIB


async def test_error_in_a_look_ends_the_actor_and_leaves_no_timer(role):
    role.own_mib, role.holdings = 900, None
    await role.look()
    assert (len(role.crashes), role.due) == (1, None)


async def test_stopped_watch_leaves_no_timer(role):
    role.watch.stop()
    assert role.due is None
