"""Settings of the transfer actor, and which paths they allow."""

from __future__ import annotations

import posixpath
from fnmatch import fnmatchcase
from typing import Final

from msgspec import Struct

from majula.auth.remote_policy import RemoteRule, is_shut_out
from majula.errors import InvalidRequest, PermissionDenied
from majula.system import NAME
from majula.system.folders import HAS_SHARES, spelling
from majula.system.terminal import command_line
from majula.transfer.own_files import OwnFiles

PARTIAL = b".majula-part"
JOURNAL = b".majula-journal"
"""Endings of the hidden files beside a target. No transfer may name them."""

MAX_LEVELS: Final = 64
NAME_BYTES: Final = 255

NO_SHARES: Final = f"shared folders need Linux or macOS, and this is {NAME}"

Names = tuple[bytes, ...]
"""A path as its names. They are bytes, as on the disk."""


class Share(Struct, frozen=True):
    """An entry of `files`."""

    path: str
    write: bool = False
    limit_bytes: int = 0
    """The most bytes of all files in the share; 0: no limit."""
    nodes: tuple[str, ...] = ("*",)
    outward_links: bool = False
    hard_links: bool = False

    @property
    def names(self) -> Names:
        return names_of(posixpath.normpath(self.path))  # the operator may write `..`


class Place(Struct, frozen=True):
    """A path that may be used."""

    root: str
    """A folder that the operator has named."""
    names: Names
    """The path from `root` on; none of its names may be a link."""
    is_inside: bool = False
    """As a target, the path is the folder in which the copy gets the source's name."""
    limit_bytes: int = 0
    is_trusted: bool = False
    """The node's own user has named it, so hard links may be read."""
    name: bytes = b""
    """The name that a copy gets, if the user has named a link; empty: the last of the path."""
    own: OwnFiles = OwnFiles()
    """What may not be used below `root`."""
    outward_links: bool = False
    """Symbolic links that point out of the copy may be made here."""
    hard_links: bool = False
    """The share allows reading files with several names."""


class TransferSettings(Struct, frozen=True, kw_only=True):
    """The settings of the role `transfer`."""

    node_id: str
    boot_epoch: int
    data_dir: str
    shares: tuple[Share, ...] = ()
    give_up_s: float = 86_400.0
    """Time without progress after which a transfer fails."""
    own_paths: tuple[str, ...] = ()
    """Files and folders that no share serves."""
    remote_policy: tuple[RemoteRule, ...] = ()
    """The rules of `mesh.remote_policy`."""

    def allows_the_same(self, other: TransferSettings) -> bool:
        """Whether a path that was checked under the other settings needs no new check."""
        return (self.shares, self.own_paths, self.remote_policy) == (other.shares, other.own_paths, other.remote_policy)

    def shares_of(self, node: str) -> list[Share]:
        """The entries that name a node; empty: a client of this node."""
        if not node:
            return list(self.shares)
        return [share for share in self.shares if any(fnmatchcase(node, pattern) for pattern in share.nodes)]

    def place(self, path: str, *, node: str, is_target: bool) -> Place:
        """Where a path leads. Entries of `files` add up; the innermost sets the limit.

        Args:
            node: the node that names the path; empty: a client of this node.
        Raises:
            InvalidRequest: it is malformed, or `files` does not allow it.
            PermissionDenied: `mesh.remote_policy` shuts the node out.
        """
        if node and is_shut_out(self.remote_policy, node):
            raise PermissionDenied(f"node {self.node_id} shares no folder with node {node}: its mesh.remote_policy denies it *:*")
        if not HAS_SHARES:
            step = "run `majula cp` on that machine, as the node's user and with an absolute local path"
            raise InvalidRequest(f"node {self.node_id} shares no folder ({NO_SHARES}): {step}")
        names = names_of(path)
        usable = self.shares_of(node)
        if not usable:
            whom = f"node {node}" if node else "its clients"
            step = self._how_to_share(_folder_of(path), node, is_target=is_target)
            raise InvalidRequest(f"node {self.node_id} shares no folder with {whom} in `files`: {step}")
        if not path.startswith("/"):
            if names[:1] == (b"~",) or path[1:3] == ":\\":
                raise InvalidRequest(f"a path begins with / or at the first entry of `files`, not like {path[:64]!r}")
            names = usable[0].names + names
        around = [share for share in usable if names[: len(share.names)] == share.names]
        allowing = [share for share in around if share.write or not is_target]
        if not allowing:
            what = "has no write: true in" if around else "is outside of"
            folder = max(around, key=lambda share: len(share.names)).path if around else _folder_of(path)
            step = self._how_to_share(folder, node, is_target=is_target)
            raise InvalidRequest(f"the path {what} `files` of node {self.node_id}: {path}; {step}")
        share = max(allowing, key=lambda share: len(share.names))
        below = names[len(share.names) :]
        return Place(
            share.path,
            below,
            is_folder_path(path) or not below,
            share.limit_bytes,
            outward_links=any(one.outward_links for one in allowing),
            hard_links=any(one.hard_links for one in allowing),
        )

    def _how_to_share(self, folder: str, node: str, *, is_target: bool) -> str:
        command = command_line(("majula", "share", folder, "--to", node or self.node_id)) + (" --write" if is_target else "")
        return f"run `{command}` there" + (", in the folder to share" if folder == "." else "")


def _folder_of(path: str) -> str:
    """The folder to share for a path, by its spelling: a refusal must not reveal what is on the disk. Never the root."""
    if not path.startswith("/") or not names_of(path):
        return "."
    whole = posixpath.normpath(path)
    return whole if is_folder_path(path) or len(names_of(path)) == 1 else posixpath.dirname(whole)


def is_folder_path(path: str) -> bool:
    """Whether its spelling shows that it is a folder."""
    return path.rpartition("/")[2] in ("", ".")


def names_of(path: str) -> Names:
    """Split a path into its names. Raises InvalidRequest if `checked` refuses them."""
    return checked(tuple(name for name in path.encode(errors="surrogateescape").split(b"/") if name not in (b"", b".")))


def checked(names: Names) -> Names:
    """Return the names. Raises InvalidRequest unless each is the name of a file within its folder."""
    if len(names) > MAX_LEVELS:
        raise InvalidRequest(f"a path has at most {MAX_LEVELS} levels")
    for name in names:
        if len(name) > NAME_BYTES:
            raise InvalidRequest(f"a name has at most {NAME_BYTES} bytes")
        if name in (b"", b".", b"..") or b"\0" in name or b"/" in name or spelling(name).endswith((PARTIAL, JOURNAL)):
            raise InvalidRequest(f"a path cannot contain {shown((name,))!r}")
    return names


def shown(names: Names) -> str:
    """A path for a message."""
    return b"/".join(names).decode(errors="replace") or "."
