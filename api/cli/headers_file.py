"""The headers of a job as a private file for `curl -H @FILE`. In curl's arguments, every user of the machine would see them."""

from __future__ import annotations

import asyncio
import re
import secrets
import tempfile
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from majula.system import files

_NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")  # RFC 9110, 5.1
# Apart from our own, these describe the sender's connection (RFC 9110, 7.6.1). curl writes those of its connection itself.
_NOT_PASSED_ON = re.compile(
    r"majula-.*|proxy-.*|host|content-length|transfer-encoding|trailer|te|expect|connection|keep-alive|upgrade|http2-settings"
)
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


@asynccontextmanager
async def headers_file(headers: Mapping[str, str], prefix: str) -> AsyncIterator[Path | None]:
    """Yield a temporary file whose name has this prefix, or None if it cannot be written. It is removed after the block."""
    path = await asyncio.to_thread(_write, headers, prefix)
    try:
        yield path
    finally:
        if path is not None:
            await asyncio.to_thread(_remove, path)


def _write(headers: Mapping[str, str], prefix: str) -> Path | None:
    path = None
    try:
        path = Path(tempfile.gettempdir(), prefix + secrets.token_hex(8))
        with open(path, "xb", opener=files.create_secret) as file:
            file.write(_as_lines(headers).encode())
    except OSError:  # Most commands do not need the file, so the job runs without it.
        if path is not None:
            _remove(path)
        return None
    return path


def _remove(path: Path) -> None:
    with suppress(OSError):  # On Windows, a process may still have it open. The worker's guard tries again at its end.
        files.remove(path)


def _as_lines(headers: Mapping[str, str]) -> str:
    """One line for each header that a proxy would pass on."""
    connection = ",".join(value for name, value in headers.items() if name.lower() == "connection")
    of_connection = {name.strip() for name in connection.lower().split(",")}
    lines = []
    for name, text in headers.items():
        if not _NAME.fullmatch(name) or _NOT_PASSED_ON.fullmatch(name.lower()) or name.lower() in of_connection:
            continue
        value = _CONTROL_CHARACTER.sub(" ", text).strip(" \t")  # A line end would begin another header (RFC 9110, 5.5).
        if value:
            lines.append(f"{name}: {value}\n")
        else:
            lines.append(f"{name};\n")  # For curl, `NAME:` means to leave the header out.
    return "".join(lines)
