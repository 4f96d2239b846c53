"""Messages of the config actor to other roles and to the runner.

config -> any role       Settings (the role applies them and answers with SettingsApplied)
runner -> config         Attach (send me changes too), Reload (SIGHUP was received), ClosedListeners
config -> runner         Settings, Condition, Prepare (answered by Prepared)
config -> supervisor     the supervisor's own Settings (`Children`), and those of its children, for their next start
config -> rpc_broker     AnnounceClaims (answered by ClaimsAcknowledged), FindClaims (answered by ClaimsFound)
"""

from __future__ import annotations

from typing import Literal

import msgspec

from majula.messages.base import Address, Message, Role


class Settings(Message, frozen=True, array_like=True, tag="config.Settings"):
    """The configuration has changed, and `role` is to apply `settings`: the msgpack of what the role is started with (for the
    runner, which has no supervisor, of `RunnerSettings`). A role gets the message at each change that concerns it, and when
    it appears after it was started with an older configuration. It applies what it can and keeps the rest.

    revision: the revision of the configuration from which the settings come.
    """

    role: Role
    settings: bytes
    revision: int


class SettingsApplied(Message, frozen=True, array_like=True, tag="config.Obeyed"):
    """`role` has applied the settings of this revision. Every actor sends this except supervisors, which pass on the messages
    of their children, and the runner. address: tells which start of the role it is."""

    role: Role
    revision: int
    address: Address


class Listening(msgspec.Struct, frozen=True):
    """A socket that the runner holds for a channel or a tunnel. name: under which `role` asks for it. has_tls: TLS is spoken on
    it. protocol: `tcp` or `udp`."""

    name: str
    role: Role
    host: str
    port: int
    has_tls: bool
    protocol: str = "tcp"


class WatchedPaths(msgspec.Struct, frozen=True):
    """What the runner checks for findings.

    disks: folders that the node writes to. keys: files for their owner alone. group_keys: their group may read them too, as
    Debian's `ssl-cert` does. shares: the folders of `files`. written_shares: those with `write: true`.
    """

    disks: tuple[str, ...] = ()
    keys: tuple[str, ...] = ()
    group_keys: tuple[str, ...] = ()
    shares: tuple[str, ...] = ()
    written_shares: tuple[str, ...] = ()


class RunnerSettings(msgspec.Struct, frozen=True):
    """Settings that the runner applies without a restart. listening: the sockets of all channels; other sockets of channels
    are closed."""

    drain_s: float
    listening: tuple[Listening, ...] = ()
    watched: WatchedPaths = WatchedPaths()


class Prepare(Message, frozen=True, array_like=True, tag="config.Prepare"):
    """Open these sockets in addition to those in use, and close others that were prepared. The answer is Prepared."""

    number: int
    listening: tuple[Listening, ...]


class Prepared(Message, frozen=True, array_like=True, tag="config.Prepared"):
    """The answer to Prepare.

    problem: why new sockets cannot be opened, a line for each cause; then none of them is. Empty: all are open.
    """

    number: int
    problem: str = ""


class Attach(Message, frozen=True, array_like=True, tag="config.Attach"):
    """The runner is ready. Send it the configuration, now and at each change. The answer is Settings and Condition."""


class ClosedListeners(Message, frozen=True, array_like=True, tag="config.ClosedListeners"):
    """The roles that have a closed listener now. A certificate that such a role lacks already refuses no change."""

    roles: tuple[Role, ...]


class Reload(Message, frozen=True, array_like=True, tag="config.Reload"):
    """Read the file again. source: `signal`."""

    source: str = "signal"


class Condition(Message, frozen=True, array_like=True, tag="config.Condition"):
    """The state of the configuration, for `status`.

    revision: the newest. restart: changed keys that need a restart. refused: errors in the present file, each as
    `file:line:column: message`; empty if the newest revision equals the file. warnings: that revision's warnings.
    """

    revision: int
    restart: tuple[str, ...] = ()
    refused: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


class Voters(Message, frozen=True, array_like=True, tag="config.Voters"):
    """A member of a Raft group reports the nodes that vote, by the log in the directory `path`. Empty: it holds no group."""

    group: str
    path: str
    nodes: tuple[str, ...]


class GroupDestroyed(Message, frozen=True, array_like=True, tag="config.GroupDestroyed"):
    """`raft.destroy` has left this node without a copy of the group. The RPC broker gets the identities of the former copies."""

    group: str
    identities: tuple[int, ...]


class OtherMembers(Message, frozen=True, array_like=True, tag="config.OtherMembers"):
    """RPC broker to a member of a Raft group: all entries of its name at other nodes, by node, as in the table `groups`."""

    entries: dict[str, bytes]


class StoreClaim(msgspec.Struct, frozen=True, array_like=True):
    """A node's claim to the name of a store. function, note: as in the offer of the store's `append`.

    state: `wanted`: a change under way may still fail. `configured`: the node has the store. `offered`: the store runs; nodes of
    0.4.0 and older announce only this.
    """

    function: str
    node: str
    note: str
    state: Literal["wanted", "configured", "offered"]


class AnnounceClaims(Message, frozen=True, array_like=True, tag="config.AnnounceClaims"):
    """Give the RPC broker all claims of this node. Of two for one function, the later counts.

    number: chosen by the sender. wait_s: how long the sender waits for ClaimsAcknowledged; 0: it wants none.
    """

    number: int
    claims: tuple[StoreClaim, ...]
    wait_s: float


class ClaimsAcknowledged(Message, frozen=True, array_like=True, tag="config.ClaimsAcknowledged"):
    """The answer to AnnounceClaims: the brokers of all reachable nodes have the claims."""

    number: int


class FindClaims(Message, frozen=True, array_like=True, tag="config.FindClaims"):
    """Ask the RPC broker for the claims of other nodes to these functions. It forgets an earlier question that is still open.

    number: chosen by the sender. unlike: an earlier answer; the broker answers only when the claims differ from it.
    """

    number: int
    functions: tuple[str, ...]
    unlike: tuple[StoreClaim, ...] | None = None


class ClaimsFound(Message, frozen=True, array_like=True, tag="config.ClaimsFound"):
    """The answer to FindClaims."""

    number: int
    claims: tuple[StoreClaim, ...]


class CountWaiting(Message, frozen=True, array_like=True, tag="config.CountWaiting"):
    """Ask a store that is to change its engine, or to be removed, how many messages wait in it. number: chosen by the sender."""

    number: int


class WaitingCounted(Message, frozen=True, array_like=True, tag="config.WaitingCounted"):
    """The answer to CountWaiting. problem: why the messages cannot be counted; empty: they are."""

    number: int
    messages: int = 0
    problem: str = ""
