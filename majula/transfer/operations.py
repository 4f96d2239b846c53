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
    """A request for the operation `transfers.start`.

    direction: The direction of the copy. `upload` copies to the other node, and `download` copies from it.
    peer: The other node.
    local_path, remote_path: A file or folder. A relative path starts at the first entry of `files` of its node. A target that
        ends with `/` is a folder, in which the copy gets the name of the source.
    overwrite: Replace files that exist.
    wait_s: The seconds to wait until both nodes have agreed. A refusal within this time is the answer. A later refusal appears in
        the list of transfers.
    perms: Copy modes exactly, also to files that the target has already.
    outward_links: Let a download make symbolic links that point out of the copy. For an upload, the other node's share decides
        this.
    exclude: The patterns of files and folders to leave out, such as `*.log` or `/build/`.
    dry_run: Change nothing, and report `changes`.
    id: The id of the transfer. By default, a random one. While the node lists the transfer, the same request returns it, and a
        different request with this id is a conflict.
    """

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

    path: Its path, beginning with the name of the source.
    is_error: Whether it makes the transfer fail as `incomplete`.
    """

    path: str
    reason: str
    is_error: bool


class ChangeLine(msgspec.Struct, frozen=True):
    """One change that a dry run has found.

    path: The path, beginning with the name of the source.
    kind: One of `file`, `folder` and `link`.
    action: One of `create`, `replace` and `update`. An update changes only the mode or the time.
    size: The number of bytes to send.
    """

    path: str
    kind: str
    action: str
    size: int


class TransferLine(msgspec.Struct, frozen=True):
    """One transfer.

    state: The state of the transfer. It is `queued` while eight others run. It is `waiting` after an interruption, and then
        continues by itself.
    bytes: The bytes that are done so far, out of `total_bytes`.
    files: The files that are done so far, out of `total_files`.
    skipped: The number of files that the target had already.
    left_out: The number of things that the copy lacks.
    left_s: The seconds that remain at the present rate. It is negative if that is unknown.
    error: The reason why the transfer has failed or is waiting.
    code: The error code of that reason.
    started: The time at which the transfer started, in RFC 3339 format.
    folders: The number of folders in the copy.
    links: The number of links in the copy.
    dry_run: Whether this is a dry run, which changes nothing.
    total_changes: The number of changes that a dry run has found.
    omissions: The first 1,000 things that `left_out` counts. They are listed only for a transfer that has ended and is requested
        by its id.
    changes: The first 1,000 changes that `total_changes` counts. They are listed under the same condition as `omissions`.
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
    """A request for the operation `transfers.list`.

    peer: List only the transfers with this node. By default, all are listed.
    id: List only the transfer with this id.
    wait_s: The seconds to wait for the next change before answering. If the transfer `id` has ended, the answer comes at once.
    """

    peer: ClientName = ""
    id: ClientName = ""
    wait_s: WaitSeconds = 0.0


class TransfersAnswer(msgspec.Struct, frozen=True):
    """The transfers, the oldest first. Of those that have ended, the last 100 are kept."""

    transfers: tuple[TransferLine, ...]


class TransferCancelRequest(msgspec.Struct, frozen=True):
    """A request for the operation `transfers.cancel`.

    id: The id of the transfer.
    peer: The other node of the transfer. Only a token that is limited to some nodes needs it.
    """

    id: FunctionName
    peer: ClientName = ""


class FilesRequest(msgspec.Struct, frozen=True):
    """A request for the operation `files.list`.

    peer: The other node.
    path: A folder or file within `files` of that node. A relative path starts at the first entry. By default, the shares are
        listed.
    after: The value of `next` from the previous page.
    limit: The maximum number of entries on the page.
    """

    peer: FunctionName
    path: PathText = ""
    after: Annotated[str, msgspec.Meta(max_length=8_192, pattern=f"^([0-9a-f]{{2}})*{END}")] = ""
    limit: PageLimit = 1_000


class FileLine(msgspec.Struct, frozen=True):
    """A share, or an entry of a folder.

    name: The name of the entry, or the path of a share.
    kind: The kind of entry. `other` cannot be copied. It is a special file, or a hard link that the share does not allow.
    size: The size of a file, in bytes.
    mode: The permission bits.
    modified: The time of the last modification, in RFC 3339 format.
    target: The target of a link.
    write: Whether uploads are allowed.
    """

    name: str
    kind: Literal["share", "folder", "file", "link", "other"]
    size: int
    mode: int
    modified: str
    target: str = ""
    write: bool = False


class FilesAnswer(msgspec.Struct, frozen=True):
    """The shares in the order of `files`, or the contents of a folder, ordered by name.

    next: The value for `after` that gets the next page. It is empty on the last page.
    """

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
