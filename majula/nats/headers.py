"""Read the header block of a NATS message. Servers do not check it, so it may be any bytes."""

from __future__ import annotations

import re

_STATUS = re.compile(r"NATS/1\.0 +([0-9]{3})(?: +(.*))?", re.DOTALL)
_BLANKS = " \t\r\n\v\f"


def read_headers(block: bytes) -> dict[str, str]:
    """The headers, and a status in the first line as `Status` and `Description`, as NATS' own clients name them.

    Lines without a colon or without a name in printable ASCII are left out. Of a repeated name, the last value counts. Bytes
    that are not UTF-8 become U+FFFD.
    """
    first, *lines = block.decode(errors="replace").split("\r\n")
    headers = {}
    for line in lines:
        name, colon, value = line.partition(":")
        name = name.strip(_BLANKS)
        if colon and name and name.isascii() and name.isprintable() and " " not in name:
            headers[name] = value.strip(_BLANKS)
    if status := _STATUS.fullmatch(first):
        headers["Status"] = status[1]
        if status[2]:
            headers["Description"] = status[2]
    return headers
