"""A server keeps nothing for an unknown sender, whose address may be invented.

client                           server
HELLO, with zeros         ->
                          <-     COOKIE, as long as the HELLO
HELLO, with the cookie    ->
                          <-     ACCEPT, or UNKNOWN if the client is not admitted
"""

from __future__ import annotations

import hmac
from hashlib import blake2s
from typing import Final

from majula.kcp.segments import MASK

COOKIE_BYTES: Final = 20
VALID_MS: Final = 10_000


class Cookies:
    """Makes and checks cookies: a time, and a keyed hash of it with address and conversation. key: 32 random bytes."""

    def __init__(self, key: bytes, now: float) -> None:
        self._key = key
        self._began_at = now  # the machine's own clock would tell strangers how long it has been running

    def make(self, address: str, conversation: int, now: float) -> bytes:
        return self._of(address, conversation, self._ms(now))

    def is_valid(self, cookie: bytes, address: str, conversation: int, now: float) -> bool:
        now_ms = self._ms(now)
        age_ms = (now_ms - int.from_bytes(cookie[:4], "little")) & MASK
        return age_ms <= VALID_MS and hmac.compare_digest(cookie, self._of(address, conversation, now_ms - age_ms))

    def _ms(self, now: float) -> int:
        return int((now - self._began_at) * 1_000)

    def _of(self, address: str, conversation: int, made_ms: int) -> bytes:
        digest = blake2s(f"{made_ms} {conversation} {address}".encode(), key=self._key, digest_size=COOKIE_BYTES - 4).digest()
        return (made_ms & MASK).to_bytes(4, "little") + digest
