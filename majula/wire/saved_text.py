"""Text as editors and shells save it. On Windows it may have a byte order mark, and `>` of PowerShell 5 writes UTF-16."""

from __future__ import annotations

from codecs import BOM_UTF16_BE, BOM_UTF16_LE


def is_utf16(data: bytes) -> bool:
    """Whether the data begins with a byte order mark of UTF-16. No UTF-8 text begins so."""
    return data.startswith((BOM_UTF16_LE, BOM_UTF16_BE))


def decode_saved(data: bytes, errors: str = "strict") -> str:
    """The text without its byte order mark. errors: the error handler, as for `bytes.decode`."""
    return data.decode("utf-16" if is_utf16(data) else "utf-8-sig", errors)
