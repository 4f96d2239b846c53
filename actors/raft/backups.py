"""This part of the Raft actor answers `raft.backup`.

A client reads a backup in pages. Its first request takes a snapshot of the keys, and its further requests name that snapshot by
a number, so all pages show the same revision.
"""

from __future__ import annotations

import secrets
from collections import OrderedDict
from typing import NamedTuple

from majula.actors.raft.member import RaftMember
from majula.actorsystem.serving import Later
from majula.errors import MajulaError, NotFound
from majula.raft import requests
from majula.raft.operations import BackupAnswer, BackupRequest
from majula.raft.state import Snapshot

_MAX_BACKUPS = 4
# A snapshot is kept for this time after its last use.
_IDLE_TIMEOUT_S = 60.0


class _Backup(NamedTuple):
    snapshot: Snapshot
    used_at: float


class RaftBackups:
    """The snapshots that clients are reading."""

    def __init__(self) -> None:
        self.running: OrderedDict[int, _Backup] = OrderedDict()
        """The backups by their numbers. The least recently used one comes first."""

    def begin(self, member: RaftMember, now: float) -> Later[BackupAnswer]:
        """Take a snapshot as soon as the member may serve a read, and answer with its first page."""
        later: Later[BackupAnswer] = Later()

        def take_snapshot(error: MajulaError | None) -> None:
            if error is not None:
                later.answer(error)
                return
            if len(self.running) >= _MAX_BACKUPS:
                self.running.popitem(last=False)
            number = 1 + secrets.randbits(52)  # In a request, 0 asks for a new backup.
            snapshot = member.state.copy()
            self.running[number] = _Backup(snapshot, used_at=now)
            later.answer(requests.backup(snapshot, number, position=0))

        member.read(take_snapshot)
        return later

    def read_page(self, request: BackupRequest, now: float) -> BackupAnswer:
        """Return a further page. Raise NotFound if the snapshot has been dropped."""
        backup = self.running.pop(request.copy, None)
        if backup is None:
            raise NotFound("this copy is not kept any more: begin again", copy=request.copy)
        self.running[request.copy] = _Backup(backup.snapshot, used_at=now)
        return requests.backup(backup.snapshot, request.copy, request.position)

    def drop_idle(self, now: float) -> None:
        while self.running:
            oldest = next(iter(self.running.values()))
            if now <= oldest.used_at + _IDLE_TIMEOUT_S:
                return
            self.running.popitem(last=False)

    def drop_all(self) -> None:
        self.running.clear()
