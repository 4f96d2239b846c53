"""The patterns of `--exclude`, by the rules of rsync.

All patterns run as one automaton whose states are the bits of an integer. A regular expression could backtrack for hours on a
pattern that another node has sent; here each character of a path takes one step.
"""

from __future__ import annotations

import fnmatch
import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from majula.errors import InvalidRequest
from majula.system.folders import spelling
from majula.transfer.settings import Names

_MAX_WILDCARDS: Final = 256  # different ones; each is tried for a new character
_MAX_MASKS: Final = 1_024
_TOKEN: Final = re.compile(r"\*+|\[[!^]?\]?(?:\[:[a-z]+:\]|[^\]])*+\]|\\.|.", re.DOTALL)
_CLASSES: Final = {
    "[:alnum:]": "a-zA-Z0-9",
    "[:alpha:]": "a-zA-Z",
    "[:digit:]": "0-9",
    "[:lower:]": "a-z",
    "[:space:]": " \t-\r",
    "[:upper:]": "A-Z",
    "[:xdigit:]": "0-9a-fA-F",
}


class Exclusions:
    """Decides for paths below the source. A pattern matches the last names of a path; with `/` or `./` in front, all of them.

    Args:
        source: its name. A pattern may begin with it, as for rsync without a slash behind the source.
        has_namesake: the source contains that name, so `/NAME/x` means only what lies in there.
        is_local: the names are on this machine. Where its disks ignore case and Unicode form, the patterns do too.
    """

    def __init__(
        self, patterns: Iterable[str], source: bytes = b"", *, has_namesake: bool = False, is_local: bool = False
    ) -> None:
        self._is_local = is_local
        self._length = 0  # bit N of a state: token N comes next; one more bit ends each pattern
        self._literals: defaultdict[str, list[int]] = defaultdict(list)  # where each character stands
        self._wildcards: defaultdict[str, int] = defaultdict(int)  # the bits of each
        self._anchored = self._floating = self._stars = self._file_ends = self._folder_ends = 0
        self._masks: dict[str, tuple[int, int]] = {}
        for given in patterns:
            pattern = self._text(given.encode(errors="surrogateescape"))
            if self._text(b"A") == "a":
                pattern = pattern.replace("[:upper:]", "[:lower:]")
            self._add(pattern)
            first, _, rest = pattern.removeprefix("./").lstrip("/").partition("/")
            if first == self._text(source) and not (has_namesake and pattern.startswith(("/", "./"))):
                self._add(f"/{rest}")
        self._last_folder: tuple[Names, int] = ((), self._anchored | self._floating)

    def excludes(self, names: Names, *, is_folder: bool) -> bool:
        """Whether a pattern matches this path. The caller asks for the folders above it first."""
        if not self._length:
            return False
        if self._last_folder[0] != names[:-1]:
            above = b"".join(name + b"/" for name in names[:-1])
            self._last_folder = names[:-1], self._after(self._anchored | self._floating, above)
        return self._has_ended(self._after(self._last_folder[1], names[-1]), is_folder)

    def excludes_source(self, name: bytes, *, is_folder: bool) -> bool:
        """Whether a pattern matches the name of the source itself, as one may after `majula cp *`."""
        return self._has_ended(self._after(self._floating, name), is_folder)

    def _text(self, name: bytes) -> str:
        return (spelling(name) if self._is_local else name).decode(errors="surrogateescape")

    def _add(self, pattern: str) -> None:
        is_for_folders = pattern.endswith(("/", "/***"))
        is_anchored = pattern.startswith(("/", "./"))
        text = pattern.removesuffix("/***").removeprefix("./").strip("/")
        if text.startswith("**/"):
            text = text.removeprefix("**/")
            is_anchored = False
        if not text:
            return
        if is_anchored:
            self._anchored |= 1 << self._length
        else:
            self._floating |= 1 << self._length
        has_wildcard = any(character in text for character in "*?[")  # without one, a backslash is an ordinary character
        tokens = _TOKEN.findall(text) if has_wildcard else list(text)
        for token in tokens:
            if token.startswith("*"):
                self._stars |= 1 << self._length
            is_set = token[0] == "[" and len(token) > 1  # a bracket that is not closed is an ordinary character
            if token[0] in "*?" or is_set:
                self._wildcards[token] |= 1 << self._length
            else:
                self._literals[token[-1]].append(self._length)
            self._length += 1
        if len(self._wildcards) > _MAX_WILDCARDS:
            raise InvalidRequest(f"the patterns of `exclude` have at most {_MAX_WILDCARDS} different wildcards such as [a-z]")
        self._folder_ends |= 1 << self._length
        if not is_for_folders:
            self._file_ends |= 1 << self._length
        self._length += 1

    def _has_ended(self, state: int, is_folder: bool) -> bool:
        return bool(state & (self._folder_ends if is_folder else self._file_ends))

    def _after(self, state: int, text: bytes) -> int:
        state |= (state & self._stars) << 1  # a star may match nothing
        for character in self._text(text):
            advancing, staying = self._masks.get(character) or self._masks_of(character)
            state = (state & advancing) << 1 | state & staying
            if character == "/":
                state |= self._floating
            state |= (state & self._stars) << 1
        return state

    def _masks_of(self, character: str) -> tuple[int, int]:
        literal = bytearray(self._length // 8 + 1)
        for at in self._literals.get(character, ()):
            literal[at // 8] |= 1 << at % 8
        matching = int.from_bytes(literal, "little")
        for token, bits in self._wildcards.items():
            if _matches(token, character):
                matching |= bits
        if len(self._masks) == _MAX_MASKS:
            self._masks.clear()
        masks = self._masks[character] = matching & ~self._stars, matching & self._stars
        return masks


def _matches(token: str, character: str) -> bool:
    if token.startswith("**"):
        return True
    if token in ("*", "?"):
        return character != "/"
    for name, members in _CLASSES.items():
        token = token.replace(name, members)
    return character != "/" and fnmatch.fnmatchcase(character, re.sub(r"^\[\^", "[!", token))
