"""Reaching a server on loopback, which counts as another machine here, past the obstacles of narrow networks."""

import asyncio
import ssl
from contextlib import AsyncExitStack, closing, suppress

import pytest
import trustme

from majula.actors.io import approaching
from majula.actors.io.approaching import NotReached
from majula.signaling import approaches, forward_proxy
from majula.signaling.forward_proxy import ProxyVariables, RefusedPassword
from majula.testing import free_ports

NODE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n42"
PAGE = b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n<html>"
REDIRECT = b"HTTP/1.1 302 Found\r\nLocation: /login\r\nContent-Length: 0\r\n\r\n"


class Network:
    """heads: of all requests, in their order."""

    def __init__(self, stack, monkeypatch):
        self._stack, self._monkeypatch, self.heads = stack, monkeypatch, []
        self.authority, self.tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.authority.issue_cert("127.0.0.1").configure_cert(self.tls)
        self.own_port, closed = free_ports(2)
        monkeypatch.setattr(approaches, "WEB_PORT", closed)

    async def listen(self, answer, tls=None):
        """answer: None: that of a proxy which connects; empty: none ever comes."""

        async def serve(reader, writer):
            with closing(writer), suppress(OSError, asyncio.IncompleteReadError):
                self.heads.append(head := (await reader.readuntil(b"\r\n\r\n")).decode())
                if answer is not None:
                    writer.write(answer)
                    await reader.read()
                    return
                far_reader, far_writer = await asyncio.open_connection(*head.split()[1].split(":"))
                writer.write(b"HTTP/1.0 200 Connection established\r\n\r\n")
                await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

        server = await self._stack.enter_async_context(await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls))
        return server.sockets[0].getsockname()[1]

    async def at_443(self, answer):
        self._monkeypatch.setattr(approaches, "WEB_PORT", await self.listen(answer, self.tls))

    async def get(self, proxy="", password=None):
        url = f"http://127.0.0.1:{self.own_port}/a"
        answer, _, reached = await approaching.request(
            url, ProxyVariables(proxy), None, int, tries_443=True, timeout_s=60, password=password
        )
        assert answer == 42
        return reached


async def copy(reader, writer):
    with closing(writer):
        while data := await reader.read(65_536):
            writer.write(data)


@pytest.fixture
async def network(monkeypatch):
    for module in (approaches, forward_proxy):
        monkeypatch.setattr(module, "is_this_machine", lambda host: False)
    monkeypatch.setattr(approaching, "HEAD_START_S", 60)
    async with AsyncExitStack() as stack:
        yield Network(stack, monkeypatch)


@pytest.mark.parametrize("obstacle", [b"", PAGE, REDIRECT], ids=["silence", "page", "redirect"])
async def test_port_443_is_used_without_waiting_for_the_end_of_the_own_port(network, monkeypatch, obstacle):
    monkeypatch.setattr(approaching, "HEAD_START_S", 0.01)
    network.own_port = await network.listen(obstacle)
    await network.at_443(NODE)
    async with asyncio.timeout(30):
        assert (await network.get()).approach.is_envelope
    assert any(head.startswith("GET /majula/signaling/a ") for head in network.heads)


async def test_proxy_is_obeyed_although_the_server_can_be_dialed_and_only_it_gets_the_password(network):
    await network.at_443(NODE)
    reached = await network.get(f"ada:p%40ss@127.0.0.1:{await network.listen(None)}")
    assert reached.approach.proxy and reached.approach.is_envelope
    assert ["Proxy-Authorization: Basic YWRhOnBAc3M=" in head for head in network.heads] == [True, False]


async def test_proxy_connects_to_the_own_port_of_a_server_that_offers_nothing_on_443(network):
    network.own_port = await network.listen(NODE)
    await network.at_443(PAGE)
    approach = (await network.get(f"127.0.0.1:{await network.listen(None)}")).approach
    assert approach.proxy and not approach.is_envelope


async def test_proxy_with_tls_gets_the_password_only_if_it_is_trusted(network, monkeypatch, tmp_path):
    await network.at_443(NODE)
    proxy = f"https://ada:secret@127.0.0.1:{await network.listen(None, network.tls)}"
    assert "not trusted" in (await network.get(proxy)).proxy_problem
    assert not any("CONNECT" in head for head in network.heads)
    network.authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    assert (await network.get(proxy)).approach.proxy


@pytest.mark.parametrize(
    ("login", "answer", "words"),
    [
        ("", b"HTTP/1.1 407 No\r\n\r\n", "asks for a password (407): repeat `majula up` or `join` with HTTPS_PROXY="),
        ("a:secret@", b"HTTP/1.1 407 No\r\nProxy-Authenticate: Basic\r\n\r\n", "refuses the user or password (407)"),
        ("a:secret@", b"HTTP/1.1 407 No\r\nProxy-Authenticate: NTLM\r\n\r\n", "takes no Basic password"),
        ("", b"HTTP/1.1 403 No\r\n\r\n", "(403): ask its administrator"),
        ("", b"HTTP/1.1 503 No\r\n\r\n", "(503); a network that lets only port 443 out needs `majula proxies enable`"),
        ("", b"SSH-2.0-OpenSSH\r\n", "does not answer as an HTTP proxy"),
        ("socks5://a:secret@", b"", "is a socks5:// proxy"),
    ],
)
async def test_failure_of_the_proxy_is_named_and_does_not_stop_a_direct_approach(network, login, answer, words):
    proxy = f"{login}127.0.0.1:{await network.listen(answer)}"
    with pytest.raises(NotReached) as failed:
        await network.get(proxy)
    assert words in str(failed.value) and "secret" not in str(failed.value) and failed.value.has_next_step
    assert sum("Proxy-Authorization" in head for head in network.heads) <= 1
    network.own_port = await network.listen(NODE)
    assert words in (await network.get(proxy)).proxy_problem


async def test_untrusted_certificate_of_the_server_is_named_through_a_proxy(network):
    async def upgrade(session, approach):
        await session.ws_connect(approach.url, ssl=ssl.create_default_context())

    url = f"wss://127.0.0.1:{await network.listen(NODE, network.tls)}/ws"
    variables = ProxyVariables(f"127.0.0.1:{await network.listen(None)}")
    with pytest.raises(NotReached, match=r"through the proxy \S+ its certificate is not trusted"):
        await approaching.reach(url, variables, upgrade, tries_443=True, timeout_s=60)


async def test_refused_password_is_not_sent_again_at_once_but_a_corrected_one_is(network):
    network.own_port = await network.listen(NODE)
    port, password = await network.listen(b"HTTP/1.1 407 No\r\n\r\n"), RefusedPassword()
    for login, sent in (("a:wrong", 1), ("a:wrong", 1), ("a:other", 2)):
        assert "refuses the user or password" in (await network.get(f"{login}@127.0.0.1:{port}", password)).proxy_problem
        assert sum("Proxy-Authorization" in head for head in network.heads) == sent


@pytest.mark.parametrize(
    ("answer", "is_login_page"), [(PAGE, True), (REDIRECT, True), (b"HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n", False)]
)
async def test_login_page_needs_no_further_advice(network, answer, is_login_page):
    await network.at_443(answer)
    with pytest.raises(NotReached) as failed:
        await network.get()
    assert failed.value.has_next_step == is_login_page


def test_refused_password_is_tried_three_times_in_the_first_hour_and_then_hourly():
    proxy, password, tried_at = forward_proxy.read_proxy("a:wrong@127.0.0.1:3128"), RefusedPassword(), []
    for now in range(0, 8_000, 5):
        if not password.why_withheld(proxy, now):
            tried_at.append(now)
            password.refused(proxy, "refused", now)
    assert tried_at == [0, 60, 660, 4_260, 7_860]


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (PAGE, "a web page answers, with HTTP status 200: if this network has a login page"),
        (REDIRECT, "a web page answers, with HTTP status 302: if this network has a login page"),
        (b"HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n", "needs `majula proxies enable` at the server"),
    ],
)
async def test_other_answer_on_443_has_its_next_step_for_a_request_and_for_a_websocket(network, answer, words):
    await network.at_443(answer)

    async def upgrade(session, approach):
        await session.ws_connect(approach.url, ssl=False)

    url = f"ws://127.0.0.1:{network.own_port}/ws"
    with pytest.raises(NotReached, match=words):
        await network.get()
    with pytest.raises(NotReached, match=words):
        await approaching.reach(url, ProxyVariables(), upgrade, tries_443=True, timeout_s=60)


async def test_plain_request_to_a_listener_with_tls_counts_as_reset_and_a_closed_port_does_not(network):
    for port, is_reset in ((network.own_port, False), (await network.listen(NODE, network.tls), True)):
        network.own_port = port
        with pytest.raises(NotReached) as failed:
            await network.get()
        assert failed.value.is_reset == is_reset


async def test_tls_may_take_longer_than_the_first_answer(network, monkeypatch):
    server_port = await network.listen(NODE, network.tls)
    monkeypatch.setattr(approaching, "DIAL_S", 1.0)

    async def delay(reader, writer):
        await asyncio.sleep(1.2)  # the time is the subject
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", server_port)
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer), return_exceptions=True)

    async with await asyncio.start_server(delay, "127.0.0.1", 0) as line:
        url = f"https://127.0.0.1:{line.sockets[0].getsockname()[1]}/"
        answer, *_ = await approaching.request(url, ProxyVariables(), None, int, tries_443=False, timeout_s=60)
    assert answer == 42


async def test_session_closes_although_its_bytes_cannot_leave():
    async def send(session, approach):
        response = await session.get(approach.url)
        response.connection.transport.write(bytes(32 << 20))
        return response

    async def answer(reader, writer):
        writers.append(writer)
        await reader.readuntil(b"\r\n\r\n")
        writer.write(NODE[:-1])

    writers = []
    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
        response, session, _ = await approaching.reach(url, ProxyVariables(), send, tries_443=False, timeout_s=60)
        with closing(writers[0]), closing(response):
            await asyncio.wait_for(session.close(), 20)
