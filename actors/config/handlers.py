"""The operations that show or edit the configuration. Part of the config actor."""

from __future__ import annotations

import asyncio
from functools import partial

from msgspec.structs import replace

from majula.actors.config.rollout import CHANGING
from majula.actors.config.service_check import service_warning
from majula.actors.config.transactions import Transactions
from majula.actorsystem.serving import serves
from majula.config import operations
from majula.config.changes import history
from majula.config.changes.sections import Edit, apply_edit
from majula.config.channels import channels_of
from majula.config.offers import offers_of
from majula.messages.operations import Caller
from majula.operations import ConfigChangeAnswer, Operation
from majula.raft import operations as raft
from majula.raft.member_operations import CONFIGURE, DESTROY, ConfigureRequest, DestroyAnswer, DestroyRequest
from majula.store import operations as stores
from majula.tunnel import operations as tunnel


class ConfigHandlers:
    """Answers reads between two changes, and makes a transaction of each edit."""

    def __init__(self, transactions: Transactions) -> None:
        self._transactions = transactions
        self._live = transactions.live
        self._changing = transactions.changing

    @serves(operations.SHOW, bound=CHANGING)
    async def show_config(self, request: operations.ConfigShowRequest, caller: Caller) -> operations.ConfigDocument:
        async with self._changing:
            return await asyncio.to_thread(history.show_revision, self._live, request)

    @serves(operations.REVISIONS, bound=CHANGING)
    async def list_revisions(self, request: operations.RevisionsRequest, caller: Caller) -> operations.RevisionsAnswer:
        async with self._changing:
            return await asyncio.to_thread(history.list_revisions, self._live.store)

    @serves(operations.CHANNELS, bound=CHANGING)
    async def list_channels(self, request: operations.ChannelsRequest, caller: Caller) -> operations.ChannelsAnswer:
        async with self._changing:
            return channels_of(self._live.newest.config, self._live.revision)

    @serves(operations.OFFERS, bound=CHANGING)
    async def list_offers(self, request: operations.OffersRequest, caller: Caller) -> operations.OffersAnswer:
        async with self._changing:
            return offers_of(self._live.config, caller.who)

    @serves(operations.CHANGE, bound=CHANGING)
    async def change_config(self, request: operations.ConfigChangeRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(operations.CHANGE, request, caller)

    @serves(operations.ADD_CHANNEL, bound=CHANGING)
    async def add_channel(self, request: operations.ChannelAddRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(operations.ADD_CHANNEL, request, caller)

    @serves(operations.CHANGE_CHANNEL, bound=CHANGING)
    async def change_channel(self, request: operations.ChannelChangeRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(operations.CHANGE_CHANNEL, request, caller)

    @serves(operations.REMOVE_CHANNEL, bound=CHANGING)
    async def remove_channel(self, request: operations.ChannelRemoveRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(operations.REMOVE_CHANNEL, request, caller)

    @serves(tunnel.ADD, bound=CHANGING)
    async def add_tunnel(self, request: tunnel.TunnelAddRequest, caller: Caller) -> ConfigChangeAnswer:
        answer = await self._edit(tunnel.ADD, request, caller)
        rule = next((rule for rule in self._live.tunnel.rules if rule.name == request.new_name), None)
        if rule is None or request.dry_run or not request.check:
            return answer
        warning = await service_warning(self._transactions.actor, rule)
        return replace(answer, warnings=(*answer.warnings, warning)) if warning else answer

    @serves(tunnel.REMOVE, bound=CHANGING)
    async def remove_tunnel(self, request: tunnel.TunnelRemoveRequest, caller: Caller) -> ConfigChangeAnswer:
        if (answer := await self._transactions.temporary.remove(request, caller)) is not None:
            return answer
        return await self._edit(tunnel.REMOVE, request, caller)

    @serves(tunnel.EXPOSE, bound=CHANGING)
    async def expose(self, request: tunnel.ExposeRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(tunnel.EXPOSE, request, caller)

    @serves(operations.SHARE, bound=CHANGING)
    async def share(self, request: operations.ShareRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(operations.SHARE, request, caller)

    @serves(operations.ALLOW, bound=CHANGING)
    async def allow(self, request: operations.AllowRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(operations.ALLOW, request, caller)

    @serves(operations.DENY, bound=CHANGING)
    async def deny(self, request: operations.DenyRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(operations.DENY, request, caller)

    @serves(raft.JOIN, bound=CHANGING)
    async def join_raft_group(self, request: raft.JoinRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(raft.JOIN, request, caller)

    @serves(raft.LEAVE, bound=CHANGING)
    async def leave_raft_group(self, request: raft.LeaveRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(raft.LEAVE, request, caller)

    @serves(CONFIGURE, bound=CHANGING)
    async def configure_raft_group(self, request: ConfigureRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._edit(CONFIGURE, request, caller)

    @serves(DESTROY, bound=CHANGING)
    async def destroy_raft_group(self, request: DestroyRequest, caller: Caller) -> DestroyAnswer:
        from majula.actors.config.raft_groups import GroupDestroyer  # noqa: PLC0415 - few operations need SQLite

        actor = self._transactions.actor
        audit = self._transactions.tokens.write_audit
        groups = GroupDestroyer(actor, self._live, changing=self._changing, change=self._transactions.change, audit=audit)
        return await groups.destroy(request, caller.who)

    @serves(stores.REMOVE, bound=CHANGING)
    async def remove_store(self, request: stores.RemoveRequest, caller: Caller) -> stores.RemoveAnswer:
        from majula.actors.config.store_removal import StoreRemoval  # noqa: PLC0415 - it needs SQLite too

        return await StoreRemoval(self._transactions, request, caller.who).run()

    @serves(operations.ROLLBACK, bound=CHANGING)
    async def roll_back(self, request: operations.RollbackRequest, caller: Caller) -> ConfigChangeAnswer:
        change = partial(self._live.rollback, request.revision, is_dry=request.dry_run)
        return await self._transactions.change(operations.ROLLBACK, caller.who, change, is_dry=request.dry_run)

    @serves(operations.ACCEPT_FILE_LOSS, bound=CHANGING)
    async def accept_loss(self, request: operations.AcceptFileLossRequest, caller: Caller) -> operations.AcceptFileLossAnswer:
        return operations.AcceptFileLossAnswer(await self._transactions.losses.accept(request.file))

    @serves(operations.RELOAD, bound=CHANGING)
    async def reload(self, request: operations.ReloadRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._transactions.reload(caller.who, "api", is_dry=request.dry_run)

    async def _edit(self, operation: Operation, request: Edit, caller: Caller) -> ConfigChangeAnswer:
        change = partial(apply_edit, self._live, request)
        return await self._transactions.change(operation, caller.who, change, is_dry=request.dry_run)
