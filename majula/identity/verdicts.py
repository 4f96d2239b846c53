"""Results of verifying a proof or an introduction. Apart from `trust`, so that the router's core loads no cryptography."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

DUPLICATE_KEY: Final = "duplicate_key"
"""Another machine with the same key was there first, and answers."""

KEY_REMOVED: Final = "key_removed"
"""The code with which a node that the authority has removed is refused."""


class Accepted(Struct, frozen=True):
    """The proof is valid."""

    is_new: bool
    """Whether no key was known for the id; tell the identity actor (`Seen`)."""
    expires_at: float = 0.0
    """End of the certificate, seconds since 1970; 0: there is none. An open link may outlive it by ten minutes."""
    issued_at: float = 0.0
    """Beginning of the certificate. Of two machines that were certified for one id, the later one has replaced the other."""


class Rejected(Struct, frozen=True):
    """The proof is invalid."""

    code: str
    """`wrong_mode`, `wrong_token`, `wrong_signature`, `unknown_node`, `other_key`, `wrong_authority`, `wrong_certificate`,
    `certificate_expired`, `key_removed`, `key_forgotten`, `malformed`."""
    message: str
    """What an operator can do about it."""


class Introduction(Struct, frozen=True):
    """A verified introduction of a node."""

    node_id: str
    key: bytes
    sealing_key: bytes
    boot_epoch: int
    is_new: bool
    """Whether no key was known for the id. `Accepted` explains this field, `expires_at` and `issued_at`."""
    expires_at: float = 0.0
    issued_at: float = 0.0
