"""A token counts as a Basic password only in the raw requests of programs that are no browsers."""

import base64
import re

import aiohttp
import pytest

from tests.local_gateway import RawWebSocket, body_of, exchange, request, status_of
from tests.security.guarded import serve_guarded

PUBLISH = "/majula/v1/topics/t/messages"
RAW = f"{PUBLISH}?raw=true"
BROWSER_SIGNS = ["Origin: http://localhost", "Sec-Fetch-Site: same-origin", "User-Agent: Gecko Firefox/140.0"]


@pytest.fixture
async def guarded(tmp_path):
    async with serve_guarded(tmp_path) as gateway:
        yield gateway


def basic(credentials, scheme="Basic"):
    return f"Authorization: {scheme} {base64.b64encode(credentials.encode()).decode()}"


def challenges(answer):
    return re.findall(rb"\r\nWWW-Authenticate: (\w+) realm=", answer)


@pytest.mark.parametrize(("scheme", "credentials"), [("Basic", "any:{}"), ("basic ", ":{}\n"), ("BASIC", "é:\ufeff{}\r\n")])
async def test_a_password_has_the_rights_of_its_token(guarded, scheme, credentials):
    token = guarded.token("publish:t")
    header = basic(credentials.format(token), scheme)
    assert status_of(await exchange(guarded.port, request("POST", RAW, header))) == 200
    assert status_of(await exchange(guarded.port, request("POST", "/majula/v1/stores/s/append?raw=true", header))) == 403
    guarded.revoke(token)
    assert status_of(await exchange(guarded.port, request("POST", RAW, header))) == 401


@pytest.mark.parametrize("sign", BROWSER_SIGNS)
async def test_the_password_of_a_browser_counts_for_nothing(guarded, sign):
    answer = await exchange(guarded.port, request("POST", RAW, basic(f"a:{guarded.token('*:*')}"), sign))
    assert status_of(answer) == 401


async def test_a_password_opens_no_other_request_of_its_connection(guarded):
    header = basic(f"a:{guarded.token('*:*')}")
    async with aiohttp.ClientSession(f"http://127.0.0.1:{guarded.port}", headers=[header.split(": ")]) as web:
        for method, path, status in (
            ("POST", RAW, 200),
            ("POST", PUBLISH, 401),
            ("POST", f"{PUBLISH}?raw=false", 401),
            ("GET", RAW, 401),
            ("POST", "/majula/v1/stores/s/fetch?raw=true", 401),
            ("POST", "/majula/pub?topic=t&raw=true", 401),
            ("POST", "/nothing?raw=true", 401),
        ):
            async with web.request(method, path) as response:
                assert response.status == status, path
                await response.read()
    websocket = await RawWebSocket.open(guarded.port, "/majula/ws?raw=true", headers=(header,))
    assert websocket.status == 401
    websocket.close()


@pytest.mark.parametrize(
    ("header", "cause"),
    [("X: y", "token"), (basic("a:wrong"), "token"), (basic("name"), "no password"), ("Authorization: Basic a", "not base64")],
)
async def test_a_program_is_asked_for_a_password(guarded, header, cause):
    answer = await exchange(guarded.port, request("POST", RAW, header))
    assert status_of(answer) == 401 and cause in body_of(answer)["error"]
    assert challenges(answer) == [b"Basic", b"Bearer"]


@pytest.mark.parametrize(
    ("method", "path", "header"),
    [
        *(("POST", RAW, sign) for sign in BROWSER_SIGNS),
        ("POST", PUBLISH, "X: y"),
        ("POST", f"{PUBLISH}?raw=0", "X: y"),
        ("POST", f"{PUBLISH}?query=true&raw=true", "X: y"),
        ("GET", RAW, "X: y"),
    ],
)
async def test_no_challenge_asks_for_a_password(guarded, method, path, header):
    """Unless the request is raw, and no browser has sent it."""
    assert challenges(await exchange(guarded.port, request(method, path, header))) == [b"Bearer"]


async def test_an_open_gateway_ignores_the_password_of_a_proxy(served):
    assert status_of(await exchange(served.port, request("POST", PUBLISH, basic("guest:secret")))) == 200
