"""The RPC broker: which client provides which function.

It is not involved in calls. It merges the gateways' local parts `registrations` and the functions of other nodes into the
table `services`, by which every gateway chooses providers itself. The router exchanges the functions with other nodes.
In the same way it tells gateways and members where the members of Raft groups are, and which ones lead (the table `groups`).
While the broker is away, the gateways use their copies. When it is back, it gathers the local parts again. The rules are in
`majula.tables` and `majula.rpc`.
"""

from __future__ import annotations

import secrets
from math import inf

from majula import roles
from majula.actorsystem.actor import MajulaActor, NoConfig
from majula.messages.base import Address, Message, Role
from majula.messages.config import FindOffers, GroupDestroyed, OffersFound, OtherMembers
from majula.raft.groups import GROUPS, MEMBERS, GroupMerge
from majula.rpc.services import REGISTRATIONS, SERVICES, ServiceMerge
from majula.tables import Effect, TableExchange

_NOTE_CHARACTERS = 64  # more than the note of a store has


class RpcBrokerActor(MajulaActor):
    """Role `rpc_broker`."""

    async def on_start(self, config: NoConfig) -> None:
        self._tables = TableExchange(
            role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=self.loop.time()
        )
        self._services = ServiceMerge()
        self._tables.gather_with_nodes(REGISTRATIONS, of=roles.GATEWAYS, into=SERVICES, merge=self._services, mesh="services")
        self._groups = GroupMerge()
        self._groups_table = self._tables.gather_with_nodes(
            MEMBERS, of=roles.RAFT_GROUPS, into=GROUPS, merge=self._groups, mesh="groups", to=roles.GATEWAYS
        )
        self._members: set[Role] = set()
        self._untold: set[Role] = set()  # members that lack the present entries of their name
        self._arm()

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        if role.startswith(roles.RAFT_GROUPS):
            self._members.discard(role)
            if address is not None:
                self._members.add(role)
                self._untold.add(role)
        self._step(self._tables.role_changed(role, address, incarnation, self.loop.time()))

    def on_message(self, message: Message, sender: Address) -> None:
        if isinstance(message, GroupDestroyed):
            changes = self._groups.destroy(message.group, message.identities)
            self._step(self._tables.change_gathered(MEMBERS, changes, self.loop.time()))
        elif isinstance(message, FindOffers):
            found = self._services.of_other_nodes(message.functions)
            offers = tuple((one.function, one.node, one.note[:_NOTE_CHARACTERS]) for one in found)
            self.send(sender, OffersFound(message.number, offers))
        else:
            self._step(self._tables.receive(message, sender, self.loop.time()) or [])

    def on_writable(self, target: Address) -> None:
        self._step(self._tables.writable(target, self.loop.time()))

    def on_deadline(self, deadline: float) -> None:
        self._step(self._tables.timer(max(deadline, self.loop.time())))

    def statistics(self) -> dict[str, int | float | str]:
        unreadable = {"services_unreadable": self._services.unreadable, "groups_unreadable": self._groups.unreadable}
        return {**self._tables.statistics(), **unreadable}

    def _step(self, effects: list[Effect]) -> None:
        # The exchange merges the local parts by itself, so there is nothing else to do.
        self._tables.carry_out(effects, self.send, self.loop.time())
        self._tell_members()
        self._arm()

    def _tell_members(self) -> None:
        self._untold.update(roles.RAFT_GROUPS + group for group in self._groups.take_changed())
        self._untold &= self._members
        for role in list(self._untold) if self._groups_table.is_open else ():
            if self.send_role(role, OtherMembers(self._groups.others(role.removeprefix(roles.RAFT_GROUPS)))):
                self._untold.discard(role)

    def _arm(self) -> None:
        deadline = self._tables.next_deadline()
        self.arm(deadline if deadline < inf else None)
