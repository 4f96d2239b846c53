"""The browsers that tests open pages in."""

from __future__ import annotations

import shutil

import pytest
import pytest_asyncio

# The first is the same engine without the browser's own windows, which cost more than our pages.
_CHROMIUMS = ("chromium-headless-shell", "chromium", "chromium-browser")
_WITHOUT_GPU = ("--disable-gpu", "--disable-software-rasterizer")  # else it emulates one


@pytest_asyncio.fixture(scope="package", loop_scope="package")
async def browser():
    """Playwright is imported here: other tests are not to wait for it when they are collected."""
    chromium = next(filter(None, map(shutil.which, _CHROMIUMS)), None) or pytest.skip("pages need Debian's chromium")
    playwright = pytest.importorskip("playwright.async_api", reason="pages need playwright")
    async with playwright.async_playwright() as tool:
        started = await tool.chromium.launch(executable_path=chromium, args=_WITHOUT_GPU)
        yield started
        await started.close()


@pytest_asyncio.fixture(loop_scope="package")
async def caching_browser(browser):
    """Chromium with its back/forward cache, which Playwright turns off and the headless shell lacks."""
    chromium = shutil.which("chromium") or shutil.which("chromium-browser") or pytest.skip("pages need Debian's chromium")
    options = {
        "args": [*_WITHOUT_GPU, "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
        "ignore_default_args": ["--disable-back-forward-cache"],
    }
    async with await browser.browser_type.launch(executable_path=chromium, **options) as launched:
        yield launched
