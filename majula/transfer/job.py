"""A transfer at the node that was asked for it: what is stored, which paths it may name, what follows from a failed attempt."""

from __future__ import annotations

from posixpath import basename, normpath
from typing import Final

from msgspec import Struct, convert, field
from msgspec.structs import asdict, replace

from majula.errors import ConnectionLost, DiskFull, Incomplete, InvalidRequest, MajulaError, Overloaded
from majula.operations import rfc3339
from majula.system.folders import is_absolute, with_slashes
from majula.transfer.operations import FINAL, ChangeLine, OmissionLine, State, TransferLine, TransferStartRequest
from majula.transfer.protocol import Options, Progress, SourceChanged, WrongDigest
from majula.transfer.settings import Place, TransferSettings

_CHANGES: Final = 1
_WRONG_DIGESTS: Final = 3
_NAMED_CHARACTERS: Final = 1_000  # of an error, which stands in each list and in the audit


class Job(Struct):
    """The file `transfers/KEY.json` of the data directory."""

    id: str
    request: TransferStartRequest
    who: str
    """The caller that has asked for the transfer, as in `Caller`."""
    started: float
    """When the transfer started, in seconds since 1970."""
    state: State = "queued"
    progress: Progress = field(default_factory=Progress)
    """The progress of the last attempt that was agreed on."""
    bytes_per_s: float = 0.0
    error: str = ""
    code: str = ""
    changes: int = 0
    """How often the source has changed so far."""
    wrong_digests: int = 0
    """How often the block that `wrong_block` names has had a wrong digest."""
    wrong_block: str = ""
    version: int = 1
    random_key: str = ""
    """The random value of `key`; empty: the id is the key."""

    @property
    def key(self) -> str:
        """The job's name on the disk and towards the other node. An id that a client chose may be any text, and may recur."""
        return self.random_key or self.id

    @property
    def options(self) -> Options:
        given = self.request
        outward_links = given.outward_links and given.direction == "download"
        return Options(perms=given.perms, outward_links=outward_links, exclude=given.exclude, dry_run=given.dry_run)

    def is_repeated_by(self, request: TransferStartRequest) -> bool:
        return replace(request, id="", wait_s=0.0) == replace(self.request, id="", wait_s=0.0)

    def competes_with(self, other: Job) -> bool:
        """Whether both would write one target."""
        return self.destination == other.destination and not (self.request.dry_run or other.request.dry_run)

    @property
    def has_ended(self) -> bool:
        return self.state in FINAL

    @property
    def waits_for_room(self) -> bool:
        """Whether a full disk holds it up. Other causes are the state of a node, or pass by themselves."""
        return self.state == "waiting" and self.code == DiskFull.code

    @property
    def destination(self) -> tuple[str, str, str]:
        """Node, path and the source's name. If they are equal, two transfers have one target, be the path a folder or not."""
        local = normpath(with_slashes(self.request.local_path))
        remote = normpath(self.request.remote_path)
        if self.request.direction == "upload":
            return self.request.peer, remote, basename(local)
        return "", local, basename(remote)

    def may_name_any_path(self, own_uid: int) -> bool:
        """Whether the local path may lie outside `files`.

        The node's own user and root, on its Unix socket, may name any absolute path. Others are limited to `files`.
        """
        return self._is_of_own_user(own_uid) and is_absolute(self.request.local_path)

    def _is_of_own_user(self, own_uid: int) -> bool:
        return self.who in (f"uid:{own_uid}", "uid:0")

    def shared_place(self, settings: TransferSettings, own_uid: int) -> Place:
        """The local path within `files`. Raises InvalidRequest if they do not allow it, or the links that the request allows."""
        node = self.who.removeprefix("node:") if self.who.startswith("node:") else ""
        place = settings.place(self.request.local_path, node=node, is_target=self.request.direction == "download")
        if self.options.outward_links and not place.outward_links and not self._is_of_own_user(own_uid):
            raise InvalidRequest(
                f"the path has no outward_links: true in `files` of node {settings.node_id}: {self.request.local_path};"
                " set it there, or download without outward_links"
            )
        return place

    def enter(self, state: State, error: MajulaError | None = None) -> None:
        self.state = state
        self.bytes_per_s = 0.0
        self.error = error.message if error else ""
        self.code = error.code if error else ""

    def attempt_finished(self) -> None:
        """The state becomes `done`, or `failed` if the copy lacks something: no program may take that for success."""
        if error := incomplete(self.progress, is_dry_run=self.request.dry_run):
            self.enter("failed", error)
        else:
            self.enter("done")

    def attempt_failed(self, error: MajulaError) -> None:
        """The state becomes `waiting` or `failed`."""
        if isinstance(error, SourceChanged):
            self.changes += 1
            goes_on = self.changes <= _CHANGES
        elif isinstance(error, WrongDigest):
            self.wrong_digests = self.wrong_digests + 1 if error.block == self.wrong_block else 1
            self.wrong_block = error.block
            goes_on = self.wrong_digests <= _WRONG_DIGESTS
        else:
            goes_on = isinstance(error, ConnectionLost | Overloaded) or (isinstance(error, DiskFull) and self.progress.is_agreed)
        self.enter("waiting" if goes_on else "failed", error)

    def measure(self, moved_bytes: int, seconds: float) -> None:
        """Smooth the rate over about two seconds."""
        weight = min(1.0, seconds / 2) if self.bytes_per_s else 1.0
        self.bytes_per_s += weight * (moved_bytes / max(seconds, 1e-3) - self.bytes_per_s)

    def audit_detail(self) -> dict[str, str]:
        """What names this transfer in the audit."""
        given = self.request
        return {
            "id": self.id,
            "direction": given.direction,
            "peer": given.peer,
            "path": given.local_path,
            "remote_path": given.remote_path,
            **({"peer_id": self.random_key} if self.random_key else {}),
        }

    def line(self, *, has_names: bool = True) -> TransferLine:
        """The transfer as clients see it.

        has_names: include the omissions and changes, once it has ended. A list of all transfers would be too long with them.
        """
        request = self.request
        progress = self.progress
        named = progress if has_names and self.has_ended else Progress()
        return TransferLine(
            id=self.id,
            direction=request.direction,
            peer=request.peer,
            local_path=request.local_path,
            remote_path=request.remote_path,
            state=self.state,
            bytes=progress.bytes,
            total_bytes=progress.total_bytes,
            files=progress.files,
            total_files=progress.total_files,
            skipped=progress.skipped,
            left_out=progress.left_out,
            bytes_per_s=round(self.bytes_per_s, 0),
            left_s=round((progress.total_bytes - progress.bytes) / self.bytes_per_s, 1) if self.bytes_per_s >= 1 else -1.0,
            error=self.error,
            code=self.code,
            started=rfc3339(self.started),
            folders=progress.folders,
            links=progress.links,
            omissions=convert(named.omissions, tuple[OmissionLine, ...], from_attributes=True),
            dry_run=request.dry_run,
            total_changes=progress.total_changes,
            changes=convert(named.changes, tuple[ChangeLine, ...], from_attributes=True),
        )


def incomplete(progress: Progress, *, is_dry_run: bool = False) -> Incomplete | None:
    """The error of an attempt that has come to its end, if it has one. It names as many omissions as fit."""
    if not progress.errors:
        return None
    named: list[str] = []
    room = _NAMED_CHARACTERS
    for text in (f"{one.path} ({one.reason})" for one in progress.omissions if one.is_error):
        room -= len(text)
        if room < 0:
            break
        named.append(text)
    if rest := progress.errors - len(named):
        named.append(f"{rest:,} more, which the transfer's `omissions` name")
    verb = "would be" if is_dry_run else "is"
    return Incomplete(f"the copy {verb} incomplete; left out: {'; '.join(named)}")


def options_in_audit(options: Options | None) -> dict[str, object]:
    """The options that are set, for the audit."""
    return {name: value for name, value in asdict(options or Options()).items() if value}
