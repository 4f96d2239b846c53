"""Settings of the proxy manager."""

from __future__ import annotations

from msgspec import Struct


class ProxySettings(Struct, frozen=True, kw_only=True):
    """`proxy` of the node's file. certificates: each with its key file. has_open_gateway: one has `auth: none`."""

    data_dir: str
    http: str = ""
    https: str = ""
    certificates: tuple[tuple[str, str], ...] = ()
    challenge_dir: str = ""
    ca_file: str = ""
    has_open_gateway: bool = False

    @property
    def sockets(self) -> dict[str, str]:
        """Names and addresses of the listening sockets that the main process holds."""
        return {name: address for name, address in (("proxy-http", self.http), ("proxy-https", self.https)) if address}
