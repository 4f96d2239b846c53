"""The static files: the documentation page, the console and the JavaScript client. They say nothing about the node, so they need
no token.

They are read with this module, before the first process of a node is forked: a gateway that is started again must not need what
an upgrade has taken away meanwhile.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from majula.api.http.javascript_client import join_modules

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'"
)
"""Content-Security-Policy of the pages: nothing inline, nothing from elsewhere, in nobody's frame."""

DOCUMENTATION_PATH = "/majula/docs"

PAGE_FOLDERS: Mapping[str, str] = {DOCUMENTATION_PATH: "documentation", "/majula/console": "console"}
"""The folder of each page. Its `page.html` is served at the path, also with a last slash; its scripts and styles below it."""

CLIENT_PATH = "/majula/client.js"
"""The JavaScript client, as one ES module."""

API_ROOTS = frozenset({"/majula", "/majula/"})
"""The address that a node prints for its gateway. It leads every client to the documentation page."""

ENTRANCES = frozenset({"/", *API_ROOTS})
"""Paths that lead to a page: `/` leads a browser to the console. None of them can be a mapped path."""

_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript"}
_INDENT_AND_COMMENT = re.compile(rb"^ *(//.*)?", re.MULTILINE)


class PageFile(NamedTuple):
    """One static file."""

    content_type: str
    body: bytes


def _read() -> Iterator[tuple[str, PageFile]]:
    yield CLIENT_PATH, PageFile(_TYPES[".js"], join_modules().encode())
    for page, name in PAGE_FOLDERS.items():
        folder = Path(__file__).parent / name
        for file in sorted(folder.rglob("*")):
            if file.suffix in _TYPES:
                body = file.read_bytes()
                if file.suffix == ".js" and file.parent == folder:  # the lines keep their numbers, and `vendor` its credits
                    body = _INDENT_AND_COMMENT.sub(b"", body)
                served = PageFile(_TYPES[file.suffix], body)
                if file.name == "page.html":
                    yield page, served
                    yield f"{page}/", served
                else:
                    yield f"{page}/{file.relative_to(folder).as_posix()}", served


PAGE_FILES: Mapping[str, PageFile] = dict(_read())
"""The files of the pages, by the path at which they are served. `transport.py` lets GET and HEAD of exactly these paths pass
without a token."""

HTML_PATHS = frozenset(path for path, file in PAGE_FILES.items() if file.content_type == "text/html")
