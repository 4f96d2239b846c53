"""The RPC broker knows which client provides which function.

Calls do not pass through it. Each gateway publishes its local part of the table `registrations`, and the router exchanges the
functions with other nodes. The broker merges both into the table `services`, from which every gateway chooses providers itself.
It makes the table `groups` likewise, which says where the members of Raft groups are and which ones lead. The gateways get that
table, and each member on this node gets the entries of its own group. The election actor gets the table `voters`.
The broker also carries the claims to the names of stores between the config actor and other nodes.

While the broker is down, the gateways use their copies. After a restart it gathers the local parts again. The rules are in
`majula.tables` and `majula.rpc`.
"""

from __future__ import annotations

import secrets

from thespian.actors import ActorAddress

from majula import roles
from majula.actorsystem.actor import MajulaActor, NoConfig
from majula.messages.base import Address, Message, Role
from majula.messages.config import (
    AnnounceClaims,
    ClaimsAcknowledged,
    ClaimsFound,
    FindClaims,
    GroupDestroyed,
    OtherMembers,
    StoreClaim,
)
from majula.raft.groups import GROUPS, MEMBERS, VOTERS, GroupMerge
from majula.rpc.claims import NOTE_CHARACTERS
from majula.rpc.services import NODE_SERVICES, REGISTRATIONS, SERVICES, ServiceMerge
from majula.tables import Acknowledged, Effect, TableExchange


class RpcBrokerActor(MajulaActor):
    """The role `rpc_broker`."""

    async def on_start(self, config: NoConfig) -> None:
        now = self.loop.time()
        self._tables = TableExchange(role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=now)

        self._services = ServiceMerge()
        self._tables.gather_with_nodes(REGISTRATIONS, of=roles.GATEWAYS, into=SERVICES, merge=self._services, mesh="services")
        # The config actor makes one change at a time, so only its last request of each kind can be open.
        self._open_search: tuple[FindClaims, ActorAddress] | None = None
        self._open_announcement: tuple[AnnounceClaims, ActorAddress] | None = None
        self._last_confirmation = 0

        self._groups = GroupMerge()
        self._groups_table = self._tables.gather_with_nodes(
            MEMBERS, of=roles.RAFT_GROUPS, into=GROUPS, merge=self._groups, mesh="groups", to=roles.GATEWAYS
        )
        self._voters_table = self._tables.publish(VOTERS, to=roles.ELECTION_GROUP)
        # The Raft members that run on this node, and those of them that lack the present entries of their group.
        self._running_members: set[Role] = set()
        self._outdated_members: set[Role] = set()

        self._arm_timer()

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        if role.startswith(roles.RAFT_GROUPS):
            if address is None:
                self._running_members.discard(role)
            else:
                self._running_members.add(role)
                self._outdated_members.add(role)
        self._step(self._tables.role_changed(role, address, incarnation, self.loop.time()))

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        match message:
            case GroupDestroyed():
                changes = self._groups.destroy(message.group, message.identities)
                self._step(self._tables.change_gathered(MEMBERS, changes, self.loop.time()))
            case AnnounceClaims():
                self._announce_claims(message, sender)
            case FindClaims():
                self._open_search = (message, sender)
                self._answer_search()
            case _:
                table_effects = self._tables.receive(message, sender.actorAddressString, self.loop.time())
                if table_effects is None:
                    table_effects = []
                self._step(table_effects)

    def on_writable(self, target: Address) -> None:
        self._step(self._tables.writable(target, self.loop.time()))

    def on_timer(self, now: float) -> None:
        self._step(self._tables.timer(now))

    def statistics(self) -> dict[str, int | float | str]:
        return {
            **self._tables.statistics(),
            "services_unreadable": self._services.unreadable,
            "groups_unreadable": self._groups.unreadable,
        }

    def _announce_claims(self, request: AnnounceClaims, sender: ActorAddress) -> None:
        """Send the claims of this node to the others, and ask for their acknowledgements if the sender waits for them."""
        now = self.loop.time()
        self._open_search = None
        self._open_announcement = None
        table_effects: list[Effect] = []
        if changes := self._services.claims.set_own(request.claims):
            table_effects += self._tables.change_gathered(REGISTRATIONS, changes, now)
        if request.wait_s:
            self._open_announcement = (request, sender)
            self._last_confirmation += 1
            table_effects += self._tables.confirm(NODE_SERVICES, self._last_confirmation, now, timeout_s=request.wait_s)
        self._step(table_effects)

    def _answer_announcement(self, confirmation: int) -> None:
        if self._open_announcement is not None and confirmation == self._last_confirmation:
            request, sender = self._open_announcement
            self.send(sender, ClaimsAcknowledged(request.number))

    def _answer_search(self) -> None:
        """List the offers and claims of other nodes, unless the config actor waits for them to change."""
        if self._open_search is None:
            return
        request, sender = self._open_search
        providers = self._services.of_other_nodes(request.functions)
        offered = [StoreClaim(one.function, one.node, one.note[:NOTE_CHARACTERS], "offered") for one in providers]
        claims = (*offered, *self._services.claims.of_other_nodes(request.functions))
        if claims != request.unlike:
            self._open_search = None
            self.send(sender, ClaimsFound(request.number, claims))

    def _step(self, table_effects: list[Effect]) -> None:
        """Carry out the effects of the tables, answer the config actor, update the Raft members, and set the timer."""
        # The exchange merges the local parts by itself, so the changes that it returns need no handling.
        for news in self._tables.carry_out(table_effects, self.send, self.loop.time()):
            if isinstance(news, Acknowledged):
                self._answer_announcement(news.token)
        self._answer_search()
        self._update_members()
        self._arm_timer()

    def _update_members(self) -> None:
        """Send each outdated member the other members of its group. If that fails, the next step tries again."""
        for group in self._groups.take_changed():
            self._outdated_members.add(roles.RAFT_GROUPS + group)
            self._voters_table.apply({group: self._groups.voters_entry(group)}, self.loop.time())
        self._outdated_members &= self._running_members

        if not self._groups_table.is_open:
            return  # The table is not complete yet.
        for role in list(self._outdated_members):
            group = role.removeprefix(roles.RAFT_GROUPS)
            if self.send_role(role, OtherMembers(self._groups.others(group))):
                self._outdated_members.discard(role)

    def _arm_timer(self) -> None:
        self.arm(self._tables.next_deadline())
