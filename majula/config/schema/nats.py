"""The section `nats` of a node's file."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from majula.config.values import meta

_Patterns = tuple[Annotated[str, meta("", "pattern")], ...]


class Nats(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename={"exports": "export", "imports": "import"}):
    """The NATS servers of the bridge and of stores with `engine: nats`. This section needs the package's extra `nats`."""

    servers: Annotated[
        tuple[Annotated[str, meta("", "nats_url")], ...],
        meta(
            "URLs of the servers, each as `nats://HOST[:PORT]`, or as `tls://HOST[:PORT]` to require TLS. The node connects"
            " only to these servers, and tries them in random order."
        ),
    ]
    site: Annotated[
        str,
        meta("Name of this mesh in NATS. It must be a single token of a subject, and the same at all nodes of the mesh.", "name"),
    ]
    exports: Annotated[_Patterns, meta("Topics and patterns that are published to NATS. They must not overlap.")] = ()
    imports: Annotated[_Patterns, meta("Subjects and patterns that are published in this mesh. They must not overlap.")] = ()
    functions: Annotated[_Patterns, meta("Functions and patterns that NATS may call, at `call.SITE.FUNCTION`.")] = ()
    domain: Annotated[
        str,
        meta(
            "JetStream domain of the stores' streams. Behind a leaf node, this can be the domain of the hub.",
            shown="that of the server",
        ),
    ] = ""
    user: Annotated[str, meta("User name with which the node logs in to the servers.", shown="none")] = ""
    password: Annotated[
        str, meta("Password of `user`. `file:PATH` and `env:NAME` work as for `token`.", "secret", shown="none")
    ] = ""
    credentials_file: Annotated[
        str, meta("A `.creds` file with a JWT and a seed. It is used instead of `user`.", "optional_path", shown="none")
    ] = ""
    tls: Annotated[
        Literal["auto", "off"],
        meta(
            "Policy for TLS. With `auto`, TLS is required, unless the server is on loopback and neither `ca_file` nor"
            " `cert_file` is set. With `off`, TLS is required only for `tls://` URLs."
        ),
    ] = "auto"
    ca_file: Annotated[
        str, meta("PEM file with the CA certificates that verify the servers.", "optional_path", shown="those of the system")
    ] = ""
    cert_file: Annotated[
        str, meta("PEM file with this node's client certificate, for servers that ask for one.", "optional_path", shown="none")
    ] = ""
    key_file: Annotated[str, meta("PEM file with the private key of `cert_file`.", "optional_path", shown="none")] = ""

    def __repr__(self) -> str:
        """Describe the section without the password: a traceback or a log may show this text."""
        return f"Nats(servers={self.servers!r}, site={self.site!r})"
