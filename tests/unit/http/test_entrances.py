"""`/majula` leads to the API's page. At `/` a browser finds the console, and other clients get what any unknown path gives."""

from __future__ import annotations

import pytest

from tests.local_gateway import exchange, request, serve_http, status_of

BROWSER = ("User-Agent: Mozilla/5.0 Gecko/20100101 Firefox/140.0", "Accept: text/html,*/*;q=0.8")
BY_A_LINK = ("Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: document")


@pytest.mark.parametrize("auth", ["none", "token"])
async def test_printed_address_leads_every_client_to_the_page_of_the_api(auth):
    async with serve_http(auth=auth) as served:
        for headers in (("User-Agent: curl/8",), BROWSER, (*BROWSER, *BY_A_LINK)):
            for path in ("/majula", "/majula/", "/majula?from=bookmark"):
                answer = await exchange(served.port, request("GET", path, *headers))
                assert status_of(answer) == 302 and b"\r\nLocation: /majula/docs\r\n" in answer, path
                assert answer.endswith(b" /majula/docs\n")
            title = b"<title>Majula: HTTP API" if BROWSER[1] in headers else b"# Majula: HTTP API"
            assert title in await exchange(served.port, request("GET", "/majula/docs", *headers))
        assert status_of(await exchange(served.port, request("HEAD", "/majula"))) == 302


@pytest.mark.parametrize("auth", ["none", "token"])
async def test_browser_is_led_to_the_console(auth):
    async with serve_http(auth=auth) as served:
        for path in ("/", "/?from=bookmark"):
            for more in ((), BY_A_LINK):
                answer = await exchange(served.port, request("GET", path, *BROWSER, *more))
                assert status_of(answer) == 302 and b"\r\nLocation: /majula/console\r\n" in answer, path
        assert status_of(await exchange(served.port, request("GET", "/majula/console/", *BROWSER, *BY_A_LINK))) == 200


@pytest.mark.parametrize(("auth", "status"), [("none", 404), ("token", 401)])
async def test_other_requests_are_not(auth, status):
    async with serve_http(auth=auth) as served:
        for sent in (
            request("GET", "/", "User-Agent: curl/8", "Accept: */*"),
            request("GET", "/", "User-Agent: Java/17", "Accept: text/html, image/gif, image/jpeg, */*; q=0.2"),
            request("GET", "/", BROWSER[0], "Accept: */*"),
            request("POST", "/", *BROWSER),
            request("POST", "/majula", *BROWSER),
            request("GET", "/other", *BROWSER),
        ):
            assert status_of(await exchange(served.port, sent)) == status, sent


async def test_port_for_metrics_has_no_console():
    async with serve_http(is_metrics_port=True) as served:
        assert status_of(await exchange(served.port, request("GET", "/", *BROWSER))) == 404
