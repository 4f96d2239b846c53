"""The operator of a simulated group: adds and removes members at any moment, and often forgets their files.

The operator knows which disks are lost, and never gives up a majority of them. A leader learns of a lost disk too late for that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from majula.errors import Conflict, Unavailable
from majula.raft.core import NotLeader
from tests.simulation.raft_history import majority

if TYPE_CHECKING:
    from tests.simulation.raft import World
    from tests.simulation.raft_member import Member

ATTEMPTS = 4


class Operator:
    def __init__(self, world: World) -> None:
        self.world = world
        random = world.net.random
        self._haste = 0.0
        """Share of the elections and changes that a change follows at once."""
        self._pause_s = random.choice((0.3, 1.0, 3.0))
        self.changes_members = len(world.founders) == 1 or random.random() < 0.6
        if self.changes_members:
            self._haste = random.choice((0.3, 0.9))
            world.net.at(3.0, self._keep_changing)

    # --- members

    def _keep_changing(self) -> None:
        world, net = self.world, self.world.net
        if not world.is_quiet:
            self.change_members(net.random.choice(world.nodes))
            net.at(net.now + net.random.expovariate(1 / self._pause_s), self._keep_changing)

    def change_members(self, name: str) -> None:
        """Add this node, or remove it. Small groups mostly grow."""
        voters = self.world.voters
        if name not in voters or len(voters) > 3 or self.world.net.random.random() < 0.3:
            self._ask(name, name not in voters, ATTEMPTS)

    def hurry(self) -> None:
        """A leader is elected, or has begun a change: the worst moment for another one."""
        random = self.world.net.random
        if random.random() < self._haste:
            self.change_members(random.choice(self.world.nodes))

    def _ask(self, name: str, is_voter: bool, attempts: int) -> None:
        world, net = self.world, self.world.net
        if world.is_quiet or not attempts:
            return
        if leaders := world.leaders():
            leader = world.members[net.random.choice(leaders)]
            leader.at(net.now, lambda: self._change_at(leader, name, is_voter))
        pause_s = net.random.choice((world.delay_s, 1.0)) * net.random.random()
        net.at(net.now + pause_s, lambda: self._ask(name, is_voter, attempts - 1))

    def _change_at(self, leader: Member, name: str, is_voter: bool) -> None:
        world, history = self.world, self.world.history
        # The leader may add the disk that this node had a moment ago.
        listed = {peer: id for peer, id in leader.core.founding.ids.items() if peer != name}
        if is_voter:
            listed[name] = 0 if world.has_new_disk(name) else world.disks[name].member
        if world.is_quiet or sum(world.disks[peer].member == id for peer, id in listed.items()) < majority(listed):
            return
        try:
            index = leader.core.change_members(name, leader.now(), is_voter=is_voter)
        except NotLeader, Conflict, Unavailable:
            return
        if not index:
            return
        world.net.trace(f"CHANGE  {leader.title} lists {' '.join(leader.core.peers)} by entry {index}")
        history.proposed.append((index, leader.core.founding.ids))
        self.hurry()

    # --- files

    def update_file(self, name: str) -> None:
        world = self.world
        peers = world.files[name] = world.voters
        world.net.trace(f"FILE    of {name} lists {' '.join(peers)}")
        if (member := world.members.get(name)) is not None:
            member.at(world.net.now, lambda: member.core.configure(world.files[name], member.now()))

    def prepare_empty_node(self, name: str) -> None:
        """Its file must name a member that has the data, or it might found a second group."""
        world = self.world
        if not any(world.history.members.get(peer) == world.disks[peer].member for peer in world.files[name]):
            self.update_file(name)

    def update_needed_files(self) -> None:
        """A node without a log knows only its file. All others must find their group with stale files."""
        world = self.world
        for name in world.nodes:
            if world.disks[name].log.last_index <= 1:
                self.update_file(name)

    # --- disks

    def can_lose(self, name: str) -> bool:
        """Whether a majority goes on without this disk, whichever list of members is committed next."""
        world, history = self.world, self.world.history
        if not history.members:
            return len(world.founders) > 2 and not any(world.old_disks.values())
        lists = [history.members, *(listed for _, listed in history.proposed)]
        for owner in (*world.disks.values(), *world.members.values()):
            lists += history.uncommitted_lists(owner.log)
        counting = {
            peer for peer, disk in world.disks.items() if all(listed.get(peer, disk.member) == disk.member for listed in lists)
        }
        others = {peer for peer in counting - {name} if world.disks[peer].summary.revision >= history.members_index}
        return all(
            len(others & listed.keys()) >= majority(listed) for listed in lists if listed.get(name) == world.disks[name].member
        )
