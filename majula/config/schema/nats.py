"""The section `nats` of a node's file."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from majula.config.values import meta

_Patterns = tuple[Annotated[str, meta("", "pattern")], ...]


class Nats(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename={"exports": "export", "imports": "import"}):
    """The NATS servers of the bridge and of stores with `engine: nats`. It needs the extra `nats`."""

    servers: Annotated[
        tuple[Annotated[str, meta("", "nats_url")], ...],
        meta("`nats://HOST[:PORT]`, or `tls://HOST[:PORT]` to require TLS. The node dials only these, in random order."),
    ]
    site: Annotated[str, meta("Name of this mesh in NATS, the same at all its nodes: one level of a subject.", "name")]
    exports: Annotated[_Patterns, meta("Topics and patterns that are published to NATS. They must not overlap.")] = ()
    imports: Annotated[_Patterns, meta("Subjects and patterns that are published in this mesh. They must not overlap.")] = ()
    functions: Annotated[_Patterns, meta("Functions and patterns that NATS may call, at `call.SITE.FUNCTION`.")] = ()
    domain: Annotated[
        str, meta("JetStream domain of the stores' streams, such as the hub's behind a leaf node.", shown="that of the server")
    ] = ""
    user: Annotated[str, meta("User at the servers.", shown="none")] = ""
    password: Annotated[str, meta("Its password; also `file:PATH` or `env:NAME`, as for `token`.", "secret", shown="none")] = ""
    credentials_file: Annotated[
        str, meta("A `.creds` file with JWT and seed, instead of `user`.", "optional_path", shown="none")
    ] = ""
    tls: Annotated[
        Literal["auto", "off"],
        meta("`auto`: TLS is required, except on loopback without `ca_file` and `cert_file`. `off`: only for `tls://`."),
    ] = "auto"
    ca_file: Annotated[
        str, meta("Authorities that the servers are verified with, PEM.", "optional_path", shown="those of the system")
    ] = ""
    cert_file: Annotated[
        str, meta("Certificate of this node, for servers that ask for one, PEM.", "optional_path", shown="none")
    ] = ""
    key_file: Annotated[str, meta("Its key, PEM.", "optional_path", shown="none")] = ""

    def __repr__(self) -> str:
        """Describe the section without the password: a traceback or a log may show this text."""
        return f"Nats(servers={self.servers!r}, site={self.site!r})"
