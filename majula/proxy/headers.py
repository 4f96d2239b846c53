"""The request headers that a service believes because they come from its proxy. No visitor can set them."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product
from typing import Final

_FORWARDED: Final = {
    "Host": "$host$given_port",
    "Upgrade": "$websocket",
    "Connection": "$connection_upgrade",
    "X-Forwarded-For": "$remote_addr",
    "X-Forwarded-Proto": "$visitor_scheme",
    "X-Forwarded-Host": "$host$given_port",
    "X-Forwarded-Prefix": "$stripped",
    "X-Real-IP": "$remote_addr",
}
_REMOVED: Final = ("Forwarded", "Proxy", *(f"X-Forwarded-{what}" for what in ("Port", "Protocol", "Scheme", "Ssl")))

CGI_NAMES: Final = ("Content_Length", "Content_Type", "Transfer_Encoding", "Script_Name", "Path_Info", "Remote_User")
"""Headers that pass for variables of the server: gunicorn takes the path from them if they come from its own machine."""


def headers_for_service() -> dict[str, str]:
    """Names with their values in nginx's file; an empty value removes the header."""
    spellings = (spelling for name in (*_FORWARDED, *_REMOVED) for spelling in _spellings(name))
    return dict.fromkeys((*spellings, *CGI_NAMES), "") | _FORWARDED


def _spellings(name: str) -> Iterator[str]:
    """All spellings of a header's name with `-` and `_`, which CGI and WSGI do not tell apart."""
    first, *words = name.split("-")
    for rest in product(*((f"-{word}", f"_{word}") for word in words)):
        yield first + "".join(rest)
