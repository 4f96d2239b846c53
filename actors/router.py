"""The router. On this node it owns the client ids: each id has one session, at whichever gateway.

Gateways claim ids for their clients. Their local parts of the table `sessions` show what they serve, and the router merges
them into the table `clients`. While the router is away, gateways admit clients by that table. When it is back, it resolves
their conflicts. It also reports clients that come and go (`client.connected`, `client.disconnected`), and ends sessions for
operators.

In the mesh it is one of many routers. It learns of connections from the links, exchanges announcements with the neighbours'
routers, publishes the forwarding table, and replicates the tables `node.X` of this node to all others. The rules are in
`majula.tables` and `majula.routing`.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections import ChainMap
from collections.abc import Iterator
from datetime import UTC, datetime
from math import inf
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

import msgspec

from majula import roles
from majula.actors.io.last_seen import LastSeenFile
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
    TrustApplied,
    TrustChanged,
    Up,
    WayChanged,
)
from majula.messages.operations import Caller
from majula.messages.routing import Busy, ClientIdClaim, Release
from majula.routing import effects as mesh
from majula.routing import listing
from majula.routing.announcements import SIGNATURE_BYTES
from majula.routing.backlog import Backlog
from majula.routing.clients import ClientDirectory
from majula.routing.forwarding import FORWARDING, FORWARDING_LINKS
from majula.routing.health import worth_a_ping
from majula.routing.last_seen import Sighting
from majula.routing.link_state import TEXT, Load
from majula.routing.node import RouterCore
from majula.routing.operations import (
    DISCONNECT,
    LINKS,
    NODES,
    PING,
    ROUTES,
    TRACE,
    UNLINK,
    WHY,
    DisconnectRequest,
    LinkLine,
    LinksAnswer,
    LinksRequest,
    NodesAnswer,
    NodesRequest,
    PingAnswer,
    PingRequest,
    RoutesAnswer,
    RoutesRequest,
    TraceAnswer,
    TraceRequest,
    UnlinkRequest,
    WhyAnswer,
    WhyRequest,
)
from majula.routing.presence import PRESENCE, ClientConnected, ClientDisconnected, Presence, PresenceChange
from majula.routing.readers import READERS, READING, ReaderMerge
from majula.routing.replicas import REPLICATED
from majula.routing.router_messages import read_batch
from majula.routing.sessions import CLIENTS, SESSIONS
from majula.routing.settings import RouterSettings
from majula.routing.why import why
from majula.signaling.operations import CONNECT, ConnectNodeRequest
from majula.system.clock import PreciseLoopClock
from majula.tables import Acknowledged, Changed, Changes, Effect, TableExchange, Unacknowledged
from majula.tables.publisher import TablePublisher
from majula.wire.mesh import Trace, life

if TYPE_CHECKING:
    from majula.identity.trust import Trust

KNOWN = "known.router"

# Links that send messages before the registry has named them, and messages of each: more than a node has of both.
EARLY = 256
# Within the 10 s that a gateway waits.
CONNECT_S = 8.0
# A peer that does not answer at all fails sooner. A slow line needs longer than the gateway waits.
_STILL_DIALING = f"no link within {CONNECT_S:g} s; the node goes on dialing until `majula links disconnect`"
# Pings for one list of nodes, and how long it waits for them.
MEASURED, MEASURE_S = 64, 1.0
METERED_MEASURE_S = 3.0  # its radio may have to wake
# Unreachable nodes that a status or a list of nodes names.
NAMED = 16


class RouterActor(MajulaActor):
    """Role `router`."""

    config_type = RouterSettings

    async def on_start(self, config: RouterSettings) -> None:
        self._known: dict[str, bytes] = {}
        self._seen: dict[str, bytes] = {}
        self._settings = msgspec.structs.replace(config, node_id=self.node_id)
        self._trust: Trust | None = None
        self._last_seen: LastSeenFile | None = None
        if config.identity is not None:
            # A node without channels needs no cryptography: 40 ms and 9 MB at its start.
            from majula.identity.files import load_identity  # noqa: PLC0415 - see above

            # In a thread: it reads files.
            found = await self.loop.run_in_executor(None, load_identity, config.identity, secrets.token_bytes)
            self._trust = found.trust
            self._last_seen = await asyncio.to_thread(LastSeenFile, Path(config.identity.data_dir))
        now = self.loop.time()
        self._precise_time = PreciseLoopClock(self.loop.time)
        self._directory = ClientDirectory()
        self._tables = TableExchange(role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=now)
        self._clients = self._tables.gather(SESSIONS, of=roles.GATEWAYS, into=CLIENTS, merge=self._directory)
        self._tables.gather(READING, of=roles.GATEWAYS, into=READERS, merge=ReaderMerge())
        # After a restart, gateways and links use their copies until this router knows as much as its predecessor.
        is_restarted = self.incarnation > 1 and self._trust is not None
        self._published: dict[str, TablePublisher] = {
            FORWARDING: self._tables.publish(FORWARDING, to=roles.GATEWAYS, is_open=not is_restarted),
            FORWARDING_LINKS: self._tables.publish(FORWARDING_LINKS, to=roles.LINKS, is_open=not is_restarted),
        }
        for what, role in REPLICATED.items():
            self._tables.hold(f"node.{what}", of=role, is_relay=True)
            table = f"mesh.{what}"
            self._published[table] = self._tables.publish(table, to=role, needs_holder=True, is_open=self._trust is None)
        self._tables.hold(KNOWN, of=roles.IDENTITY)
        self._gateways: dict[Address, Role] = {}
        self._links: dict[Address, Role] = {}
        self._early: dict[Address, list[Message]] = {}
        self._backlog = Backlog()
        self._is_open = False
        self._presence = Presence()
        self._told = self._tables.recover(PRESENCE, of=roles.GATEWAYS)
        self._recovered: dict[str, bytes] | None = None
        self._is_telling = False
        self._strays = 0
        self._connecting: dict[str, asyncio.Future[LinkLine | str]] = {}  # node -> its link, or why dialing has failed
        self._core = self._make_core(now, is_restarted=is_restarted)
        self._name_authority()
        if self._last_seen is not None:
            self.spawn(self._last_seen.keep_writing(self._core), name="last seen")
        self._arm()

    async def on_stop(self) -> None:
        if self._last_seen is not None:
            await self._last_seen.write(self._core)

    def _make_core(self, now: float, *, is_restarted: bool) -> RouterCore:
        trust, settings = self._trust, self._settings
        return RouterCore(
            settings,
            epoch=life(settings.boot_epoch, self.incarnation),
            introduction=trust.introduce(settings.boot_epoch) if trust is not None else b"",
            key=trust.keys.public if trust is not None else b"",
            sign=trust.sign if trust is not None else lambda _: bytes(SIGNATURE_BYTES),
            verify=type(trust).verify if trust is not None else lambda *_: False,
            recognise=self._recognise,
            random=Random(secrets.randbits(64)),  # noqa: S311 - seeds jitter and names sessions, no secret
            now=now,
            is_restarted=is_restarted,
        )

    def _name_authority(self) -> None:
        if self._trust is not None and self._trust.certificate:
            from majula.identity.certificate import issuer_node_of  # noqa: PLC0415 - as in `on_start`

            self._core.duplicates.authority = issuer_node_of(self._trust.certificate)

    def _recognise(self, block: bytes) -> Introduction | Rejected:
        if self._trust is None:
            return Rejected("no_mesh", "this node has no channels")
        found = self._trust.recognise(block, ChainMap(self._known, self._seen), time.time())
        if isinstance(found, Introduction) and found.is_new:
            if len(self._seen) >= self._settings.max_nodes:  # `identity` takes no more, or is away
                del self._seen[next(iter(self._seen))]
            self._seen[found.node_id] = found.key
        return found

    # --- what comes

    def on_settings(self, config: RouterSettings) -> None:
        """Apply changed settings: which nodes to dial, and what is announced of this one."""
        self._settings = msgspec.structs.replace(config, node_id=self.node_id)
        self._core.configure(self._settings, self.loop.time())
        self._step([])

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        for prefix, names in ((roles.GATEWAYS, self._gateways), (roles.LINKS, self._links)):
            if role.startswith(prefix):
                for at in [at for at, name in names.items() if name == role]:
                    del names[at]
                if address is not None:
                    names[address] = role
        now = self.loop.time()
        if role.startswith(roles.LINKS):
            self._backlog.link_ended(role)
        self._core.role_changed(role, incarnation, now, is_here=address is not None)
        if address in self._links:
            for message in self._early.pop(address, []):
                self._core.link_message(role, message, now)
        self._step(self._tables.role_changed(role, address, incarnation, now))

    def on_message(self, message: Message, sender: Address) -> None:
        now = self.loop.time()
        effects = self._tables.receive(message, sender, now)
        if effects is not None:
            self._step(effects)
            return
        link = self._links.get(sender)
        if link is not None:
            self._handle_link_messages(self._backlog.add(link, message))
            return
        match message:
            case Busy():
                load = Load(message.load, message.cpu, message.lag_ms, message.queued_bytes, message.calls, message.clients)
                self._core.load_changed(msgspec.structs.replace(load, problem=message.problem[:TEXT]), now)
                self._step([])
                return
            case TrustChanged() if self._trust is not None:
                self._trust.apply(message)
                self._name_authority()
                self._core.announcer.introduce(self._trust.introduce(self._settings.boot_epoch), now)
                self._core.drop_refused(self._trust.refusal, now)
                self._step([])
                self.send(sender, TrustApplied(message.number))
                return
            case Forgotten(node_id=node):
                self._seen.pop(node, None)
                self._known.pop(node, None)
                self._core.key_forgotten(node, now)
                if self._last_seen is not None:
                    self._last_seen.forget(node)
                self._step([])
                return
            case Duplicated():  # of the signaling server
                self._core.duplicated(message, now)
                self._step([])
                return
            case Up() | Down() | ChannelState() | WayChanged() | Listed() | Located() | NodeKeyClaim():
                # From a link that the registry has not named yet: each actor gets the registry at a time of its own.
                if sender not in self._early and len(self._early) >= EARLY:
                    del self._early[next(iter(self._early))]  # the oldest has most likely died before it was named
                early = self._early.setdefault(sender, [])
                if len(early) < EARLY:
                    early.append(message)
                return
        gateway = self._gateways.get(sender)
        if gateway is None:
            return  # from a gateway that has ended, or is not in the registry yet and decides by itself after 1 s
        match message:
            case ClientIdClaim():
                self._change(self._directory.claim(gateway, message, now))
            case Release(client_id=client_id, session=session, reason=reason):
                self._change(self._directory.release(gateway, client_id, session, reason))

    def _handle_link_messages(self, due: list[tuple[Role, Message]]) -> None:
        self._core.has_backlog = bool(self._backlog)
        for link, message in due:
            self._core.link_message(link, message, self.loop.time())
            if isinstance(message, DialFailed) and (result := self._connecting.pop(message.peer, None)):
                result.set_result(message.reason)
            self._step([])
        if self._backlog:
            self._arm()

    def on_frames(self, frames: bytes, sender: Address) -> None:
        """Frames from a link: messages of other nodes' routers, and traces that have returned."""
        if sender not in self._links:
            self._strays += not self.keep_early(frames, sender)
            return
        words, wrong = read_batch(frames, self.role)
        self._strays += wrong
        for word in words:
            if isinstance(word, Trace):
                self._core.traced(word)
            else:
                # The loop's clock has whole milliseconds, and a round trip can be shorter.
                self._core.frame(*word, self._precise_time())
        self._step([])

    def on_writable(self, target: Address) -> None:
        self._step(self._tables.writable(target, self.loop.time()))

    def on_deadline(self, deadline: float) -> None:
        self._handle_link_messages(self._backlog.next_turn())
        now = max(deadline, self.loop.time())
        self._change(self._directory.timer(now))
        self._core.timer(now)
        self._step(self._tables.timer(now))

    def statistics(self) -> dict[str, int | float | str]:
        absent = self._absent()
        return {
            **self._tables.statistics(),
            **self._core.statistics(),
            "nodes_absent": len(absent),
            "unreachable_names": " ".join([*sorted(self._core.reach.stalled), *reversed(self._core.reach.away), *absent][:NAMED]),
            "clients": len(self._directory),
            "stray_frames": self._strays,
        }

    def findings(self) -> Iterator[Finding]:
        return self._core.findings(self.loop.time())

    def _absent(self) -> list[str]:
        """The members that this node has seen and no longer has in its list; the last one to go comes first."""
        if self._trust is None or self._last_seen is None:
            return []
        reach, refusal = self._core.reach, self._trust.refusal
        seen = reversed(self._last_seen.nodes.items())
        return [node for node, one in seen if node not in reach.rows and node not in reach.away and not refusal(node, one.key)]

    def _step(self, effects: list[Effect]) -> None:
        """Carry out the effects of the tables and of the core, which are events for each other."""
        now = self.loop.time()
        while True:
            for news in self._tables.carry_out(effects, self.send, now):
                match news:
                    case Changed(table=table, entries=entries, removed=removed):
                        if table == PRESENCE:
                            self._recovered = dict(entries)
                        elif table == KNOWN:
                            self._known = dict(self._tables.held(KNOWN))
                            self._seen = {node: key for node, key in self._seen.items() if node not in self._known}
                            # With an authority, certificates prove the keys.
                            if self._trust is not None and self._trust.mode != "authority":
                                self._core.known(entries, now)
                        elif table.startswith("node."):
                            self._core.table_changed(table, entries.items(), removed, now)
                    case Acknowledged(token=token):
                        self._core.acknowledged(token)
                    case Unacknowledged(token=token):
                        self._core.unacknowledged(token)
            for complete in self._tables.take_complete():
                self._core.table_complete(complete, now)
            effects = self._carry_out_mesh(self._core.take_effects(now), now)
            if not effects:
                break
        for peer in [peer for peer in self._connecting if peer in self._core.reach.rows and self._core.neighbours.get(peer)]:
            # The gateways have the route before the client has the answer.
            self._tables.carry_out(self._tables.flush(FORWARDING, now), self.send, now)
            # Taken now: if both nodes have dialed, this connection may give way to the other before `connect` goes on.
            self._connecting.pop(peer).set_result(listing.links(self._core, peer=peer, when=self._when).links[0])
        if self._clients.is_open and not self._is_open:
            self._is_open = True
            self._change(self._directory.open(now))
        self._tell()

    def _carry_out_mesh(self, orders: list[mesh.Effect], now: float) -> list[Effect]:
        found: list[Effect] = []
        for order in orders:
            match order:
                case mesh.SendToRole(role=role, message=message):
                    self.send_role(role, message)
                case mesh.SendFrames(role=role, frames=frames):
                    address = self.roles().get(role)
                    if address is not None:
                        self.send_frames(address, frames)
                case mesh.Put(table=table, key=key, value=value):
                    self._published[table].apply({key: value}, now)
                case mesh.Flush(table=table):
                    found += self._tables.flush(table, now)
                case mesh.OpenTables():
                    for published in self._published:
                        found += self._tables.open_table(published, now)
                case mesh.AwaitAcknowledgement(table=table, token=token):
                    found += self._tables.confirm(table, token, now)
                case mesh.SetAcknowledged(complete=complete):
                    found += self._tables.acknowledge(complete)
                case mesh.ReportEvent(name=name, fields=fields):
                    self.event(name, **fields)
                    if name in ("node.joined", "node.unreachable") and self._last_seen is not None:
                        self._last_seen.note(self._core, str(fields["id"]))
                case mesh.Answer(asker=asker, answer=answer):
                    if asker.done():
                        pass  # its time is over
                    elif isinstance(answer, MajulaError):
                        asker.set_exception(answer)
                    else:
                        asker.set_result(answer)
        return found

    def _change(self, changes: Changes) -> None:
        self._clients.apply(changes, self.loop.time())
        self._tell()

    def _tell(self) -> None:
        for order in self._directory.take_effects():
            # A gateway that is away has lost its sessions, so nobody waits for the answer.
            self.send_role(order.role, order.message)
        moves = self._directory.take_presence_changes()
        if self._is_telling:
            self._announce(moves, self._presence.told(moves))
        elif self._is_open and self._recovered is not None:
            # Now the clients of the former router and the present ones are known.
            self._is_telling = True
            self._announce(*self._presence.open(self._recovered, self._directory.sessions()))
            self._recovered = {}
        self._arm()

    def _announce(self, moves: list[PresenceChange], changes: Changes) -> None:
        self._told.apply(changes, self.loop.time())
        for move in moves:
            match move:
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

    # --- operations

    @serves(DISCONNECT, ends_caller=lambda request, caller: request.client == caller.client_id)
    def disconnect(self, request: DisconnectRequest, caller: Caller) -> None:
        if not self._is_open:
            raise Unavailable("the router has just started and does not know everybody yet", retry_after_s=0.5)
        if self._directory.disconnect(request.client) is None:
            raise NotFound(f"no client has the id {request.client[:128]!r}", client=request.client[:128])
        self._step_after_the_answer()

    @serves(UNLINK, ends_caller=lambda request, caller: caller.address.startswith("node:"))
    def unlink(self, request: UnlinkRequest, caller: Caller) -> None:
        peer = request.peer
        was_wanted, was_linked = peer in self._core.neighbours.requested, self._core.disconnect(peer)
        self._core.want_link(peer, self.loop.time(), is_wanted=False)
        if not (was_linked or was_wanted):
            raise NotFound(f"no link leads to {peer[:128]!r} from here: `majula links` lists them", peer=peer[:128])
        self._step_after_the_answer()

    @serves(CONNECT, bound=Bound(256, "too many nodes are being dialed"))
    async def connect(self, request: ConnectNodeRequest, caller: Caller) -> LinkLine:
        peer, reason = request.target, "this node has no signaling_server in its configuration"
        if peer == self.node_id:
            raise InvalidRequest(f"{peer} is this node")
        was_wanted = peer in self._core.neighbours.requested
        if self._core.neighbours.get(peer) is None and self._settings.has_signaling:
            self.audit(caller.who, CONNECT.name, {"peer": peer, "by": caller.client_id})
            result = self._connecting.setdefault(peer, self.loop.create_future())
            self._core.want_link(peer, self.loop.time())
            self._step([])
            await asyncio.wait([result], timeout=CONNECT_S)
            if not result.done():
                self._connecting.pop(peer).set_result(_STILL_DIALING)
            if isinstance(outcome := result.result(), LinkLine):
                return outcome
            reason = outcome
        if lines := listing.links(self._core, peer=peer, when=self._when).links:
            return lines[0]
        if not was_wanted and reason is not _STILL_DIALING:
            self._core.want_link(peer, self.loop.time(), is_wanted=False)
            self._step([])
        raise NoRoute(f"cannot link to {peer}: {reason}", node=peer)

    def _step_after_the_answer(self) -> None:
        """Let the answer go first: the caller may end his own session, or the link that he uses."""
        self.arm(self.loop.time())

    @serves(PING)
    async def ping(self, request: PingRequest, caller: Caller) -> PingAnswer:
        answer: asyncio.Future[PingAnswer] = self.loop.create_future()
        self._core.ping(answer, request.target, request.wait_s, self._precise_time())
        self._step([])
        return await answer

    @serves(TRACE)
    async def trace(self, request: TraceRequest, caller: Caller) -> TraceAnswer:
        answer: asyncio.Future[TraceAnswer] = self.loop.create_future()
        self._core.trace(answer, request.target, request.wait_s, self._precise_time())
        self._step([])
        return await answer

    @serves(NODES)
    async def list_nodes(self, request: NodesRequest, caller: Caller) -> NodesAnswer:
        pinged = worth_a_ping(self._core, self.loop.time())[:MEASURED] if request.measure else []
        measured = dict(zip(pinged, await asyncio.gather(*(self._rtt_ms(node, caller) for node in pinged)), strict=True))
        seen = await self._members(with_unseen=request.all)
        listed = listing.nodes(self._core, clients=len(self._directory), when=self._when)
        lines = [msgspec.structs.replace(line, rtt_ms=measured.get(line.node, line.rtt_ms)) for line in listed.nodes]
        answer = listing.machines(
            self._core,
            lines,
            seen=seen,
            with_absent=request.all,
            now=self.loop.time(),
            now_wall_s=time.time(),
            unanswered={node for node, rtt_ms in measured.items() if rtt_ms < 0},
        )
        return answer if request.all else msgspec.structs.replace(answer, absent=tuple(self._absent()[:NAMED]))

    async def _rtt_ms(self, node: str, caller: Caller) -> float:
        wait_s = METERED_MEASURE_S if self._core.reach.is_behind_meter(node) else MEASURE_S
        try:
            return (await self.ping(PingRequest(node, wait_s), caller)).rtt_ms
        except MajulaError:
            return -1.0

    async def _members(self, *, with_unseen: bool) -> dict[str, Sighting]:
        """This node and the nodes that it has seen, unless they are refused now. with_unseen: also all with a known key."""
        trust = self._trust
        if trust is None or self._last_seen is None:
            return {}
        from majula.identity.certificate import validity  # noqa: PLC0415 - as in `on_start`

        unseen: dict[str, Sighting] = {}
        if with_unseen:
            unseen = {node: Sighting(key) for node, key in self._known.items() if trust.mode != "authority"}
            unseen |= await asyncio.to_thread(self._last_seen.certified)
        found = {node: one for node, one in (*unseen.items(), *self._last_seen.nodes.items()) if not trust.refusal(node, one.key)}
        own = Sighting(trust.keys.public, expires_wall_s=validity(trust.certificate)[1] if trust.certificate else 0.0)
        return found | {self.node_id: own}

    @serves(LINKS)
    def list_links(self, request: LinksRequest, caller: Caller) -> LinksAnswer:
        return listing.links(self._core, peer=request.peer, when=self._when)

    @serves(ROUTES)
    def list_routes(self, request: RoutesRequest, caller: Caller) -> RoutesAnswer:
        return listing.routes(self._core, destination=request.destination)

    @serves(WHY)
    def explain(self, request: WhyRequest, caller: Caller) -> WhyAnswer:
        return why(self._core, source=request.source, target=request.target, now=self.loop.time())

    def _when(self, at: float) -> str:
        wall = time.time() - (self.loop.time() - at)
        return datetime.fromtimestamp(wall, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")

    def _arm(self) -> None:
        if self._backlog:
            self.arm(self.loop.time())
            return
        deadline = min(self._tables.next_deadline(), self._directory.next_deadline(), self._core.next_deadline())
        self.arm(deadline if deadline < inf else None)
