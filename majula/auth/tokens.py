"""Tokens: `mjl_` and 43 characters of base64url, 256 random bits.

A node stores only their SHA-256. A slow hash, as for passwords, is unnecessary, because nobody can guess 256 random bits. It
would take 50 ms for each connection, which an attacker could exploit.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from typing import NoReturn

from majula.wire.signed_tokens import SIGNED_SHAPE

PREFIX = "mjl_"
SECRET_BYTES = 32

_START = 16
_SHAPE = re.compile(r"mjl_[A-Za-z0-9_-]{43}")
_ID_LETTERS = "abcdefghjkmnpqrstuvwxyz23456789"  # without i, l, o, 0, 1, which look alike


class Unverified(Exception):
    """A token is of no known origin. The reason is for the node's owner, because it would help a stranger to guess."""


class Secret:
    """A secret text that does not appear in logs, tracebacks or dumps: it prints as `***`, and only `reveal` returns it.

    Comparison takes constant time. A secret cannot be hashed, so it cannot become a key by accident, and it cannot be pickled.
    """

    __slots__ = ("_text",)
    __hash__ = None  # type: ignore[assignment]  # as Python's reference says

    def __init__(self, text: str) -> None:
        self._text = text

    def reveal(self) -> str:
        """The secret itself."""
        return self._text

    def __bool__(self) -> bool:
        return bool(self._text)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Secret):
            return NotImplemented
        return hmac.compare_digest(self._text.encode("utf-8", "surrogateescape"), other._text.encode("utf-8", "surrogateescape"))

    def __repr__(self) -> str:
        return "***"

    __str__ = __repr__

    def __format__(self, spec: str) -> str:
        return "***"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a secret cannot be pickled")


def make_token(random: bytes) -> Secret:
    """Make the token of 32 random bytes.

    Raises:
        ValueError: not 32 bytes.
    """
    if len(random) != SECRET_BYTES:
        raise ValueError(f"a token is made of {SECRET_BYTES} random bytes, not {len(random)}")
    return Secret(PREFIX + base64.urlsafe_b64encode(random).decode().rstrip("="))


def make_token_id(random: bytes) -> str:
    """The public id of a token, for lists, logs and the audit: `tok-` and 8 characters."""
    return "tok-" + "".join(_ID_LETTERS[byte % len(_ID_LETTERS)] for byte in random[:8])


def is_token(text: str) -> bool:
    """Whether the text has the form of a token."""
    return _SHAPE.fullmatch(text) is not None


def has_token(text: str) -> bool:
    """Whether the text contains something with the form of a stored or signed token."""
    return without_tokens(text) != text


def without_tokens(text: str) -> str:
    """The text with every token replaced by `mjl_***` or `eyJ***`."""
    return SIGNED_SHAPE.sub("eyJ***", _SHAPE.sub(f"{PREFIX}***", text))


def digest_of(token: str) -> str:
    """SHA-256 of a token in hexadecimal, the key of stored tokens."""
    return hashlib.sha256(token.encode("utf-8", "surrogateescape")).hexdigest()


class TokenIndex[T]:
    """Values of type T by the digest of their token.

    The dict finds the first 64 bits, and the whole digest is compared in constant time. So the time of a lookup shows an attacker
    at most whether 64 bits of a SHA-256 match, and a guess cannot control these.
    """

    def __init__(self) -> None:
        self._by_start: dict[str, dict[str, T]] = {}

    def put(self, digest: str, value: T) -> None:
        """Set the value of this digest."""
        self._by_start.setdefault(digest[:_START], {})[digest] = value

    def remove(self, digest: str) -> None:
        """Remove this digest, if present."""
        found = self._by_start.get(digest[:_START])
        if found is not None and found.pop(digest, None) is not None and not found:
            del self._by_start[digest[:_START]]

    def find(self, token: str) -> T | None:
        """The value of a token, or None."""
        wanted = digest_of(token)
        found = None
        for digest, value in self._by_start.get(wanted[:_START], {}).items():
            if hmac.compare_digest(digest, wanted):
                found = value
        return found
