"""Settings of the proxy manager."""

from __future__ import annotations

from msgspec import Struct

from majula.proxy.gateways import OwnGateway
from majula.tunnel.settings import AccessLogSettings, TunnelSettings


class AcmeSettings(Struct, frozen=True):
    """`proxy.acme`, whose terms the user has agreed to."""

    email: str
    directory: str
    ca_file: str = ""


class ProxySettings(Struct, frozen=True, kw_only=True):
    """`proxy` of the node's file."""

    data_dir: str
    http: str = ""
    https: str = ""
    certificates: tuple[tuple[str, str], ...] = ()
    """The certificate files, each with its key file."""
    challenge_dir: str = ""
    ca_file: str = ""
    acme: AcmeSettings | None = None
    has_open_gateway: bool = False
    """A gateway has `auth: none`."""
    tunnel: TunnelSettings = TunnelSettings(node_id="", boot_epoch=0)
    """Those settings of tunnels that say what may be dialled."""
    public_http_port: int = 0
    public_https_port: int = 0
    trusted_networks: tuple[str, ...] = ()
    public_hosts: tuple[str, ...] = ()
    """The hosts by which members reach this node; empty: it is not public."""
    upload_buffer_bytes: int = 640 << 10
    visitor_uploads: int = 16
    https_in_front: bool = False
    access_log: AccessLogSettings | None = None
    gateways: tuple[OwnGateway, ...] = ()

    def addresses(self, scheme: str) -> tuple[str, ...]:
        """Where nginx listens for `http` or `https`. `[::]` stands for both families, which have a socket each."""
        address = self.https if scheme == "https" else self.http
        if address.startswith("[::]:"):
            return address, address.replace("[::]", "0.0.0.0")  # noqa: S104 - as configured
        return (address,) if address else ()

    @property
    def sockets(self) -> dict[str, str]:
        """Names and addresses of the listening sockets that the main process holds. An address that stays keeps its socket."""
        return {f"proxy@{address}": address for address in (*self.addresses("http"), *self.addresses("https"))}
