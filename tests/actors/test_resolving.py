"""Lookups and remembered addresses, with a resolver that the test controls. Only loopback is dialed."""

import asyncio
import errno
import secrets
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from aiohttp import web

from majula.actors.identity.renewal import AuthorityClient
from majula.actors.io import approaching, resolving
from majula.actors.io.resolving import NotResolved, look_up, look_up_or_recall
from majula.actors.link import sockets
from majula.errors import Unauthorized, Unavailable
from majula.identity.certificate import self_signed
from majula.identity.files import load_keys
from majula.signaling import approaches
from majula.signaling.forward_proxy import ProxyVariables
from tests.actors.resolver_rig import NAME, NEW, OLD, dns, machine
from tests.waiting import TIMEOUT_S, until

__all__ = ["dns", "machine"]  # fixtures

FAILURE = "DNS does not resolve vps.test (temporary failure in name resolution)"


# --- lookups


async def test_lookups_that_hang_share_one_thread_and_leave_the_pool_free(dns, monkeypatch):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    monkeypatch.setattr(resolving, "LOOKUP_S", 0.001)
    dns.is_answering.clear()
    for _ in range(3):
        with pytest.raises(NotResolved, match="no answer within"):
            await look_up(NAME)
    assert await asyncio.wait_for(asyncio.to_thread(int), TIMEOUT_S) == 0
    dns.release()
    assert dns.asked == [NAME]


async def test_lookups_of_different_names_are_bounded(dns, monkeypatch):
    monkeypatch.setattr(resolving, "MAX_LOOKUPS", 1)
    dns.is_answering.clear()
    first = asyncio.create_task(look_up("a.test"))
    await until(lambda: dns.asked, poll_s=0.005)
    with pytest.raises(NotResolved, match="other lookups wait"):
        await look_up(NAME)
    dns.release()
    assert await first == await look_up(NAME) == (OLD,)


def test_lookup_that_hangs_does_not_keep_the_process_from_ending():
    program = """
import asyncio, contextlib, socket, threading
from majula.actors.io import resolving
socket.getaddrinfo, resolving.LOOKUP_S = lambda *_, **__: threading.Event().wait(), 0.001
with contextlib.suppress(resolving.NotResolved):
    asyncio.run(resolving.look_up("vps.test"))
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=TIMEOUT_S)


# --- the remembered address


async def test_remembered_address_is_used_when_dns_fails(dns, machine):
    name = await machine.restarted()
    dns.addresses = []
    assert await name.resolve(NAME) == (OLD,)
    assert name.explain("refused").startswith(FAILURE) and name.explain("refused").endswith(f"last address, {OLD}: refused")


async def test_remembered_address_is_used_when_a_filter_blocks_the_name(dns, machine):
    name = await machine.restarted()
    dns.addresses = ["0.0.0.0"]
    assert await name.resolve(NAME) == (OLD,)
    assert "the name server blocks it" in name.explain("refused")


async def test_fresh_answer_wins_over_the_remembered_address(dns, machine):
    name = await machine.restarted()
    dns.addresses = [NEW]
    assert await name.resolve(NAME) == (NEW,)
    assert name.explain("refused") == "refused"


async def test_remembered_address_is_used_beside_a_slow_lookup_whose_answer_serves_the_next_dial(dns, machine, monkeypatch):
    name = await machine.restarted()
    monkeypatch.setattr(resolving, "TIMEOUT_S", 0.001)
    dns.addresses = [NEW]
    dns.is_answering.clear()
    assert await name.resolve(NAME) == (OLD,)
    assert "DNS does not resolve vps.test (no answer yet)" in name.explain("refused")
    dns.release()
    await until(lambda: name.explain("refused") == "refused", poll_s=0.005)
    dns.is_answering.clear()
    assert await name.resolve(NAME) == (NEW,)


async def test_answer_without_a_proof_is_not_remembered(dns, machine):
    name = await machine.start()
    assert await name.resolve(NAME) == (OLD,)
    dns.addresses = []
    with pytest.raises(NotResolved, match="temporary failure"):
        await name.resolve(NAME)


async def test_address_counts_only_for_its_name(dns, machine):
    await machine.restarted()
    dns.addresses = []
    with pytest.raises(NotResolved):
        await (await machine.start("other.test")).resolve("other.test")


async def test_file_is_written_only_when_the_addresses_change(dns, machine):
    name, dns.addresses = await machine.restarted(), [OLD, NEW]
    await name.resolve(NAME)
    name.proved(NEW)
    await until(lambda: machine.writes == 2, poll_s=0.005)
    for address in (OLD, NEW, NEW, OLD):  # DNS takes turns
        await name.resolve(NAME)
        name.proved(address)
    dns.addresses = [NEW]
    await name.resolve(NAME)
    name.proved(NEW)
    dns.addresses = []
    await until(lambda: machine.writes > 2, poll_s=0.005)
    assert (await look_up_or_recall(machine.folder, NAME), machine.writes) == ((NEW,), 3)


@pytest.mark.parametrize("content", [b"", b"{", b'{"version":2}', b'{"version":1,"name":"vps.test","addresses":["x.test"]}'])
async def test_damaged_file_is_replaced(dns, machine, content):
    (machine.folder / "server_address.signaling.json").write_bytes(content)
    dns.addresses = []
    with pytest.raises(NotResolved):
        await (await machine.start()).resolve(NAME)
    assert await (await machine.restarted()).resolve(NAME) == (OLD,)


async def test_address_outlasts_a_full_disk_in_memory(dns, machine, monkeypatch, caplog):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(resolving, "store_file", refuse)
    name, dns.addresses = await machine.start(), []
    name.proved(OLD)
    await until(lambda: "link.address_not_kept" in caplog.messages, poll_s=0.005)
    assert await name.resolve(NAME) == (OLD,)


async def test_finding_needs_two_failures_and_ends_without_a_dial(dns, machine, monkeypatch):
    name, dns.addresses = await machine.restarted(), []
    await name.resolve(NAME)
    assert list(name.findings()) == []
    monkeypatch.setattr(resolving, "RECHECK_S", 0.001)
    await name.resolve(NAME)
    (finding,) = name.findings()
    assert finding.code == "name_not_resolved" and FAILURE in finding.text and OLD in finding.text
    dns.addresses = [OLD]
    await until(lambda: not list(name.findings()), poll_s=0.005)


# --- those who dial


@pytest.fixture
async def port():
    """Of a web server on loopback. It answers GET with 42, and refuses a POST as a node does."""

    async def answer(request):
        refusal = {"code": Unauthorized.code, "error": f"asked as {request.url.host}"}
        return web.json_response(42) if request.method == "GET" else web.json_response(refusal, status=401)

    runner = web.ServerRunner(web.Server(answer))
    await runner.setup()
    await web.SockSite(runner, socket.create_server(("127.0.0.1", 0))).start()
    yield runner.addresses[0][1]
    await runner.cleanup()


async def test_wait_for_dns_does_not_count_as_time_of_a_dial(dns, port, monkeypatch):
    async def connect(_, connection, __):
        connection.close()

    timeout, begun = asyncio.timeout, []
    monkeypatch.setattr(asyncio, "timeout", lambda delay: begun.append(delay) or timeout(delay))
    lookup_s, dial_s = TIMEOUT_S + 1, TIMEOUT_S + 2
    monkeypatch.setattr(resolving, "LOOKUP_S", lookup_s)
    monkeypatch.setattr(sockets, "DIAL_S", dial_s)
    dns.addresses = ["127.0.0.1"]
    dns.is_answering.clear()
    owner = SimpleNamespace(loop=asyncio.get_running_loop())
    dialing = sockets.dial(owner, SimpleNamespace(), f"{NAME}:{port}", context=None, connect=connect)
    asking = approaching.request(f"http://{NAME}:{port}/", ProxyVariables(), None, int, tries_443=False, timeout_s=dial_s)
    both = asyncio.gather(dialing, asking)
    await until(lambda: begun.count(lookup_s) == 2, poll_s=0.005)
    assert dial_s not in begun
    dns.release()
    reason, (answer, *_) = await both
    assert (reason, answer) == ("", 42)


async def test_failure_of_dns_is_named_once_for_all_ports(dns, monkeypatch):
    monkeypatch.setattr(approaches, "is_this_machine", lambda _: False)
    dns.addresses = []
    with pytest.raises(approaching.NotReached) as raised:
        await approaching.request(f"http://{NAME}:1/", ProxyVariables(), None, int, tries_443=True, timeout_s=TIMEOUT_S)
    assert str(raised.value).count(FAILURE) == 1 and raised.value.has_next_step
    assert await sockets.dial(None, None, f"{NAME}:1", context=None) == f"{FAILURE}: {resolving.CHECK_DNS}"


async def test_renewal_reaches_the_joining_port_without_dns(dns, machine, port):
    async def ask(*_):
        raise Unavailable("no link")

    await machine.restarted("127.0.0.1")
    dns.addresses = []
    keys = await asyncio.to_thread(load_keys, machine.folder, secrets.token_bytes)
    certificate = self_signed(keys)
    client = AuthorityClient("home", keys, SimpleNamespace(ask=ask), f"ws://{NAME}:{port}/ws", str(machine.folder))
    with pytest.raises(Unauthorized, match=f"asked as {NAME}"):
        await client.renew(certificate, certificate)
