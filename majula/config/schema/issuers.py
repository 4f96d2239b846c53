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
            "Name of the issuer, which is the first level of its users' client ids. It has 1 to 32 characters of"
            " `A-Za-z0-9_-`. If `issuer` is not set, the claim `iss` of a token must equal this name. Several entries may share"
            " a name, so that a key can be rotated.",
            "issuer",
        ),
    ]
    algorithm: Annotated[Algorithm, meta("The only algorithm that this entry accepts.")]
    key: Annotated[
        str,
        meta(
            "Key that verifies the tokens. For `HS256`, it is the shared secret, of at least 32 bytes. For the other"
            " algorithms, it is a public key or certificate in PEM, or a JWK set. `file:PATH` and `env:NAME` read it from a"
            " file or from the environment. The file of a secret must have one line, and be readable only by its owner.",
            "secret",
        ),
    ]
    scopes: Annotated[
        tuple[Annotated[str, meta("", "issuer_scope")], ...],
        meta(
            "Upper limit of a user's permissions, as scopes with the verbs `publish`, `subscribe`, `call`, `register` and"
            " `send`. The level `{sub}` stands for the user. A scope with a leading `-` is a denial."
        ),
    ]
    issuer: Annotated[
        str,
        meta(
            "The URL of an identity provider, exactly as in the claim `iss`. The claim `scope` of its tokens is ignored.",
            shown="none",
        ),
    ] = ""
    audience: Annotated[str, meta("The value that the claim `aud` of a token must have.")] = "majula"
    max_lifetime_s: Annotated[float, meta("Maximum lifetime of a token.", "duration", ge=1, le=31_536_000)] = 86_400.0
    connections: Annotated[
        int,
        meta("Maximum number of sessions, event streams and open HTTP requests of one user at one gateway.", ge=1, le=1_000_000),
    ] = 32
    # A quarter of what a worker runs. Released clients queue four times as many, so their bursts of 1,000 calls succeed.
    pending_calls: Annotated[
        int,
        meta(
            "Maximum number of calls of one session that run at a time. Further calls wait. A stream counts as two calls.",
            ge=4,
            le=1_000_000,
        ),
    ] = 256
    messages_per_s: Annotated[
        float,
        meta(
            "Number of messages, calls and results that one user may send per second at one gateway. With 0, there is no limit.",
            ge=0,
            le=10_000_000,
        ),
    ] = 0.0
    bytes_per_s: Annotated[
        int,
        meta(
            "Number of bytes that one user may send per second at one gateway. With 0, there is no limit.",
            "size",
            ge=0,
            le=64 * GIB,
        ),
    ] = 0

    def __repr__(self) -> str:
        """Describe the issuer without the key: a traceback or a log may show this text."""
        return f"TokenIssuer(name={self.name!r}, algorithm={self.algorithm!r})"
