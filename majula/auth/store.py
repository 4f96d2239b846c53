"""Tokens and the audit on disk. All functions block: call them in a thread.

    <data_dir>/auth/            0700
        tokens.json             0600, replaced atomically
        audit.jsonl             0600, appended to; audit.1.jsonl .. audit.3.jsonl are older
        *.bak                   their copies

Open a `TokenStore` only with the lock of the data directory: in the config actor of the running node, or in a command while the
node is stopped.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import pairwise
from pathlib import Path

from majula.auth import audit
from majula.auth.operations import REVOKE, AuditAnswer, AuditEntry, AuditRequest
from majula.auth.registry import (
    AuditNote,
    Change,
    ChangeResult,
    MarkUsed,
    RandomBytes,
    Revoke,
    TokenRegistry,
    decode_registry,
    encode_registry,
)
from majula.auth.withdrawal import started_elsewhere, stored_by
from majula.datadir import append_log, copy_of, cut_log, load_file, open_log, replace_stored_file
from majula.errors import ConfigError, InvalidRequest, MajulaError, NotFound, Unavailable
from majula.storage import not_stored, read_file, sync_directory, write_file
from majula.system.files import make_private_folder
from majula.system.files import replace as replace_file

# The time of the last use of tokens is written with the next change, or after this time.
USES_WRITTEN_S = 300.0


class AuditFiles:
    """The audit in a directory. Opening it removes an incomplete last line.

    Args:
        directory: it must exist before the first `append`.
        file_bytes: size at which a new file begins.
        files: number of files that are kept, at least 3. The oldest has no routine entries.
    """

    def __init__(self, directory: Path, *, file_bytes: int = audit.FILE_BYTES, files: int = audit.FILES) -> None:
        self._file_bytes = file_bytes
        self._paths = [directory / (f"audit.{n}.jsonl" if n else "audit.jsonl") for n in range(files)]
        self._number = 0
        open_log(self._paths[0])
        self._end = self._former_end = audit.whole_bytes(read_file(self._paths[0]))
        self._cut()
        for path in self._paths:
            if number := audit.last_number(read_file(path)):
                self._number = number
                break

    @property
    def number(self) -> int:
        """The number of the newest entry; 0: none."""
        return self._number

    def append(self, notes: Iterable[AuditNote], wall: float) -> list[AuditEntry]:
        """Append entries. They are on disk when this returns.

        Raises:
            OSError: nothing was appended.
        """
        entries = [
            audit.make_entry(number, note.at or wall, note.who, note.what, note.detail)
            for number, note in enumerate(notes, self._number + 1)
        ]
        if not entries:
            return entries
        self._cut()
        if self._end >= self._file_bytes:
            self._rotate()
        data = audit.encode_lines(entries)
        append_log(self._paths[0], data)
        self._former_end = self._end
        self._end = self._end + len(data)
        self._number = entries[-1].number
        return entries

    def take_back(self, entries: Sequence[AuditEntry]) -> None:
        """Remove the entries of the last `append`, because their change could not be stored.

        Raises:
            OSError: the next `append` removes them.
        """
        if entries:
            self._end = self._former_end
            self._number -= len(entries)
        self._cut()

    def read(self, *, before: int = 0, limit: int = 100) -> list[AuditEntry]:
        """The newest entries with numbers below `before` (0: any), the newest first, at most `limit`."""
        found: list[AuditEntry] = []
        for path in self._paths:
            if len(found) >= limit:
                break
            found += audit.newest(read_file(path), before=before, limit=limit - len(found))
            if found:
                before = found[-1].number  # after a crash in `_rotate`, two files have the same entries
        return found

    def stored_by(self, who: str) -> list[str]:
        """What this caller has stored, or started at other nodes, as far as the files reach back. Raises OSError."""
        entries = [entry for path in reversed(self._paths) for entry in audit.about_stored(read_file(path))]
        return [*stored_by(who, entries), *started_elsewhere(who, entries)]

    def _cut(self) -> None:
        """Truncate the file after the last valid entry. This works on a full disk too."""
        cut_log(self._paths[0], self._end)

    def _rotate(self) -> None:
        *complete, oldest = self._paths
        kept = audit.without_routine(read_file(oldest) + read_file(complete[-1]), self._file_bytes)
        if kept:  # an empty file counts as damaged
            write_file(oldest, kept)
            write_file(copy_of(oldest), kept)
        for newer, older in reversed(list(pairwise(complete))):
            for source, target in ((copy_of(newer), copy_of(older)), (newer, older)):
                if source.exists():
                    replace_file(source, target)
        self._end = self._former_end = 0
        sync_directory(self._paths[0].parent)


class TokenStore:
    """Tokens and audit of one data directory. `registry` always has the state on disk.

    Args:
        data_dir: the node's data directory. The first change creates the files.
        random: `secrets.token_bytes`.
    Raises:
        ConfigError: a file is damaged or cannot be read. The node must not continue without it: all clients would be locked out,
            or revoked tokens would be valid again.
    """

    def __init__(self, data_dir: Path, random: RandomBytes) -> None:
        self.directory = data_dir / "auth"
        self._path = self.directory / "tokens.json"
        self._random = random
        self._has_new_uses = False
        self._saved_at = 0.0
        damage: list[str] = []
        try:
            self.registry = load_file(self._path, decode_registry, on_copy=damage.append) or TokenRegistry()
            self._audit = AuditFiles(self.directory)
            if damage:
                self._repeat_revocations()
        except OSError as error:
            raise ConfigError(f"{error.filename or self.directory} cannot be read: {error.strerror}") from error

    def commit(self, changes: Sequence[Change], wall: float, *, stepped_s: float = 0.0) -> list[ChangeResult | MajulaError]:
        """Apply changes in order, and store them together. Returns the result of each; one with an error had no effect.

        Args:
            wall: seconds since 1970.
            stepped_s: how far that clock has stepped forward while the node ran. The step may be wrong, so it deletes no token.
        Raises:
            OSError: the directory could not be synced, so the state on disk is unknown. Open the store again.
        """
        draft = self.registry.copy()
        results: list[ChangeResult | MajulaError] = []
        for change in changes:
            try:
                results.append(draft.apply(change, wall, self._random))
            except MajulaError as error:
                results.append(error)
        notes = [result.audit_note for result in results if isinstance(result, ChangeResult) and result.audit_note is not None]
        self._has_new_uses = self._has_new_uses or any(isinstance(change, MarkUsed) and change.at for change in changes)
        if not notes and not (self._has_new_uses and wall - self._saved_at >= USES_WRITTEN_S):
            self.registry = draft  # only the times of last uses differ
            return results
        draft.forget(wall - stepped_s)
        try:
            self._store(draft, notes, wall)
        except _NotStored as failure:
            return [self._refused(change, wall, failure.error) for change in changes]
        self.registry = draft
        self._has_new_uses = False
        self._saved_at = wall
        return results

    def note(self, notes: Sequence[AuditNote], wall: float) -> None:
        """Write entries about changes of other parts to the audit.

        Raises:
            DiskFull, Unavailable: nothing was written.
        """
        try:
            self._make_directory()
            self._audit.append(notes, wall)
        except OSError as error:
            with suppress(OSError):  # the next `append` removes them
                self._audit.take_back(())
            raise not_stored(error) from error

    def audited(self, request: AuditRequest) -> AuditAnswer:
        """A page of the audit.

        Raises:
            InvalidRequest: a negative number. Unavailable: it cannot be read.
        """
        if request.before < 0 or request.limit < 0:
            raise InvalidRequest("before and limit are 0 or more")
        try:
            found = self._audit.read(before=request.before, limit=min(request.limit, audit.MAX_ENTRIES))
        except OSError as error:
            raise Unavailable(f"the audit cannot be read: {error.strerror}") from error
        return AuditAnswer(entries=tuple(found))

    def left_by(self, who: str, wall: float) -> tuple[str, ...]:
        """What stays when the token with this id is revoked: `AuditFiles.stored_by`, and the valid tokens it has created."""
        made = [f"token {one.id}" for one in self.registry if one.created_by == who and one.state(wall) in ("active", "used")]
        try:
            return *self._audit.stored_by(who), *made
        except OSError as error:
            return *made, f"perhaps more, as the audit cannot be read: {error.strerror}"

    def close(self, wall: float) -> None:
        """Write the times of the last uses. If that fails, they are a few minutes old at the next start."""
        if self._has_new_uses:
            try:
                self._store(self.registry, (), wall)
            except _NotStored:
                return
            self._has_new_uses = False

    def _repeat_revocations(self) -> None:
        """The tokens are those of the file's copy. Somebody may have put an old one there, and the audit shows what it lacks."""
        for entry in self._audit.read(limit=sys.maxsize):
            if entry.what == REVOKE.name:
                with suppress(NotFound):  # it is forgotten
                    revocation = Revoke(entry.detail["token"], entry.who)
                    self.registry.apply(revocation, datetime.fromisoformat(entry.at).timestamp(), self._random)

    def _refused(self, change: Change, wall: float, error: MajulaError) -> ChangeResult | MajulaError:
        """The result of a change that could not be stored: its own error if it is invalid, else `error`."""
        try:
            result = self.registry.copy().apply(change, wall, self._random)
        except MajulaError as own:
            return own
        return result if result.audit_note is None else error

    def _store(self, registry: TokenRegistry, notes: Sequence[AuditNote], wall: float) -> None:
        """Write the audit first, then the tokens, so that no change lacks its entry. After a crash in between, the audit has an
        entry of a change that was not acknowledged and has no effect."""
        entries: list[AuditEntry] = []
        try:
            self._make_directory()
            entries = self._audit.append(notes, wall)
            replace_stored_file(self._path, encode_registry(registry))
        except OSError as error:
            with suppress(OSError):  # the next `append` removes them
                self._audit.take_back(entries)
            raise _NotStored(not_stored(error)) from error
        sync_directory(self.directory)

    def _make_directory(self) -> None:
        if not self.directory.exists():
            make_private_folder(self.directory)
            sync_directory(self.directory.parent)


class _NotStored(Exception):
    """Nothing was changed, because of `error`."""

    def __init__(self, error: MajulaError) -> None:
        super().__init__(error.message)
        self.error = error
