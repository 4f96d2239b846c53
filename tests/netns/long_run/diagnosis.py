"""Reads the codes in the answers of `majula status` and `majula nodes`, and decides whether they explain why a feature fails.

A sign explains a failure if both hold: an injected fault may have caused the sign, and the feature needs what the sign is about.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from math import inf

from majula import findings, roles
from tests.netns.long_run.features import BY_MAJORITY, FAR_ENDS
from tests.netns.long_run.fleet import NAMES

NO_ANSWER = "no_answer"
"""The code for a machine whose own node does not answer `majula status`. All other codes are the product's."""
ABSENT = ("unreachable", "silent")
"""The health of a machine in `majula nodes`, where it has no findings to show."""
ROLE_TROUBLE = ("role_down", "role_silent", "role_quarantined")
DISK_TROUBLE = ("disk_full", "disk_nearly_full")
_CONSEQUENCES = (
    *("degraded", "unknown", "not listed", "no list of nodes", "node_not_serving", "role_down", "role_silent"),
    *("no_link", "signaling_unreachable", "certificate_not_renewed", "members_not_renewing", "clock_differs"),
    *("raft_members_missing", "raft_not_working", "raft_no_leader", "tunnel_failing", "proxy_down", "bridge_failing"),
    *("election_no_holder", "queue_unattended"),
)
"""Codes that follow from almost any fault, also at other machines. Every other code must be one of an injected fault."""
_RELAY = "vps"

_ON_DISK = ("store", "delayed", "files", *BY_MAJORITY)
_NEEDED_ONLY_BY = {
    "telemetry": (),
    "transfer": ("files",),
    "store": ("store", "delayed"),
    "stores": ("store", "delayed"),
    "host:stores": ("store", "delayed"),
    "host:groups": BY_MAJORITY,
    "raft_group": BY_MAJORITY,
    "election_group": ("election",),
    "nats": ("nats_topics", "nats_calls"),
    "tunnel": ("tcp", "udp", "proxy"),
    "proxy_manager": ("proxy",),
    "tunnel_failing": ("tcp", "udp"),
    "audit_not_stored": (),
    "clock_differs": (),
    **dict.fromkeys(DISK_TROUBLE, _ON_DISK),
}
"""The features that need a kind of role, or that a code concerns. Every feature needs all other roles."""


@dataclass(frozen=True)
class Sign:
    """Something that is not green."""

    machine: str  # of which it is said
    code: str
    role: str = ""
    text: str = ""  # for people; no check reads it

    def __str__(self) -> str:
        return f"{self.machine}: {self.code}" + (f" ({self.text})" if self.text else "")

    @property
    def features(self) -> Collection[str]:
        """Those that may fail because of it."""
        for key in (self.code, self.role, roles.kind_of(self.role)):
            if key in _NEEDED_ONLY_BY:
                return _NEEDED_ONLY_BY[key]
        return FAR_ENDS


@dataclass(frozen=True)
class Cause:
    """An injected fault, and the signs that it may cause."""

    words: str
    machines: tuple[str, ...]  # that it has hit
    codes: tuple[str, ...]  # of the signs at those machines
    roles: tuple[str, ...] = ()  # that it has hit; none: any
    expires_certificates: bool = False  # those of all other machines, because the authority is away for so long
    stalls_until: float = -inf  # the end of a stall, which may be over before a command can see it

    def may_cause(self, sign: Sign, seen_at: str) -> bool:
        if self.expires_certificates and sign.code == "certificate_not_renewed":
            return sign.machine not in self.machines
        if sign.code not in self.codes:
            return False
        if sign.code in ABSENT:
            # A machine that is cut off misses all others, and without the relay any machine may miss any other.
            return not {sign.machine, seen_at, _RELAY}.isdisjoint(self.machines)
        return sign.machine in self.machines and (not self.roles or sign.role in self.roles)


@dataclass(frozen=True)
class Diagnosis:
    """What an operator learns at a machine: its own findings, the absent machines, and the findings of the degraded ones."""

    machine: str
    signs: tuple[Sign, ...]
    voters: tuple[str, ...]  # of the Raft group at that time

    def false_signs(self, causes: Collection[Cause]) -> list[Sign]:
        """The signs that no injected fault can have caused."""
        unexpected = [sign for sign in self.signs if not causes or sign.code not in _CONSEQUENCES]
        return [sign for sign in unexpected if not self._is_caused(sign, causes)]

    def _is_caused(self, sign: Sign, causes: Collection[Cause]) -> bool:
        return any(cause.may_cause(sign, self.machine) for cause in causes)

    def explanation(self, feature: str, causes: Collection[Cause]) -> list[Sign]:
        """The signs that explain why the feature fails at this machine; empty: there are none."""
        caused = [sign for sign in self.signs if self._is_caused(sign, causes)]
        relevant = [sign for sign in caused if feature in sign.features]
        if feature not in BY_MAJORITY:
            return [sign for sign in relevant if sign.machine in (self.machine, *FAR_ENDS[feature])]
        # The trouble of one voter with its copy of the group explains nothing: the other two have to go on.
        here = [sign for sign in relevant if sign.machine == self.machine and sign.code not in DISK_TROUBLE]
        at_voters = [sign for sign in relevant if sign.machine in self.voters]
        if any(cause.expires_certificates and self.machine in cause.machines for cause in causes):
            # A leader whose certificate has expired keeps its old links and its office, and is refused only here.
            here += [sign for sign in at_voters if sign.code in ABSENT]
        is_majority = len({sign.machine for sign in at_voters}) > len(self.voters) / 2
        return here or (at_voters if is_majority else [])


def signs_of_status(machine: str, status: dict | None) -> list[Sign]:
    """status: what `majula status --json` has printed; None: it has failed."""
    if status is None:
        return [Sign(machine, NO_ANSWER)]
    signs = [Sign(machine, finding["code"], finding["role"], finding["text"]) for finding in status["findings"]]
    # The long run needs root, and the links between its routers can stay relayed for minutes.
    return [sign for sign in signs if sign.code not in (findings.NGINX_AS_ROOT.name, findings.RAFT_BOTTLENECK.name)]


def signs_of_nodes(answer: dict | None) -> list[Sign]:
    """answer: what `majula nodes --json` has printed; None: it has failed. Each other machine has its health as the code."""
    if answer is None:
        return []
    healths = dict.fromkeys(NAMES, "not listed")
    healths |= dict.fromkeys(answer["absent"], "unreachable")  # for more than a minute
    healths |= {line["node"]: "healthy" if line["is_self"] else line["health"] for line in answer["nodes"]}
    return [Sign(machine, health) for machine, health in healths.items() if health != "healthy"]
