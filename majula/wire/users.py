"""The user of a signed token as one level of a topic, function or client id.

ASCII letters, digits and `-` stay. Each other byte of the UTF-8 text becomes `_` and two hexadecimal digits in upper case. The
usual `%` would be decoded once more on its way through a URL.
"""

from __future__ import annotations

import re
from contextlib import suppress

from majula.errors import InvalidRequest

_ESCAPED = re.compile(rb"[^A-Za-z0-9-]")
_ESCAPE = re.compile(rb"_([0-9A-F]{2})")


def encode_user(user: str) -> str:
    """The level that `{sub}` stands for in the scopes of a signed token: `ann_40example_2Eorg` for `ann@example.org`.

    Raises:
        InvalidRequest: the user is empty, or is not UTF-8 text.
    """
    if isinstance(user, str) and user:
        with suppress(UnicodeEncodeError):
            return _ESCAPED.sub(lambda found: b"_%02X" % found[0][0], user.encode()).decode()
    raise InvalidRequest("a user is a UTF-8 text that is not empty; write a number as text")


def decode_user(level: str) -> str:
    """The user that `encode_user` has turned into this level.

    Raises:
        InvalidRequest: `encode_user` gives this level for no user.
    """
    with suppress(UnicodeError):
        user = _ESCAPE.sub(lambda found: bytes([int(found[1], 16)]), level.encode()).decode()
        if user and encode_user(user) == level:
            return user
    raise InvalidRequest(f"{level[:128]!r} is not an encoded user")


def user_of(client_id: str, issuer: str) -> str | None:
    """The user in a client id of the form `ISSUER.USER.*`, or None if the id is not that of a user of this issuer."""
    levels = client_id.split(".")
    if len(levels) == 3 and levels[0] == issuer:
        with suppress(InvalidRequest):
            return decode_user(levels[1])
    return None
