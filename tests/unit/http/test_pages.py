"""The documentation page and the console are whole, small, and in the package."""

from __future__ import annotations

import hashlib
import re
import tomllib
from pathlib import Path

import aiohttp
import pytest

from majula.api.http.pages import CLIENT_PATH, HTML_PATHS, PAGE_FILES, PAGE_FOLDERS
from majula.operations import all_operations
from tests.local_gateway import serve_http

ROOT = Path(__file__).parents[3]
HTTP = ROOT / "api" / "http"
OURS = {path: file.body.decode() for path, file in PAGE_FILES.items() if "/vendor/" not in path and path != CLIENT_PATH}


def files_of(name: str) -> set[Path]:
    return {path for path in (HTTP / name).rglob("*") if path.is_file() and path.suffix not in (".py", ".pyc")}


@pytest.mark.parametrize("name", PAGE_FOLDERS.values())
def test_every_file_is_in_the_package(name: str) -> None:
    listed = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["setuptools"]["package-data"]
    assert {path for pattern in listed[f"majula.api.http.{name}"] for path in (HTTP / name).glob(pattern)} == files_of(name)


def test_browser_loads_less_than_200_kb_for_the_console() -> None:
    assert sum(len(file.body) for path, file in PAGE_FILES.items() if path.startswith("/majula/console/")) < 200_000


def test_vendored_charts_are_uplot_1_6_32_with_its_licence() -> None:
    vendor = HTTP / "console" / "vendor"
    assert [hashlib.sha256((vendor / name).read_bytes()).hexdigest() for name in ("uPlot.iife.min.js", "uPlot.min.css")] == [
        "19c8d4c6ad88929a79f4ae49d6f7161566dfd0ba3d15cc495e974f787eb78f1f",
        "df630c6a8d6f8eeaff264b50f73ce5b114f646ffd9a0bb74f049b0a00135fa04",
    ]
    assert "MIT License" in (vendor / "LICENSE.uplot").read_text("utf-8")


def test_vendored_library_is_the_standalone_module_of_htm_3_1_1_with_both_licences() -> None:
    vendor = HTTP / "console" / "vendor"
    digest = hashlib.sha256((vendor / "htm-preact.js").read_bytes()).hexdigest()
    assert digest == "72284e8e9079c87817145df1110f74e8a2aa040b2fc384922e18dfcb46fc1fd7"
    assert "Apache License" in (vendor / "LICENSE.htm").read_text("utf-8")
    assert "MIT License" in (vendor / "LICENSE.preact").read_text("utf-8")


def test_pages_load_what_is_served_and_nothing_else() -> None:
    loaded = {found for page in PAGE_FOLDERS for found in re.findall(r'(?:src|href)="([^"]+)"', OURS[page])}
    loaded |= {path.rpartition("/")[0] + found for path, text in OURS.items() for found in re.findall(r'from "\.(.+)"', text)}
    loaded |= {found for text in OURS.values() for found in re.findall(r'import\("(.+)"\)', text)}
    assert loaded == set(PAGE_FILES) - HTML_PATHS | {"/majula/openapi.json", "/majula/console"}


def test_views_name_declared_operations() -> None:
    scripts = (text for path, text in OURS.items() if path.startswith("/majula/console/"))
    named = {name for text in scripts for name in re.findall(r'"([a-z]+\.[a-z]+)"', text)} - {"majula.token"}
    assert named and named <= {operation.name for operation in all_operations()}


@pytest.mark.parametrize("path", OURS)
def test_nothing_comes_from_another_site(path: str) -> None:
    assert not re.search(r"https?://|\burl\(|@import|//[a-z0-9.-]+\.[a-z]{2,}/", OURS[path])


@pytest.mark.parametrize("path", OURS)
def test_nothing_stands_inline_and_nothing_is_read_as_html(path: str) -> None:
    assert not re.search(r"<style|style=|\son\w+=[^$]|<script(?![^>]* src=)|javascript:", OURS[path])
    assert not re.search(r"[iI]nnerHTML|outerHTML|insertAdjacentHTML|document\.write|eval\(|new Function", OURS[path])


async def test_each_file_is_served_with_type_and_policy_also_after_an_upgrade_took_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def gone(path: Path) -> bytes:
        raise FileNotFoundError(path)

    monkeypatch.setattr(Path, "read_bytes", gone)
    async with serve_http() as served, aiohttp.ClientSession(served.url) as web:
        for path, file in PAGE_FILES.items():
            async with web.get(path) as response:
                assert (response.status, response.content_type, await response.read()) == (200, file.content_type, file.body)
                assert "default-src 'none'" in response.headers["Content-Security-Policy"]
                assert "unsafe" not in response.headers["Content-Security-Policy"]
                assert response.headers["X-Content-Type-Options"] == "nosniff"
