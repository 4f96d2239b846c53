"""Settings of a tunnel actor: where it listens, where its node dials, and the limits of streams."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from majula.auth.remote_policy import RemoteRule
from majula.stream import StreamLimits
from majula.stream.limits import FIRST_WINDOW_BYTES, TURN_BYTES

NO_PATH_S: Final = 900.0
"""The default of `no_path_s`. TCP on Linux gives up after about as long, so a login outlives what it would without a tunnel."""
_BRIEF_S: Final = 30.0  # instead of that default, where somebody waits who could try again
_CROWD: Final = 256  # connections whose first windows fit into `total_bytes`

Protocol = Literal["tcp", "udp"]
"""What a tunnel carries."""

Right = tuple[str, str, str]
"""A caller, as `Caller.who`, and the verb and object of a permission that it has used."""


class Rule(msgspec.Struct, frozen=True, kw_only=True):
    """A port that reaches a service behind a node.

    name: unique in the node. listen: `host:port`, the host an IP address.
    node: the node that dials, this one included. target: `host:port` that it dials; the host is an IP address or a name.
    protocol: the protocol of the program and of the service.
    proxy_protocol: tell the service the address of the program that has connected.
    at: another node that has this port; empty: it is one of this node.
    rights: the rights by which a temporary port was opened. Its connections end when one of them is withdrawn.
    """

    name: str
    listen: str
    node: str
    target: str
    protocol: Protocol = "tcp"
    proxy_protocol: bool = False
    at: str = ""
    rights: tuple[Right, ...] = ()

    @property
    def socket(self) -> str:
        """Name of the listening socket that the main process holds, here or at the node `at`."""
        # By address and protocol: when they change, the new socket is bound while the rule still uses the old one; when only the
        # name changes, the socket stays.
        return f"tunnel@{self.listen}/{self.protocol}" + (f" of {self.at}" if self.at else "")


class Exposed(msgspec.Struct, frozen=True, kw_only=True):
    """Services that tunnels of other nodes may reach through this node.

    address: an IP address or a network. ports: first and last port of each range. nodes: ids; `*` matches any text.
    """

    address: str
    ports: tuple[tuple[int, int], ...]
    nodes: tuple[str, ...] = ("*",)


class OwnPort(msgspec.Struct, frozen=True):
    """A listening socket of the node. host: a name, or empty, stands for every address of the machine."""

    protocol: str
    host: str
    port: int


class AccessLogSettings(msgspec.Struct, frozen=True):
    """Where the visitors of tunnels and proxies are logged. limit_bytes: the largest size of one file."""

    dir: str
    limit_bytes: int


class TunnelSettings(msgspec.Struct, frozen=True, kw_only=True):
    """All rules and limits of one node.

    expose: what other nodes may reach; empty: nothing.
    own_ports: ports of this node, which no tunnel may reach.
    remote_policy: the rules of `mesh.remote_policy`. A node that they shut out reaches nothing.
    no_path_s: how long a stream waits for a path to the other node before it is reset. The default applies only to
    open connections of tunnels; those that are not open yet, and those of visitors, then wait 30 s.
    window_bytes: most unacknowledged bytes of a stream. total_bytes: most unacknowledged bytes of all streams.
    connections: most connections at the same time, accepted and dialled; also the most clients of UDP services.
    connect_s: longest time until a target accepts.
    memory_bytes: `limits.memory_bytes`, from which the node's mark follows.
    """

    node_id: str
    boot_epoch: int
    rules: tuple[Rule, ...] = ()
    expose: tuple[Exposed, ...] = ()
    own_ports: tuple[OwnPort, ...] = ()
    remote_policy: tuple[RemoteRule, ...] = ()
    no_path_s: float = NO_PATH_S
    window_bytes: int = 16 << 20
    total_bytes: int = 256 << 20
    connections: int = 10_000
    connect_s: float = 10.0
    access_log: AccessLogSettings | None = None
    memory_bytes: int = 0

    @property
    def stream_limits(self) -> StreamLimits:
        return StreamLimits(
            streams=self.connections,
            window_bytes=self.window_bytes,
            total_bytes=self.total_bytes,
            # The total must hold the windows of a crowd that does not read: an older node sends all that it was once allowed to.
            first_bytes=min(max(self.total_bytes // _CROWD, TURN_BYTES), FIRST_WINDOW_BYTES),
            without_path_s=_BRIEF_S if self.no_path_s == NO_PATH_S else self.no_path_s,
            long_wait_s=self.no_path_s,
        )
