"""One election group on nodes that restart and are split, while candidates join, give up, leave and fall silent.

The cores are real. Around them are models: a node sends its whole table to each node that it reaches, again after a loss, and
the Raft group is one key that the majority can reach. Every fourth seed has `backed_by`; a third of these has no TTLs.

Always: no token is given twice, and with `backed_by` tokens grow and duties do not overlap. After each burst of faults has
settled: each part of the network with candidates has one holder; with `backed_by`, only the majority has.
"""

from contextlib import suppress
from functools import cache, partial
from math import inf

import msgspec

from majula.election.core import Elections, ElectionSettings
from majula.election.effects import Announce, Ask, Confirm, Put, ReportEvent
from majula.election.operations import ElectionEndRequest, ElectionJoinRequest
from majula.errors import NotFound
from majula.messages.operations import Caller
from majula.raft import operations as raft
from majula.tables.mesh import mesh_key
from tests.simulation.network import Faults, Network, SimulationFailure
from tests.simulation.node import Outcome

GROUP = "jobs"
CALLER = Caller("", "")
_RESEND_S, _SILENCE_S = 0.6, 1.0
_SETTLE_S = 15.0  # a silent holder expires, then its lease, and a candidate that is not next waits once more


class RaftKey:
    """One key of a Raft group. asked: all operations. watches: each is called once, at the next change."""

    def __init__(self, first_revision=0, *, has_ttls=True):
        self.value, self.revision, self._writes = None, 0, first_revision
        self.has_ttls, self.asked, self.watches = has_ttls, [], []

    def answer(self, operation, request):
        """The encoded answer, or None with the code of the error."""
        self.asked.append(operation)
        if operation is raft.GET:
            return msgspec.msgpack.encode(raft.GetAnswer(self.value, self.revision, self._writes)), ""
        if operation is raft.CHANGES:
            return msgspec.msgpack.encode(raft.ChangesAnswer((), self._writes)), ""
        if operation is raft.PUT and request.ttl_s and not self.has_ttls:
            return None, "invalid_request"
        if request.expected not in (None, self.revision):
            return None, "conflict"
        self._change(request.value if operation is raft.PUT else None)
        return msgspec.msgpack.encode(raft.WriteAnswer(self._writes, "2/3")), ""

    def has_changed(self, after):
        return self._writes > after

    def expire(self, revision):
        if self.revision == revision:
            self._change(None)

    def _change(self, value):
        self._writes += 1
        self.value, self.revision = value, 0 if value is None else self._writes
        while self.watches:
            self.watches.pop()()


class Node:
    """table: its rows. announced: those that it sends. is_older: it takes no passed duty.

    copies: those of the nodes that it reaches. beating: its candidates that send heartbeats.
    """

    def __init__(self, world, name, skew_s):
        self.world, self.net, self.name, self.skew_s = world, world.net, name, skew_s
        self.table, self.announced, self.copies, self.beating, self.part = {}, {}, {}, [], 0
        self.is_older = False

    def start_actor(self, started_at=-inf):
        now = self.net.now
        self.core = Elections(
            self.name,
            ElectionSettings(has_channels=True),
            wall_clock=lambda: 1.8e9 + self.net.now + self.skew_s,
            rows=self.table,
            started_at=started_at,
            now=now,
        )
        self.unconfirmed, self.armed_at = [], inf
        self.world.lives += 1
        rows = [(mesh_key(node, key), value) for node, copy in self.copies.items() for key, value in copy.items()]
        self.core.mesh_changed(rows, now)
        self.step()

    def restart(self):
        self.table, self.announced, self.copies, self.beating = {}, {}, {}, []
        for other in self.others():
            if other.part == self.part:
                other.hold(self.name, {})
            other.send(self)
        self.start_actor(self.net.now)

    def join(self, name):
        self.core.join(ElectionJoinRequest(GROUP, name, backed_by=self.world.backed_by), CALLER, self.net.now)
        self.beating.append(name)
        self.step()

    def others(self):
        return [node for node in self.world.nodes.values() if node is not self]

    def own(self):
        return [line for line in self.core.lines() if line.node == self.name]

    def step(self):
        effects = self.core.take_effects(self.net.now)
        for effect in effects:
            match effect:
                case Put(key, None):
                    del self.table[key]
                case Put(key, value):
                    self.table[key] = value
                case Confirm(number):
                    self.unconfirmed.append(number)
                case Announce():
                    self.announced = dict(self.table)
                case Ask(node=node) if node:
                    self.world.soon(partial(self._ask_node, self.core, effect))
                case Ask():
                    self.world.soon(partial(self._ask_raft, self.core, effect))
                case ReportEvent(name, fields):
                    self.net.trace(f"{name} {fields}")
                    if name == "election.won":
                        self.world.won(fields["token"])
        if any(isinstance(effect, Announce) for effect in effects):
            for other in self.others():
                self.send(other)
        if (deadline := self.core.next_deadline()) < self.armed_at:
            self.armed_at = deadline
            self.net.at(deadline, self._on_timer)

    def _on_timer(self):
        if self.armed_at <= self.net.now:
            self.armed_at = inf
            self.step()

    # --- tables

    def send(self, other):
        self.world.soon(partial(self._deliver, other))

    def _deliver(self, other):
        if self.world.is_lost():
            self.net.at(self.net.now + _RESEND_S, partial(self._deliver, other))
            return
        if other.part == self.part:
            other.hold(self.name, self.announced)
        if self.unconfirmed and all(
            node.copies.get(self.name) == self.announced for node in self.others() if node.part == self.part
        ):
            for node in self.others():
                if node.part == self.part:
                    self.hold(node.name, node.announced)  # an acknowledgement travels behind the rows of its sender
            while self.unconfirmed:
                self.core.confirmed(self.unconfirmed.pop())
            self.step()

    def notice(self, other):
        """Link heartbeats tell whether the other node is reachable."""
        if other.part == self.part:
            other.send(self)
        else:
            self.hold(other.name, {})

    def hold(self, node, table):
        old, self.copies[node] = self.copies.get(node, {}), table
        if changes := [(mesh_key(node, key), table.get(key)) for key in old | table if old.get(key) != table.get(key)]:
            self.core.mesh_changed(changes, self.net.now)
            self.step()

    def _ask_node(self, core, asked):
        other, arriving = self.world.nodes[asked.node], (None, "not_found")
        if other.part == self.part and not other.is_older and not self.world.is_lost():
            with suppress(NotFound):
                other.core.take_over(asked.request)
                arriving = (b"", "")
            other.step()
        self._arrive(core, asked, arriving)

    # --- the Raft group

    def has_majority(self):
        return 2 * sum(node.part == self.part for node in self.world.nodes.values()) > len(self.world.nodes)

    def _ask_raft(self, core, asked):
        key, request = self.world.key, asked.request
        if not self.has_majority() or self.world.is_lost():
            return
        if asked.operation is raft.CHANGES and not key.has_changed(request.after):
            answer = cache(partial(self._answer, core, asked))  # only the first call answers
            key.watches.append(answer)
            self.net.at(self.net.now + request.wait_s, answer)
        elif self._answer(core, asked) and getattr(request, "ttl_s", None):
            self.net.at(self.net.now + request.ttl_s, partial(key.expire, key.revision))

    def _answer(self, core, asked):
        answer, code = self.world.key.answer(asked.operation, asked.request)
        self._arrive(core, asked, (answer, code))
        return answer

    def _arrive(self, core, asked, arriving):
        arriving = (None, "unavailable") if self.world.is_lost() else arriving
        answered = partial(self._raft_answered, core, asked.number, *arriving)
        self.world.soon(answered, within_s=4.0 if self.world.is_lost() else 0.005)

    def _raft_answered(self, core, number, answer, code):
        if core is self.core:
            core.answered(number, answer, self.net.now, code=code)
            self.step()
            for line in self.own():
                if line.token:
                    valid_s = core.describe(GROUP, line.candidate, None, self.net.now).valid_s
                    self.world.duties[line.token] = max(self.world.duties[line.token], self.net.now + valid_s)


class World:
    """Nodes by name. duties: all tokens, and until when a holder with `backed_by` may rely on each.

    Args:
        skews_s: error of each node's wall clock.
    """

    def __init__(self, skews_s, *, backed_by="", seed=0, trace=None, until=None):
        self.net = Network(seed=seed, faults=Faults(), trace=trace)
        self.backed_by, self.key, self.duties, self.lives, self._until = backed_by, RaftKey(), {}, 0, until
        self.nodes = {name: Node(self, name, skew_s) for name, skew_s in skews_s.items()}
        for node in self.nodes.values():
            node.start_actor()
        self._beat()

    def _beat(self):
        for node in self.nodes.values():
            for name in node.beating:
                node.core.heartbeat(GROUP, name, CALLER, self.net.now)
        self.net.at(self.net.now + 1.0, self._beat)

    def soon(self, action, within_s=0.005):
        self.net.at(self.net.now + self.net.random.uniform(0, within_s), action)

    def is_lost(self):
        return self.net.random.random() < self.net.faults.loss

    def is_over(self):
        return self.net.steps == self._until

    def run_for(self, seconds):
        end = self.net.now + seconds
        while self.net.next_at() <= end and not self.is_over():
            self.net.step()
        self.net.now = end

    def split(self, *parts):
        """Put each node into the part with this number."""
        for node, part in zip(self.nodes.values(), parts, strict=True):
            node.part = part
            for other in node.others():
                self.soon(partial(node.notice, other), _SILENCE_S)

    def fault(self):
        random = self.net.random
        node, name = random.choice([*self.nodes.values()]), random.choice("xy")
        line = next((line for line in node.own() if line.candidate == name), None)
        kind = random.choice(["split", "merge", "node", "actor", *(["give up", "leave", "silent"] if line else ["join"] * 6)])
        self.net.trace(f"{kind} {node.name}/{name}")
        if kind in ("leave", "silent") and name in node.beating:
            node.beating.remove(name)
        match kind:
            case "split" | "merge":
                self.split(*(random.randrange(3 if kind == "split" else 1) for _ in self.nodes))
            case "node":
                node.restart()
            case "actor":
                node.start_actor()
            case "join":
                node.join(name)
            case "give up" | "leave":
                if token := random.choice(["", line.token]):
                    self.duties[token] = self.net.now  # the holder says that its work has stopped
                if kind == "leave":
                    partial(node.core.leave, caller=CALLER)(ElectionEndRequest(GROUP, name, token))
                else:
                    node.core.give_up(ElectionEndRequest(GROUP, name, token))
                node.step()

    def won(self, token):
        if token in self.duties:
            raise SimulationFailure(f"the token {token} is given twice")
        if self.backed_by and any(former > token or until > self.net.now for former, until in self.duties.items()):
            raise SimulationFailure(f"the duty {token} does not follow all of {self.duties}")
        self.duties[token] = self.net.now

    def check_settled(self):
        for node in self.nodes.values():
            lines = [line for other in self.nodes.values() if other.part == node.part for line in other.own()]
            wanted = int(bool(lines) and (not self.backed_by or node.has_majority()))
            if sum(line.state == "on_duty" for line in lines) != wanted or set(node.core.lines()) != set(lines):
                raise SimulationFailure(f"{node.name} should see {wanted} on duty among {lines}")


def run(plan, *, until=None, trace=False):
    """A burst of faults for each 1,000 of `plan.steps`, on three to five nodes. The score is the number of duties."""
    skews_s = {name: 0.2 * number for number, name in enumerate("abcde"[: 3 + plan.seed % 3])}
    world = World(
        skews_s, backed_by="" if plan.seed % 4 else "orders", seed=plan.seed, trace=print if trace else None, until=until
    )
    world.key.has_ttls = plan.seed % 12 != 0
    world.nodes["c"].is_older = plan.seed % 20 == 0
    net = world.net
    try:
        for _ in range(max(1, plan.steps // 1_000)):
            net.faults.loss = plan.loss
            for _ in range(8):
                world.soon(world.fault, net.random.choice([0.01, 5.0]))
            world.run_for(5.0)
            net.faults.loss = 0.0
            world.run_for(_SETTLE_S)
            if world.is_over():
                break
            world.check_settled()
    except SimulationFailure as failure:
        command = f"python -m tests.simulation election --seed {plan.seed:#x} --loss {plan.loss} --steps {plan.steps} --trace"
        raise SimulationFailure(f"at {net.now:.3f} s: {failure}\nreplay:  {command}") from None
    return Outcome(net.steps, net.now, len(world.duties), world.lives)
