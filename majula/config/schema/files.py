"""The schema of `files` and `transfer` in a node's file."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from majula.config.values import meta


class SharedFolder(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A folder that file transfers may use."""

    path: Annotated[str, meta("The folder. Relative paths of transfers start at the first one that their node may use.", "path")]
    write: Annotated[bool, meta("Whether files may be copied into it.")] = False
    limit_bytes: Annotated[
        int, meta("Most bytes of all files in it; 0: as many as the disk takes.", "size", ge=0, le=1 << 60)
    ] = 0
    nodes: Annotated[
        tuple[Annotated[str, meta("", "node_pattern")], ...], meta("Nodes that may use it; `*` matches any text.")
    ] = ("*",)
    outward_links: Annotated[
        bool, meta("Whether symbolic links that point out of the copy may be copied into it. Other programs may follow them.")
    ] = False
    hard_links: Annotated[
        bool, meta("Whether files with several hard links may be read. Such a file may have its other name outside the folder.")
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
