"""Announces the address of the public node as the authority, or follows it as a member. Part of the identity actor.

A member changes its file only after the public node has proven itself at the new address. That change restarts this actor, and
the successor finds the address in the file and confirms it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from majula.actors.identity.probe import why_unreachable
from majula.actors.identity.removals import Removals, RowChanges
from majula.actors.io.late_write import LateWrite
from majula.actors.io.node_requests import NodeRequests
from majula.actorsystem.actor import MajulaActor
from majula.config import operations as config
from majula.config.moving import canonical, following
from majula.datadir import store_file
from majula.errors import ConfigError, Conflict, DiskFull, MajulaError
from majula.identity.address_operations import AnnounceAnswer, AnnounceRequest, MemberAddress
from majula.identity.addresses import REASON_CHARACTERS, AddressBook, AddressExchange, Notice, Progress
from majula.identity.files import ADDRESS
from majula.identity.keys import NodeKeys
from majula.identity.settings import IdentityRoleSettings
from majula.identity.trust import Trust
from majula.signaling.forward_proxy import RefusedPassword
from majula.storage import not_stored, reason_of

# Pauses between a member's attempts. They double: a DNS record or a firewall rule may come in a minute, or never.
_FIRST_PAUSE_S: Final = 0.5
_MAX_PAUSE_S: Final = 60.0
_LISTED: Final = 1_000


class Addresses:
    """The address of the public node, at one node.

    Args:
        book: the address book as it was read from the disk.
        authority: its keys; None: this node is not the authority.
        removals: they share their table with the notices.
    """

    def __init__(
        self,
        actor: MajulaActor,
        settings: IdentityRoleSettings,
        book: AddressBook,
        *,
        authority: NodeKeys | None,
        trust: Trust,
        removals: Removals,
        requests: NodeRequests,
    ) -> None:
        self._actor = actor
        self._book = book
        self._authority = authority
        self._trust = trust
        self._removals = removals
        self._requests = requests
        self._address = settings.public_address and canonical(settings.public_address)
        self._served = tuple(dict.fromkeys(map(canonical, settings.former_addresses)))
        self._data_dir = Path(settings.data_dir)
        self._password = RefusedPassword()
        self._exchange = AddressExchange(book)
        self._on_disk = book.encode()
        self._disk = LateWrite(actor, self._store, name="identity.address")
        self._has_notice = asyncio.Event()
        self._listeners: set[Callable[[], None]] = set()
        removals.listeners.append(self._rows_changed)
        self._step()
        if authority is None:
            actor.spawn(self._keep_following(), name="identity.following")

    def problem(self) -> str:
        """Why this node does not use the announced address; empty: it does, or its owner has decided."""
        notice = self._book.notice
        progress = self._exchange.progress
        if notice is None:
            return ""
        if self._authority is not None and self._address not in ("", notice.address):
            return (
                f"the members were told {notice.address}, but the file has {self._address}, as after a restore:"
                " run `majula up --public` with the right one"
            )
        if progress.state in ("unreachable", "unstored") and self._book.in_file != notice.address:
            return f"{notice.node} has moved to {notice.address}, but this node keeps the former address: {progress.reason}"
        return ""

    def _rows_changed(self, changes: RowChanges) -> None:
        before = self._book.notice
        self._exchange.receive(changes)
        if self._book.notice != before:
            self._step()
        for listener in self._listeners:
            listener()

    def _step(self) -> None:
        """Act on the highest notice."""
        if self._authority is not None and self._address and self._book.is_news(self._address):
            self._book.sign(self._authority, self._actor.node_id, self._address, self._served)
        if self._book.encode() != self._on_disk:
            self._disk.begin()
        self._has_notice.set()
        self._removals.publish_also("addresses", self._exchange.rows())

    async def _store(self) -> None:
        content = self._book.encode()
        if content == self._on_disk:
            return
        try:
            await asyncio.to_thread(store_file, self._data_dir / ADDRESS, content)
        except OSError as error:
            raise not_stored(error) from error
        self._on_disk = content

    # --- the authority

    async def announce(self, request: AnnounceRequest, members: Collection[str]) -> AnnounceAnswer:
        """Sign a new notice, so that every member looks again, and wait for their answers.

        Raises:
            Conflict: this node has no address to announce. DiskFull, Unavailable: the notice is not stored here.
        """
        if self._authority is None or not self._address:
            raise Conflict("only an authority with the section `public` has an address to announce", reason="not_authority")
        self._book.sign(self._authority, self._actor.node_id, self._address, self._served)
        self._step()
        if (failure := await self._disk.wait()) is not None:
            problem = f"{self._address} is announced, but that is not on disk yet: {reason_of(failure)}. Then repeat the command"
            raise type(failure)(problem, **failure.detail)
        if not self._book.has_moved:
            return AnnounceAnswer(self._address)
        answers = await self._collect(set(request.awaited).intersection(members), request.wait_s)
        for node in {*members, *self._removals.reachable} - {self._actor.node_id, *answers}:
            answers[node] = MemberAddress(node, "silent" if node in self._removals.reachable else "offline")
        lines = sorted(answers.values(), key=lambda line: (line.state == "moved", line.node))
        return AnnounceAnswer(self._address, tuple(lines[:_LISTED]), len(lines))

    async def _collect(self, awaited: set[str], wait_s: float) -> dict[str, MemberAddress]:
        """Wait for the answers of the members.

        A member that follows is unreachable for a moment, so each one that was reachable stays awaited.
        """
        answers: dict[str, MemberAddress] = {}
        has_news = asyncio.Event()
        self._listeners.add(has_news.set)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    while True:
                        answers |= self._answers()
                        awaited |= self._removals.reachable.keys()
                        if awaited - {self._actor.node_id} <= answers.keys():
                            break
                        has_news.clear()
                        await has_news.wait()
        finally:
            self._listeners.discard(has_news.set)
        return answers

    def _answers(self) -> dict[str, MemberAddress]:
        assert self._book.notice is not None
        found = {node: MemberAddress(node, "too_old") for node in self._exchange.too_old()}
        for node, progress in self._exchange.answers(self._book.notice).items():
            found[node] = MemberAddress(node, progress.state, progress.reason)
        return found

    # --- a member

    async def _keep_following(self) -> None:
        pause_s = _FIRST_PAUSE_S
        while True:
            self._has_notice.clear()
            notice = self._book.notice
            is_done = notice is None or await self._try_to_follow(notice)
            try:
                async with asyncio.timeout(None if is_done else pause_s):
                    await self._has_notice.wait()
            except TimeoutError:
                pause_s = min(2 * pause_s, _MAX_PAUSE_S)
            else:
                pause_s = _FIRST_PAUSE_S

    async def _try_to_follow(self, notice: Notice) -> bool:
        """Publish the result of one attempt. Returns whether no further one is needed."""
        try:
            progress = await self._follow(notice)
        except ConfigError as error:
            progress = Progress(state="unstored", reason="; ".join(error.problems) or error.message)
        except (Conflict, DiskFull) as error:
            if "revision" in error.detail:  # another change came first
                return False
            progress = Progress(state="unstored", reason=reason_of(error))
        except MajulaError:  # a role of this node is starting
            return False
        if progress is None:
            return False
        self._exchange.progress = replace(progress, notice=notice.signature, reason=progress.reason[:REASON_CHARACTERS])
        self._removals.publish_also("addresses", self._exchange.rows())
        self._actor.findings_changed()
        return progress.state in ("moved", "own")

    async def _follow(self, notice: Notice) -> Progress | None:
        """Try to use the announced address. None: look again, as the file or the notice has changed."""
        replaced = self._book.replaced()
        shown: config.ConfigDocument = await self._requests.ask("", config.SHOW, config.ConfigShowRequest(defaults=True))
        needed = following(shown.document, notice.address, replaced)
        if needed.change:
            if reason := await self._probe(notice, needed.left_link):
                return Progress(state="unreachable", reason=reason)
            if self._book.notice == notice:
                await self._requests.ask("", config.CHANGE, config.ConfigChangeRequest(needed.change, revision=shown.revision))
            return None
        # The file counts, and it may have an edit that the node has refused or not read yet.
        edits = await self._requests.ask("", config.RELOAD, config.ReloadRequest(dry_run=True))
        if any(item.path.startswith(("channels", "signaling_server")) for item in edits.items):
            return None
        if needed.is_used:
            self._book.in_file = notice.address
        if (failure := await self._disk.wait()) is not None:
            return Progress(state="unstored", reason=reason_of(failure))
        if needed.own or not needed.is_used:
            return Progress(state="own", reason=" and ".join(needed.own))
        return Progress(state="moved")

    async def _probe(self, notice: Notice, left_link: str) -> str:
        """Run `why_unreachable` for a notice.

        A further notice ends it with an empty result: the authority awaits the answer to that one.
        """
        probing = asyncio.create_task(why_unreachable(notice, self._trust, left_link, self._data_dir, self._password))

        def end_if_outdated() -> None:
            if self._book.notice != notice:
                probing.cancel()

        self._listeners.add(end_if_outdated)
        try:
            end_if_outdated()
            await asyncio.wait([probing])
        finally:
            self._listeners.discard(end_if_outdated)
            probing.cancel()
        return "" if probing.cancelled() else probing.result()
