"""What the disks of Windows and macOS make of a name. These rules are pure, and can be called on any system."""

from __future__ import annotations

import re
import unicodedata
from typing import Final

_FORBIDDEN: Final = re.compile(r'[\x00-\x1f<>:"/\\|?*]')
# Before Windows 11 also with an extension, and in any folder.
_DEVICE: Final = re.compile(r"(CON|PRN|AUX|NUL|CONIN\$|CONOUT\$|CLOCK\$|(?:COM|LPT)[0-9¹²³]) *(?:\..*)?", re.IGNORECASE)
# The second name that a long one gets: `PROGRA~1` on NTFS and FAT; on Samba 8 characters with a hash, as in `PRX4F2~K`.
_SHORT_ALIAS: Final = re.compile(
    r"(?:(?=[^.]{3,8}(?:\.|$))[^. ]+~[0-9]+|(?=[^.]{8}(?:\.|$))[^. ]{4,6}~[0-9a-z]+)(?:\.[^. ]{1,3})?", re.IGNORECASE
)
_NOT_TEXT: Final = re.compile("[\ud800-\udfff]")
# HFS+ compares names without these (Apple's Technical Note 1150).
_IGNORED: Final = re.compile("[\u200c-\u200f\u202a-\u202e\u206a-\u206f\ufeff]")


def problem_on_linux(name: str) -> str:
    """Why no file in a folder can have this name, as a clause; empty: one can. Surrogates stand for bytes outside UTF-8."""
    return f"{name!r} is no name of a file" if name in ("", ".", "..") or "/" in name or "\0" in name else ""


def problem_on_macos(name: str) -> str:
    """Why macOS cannot have this name; empty: it can. APFS refuses bytes that are not UTF-8, and HFS+ would change them."""
    return "macOS allows only names in UTF-8" if _NOT_TEXT.search(name) else problem_on_linux(name)


def problem_on_windows(name: str) -> str:
    """Why Windows cannot have this name, or would take it for another file, a stream or a device; empty: the name is valid."""
    if problem := problem_on_linux(name):
        return problem
    if _NOT_TEXT.search(name):
        return "Windows allows only names in UTF-8"
    if found := _FORBIDDEN.search(name):
        return f"Windows allows no {'backslash' if found[0] == chr(92) else repr(found[0])} in a name"
    if name.endswith((".", " ")):
        return f"Windows allows no {'dot' if name[-1] == '.' else 'space'} at the end of a name"
    if found := _DEVICE.fullmatch(name):
        return f"Windows keeps the name {found[1].upper()} for a device"
    if _SHORT_ALIAS.fullmatch(name):
        return "Windows may take this name for the short alias of another one"
    return ""


def folded(name: bytes) -> bytes:
    """A key that is equal for names that some disk takes for one, by case or by Unicode form."""
    if name.isascii():
        return name.lower()
    text = unicodedata.normalize("NFD", _IGNORED.sub("", name.decode(errors="surrogateescape")))
    return unicodedata.normalize("NFC", text.upper().casefold()).encode(errors="surrogateescape")
