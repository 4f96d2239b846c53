"""What a user of `examples/chat` does."""

import shutil
import subprocess
import sys

from tests.named import REPOSITORY
from tests.waiting import TIMEOUT_S


def copy_chat(parent):
    ignore = shutil.ignore_patterns("*.secret", "accounts.json")
    return shutil.copytree(REPOSITORY / "examples/chat", parent / "chat", ignore=ignore)


def add_user(folder, name):
    """Returns the user's password."""
    return subprocess.check_output([sys.executable, "accounts.py", name], cwd=folder, text=True).split()[-1]


async def new_profile(browser):
    profile = await browser.new_context(viewport={"width": 480, "height": 320})  # a small page is cheaper to draw
    profile.set_default_timeout(TIMEOUT_S * 1000)
    return profile


async def log_in(tab, site, name, password):
    await tab.goto(site)
    await tab.get_by_label("Name").fill(name)
    await tab.get_by_label("Password").fill(password)
    await tab.get_by_role("button").click()


async def say(tab, text, to=None):
    await tab.locator("#send:enabled").wait_for()
    if to:
        await tab.get_by_label("To").fill(to)
    await tab.get_by_label("Message").fill(text)
    await tab.keyboard.press("Enter")


async def until_shown(tab, lines):
    """Wait for the last of these lines. The tab must then show all of them, and no other."""
    await tab.get_by_text(lines[-1], exact=True).wait_for()
    assert await tab.locator("li").all_text_contents() == lines
