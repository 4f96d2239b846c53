"""Joins the modules of the JavaScript client, `api/javascript/src`, into the one module that a gateway serves.

This is no bundler: the modules share one scope afterwards. So their top-level names must be unique, they must not import each
other in a cycle, and they may use only the forms of `_IMPORT` and `_EXPORT`, at the start of a line.
"""

from __future__ import annotations

import re
from pathlib import Path

SOURCES = Path(__file__).parent.with_name("javascript") / "src"

_ENTRY = "index.js"
# Each pattern begins with the line feed, because a search for `^` takes ten times as long.
_IMPORT = re.compile(r'\n(import|export) (\{(?:\s*[\w$]+\s*,)*\s*[\w$]*\s*\}) from "\./([\w-]+\.js)";')
_EXPORT = re.compile(r"\nexport (?=(?:async function|function|class|const)\b)")
_ANY_FORM = re.compile(r"\n((?:import|export)\b.*)")


def join_modules(folder: Path = SOURCES) -> str:
    """One ES module with the exports of `index.js`. Each module stands after those that it imports.

    Raises:
        ValueError: a module has another form of import or export, or is part of a cycle.
    """
    parts: dict[str, str] = {}

    def add(name: str, importers: tuple[str, ...]) -> None:
        if name in importers:
            raise ValueError(f"modules in {folder} import each other: {' -> '.join((*importers, name))}")
        if name not in parts:
            text = "\n" + (folder / name).read_text(encoding="utf-8")
            for statement in _IMPORT.finditer(text):
                add(statement[3], (*importers, name))
            parts[name] = _without_imports(name, text)

    add(_ENTRY, ())
    return "\n".join(f"// {name}{text}" for name, text in parts.items())


def _without_imports(name: str, text: str) -> str:
    """The text of a module without its imports. Only the entry keeps its exports."""
    inner = _EXPORT.sub("\n", _IMPORT.sub("", text))
    if unknown := _ANY_FORM.search(inner):
        raise ValueError(f"{name} of the JavaScript client has a statement that cannot be joined: {unknown[1]}")
    if name != _ENTRY:
        return inner
    return _IMPORT.sub(lambda statement: f"\nexport {statement[2]};" if statement[1] == "export" else "", text)
