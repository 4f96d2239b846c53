"""`python -m tests.browser.pictures FOLDER` writes the pictures of the console's guide, from a mesh of `majula up` and `join`."""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
import tempfile
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from math import sin
from pathlib import Path
from types import SimpleNamespace

from aiohttp import test_utils, web
from playwright.async_api import async_playwright

import majula
from majula.errors import MajulaError
from majula.proxy.operations import ProxyTarget
from majula.signaling.operations import CONNECT, ConnectNodeRequest
from majula.testing import free_ports
from tests.browser.shown import Console
from tests.crashes import STATE_LOG, watch_log

WIDE, PHONE = {"width": 1280, "height": 880}, {"width": 390, "height": 800}


class Machine:
    def __init__(self, folder, name):
        self.name, self.home, (self.port,) = name, folder / name, free_ports(1)
        self.home.mkdir()
        watch_log(self.home / ".local/state" / STATE_LOG)

    async def run(self, *words, typed=""):
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("XDG_", "MAJULA_"))}
        environment = kept | {"HOME": str(self.home), "MAJULA_RUN_ROOT": str(self.home / "run")}
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            Path(sys.executable).with_name("majula"), *map(str, words), env=environment, stdin=pipe, stdout=pipe, stderr=pipe
        )
        out, errors = await process.communicate(typed.encode())
        assert process.returncode == 0, (words, out, errors)
        return out.decode().strip()

    async def start(self, stack, *words, typed=""):
        stack.push_async_callback(self.run, "down")
        await self.run(*words, "--name", self.name, "--port", self.port, "--compact", typed=typed)
        self.token = await self.run("token", "create", "--scope", "*:*")
        self.client = await majula.connect(f"ws://127.0.0.1:{self.port}", token=self.token)
        stack.push_async_callback(self.client.close)


@asynccontextmanager
async def mesh(folder):
    """`home` offers things, the bridge of `garage` finds no NATS, and `laptop`, to which a tunnel leads, is switched off."""
    vps, home, garage, laptop = (Machine(folder, name) for name in ("vps", "home", "garage", "laptop"))
    public, proxy, closed, tunnel = free_ports(4)

    async def join(machine):
        await machine.start(stack, "join", "--token", "-", typed=await vps.run("invite", machine.name))

    async def answer(_):
        return web.Response()

    async with AsyncExitStack() as stack, test_utils.RawTestServer(answer) as site:
        await vps.start(stack, "up", "--public", f"127.0.0.1:{public}")
        async with asyncio.TaskGroup() as group:
            for machine in (home, garage, laptop):
                group.create_task(join(machine))
        await garage.client.change_config({"nats": {"servers": [f"nats://127.0.0.1:{closed}"], "site": "garage"}})
        await garage.client.expose("1883")
        await home.client.expose("22", to=("vps", "laptop"))
        await home.client.expose(str(site.port), to=("vps",))
        await home.client.share("/srv")
        await vps.client.change_config({"proxy": {"http": f"127.0.0.1:{proxy}"}, "stores": [{"name": "jobs"}]})
        await vps.client.set_proxy("photos", "photos.example.org", ProxyTarget(f"http://127.0.0.1:{site.port}", "home"))
        await garage.client.ask(CONNECT, ConnectNodeRequest("home"))
        rule = {"name": "ssh-laptop", "listen": f"127.0.0.1:{tunnel}", "node": "laptop", "target": "127.0.0.1:22"}
        await vps.client.change_config({"tunnel": {"rules": [rule]}})
        await laptop.client.close()
        await laptop.run("down")
        yield SimpleNamespace(vps=vps, home=home, garage=garage)


async def make_traffic(machines, seconds):
    client = machines.vps.client
    await machines.home.client.register("greet", lambda: "hello", sync=True)
    await machines.home.client.subscribe("sensors.>", sync=True)
    for tick in range(10 * seconds):
        for _ in range(int(12 + 6 * sin(tick / 40) + 3 * sin(tick / 11))):
            client.publish_nowait("sensors.roof", 21.5)
        with suppress(MajulaError):
            await client.call("greet" if tick % 130 < 120 else "nobody")
        await asyncio.sleep(0.1)


async def write(console, machines, folder):
    page = console.page
    await console.open("machines")
    await make_traffic(machines, 30)
    await page.screenshot(path=folder / "console-machines.png")
    await page.set_viewport_size(PHONE)
    await page.screenshot(path=folder / "console-phone.png")
    await page.set_viewport_size(WIDE)
    await page.emulate_media(color_scheme="dark")
    await console.open("mesh")
    await page.screenshot(path=folder / "console-mesh.png")


async def main(folder, write=write):
    with tempfile.TemporaryDirectory() as homes:
        async with mesh(Path(homes)) as machines, async_playwright() as tool:
            browser = await tool.chromium.launch(executable_path=shutil.which("chromium"))
            console = Console(await browser.new_page(viewport=WIDE), f"http://127.0.0.1:{machines.vps.port}")
            await console.page.goto(console.url)
            await console.sign_in(machines.vps.token)
            await write(console, machines, folder)
            await browser.close()


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
