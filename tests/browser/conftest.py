"""One browser for all pages."""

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
