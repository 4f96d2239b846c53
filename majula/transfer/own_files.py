"""The node's own files within a shared folder. No transfer reads, replaces or creates them."""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from majula.system.folders import spelling

# What editors, package managers and operators append to the name of a copy.
_COPY_ENDING: Final = re.compile(rb"~*|\.(?:bak|backup|old|orig|new|save|tmp|swp|rpm[a-z]+|dpkg-[a-z]+|~?\d)[-._~\d]*")


class OwnFiles(Struct, frozen=True):
    """The node's own files, as they lie below a share."""

    paths: frozenset[tuple[bytes, ...]] = frozenset()
    """The paths of the files from the root of the share, as names; they need not exist."""
    inodes: frozenset[tuple[int, int]] = frozenset()
    """Device and inode of those that exist anywhere, as a mount can give a file a second path."""
    ways: frozenset[tuple[bytes, ...]] = frozenset()
    """Folders and links through which the node reaches them, `caseless`. No transfer changes their mode, or puts a link there."""
    share_ways: frozenset[tuple[bytes, ...]] = frozenset()
    """Folders and links through which the node reaches the entries of `files`, `caseless`. They get no link either."""

    def is_way(self, names: tuple[bytes, ...]) -> bool:
        return bool(self.ways) and _lower(names) in self.ways

    def is_way_to_share(self, names: tuple[bytes, ...]) -> bool:
        return _lower(names) in self.share_ways

    def has_path(self, names: tuple[bytes, ...]) -> bool:
        """Whether it is one of `paths`, a copy beside one, or below these. Case does not count, as on some file systems."""
        for path in self.paths:
            *folder, name = (caseless(part) for part in path)
            given = [caseless(part) for part in names[: len(path)]]
            if len(given) == len(path) and given[:-1] == folder and _is_name_or_copy(given[-1], name):
                return True
        return False


def caseless(name: bytes) -> bytes:
    """A name in lower case, and on macOS in one Unicode form."""
    return spelling(name).lower()


def _lower(names: tuple[bytes, ...]) -> tuple[bytes, ...]:
    return tuple(caseless(name) for name in names)


def _is_name_or_copy(name: bytes, original: bytes) -> bool:
    if name.startswith(original) and _COPY_ENDING.fullmatch(name, len(original)):
        return True
    # The node writes `.NAME.PID` before it replaces a file, with 200 characters of the name; vim and Emacs keep unsaved text.
    return name.startswith((b".%s." % original)[:201]) or name == b"#%s#" % original
