"""The identity actor: keeps which key belongs to which node, and serves as the mesh's authority if this node is it.

No message waits for it: links and the router use the tables `known` and `known.router`, and continue with their copies while it
is down. Changes are on disk before it answers. Only removals and renewals hold also if the disk is full or stalls, and are stored
later. The rules are in `majula.identity`.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from math import inf
from pathlib import Path

from msgspec import msgpack
from msgspec.structs import replace
from thespian.actors import ActorAddress

from majula import findings, roles
from majula.actors.identity.addresses import Addresses
from majula.actors.identity.removals import Removals
from majula.actors.identity.renewal import AuthorityClient, keep_renewing, renew_if_due
from majula.actors.identity.rights import NamedRights
from majula.actors.identity.servers import Servers
from majula.actors.identity.trust import TrustSender
from majula.actors.io.late_write import WRITE_TIMEOUT_S, LateWrite
from majula.actors.io.node_requests import NodeRequests
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.datadir import load_file, store_file
from majula.errors import MajulaError
from majula.findings import Finding
from majula.identity.address_operations import ANNOUNCE, AnnounceAnswer, AnnounceRequest
from majula.identity.certificate import issuer_node_of, validity
from majula.identity.clocks import PeerClocks
from majula.identity.decisions import Decision, IdentityDecisions
from majula.identity.files import KNOWN as KNOWN_FILE
from majula.identity.files import (
    load_address_book,
    load_authority,
    load_identity,
    load_removals,
    load_server_book,
    store_certificates,
    store_register,
)
from majula.identity.known import KNOWN, KNOWN_ROUTER, IdentityEvent, KnownKeys
from majula.identity.operations import (
    ADD_SERVER,
    CONFIRM,
    FORGET,
    IDENTITY,
    INVITE,
    INVITES,
    JOIN,
    REMOVE,
    REMOVE_SERVER,
    RENEW,
    REVOKE_INVITE,
    SERVERS,
    AddServerRequest,
    ConfirmAnswer,
    ConfirmRequest,
    ForgetRequest,
    IdentityAnswer,
    IdentityRequest,
    InviteAnswer,
    InviteLine,
    InviteRequest,
    InvitesAnswer,
    InvitesRequest,
    JoinAnswer,
    JoinRequest,
    RemoveNodeAnswer,
    RemoveNodeRequest,
    RemoveServerRequest,
    RenewAnswer,
    RenewRequest,
    RevokeInviteRequest,
    ServersAnswer,
    ServersRequest,
)
from majula.identity.register import Member
from majula.identity.removals import Removal
from majula.identity.renewal import RenewalSchedule
from majula.identity.settings import IdentityRoleSettings
from majula.messages.base import Address, Message, Role
from majula.messages.link import ClockHeard, Forgotten, Seen, TrustApplied
from majula.messages.operations import Caller
from majula.operations import Operation
from majula.routing.forwarding import FORWARDING_LINKS, decode_hop
from majula.storage import not_stored, reason_of
from majula.system import clock
from majula.tables import Changed, Effect, TableExchange

# Requests that wait for the disk. A write takes milliseconds, so a queue of this length means an attack or a disk that hangs.
WAITING = Bound(256, "too many requests wait")

# How often the expiry of certificates is reported.
CHECK_S = 3_600.0


class IdentityActor(MajulaActor):
    """Role `identity`."""

    config_type = IdentityRoleSettings
    ends_its_host = True

    async def on_start(self, config: IdentityRoleSettings) -> None:
        now = self.loop.time()
        self._tables = TableExchange(role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=now)
        self._to_links = self._tables.publish(KNOWN, to=roles.LINKS)
        self._to_router = self._tables.publish(KNOWN_ROUTER, to=roles.ROUTER)
        self._data_dir = Path(config.data_dir)
        self._identity = await asyncio.to_thread(load_identity, config, secrets.token_bytes)
        self._trust_sender = TrustSender(self, self._identity.trust)
        pins = config.pins if self._identity.mode == "pinned" else {}
        known = partial(KnownKeys, config.node_id, pins=pins)
        stored = await asyncio.to_thread(load_file, self._data_dir / KNOWN_FILE, known)
        self._known = stored or known()
        authority = await asyncio.to_thread(load_authority, self._data_dir)
        self._decisions = IdentityDecisions(
            config.node_id,
            self._identity,
            authority,
            secrets.token_bytes,
            certificate_s=config.certificate_s,
            public_address=config.public_address,
        )
        self._changing = asyncio.Lock()
        self._known_file = LateWrite(self, self._store_known, name="known keys")
        self._register_file = LateWrite(self, self._store_register, name="register")
        self._certificate_files = LateWrite(self, self._store_certificates, name="certificates")
        self._check_at = now
        self._requests = NodeRequests(self)
        self._rights = NamedRights(self._requests)
        address_book = await asyncio.to_thread(load_address_book, self._data_dir)
        server_book = await asyncio.to_thread(load_server_book, self._data_dir)
        authority_keys = None if authority is None else authority.keys
        self._removals = Removals(
            self,
            await asyncio.to_thread(load_removals, self._data_dir),
            data_dir=self._data_dir,
            tables=self._tables,
            trust_sender=self._trust_sender,
            on_list=self._decisions.apply_removals,
            on_published=self._arm,
        )
        self._addresses = Addresses(
            self,
            config,
            address_book,
            authority=authority_keys,
            trust=self._identity.trust,
            removals=self._removals,
            requests=self._requests,
        )
        self._servers = Servers(
            self,
            config,
            server_book,
            authority=authority_keys,
            trust=self._identity.trust,
            removals=self._removals,
            tables=self._tables,
        )
        if config.unstored:
            self._take_over(msgpack.decode(config.unstored, type=list[Removal]))
        self._schedule: RenewalSchedule | None = None
        if self._identity.mode == "authority":
            await self._start_renewing(config, is_authority=authority is not None)
        self._publish()
        self._arm()

    def _take_over(self, removals: list[Removal]) -> None:
        self._removals.add(removals)
        if (register := self._decisions.register) is not None:
            for removal in removals:
                register = register.without_invites_for(removal.node)
            self._decisions.stored(Decision(None, register))
            self._register_file.begin()

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._trust_sender.role_changed(role, address)
        self._servers.role_changed(role, address)
        self._carry_out(self._tables.role_changed(role, address, incarnation, self.loop.time()))

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        effects = self._tables.receive(message, sender.actorAddressString, self.loop.time())
        if effects is not None:
            self._carry_out(effects)
        elif isinstance(message, TrustApplied):
            self._trust_sender.applied(message, sender.actorAddressString)
        elif isinstance(message, Seen):
            self._keys_changed(self._known.seen(message.node_id, message.key, message.address, time.time()))
        elif isinstance(message, ClockHeard) and self._schedule is not None:
            self._clocks.heard(message.node_id, message.lead_s, clock.now())

    def on_writable(self, target: Address) -> None:
        self._carry_out(self._tables.writable(target, self.loop.time()))

    def on_timer(self, now: float) -> None:
        if now >= self._check_at:
            self._check_at = now + CHECK_S
            if self._schedule is not None and (event := self._schedule.expiry_event(self._time())):
                self.event(event.name, **event.fields)
        self._carry_out(self._tables.timer(now))

    async def on_stop(self) -> None:
        files = (self._known_file, self._register_file, self._certificate_files)
        await asyncio.gather(*(file.wait() for file in files if not file.is_done))

    def statistics(self) -> dict[str, int | float | str]:
        return {
            **self._tables.statistics(),
            **self._known.statistics(),
            **self._certificate_statistics(),
            "mode": self._identity.mode,
        }

    def findings(self) -> Iterator[Finding]:
        if self._schedule is not None and (problem := self._schedule.problem(self._time())):
            yield findings.CERTIFICATE_NOT_RENEWED(problem)
        if self._schedule is not None and (warning := self._clock_warning(self._schedule)):
            yield findings.CLOCK_DIFFERS(warning)
        if self._removals.problem:
            yield findings.REMOVALS_NOT_STORED(self._removals.problem)
        if warning := self._decisions.members_warning(time.time()):
            yield findings.MEMBERS_NOT_RENEWING(warning)
        if problem := self._addresses.problem():
            yield findings.ADDRESS_NOT_FOLLOWED(problem)
        yield from self._servers.findings()

    # --- operations

    @serves(IDENTITY)
    def show(self, request: IdentityRequest, caller: Caller) -> IdentityAnswer:
        answer = self._decisions.show(self._known)
        if self._schedule is None:
            return answer
        return replace(answer, authority=self.node_id if answer.is_authority else issuer_node_of(self._schedule.certificate))

    @serves(FORGET, bound=WAITING)
    async def forget(self, request: ForgetRequest, caller: Caller) -> None:
        await self._change(FORGET, caller, lambda now: self._decisions.forget(request, self._known))

    @serves(REMOVE, bound=WAITING)
    async def remove(self, request: RemoveNodeRequest, caller: Caller) -> RemoveNodeAnswer:
        linked_key = self._removals.reachable.get(request.node_id)
        signed = await self._change_at_once(REMOVE, caller, lambda now: self._decisions.remove(request, linked_key, now))
        return await self._removals.follow(signed, self._requests)

    @serves(ANNOUNCE, bound=WAITING)
    async def announce(self, request: AnnounceRequest, caller: Caller) -> AnnounceAnswer:
        register = self._decisions.register
        answer = await self._addresses.announce(request, () if register is None else register.members)
        self.audit(caller.who, ANNOUNCE.name, {"address": answer.address})
        return answer

    @serves(SERVERS)
    def list_servers(self, request: ServersRequest, caller: Caller) -> ServersAnswer:
        return self._servers.show()

    @serves(ADD_SERVER, bound=WAITING)
    async def add_server(self, request: AddServerRequest, caller: Caller) -> ServersAnswer:
        register = self._decisions.register
        members = None if register is None or register.was_restored else register.members
        return await self._servers.add(request, members)

    @serves(REMOVE_SERVER, bound=WAITING)
    async def remove_server(self, request: RemoveServerRequest, caller: Caller) -> ServersAnswer:
        return await self._servers.remove(request)

    @serves(INVITE, bound=WAITING)
    async def invite(self, request: InviteRequest, caller: Caller) -> InviteAnswer:
        return await self._change(INVITE, caller, lambda now: self._decisions.invite(request, now, caller.who))

    @serves(INVITES)
    def list_invites(self, request: InvitesRequest, caller: Caller) -> InvitesAnswer:
        return self._decisions.invites(request, time.time())

    @serves(REVOKE_INVITE, bound=WAITING)
    async def revoke_invite(self, request: RevokeInviteRequest, caller: Caller) -> InviteLine:
        return await self._change(REVOKE_INVITE, caller, lambda now: self._decisions.revoke_invite(request))

    @serves(JOIN, bound=WAITING)
    async def join(self, request: JoinRequest, caller: Caller) -> JoinAnswer:
        choice = self._decisions.choice_of(request, time.time())
        right = await self._rights.find(request.node_id, choice) if choice else None
        return await self._change(JOIN, caller, lambda now: self._decisions.join(request, caller.address, now, right))

    @serves(RENEW, bound=WAITING)
    async def renew(self, request: RenewRequest, caller: Caller) -> RenewAnswer:
        return await self._change_at_once(RENEW, caller, lambda now: self._decisions.renew(request, now))

    @serves(CONFIRM, bound=WAITING)
    async def confirm(self, request: ConfirmRequest, caller: Caller) -> ConfirmAnswer:
        return await self._change(CONFIRM, caller, lambda now: self._decisions.confirm(request, now))

    async def _change[A](self, operation: Operation, caller: Caller, decide: Callable[[float], Decision[A]]) -> A:
        """Decide, store the change, then answer. One at a time."""
        async with self._changing:
            decision = await asyncio.to_thread(decide, time.time())
            if decision.register is not None:
                await _on_disk(store_register, self._data_dir, decision.register)
                self._decisions.stored(decision)
            if decision.forgotten:
                self._keys_changed(self._known.forget(decision.forgotten, time.time()))
                self._trust_sender.set_forgotten(self._known.forgotten())
                self._carry_out(self._tables.flush(KNOWN_ROUTER, self.loop.time()))  # before the key can be seen again
                self.send_role(roles.ROUTER, Forgotten(decision.forgotten))
        self._report(operation, caller, decision)
        if decision.forgotten and (failure := await self._known_file.wait()) is not None:
            problem = f"the key of {decision.forgotten} is forgotten, but that is not on disk yet: {reason_of(failure)}"
            raise type(failure)(problem, **failure.detail)
        return decision.answer

    async def _change_at_once[A](self, operation: Operation, caller: Caller, decide: Callable[[float], Decision[A]]) -> A:
        """Decide, apply, then store: a disk must neither keep a stolen machine in nor let a member expire."""
        async with self._turn_unless_stalled():
            decision = await asyncio.to_thread(decide, time.time())
            self._removals.add(decision.removals)
            self._decisions.stored(decision)
        self._report(operation, caller, decision)
        if decision.register is not None:
            await self._register_file.wait()
        return decision.answer

    @asynccontextmanager
    async def _turn_unless_stalled(self) -> AsyncIterator[None]:
        async with AsyncExitStack() as held:
            with suppress(TimeoutError):
                async with asyncio.timeout(WRITE_TIMEOUT_S):
                    await held.enter_async_context(self._changing)
            yield

    def _report[A](self, operation: Operation, caller: Caller, decision: Decision[A]) -> None:
        if decision.event is not None:
            self.event(decision.event.name, **decision.event.fields)
        if decision.audited is not None:
            self.audit(caller.who, operation.name, dict(decision.audited))

    async def _store_register(self) -> None:
        async with self._changing:
            if (register := self._decisions.register) is not None:
                await _on_disk(store_register, self._data_dir, register)

    # --- the certificate of this node

    async def _start_renewing(self, config: IdentityRoleSettings, *, is_authority: bool) -> None:
        trust = self._identity.trust
        max_life_s = config.certificate_s if is_authority else inf
        schedule = RenewalSchedule(trust.certificate, trust.authority, max_life_s=max_life_s, is_metered=config.is_metered)
        self._schedule = schedule
        issuer = "" if is_authority else issuer_node_of(trust.certificate)
        self._clocks = PeerClocks(issuer, is_authority=is_authority, now=clock.now())
        renewal_time = partial(self._renewal_time, schedule)
        if is_authority:
            renew = partial(self._renew_as_authority, schedule)
            await renew_if_due(self, schedule, renew, renewal_time)  # before the node is ready
        else:
            client = AuthorityClient(config.node_id, self._identity.keys, self._requests, config.signaling_url, config.data_dir)
            renew = partial(self._renew_as_member, schedule, client)
        self.spawn(keep_renewing(self, schedule, renew, renewal_time), name="renewal")

    def _time(self) -> float:
        return self._clocks.time(clock.now(), time.time())

    def _renewal_time(self, schedule: RenewalSchedule) -> float:
        return self._clocks.renewal_time(schedule.issued_at, self._removals.reachable, clock.now(), time.time())

    def _clock_warning(self, schedule: RenewalSchedule) -> str:
        return self._clocks.warning(schedule.issued_at, self._removals.reachable, clock.now(), time.time())

    async def _renew_as_authority(self, schedule: RenewalSchedule) -> None:
        async with self._turn_unless_stalled():
            decision = self._decisions.renew_own(time.time())
            self._decisions.stored(decision)
        await asyncio.gather(self._register_file.wait(), self._use_certificates(schedule, *decision.answer))

    async def _renew_as_member(self, schedule: RenewalSchedule, client: AuthorityClient) -> None:
        certificate, root = await client.renew(schedule.certificate, schedule.authority)
        self._clocks.renewed(issuer_node_of(certificate), validity(certificate)[0], clock.now())
        await self._use_certificates(schedule, certificate, root)

    async def _use_certificates(self, schedule: RenewalSchedule, certificate: bytes, root: bytes) -> None:
        schedule.renewed(certificate, root)
        self._decisions.certificates_stored(certificate, root)
        await self._certificate_files.wait()  # first, because a link that starts reads them
        self._trust_sender.set_certificates(certificate, root)

    async def _store_certificates(self) -> None:
        assert self._schedule is not None
        await _on_disk(
            partial(store_certificates, authority=self._schedule.authority), self._data_dir, self._schedule.certificate
        )

    def _certificate_statistics(self) -> dict[str, int | float | str]:
        if self._schedule is None:
            return {}
        return {
            "certificate_expiry_seconds": self._schedule.expires_at,
            "renewal_failing": int(bool(self._schedule.problem(self._time()))),
        }

    # --- known keys

    def _keys_changed(self, event: IdentityEvent | None) -> None:
        if event is None:
            return
        self.event(event.name, **event.fields)
        if event.name != "node.key_changed":  # then the first key stays
            self._publish()
            self._known_file.begin()

    async def _store_known(self) -> None:
        try:
            await _on_disk(store_file, self._data_dir / KNOWN_FILE, self._known.encode())
        except MajulaError as error:
            if not self._known_file.has_failed:
                self.event("node.keys_not_kept", reason=error.message)  # they apply all the same
            raise

    def _publish(self) -> None:
        now = self.loop.time()
        entries = self._known.entries()
        for table in (self._to_links, self._to_router):
            held = dict(table.items())
            for node_id in held.keys() - entries.keys():
                table.remove(node_id, now)
            for node_id, key in entries.items():
                if held.get(node_id) != key:
                    table.put(node_id, key, now)
        self._arm()

    def _carry_out(self, effects: list[Effect]) -> None:
        for news in self._tables.carry_out(effects, self.send, self.loop.time()):
            if isinstance(news, Changed):
                self._removals.table_changed(news)
                self._find_later_members(news)
        self._arm()

    def _find_later_members(self, change: Changed) -> None:
        """Look for members that the register lacks.

        A restored authority learns from their certificates which nodes have joined or renewed since its backup.
        """
        register = self._decisions.register
        if change.table != FORWARDING_LINKS or register is None or not register.was_restored:
            return
        hops = {node: decode_hop(value) for node, value in change.entries.items()}
        certified = {node: Member(hop.key.hex(), hop.expires_at) for node, hop in hops.items() if hop.expires_at}
        if register.with_later_members(certified) is not register:
            self.spawn(self._add_later_members(certified), name="identity.later_members")

    async def _add_later_members(self, certified: dict[str, Member]) -> None:
        async with self._turn_unless_stalled():
            assert self._decisions.register is not None
            self._decisions.stored(Decision(None, self._decisions.register.with_later_members(certified)))
        self._register_file.begin()

    def _arm(self) -> None:
        self.arm(min(self._tables.next_deadline(), self._check_at))


async def _on_disk[T](write: Callable[[Path, T], None], path: Path, data: T) -> None:
    """Write in a thread. Raises DiskFull or Unavailable if that fails."""
    try:
        await asyncio.to_thread(write, path, data)
    except OSError as error:
        raise not_stored(error) from error
