"""The section `token_issuers` of a node's file."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from majula.auth.issuers import Algorithm
from majula.config.values import GIB, meta


class TokenIssuer(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A service that signs tokens (JWT) for its users. Gateways with `auth: token` accept them."""

    name: Annotated[
        str,
        meta(
            "The first level of its users' client ids: 1 to 32 characters of `A-Za-z0-9_-`. Without `issuer`, also the claim"
            " `iss` of its tokens. Entries may share a name, so that a key can be changed.",
            "issuer",
        ),
    ]
    algorithm: Annotated[Algorithm, meta("The only algorithm that this entry accepts.")]
    key: Annotated[
        str,
        meta(
            "For `HS256` the shared secret, of at least 32 bytes; else a public key or certificate in PEM, or a JWK set."
            " Also `file:PATH` or `env:NAME`. The file of a secret has one line, and only its owner can read it.",
            "secret",
        ),
    ]
    scopes: Annotated[
        tuple[Annotated[str, meta("", "issuer_scope")], ...],
        meta(
            "The most that a user may do, with the verbs `publish`, `subscribe`, `call`, `register` and `send`. The level"
            " `{sub}` stands for the user, and a leading `-` denies."
        ),
    ]
    issuer: Annotated[
        str,
        meta(
            "The URL of an identity provider, exactly as in the claim `iss`. The claim `scope` of its tokens is ignored.",
            shown="none",
        ),
    ] = ""
    audience: Annotated[str, meta("The claim `aud` of its tokens.")] = "majula"
    max_lifetime_s: Annotated[float, meta("Longest life of a token.", "duration", ge=1, le=31_536_000)] = 86_400.0
    connections: Annotated[
        int, meta("Most sessions, event streams and open HTTP requests of one user at one gateway.", ge=1, le=1_000_000)
    ] = 32
    # A quarter of what a worker runs. Released clients queue four times as many, so their bursts of 1,000 calls succeed.
    pending_calls: Annotated[
        int, meta("Most calls of one session that run at a time; further ones wait. A stream counts twice.", ge=4, le=1_000_000)
    ] = 256
    messages_per_s: Annotated[
        float,
        meta("Messages, calls and results that one user may send per second at one gateway. 0: no limit.", ge=0, le=10_000_000),
    ] = 0.0
    bytes_per_s: Annotated[
        int, meta("Bytes that one user may send per second at one gateway. 0: no limit.", "size", ge=0, le=64 * GIB)
    ] = 0

    def __repr__(self) -> str:
        """Describe the issuer without the key: a traceback or a log may show this text."""
        return f"TokenIssuer(name={self.name!r}, algorithm={self.algorithm!r})"
