"""Declare the operations on file transfers."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from majula import roles
from majula.errors import Conflict, DiskFull, Incomplete, LimitReached, MajulaError, NoSuchNode, NotBuilt, NotFound, from_code
from majula.operations import END, ClientName, FunctionName, Operation

PathText = Annotated[str, msgspec.Meta(max_length=4_096)]
WaitSeconds = Annotated[float, msgspec.Meta(ge=0, le=60)]
Patterns = Annotated[tuple[Annotated[str, msgspec.Meta(min_length=1, max_length=1_024)], ...], msgspec.Meta(max_length=256)]
PageLimit = Annotated[int, msgspec.Meta(ge=1, le=10_000)]

Direction = Literal["upload", "download"]
State = Literal["queued", "running", "waiting", "done", "failed", "cancelled"]

FINAL: tuple[State, ...] = ("done", "failed", "cancelled")

NO_TIMES = "the target does not keep modification times"
"""How the reason of that omission begins. A transfer has at most one, and it is no error."""


class TransferStartRequest(msgspec.Struct, frozen=True):
    """A request for the operation `transfers.start`. direction: `upload` copies to the other node. peer: the other node.
    local_path, remote_path: a file or folder; relative to the first entry of `files` of that node. A target that ends with `/` is
    the folder in which the copy gets the source's name. overwrite: replace files that exist. wait_s: how long to wait until both
    nodes have agreed, so that a refusal is the answer; later ones stand in the list. perms: copy modes exactly, also to files
    that the target has already. outward_links: a download may make symbolic links that point out of the copy; for an upload the
    other node's share decides. exclude: patterns of what is not to be copied, such as `*.log` or `/build/`. dry_run: change
    nothing, and report `changes`. id: the id of the transfer; empty: a random one. While the node lists it, the same request
    returns that transfer, and another one is a conflict."""

    direction: Direction
    peer: FunctionName
    local_path: PathText
    remote_path: PathText
    overwrite: bool = False
    wait_s: WaitSeconds = 5.0
    perms: bool = False
    outward_links: bool = False
    exclude: Patterns = ()
    dry_run: bool = False
    id: ClientName = ""


class OmissionLine(msgspec.Struct, frozen=True):
    """Something that a copy lacks.

    path: its path, from the source's name on. is_error: it makes the transfer fail as `incomplete`.
    """

    path: str
    reason: str
    is_error: bool


class ChangeLine(msgspec.Struct, frozen=True):
    """What a dry run would do. path: the path, from the source's name on. kind: `file`, `folder` or `link`. action: `create`,
    `replace`, or `update` for only mode or time. size: bytes to send."""

    path: str
    kind: str
    action: str
    size: int


class TransferLine(msgspec.Struct, frozen=True):
    """One transfer.

    state: `queued`: eight others run; `waiting`: it has broken off, and goes on by itself. bytes, files: done so far, of
    `total_bytes` and `total_files`. skipped: files that the target had already. left_out: how many things the copy lacks.
    left_s: at the present rate; negative: not known. error, code: why it has failed or is waiting. started: RFC 3339.
    folders, links: how many the copy has. dry_run: nothing is changed. total_changes: how many changes a dry run has found.
    omissions, changes: the first 1,000 of `left_out` and of `total_changes`; only for a transfer that has ended and is asked for
    by its id.
    """

    id: str
    direction: Direction
    peer: str
    local_path: str
    remote_path: str
    state: State
    bytes: int
    total_bytes: int
    files: int
    total_files: int
    skipped: int
    left_out: int
    bytes_per_s: float
    left_s: float
    error: str
    code: str
    started: str
    folders: int = 0
    links: int = 0
    omissions: tuple[OmissionLine, ...] = ()
    dry_run: bool = False
    total_changes: int = 0
    changes: tuple[ChangeLine, ...] = ()


def failure_of(line: TransferLine) -> MajulaError:
    """The error of a transfer that has failed or was cancelled."""
    omissions = {"omissions": msgspec.to_builtins(list(line.omissions))} if line.omissions else {}
    return from_code(line.code, line.error, {"id": line.id, **omissions})


class TransfersRequest(msgspec.Struct, frozen=True):
    """A request for the operation `transfers.list`. peer: only transfers with this node; empty: all. id: only this one. wait_s:
    answer at the next change, or after this time; at once if `id` has ended."""

    peer: ClientName = ""
    id: ClientName = ""
    wait_s: WaitSeconds = 0.0


class TransfersAnswer(msgspec.Struct, frozen=True):
    """The transfers, the oldest first. Of those that have ended, the last 100 are kept."""

    transfers: tuple[TransferLine, ...]


class TransferCancelRequest(msgspec.Struct, frozen=True):
    """A request for the operation `transfers.cancel`.

    id: the id of the transfer. peer: its other node; needed only by a token that is limited to some nodes.
    """

    id: FunctionName
    peer: ClientName = ""


class FilesRequest(msgspec.Struct, frozen=True):
    """A request for the operation `files.list`. peer: the other node. path: a folder or file in its `files`, relative to the
    first entry; empty: list the shares. after: `next` of the page before. limit: most lines of the page."""

    peer: FunctionName
    path: PathText = ""
    after: Annotated[str, msgspec.Meta(max_length=8_192, pattern=f"^([0-9a-f]{{2}})*{END}")] = ""
    limit: PageLimit = 1_000


class FileLine(msgspec.Struct, frozen=True):
    """A share, or an entry of a folder. name: its name, or the path of a share. kind: `other` cannot be copied: a special file,
    or a hard link that the share does not allow. size: the size of a file, in bytes. mode: the permission bits. modified: RFC
    3339. target: the target of a link. write: uploads are allowed."""

    name: str
    kind: Literal["share", "folder", "file", "link", "other"]
    size: int
    mode: int
    modified: str
    target: str = ""
    write: bool = False


class FilesAnswer(msgspec.Struct, frozen=True):
    """Shares in the order of `files`, or the contents of a folder by name. next: `after` for the next page; empty: this is the
    last."""

    files: tuple[FileLine, ...]
    next: str = ""


START = Operation(
    name="transfers.start",
    summary="Start to copy a file or folder to or from another node.",
    request=TransferStartRequest,
    example='{"direction": "upload", "peer": "b", "local_path": "/tmp/majula-a/hello.txt", "remote_path": "/tmp/majula-b/",'
    ' "overwrite": true}',
    answer=TransferLine,
    scope="file",
    scope_field="peer",
    path="/transfers",
    go_path="/upload",
    websocket="UPLOAD_FILE",
    cli="cp",
    errors=(NotFound, NoSuchNode, Conflict, DiskFull, LimitReached, Incomplete),
    role=roles.TRANSFER,
    outlasts_request=True,
)

LIST = Operation(
    name="transfers.list",
    summary="List the file transfers that this node was asked for, with their progress.",
    request=TransfersRequest,
    answer=TransfersAnswer,
    scope="file",
    scope_field="peer",
    method="GET",
    sdk="transfers",
    cli="transfers list",
    errors=(NotFound,),
    role=roles.TRANSFER,
    idle=TransfersAnswer(()),
)

CANCEL = Operation(
    name="transfers.cancel",
    summary="Cancel a file transfer, and remove its partial files.",
    request=TransferCancelRequest,
    example='{"id": "ID"}',
    answer=TransferLine,
    scope="file",
    scope_field="peer",
    path="/transfers/{id}",
    method="DELETE",
    sdk="cancel_transfer",
    cli="transfers cancel",
    errors=(NotFound,),
    role=roles.TRANSFER,
)

FILES = Operation(
    name="files.list",
    summary="List the folders that another node shares with this one, or the contents of one.",
    request=FilesRequest,
    example='{"peer": "b"}',
    answer=FilesAnswer,
    scope="file",
    scope_field="peer",
    method="GET",
    sdk="list_files",
    cli="ls",
    errors=(NotFound, NoSuchNode, NotBuilt),
    role=roles.TRANSFER,
)

OPERATIONS = (START, LIST, CANCEL, FILES)
