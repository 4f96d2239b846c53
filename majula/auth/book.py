"""The table `tokens`, and a gateway's copy of it, which decides about each connection.

The key is the digest of the token. The table contains all tokens with which a session can be open. Revoked tokens, and those
expired for longer than the leeway, have no entry, and gateways close their sessions. A used single-use token keeps its entry,
because its session continues. A declared token may get other scopes; if it loses a right, gateways close its sessions too.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec

from majula.auth.grants import Grants, grants_of
from majula.auth.scopes import EVERYTHING, covers, includes
from majula.auth.tokens import TokenIndex
from majula.errors import Unauthorized

TOKENS = "tokens"
"""Name of the table. The config actor publishes it to the gateways."""

LEEWAY_S = 60.0
"""Tolerance for expiry, because the wall clocks of machines differ."""

RANDOM_CHARACTERS = 12
"""Hexadecimal digits of a client id that the gateway makes."""


class TokenEntry(msgspec.Struct, frozen=True, array_like=True):
    """One token in the table. Fields as in `operations.TokenLine`.

    expires_at: wall clock; 0: never. used_by: the claimant that has used a single-use token; empty: not used.
    """

    id: str
    scopes: tuple[str, ...]
    clients: tuple[str, ...]
    expires_at: float = 0.0
    single_use: bool = False
    used_by: str = ""
    messages_per_s: float = 0.0
    bytes_per_s: float = 0.0

    @property
    def grants(self) -> Grants:
        """The permissions of its sessions. Equal scopes share one object."""
        return grants_of(self.scopes)

    def is_over(self, wall: float) -> bool:
        """Whether it has expired, with the leeway."""
        return 0 < self.expires_at <= wall - LEEWAY_S

    def continues(self, former: TokenEntry) -> bool:
        """Whether the sessions of an earlier entry may go on: it is the same token, and has lost no right."""
        return self.id == former.id and (self.scopes == former.scopes or includes(self.scopes, former.scopes))

    def admits(self, client_id: str) -> bool:
        """Whether its sessions may use this client id."""
        if EVERYTHING in self.clients:
            return True
        name = tuple(client_id.split("."))
        return any(covers(tuple(pattern.split(".")), name, pattern=False) for pattern in self.clients)


encode_entry = msgspec.msgpack.Encoder().encode
decode_entry = msgspec.msgpack.Decoder(TokenEntry).decode


class Turned(NamedTuple):
    """The tokens that a change of the table concerns, by id. ended: removed and narrowed ones. changed: new and changed ones."""

    ended: tuple[str, ...]
    changed: tuple[str, ...]


class TokenBook:
    """A gateway's copy of the table. The gateway keeps using it while the config actor is down."""

    def __init__(self) -> None:
        self._index = TokenIndex[TokenEntry]()
        self._entries: dict[str, TokenEntry] = {}  # by digest
        self._by_id: dict[str, TokenEntry] = {}

    def update(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> Turned:
        """Apply a change of the table, from `tables.Changed`."""
        ended = []
        changed = []
        for digest in removed:
            former = self._entries.pop(digest, None)
            if former is not None:
                self._index.remove(digest)
                del self._by_id[former.id]
                ended.append(former.id)
        for digest, value in entries.items():
            entry = decode_entry(value)
            former = self._entries.get(digest)
            if former != entry:
                changed.append(entry.id)
            if former is not None and not entry.continues(former):
                del self._by_id[former.id]
                ended.append(former.id)
            self._entries[digest] = self._by_id[entry.id] = entry
            self._index.put(digest, entry)
        return Turned(tuple(ended), tuple(changed))

    def find(self, token: str, wall: float) -> TokenEntry:
        """The entry of a valid token. A single-use token must be spent (`messages.auth.Spend`) before it opens a session.

        Raises:
            Unauthorized: the token is invalid. The text does not show the reason, so that guessing does not help.
        """
        entry = self._index.find(token)
        if entry is None or entry.is_over(wall):
            raise Unauthorized("a valid token is needed: `Authorization: Bearer mjl_...`")
        return entry

    def get(self, token_id: str) -> TokenEntry | None:
        """The entry of a token by its id, or None."""
        return self._by_id.get(token_id)

    def has_ended(self, entry: TokenEntry) -> bool:
        """Whether a token was removed or narrowed since `find` has returned this entry."""
        present = self._by_id.get(entry.id)
        return present is None or not present.continues(entry)

    def over(self, wall: float) -> tuple[str, ...]:
        """Ids of expired tokens. Close their sessions. Call it about every 30 s."""
        return tuple(entry.id for entry in self._entries.values() if entry.is_over(wall))

    def __len__(self) -> int:
        return len(self._entries)
