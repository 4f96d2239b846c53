"""The schema of `proxy` in a node's file."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from majula.config.values import KIB, MIB, by_memory, meta


class ProxyCertificate(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A certificate for the hosts that it covers. The files may be missing at first; changed ones are used within a minute."""

    cert_file: Annotated[str, meta("The certificate with its chain, PEM.", "path")]
    key_file: Annotated[str, meta("Its key, PEM.", "path")]


class ProxyAcme(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Automatic HTTPS: the node obtains and renews a certificate for each host that `certificates` does not cover."""

    email: Annotated[str, meta("Contact address of the account at the authority.")]
    directory: Annotated[str, meta("URL of the authority's ACME directory.")] = "https://acme-v02.api.letsencrypt.org/directory"
    agree_tos: Annotated[bool, meta("You agree to the authority's terms of service. It must be `true`.")] = False
    ca_file: Annotated[
        str, meta("Authorities that the directory's own certificate is verified with, PEM.", "path", shown="the public ones")
    ] = ""


class ProxyOptions(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The reverse proxy. `majula proxies set` adds the services."""

    enabled: Annotated[bool, meta("`false`: nginx does not run, and no certificate is renewed. The other keys are kept.")] = True
    http: Annotated[
        str,
        meta("IP address and port on which nginx listens for HTTP; `[::]:80`: all of IPv4 and IPv6.", "address", shown="none"),
    ] = ""
    https: Annotated[str, meta("Likewise, for HTTPS.", "address", shown="none")] = ""
    certificates: Annotated[tuple[ProxyCertificate, ...], meta("Certificates for HTTPS.")] = ()
    acme: Annotated[ProxyAcme | None, meta("Automatic HTTPS.", shown="none")] = None
    challenge_dir: Annotated[
        str, meta("Web root of certbot or lego. Its `.well-known/acme-challenge/` is served by HTTP.", "path", shown="none")
    ] = ""
    ca_file: Annotated[
        str, meta("Authorities that `https` targets are verified with, PEM.", "path", shown="those of the system")
    ] = ""
    public_http_port: Annotated[
        int, meta("The port in URLs, if a router forwards another one to `http`.", ge=0, le=65_535, shown="that of `http`")
    ] = 0
    public_https_port: Annotated[
        int, meta("Likewise, for `https`. HTTP redirects there.", ge=0, le=65_535, shown="that of `https`")
    ] = 0
    trusted_networks: Annotated[
        tuple[Annotated[str, meta("", "network")], ...],
        meta("Addresses and networks of load balancers, whose `X-Forwarded-For` and `X-Forwarded-Proto` count."),
    ] = ()
    https_in_front: Annotated[
        bool, meta("Another web server has the certificates, and passes visitors on to `http`. URLs then begin with `https`.")
    ] = False
    upload_buffer_bytes: Annotated[
        int, meta("Buffer of an upload by HTTP/2, which moves at most this in a round trip.", "size", ge=64 * KIB, le=64 * MIB)
    ] = 640 * KIB
    visitor_uploads: Annotated[
        int,
        meta(
            "Most such buffers of one address; 8 times as many in all. Further uploads are slower.",
            ge=1,
            le=65_535,
            shown=by_memory("16"),
        ),
    ] = 16

    @property
    def addresses(self) -> dict[str, str]:
        """The addresses on which nginx listens, by scheme."""
        if not self.enabled:
            return {}
        return {scheme: address for scheme, address in (("http", self.http), ("https", self.https)) if address}
