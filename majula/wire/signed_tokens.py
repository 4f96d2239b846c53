"""The outward form of a signed token (JWT), for code that must recognize one without verifying it."""

from __future__ import annotations

import re

SIGNED_CHARACTERS = 4_096
"""The longest signed token. Proxies pass header lines of 8 KiB."""

SIGNED_SHAPE = re.compile(r"(?<![\w-])eyJ[\w-]{8,}+\.eyJ[\w-]*+(?:\.[\w-]*)?", re.ASCII)
"""Finds a signed token in a text, also one that is cut off. `eyJ` is the beginning of a JSON object in base64."""


def is_signed(token: str) -> bool:
    """Whether a token has the three parts of a signed one."""
    return token.count(".") == 2
