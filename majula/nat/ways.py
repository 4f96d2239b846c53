"""Which way the datagrams of one link take: through the signaling server, or directly.

Inside the link, each end sends the other its candidates and a random key (`Addresses`). That begins a *search* at both ends at
once: each probes the other's candidates, which opens its own NAT for the other's probes. The source of a valid probe is probed
in return (in ICE: a peer-reflexive candidate and a triggered check). A candidate counts only when it has answered a probe of this
end; the shortest round trip wins.

    relayed  -> direct    a candidate answers
    direct   -> both      it is silent for a third of the time after which the link would stall
    both     -> direct    it answers again, or another one does
    both     -> relayed   it stays silent although the peer has answered a search, so the whole line has not stalled

The order matters. A Linux router records a probe that comes too early as a connection to itself, and then gives its own node
another port for that peer. So the end that is asked for its candidates first sends *openers*: probes with a TTL so low that they
pass its own NAT and never reach the other. Then it answers, and the end that has asked begins to probe.
An end whose UDP is blocked leaves the NAT of the other alone: if its network has just opened, its probe would come too early.

A direct way *rests* while its link is quiet and everything sent is acknowledged: it is probed seldom. Traffic, or a heartbeat or
probe that waits for its answer, ends the rest, and silence counts from then. So a way that fails is left before the link is lost.

While a link is relayed, a search begins after 5 s, then after twice as long each time, up to 5 minutes; on a metered link up
to an hour.

A link that has begun without the server (`locating`) is direct from its start.
"""

from __future__ import annotations

import hmac
import struct
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from hashlib import blake2s
from ipaddress import ip_address
from math import inf
from typing import Final, Literal

from majula.nat.netcheck import Endpoint, Reachability, is_ipv6
from majula.nat.port_search import Plan
from majula.rates import Bucket
from majula.wire.mesh import Addresses

Way = Literal["relayed", "direct", "both"]

PROBE: Final = 100
PROBE_ANSWER: Final = 101
KEY_BYTES: Final = 32
CANDIDATES: Final = 16
"""The most candidates of one node. As many more may be learned from its probes."""

_PROBE: Final = struct.Struct("<IBQ")  # conversation, command, number; then the hash, with the receiver's key
_HASH_BYTES: Final = 16
_SEARCH_S: Final = (0.0, 0.1, 0.3, 0.7, 1.5)  # when each candidate is probed
_HOLD_S: Final = 1.0  # the end that was asked probes this much later: its answer must arrive first
# 2 passes one router, more pass NATs in a row. The next is tried when the routers have forgotten a search that has failed.
# 2 comes twice: after a change of address, datagrams of the former way spoil the first search.
_OPENER_TTLS: Final = (2, 2, 3, 4)
_FORGOTTEN_S: Final = 32.0  # Linux keeps a connection without replies for 30 s after its last datagram
_UNCHECKED: Final = Reachability()
_FIRST_PAUSE_S = 5.0
_MAX_PAUSE_S = 300.0
_METERED_PAUSE_S = 3_600.0
# A peer may name anybody's address, and begin any number of searches. So probes to candidates have a budget.
_BUDGET = 160.0
_BUDGET_PER_S = 1.0
_RESERVE: Final = 16  # of the budget, for triggered probes: only they reach a peer whose NAT changes the port
_REMEMBERED: Final = 256  # numbers of probes, sent and received
_ANSWER_S: Final = 10.0  # a later answer does not count
_RECALL_S: Final = 1.0  # between two probes of a remembered address
_KEEP_OPEN_S: Final = 10.0  # NATs forget a mapping after 30 s and more
_RESTING_S: Final = 20.0  # between two probes of a way that only heartbeats use


class Ways:
    """The ways of one link. After each event send what `take_openers`, `take_frame` and `take_probes` return.

    Args:
        conversation: number of its KCP connection. key: random.
        silence_s: after which the link stalls under traffic.
        allows_loopback: the signaling server is on this machine, and so are the peers.
    """

    def __init__(
        self, conversation: int, key: bytes, own: Reachability, *, silence_s: float, allows_loopback: bool, now: float
    ) -> None:
        self.way: Way = "relayed"
        self.direct: Endpoint | None = None
        """The candidate in use; None: the way is `relayed`."""
        self.silence_s = silence_s
        self.is_metered = False
        self.allows_port_search = False
        self._conversation = conversation
        self._key = key
        self._own = own
        self._allows_loopback = allows_loopback
        self._theirs: Addresses | None = None
        self._named: list[Endpoint] = []  # by the peer's frame
        self._learned: dict[Endpoint, None] = {}  # sources of its probes, the newest last
        self._triggered: dict[Endpoint, None] = {}  # those of them to probe now
        self._owes_frame = self._has_searched = False
        self._owes_openers = self._awaits_answer = False
        self._searched_at = self._held_until = now
        self._forgotten_searches = 0
        self._search_at = inf if own == _UNCHECKED else now  # the peer cannot open its NAT for an unknown address
        self._pause_s = _FIRST_PAUSE_S
        self._rounds_at: list[float] = []  # when this search still probes
        self._budget = Bucket(_BUDGET_PER_S, _BUDGET, full_at=now)
        self._number = 0
        self._sent: OrderedDict[int, tuple[Endpoint, float]] = OrderedDict()
        self._received: set[int] = set()
        self._rtt_s = inf
        self._answered_at = -inf
        self._probed_at = -inf
        self._is_quiet = False
        self._rested_until = -inf
        self._doubted_at = -inf  # when the peer has used the relay after a rest
        self._heard_at = self._peer_relayed_at = -inf  # of the peer's last datagram on either way
        self._relay_answered_at = inf  # for the first time since the direct way has fallen silent
        self._recall_at = -inf

    @property
    def confirmed(self) -> Endpoint | None:
        """The candidate in use, while it answers. None: the link depends on the relay."""
        return self.direct if self.way == "direct" else None

    @property
    def needs_relay(self) -> bool:
        """Whether datagrams go through the server, alone or beside `direct`."""
        return self.way != "direct" or self._doubted_at > self._answered_at

    @property
    def opener_ttl(self) -> int:
        return _OPENER_TTLS[self._forgotten_searches % len(_OPENER_TTLS)]

    @property
    def peer_allows_port_search(self) -> bool:
        return self._theirs is not None and self._theirs.allows_port_search

    def allow_port_search(self, is_allowed: bool, now: float) -> None:
        """Take this node's setting. The peer learns of a change by a new search."""
        if is_allowed != self.allows_port_search and self._own != _UNCHECKED:
            self._search_at = now
        self.allows_port_search = is_allowed

    def port_plan(self) -> Plan | None:
        """This end's part in a port search. None: the link needs none, or none can help."""
        theirs = self._theirs
        own = self._own.public
        if self.way != "relayed" or not self._has_searched or theirs is None or own is None or not self._named:
            return None
        if {self._own.nat, theirs.nat} not in ({"changing", "stable"}, {"changing", "none"}):
            return None
        target = self._named[0]
        if is_ipv6(own[0]) or is_ipv6(target[0]) or own[0] == target[0]:
            return None
        return Plan(own[0], target, is_prober=theirs.nat == "changing")

    def begin_direct(self, endpoint: Endpoint, rtt_s: float, now: float) -> None:
        """The handshake has taken this way. The peer needs the key for its probes, also if this node has no candidates."""
        self._answered(endpoint, rtt_s, now)
        self._search_at = now

    def follow(self, silence_s: float, now: float, *, is_quiet: bool) -> bool:
        """Take the state of the link. is_quiet: it has no traffic, and everything is acknowledged. Returns whether it is new."""
        if (silence_s, is_quiet) == (self.silence_s, self._is_quiet):
            return False
        if self._is_resting:
            self._rested_until = now
        self.silence_s = silence_s
        self._is_quiet = is_quiet
        return True

    def peer_used_relay(self, now: float) -> None:
        """Record that the peer has used the relay.

        After a rest, the peer has waited for the way in vain. The link may not outlast a second wait at this end.
        """
        self._heard_at = -inf
        self._peer_relayed_at = now
        if self._is_resting:
            self._rested_until = now
        if now < self._rested_until + self.silence_s:
            self._doubted_at = now

    def heard(self, sender: Endpoint, now: float) -> None:
        """Record a datagram of the peer. It stands in for answers, which a slow line delays or drops.

        It shows only one direction. But if the other one has failed, the peer uses the relay.
        """
        if sender == self.direct and now >= self._peer_relayed_at + self.silence_s:
            self._heard_at = now

    def try_remembered(self, endpoints: Iterable[Endpoint], now: float) -> None:
        """Probe former addresses of the peer: the way is silent, and without the server no search reaches the peer."""
        if now >= self._recall_at:
            self._recall_at = now + _RECALL_S
            self._triggered |= dict.fromkeys(endpoints)

    def own_changed(self, own: Reachability, now: float) -> None:
        """This node may have other addresses."""
        if own != self._own:
            self._own = own
            self._search_at = now
            self._pause_s = _FIRST_PAUSE_S
            self._rounds_at = []
            if self._awaits_answer:  # it comes before the peer has opened its NAT for the new address
                self._held_until = now + _HOLD_S / 2

    def receive_frame(self, theirs: Addresses, now: float) -> None:
        """The peer has sent its candidates."""
        if self._theirs is None and self.direct is not None:
            self._answered_at = now  # no probe was possible until now
        self._theirs = theirs
        if theirs.is_answer:
            self._relay_answered_at = min(self._relay_answered_at, now)
        self._named = list(dict.fromkeys(filter(None, map(self._checked, theirs.candidates[:CANDIDATES]))))
        if self._own == _UNCHECKED:
            return
        if self.way == "relayed" and now - self._searched_at > _FORGOTTEN_S:
            self._forgotten_searches += 1
        self._searched_at = now
        if not theirs.is_answer:
            self._owes_frame = self._owes_openers = True
        self._awaits_answer &= not theirs.is_answer
        begin_at = max(now, self._held_until) if theirs.is_answer else now + _HOLD_S
        self._rounds_at = [begin_at + after_s for after_s in _SEARCH_S]

    def receive(self, datagram: bytes, sender: Endpoint, now: float) -> bytes | None:
        """Take a probe or its answer. Returns the answer to a probe that is valid and new."""
        if self._theirs is None or not self.is_authentic(datagram) or not self._checked(sender):
            return None
        _, command, number = _PROBE.unpack_from(datagram)
        if command == PROBE_ANSWER:
            target, sent_at = self._sent.get(number, (None, -inf))
            if target == sender and now - sent_at < _ANSWER_S:
                del self._sent[number]
                self._answered(sender, now - sent_at, now)
            return None
        if not self._is_new(number):
            return None
        self._learned.pop(sender, None)
        self._learned[sender] = None
        if len(self._learned) > CANDIDATES:
            del self._learned[next(iter(self._learned))]
        if self.way != "direct":
            self._triggered[sender] = None
        return self._datagram(PROBE_ANSWER, number)

    def is_authentic(self, datagram: bytes) -> bool:
        """Whether this is a probe or an answer that the peer has made."""
        signed = datagram[: _PROBE.size]
        digest = datagram[_PROBE.size :]
        return hmac.compare_digest(digest, _hash(signed, self._key))

    def probe(self, target: Endpoint, now: float) -> bytes:
        """A new probe. Its answer counts only from `target`."""
        self._number += 1
        self._sent[self._number] = (target, now)
        if len(self._sent) > _REMEMBERED:
            self._sent.popitem(last=False)
        return self._datagram(PROBE, self._number)

    def is_peer(self, sender: Endpoint) -> bool:
        """Whether datagrams of KCP are accepted from there. Each end chooses its way by itself."""
        return sender == self.direct or sender in self._learned

    def take_openers(self, now: float) -> list[tuple[Endpoint, bytes]]:
        """The datagrams to send with `opener_ttl`, before the frame."""
        if not self._owes_openers:
            return []
        self._owes_openers = False
        return [(target, self.probe(target, now)) for target in self._within_budget(self._named, now, reserve=_RESERVE)]

    def take_frame(self, now: float) -> Addresses | None:
        """Leave a way that is silent, and begin a search that is due. Returns the frame to send inside the link."""
        if self.direct is not None and now >= self._silent_at():
            self._fall_back(now)
        is_due = now >= self._search_at
        if is_due:
            self._awaits_answer = True
            self._search_at = inf if self.way == "direct" else now + self._pause_s
            self._pause_s = min(2 * self._pause_s, _METERED_PAUSE_S if self.is_metered else _MAX_PAUSE_S)
        elif not self._owes_frame:
            return None
        self._owes_frame = False
        candidates = self._own.candidates[:CANDIDATES]
        return Addresses(self._key, candidates, self._own.nat, is_answer=not is_due, allows_port_search=self.allows_port_search)

    def take_probes(self, now: float) -> list[tuple[Endpoint, bytes]]:
        """The datagrams to send, each with its destination."""
        targets = self._within_budget(self._triggered, now, reserve=0)
        self._triggered.clear()
        if self._rounds_at and now >= self._rounds_at[0]:
            # Once a way is found, each candidate has had its chance to be a better one after two probes.
            is_enough = self.way == "direct" and len(self._rounds_at) < len(_SEARCH_S)
            self._rounds_at = [] if is_enough else self._rounds_at[1:]
            self._has_searched |= not self._rounds_at
            targets += self._within_budget(self._searched(), now, reserve=_RESERVE)
        if self.direct is not None and now >= self._check_at():
            if self._is_resting:
                self._rested_until = now
            self._probed_at = now
            targets.append(self.direct)
        return [(target, self.probe(target, now)) for target in targets]

    def next_deadline(self) -> float:
        watching = (self._check_at(), self._silent_at()) if self.direct is not None else ()
        return min((self._search_at, *self._rounds_at[:1], *watching))

    def why_relayed(self, own_node: str, peer: str) -> str:
        """The reason in words; empty: it is direct."""
        if self.way == "direct":
            return ""
        if self.way == "both":
            return "the direct way has stopped answering"
        if self._theirs is None or not self._has_searched:
            return "a direct way is being looked for"
        kinds = {own_node: self._own.nat, peer: self._theirs.nat}
        blocked = [node for node, kind in kinds.items() if kind == "blocked"]
        changing = [node for node, kind in kinds.items() if kind == "changing"]
        unknown = [node for node, kind in kinds.items() if kind == "unknown"]
        silent = f"no address of {peer} answers by UDP"
        if len(blocked) == 2:
            return f"the server answers neither node by UDP: its UDP ports are closed, or those of {own_node} and {peer}"
        if blocked:
            return f"UDP does not leave the network of {blocked[0]}, or does not reach the server from there"
        if unknown:
            return f"{silent}, and the kind of NAT of {' and '.join(unknown)} is not known; `majula netcheck` there says why"
        own = _public_host(self._own.candidates)
        theirs = _public_host(self._theirs.candidates)
        if is_ipv6(own) != is_ipv6(theirs):
            return f"{silent}, and {own_node if is_ipv6(own) else peer} knows its public address only for IPv6"
        if own == theirs:
            return f"{silent}: both have the public address {own}, and neither its NAT nor a local network connects them"
        if len(changing) == 2:
            return "both NATs change the port for each destination"
        if changing:
            other = peer if changing == [own_node] else own_node
            obstacle = f"a firewall of {other} is in the way" if kinds[other] == "none" else f"that of {other} filters by port"
            return (
                f"the NAT of {changing[0]} changes the port for each destination, and {obstacle}, or UDP between them is dropped"
            )
        return f"{silent}: a firewall drops it, or a NAT takes another port for the peer than for the server"

    def _searched(self) -> list[Endpoint]:
        """The candidates that a search probes. A node behind a NAT names its public address first."""
        theirs = self._theirs
        if self._own.nat != "blocked" or theirs is None or theirs.nat not in ("stable", "changing") or not self._named:
            return self._named
        return [candidate for candidate in self._named if candidate[0] != self._named[0][0]]

    def _within_budget(self, candidates: Iterable[Endpoint], now: float, *, reserve: int) -> list[Endpoint]:
        """The candidates that may be probed. The one in use has its own schedule."""
        maximum = max(0, int(self._budget.tokens(now)) - reserve)
        allowed = [candidate for candidate in candidates if candidate != self.direct][:maximum]
        self._budget.take(len(allowed), now)
        return allowed

    def _answered(self, sender: Endpoint, rtt_s: float, now: float) -> None:
        is_clearly_better = rtt_s < 0.8 * self._rtt_s - 0.001
        if sender == self.direct or self.way != "direct" or is_clearly_better:
            self.way = "direct"
            self.direct = sender
            self._rtt_s = rtt_s
            self._answered_at = now
            self._search_at = inf
            self._pause_s = _FIRST_PAUSE_S
            self._forgotten_searches = 0

    def _fall_back(self, now: float) -> None:
        if self.way == "direct":
            self.way = "both"
            self._search_at = now
            self._relay_answered_at = inf
        else:
            self.way = "relayed"
            self.direct = None

    @property
    def _is_resting(self) -> bool:
        return self._is_quiet and not self.needs_relay and self._probed_at <= self._answered_at

    def _silent_at(self) -> float:
        """When the way in use counts as silent."""
        if self._is_resting or self._theirs is None:
            return inf
        if self.way == "both":
            return self._relay_answered_at + 1.5 * self.silence_s
        since = max(self._answered_at, self._heard_at, self._rested_until + self._rtt_s / 2)
        return since + self.silence_s / 3 + self._rtt_s / 2

    def _check_at(self) -> float:
        """When to probe the way in use: soon again if the answer is late, so that one lost datagram changes nothing."""
        if self._theirs is None:
            return inf
        if self._is_resting:
            return self._probed_at + _RESTING_S
        pause_s = min(max(self.silence_s / 6, self._rtt_s / 3), _KEEP_OPEN_S)
        if self.way == "direct" and self._probed_at > self._answered_at:
            return self._probed_at + min(pause_s, pause_s / 4 + self._rtt_s)
        return max(self._probed_at, self._rested_until) + pause_s

    def _is_new(self, number: int) -> bool:
        if number in self._received or (len(self._received) == _REMEMBERED and number < min(self._received)):
            return False
        self._received.add(number)
        if len(self._received) > _REMEMBERED:
            self._received.remove(min(self._received))
        return True

    def _datagram(self, command: int, number: int) -> bytes:
        assert self._theirs is not None
        signed = _PROBE.pack(self._conversation, command, number)
        return signed + _hash(signed, self._theirs.key)

    def _checked(self, candidate: Endpoint) -> Endpoint | None:
        return usable(candidate, allows_loopback=self._allows_loopback)


def _public_host(candidates: Sequence[Endpoint]) -> str:
    """A node that knows its NAT names its public address first."""
    return candidates[0][0] if candidates else ""


def usable(candidate: Endpoint, *, allows_loopback: bool = False) -> Endpoint | None:
    """The candidate in its usual spelling; None: it cannot be the address of one other machine."""
    text, port = candidate
    try:
        address = ip_address(text)
    except ValueError:
        return None
    host = getattr(address, "ipv4_mapped", None) or address
    has_zone = "%" in text
    if not 0 < port <= 65_535 or has_zone:
        return None
    if host.is_loopback:
        return (str(host), port) if allows_loopback else None
    is_special = host.is_multicast or host.is_link_local or host.is_reserved or host.packed[0] == 0
    return None if is_special else (str(host), port)


def _hash(signed: bytes, key: bytes) -> bytes:
    return blake2s(signed, key=key, digest_size=_HASH_BYTES).digest()
