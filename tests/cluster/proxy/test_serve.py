"""`majula proxies enable` and `majula serve`: node `a` has the visitors, `b` the services."""

import json

import aiohttp
import pytest

from majula.errors import PermissionDenied
from majula.proxy import operations
from majula.proxy.operations import ProxySetRequest, ProxyTarget
from tests.cluster.rigs.acme_rig import Pebble, needs_pebble
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.node_rig import free_ports
from tests.cluster.rigs.proxy_rig import Service
from tests.cluster.rigs.terminal import run_majula

pytestmark = pytest.mark.compact


async def test_disabled_proxy_closes_its_ports_and_keeps_them_and_its_sites_for_enable(tmp_path):
    http, https = free_ports(2)
    async with MeshRig(tmp_path, more={"*": PATIENT}) as mesh, Service() as service:

        async def majula(line):
            code, out, err = await run_majula(*line.split(), "--address", mesh.nodes["a"].address())
            assert code == 0, out + err
            return out + err

        async def visit():
            async with aiohttp.request("GET", f"http://127.0.0.1:{http}/", headers={"Host": "photos.test"}) as answer:
                return answer.status

        assert "nothing changes" in await majula("proxies disable")
        await majula(f"proxies enable --http 127.0.0.1:{http} --https 127.0.0.1:{https}")
        await majula(f"serve {service.port} --host photos.test")
        assert "would be applied" in await majula("proxies disable --dry-run")
        assert await visit() == 200

        assert "sites and proxies are kept" in await majula("proxies disable")
        with pytest.raises(aiohttp.ClientConnectorError):
            await visit()
        listed = await majula("proxies list")
        assert "photos.test" in listed and "`majula proxies enable` opens them" in listed

        assert f"127.0.0.1:{http} for HTTP" in await majula("proxies enable")
        assert await visit() == 200


@needs_pebble
async def test_service_is_published_in_three_commands_and_ends_with_its_grant(tmp_path):
    http, https, moved, unused = free_ports(4)
    async with (
        MeshRig(tmp_path, more={"*": PATIENT}) as mesh,
        Pebble().running(tmp_path, http) as pebble,
        Service() as service,
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as session,
    ):

        async def majula(node, line, codes=(0,), **more):
            found, out, err = await run_majula(*line.split(), "--address", mesh.nodes[node].address(), **more)
            assert found in codes, out + err
            return err if found else out

        async def visit(login=""):
            url, headers = f"https://{login}127.0.0.1:{https}/", {"Host": "photos.test"}
            async with session.get(url, headers=headers, server_hostname="photos.test", ssl=pebble.trust) as answer:
                return answer.status

        async def exposed():
            return {(one["ports"][0], *one["nodes"]) for one in json.loads(await majula("b", "expose --json"))["exposed"]}

        serve = f"serve {service.port} --at a --host Photos.Test."
        assert "majula allow b serve:photos.test" in await majula("b", serve, codes=[4])
        await majula("a", "allow b serve:photos.test serve:blocked.test")
        assert "majula proxies enable" in await majula("b", serve, codes=[5])

        acme = f"--acme a@mail.test --acme-directory {pebble.settings['directory']} --acme-ca {pebble.settings['ca_file']}"
        await majula("a", f"proxies enable --http 127.0.0.1:{http} --https 127.0.0.1:{https} {acme}")
        await majula("b", f"expose {service.port} --to laptop")
        assert await majula("b", f"{serve} --password", given="open sesame\n") == f"https://photos.test:{https}/\n"
        assert await exposed() == {(str(service.port), "laptop", "a")}
        assert (await visit(), await visit("guest:open%20sesame@")) == (401, 200)

        # The ports move, and nothing is lost: neither the site with its owner and password, nor its certificate.
        https = moved
        await majula("a", f"proxies enable --https 127.0.0.1:{https}")
        assert await majula("b", serve) == f"https://photos.test:{https}/\n"
        assert await visit() == 401

        await majula("a", "proxies disable")
        await majula("a", "proxies enable")
        assert await majula("b", serve) == f"https://photos.test:{https}/\n"
        assert await visit() == 401

        other = ProxySetRequest("photos.test", ("photos.test",), (ProxyTarget(service.url, "b"),))
        with pytest.raises(PermissionDenied, match="proxy:photos"):
            await (await mesh.client("b")).ask(operations.SET, other, node="a")

        said = await majula("b", f"serve {unused} --at a --host blocked.test --wait 0", codes=[1, 7])
        assert "the service cannot be reached" in said
        assert "no longer exposed" in await majula("b", "serve --at a --host blocked.test --remove")
        assert await exposed() == {(str(service.port), "laptop", "a")}

        await majula("a", "allow b serve:photos.test --remove")
        with pytest.raises(aiohttp.ClientSSLError):
            await visit()
        assert json.loads(await majula("a", "proxies list --json"))["proxies"] == []
