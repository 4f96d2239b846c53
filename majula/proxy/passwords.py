"""The password of a proxy: nginx asks visitors for it by basic authentication (RFC 7617), and knows only its hash."""

from __future__ import annotations

import re
import unicodedata
from typing import Final

from majula.errors import InvalidRequest

MAX_BYTES: Final = 256

HASH: Final = re.compile(r"\$apr1\$[./0-9A-Za-z]{8}\$[./0-9A-Za-z]{22}")
"""The default of `htpasswd`, and the strongest form that nginx reads by itself. For bcrypt it needs crypt(3), which some builds
lack; and it computes the hash for every request, in its event loop."""


def _encoded(text: str) -> bytes:
    """The bytes of a password, as browsers send it.

    Raises:
        InvalidRequest: its message never repeats the password.
    """
    if any(unicodedata.category(letter) in ("Cc", "Cs") for letter in text):
        raise InvalidRequest("password: expected UTF-8 text without control characters", parameter="password")
    if not 0 < len(encoded := text.encode()) <= MAX_BYTES:
        raise InvalidRequest(f"password: expected 1 to {MAX_BYTES} bytes", parameter="password")
    return encoded


def hash_password(text: str, random: bytes) -> str:
    """Hash a password for nginx. random: at least 6 bytes, for the salt. Raises InvalidRequest."""
    from passlib.handlers.md5_crypt import apr_md5_crypt  # noqa: PLC0415  # few nodes need it
    from passlib.utils.binary import h64  # noqa: PLC0415

    return str(apr_md5_crypt.using(salt=h64.encode_bytes(random[:6]).decode()).hash(_encoded(text)))


def password_file(name: str) -> str:
    """The file of this proxy in nginx's folder. nginx reads it for every request."""
    return f"{name}.htpasswd"
