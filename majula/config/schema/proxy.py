"""The schema of `proxy` in a node's file."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from majula.config.values import KIB, MIB, by_memory, meta


class ProxyCertificate(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A certificate for the hosts that it covers. The files may be missing at first. A change takes effect within a minute."""

    cert_file: Annotated[str, meta("PEM file with the certificate and its chain.", "path")]
    key_file: Annotated[str, meta("PEM file with the private key.", "path")]


class ProxyAcme(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Automatic HTTPS. The node obtains and renews a certificate for each host that `certificates` does not cover."""

    email: Annotated[str, meta("Contact address of the account at the certificate authority.")]
    directory: Annotated[str, meta("URL of the certificate authority's ACME directory.")] = (
        "https://acme-v02.api.letsencrypt.org/directory"
    )
    agree_tos: Annotated[bool, meta("Whether you agree to the certificate authority's terms of service. It must be `true`.")] = (
        False
    )
    ca_file: Annotated[
        str, meta("PEM file with the CA certificates that verify the ACME server.", "path", shown="the public ones")
    ] = ""


class ProxyOptions(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The reverse proxy. `majula proxies set` adds the services."""

    enabled: Annotated[
        bool,
        meta(
            "Whether the proxy runs. With `false`, nginx does not run and no certificate is renewed, but the other keys are kept."
        ),
    ] = True
    http: Annotated[
        str,
        meta(
            "IP address and port on which nginx listens for HTTP. `[::]:80` listens on all IPv4 and IPv6 addresses.",
            "address",
            shown="none",
        ),
    ] = ""
    https: Annotated[str, meta("IP address and port on which nginx listens for HTTPS.", "address", shown="none")] = ""
    certificates: Annotated[tuple[ProxyCertificate, ...], meta("Certificates for HTTPS.")] = ()
    acme: Annotated[ProxyAcme | None, meta("Automatic HTTPS.", shown="none")] = None
    challenge_dir: Annotated[
        str, meta("Web root of certbot or lego. Its `.well-known/acme-challenge/` is served by HTTP.", "path", shown="none")
    ] = ""
    ca_file: Annotated[
        str, meta("PEM file with the CA certificates that verify `https` targets.", "path", shown="those of the system")
    ] = ""
    public_http_port: Annotated[
        int,
        meta(
            "Port in public HTTP URLs. Set it if a router forwards a different port to `http`.",
            ge=0,
            le=65_535,
            shown="that of `http`",
        ),
    ] = 0
    public_https_port: Annotated[
        int,
        meta(
            "Port in public HTTPS URLs and in redirects from HTTP. Set it if a router forwards a different port to `https`.",
            ge=0,
            le=65_535,
            shown="that of `https`",
        ),
    ] = 0
    trusted_networks: Annotated[
        tuple[Annotated[str, meta("", "network")], ...],
        meta(
            "Addresses and networks of load balancers. The proxy trusts their `X-Forwarded-For` and `X-Forwarded-Proto` headers."
        ),
    ] = ()
    https_in_front: Annotated[
        bool,
        meta("Whether another web server terminates TLS and forwards requests to `http`. Public URLs then begin with `https`."),
    ] = False
    upload_buffer_bytes: Annotated[
        int,
        meta(
            "Size of the buffer for one upload over HTTP/2. An upload moves at most this much per round trip.",
            "size",
            ge=64 * KIB,
            le=64 * MIB,
        ),
    ] = 640 * KIB
    visitor_uploads: Annotated[
        int,
        meta(
            "Maximum number of upload buffers that one IP address may hold. All visitors together may hold eight times as"
            " many. Further uploads get a small buffer, and are slower.",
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
