"""How a store appends to another one: its dead letters, their retry, and `forward`.

A store takes the source of a message from the proven caller. Only from another store of its own node does it take the source
that the message names. A program may have the client id of a store, so stores know each other by a secret of their process.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Collection, Sequence
from math import inf
from typing import Final

from msgspec.structs import replace

from majula.api.sdk.client import Client
from majula.api.sdk.incoming import IncomingCall
from majula.errors import InvalidRequest, Unavailable
from majula.store.operations import AppendAnswer, AppendRequest, NewMessage, function_of

_HEADER: Final = "majula-store"
_SECRET: Final = secrets.token_hex(16)
_OLD_S: Final = 600.0  # for so long a store that has refused `at` gets none; its node may be upgraded at any time


class Handover:
    """The appends of one store to others.

    Args:
        own_stores: the targets that must be reached at this node, and nowhere else.
    """

    def __init__(self, node_id: str, own_stores: Collection[str]) -> None:
        self._node_id = node_id
        self._own_stores = own_stores
        self._client: Client | None = None
        self._is_old_until = -inf

    def connected(self, client: Client) -> None:
        """The store has its client."""
        self._client = client

    @property
    def client(self) -> Client:
        """The client of the store. Raises Unavailable."""
        if self._client is None:
            raise Unavailable("the store is not connected to its gateway yet", is_away=True)
        return self._client

    def source_of(self, call: IncomingCall) -> str | None:
        """The node that has made this append; None: a store of this node, whose messages name their sources."""
        if call.source_node == self._node_id and secrets.compare_digest(call.headers.get(_HEADER, "").encode(), _SECRET.encode()):
            return None
        return call.source_node

    async def append(self, store: str, messages: Sequence[NewMessage], timeout_s: float) -> None:
        """Append messages by one call, and return once the store has confirmed them. Raises MajulaError."""
        function = function_of(store, "append")
        if store in self._own_stores:
            request = AppendRequest(list(messages))
            await self.client.call(function, request, timeout_s=timeout_s, node=self._node_id, headers={_HEADER: _SECRET})
            return
        clock = asyncio.get_running_loop().time
        is_old = clock() < self._is_old_until
        request = AppendRequest([replace(message, source_node="", at=None if is_old else message.at) for message in messages])
        try:
            await self.client.call(function, request, timeout_s=timeout_s, type=AppendAnswer)
        except InvalidRequest as error:
            # A store before 0.7.0 takes the same values, without the spelling of their numbers.
            if "unknown field `json_text`" in error.message and any(message.json_text for message in messages):
                await self.append(store, [message.without_json_text() for message in messages], timeout_s)
                return
            # A store of 0.2.0 or 0.3.0 names the field that it does not know only in msgspec's text.
            if is_old or "unknown field `at`" not in error.message:
                raise
            self._is_old_until = clock() + _OLD_S
            await self.append(store, messages, timeout_s)
