"""The schema of `files` and `transfer` in a node's file."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from majula.config.values import meta


class SharedFolder(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A folder that file transfers may use."""

    path: Annotated[
        str,
        meta("Path of the folder. A relative path in a transfer starts at the first folder that the other node may use.", "path"),
    ]
    write: Annotated[bool, meta("Whether files may be copied into it.")] = False
    limit_bytes: Annotated[
        int, meta("Maximum total size of the files in the folder. With 0, only the disk limits it.", "size", ge=0, le=1 << 60)
    ] = 0
    nodes: Annotated[
        tuple[Annotated[str, meta("", "node_pattern")], ...],
        meta("Node ids that may use the folder. A `*` matches any text.", shown="all"),
    ] = ("*",)
    outward_links: Annotated[
        bool,
        meta(
            "Whether a copy into the folder may contain symbolic links that point outside the copied tree. Other programs may"
            " follow such links."
        ),
    ] = False
    hard_links: Annotated[
        bool, meta("Whether files with several hard links may be read. Another name of such a file may lie outside the folder.")
    ] = False


class TransferOptions(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """File transfers."""

    give_up_s: Annotated[
        float,
        meta(
            "Time without progress after which a transfer fails and its partial files are removed.",
            "duration",
            ge=1,
            le=31_536_000,
        ),
    ] = 86_400.0
