"""The files whose code a running nginx has loaded. Part of the proxy manager. Every function blocks."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from majula.config.files import file_signature
from majula.proxy.installation import find_nginx

Signatures = Mapping[str, object]
"""By path, a value that changes when the file is replaced."""


def signature_of(program: str) -> Signatures:
    return {program: file_signature(Path(program))}


def loaded_by(pid: int) -> Signatures:
    """The program and the libraries of a process. It is empty if the system hides them, as for a program with capabilities."""
    paths = set()
    with suppress(OSError):
        for line in os.fsdecode(Path(f"/proc/{pid}/maps").read_bytes()).splitlines():
            _, rights, *_, path = line.split(maxsplit=5)
            if "x" in rights and path.startswith("/"):
                paths.add(path)
    return {path: file_signature(Path(path)) for path in paths}


def is_outdated(loaded: Signatures) -> bool:
    """Whether a new start of nginx would load other files."""
    return find_nginx() not in loaded or any(file_signature(Path(path)) != former for path, former in loaded.items())
