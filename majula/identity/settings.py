"""The identity settings of actors that deal with other nodes. This module loads no cryptography."""

from __future__ import annotations

from typing import Literal

import msgspec

Mode = Literal["token", "pinned", "authority"]

NODE_CERTIFICATE = "identity/node.crt"
"""File of this node's certificate, below `data_dir`."""

AUTHORITY_REGISTER = "authority/register.json"
"""File of the authority's register, below `data_dir`."""

NODE_S = 90 * 86_400.0
"""The default lifetime of a node's certificate."""

FORMER_ADDRESSES = 32
"""A public node serves and announces at most so many of its former addresses."""

FURTHER_SERVERS = 2
"""The most public nodes of a mesh beside its authority. Each member keeps a link to each."""


class IdentitySettings(msgspec.Struct, frozen=True, kw_only=True):
    """How this node authenticates itself and others."""

    node_id: str
    data_dir: str
    """Directory of its key, its certificate and the keys of known nodes."""
    mode: Literal["auto", "token", "pinned", "authority"] = "auto"
    """How nodes authenticate. `auto`: `authority` if this node has a certificate, else `pinned` if there are pins, else
    `token`."""
    token: str = ""
    """The secret that the nodes of a mesh share; for mode `token`. Empty: nodes without a token may link."""
    pins: dict[str, bytes] = {}
    """Node id -> its ed25519 public key (32 bytes). In every mode, another key is refused for this id."""

    def __repr__(self) -> str:
        """Describe the settings without the token, because they may end up in a traceback."""
        return (
            f"IdentitySettings(node_id={self.node_id!r}, data_dir={self.data_dir!r}, mode={self.mode!r}, pins={len(self.pins)})"
        )


class IdentityRoleSettings(IdentitySettings, frozen=True, kw_only=True):
    """The settings of the role `identity`."""

    certificate_s: float = NODE_S
    """Lifetime of the certificates that this node issues as the authority."""
    public_address: str = ""
    """HOST:PORT of this node's joining port, for invites; empty: it has none."""
    former_addresses: tuple[str, ...] = ()
    """The public addresses that it has had before, and still serves."""
    signaling_url: str = ""
    """The URL of this node's signaling server, whose port may be the authority's joining port; empty: there is none."""
    is_metered: bool = False
    """Whether this node pays for each byte."""
    unstored: bytes = b""
    """The removals that the former identity actor could not store; from the supervisor."""
