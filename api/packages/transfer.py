"""UPLOAD_FILE and DOWNLOAD_FILE of the Go API, as requests.

{"method": "UPLOAD_FILE", "args": {"remote_node": "b", "local_path": "film.mkv", "remote_path": "films/"}, "id": 7}
{"method": "ACK", "id": 7, "result": {"status": "upload dispatched", "transfer_id": "5f0c...", ...}}
"""

from __future__ import annotations

import msgspec

from majula.api.packages.package import ABSENT, Package, check_args
from majula.operations import ClientName, FunctionName
from majula.transfer.operations import START, Direction, PathText, Patterns, TransferLine, TransferStartRequest
from majula.wire.frames import encode_frame
from majula.wire.headers import JSON, Request
from majula.wire.mistakes import convert

DIRECTIONS: dict[str, Direction] = {"UPLOAD_FILE": "upload", "DOWNLOAD_FILE": "download"}

AGREEMENT_S = 2.0
"""How long an answer waits to learn whether both nodes accept the transfer. It does not wait for the copy."""


class CopyParameters(msgspec.Struct, frozen=True):
    """The parameters of an upload or download in the Go API.

    remote_node: The other node.
    local_path, remote_path: A file or folder within `files` of its node.
    overwrite: Replace files that exist.
    perms: Copy modes exactly, also to files that the target has already.
    outward_links: Let a download make symbolic links that point out of the copy.
    exclude: The patterns of files and folders to leave out, such as `*.log` or `/build/`.
    dry_run: Change nothing, and report `changes`.
    transfer_id: The `id` of the transfer, as in `/majula/v1/transfers`.
    """

    remote_node: FunctionName
    local_path: PathText
    remote_path: PathText
    overwrite: bool = False
    perms: bool = False
    outward_links: bool = False
    exclude: Patterns = ()
    dry_run: bool = False
    transfer_id: ClientName = ""

    def request(self, direction: Direction, wait_s: float = 0.0) -> TransferStartRequest:
        """The request that starts the transfer."""
        return TransferStartRequest(
            direction,
            self.remote_node,
            self.local_path,
            self.remote_path,
            self.overwrite,
            wait_s=wait_s,
            perms=self.perms,
            outward_links=self.outward_links,
            exclude=self.exclude,
            dry_run=self.dry_run,
            id=self.transfer_id,
        )


class CopyAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response to an upload or download in the Go API. Its `status` is `upload dispatched` or `download dispatched`.

    transfer_id: The `id` of the transfer in `/majula/v1/transfers`, which has the result.
    warning: The reason why the transfer has failed already.
    """

    status: str
    transfer_id: str
    remote_node: str
    local_path: str
    remote_path: str
    warning: str = ""


def frame_of(package: Package, number: int) -> bytes:
    """The REQUEST for a package that starts a transfer. Invalid args raise InvalidRequest or msgspec.DecodeError."""
    given = convert(msgspec.json.decode(bytes(package.args) or b"{}"), CopyParameters)
    check_args(package, CopyParameters.__struct_fields__)
    request = given.request(DIRECTIONS[package.method], 0.0 if package.id is ABSENT else AGREEMENT_S)
    return encode_frame(Request(number, START.name, JSON), msgspec.json.encode(request))


def answer_of(body: bytes) -> CopyAnswer:
    """Translate the node's JSON answer into the response of the Go API."""
    line = msgspec.json.decode(body, type=TransferLine)
    return CopyAnswer(f"{line.direction} dispatched", line.id, line.peer, line.local_path, line.remote_path)
