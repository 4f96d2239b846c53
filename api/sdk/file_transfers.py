"""`FileTransfers`: start a file transfer, or find a running one. `transfer` has the object that then follows it."""

from __future__ import annotations

import os
from collections.abc import Coroutine, Iterable
from functools import partial
from typing import Any

from majula.api.sdk.arguments import as_tuple
from majula.api.sdk.requests import ASK_S, Requests
from majula.api.sdk.transfer import Transfer, check_node_knows_options
from majula.transfer import operations as transfer
from majula.wire.headers import check_name


class FileTransfers(Requests):
    """Copy files and folders between nodes."""

    def upload(
        self,
        peer: str,
        local_path: str | os.PathLike[str],
        remote_path: str,
        *,
        overwrite: bool = False,
        perms: bool = False,
        exclude: str | Iterable[str] = (),
        dry_run: bool = False,
        id: str = "",
    ) -> Transfer:
        """Copy a file or folder to another node. Use the result with `await` or `async for`.

        Args:
            peer: The other node.
            local_path: A path at this client's node. A relative one starts at the first entry of `files`, not at the current
                directory.
            remote_path: A path within `files` of `peer`. A target that ends with `/` is the folder for the copy.
            overwrite: Replace files that exist.
            perms: Copy modes exactly, also to files that the target has already.
            exclude: The patterns of files and folders to leave out, such as `*.log` or `/build/`.
            dry_run: Change nothing. `changes` of the result says what a copy would do.
            id: The id of the transfer. While the node lists it, the same call follows that transfer instead of starting another.
        Raises:
            NotFound: the source does not exist, or no path leads to `peer`.
            Conflict: the target exists, another transfer writes it, the source keeps changing, or `id` has other parameters.
            Incomplete: something was left out, and the rest has arrived; `omissions` in the detail names it.
            InvalidRequest: `files` does not allow a path.
            DiskFull: the target's disk is full.
        """
        request = transfer.TransferStartRequest(
            direction="upload",
            peer=peer,
            local_path=os.fspath(local_path),
            remote_path=remote_path,
            overwrite=overwrite,
            wait_s=0.0,
            perms=perms,
            exclude=as_tuple(exclude),
            dry_run=dry_run,
            id=id,
        )
        return self._follow_transfer(self._start_transfer(request))

    def download(
        self,
        peer: str,
        remote_path: str,
        local_path: str | os.PathLike[str],
        *,
        overwrite: bool = False,
        perms: bool = False,
        outward_links: bool = False,
        exclude: str | Iterable[str] = (),
        dry_run: bool = False,
        id: str = "",
    ) -> Transfer:
        """Copy a file or folder from another node. Arguments and errors are those of `upload`.

        Args:
            outward_links: Also make symbolic links that point out of the copy. Other programs may follow them.
        """
        request = transfer.TransferStartRequest(
            direction="download",
            peer=peer,
            local_path=os.fspath(local_path),
            remote_path=remote_path,
            overwrite=overwrite,
            wait_s=0.0,
            perms=perms,
            outward_links=outward_links,
            exclude=as_tuple(exclude),
            dry_run=dry_run,
            id=id,
        )
        return self._follow_transfer(self._start_transfer(request))

    def watch_transfer(self, id: str, peer: str = "") -> Transfer:
        """Follow a transfer that was started before. Only a token that is limited to some nodes needs `peer`."""
        request = transfer.TransfersRequest(peer, check_name(id, what="id"))
        return self._follow_transfer(self.ask(transfer.LIST, request))

    async def _start_transfer(self, request: transfer.TransferStartRequest) -> Any:
        ask = partial(self.ask)
        if request.id:
            # With an id, the request can be repeated after a lost connection without starting a second transfer.
            ask = partial(self._ask_again, timeout_s=ASK_S)
        has_newer_options = request.perms or request.outward_links or request.exclude or request.dry_run or request.id
        if has_newer_options:
            await check_node_knows_options(ask)
        return await ask(transfer.START, request)

    def _follow_transfer(self, first_request: Coroutine[Any, Any, Any]) -> Transfer:
        return Transfer(first_request, ask=self.ask, until_connected=self._until_connected)
