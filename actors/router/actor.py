"""The router knows where the clients of this node are, and how other nodes are reached. Their traffic does not pass through it.

On this node it makes sure that each client id has one session, at whichever gateway. Gateways claim ids for their clients, and
publish their local parts of the table `sessions`, which the router merges into the table `clients`. While the router is down,
the gateways admit clients by that table, and the next router resolves their conflicts. The router also reports the events
`client.connected` and `client.disconnected`, and ends sessions for operators.

In the mesh it is one of many routers. It learns of connections from the links, exchanges announcements with the neighbours'
routers, publishes the forwarding table, and replicates the tables `node.X` of this node to all others.

The rules are in `majula.routing` and `majula.tables`. A handler passes its event to them, and `_step` carries out the effects.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from math import inf
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

import msgspec
from thespian.actors import ActorAddress

from majula import roles
from majula.actors.io.last_seen import LastSeenFile
from majula.actors.router.inspection import MeshInspection
from majula.actors.router.members import Members
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.errors import InvalidRequest, MajulaError, NoRoute, NotFound, Unavailable
from majula.findings import Finding
from majula.identity.verdicts import Introduction, Rejected
from majula.messages.base import Address, Message, Role
from majula.messages.link import (
    ChannelState,
    DialFailed,
    Down,
    Duplicated,
    Forgotten,
    Listed,
    Located,
    NodeKeyClaim,
    Registered,
    ServersChanged,
    TrustApplied,
    TrustChanged,
    Up,
    WayChanged,
)
from majula.messages.operations import Caller
from majula.messages.routing import Busy, ClientIdClaim, Release, WatchVoters
from majula.routing import effects as mesh
from majula.routing.announcements import SIGNATURE_BYTES
from majula.routing.backlog import Backlog
from majula.routing.clients import ClientDirectory
from majula.routing.forwarding import FORWARDING, FORWARDING_LINKS
from majula.routing.link_state import TEXT, Load
from majula.routing.node import RouterCore
from majula.routing.operations import (
    DISCONNECT,
    UNLINK,
    DisconnectRequest,
    LinkLine,
    UnlinkRequest,
)
from majula.routing.partners import CANDIDATE_NODES
from majula.routing.presence import PRESENCE, ClientConnected, ClientDisconnected, Presence, PresenceChange
from majula.routing.readers import READERS, READING, ReaderMerge
from majula.routing.replicas import REPLICATED
from majula.routing.router_messages import read_batch
from majula.routing.sessions import CLIENTS, SESSIONS
from majula.routing.settings import RouterSettings
from majula.signaling.operations import CONNECT, ConnectNodeRequest
from majula.system.clock import PreciseLoopClock
from majula.tables import Acknowledged, Changed, Changes, Effect, News, TableExchange, Unacknowledged
from majula.tables.publisher import TablePublisher
from majula.wire.mesh import Trace, life

# The modules that need cryptography are imported where they are used. That saves a node without channels 40 ms and 9 MB.
if TYPE_CHECKING:
    from majula.identity.trust import Trust

# The table in which the identity actor publishes the key of each known node.
_KNOWN_KEYS = "known.router"

# The messages of links that the registry does not list yet are kept within these limits. A node has fewer of both.
_MAX_EARLY_LINKS = 256
_MAX_EARLY_MESSAGES = 256

# `connect` must answer within the 10 s that a gateway waits.
_CONNECT_TIMEOUT_S = 8.0
# Dialing goes on after the timeout, because a slow network needs longer. A peer that does not answer at all fails sooner.
_STILL_DIALING = f"no link within {_CONNECT_TIMEOUT_S:g} s; the node goes on dialing until `majula links disconnect`"


class RouterActor(MajulaActor):
    """The role `router`."""

    config_type = RouterSettings

    # --- start, settings and stop

    async def on_start(self, config: RouterSettings) -> None:
        self._settings = msgspec.structs.replace(config, node_id=self.node_id)
        # A node without channels has no identity, and belongs to no mesh.
        self._members: Members | None = None
        is_authority = False
        if config.identity is not None:
            from majula.identity.files import AUTHORITY_KEY, load_identity  # noqa: PLC0415 - needs cryptography

            # Reading files may block, so it runs in a thread.
            identity = await self.loop.run_in_executor(None, load_identity, config.identity, secrets.token_bytes)
            last_seen = await asyncio.to_thread(LastSeenFile, Path(config.identity.data_dir))
            self._members = Members(identity.trust, last_seen)
            is_authority = await asyncio.to_thread(os.path.exists, Path(config.identity.data_dir, AUTHORITY_KEY))

        now = self.loop.time()
        # The loop's clock has whole milliseconds, and a round trip can be shorter.
        self._precise_time = PreciseLoopClock(self.loop.time)
        self._tables = TableExchange(role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=now)

        # The directory of this node's clients opens when the gateways have sent their sessions.
        self._directory = ClientDirectory()
        self._is_directory_open = False
        self._clients_table = self._tables.gather(SESSIONS, of=roles.GATEWAYS, into=CLIENTS, merge=self._directory)
        self._tables.gather(READING, of=roles.GATEWAYS, into=READERS, merge=ReaderMerge())

        # The core routes in the mesh, and fills these tables.
        is_restarted = self.incarnation > 1 and self._members is not None
        self._mesh_tables = self._declare_mesh_tables(is_restarted=is_restarted)
        self._core = self._make_core(now, is_restarted=is_restarted)
        self._inspection = MeshInspection(
            self._core, self._members, self._directory, loop=self.loop, precise_time=self._precise_time, step=self._step
        )
        self.serve(self._inspection)
        # The peers that `connect` waits for. Each future gets the link, or the reason why dialing has failed.
        self._pending_connects: dict[str, asyncio.Future[LinkLine | str]] = {}

        # The clients that were reported as connected. The gateways keep a copy, so that a restart repeats no event.
        self._presence = Presence()
        self._presence_table = self._tables.recover(PRESENCE, of=roles.GATEWAYS)
        self._recovered_presence: dict[str, bytes] | None = None
        self._is_reporting_presence = False

        self._gateways: dict[Address, Role] = {}
        self._links: dict[Address, Role] = {}
        # The messages of links that the registry does not list yet.
        self._early_messages: dict[Address, list[Message]] = {}
        # The messages of a burst from the links, which wait for a later turn of the loop.
        self._backlog = Backlog()
        # The number of malformed frames, and of batches whose sender is not a link.
        self._stray_frames = 0
        # The earliest deadline of the rules when the timer was last set.
        self._armed_at = inf

        if self._members is not None:
            self._core.duplicates.is_authority = is_authority
            self._update_authority(self._members.trust)
            self.spawn(self._members.last_seen.keep_writing(self._core), name="last seen")
        self._arm_timer()

    def _declare_mesh_tables(self, *, is_restarted: bool) -> dict[str, TablePublisher]:
        """Declare the tables that the core reads and writes. Returns the written ones by name."""
        # After a restart, gateways and links use their copies until this router knows as much as its predecessor.
        published = {
            FORWARDING: self._tables.publish(FORWARDING, to=roles.GATEWAYS, is_open=not is_restarted),
            FORWARDING_LINKS: self._tables.publish(FORWARDING_LINKS, to=roles.LINKS, is_open=not is_restarted),
        }
        is_standalone = self._members is None
        for subject, role in REPLICATED.items():
            self._tables.hold(f"node.{subject}", of=role, is_relay=True)
            table = f"mesh.{subject}"
            published[table] = self._tables.publish(table, to=role, needs_holder=True, is_open=is_standalone)
        self._tables.hold(_KNOWN_KEYS, of=roles.IDENTITY)
        self._tables.hold(CANDIDATE_NODES, of=roles.ELECTION_GROUP)
        return published

    def _make_core(self, now: float, *, is_restarted: bool) -> RouterCore:
        make_core = partial(
            RouterCore,
            self._settings,
            epoch=life(self._settings.boot_epoch, self.incarnation),
            recognise=self._recognise,
            random=Random(secrets.randbits(64)),  # noqa: S311 - seeds jitter and names sessions, no secret
            now=now,
            is_restarted=is_restarted,
        )
        if self._members is None:
            # Without a key, the core signs with zeros and accepts no signature.
            return make_core(introduction=b"", key=b"", sign=lambda _: bytes(SIGNATURE_BYTES), verify=lambda *_: False)
        trust = self._members.trust
        introduction = trust.introduce(self._settings.boot_epoch)
        return make_core(introduction=introduction, key=trust.keys.public, sign=trust.sign, verify=type(trust).verify)

    def on_settings(self, config: RouterSettings) -> None:
        """Apply the settings that say which nodes to dial, and what to announce about this one."""
        self._settings = msgspec.structs.replace(config, node_id=self.node_id)
        self._core.configure(self._settings, self.loop.time())
        self._step()

    async def on_stop(self) -> None:
        if self._members is not None:
            await self._members.last_seen.write(self._core)

    def statistics(self) -> dict[str, int | float | str]:
        return {
            **self._tables.statistics(),
            **self._core.statistics(),
            **self._inspection.statistics(),
            "clients": len(self._directory),
            "stray_frames": self._stray_frames,
        }

    def findings(self) -> Iterator[Finding]:
        return self._core.findings(self.loop.time())

    # --- messages and the timer

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        now = self.loop.time()
        if role.startswith(roles.GATEWAYS):
            _replace_address(self._gateways, role, address)
        elif role.startswith(roles.LINKS):
            _replace_address(self._links, role, address)
            self._backlog.link_ended(role)
        self._core.role_changed(role, incarnation, now, is_here=address is not None)
        if address in self._links:
            for message in self._early_messages.pop(address, []):
                self._core.link_message(role, message, now)
        self._step(self._tables.role_changed(role, address, incarnation, now))

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        now = self.loop.time()
        table_effects = self._tables.receive(message, sender.actorAddressString, now)
        if table_effects is not None:
            self._step(table_effects)
            return

        link = self._links.get(sender.actorAddressString)
        if link is not None:
            due_messages = self._backlog.add(link, message)
            self._handle_link_messages(due_messages)
            return

        match message:
            case Busy():
                self._core.load_changed(_load_of(message), now)
                self._step()
            case WatchVoters(role=role, voters=voters):
                self._core.majorities.watch(role, voters)
            case TrustChanged() if self._members is not None:
                self._apply_trust(self._members.trust, message, now)
                self._step()
                self.send(sender, TrustApplied(message.number))
            case ServersChanged(servers=servers):
                self._core.set_servers(servers, now)
                self._step()
            case Forgotten(node_id=node):
                if self._members is not None:
                    self._members.forget(node)
                self._core.key_forgotten(node, now)
                self._step()
            case Duplicated():  # The signaling server sends this too, and it is not a link.
                self._core.duplicated(message, now)
                self._step()
            case Up() | Down() | ChannelState() | WayChanged() | Listed() | Located() | NodeKeyClaim() | Registered():
                self._keep_early_message(message, sender.actorAddressString)
            case ClientIdClaim() | Release():
                self._handle_gateway_message(message, sender.actorAddressString, now)

    def _handle_link_messages(self, messages: list[tuple[Role, Message]]) -> None:
        self._core.has_backlog = bool(self._backlog)
        for link, message in messages:
            self._core.link_message(link, message, self.loop.time())
            if isinstance(message, DialFailed) and message.peer in self._pending_connects:
                self._pending_connects.pop(message.peer).set_result(message.reason)
            self._step()
        if self._backlog:
            self._arm_timer()

    def _keep_early_message(self, message: Message, sender: Address) -> None:
        """Keep the message of a link until the registry lists it. A link may get the registry before the router does."""
        if sender not in self._early_messages and len(self._early_messages) >= _MAX_EARLY_LINKS:
            # The oldest link has most likely died before it was listed.
            oldest_link = next(iter(self._early_messages))
            del self._early_messages[oldest_link]
        messages = self._early_messages.setdefault(sender, [])
        if len(messages) < _MAX_EARLY_MESSAGES:
            messages.append(message)

    def on_frames(self, frames: bytes, sender: Address) -> None:
        """Handle frames from a link. They are messages of other nodes' routers, or traces that have returned."""
        if sender not in self._links:
            if not self.keep_early(frames, sender):
                self._stray_frames += 1
            return

        messages, malformed_count = read_batch(frames, self.role)
        self._stray_frames += malformed_count
        for message in messages:
            if isinstance(message, Trace):
                self._core.traced(message)
            else:
                origin, boot_epoch, header = message
                self._core.frame(origin, boot_epoch, header, self._precise_time())
        self._step()

    def on_writable(self, target: Address) -> None:
        self._step(self._tables.writable(target, self.loop.time()))

    def on_timer(self, now: float) -> None:
        self._handle_link_messages(self._backlog.next_turn())
        # Those messages were handled at later times, and the time of the rules must not go back.
        now = max(now, self.loop.time())
        self._publish_clients(self._directory.timer(now))
        self._core.timer(now)
        self._step(self._tables.timer(now))

    def _arm_timer(self) -> None:
        if self._backlog:
            # Go on as soon as the loop has served its other events.
            self.arm(self.loop.time())
            return
        self._armed_at = min(self._tables.next_deadline(), self._directory.next_deadline(), self._core.next_deadline())
        self.arm(self._armed_at)

    # --- effects

    def _step(self, table_effects: Iterable[Effect] = ()) -> None:
        """Carry out the effects of the tables and of the core until neither causes more, and then those of the directory."""
        now = self.loop.time()
        while True:
            for event in self._tables.carry_out(table_effects, self.send, now):
                self._handle_table_event(event, now)
            for version in self._tables.take_complete():
                self._core.table_complete(version, now)
            table_effects = self._carry_out_core_effects(now)
            if not table_effects:
                break

        self._finish_connects(now)
        if self._clients_table.is_open and not self._is_directory_open:
            self._is_directory_open = True
            self._publish_clients(self._directory.open(now))
        self._carry_out_directory_effects()
        self._arm_timer()

    def _handle_table_event(self, event: News, now: float) -> None:
        match event:
            case Changed(table=table, entries=entries, removed=removed):
                if table == PRESENCE:
                    self._recovered_presence = dict(entries)
                elif table == _KNOWN_KEYS:
                    self._apply_known_keys(entries, now)
                elif table == CANDIDATE_NODES:
                    self._core.partners.table_changed(entries, removed)
                elif table.startswith("node."):
                    self._core.table_changed(table, entries.items(), removed, now)
            case Acknowledged(token=token):
                self._core.acknowledged(token)
            case Unacknowledged(token=token):
                self._core.unacknowledged(token)

    def _carry_out_core_effects(self, now: float) -> list[Effect]:
        """Carry out the effects of the core. Returns the effects that this has on the tables."""
        table_effects: list[Effect] = []
        for effect in self._core.take_effects(now):
            match effect:
                case mesh.SendToRole(role=role, message=message):
                    self.send_role(role, message)
                case mesh.SendFrames(role=role, frames=frames):
                    address = self.roles().get(role)
                    if address is not None:
                        self.send_frames(address, frames)
                case mesh.Put(table=table, key=key, value=value):
                    self._mesh_tables[table].apply({key: value}, now)
                case mesh.Flush(table=table):
                    table_effects += self._tables.flush(table, now)
                case mesh.OpenTables():
                    for table in self._mesh_tables:
                        if table != "mesh.interest":
                            table_effects += self._tables.open_table(table, now)
                case mesh.OpenInterest():
                    table_effects += self._tables.open_table("mesh.interest", now)
                case mesh.AwaitAcknowledgement(table=table, token=token):
                    table_effects += self._tables.confirm(table, token, now)
                case mesh.SetAcknowledged(complete=version):
                    table_effects += self._tables.acknowledge(version)
                case mesh.ReportEvent(name=name, fields=fields):
                    self.event(name, **fields)
                    if name in ("node.joined", "node.unreachable") and self._members is not None:
                        self._members.last_seen.note(self._core, str(fields["id"]))
                case mesh.Answer(asker=future, answer=answer):
                    if future.done():
                        continue  # The request has timed out.
                    if isinstance(answer, MajulaError):
                        future.set_exception(answer)
                    else:
                        future.set_result(answer)
        return table_effects

    def _step_after_answering(self) -> None:
        """Leave the effects to the timer, because they may end the session or the link that the answer must pass."""
        self.arm(self.loop.time())

    # --- the clients of this node

    def _handle_gateway_message(self, message: ClientIdClaim | Release, sender: Address, now: float) -> None:
        gateway = self._gateways.get(sender)
        if gateway is None:
            return  # The gateway has ended, or it is not in the registry yet and decides by itself after 1 s.
        if isinstance(message, ClientIdClaim):
            changes = self._directory.claim(gateway, message, now)
        else:
            changes = self._directory.release(gateway, message.client_id, message.session, message.reason)
        self._publish_clients(changes)

        # Only these deadlines can have moved. Asking for all of them would cost more than the message itself.
        deadline = min(self._directory.next_deadline(), self._clients_table.next_deadline(), self._presence_table.next_deadline())
        if deadline < self._armed_at:
            self._arm_timer()

    def _publish_clients(self, changes: Changes) -> None:
        self._clients_table.apply(changes, self.loop.time())
        self._carry_out_directory_effects()

    def _carry_out_directory_effects(self) -> None:
        """Send the directory's messages to the gateways, and report the clients that have connected or disconnected."""
        for effect in self._directory.take_effects():
            # A gateway that is down has lost its sessions, so nobody misses a message that it does not get.
            self.send_role(effect.role, effect.message)

        events = self._directory.take_presence_changes()
        if self._is_reporting_presence:
            self._report_presence(events, self._presence.told(events))
        elif self._is_directory_open and self._recovered_presence is not None:
            # Both the present clients and those of the former router are known. Their difference replaces all events so far.
            self._is_reporting_presence = True
            events, table_changes = self._presence.open(self._recovered_presence, self._directory.sessions())
            self._report_presence(events, table_changes)
            self._recovered_presence = {}

    def _report_presence(self, events: list[PresenceChange], table_changes: Changes) -> None:
        self._presence_table.apply(table_changes, self.loop.time())
        for event in events:
            match event:
                case ClientConnected(session=session):
                    self.event(
                        "client.connected",
                        client_id=session.client_id,
                        gateway=session.gateway,
                        surface=session.surface,
                        agent=session.agent,
                    )
                case ClientDisconnected(client_id=client_id, gateway=gateway, reason=reason, agent=agent):
                    self.event("client.disconnected", client_id=client_id, gateway=gateway, reason=reason, agent=agent)

    @serves(DISCONNECT, ends_caller=lambda request, caller: request.client == caller.client_id)
    def disconnect(self, request: DisconnectRequest, caller: Caller) -> None:
        if not self._is_directory_open:
            raise Unavailable("the router has just started and does not know everybody yet", retry_after_s=0.5)
        if self._directory.disconnect(request.client) is None:
            raise NotFound(f"no client has the id {request.client[:128]!r}", client=request.client[:128])
        self._step_after_answering()

    # --- trust in other nodes

    def _recognise(self, introduction: bytes) -> Introduction | Rejected:
        if self._members is None:
            return Rejected("no_mesh", "this node has no channels")
        return self._members.recognise(introduction, max_nodes=self._settings.max_nodes)

    def _apply_known_keys(self, changed_keys: Mapping[str, bytes], now: float) -> None:
        if self._members is None:
            return
        self._members.set_known_keys(self._tables.held(_KNOWN_KEYS))
        # In a mesh with an authority, certificates prove the keys.
        if self._members.trust.mode != "authority":
            self._core.known(changed_keys, now)

    def _apply_trust(self, trust: Trust, change: TrustChanged, now: float) -> None:
        """Introduce this node anew, and drop the nodes that the changed trust refuses."""
        trust.apply(change)
        self._update_authority(trust)
        self._core.announcer.introduce(trust.introduce(self._settings.boot_epoch), now)
        self._core.drop_refused(trust.refusal, now)

    def _update_authority(self, trust: Trust) -> None:
        """Tell the core which node has issued the certificate of this one."""
        if trust.certificate:
            from majula.identity.certificate import issuer_node_of  # noqa: PLC0415 - needs cryptography

            self._core.duplicates.authority = issuer_node_of(trust.certificate)

    # --- operations that change links

    @serves(CONNECT, bound=Bound(256, "too many nodes are being dialed"))
    async def connect(self, request: ConnectNodeRequest, caller: Caller) -> LinkLine:
        """Return the link to a node. If there is none, dial the node through the signaling server."""
        peer = request.target
        if peer == self.node_id:
            raise InvalidRequest(f"{peer} is this node")
        was_requested = peer in self._core.dialer.requested

        failure = "this node has no signaling_server in its configuration"
        if self._core.neighbours.get(peer) is None and self._settings.has_signaling:
            self.audit(caller.who, CONNECT.name, {"peer": peer, "by": caller.client_id})
            outcome = await self._dial(peer)
            if isinstance(outcome, LinkLine):
                return outcome
            failure = outcome

        links = self._inspection.describe_links(peer).links
        if links:
            return links[0]
        keeps_dialing = was_requested or failure is _STILL_DIALING
        if not keeps_dialing:
            self._core.want_link(peer, self.loop.time(), is_wanted=False)
            self._step()
        raise NoRoute(f"cannot link to {peer}: {failure}", node=peer)

    async def _dial(self, peer: str) -> LinkLine | str:
        """Request a link, and return it or the reason of the failure. Concurrent requests for one peer share the outcome."""
        outcome = self._pending_connects.setdefault(peer, self.loop.create_future())
        self._core.want_link(peer, self.loop.time())
        self._step()
        await asyncio.wait([outcome], timeout=_CONNECT_TIMEOUT_S)
        if not outcome.done():
            self._pending_connects.pop(peer).set_result(_STILL_DIALING)
        return outcome.result()

    def _finish_connects(self, now: float) -> None:
        """Resume each `connect` whose peer has become a reachable neighbour."""
        for peer in list(self._pending_connects):
            if peer not in self._core.reach.rows or not self._core.neighbours.get(peer):
                continue
            # The gateways must have the route before the client has the answer.
            self._tables.carry_out(self._tables.flush(FORWARDING, now), self.send, now)
            # Describe the link here. If both nodes have dialed, it may yield to the other one before `connect` resumes.
            link = self._inspection.describe_links(peer).links[0]
            self._pending_connects.pop(peer).set_result(link)

    @serves(UNLINK, ends_caller=lambda request, caller: caller.address.startswith("node:"))
    def unlink(self, request: UnlinkRequest, caller: Caller) -> None:
        peer = request.peer
        was_requested = peer in self._core.dialer.requested
        was_linked = self._core.disconnect(peer)
        self._core.want_link(peer, self.loop.time(), is_wanted=False)
        if not was_linked and not was_requested:
            raise NotFound(f"no link leads to {peer[:128]!r} from here: `majula links` lists them", peer=peer[:128])
        self._step_after_answering()


def _replace_address(roles_by_address: dict[Address, Role], role: Role, address: Address | None) -> None:
    """Forget the former address of a role, and record the new one unless the role is down."""
    for known_address, known_role in list(roles_by_address.items()):
        if known_role == role:
            del roles_by_address[known_address]
    if address is not None:
        roles_by_address[address] = role


def _load_of(report: Busy) -> Load:
    """Convert a measurement of this node's load to the form in which it is announced."""
    return Load(
        load=report.load,
        cpu=report.cpu,
        lag_ms=report.lag_ms,
        queued_bytes=report.queued_bytes,
        calls=report.calls,
        clients=report.clients,
        problem=report.problem[:TEXT],
    )
