"""The system replaces nginx or one of its libraries while the node runs."""

import asyncio
import contextlib
import os
import re
import shutil
import socket
import subprocess
from pathlib import Path

import aiohttp
import psutil
import pytest

from majula.testing import Node, free_ports
from majula.testing.processes import is_alive
from tests.cluster.rigs.proxy_rig import RawService, Service, read_status, visitor
from tests.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.compact, pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")]

BROKEN = "#!/bin/sh\necho 'nginx: error while loading shared libraries: libssl.so.4' >&2\nexit 127\n"


class Site:
    """A node that publishes `shop.test` by a copy of nginx."""

    @contextlib.asynccontextmanager
    async def running(self, more=""):
        extra = f"proxy: {{http: '127.0.0.1:{self.port}'{more}}}\n"
        extra += "tunnel: {expose: [{address: 127.0.0.1, ports: [1024-65535]}]}"
        async with (
            Service() as self.service,
            Node(extra=extra, environment={"PATH": f"{self.program.parent}:{os.environ['PATH']}"}) as self.node,
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as self.session,
        ):
            self.client = await self.node.connect()
            await self.publish("shop")
            yield

    def __init__(self, folder):
        self.program, (self.port,) = folder / "nginx", free_ports(1)
        self.install()

    def install(self, script=""):
        new = self.program.with_name("new")
        new.write_bytes(script.encode() or Path(shutil.which("nginx")).read_bytes())
        new.chmod(0o755)
        new.replace(self.program)

    async def publish(self, name):
        await self.client.set_proxy(name, f"{name}.test", self.service.url, timeout_s=TIMEOUT_S)

    async def is_served(self, name="shop"):
        with contextlib.suppress(aiohttp.ServerDisconnectedError):
            async with self.session.post(f"http://127.0.0.1:{self.port}/", headers={"Host": f"{name}.test"}) as answer:
                return answer.status == 200
        return False

    def master(self):
        with contextlib.suppress(FileNotFoundError, ValueError):
            return int((self.node.run_dir / "nginx/nginx.pid").read_text())
        return None

    async def problems(self):
        return [one.code for one in (await self.client.status()).findings if one.level == "problem"]


async def test_update_takes_over_while_websockets_stay_with_the_former_program(tmp_path):
    site = Site(tmp_path)
    async with site.running():
        former, events = site.master(), len(site.node.events)
        async with site.session.ws_connect(f"http://127.0.0.1:{site.port}/ws", headers={"Host": "shop.test"}) as echo:
            site.install()
            started = asyncio.ensure_future(site.node.until_said("proxy.started", after=events))
            while not started.done():
                assert await site.is_served()
            await started
            updated = site.master()
            assert os.path.samefile(f"/proc/{updated}/exe", site.program) and await site.is_served()
            await echo.send_str("still here")
            assert await echo.receive_str() == "still here"

        await until(lambda: not is_alive(former) and site.master() == updated)  # the former master has removed the file
        await site.publish("blog")
        assert (await site.is_served("blog"), site.master(), await site.problems()) == (True, updated, [])


async def test_stop_after_an_update_waits_for_a_request_that_the_former_program_has(tmp_path):
    site = Site(tmp_path)
    async with site.running(), RawService() as slow:
        await site.client.change_config({"drain_s": 3_600})
        await site.client.set_proxy("slow", "slow.test", slow.url, timeout_s=TIMEOUT_S)
        async with visitor(site.port, "slow.test", "/held") as (reader, _):
            await until(lambda: slow.seen["GET", "/held"])
            events = len(site.node.events)
            site.install()
            await site.node.until_said("proxy.started", after=events)
            updated = site.master()
            site.node.process.terminate()
            await until(lambda: not psutil.pid_exists(updated))
            slow.release.set()
            assert await read_status(reader) == "200"
        assert await site.node.ended() == 0


async def test_former_program_serves_on_and_takes_changes_while_the_update_fails_its_test(tmp_path):
    site = Site(tmp_path)
    async with site.running():
        former = site.master()
        await site.publish("gone")
        site.install(BROKEN)
        await site.client.remove_proxy("gone", timeout_s=TIMEOUT_S)
        await site.publish("blog")
        assert [await site.is_served(name) for name in ("shop", "blog", "gone")] == [True, True, False]
        assert site.master() == former
        await until(site.problems)
        assert await site.problems() == ["nginx_outdated"]

        site.install()
        await site.client.remove_proxy("blog", timeout_s=TIMEOUT_S)
        await until(lambda: site.master() not in (None, former))
        assert [await site.is_served(name) for name in ("shop", "blog")] == [True, False]

        async def is_healthy():
            return not await site.problems()

        await until(is_healthy)


async def test_update_of_a_library_counts_too(tmp_path):
    real = shutil.which("nginx")
    name, installed = re.search(r"(libssl\S+) => (\S+)", subprocess.check_output(["ldd", real], text=True)).groups()
    library = shutil.copy(installed, tmp_path / name)
    site = Site(tmp_path)
    site.install(f'#!/bin/sh\nLD_LIBRARY_PATH={tmp_path} exec {real} "$@"\n')
    async with site.running():
        former = site.master()
        await site.publish("blog")
        assert site.master() == former
        os.replace(shutil.copy(installed, tmp_path / "new"), library)
        await site.publish("news")
        await until(lambda: site.master() not in (None, former))
        assert str(library) in [one.path for one in psutil.Process(site.master()).memory_maps()]


async def test_removal_is_in_force_although_no_nginx_can_start_and_a_port_has_become_free(tmp_path):
    site = Site(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as stranger:
        async with site.running(f", https: '127.0.0.1:{stranger.getsockname()[1]}'"):
            await site.publish("gone")
            site.install(BROKEN)
            (obstacle := site.node.run_dir / "nginx/tried.conf").unlink()
            obstacle.mkdir()  # as with a missing library, the former program cannot run a test either
            await site.client.remove_proxy("shop", timeout_s=TIMEOUT_S)
            assert [await site.is_served(name) for name in ("shop", "gone")] == [False, True]

            obstacle.rmdir()
            former = site.master()
            stranger.close()
            await site.publish("blog")
            assert (await site.is_served("blog"), site.master()) == (True, former)


async def test_pid_file_that_a_test_has_left_empty_is_written_again(tmp_path):
    site = Site(tmp_path)
    async with site.running():
        master = site.master()
        (site.node.run_dir / "nginx/nginx.pid").write_text("")
        await site.publish("blog")
        assert site.master() == master
