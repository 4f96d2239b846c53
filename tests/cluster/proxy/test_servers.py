"""Sites at three servers that are known only by IP addresses, with a real nginx and pebble."""

import asyncio
import contextlib
import json
import signal
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest
import pytest_asyncio
from cryptography import x509

from majula.signaling.approaches import PREFIX
from majula.storage import write_file
from majula.testing import free_ports
from majula.testing.processes import descendants, send
from tests.cluster.rigs.acme_rig import Pebble, age, needs_pebble
from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.cluster.rigs.proxy_rig import Service
from tests.waiting import until

pytestmark = [needs_pebble, pytest.mark.asyncio(loop_scope="module")]

HOST = "photos.test"
PATH = "/.well-known/acme-challenge/"
THUMBPRINT = "t" * 43
UNKNOWN = "u" * 43


class Machine(Home):
    """address: where its nginx listens."""

    def __init__(self, folder, name, address=""):
        (folder / name).mkdir()
        super().__init__(folder / name)
        self.name = name
        self.address = address
        self.public = public_address()
        self.web_root = self.folder / "web"

    async def says(self, line, given="", code=0):
        return await asyncio.to_thread(self.run, line, given, code)

    async def answer(self, line):
        return json.loads(await self.says(f"{line} --json"))

    async def certificate(self, host):
        return next(one for one in (await self.answer("majula proxies certificates"))["certificates"] if host in one["hosts"])

    def offer(self, token, text=""):
        """Put a proof where another ACME client would, and return it."""
        file = Path(f"{self.web_root}{PATH}{token}")
        file.parent.mkdir(parents=True, exist_ok=True)
        write_file(file, (text or f"{token}.{THUMBPRINT}").encode())
        return file.read_text()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(tmp_path_factory):
    """HOST leads to `vps`, and is served at all three servers."""
    folder = tmp_path_factory.mktemp("s")
    http, https = free_ports(2)
    vps, vps2, vps3 = servers = [Machine(folder, name, f"127.0.0.{at}") for at, name in enumerate(("vps", "vps2", "vps3"), 2)]
    home = Machine(folder, "home")
    async with contextlib.AsyncExitStack() as stack:
        pebble = await stack.enter_async_context(Pebble().running(folder, http, remembers_proofs=False))
        service = await stack.enter_async_context(Service())
        session = await stack.enter_async_context(aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)))
        for machine in (*servers, home):
            stack.callback(machine.close)
        await vps.says(f"majula up --single --name vps --port $PORT --public {vps.public}")
        await home.says(f"{JOIN} --single", vps.invite("home"))
        for server, layout in ((vps2, ""), (vps3, "--single")):
            await server.says(f"{JOIN} {layout} --public {server.public}", vps.invite(server.name))
            await vps.says(f"majula servers add {server.name} {server.public}")
        acme = f"--acme a@mail.test --acme-directory {pebble.settings['directory']} --acme-ca {pebble.settings['ca_file']}"
        await pebble.point(HOST, vps.address)
        said = {}
        for server in servers:
            await server.says(f"majula proxies enable --http {server.address}:{http} --https {server.address}:{https} {acme}")
            await server.says(f"majula config apply --set proxy.challenge_dir={server.web_root}")
            await server.says("majula allow home 'serve:*.test'")
            said[server.name] = await home.says(f"majula serve {service.port} --at {server.name} --host {HOST}")
        parts = {"pebble": pebble, "service": service, "session": session, "http": http, "https": https, "said": said}
        yield SimpleNamespace(vps=vps, vps2=vps2, vps3=vps3, servers=servers, home=home, **parts)


async def visit(rig, server, host=HOST):
    options = {"headers": {"Host": host}, "server_hostname": host, "ssl": rig.pebble.trust}
    async with rig.session.get(f"https://{server.address}:{rig.https}/", **options) as answer:
        return answer.status


async def challenge(rig, server, token, host=HOST):
    """The proof, or the status of the refusal."""
    url = f"http://{server.address}:{rig.http}{PATH}{token}"
    async with rig.session.get(url, headers={"Host": host}, allow_redirects=False) as answer:
        return await answer.text() if answer.status == 200 else answer.status


async def serve(rig, server, host, *, port=0, code=0):
    return await rig.home.says(f"majula serve {port or rig.service.port} --at {server.name} --host {host}", code=code)


async def test_each_server_has_its_own_certificate_and_no_finding_while_the_name_leads_to_the_first(rig):
    assert [await visit(rig, server) for server in rig.servers] == [200, 200, 200]
    files = [Path((await server.certificate(HOST))["file"]) for server in rig.servers]
    assert len({file.read_text().partition("BEGIN PRIVATE KEY")[2] for file in files}) == 3
    for server in rig.servers:
        codes = [one["code"] for one in (await server.answer("majula status"))["findings"]]
        assert not [code for code in codes if code.startswith("proxy_")]


async def test_serve_says_that_dns_decides_which_server_gets_the_visitors(rig):
    said = rig.said["vps2"]
    assert f"https://{HOST}:{rig.https}/\n" in said
    assert f"Visitors come to vps2 only while DNS leads {HOST} there" in said
    assert "changes nothing at vps and vps3" in said
    assert "warning" not in said


async def test_first_server_renews_while_the_name_leads_to_another(rig):
    file = Path((await rig.vps.certificate(HOST))["file"])
    await rig.pebble.point(HOST, rig.vps3.address)
    age(file, HOST)
    await until(lambda: x509.load_pem_x509_certificate(file.read_bytes()).serial_number != 1)
    await until(lambda: visit(rig, rig.vps), ignoring=aiohttp.ClientSSLError)


async def test_every_server_answers_for_every_other_also_from_its_challenge_dir(rig):
    for owner in rig.servers:
        token = owner.name.ljust(22, "-")
        proof = owner.offer(token)
        assert [await challenge(rig, server, token) for server in rig.servers] == [proof] * 3


@pytest.mark.parametrize("token", [UNKNOWN, "short", "", f"{UNKNOWN}/more", "x" * 200])
async def test_unknown_challenge_ends_with_404(rig, token):
    assert [await challenge(rig, server, token) for server in rig.servers] == [404, 404, 404]


async def test_file_that_is_no_proof_stays_at_its_own_server(rig):
    token = "p" * 43
    page = rig.vps2.offer(token, "<html>")
    assert [await challenge(rig, server, token) for server in rig.servers] == [404, page, 404]


async def test_order_fails_and_names_the_cure_if_the_name_leads_to_a_server_without_the_site(rig):
    await rig.pebble.point("half.test", rig.vps.address)
    said = await serve(rig, rig.vps2, "half.test", code=1)
    assert "or to vps or vps3, which then must be up, use --acme, and serve this host too" in said
    await serve(rig, rig.vps, "half.test")
    await serve(rig, rig.vps2, "half.test")
    assert await visit(rig, rig.vps2, "half.test") == 200


async def test_site_that_is_removed_at_one_server_stays_at_the_other(rig):
    await rig.pebble.point("shop.test", rig.vps2.address)
    async with Service() as shop:
        await serve(rig, rig.vps2, "shop.test", port=shop.port)
        await serve(rig, rig.vps, "shop.test", port=shop.port)
        assert "is no longer exposed to vps2" in await rig.home.says("majula serve --at vps2 --host shop.test --remove")
        assert await visit(rig, rig.vps, "shop.test") == 200
        with pytest.raises(aiohttp.ClientSSLError):
            await visit(rig, rig.vps2, "shop.test")
        await rig.home.says("majula serve --at vps --host shop.test --remove")


async def test_https_port_of_a_further_server_leads_to_its_signaling_server(rig):
    url = f"wss://{rig.vps2.address}:{rig.https}{PREFIX}/ws"
    async with rig.session.ws_connect(url, headers={"Host": "127.0.0.1"}, ssl=False) as signaling:
        assert "vps2" in str((await signaling.receive()).data)


async def test_only_listed_servers_prove_for_each_other_and_the_list_changes_without_a_reload(rig):
    async def is_valid():
        return (await rig.vps3.certificate("late.test"))["state"] == "valid"

    await rig.pebble.point("late.test", rig.vps.address)
    await serve(rig, rig.vps, "late.test")
    configuration = await rig.vps.says("majula proxies config")
    tokens = ("a" * 43, "b" * 43)
    rig.vps.offer(tokens[0])
    rig.vps3.offer(tokens[1])

    await rig.vps.says("majula servers remove vps3")
    assert (await challenge(rig, rig.vps3, tokens[0]), await challenge(rig, rig.vps, tokens[1])) == (404, 404)
    for _ in range(2):  # the pause after a second failure outlasts the test's timeout
        assert "must lead to proxy.http of this node\n" in await serve(rig, rig.vps3, "late.test", code=1)
    assert await rig.vps.says("majula proxies config") == configuration

    await rig.vps.says(f"majula servers add vps3 {rig.vps3.public}")
    await until(is_valid, poll_s=0.5)
    assert await rig.vps.says("majula proxies config") == configuration


@pytest.mark.parametrize("restarted", ["proxy_manager", "node"])
async def test_restarted_server_passes_challenges_on_and_keeps_its_certificate(rig, restarted):
    async def manager_pid():
        return next(one["pid"] for one in (await rig.vps2.answer("majula status"))["roles"] if one["role"] == "proxy_manager")

    token = "r" * 43
    proof = rig.vps.offer(token)
    before = await rig.vps2.certificate(HOST)
    former = await manager_pid()
    if restarted == "node":
        await rig.vps2.says("majula restart")
    else:
        send(former, signal.SIGKILL)
    await until(manager_pid, lambda pid: pid and pid != former, ignoring=AssertionError)
    await until(lambda: challenge(rig, rig.vps2, token), lambda found: found == proof, ignoring=aiohttp.ClientError)
    assert await until(lambda: rig.vps2.certificate(HOST), lambda line: line["state"] == "valid") == before


async def test_silent_server_holds_up_no_proof_of_the_others(rig):
    tokens = ("c" * 43, "d" * 43)
    proofs = [rig.vps2.offer(tokens[0]), rig.vps3.offer(tokens[1])]
    await until(lambda: challenge(rig, rig.vps2, tokens[1]), lambda found: found == proofs[1])
    pids = {rig.vps.pid, *descendants(rig.vps.pid)}
    for pid in pids:
        send(pid, signal.SIGSTOP)
    try:
        await until(lambda: challenge(rig, rig.vps2, tokens[1]), lambda found: found == proofs[1])  # its path may lead by `vps`
        assert [await challenge(rig, rig.vps2, token) for token in (*tokens, UNKNOWN)] == [*proofs, 404]
    finally:
        for pid in pids:
            send(pid, signal.SIGCONT)


async def test_server_that_grants_other_nodes_nothing_still_gives_its_proofs(rig):
    token = "e" * 43
    proof = rig.vps3.offer(token)
    await rig.vps3.says("""majula config apply --yes --set 'mesh.remote_policy=[{nodes: [home], allow: ["serve:*.test"]}]'""")
    await until(lambda: challenge(rig, rig.vps2, token), lambda found: found == proof)


async def test_public_node_without_further_servers_answers_an_unknown_challenge_itself(rig, tmp_path_factory):
    alone = Machine(tmp_path_factory.mktemp("a"), "alone", "127.0.0.5")
    with contextlib.closing(alone):
        await alone.says(f"majula up --single --name alone --port $PORT --public {alone.public}")
        await alone.says(f"majula proxies enable --http {alone.address}:{rig.http} --https {alone.address}:{rig.https}")
        await alone.says(f"majula config apply --set proxy.challenge_dir={alone.web_root}")
        assert "Visitors come" not in await alone.says(f"majula serve {rig.service.port} --host {HOST}")
        proof = alone.offer("f" * 43)
        assert [await challenge(rig, alone, token) for token in ("f" * 43, UNKNOWN)] == [proof, 404]
