"""Settings of a connection to NATS, and of the bridge."""

from __future__ import annotations

import msgspec


class NatsSettings(msgspec.Struct, frozen=True, kw_only=True):
    """How a role connects to NATS. The reference of the node's file explains the fields.

    Args:
        servers: each as `nats://HOST:PORT`, or as `tls://HOST:PORT` if the connection must have TLS.
    """

    servers: tuple[str, ...]
    site: str
    user: str = ""
    password: str = ""
    credentials_file: str = ""
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    domain: str = ""

    def __repr__(self) -> str:
        """Leave out the password: a traceback or a log may show this text."""
        return f"NatsSettings(servers={self.servers!r}, site={self.site!r})"


class BridgeSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Settings of the role `nats`. socket: the socket of a gateway of its node. exports, imports, functions: patterns."""

    connection: NatsSettings
    socket: str
    exports: tuple[str, ...] = ()
    imports: tuple[str, ...] = ()
    functions: tuple[str, ...] = ()
