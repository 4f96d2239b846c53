"""The calls and results of the Python client in their usual spelling, for the gateway and the client.

A text that has only such packages is valid by its form, so it needs no decoder and no checks. Any other text takes the general
way, which gives the same frames at twice the cost.
"""

from __future__ import annotations

import binascii
import re
from typing import Final

from pybase64 import b64decode

from majula.api.packages.publications import BATCH_START, MAX_BATCH, PLAIN_NAME, join_packages

_FIELDS: Final = {
    b"NAME": PLAIN_NAME,
    b"NUMBER": rb"([1-9][0-9]{0,9})",
    b"PAYLOAD": rb'\{"msgpack":"([^"]*+)"\}',
}


class Form:
    """One spelling of a package. template: its text, with `NAME` and `NUMBER` for values, and last one `PAYLOAD`."""

    def __init__(self, template: bytes) -> None:
        start = template.partition(b",")[0]
        self._starts = (start, BATCH_START + start)
        self.layout = template.replace(b'"NAME"', b"%b").replace(b"NUMBER", b"%d").replace(b"PAYLOAD", b'{"msgpack":"%b"}')
        """Writes a package by `%`: of its names as JSON strings, its numbers, and its payload in base64."""
        pattern = re.escape(template)
        for field, its_pattern in _FIELDS.items():
            pattern = pattern.replace(field, its_pattern)
        self._find_all = re.compile(b"(%b)" % pattern).findall

    def read(self, text: bytes) -> list[tuple[tuple[bytes, ...], bytes]]:
        """The values and the decoded payload of each package; empty: the text is not only packages of this form."""
        if not text.startswith(self._starts):
            return []
        found = self._find_all(text)
        if not 0 < len(found) <= MAX_BATCH or join_packages([one[0] for one in found]) != text:
            return []
        try:
            return [(one[1:-1], b64decode(one[-1], validate=True)) for one in found]
        except binascii.Error:
            return []


CALL: Final = Form(b'{"method":"RPC","fun":"NAME","invokeid":NUMBER,"timeout_ms":NUMBER,"args":PAYLOAD}')
INCOMING_CALL: Final = Form(
    b'{"method":"RPC_CALL_FROM_REMOTE","fun":"NAME","invokeid":NUMBER,"source":"NAME","source_node":"NAME",'
    b'"timeout_ms":NUMBER,"args":PAYLOAD}'
)
RESULT: Final = Form(b'{"method":"RETURN_RESULT","fun":"NAME","invokeid":NUMBER,"result":PAYLOAD}')
INCOMING_RESULT: Final = Form(b'{"method":"RPC_RESULT","fun":"NAME","invokeid":NUMBER,"result":PAYLOAD,"ok":true}')
