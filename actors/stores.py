"""The role `stores`: it answers `stores.list` by asking each store of the node."""

from __future__ import annotations

import asyncio
from typing import Final

import msgspec

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.errors import NotNow
from majula.messages.operations import Caller
from majula.messages.store import DescribeStore, StoreDescribed
from majula.store.operations import LIST, StoreLine, StoresAnswer, StoresRequest
from majula.store.settings import CatalogSettings, StoreSettings

_ANSWER_S: Final = 5.0


class StoreCatalogActor(MajulaActor):
    """Role `stores`."""

    config_type = CatalogSettings

    async def on_start(self, config: CatalogSettings) -> None:
        self._stores = config.stores

    def on_settings(self, config: CatalogSettings) -> None:
        self._stores = config.stores

    @serves(LIST, bound=Bound(32, "too many requests for the list of stores are under way"))
    async def list_stores(self, request: StoresRequest, caller: Caller) -> StoresAnswer:
        return StoresAnswer(tuple(await asyncio.gather(*map(self._line_of, self._stores))))

    async def _line_of(self, store: StoreSettings) -> StoreLine:
        try:
            response = await self.ask(roles.STORES + store.name, DescribeStore, StoreDescribed, _ANSWER_S)
        except NotNow as error:
            problem = error.message
            return StoreLine(store.name, store.kind, store.engine, max_bytes=store.max_bytes, problem=problem, local=store.local)
        return msgspec.msgpack.decode(response.line, type=StoreLine)
