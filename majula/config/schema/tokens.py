"""The section `tokens` of a node's file."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from majula.config.values import meta


class DeclaredToken(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A token that every node with this entry accepts, at its gateways with `auth: token`."""

    name: Annotated[
        str, meta("Name of the token in lists and in the audit. It has 1 to 32 characters of `A-Za-z0-9_-`.", "token_name")
    ]
    secret: Annotated[
        str,
        meta(
            "File or environment variable from which the node reads the secret. The secret must have at least 128 random bits"
            " in hexadecimal or base64, as from `openssl rand -hex 32`. A replaced file takes effect within seconds.",
            "secret_reference",
        ),
    ]
    scopes: Annotated[
        tuple[Annotated[str, meta("", "token_scope")], ...],
        meta("Permissions of the token, as for `majula token create`. A scope with a leading `-` is a denial."),
    ]

    def __repr__(self) -> str:
        """Describe the token without the secret: a traceback or a log may show this text."""
        return f"DeclaredToken(name={self.name!r})"
