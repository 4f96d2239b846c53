"""The nodes of a signaling server, and what it does with their messages. It is kept in memory only."""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Iterator
from hashlib import blake2s
from typing import Final

from msgspec.structs import replace

from majula.errors import Conflict, LimitReached, ProtocolError
from majula.kcp.segments import DATAGRAM_BYTES
from majula.link.admission import ADDRESSES, counted_as
from majula.nat.netcheck import STAMP_BYTES
from majula.rates import Bucket
from majula.signaling.protocol import NAMES, Lookup, Nodes, Packets, Report, Sighting, decode, encode
from majula.signaling.settings import SignalingSettings

_BURST_S: Final = 0.05  # of the rate of a node
_MESSAGE_COST_BYTES: Final = 128  # beside its length, so that tiny messages are limited too
_AWAITED: Final = 256  # offline nodes of which one node is told when they come
_STAMP_S: Final = 3_600.0  # stamps change this often, and the former one still counts


class Registration:
    """One connection of a node that has proven its name. It stays listed for a while after its end.

    Args:
        send: queues a message; False: it was dropped.
        issued_at: when its certificate was issued; 0: it has none.
    """

    def __init__(
        self, node: str, key: bytes, address: str, send: Callable[[bytes], bool], now: float, *, issued_at: float = 0.0
    ) -> None:
        self.node = node
        self.key = key
        self.address = address
        self.send: Callable[[bytes], bool] | None = send
        """Queues a message for the node; None: it is offline."""
        self.since = now
        self.issued_at = issued_at
        self.budget: Bucket | None = None
        """The node's budget of bytes, from its first message on."""
        self.report = Report()
        self.rtt_s = 0.0
        self.relayed_bytes = 0
        self.awaited: dict[str, None] = {}
        self.may_reach_own = False
        """Whether it has the capability `FALLBACK`."""


class Registry:
    """All nodes. online, offline: the registrations by node id. own: the public node that runs this server. It is in no list, as
    a relayed link to it is only for members whose channel fails. secret: random, for stamps."""

    def __init__(self, settings: SignalingSettings, secret: bytes) -> None:
        self._settings = settings
        self._secret = secret
        self.message_bytes = max(settings.message_bytes, DATAGRAM_BYTES)
        self.online: dict[str, Registration] = {}
        self.offline: OrderedDict[str, Registration] = OrderedDict()  # the oldest first
        self.own: Registration | None = None
        self.counts = Counter(relayed_bytes_total=0, dropped_total=0, no_receiver_total=0, refused_total=0)
        self._changed: set[str] = set()
        self._unlisted: set[str] = set()  # they want all nodes, and lack some
        self._attempts: OrderedDict[str, Bucket] = OrderedDict()

    def may_attempt(self, ip: str, now: float) -> bool:
        """Count an attempt to register. False: this address makes too many."""
        per_minute = self._settings.attempts_per_minute
        if not per_minute:
            return True
        network = counted_as(ip)
        bucket = self._attempts.pop(network, None) or Bucket(per_minute / 60, per_minute)
        self._attempts[network] = bucket
        is_allowed = bucket.tokens(now) > 0.0
        if is_allowed:
            bucket.take(1, now)
        if len(self._attempts) > ADDRESSES:
            self._attempts.popitem(last=False)
        return is_allowed

    def stamp(self, host: str, now: float) -> bytes:
        """The stamp for UDP answers to this host; see `majula.nat.netcheck`."""
        return blake2s(f"{host} {now // _STAMP_S}".encode(), key=self._secret, digest_size=STAMP_BYTES).digest()

    def holder_of(self, node: str, key: bytes) -> Registration | None:
        """The connection that must prove dead before another one registers. A node has one at a time, so if it answers, two
        machines have the key (`majula.routing.claimants`)."""
        holder = self.online.get(node)
        return holder if holder is not None and holder.key == key else None

    def register(self, new: Registration) -> Registration | None:
        """Register a connection, and return the one that it replaces.

        Raises:
            Conflict: the id has another key, unless that was certified earlier. LimitReached: the server is full.
        """
        replaced = self.online.get(new.node)
        known = replaced or self.offline.get(new.node)
        if known is not None and known.key != new.key and new.issued_at <= known.issued_at:
            raise Conflict(f"another node is registered as {new.node}")
        if known is None and len(self.online) + len(self.offline) >= self._settings.max_nodes:
            if not self.offline:
                raise LimitReached(f"the server has {len(self.online)} nodes, which is its max_nodes", limit="max_nodes")
            self.offline.popitem(last=False)
        if replaced is not None:
            replaced.send = None
        self.offline.pop(new.node, None)
        self.online[new.node] = new
        self._changed.add(new.node)
        return replaced

    def register_own(self, own: Registration) -> None:
        """The public node itself has connected."""
        self.own = own
        for node in self.online.values():
            if node.may_reach_own and own.node in node.awaited:
                del node.awaited[own.node]
                self._send(node, encode(Nodes((own.node,), True)))

    def disconnected(self, gone: Registration, now: float) -> bool:
        """A connection has ended. False: it had been replaced."""
        if gone.send is None:
            return False
        gone.send = None
        gone.since = now
        gone.awaited = {}
        self.offline[gone.node] = self.online.pop(gone.node)
        self._changed.add(gone.node)
        return True

    def remove(self, refused: Registration, now: float) -> None:
        """Forget a node that is no longer trusted, so that another key may register with its id."""
        self.disconnected(refused, now)
        del self.offline[refused.node]

    def receive(self, sender: Registration, data: bytes, now: float) -> float:
        """Take a message. Returns the seconds to wait before the next one is read: KCP adapts to delay without losing packets.

        Raises:
            ProtocolError: it is malformed.
        """
        match message := decode(data):
            case Packets():
                self._relay(sender, message)
            case Lookup(node=node):
                if self._receiver(sender, node) is None:
                    self._tell_offline(sender, node)
            case Report():
                if message.wants_all and not sender.report.wants_all:
                    self._unlisted.add(sender.node)
                sender.report = message
            case Sighting():
                self._send(sender, encode(replace(message, is_confirmed=self._confirms(message, now))))
            case _:
                raise ProtocolError(f"a node does not send {type(message).__name__}")
        if sender.budget is None:
            per_s = self._settings.relay_bytes_per_s
            sender.budget = Bucket(per_s, per_s * _BURST_S)
        sender.budget.take(len(data) + _MESSAGE_COST_BYTES, now)
        return sender.budget.wait_for_debt_s(now)

    def announce(self) -> None:
        """Tell who has come and gone since the last call. Calling it a few times a second keeps a rush of nodes cheap."""
        if not self._changed and not self._unlisted:
            return
        changed = self._changed
        unlisted = self._unlisted
        self._changed = set()
        self._unlisted = set()
        come = changed & self.online.keys()
        news = [*_messages(sorted(come), True), *_messages(sorted(changed - come), False)]
        everybody = [*_messages(sorted(self.online), True)] if unlisted else []
        for node in self.online.values():
            awaited = sorted(come.intersection(node.awaited))
            for name in awaited:
                del node.awaited[name]
            if not node.report.wants_all:
                self._send(node, *_messages(awaited, True))
            elif not self._send(node, *(everybody if node.node in unlisted else news)):
                self._unlisted.add(node.node)

    def forget_offline(self, now: float) -> None:
        """Forget the nodes that have been offline for long."""
        while self.offline and next(iter(self.offline.values())).since + self._settings.offline_timeout_s <= now:
            self.offline.popitem(last=False)

    def _relay(self, sender: Registration, message: Packets) -> None:
        size = sum(map(len, message.datagrams))
        if size > self.message_bytes:
            raise ProtocolError(f"a message has {size} bytes of packets, more than max_message_size")
        receiver = self._receiver(sender, message.node)
        if receiver is None:
            self.counts["no_receiver_total"] += 1
            if message.node not in sender.awaited:
                self._tell_offline(sender, message.node)
        elif self._send(receiver, encode(Packets(sender.node, message.datagrams))):
            sender.relayed_bytes += size
            self.counts["relayed_bytes_total"] += size

    def _confirms(self, asked: Sighting, now: float) -> bool:
        holder = self.holder_of(asked.node, asked.key)
        valid = (self.stamp(asked.host, now), self.stamp(asked.host, now - _STAMP_S))
        return holder is not None and holder.report.stamp in valid

    def _receiver(self, sender: Registration, node: str) -> Registration | None:
        if self.own is not None and node == self.own.node and sender.may_reach_own:
            return self.own
        return self.online.get(node)

    def _tell_offline(self, asker: Registration, node: str) -> None:
        asker.awaited[node] = None
        if len(asker.awaited) > _AWAITED:
            del asker.awaited[next(iter(asker.awaited))]
        self._send(asker, encode(Nodes((node,), False)))

    def _send(self, to: Registration, *messages: bytes) -> bool:
        is_sent = to.send is not None and all(map(to.send, messages))
        if not is_sent:
            self.counts["dropped_total"] += 1
        return is_sent


def _messages(nodes: list[str], are_online: bool) -> Iterator[bytes]:
    return (encode(Nodes(tuple(nodes[at : at + NAMES]), are_online)) for at in range(0, len(nodes), NAMES))
